"""The indexes of an informer, and its iterator of changes."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from informer import (
    Event,
    InformerError,
    InformerFactory,
    InformerOptions,
    Item,
    KubeObject,
    ListOptions,
    NotSyncedError,
    Page,
    SharedInformer,
    SyncError,
    WatchOptions,
)
from informer._core.concurrency.aio import TimeSlice
from informer.testing import FakeApiServer
from tests.informers.failing import HOUR, Bug, assert_no_leaked_tasks, crash_after
from tests.support import WIDGETS, Replay, by_spec, gone, good, names, obj, short, source


async def test_index_added_before_or_after_start_covers_all_objects():
    """When `add_index` is called before or after the informer starts, the index should cover all cached objects. An
    `async def` index function should raise TypeError.
    """
    fake = source()
    fake.create("a", {"tags": ["x"]})
    informer = SharedInformer(fake)
    early = informer.add_index("early", by_spec("tags"))
    async with informer:
        await informer.wait_for_sync(timeout=10)
        late = informer.add_index("late", by_spec("tags"))
        assert names(early["x"]) == names(late["x"]) == ["a"]
        fake.update("a", {"tags": ["y"]})
        await asyncio.sleep(1)
        assert list(early["x"]) == list(late["x"]) == []
        assert names(informer.lister.by_index("late", "y")) == ["a"]

    async def values(_: KubeObject) -> list[str]:
        return []

    with pytest.raises(TypeError, match="'coroutine'"):
        informer.add_index("coroutine", values)  # type: ignore[arg-type]


@pytest.mark.parametrize("when", ["before the start", "before the sync", "late"])
async def test_changes_yields_existing_objects_then_events_until_stop(when: str):
    """When a caller iterates over `informer.changes()`, it should receive an add event for each existing object,
    followed by later events. The loop should end when the informer stops.
    """
    fake = source("a")
    informer = SharedInformer(fake)
    received: list = []

    async def consume() -> None:
        async with informer.changes() as changes:
            received.extend([short(change)[:2] + short(change)[3:] async for change in changes])

    task = asyncio.create_task(consume())
    if when == "before the start":
        await asyncio.sleep(1)
    async with informer:
        if when == "late":
            task.cancel()
            await informer.wait_for_sync(timeout=10)
            task = asyncio.create_task(consume())
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        fake.create("b")
        fake.delete("b")
        await asyncio.sleep(1)
    await task
    assert [word for word, *_ in received] == ["add", "add", "delete"]
    assert_no_leaked_tasks()


async def test_only_adds_of_existing_objects_are_marked_initial():
    """When `informer.changes()` yields an add event, `initial` should be True for an object that was cached before the
    iteration began, and False for an object created later.
    """
    fake = source("a")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            first = await anext(changes)
            fake.create("b")
            second = await anext(changes)
            assert (first.initial, second.initial) == (True, False)


async def test_changes_raises_when_the_informer_crashes():
    """When the informer crashes while a task is iterating over `informer.changes()`, that task should get an
    InformerError whose `__cause__` is the original exception.
    """
    informer = SharedInformer(source("a"))
    crash_after(informer, 10)

    async def consume() -> None:
        async with informer.changes() as changes:
            async for _ in changes:
                pass

    task = asyncio.create_task(consume())
    with pytest.raises(Bug):
        async with informer:
            await asyncio.sleep(HOUR)
    with pytest.raises(InformerError, match="died") as caught:
        await task
    assert isinstance(caught.value.__cause__, Bug)
    with pytest.raises(InformerError, match="ended"):
        async with informer.changes():
            pass
    assert_no_leaked_tasks()


async def test_closing_the_event_iterator_frees_its_queue_and_unblocks_waiters():
    """When the caller exits `async with informer.changes()` early, the informer should discard that consumer's event
    queue, and end the iteration of any task that is still waiting for an event.
    """
    fake = source("a", "b")
    async with SharedInformer(fake) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            async for _ in changes:
                break
        assert informer._runtime.handlers._queues == []
        assert [change async for change in changes] == []

        async with informer.changes() as changes:
            await anext(changes)
            await anext(changes)
            waiting = asyncio.create_task(anext(changes, None))
            await asyncio.sleep(1)
        assert await waiting is None


async def test_timeout_while_reading_changes_loses_nothing():
    """When `asyncio.timeout` interrupts a caller waiting on the async iterator `informer.changes()`, the iterator
    should stay usable and lose no events.
    """
    fake, received = source("a"), []
    async with SharedInformer(fake) as informer, informer.changes() as changes:
        for number in range(5):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(1):
                    while True:
                        received.append((await anext(changes)).object.name)
            fake.create(f"b{number}")
        assert received == ["a", "b0", "b1", "b2", "b3"]


async def test_second_concurrent_reader_of_an_iterator_is_rejected():
    """When two tasks wait on the same `informer.changes()` iterator, the second task should get a RuntimeError, and the
    first should get the next event.
    """
    fake = source("a")
    async with SharedInformer(fake) as informer, informer.changes() as changes:
        await anext(changes)
        first = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(1)
        with pytest.raises(RuntimeError, match="must use its own iterator"):
            await anext(changes)
        fake.create("b")
        assert (await first).object.name == "b"


async def test_backlog_of_a_slow_reader_is_merged_by_key():
    """When a consumer of `informer.changes()` falls more than `max_backlog` events behind, the informer should merge
    the queued updates of each object and still deliver the object's latest state.
    """
    fake = source("a")
    replay = Replay()
    async with SharedInformer(fake, options=InformerOptions(max_backlog=3)) as informer:
        await informer.wait_for_sync(timeout=10)
        async with informer.changes() as changes:
            for number in range(50):
                fake.update("a", {"n": number})
                await asyncio.sleep(0.01)
            async with asyncio.timeout(10):
                async for change in changes:
                    replay(change)
                    if replay.known["default/a"]["spec"] == {"n": 49}:
                        break
        assert len(replay.calls) <= 4


class LargeSource:
    """A source of 50,000 objects, and of the changes that a test puts into `changes`."""

    resource = WIDGETS

    def __init__(self) -> None:
        objects = (KubeObject(b'{"spec":{}}', f"o{number}", "ns") for number in range(50_000))
        self.page = Page([Item(one.key, "", "1", {}, one) for one in objects], "1")
        self.changes: asyncio.Queue[Event[KubeObject]] = asyncio.Queue()

    async def list(self, _: ListOptions, /) -> Page[KubeObject]:
        return self.page

    @asynccontextmanager
    async def watch(self, _: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        async def changes() -> AsyncIterator[Event[KubeObject]]:
            while True:
                yield await self.changes.get()

        yield changes()


@pytest.mark.long
async def test_indexing_a_large_cache_does_not_block_the_loop():
    """When `add_index` is called on a cache of 50,000 objects, it should build the index without blocking the event
    loop, and include changes made in the meantime. Until then, reading the index should raise NotSyncedError.
    """
    large = LargeSource()
    async with SharedInformer(large) as informer:
        await informer.wait_for_sync(timeout=60)
        calls, turns = [0], [0]

        def by_name(obj: KubeObject) -> list[str]:
            calls[0] += 1
            return [obj["spec"].get("tag", "none")]

        index = informer.add_index("tag", by_name)
        assert calls[0] < 10_000
        with pytest.raises(NotSyncedError, match="index 'tag' is still being built"):
            index["none"]
        ready = asyncio.create_task(informer.wait_for_sync(timeout=60))
        for change in (
            good(obj("o49999", 2, tag="changed")),
            gone(obj("o49998", 3)),
            good(obj("new", 4, tag="changed")),
        ):
            large.changes.put_nowait(change)
        while not ready.done():
            before = calls[0]
            await asyncio.sleep(0)
            turns[0] = max(turns[0], calls[0] - before)
        await ready
        assert turns[0] < 10_000
        assert names(index["changed"]) == ["new", "o49999"]
        assert len(index["none"]) == 49_998


@pytest.mark.parametrize("namespace", [None, ["team-a"]], ids=["one scope", "several namespaces"])
async def test_stop_while_an_index_is_built_fails_wait_for_sync(
    namespace: list[str] | None, monkeypatch: pytest.MonkeyPatch
):
    """When an index is added to a running informer and the informer stops before it has indexed all cached objects,
    `wait_for_sync` should raise SyncError.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(200):
            server.create(WIDGETS, {"metadata": {"name": f"o{number}", "namespace": "team-a"}})
        async with InformerFactory(api) as factory:
            informer = factory.informer(WIDGETS, namespace=namespace)
            await informer.wait_for_sync()
            monkeypatch.setattr(TimeSlice, "expired", lambda _: True)  # index one object per iteration of the loop
            informer.add_index("name", lambda one: [one.name])
            ready = asyncio.create_task(informer.wait_for_sync())
        assert not informer._runtime.readable
        with pytest.raises(SyncError, match="an index is still being built"):
            await ready
