"""An informer that triggers a controller, but is not from the manager's factory."""

import asyncio
from typing import Any

import pytest

from eviction import Requeue
from informer import ApiListerWatcher, DegradedListerWatcher, InformerFactory, Resource, SharedInformer
from informer.testing import FakeApiServer, FakeListerWatcher, faults, match
from tests.controller.managing import Calls, managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, lag_watches, website


def by_hand(api: Any, resource: Resource) -> SharedInformer[Any]:
    return SharedInformer(DegradedListerWatcher(ApiListerWatcher(api, resource)))


@pytest.mark.long
@pytest.mark.parametrize("lag", [3, 12, 40])
@pytest.mark.parametrize("maker", ["manager", "hand", "another factory"])
async def test_count_then_create_makes_no_surplus_while_the_watch_lags(server, maker, lag):
    """When a reconcile counts its children and creates the missing one while their watch lags, even beyond the wait for
    the caches, it should create one child, whoever has made the informer. It should still replace a deleted child.
    """
    server.create(WEBSITES, website())
    lag_watches(server, CONFIG_MAPS, lag)

    async def reconcile(_obj, context):
        if not children.lister.list():
            await context.create(CONFIG_MAPS, {"metadata": {"generateName": "child-"}})
        return Requeue.after(1)

    async with (
        managing(server.api_client()) as manager,
        by_hand(manager.api, CONFIG_MAPS) as assembled,
        InformerFactory(manager.api) as other,
    ):
        factory = manager.factory if maker == "manager" else other
        children = assembled if maker == "hand" else factory.informer(CONFIG_MAPS)
        manager.controller(manager.factory.informer(WEBSITES), reconcile).owns(children)
        await asyncio.sleep(200)
        (first,) = server.objects(CONFIG_MAPS)
        server.delete(CONFIG_MAPS, first["metadata"]["name"], namespace="shop")
        await asyncio.sleep(300)
    assert len(server.objects(CONFIG_MAPS)) == 1


async def test_controller_waits_for_the_sync(server):
    """When an informer that was assembled by hand has not synced, the controller that it triggers should wait for it."""
    calls = Calls()
    server.create(WEBSITES, website())
    server.faults.add(match("list", CONFIG_MAPS), faults.status_answer(500, "InternalError", "broken"), times=3)
    async with managing(server.api_client()) as manager, by_hand(manager.api, CONFIG_MAPS) as children:
        manager.controller(manager.factory.informer(WEBSITES), calls).owns(children)
        await asyncio.sleep(1)
        assert (calls, children.health.synced) == ([], False)
        await asyncio.sleep(60)
        assert calls == ["shop/a"]


async def test_other_cluster_and_custom_source_delay_nothing(server, caplog):
    """When a controller watches an informer of another cluster or of a custom source, it should not wait for it."""
    calls = Calls()
    server.create(WEBSITES, website())
    async with (
        FakeApiServer([CONFIG_MAPS]) as other,
        other.api_client() as other_api,
        by_hand(other_api, CONFIG_MAPS) as remote,
        SharedInformer(FakeListerWatcher(CONFIG_MAPS)) as custom,
        managing(server.api_client()) as manager,
    ):
        other.faults.add(match("list", CONFIG_MAPS), faults.NoAnswer(), times=None)
        controller = manager.controller(manager.factory.informer(WEBSITES), calls)
        controller.watches(remote, lambda _: []).watches(custom, lambda _: [])
        await asyncio.sleep(5)
    assert (calls, caplog.messages) == (["shop/a"], [])


@pytest.mark.long
async def test_manager_is_not_ready_while_it_waits_for_another_factorys_informer(server):
    """When a controller waits for a failing informer of another factory, the manager should not be ready."""
    server.faults.add(match(resource=CONFIG_MAPS), faults.status_answer(403, "Forbidden", "no"), times=None)
    async with managing(server.api_client()) as manager, InformerFactory(manager.api) as other:
        manager.controller(manager.factory.informer(WEBSITES), Calls()).owns(other.informer(CONFIG_MAPS))
        await asyncio.sleep(60)
        status, text = manager._readiness()
        assert (status, "configmaps" in text) == (503, True)
