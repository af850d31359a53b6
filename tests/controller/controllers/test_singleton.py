"""`manager.singleton`: one key, no object."""

import asyncio
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, Shard, checks
from informer.controller import Context, Manager, Requeue
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls, managing
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, website


class Passes(list[int]):
    """A singleton's function that notes the second in which each run begins."""

    def __init__(self, seconds: float = 0.0, result: Requeue | None = None) -> None:
        self.clock = asyncio.get_running_loop().time
        self.start, self.seconds, self.result = self.clock(), seconds, result

    async def __call__(self, _context: Context) -> Requeue | None:
        self.append(round(self.clock() - self.start))
        await asyncio.sleep(self.seconds)
        return self.result


async def test_requeue_interval_is_independent_of_the_object_count(server: FakeApiServer) -> None:
    """When a singleton (a reconcile loop that is tied to no object) watches eleven objects and requeues after 2 s, it
    should reconcile once every 2 s, and not once per object.
    """
    for number in range(11):
        server.create(WEBSITES, website(f"w{number}"))
    passes = Passes(result=Requeue.after(2))
    async with managing(server.api_client()) as manager:
        manager.singleton(passes).watches(manager.factory.informer(WEBSITES))
        await asyncio.sleep(99.5)
    assert passes == [*range(0, 100, 2)]


@pytest.mark.parametrize("options", [{}, {"decode": lambda obj: obj["spec"]}], ids=["objects", "decoded"])
async def test_triggers_during_a_reconcile_cause_one_more(server: FakeApiServer, options: dict[str, Any]) -> None:
    """When a singleton (a reconcile loop that is tied to no object) is triggered several times during one reconcile, it
    should run exactly once more. This applies both to watch events and to manual calls of `singleton.add()`.
    """
    passes = Passes(seconds=10)
    async with managing(server.api_client()) as manager:
        singleton = manager.singleton(passes).watches(manager.factory.informer(WEBSITES, **options))
        for name in "abc":
            await asyncio.sleep(1)
            server.create(WEBSITES, website(name))
        await asyncio.sleep(10)
        singleton.add()
        singleton.add()
        await asyncio.sleep(60)
    assert passes == [0, 10, 20]


async def test_watch_filtered_on_the_spec_ignores_only_status_updates(server: FakeApiServer) -> None:
    """When one reconcile loop for all objects (`Manager.singleton`) watches only for spec changes, it should run after
    each spec edit or deletion, but not after a status update.
    """
    server.create(WEBSITES, website())
    passes = Passes()
    async with managing(server.api_client()) as manager:
        websites = manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")])
        manager.singleton(passes).watches(websites, changed=lambda site: site["spec"])
        for patch in ({"status": {"a": 1}}, {"spec": {"domain": "b"}}, {"spec": {"refresh": "1"}}):
            await asyncio.sleep(10)
            server.patch(WEBSITES, "a", patch, namespace="shop")
        await asyncio.sleep(10)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(10)
    assert passes == [0, 20, 30, 40]


async def test_singleton_sees_its_own_writes(server: FakeApiServer) -> None:
    """When a singleton (a reconcile loop that is tied to no object) applies ConfigMaps while the watch lags, each
    reconcile should find the earlier ConfigMaps in the cache. With no reconciled object to own them, they should have
    no owner reference.
    """
    server.faults.add(match("watch"), faults.Drip(500, chunk=100), times=None)
    seen: list[int] = []
    async with managing(server.api_client()) as manager:
        config_maps = manager.factory.informer(CONFIG_MAPS)

        async def one_more(context: Context) -> Requeue | None:
            seen.append(count := len(config_maps.lister.list()))
            if count < 3:
                await context.apply(CONFIG_MAPS, config_map(f"c{count}", namespace="shop"))
            return Requeue.NOW if count < 3 else None

        manager.singleton(one_more)
        await asyncio.sleep(60)
    assert seen == [0, 1, 2, 3]
    assert not any("ownerReferences" in one["metadata"] for one in server.objects(CONFIG_MAPS))


async def test_failures_are_retried_logged_and_counted(server: FakeApiServer, caplog: pytest.LogCaptureFixture) -> None:
    """When a singleton (a reconcile loop that is tied to no object) first raises and then times out, it should be
    retried until it succeeds. The exception should be logged, and each result counted in `informer_reconcile_total`.
    """
    registry = CollectorRegistry()

    async def sweep(context: Context) -> None:
        if context.failures == 0:
            await context.patch_status({})
        await asyncio.sleep(60 if context.failures == 1 else 0)

    async with server.api_client() as api:
        options = InformerOptions(registry=registry)
        manager = Manager("test", api=api, leader_election=False, port=None, handle_signals=False, options=options)
        manager.singleton(sweep, timeout=5)
        await manager.start()
        await asyncio.sleep(30)
        await manager.stop()
    for result in ("error", "timeout", "success"):
        assert registry.get_sample_value("informer_reconcile_total", {"controller": "sweep", "result": result}) == 1
    assert "patch_object" in caplog.text


@pytest.mark.long
async def test_singleton_waits_for_every_namespace(server: FakeApiServer) -> None:
    """When one reconcile loop handles all objects together (`Manager.singleton`), it should not run until the cache has
    synced in every watched namespace. Otherwise it would act on an incomplete set of objects.
    """
    server.create(WEBSITES, website())
    server.forbid(WEBSITES, namespace="bank")
    passes, runs = Passes(), Calls()
    async with managing(server.api_client()) as manager:
        websites = manager.factory.informer(WEBSITES, namespace=["shop", "bank"])
        manager.controller(websites, runs)
        manager.singleton(passes).watches(websites)
        await asyncio.sleep(60)
        assert (runs, passes) == (["shop/a"], [])
        server.allow(WEBSITES)
        await asyncio.sleep(90)
    assert len(passes) == 1


async def test_invalid_singleton_is_rejected_at_registration(server: FakeApiServer) -> None:
    """When a standalone reconcile loop (`Manager.singleton`) is set up with invalid arguments, such as a duplicate name
    or a zero timeout, the call should raise immediately.
    """
    async with managing(server.api_client()) as manager:
        singleton = manager.singleton(Passes(), name="a/b")
        with pytest.raises(ValueError, match="already has a controller named 'a/b'"):
            manager.singleton(Passes(), name="a/b")
        with pytest.raises(TypeError, match="1 positional argument"):
            manager.singleton(Calls())
        with pytest.raises(ValueError, match="timeout"):
            manager.singleton(Passes(), timeout=0)
        with pytest.raises(ValueError, match="shard"):
            singleton.watches(manager.factory.informer(WEBSITES, shard=Shard(0, 2)))
