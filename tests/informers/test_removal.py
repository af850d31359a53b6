"""Removing one informer from a running factory."""

import asyncio
import gc
import weakref
from collections import Counter
from collections.abc import AsyncIterator

import pytest
from attrs import frozen
from prometheus_client import CollectorRegistry, generate_latest

from eviction import Drainer
from informer import InformerError, InformerFactory, InformerOptions, Metadata, NotFollowedError, SharedInformer
from informer.resources import NODES, POD_DISRUPTION_BUDGETS
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.controller.managing import Calls, managing, named
from tests.support import CLUSTERS, PODS, TIMEOUT_CHECK, WIDGETS, names, source


@frozen
class Widget:
    metadata: Metadata


EVERY_KIND = pytest.mark.parametrize(
    "options", [{}, {"model": Widget}, {"namespace": ["shop", "mall"]}], ids=["plain", "model", "namespaces"]
)


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS, PODS, NODES, POD_DISRUPTION_BUDGETS]) as server:
        server.create(WIDGETS, named("shop/a"))
        server.create(WIDGETS, named("shop/invalid") | {"spec": {"timeout": "1"}})
        yield server


@pytest.fixture
def registry() -> CollectorRegistry:
    return CollectorRegistry()


@pytest.fixture
async def factory(server: FakeApiServer, registry: CollectorRegistry) -> AsyncIterator[InformerFactory]:
    async with server.api_client() as api:
        factory = InformerFactory(api, options=InformerOptions(registry=registry))
        await factory.start()
        yield factory
        await factory.stop()
        assert await factory.stopped() is None


@pytest.mark.quick_cases(1)
@EVERY_KIND
async def test_removal_stops_only_that_informer(server, factory, registry, options) -> None:
    """When `factory.remove_informer()` is called, that informer should stop sending requests, calling handlers and
    exporting metrics, while the factory's other informers keep running.
    """
    widgets, pods, changes = factory.informer(WIDGETS, **options), factory.informer(PODS), []
    await widgets.add_handler(on_change=changes.append).wait_for_sync(timeout=5)
    assert b"widgets" in generate_latest(registry)
    changes.clear()

    await factory.remove_informer(widgets)
    await asyncio.sleep(1)
    before = len(server.requests)
    server.create(WIDGETS, named("shop/b"))
    server.create(PODS, named("shop/web"))
    await asyncio.sleep(700)

    assert {request.path for request in server.requests[before:]} == {"/api/v1/pods"}
    assert (factory.informers, names(pods.lister.list()), changes) == ([pods], ["web"], [])
    assert b"widgets" not in generate_latest(registry)
    assert (widgets.health.state, await widgets.stopped()) == ("stopped", None)


@EVERY_KIND
async def test_a_removed_informer_never_looks_empty(factory, options) -> None:
    """When an informer is read after `factory.remove_informer()`, its lister and indexes should raise NotFollowedError
    instead of looking like an empty cache.
    """
    widgets = factory.informer(WIDGETS, **options)
    index = widgets.add_index("all", lambda _: ["x"])
    await widgets.wait_for_sync(timeout=5)
    await factory.remove_informer(widgets)
    lister = widgets.lister
    for read in (lister.list, lister.withheld, lambda: lister.get("shop/a", None), lambda: len(lister), index.values):
        with pytest.raises(NotFollowedError, match="was removed"):
            read()
    assert (lister.synced, lister.complete, widgets._runtime.readable, widgets.health.synced) == (False,) * 4
    for call in (widgets.wait_for_sync(), widgets.relist(), widgets.wait_until("shop/a", lambda one: one is None)):
        with pytest.raises(InformerError):
            await call
    with pytest.raises(InformerError, match="has ended"):
        widgets.add_handler(on_add=print)


@EVERY_KIND
async def test_removing_an_informer_fails_calls_that_wait_on_it(factory, options) -> None:
    """When an informer is removed from its factory, pending calls of `wait_until`, `wait_for_version` and `relist`
    should raise InformerError.
    """
    widgets = factory.informer(WIDGETS, **options)
    await widgets.wait_for_sync(timeout=5)
    calls = [widgets.wait_until("shop/a", lambda one: one is None), widgets.wait_for_version("999", timeout=60)]
    waits = asyncio.gather(*calls, widgets.relist(), return_exceptions=True)
    await asyncio.sleep(0)
    await factory.remove_informer(widgets)
    assert [type(result) for result in await waits] == [InformerError] * 3


@pytest.mark.parametrize("options", [{}, {"namespace": ["shop", "mall"]}])
async def test_removing_an_unsynced_informer_lets_the_factory_sync(factory, options) -> None:
    """When `factory.wait_for_sync()` is blocked by one informer and that informer is removed, the call should return.
    The removed informer's own `wait_for_sync()` should raise InformerError.
    """
    factory.informer(WIDGETS)
    absent = factory.informer(type(WIDGETS)("example.test", "v1", "absents"), **options)
    waits = asyncio.gather(factory.wait_for_sync(timeout=60), absent.wait_for_sync(timeout=60), return_exceptions=True)
    await asyncio.sleep(5)
    await factory.remove_informer(absent)
    of_the_factory, its_own = await waits
    assert of_the_factory is None
    assert isinstance(its_own, InformerError)


@EVERY_KIND
async def test_removing_an_informer_frees_its_cache(factory, options) -> None:
    """When an informer is removed from its factory, its cache should be garbage collected, even if the caller still
    holds a reference to the informer.
    """
    widgets = factory.informer(WIDGETS, checks=[TIMEOUT_CHECK], **options)
    widgets.add_handler(on_add=lambda _: None)
    await widgets.wait_for_sync(timeout=5)
    kept = [weakref.ref(scope.cache.state) for scope in widgets._runtime.scopes.values()]
    kept += map(weakref.ref, widgets._runtime.quarantines)
    await factory.remove_informer(widgets)
    await asyncio.sleep(1)
    gc.collect()
    assert [reference() for reference in kept] == [None] * len(kept)
    assert (widgets._runtime.size, factory.quarantined()) == (0, [])


async def test_new_informer_reuses_the_metric_labels_of_one_being_removed(factory, registry) -> None:
    """When `factory.informer()` is called for a resource whose previous informer is still being removed, the new
    informer should export its metrics under the same labels.
    """
    old = factory.informer(WIDGETS)
    await old.wait_for_sync(timeout=5)
    removal = asyncio.create_task(factory.remove_informer(old))
    await asyncio.sleep(0)
    new = factory.informer(WIDGETS, model=Widget)
    await asyncio.gather(removal, factory.remove_informer(old), new.wait_for_sync(timeout=5))
    assert registry.get_sample_value("informer_objects", {"resource": str(WIDGETS), "informer": ""}) == 2


async def test_handler_can_remove_its_own_informer(factory, caplog: pytest.LogCaptureFixture) -> None:
    """When an event handler removes its own informer from the InformerFactory, the informer should stop without a
    deadlock or an error.
    """
    widgets = factory.informer(WIDGETS)

    async def remove(_obj: object) -> None:
        await factory.remove_informer(widgets)

    widgets.add_handler(on_add=remove)
    assert await asyncio.wait_for(widgets.stopped(), 5) is None
    assert (factory.informers, widgets._runtime.scopes, caplog.messages) == ([], {}, [])


async def test_removal_works_before_start_and_after_stop(factory) -> None:
    """When an informer has not started running yet, or its factory has already stopped, `factory.remove_informer()`
    should still remove it.
    """
    await factory.remove_informer(factory.informer(WIDGETS))
    pods = factory.informer(PODS)
    await pods.wait_for_sync(timeout=5)
    await factory.stop()
    await factory.remove_informer(pods)
    assert (factory.informers, pods._runtime.scopes) == ([], {})


async def test_removal_rejects_a_resource_or_a_foreign_informer(factory) -> None:
    """When `factory.remove_informer()` gets a Resource instead of an informer, it should raise TypeError. An informer
    that the factory did not create should raise ValueError.
    """
    with pytest.raises(TypeError, match=r"an informer that factory\.informer\(\) returned, not Resource"):
        await factory.remove_informer(WIDGETS)
    with pytest.raises(ValueError, match="does not belong to this factory"):
        await factory.remove_informer(SharedInformer(source()))


async def test_informer_used_by_a_controller_cannot_be_removed(server: FakeApiServer) -> None:
    """When a controller or a singleton (a reconciler that is not tied to one object) uses an informer,
    `factory.remove_informer()` should raise a RuntimeError that names that controller or singleton, and reconciles
    should continue.
    """
    calls = Calls()

    async def report(_context: object) -> None:
        pass

    async with managing(server.api_client()) as manager:
        widgets, pods, nodes = (manager.factory.informer(resource) for resource in (WIDGETS, PODS, NODES))
        manager.controller(widgets, calls).owns(pods)
        manager.singleton(report, name="report").watches(nodes)
        for informer, user in [(widgets, "widgets"), (pods, "widgets"), (nodes, "report")]:
            with pytest.raises(RuntimeError, match=f"cannot be removed: it is used by the controller named '{user}'"):
                await manager.factory.remove_informer(informer)
        server.create(WIDGETS, named("shop/b"))
        await asyncio.sleep(5)
    assert "shop/b" in calls


async def test_informer_used_by_a_drainer_cannot_be_removed(server: FakeApiServer, factory) -> None:
    """When a node drain is using one of a factory's informers, `factory.remove_informer` should raise RuntimeError for
    that informer.
    """
    server.create(NODES, {"metadata": {"name": "node-a"}})
    server.create(PODS, named("shop/web") | {"spec": {"nodeName": "node-a"}})
    await Drainer(factory, wake=lambda _: None, force=True).step("node-a")
    assert factory.informers
    for informer in factory.informers:
        with pytest.raises(RuntimeError, match="it is used by a drain"):
            await factory.remove_informer(informer)


@pytest.mark.long
@pytest.mark.parametrize("resource", [CLUSTERS, PODS], ids=["never synced", "synced"])
async def test_controllers_reconcile_after_an_unused_informer_is_removed(server: FakeApiServer, resource) -> None:
    """When an informer that no controller uses is removed from a Manager's factory, the controllers should reconcile
    afterwards, whether or not that informer had ever synced.
    """
    calls = Calls()
    async with managing(server.api_client()) as manager:
        other = manager.factory.informer(resource, namespace=["shop"] if resource.namespaced else None)
        manager.controller(manager.factory.informer(WIDGETS), calls)
        await asyncio.sleep(60)
        await manager.factory.remove_informer(other)
        server.create(WIDGETS, named("shop/b"))
        await asyncio.sleep(10)
    assert {"shop/a", "shop/b"} <= {*calls}


@pytest.mark.exhaustive
@pytest.mark.long
async def test_repeated_add_and_remove_leaks_nothing(server: FakeApiServer, registry: CollectorRegistry) -> None:
    """When informers are added to and removed from a factory 1,000 times, the factory should leak no asyncio tasks,
    watches, Prometheus series or Python objects.
    """
    fake: FakeListerWatcher = source("a", "b")
    options = InformerOptions(registry=registry, resync_period=60)

    def count_live_objects() -> Counter[type]:
        fake.calls.clear()
        gc.collect()
        return Counter(map(type, gc.get_objects()))

    async def cycle(number: int, model: type | None) -> None:
        informer = factory.informer(WIDGETS, label_selector=f"cycle!={number}", model=model)
        await informer.add_handler(on_add=lambda _: None).wait_for_sync(timeout=5)
        await asyncio.sleep(1)
        assert fake.open_watches == 1
        await factory.remove_informer(informer)

    async with server.api_client() as api, InformerFactory(api, options=options, wrap=lambda _: fake) as factory:
        for number in range(1000, 1300):  # fills the bounded caches of compiled selectors and of `typing`
            await cycle(number, Widget)
        count_live_objects()  # its first call fills the caches of the abstract base classes
        tasks, series, before = asyncio.all_tasks(), generate_latest(registry), count_live_objects()
        for number in range(1000):
            await cycle(number, Widget if number % 5 == 0 else None)
        await asyncio.sleep(3600)  # the event loop keeps a cancelled timer until it is due
        after = count_live_objects()
        assert (asyncio.all_tasks(), generate_latest(registry), fake.open_watches) == (tasks, series, 0)
    assert {kind: count for kind, count in (after - before).items() if count >= 50} == {}
