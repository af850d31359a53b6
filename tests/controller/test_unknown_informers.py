"""The warning about an informer that triggers a controller, but is not from the manager's factory."""

from __future__ import annotations

import asyncio
import logging
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
from attrs import frozen

from eviction import Drainer
from informer import ApiListerWatcher, DegradedListerWatcher, InformerFactory, Resource, SharedInformer
from informer.controller import Manager
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, FakeListerWatcher, faults, match
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import CONFIG_MAPS, WEBSITES, website


def by_hand(api: Any, resource: Resource) -> SharedInformer[Any]:
    return SharedInformer(DegradedListerWatcher(ApiListerWatcher(api, resource)))


def warnings(caplog: pytest.LogCaptureFixture) -> list[tuple[Any, ...]]:
    """Return the controller and the informer that each of these warnings names."""
    return [record.args for record in caplog.records if "is not from manager.factory" in record.msg]


async def test_informer_assembled_by_hand_is_warned_of(server, caplog):
    """When a controller owns the objects of an informer that was assembled by hand, it should still be triggered by
    them, and log one warning that names the risk and the fix.
    """
    calls, parent = Calls(), server.create(WEBSITES, website())
    owner = {"apiVersion": "example.test/v1", "kind": "Website", "name": "a", "uid": parent["metadata"]["uid"]}
    async with managing(server.api_client()) as manager, by_hand(manager.api, CONFIG_MAPS) as children:
        manager.controller(manager.factory.informer(WEBSITES), calls).owns(children)
        await asyncio.sleep(5)
        server.create(CONFIG_MAPS, named("shop/child", ownerReferences=[owner]))
        await asyncio.sleep(3600)
    assert calls == ["shop/a", "shop/a"]
    assert caplog.record_tuples == [
        (
            "informer.controller",
            logging.WARNING,
            (
                "controller websites: its informer of configmaps.v1 is not from manager.factory, so a reconcile may read"
                " that cache before it has synced, or before it shows the controller's own writes or the previous"
                " leader's. Use manager.factory.informer(), unless the informer needs its own wrapper, credentials or"
                " settings"
            ),
        )
    ]


async def test_one_warning_for_each_controller_and_informer(server, caplog):
    """When controllers and a singleton use informers that were assembled by hand or come from another factory, some of
    them twice, it should warn once for each pair of controller and informer.
    """
    async with (
        managing(server.api_client()) as manager,
        by_hand(manager.api, WEBSITES) as websites,
        InformerFactory(manager.api) as other,
    ):
        maps = other.informer(CONFIG_MAPS)
        manager.controller(websites, Calls(), name="first").owns(maps).watches(maps, lambda _: [])
        manager.controller(manager.factory.informer(WEBSITES), Calls(), name="second").watches(maps, lambda _: [])
        manager.singleton(AsyncMock(return_value=None), name="third").watches(websites)
        await asyncio.sleep(5)
    assert warnings(caplog) == [
        ("first", websites.name),
        ("first", maps.name),
        ("second", maps.name),
        ("third", websites.name),
    ]


async def test_second_run_does_not_repeat_the_warning(server, caplog):
    """When `run()` is cancelled and called again, it should not repeat the warning."""
    async with (
        server.api_client() as api,
        Manager("test", api=api, leader_election=False, port=None, handle_signals=False) as manager,
        by_hand(api, WEBSITES) as websites,
    ):
        manager.controller(websites, Calls())
        for _ in range(2):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(manager.run(), 5)
    assert warnings(caplog) == [("websites", websites.name)]


async def test_unknown_informer_delays_nothing(server, caplog):
    """When an informer that was assembled by hand cannot sync, it should warn, and reconcile without waiting for it."""
    calls = Calls()
    server.create(WEBSITES, website())
    server.faults.add(match("list", CONFIG_MAPS), faults.NoAnswer(), times=None)
    async with managing(server.api_client()) as manager, by_hand(manager.api, CONFIG_MAPS) as children:
        manager.controller(manager.factory.informer(WEBSITES), calls).owns(children)
        await asyncio.sleep(1)
        assert (calls, children.health.synced) == (["shop/a"], False)
        assert children not in manager.factory.informers
    assert warnings(caplog) == [("websites", children.name)]


async def test_other_cluster_and_custom_source_cause_no_warning(server, caplog):
    """When a controller watches an informer of another cluster or of a custom source, it should not warn."""
    calls = Calls()
    server.create(WEBSITES, website())
    async with (
        FakeApiServer([CONFIG_MAPS]) as other,
        other.api_client() as other_api,
        by_hand(other_api, CONFIG_MAPS) as remote,
        SharedInformer(FakeListerWatcher(CONFIG_MAPS)) as custom,
        managing(server.api_client()) as manager,
    ):
        controller = manager.controller(manager.factory.informer(WEBSITES), calls)
        controller.watches(remote, lambda _: []).watches(custom, lambda _: [])
        await asyncio.sleep(5)
    assert (calls, caplog.messages) == (["shop/a"], [])


@frozen
class Named:
    metadata: dict[str, Any]


async def test_informers_of_the_factory_cause_no_warning(server, caplog):
    """When a controller uses the factory's informers with selectors, namespaces and a model, `unselected=True` and a
    `Drainer`, it should not warn.
    """
    for resource in (NODES, PODS):
        server.add_resource(resource)
    server.create(NODES, {"metadata": {"name": "worker"}})
    server.create(WEBSITES, named("shop/a", labels={"team": "web"}))
    steps = []

    async def reconcile(_obj, _context):
        steps.append(await drainer.step("worker"))

    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(WEBSITES, label_selector="team=web"), reconcile)
        controller.finalizer("example.test/clean-up", Calls(), unselected=True)
        controller.owns(manager.factory.informer(CONFIG_MAPS, namespace=["shop", "blog"], model=Named))
        drainer = Drainer(manager.factory, wake=lambda _node: None)
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"metadata": {"labels": {"team": "other"}}}, namespace="shop")
        await asyncio.sleep(60)
    assert steps
    assert warnings(caplog) == []


class Proxy:
    """Stands for an informer, and is unhashable because it defines `__eq__`."""

    def __init__(self, informer: SharedInformer[Any]) -> None:
        self._informer = informer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._informer, name)

    def __eq__(self, other: object) -> bool:
        return self is other

    __hash__ = None


@pytest.mark.parametrize(
    "double", [Proxy, lambda _: MagicMock(shard=None), lambda one: MagicMock(wraps=one, shard=None)]
)
async def test_mock_or_proxy_causes_no_warning(server, caplog, double):
    """When a controller watches a mock, or an unhashable proxy of the factory's informer, it should run and not warn."""
    calls = Calls()
    server.create(WEBSITES, website())
    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(WEBSITES), calls)
        controller.watches(double(manager.factory.informer(CONFIG_MAPS)), lambda _: [])
        await asyncio.sleep(5)
    assert (calls, caplog.messages) == (["shop/a"], [])
