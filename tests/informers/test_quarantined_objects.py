"""The quarantine, the cache and their consumers agree on which invalid objects exist."""

import asyncio

import pytest

from eviction import BudgetIndex, EvictionThrottle
from informer import InformerFactory, Quarantined, Resource, checks
from informer.testing import FakeApiServer
from tests.controller.managing import managing
from tests.support import WIDGETS

BUDGETS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")
OBJECT = {"metadata": {"name": "x", "namespace": "a"}}


@pytest.mark.parametrize("was_bad", [False, True])
async def test_list_for_the_resource_version_does_not_change_object_validity(was_bad: bool) -> None:
    """When the informer sends a LIST only to learn the server's current resourceVersion, the response should not change
    which objects are quarantined as invalid.
    """
    keys = {"a/x"} if was_bad else set()
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, OBJECT)
        informer = factory.informer(WIDGETS, checks=[checks.known_bad(keys)])
        await informer.wait_for_sync(timeout=5)
        keys ^= {"a/x"}
        await informer._runtime.scopes[""].reflector._check_version()
        assert len(informer._runtime.quarantines[0]) == len(informer.lister.withheld()) == was_bad


@pytest.mark.parametrize("how", ["watch", "relist", "remove_namespace"])
async def test_deleting_a_never_valid_object_triggers_a_reconcile(how: str) -> None:
    """When a controller handles all objects of a kind in a single reconcile, deleting an object should trigger that
    reconcile, even if the object was invalid and never entered the cache.
    """
    counts, changes = [], []

    async def count(_context) -> None:
        counts.append(len(informer.lister.withheld()))

    async with FakeApiServer([WIDGETS]) as server:
        server.create(WIDGETS, OBJECT)
        async with managing(server.api_client()) as manager:
            informer = manager.factory.informer(WIDGETS, namespace=["a", "b"], checks=[checks.known_bad({"a/x"})])
            informer.add_handler(on_change=changes.append)
            manager.singleton(count).watches(informer)
            await asyncio.sleep(10)
            assert counts[-1] == 1
            counts.clear()
            if how == "watch":
                server.delete(WIDGETS, "x", namespace="a")
            elif how == "relist":
                with server.drop_events():
                    server.delete(WIDGETS, "x", namespace="a")
                await informer.relist()
            else:
                await informer.remove_namespace("a")
            await asyncio.sleep(10)
    assert counts == [0]
    assert [type(change) for change in changes] == [Quarantined]


async def test_eviction_is_predicted_as_allowed_once_an_invalid_pdb_is_deleted() -> None:
    """When the only PDB in a namespace fails validation, the PDB cache should answer "unknown" to whether a pod there
    can be evicted. Once that PDB is deleted, the answer should be "allowed".
    """
    pod = {"metadata": {"name": "p", "namespace": "a", "uid": "1", "labels": {}}, "status": {"phase": "Running"}}
    index = BudgetIndex(EvictionThrottle(), wake=lambda _key: None)
    async with FakeApiServer([BUDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(BUDGETS, OBJECT)
        await index.follow(factory.informer(BUDGETS, checks=[checks.known_bad({"a/x"})])).wait_for_sync(timeout=5)
        assert index.verdict(pod) == "unknown"
        server.delete(BUDGETS, "x", namespace="a")
        await asyncio.sleep(1)
        assert index.verdict(pod) == "allowed"
