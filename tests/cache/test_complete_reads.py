"""A read with `require_complete=True` raises whenever the cache may lack an object, and a plain read does not."""

import asyncio

import pytest
from attrs import evolve

from informer import IncompleteError, InformerFactory, InformerOptions, NotSyncedError, SharedInformer
from informer.testing import FakeApiServer, FakeListerWatcher, faults, match
from tests.informers.failing import Bug, crash_after
from tests.support import CLUSTERS, WIDGETS

WIDGETS_V2 = evolve(WIDGETS, version="v2")


@pytest.fixture
async def server():
    async with FakeApiServer([WIDGETS, CLUSTERS]) as server:
        for namespace in ("a", "b"):
            server.create(WIDGETS, {"metadata": {"name": "x", "namespace": namespace}})
        yield server


@pytest.fixture
async def factory(server):
    async with server.api_client() as api, InformerFactory(api) as factory:
        yield factory


async def indexed(informer):
    informer.add_index("all", lambda _: ["all"])
    await informer.wait_for_sync(timeout=10)
    return informer.lister


def assert_complete(lister, count):
    assert len(lister.list(require_complete=True)) == len(lister.by_index("all", "all", require_complete=True)) == count


def assert_incomplete(lister, count, reason):
    assert len(lister.list()) == len(lister.by_index("all", "all")) == count
    with pytest.raises(IncompleteError, match=reason):
        lister.list(require_complete=True)
    with pytest.raises(IncompleteError, match=reason):
        lister.by_index("all", "all", require_complete=True)


async def test_namespace_that_is_being_added_makes_the_cache_incomplete(server, factory):
    """When `add_namespace` is listing, it should raise for all namespaces, but not for one that has synced."""
    server.faults.add(match("list", WIDGETS, namespace="b"), faults.Delay(5))
    informer = factory.informer(WIDGETS, namespace=["a"])
    lister = await indexed(informer)
    adding = asyncio.create_task(informer.add_namespace("b"))
    await asyncio.sleep(1)
    assert_incomplete(lister, 1, "in b may lack objects: its first list has not finished")
    assert (lister.complete, informer.health.complete) == (False, False)
    assert len(lister.list(namespace="a", require_complete=True)) == 1
    await adding
    assert_complete(lister, 2)
    assert lister.complete


async def test_read_before_the_first_sync_is_not_synced(factory):
    """When the cache has never synced, it should raise `NotSyncedError`, like any other read."""
    with pytest.raises(NotSyncedError):
        factory.informer(WIDGETS).lister.list(require_complete=True)


async def test_informer_without_a_namespace_is_incomplete(factory):
    """When an informer watches no namespace, it should not present its empty cache as complete."""
    informer = factory.informer(WIDGETS, namespace=["placeholder"])
    await informer.remove_namespace("placeholder")
    assert_incomplete(await indexed(informer), 0, "watches no namespace")
    assert (informer.lister.complete, informer.health.complete) == (False, False)


@pytest.mark.long
async def test_forbidden_watch_makes_the_cache_incomplete(server, factory):
    """When RBAC allows only lists in one namespace, it should raise at all times until watching is allowed."""
    server.forbid(WIDGETS, "watch", namespace="b")
    lister = await indexed(factory.informer(WIDGETS, namespace=["a", "b"]))
    for _ in range(100):
        await asyncio.sleep(7)
        assert_incomplete(lister, 2, "in b may lack objects: 403")
    assert len(lister.list(namespace="a", require_complete=True)) == 1
    server.allow(WIDGETS)
    await asyncio.sleep(120)
    assert_complete(lister, 2)


async def test_outage_makes_the_cache_incomplete(server, factory):
    """When the server fails every request, it should raise with the server's error."""
    lister = await indexed(factory.informer(WIDGETS))
    await asyncio.sleep(5)
    assert_complete(lister, 2)
    server.faults.add(match(), faults.status_answer(503, "ServiceUnavailable", "down"), times=None)
    server.end_watches()
    await asyncio.sleep(5)
    assert_incomplete(lister, 2, "503")


async def test_silent_source_makes_the_cache_incomplete():
    """When a source has not confirmed the cache for longer than a watch can last, it should raise."""

    class Hanging(FakeListerWatcher):
        def watch(self, options):
            return super().watch(evolve(options, timeout=100_000))

    async with SharedInformer(Hanging(WIDGETS)) as informer:
        lister = await indexed(informer)
        await asyncio.sleep(3600)
        assert informer.health.state == "stale"
        assert_incomplete(lister, 0, "has not confirmed it")


@pytest.mark.parametrize("culprit", [WIDGETS, CLUSTERS], ids=["itself", "another informer"])
async def test_crash_makes_the_cache_incomplete(server, culprit):
    """When an exception has stopped the informers of a factory, it should raise for each of them."""
    async with server.api_client() as api:
        factory = InformerFactory(api, options=InformerOptions(resync_period=60))
        await factory.start()
        crash_after(factory.informer(culprit), 60)
        lister = await indexed(factory.informer(WIDGETS))
        assert isinstance(await factory.stopped(), Bug)
    assert_incomplete(lister, 2, "an unexpected exception has stopped the informer")


async def test_snapshot_after_a_normal_stop_is_complete(server):
    """When an informer has stopped normally, it should keep serving its last state as complete."""
    async with server.api_client() as api, InformerFactory(api) as factory:
        lister = await indexed(factory.informer(WIDGETS))
    await asyncio.sleep(3600)
    assert_complete(lister, 2)


@pytest.mark.long
@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_optional_kind_is_incomplete_while_only_another_version_is_served(server, initial_list):
    """When an optional kind is served only in another version, at the start or later, it should raise for that time."""
    options = InformerOptions(initial_list=initial_list)
    async with server.api_client() as api, InformerFactory(api, options=options) as factory:
        informer = factory.informer(WIDGETS_V2, optional=True)
        lister = await indexed(informer)
        for _ in range(2):
            assert_incomplete(lister, 0, "only in other API versions")
            assert (lister.complete, informer.health.installed, informer.health.state) == (False, False, "live")
            server.remove_resource(WIDGETS)
            await asyncio.sleep(330)
            assert_complete(lister, 0)
            server.add_resource(WIDGETS)
            await asyncio.sleep(330)
