"""The quarantine, the cache and their consumers agree on which invalid objects exist."""

from __future__ import annotations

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
async def test_a_version_check_leaves_the_quarantine_alone(was_bad: bool) -> None:
    """When the reflector sends a LIST only to learn the server's resourceVersion, the returned object should neither
    enter nor leave the quarantine of invalid objects, even if validating it would now give a different result.
    """
    keys = {"a/x"} if was_bad else set()
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, OBJECT)
        informer = factory.informer(WIDGETS, checks=[checks.known_bad(keys)])
        await informer.wait_for_sync(timeout=5)
        keys ^= {"a/x"}
        await informer.scopes[""].reflector._check_version()
        assert len(informer.quarantines[0]) == len(informer.lister.withheld()) == was_bad


@pytest.mark.parametrize("how", ["watch", "relist", "remove_namespace"])
async def test_deleting_a_never_valid_object_triggers_a_collection_reconcile(how: str) -> None:
    """When an always-invalid object is deleted or its namespace stops being watched, a reconciler for the whole
    collection (`manager.singleton`) should run again. Event handlers should get no delete event, because they never got
    an add.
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


async def test_deleting_a_never_valid_budget_resumes_predictions() -> None:
    """When an always-invalid PDB is deleted from a pod's namespace, `BudgetIndex.verdict` should change its prediction
    for that pod's eviction from "unknown" to "allowed". Until then, it cannot tell whether the unreadable PDB protects
    the pod.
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
