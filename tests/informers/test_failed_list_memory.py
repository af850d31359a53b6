"""The stored error of a failed list keeps neither that list's objects nor the cache's old content in memory."""

import asyncio
import gc
import traceback
import weakref
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from attrs import evolve

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    InformerOptions,
    KubeObject,
    ListOptions,
    Page,
    Quarantine,
    SharedInformer,
    SyncError,
)
from informer.testing import FakeApiServer, FakeCluster, FakeListerWatcher, faults, match
from tests.support import WIDGETS, source

NAMES = [f"w{number:02}" for number in range(50)]
HOUR = 3600.0


class Widget:
    def __init__(self, obj: KubeObject) -> None:
        self.size = int(obj.get("spec", {}).get("size", 0))


class Census:
    """Decodes objects, and counts those that are still in memory."""

    def __init__(self) -> None:
        self._widgets: weakref.WeakSet[Widget] = weakref.WeakSet()

    def decode(self, obj: KubeObject) -> Widget:
        widget = Widget(obj)
        self._widgets.add(widget)
        return widget

    async def uncached_after_update(self, informer: SharedInformer[Widget], cluster: FakeCluster) -> int:
        """Update every object, wait for an hour, and count the decoded objects that are alive but not cached."""
        assert informer.health.last_error is not None
        resize(cluster, NAMES, 7)
        await asyncio.sleep(HOUR)
        assert [widget.size for widget in informer.lister.list()] == [7] * len(NAMES)
        return self.alive() - len(NAMES)

    def alive(self) -> int:
        gc.collect()
        return len(self._widgets)


class Wrapper:
    """A user's wrapper, whose `list` has no `on_item` and so receives whole pages."""

    def __init__(self, wrapped: Any) -> None:
        self._wrapped = wrapped
        self.omits_next_version = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)

    async def list(self, options: ListOptions) -> Page[Any]:
        page = await self._wrapped.list(options)
        omit, self.omits_next_version = self.omits_next_version, False
        return evolve(page, resource_version="") if omit else page


def resize(cluster: FakeCluster, names: list[str], size: object) -> None:
    for name in names:
        cluster.update(WIDGETS, {**cluster.get(WIDGETS, name, namespace="default"), "spec": {"size": size}})


@asynccontextmanager
async def synced(wrapped: Any, **options: Any) -> AsyncIterator[SharedInformer[Widget]]:
    async with SharedInformer(wrapped, options=InformerOptions(**options)) as informer:
        await informer.wait_for_sync()
        yield informer


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.parametrize("failure", ["503", "refused connection", "cut response"])
async def test_failed_relist_keeps_no_old_objects(failure: str, initial_list: str) -> None:
    """When a relist fails once and all objects change afterwards, it should keep only the cached objects in memory. Of
    a cut stream, the last event may remain too.
    """
    census, verb = Census(), "list" if initial_list == "list" else "watch"
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for name in NAMES:
            server.create(WIDGETS, {"metadata": {"name": name}})
        wrapped = DegradedListerWatcher(ApiListerWatcher(api, WIDGETS), decode=census.decode)
        async with synced(wrapped, initial_list=initial_list) as informer:
            relist = asyncio.ensure_future(informer.relist())
            if failure == "refused connection":
                await server.stop()
                await asyncio.sleep(5)
                await server.start()
            else:
                server.faults.add(match(verb), faults.Answer(503) if failure == "503" else faults.Cut(after_bytes=5000))
            await relist
            last_event = (failure, initial_list) == ("cut response", "stream")
            assert await census.uncached_after_update(informer, server) <= last_event


@pytest.mark.parametrize("pages_before", [0, 3])
async def test_sources_own_exception_keeps_no_old_objects(pages_before: int) -> None:
    """When a custom source raises its own exception for the first or a later page, it should keep only the cached
    objects in memory.
    """
    census, fake = Census(), source(*NAMES)
    async with synced(DegradedListerWatcher(fake, decode=census.decode), page_size=10) as informer:
        fake.fail_lists(*[None] * pages_before, RuntimeError("the database is down"))
        await informer.relist()
        assert await census.uncached_after_update(informer, fake.cluster) == 0


async def test_failed_list_is_released_during_the_outage() -> None:
    """When a list fails after three pages, it should not keep their objects in memory until its next attempt."""
    census, fake = Census(), source(*NAMES)
    fake.fail_lists(None, None, None, RuntimeError("the database is down"))
    wrapped = DegradedListerWatcher(fake, decode=census.decode)
    async with SharedInformer(wrapped, options=InformerOptions(page_size=10)) as informer:
        await asyncio.sleep(0.1)
        assert (fake.count("list"), census.alive()) == (4, 0)
        await informer.wait_for_sync()
        assert census.alive() == len(NAMES)


async def test_list_without_a_version_keeps_no_old_objects() -> None:
    """When a complete list is rejected because it has no resource version, it should keep only the cached objects in
    memory.
    """
    census, fake = Census(), source(*NAMES)
    wrapper = Wrapper(DegradedListerWatcher(fake, decode=census.decode))
    async with synced(wrapper) as informer:
        wrapper.omits_next_version = True
        await informer.relist()
        assert await census.uncached_after_update(informer, fake.cluster) == 0


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("wrap", [Wrapper, lambda wrapped: wrapped], ids=["in a user's wrapper", "directly"])
@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_list_over_max_bad_keeps_no_old_objects(initial_list: str, wrap: Any) -> None:
    """When a relist exceeds `max_bad` and the objects are fixed afterwards, it should keep only the cached objects in
    memory. Of a streaming list, the last event may remain too.
    """
    census, fake = Census(), source(*NAMES)
    wrapped = DegradedListerWatcher(fake, decode=census.decode, quarantine=Quarantine(max_entries=1))
    async with synced(wrap(wrapped), initial_list=initial_list) as informer:
        resize(fake.cluster, NAMES[:2], "invalid")
        relist = asyncio.ensure_future(informer.relist())
        await asyncio.sleep(0.5)
        assert "max_bad allows 1" in informer.health.last_error
        assert not relist.done()
        resize(fake.cluster, NAMES[:2], 1)
        await relist
        assert await census.uncached_after_update(informer, fake.cluster) <= (initial_list == "stream")


async def test_stored_error_keeps_its_traceback_and_frames() -> None:
    """When two informers fail with one exception of their sources, it should raise each `SyncError` from that
    exception, whose traceback still has the source's frames with their variables.
    """
    shared = RuntimeError("the database is down")

    class Failing(FakeListerWatcher):
        async def list(self, options: ListOptions, /) -> Page[KubeObject]:
            raise shared

    async with SharedInformer(Failing(WIDGETS)) as first, SharedInformer(Failing(WIDGETS)) as second:
        for informer in (first, second):
            with pytest.raises(SyncError) as raised:
                await informer.wait_for_sync(timeout=5)
            assert raised.value.__cause__ is shared
    frames = [frame for frame, _ in traceback.walk_tb(shared.__traceback__) if frame.f_code is Failing.list.__code__]
    assert frames
    assert all(isinstance(frame.f_locals["options"], ListOptions) for frame in frames)
