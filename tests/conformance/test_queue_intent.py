"""delta_fifo_test.go, the_real_fifo_test.go, fifo_test.go: what their queues promise to a handler and a reader.

There is no queue between reflector and store here: one task reads, changes the store, then tells the handlers.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
from attrs import define, field

from informer import Added, ApiListerWatcher, Change, Deleted, InformerOptions, KubeObject, Removed, SharedInformer
from informer.testing import FakeApiServer, FakeListerWatcher

from .support import (
    NODES,
    PODS,
    SILENCE,
    Scripted,
    describe_change,
    gone,
    names,
    page,
    pod,
    pods,
    record,
    running_informer,
    settle,
    tree,
)


@pytest.fixture
def source() -> FakeListerWatcher:
    return FakeListerWatcher(PODS)


@define
class Slow:
    """A handler that takes the first change and then waits, until the gate is opened."""

    source: FakeListerWatcher
    informer: SharedInformer[KubeObject]
    delivered: list[str] = field(factory=list)
    gate: asyncio.Event = field(factory=asyncio.Event)

    async def __call__(self, change: Change[KubeObject]) -> None:
        await self.gate.wait()
        self.delivered.append(describe_change(change))

    async def open(self) -> list[str]:
        """What was told once the handler was free again, apart from the first."""
        self.gate.set()
        await settle()
        return self.delivered[1:]

    async def relist_without(self, *gone: str) -> None:
        """A LIST that lacks these, while no watch has told of it."""
        with self.source.cluster.drop_events():
            for name in gone:
                self.source.delete(name)
        await self.informer.relist()


@asynccontextmanager
async def slowly(source: FakeListerWatcher, **options: Any) -> AsyncIterator[Slow]:
    """An informer whose handler is stuck with `add first`, while more comes."""
    informer: SharedInformer[KubeObject] = SharedInformer(source, options=InformerOptions(**options))
    slow = Slow(source, informer)
    informer.add_handler(on_change=slow)
    async with informer:
        await informer.wait_for_sync(timeout=5)
        source.create("first")
        await settle()
        yield slow


# ---------------------------------------------------------------- order


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: basic", verdict="same")
async def test_order_of_each_writer_is_kept(source: FakeListerWatcher) -> None:
    """When two clients create objects concurrently, the informer should deliver each client's objects to a handler in
    the order of their creation.
    """

    async def produce(letter: str) -> None:
        for number in range(100):
            source.create(f"{letter}{number:03}")
            await asyncio.sleep(0.001 if letter == "a" else 0.0013)

    async with running_informer(source) as (_, delivered):
        async with asyncio.TaskGroup() as group:
            group.create_task(produce("a"))
            group.create_task(produce("b"))
        await settle()
    for letter in "ab":
        of_one = [text.split()[1].partition("@")[0] for text in delivered if text.startswith(f"add {letter}")]
        assert of_one == [f"{letter}{number:03}" for number in range(100)]


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: detectLineJumpers", verdict="same")
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: addUpdate", verdict="same")
async def test_slow_handler_receives_every_state_in_order(source: FakeListerWatcher) -> None:
    """When several objects are created and updated while a handler is blocked, the handler should afterwards receive
    every change in the original order.
    """
    async with slowly(source) as slow:
        source.create("foo")
        source.create("bar")
        source.update("foo", 11)
        source.update("foo", 13)
        source.create("zab")
        source.update("bar", 14)
        await settle()
        delivered = await slow.open()
    assert [text.split()[:2] for text in delivered] == [
        ["add", "foo@3"],
        ["add", "bar@4"],
        ["update", "foo@3"],
        ["update", "foo@5"],
        ["add", "zab@7"],
        ["update", "bar@4"],
    ]


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: addReplace", verdict="same")
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: ReplaceAtomicPop", verdict="same")
async def test_pending_change_is_delivered_before_a_relisted_state(source: FakeListerWatcher) -> None:
    """When an object's add is still queued for a slow handler and a relist finds a newer version, the handler should
    receive the add and then the update.
    """
    async with slowly(source) as slow:
        source.create("foo", 10)
        await settle()
        with source.cluster.drop_events():
            source.update("foo", 15)
        await slow.relist_without()
        assert slow.informer.lister.get("foo", namespace="default")["spec"] == 15
        assert await slow.open() == ["add foo@3", "update foo@3 to foo@4"]


@pytest.mark.upstream(
    "fifo_test.go: basic, addUpdate, addReplace, detectLineJumpers, HasSynced, PopShouldUnblockWhenClosed",
    verdict="different",
    reason="not always but past `max_backlog`: until then a handler gets every state",
)
async def test_overloaded_handler_receives_only_the_newest_state(source: FakeListerWatcher) -> None:
    """When a slow handler falls more than `max_backlog` events behind, the informer should coalesce each object's
    queued events into one with the newest state. Each object should keep its place in the queue.
    """
    async with slowly(source, max_backlog=1) as slow:
        source.create("foo", 10)
        source.create("bar", 1)
        source.update("foo", 12)
        source.create("brief")
        source.delete("brief")
        source.update("foo", 15)
        for number in (2, 3, 4, 5):
            source.update("bar", number)
        await settle()
        # Merged whenever twice as much waits as the last merge has left over: the last two are not merged yet.
        expected = ["add foo@8", "add bar@10", "update bar@10 to bar@11", "update bar@11 to bar@12"]
        assert await slow.open() == expected


# ---------------------------------------------------------------- deletions


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: replaceWithDeleteDeltaIn", verdict="same")
async def test_relist_does_not_repeat_a_delete(source: FakeListerWatcher) -> None:
    """When a watch has delivered the deletion of one object and a relist then finds a new object, the handler should
    receive the add, and no second deletion.
    """
    source.create("foo1")
    async with running_informer(source) as (_, delivered):
        source.delete("foo1")
        with source.cluster.drop_events():
            source.create("foo2")
        source.drop_watches()
        source.compact()
        await asyncio.sleep(5)
    assert [text.partition("@")[0] for text in delivered] == ["add foo1", "delete foo1", "add foo2"]


async def _pending_add(slow: Slow) -> None:
    slow.source.create("foo")
    await settle()
    await slow.relist_without("foo")


async def _still_there(slow: Slow) -> None:
    slow.source.create("foo")
    await settle()
    await slow.relist_without()


async def _deleted_already(slow: Slow) -> None:
    slow.source.create("foo")
    slow.source.delete("foo")
    await settle()
    await slow.relist_without()


async def _two_relists(slow: Slow) -> None:
    slow.source.create("foo")
    await settle()
    await slow.relist_without("foo")
    await slow.relist_without()


async def _second_life(slow: Slow) -> None:
    slow.source.create("foo")
    slow.source.delete("foo")
    slow.source.create("foo")
    await settle()
    await slow.relist_without("foo")


async def _known_and_updated(slow: Slow) -> None:
    slow.source.create("foo")
    slow.source.update("foo", 2)
    await settle()
    await slow.relist_without("foo")


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: ReplaceMakesDeletionsForObjectsOnlyInQueue (6)", verdict="same"
)
@pytest.mark.parametrize(
    ("scenario", "expected"),
    [
        (_pending_add, ["add foo@3", "delete foo@3 unknown"]),
        (_still_there, ["add foo@3"]),
        (_deleted_already, ["add foo@3", "delete foo@4"]),
        (_two_relists, ["add foo@3", "delete foo@3 unknown"]),
        (_second_life, ["add foo@3", "delete foo@4", "add foo@5", "delete foo@5 unknown"]),
        (_known_and_updated, ["add foo@3", "update foo@3 to foo@4", "delete foo@4 unknown"]),
    ],
    ids=lambda value: value.__name__.strip("_") if callable(value) else "",
)
async def test_pending_object_missing_from_a_relist_is_deleted_once(
    source: FakeListerWatcher, scenario: Callable[[Slow], Any], expected: list[str]
) -> None:
    """When an object's add is still queued for a slow handler and a relist no longer finds the object, the handler
    should receive the add and then exactly one deletion, with the last known state.
    """
    async with slowly(source) as slow:
        await scenario(slow)
        assert await slow.open() == expected


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: enqueueingNoLister",
    verdict="different",
    reason="the deletion of an object nobody was told of is no change; RealFIFO calls OnDelete for it",
)
async def test_deletion_of_an_unknown_object_is_ignored() -> None:
    """When the informer gets a DELETED event for an object that is not in its cache, it should call no handler."""
    source = Scripted(watches=[[pod("a", "10"), gone("b", "17"), pod("c", "18"), SILENCE]])
    async with running_informer(source) as (informer, delivered):
        assert names(informer) == ["a", "c"]
        await informer.wait_for_version("18", timeout=0)
    assert delivered == ["add a@10", "add c@18"]


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: enqueueingWithLister", verdict="same")
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: DeleteExistingNonPropagated", verdict="same")
async def test_short_lived_object_gives_an_add_and_a_delete(source: FakeListerWatcher) -> None:
    """When an object is created and deleted while a handler is busy, the informer should still deliver both the add and
    the delete to that handler.
    """
    async with slowly(source) as slow:
        source.create("foo")
        source.delete("foo")
        await settle()
        assert names(slow.informer) == ["first"]
        assert await slow.open() == ["add foo@3", "delete foo@4"]


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: ReplaceMakesDeletions (5), ReplaceMakesDeletionsReplaced, ReplaceDeltaType",
    verdict="same",
)
async def test_relist_delivers_deletes_first() -> None:
    """When a relist finds deleted, changed and new objects, it should deliver the deletes first, with their last known
    state.
    """
    source = Scripted(
        [page("1", *pods("a", "b", "c", "d")), page("9", pod("d", "7"), pod("e", "8"), pod("b", "1"))], [[SILENCE]]
    )
    async with running_informer(source) as (informer, delivered):
        delivered.clear()
        await informer.relist()
        await settle()
    assert delivered == ["delete a@1 unknown", "delete c@1 unknown", "update d@1 to d@7", "add e@8"]


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: KeyOf (4)",
    verdict="different",
    reason="the key stands beside the value (`Item.key`, `Deleted.key`), so no function has to find it, also where a deletion has no last object",
)
async def test_items_and_deletions_carry_their_key() -> None:
    """When a ListerWatcher yields an object or a deletion, the event should carry the namespace/name key, so that even
    a deletion without the object's final state removes the object from the cache.
    """
    assert pod("a", "1").key == gone("a", "2").key == "default/a"
    assert Deleted("default/a", "u-a", "2", None).key == "default/a"
    assert FakeListerWatcher(NODES).create("n").key == "n"
    source = Scripted([page("1", *pods("a"))], [[Deleted("default/a", "u-a", "2", None), SILENCE]])
    async with running_informer(source) as (informer, delivered):
        assert len(informer.lister) == 0
    assert delivered == ["add a@1 initial", "delete a@1 unknown"]


# ---------------------------------------------------------------- resync


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: Resync", verdict="same")
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: ResyncNonExisting", verdict="same")
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: ResyncAtomic (2)", verdict="same")
async def test_resync_follows_the_pending_changes(source: FakeListerWatcher) -> None:
    """When a resync is due while changes are queued for a slow handler, the handler should receive those changes first,
    and then one resync of each object that still exists.
    """
    async with slowly(source, resync_period=5.0) as slow:
        source.create("kept")
        source.create("deleted")
        source.delete("deleted")
        await asyncio.sleep(7)
        delivered = await slow.open()
    assert delivered == ["add kept@3", "add deleted@4", "delete deleted@5", "resync first@2", "resync kept@3"]


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: UpdateResyncRace",
    verdict="different",
    reason="the resync is not left out for an object with a pending update: it comes after it, with the newest state",
)
async def test_resync_follows_a_pending_update_and_has_the_newest_state(source: FakeListerWatcher) -> None:
    """When the informer resyncs while an update is still queued for a handler, the handler should get the update first,
    and then a resync with the updated object.
    """
    source.create("a", 0)
    async with slowly(source, resync_period=5.0) as slow:
        source.update("a", 1)
        await asyncio.sleep(6)
        expected = ["add first@3", "update a@2 to a@4", "resync a@4", "resync first@3"]
        assert await slow.open() == expected


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: UpdateResyncRace",
    verdict="different",
    reason="the resync is not left out for an object with a pending update: it comes after it, with the newest state",
)
async def test_long_resync_delivers_no_outdated_state(
    source: FakeListerWatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When objects change in the middle of a resync, the informer should never deliver an older state of an object
    after a newer one.
    """
    monkeypatch.setattr("informer._core.concurrency.aio.TimeSlice.expired", lambda _: True)  # a slice for each object
    for number in range(20):
        source.create(f"p{number:02}")
    informer: SharedInformer[KubeObject] = SharedInformer(source, options=InformerOptions(resync_period=1.0))
    delivered: list[str] = []

    def follow(change: Change[KubeObject]) -> None:
        delivered.append(describe_change(change))
        if delivered[-1].startswith("resync p00"):
            source.update("p10", 1)
            source.delete("p15")

    informer.add_handler(on_change=follow)
    async with informer:
        await asyncio.sleep(1.5)
    updated, deleted = delivered.index("update p10@12 to p10@22"), delivered.index("delete p15@23")
    assert delivered[20] == "resync p00@2"
    assert delivered[-1] == "resync p19@21"  # it was in the middle
    assert "resync p10@12" not in delivered[updated:]
    assert "resync p15@17" not in delivered[deleted:]


# ---------------------------------------------------------------- synced


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: HasSynced (7)", verdict="same")
@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: HasSyncedCorrectOnDeletion",
    verdict="stricter",
    reason="a change that comes while the first list is still being handled is not marked as initial, unlike RealFIFO's",
)
@pytest.mark.parametrize("count", [0, 1, 3])
async def test_handler_syncs_after_its_last_initial_add(source: FakeListerWatcher, count: int) -> None:
    """When a handler has processed the add of every object in the first LIST, its `has_synced` should become true, no
    earlier, and without waiting for later changes.
    """
    for number in range(count):
        source.create(f"p{number}")
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    turn = asyncio.Semaphore(0)
    changes: list[Change[KubeObject]] = []

    async def handle(change: Change[KubeObject]) -> None:
        await turn.acquire()
        changes.append(change)

    registration = informer.add_handler(on_change=handle)
    synced = [registration.has_synced]
    async with informer:
        await informer.wait_for_sync(timeout=5)
        if count:
            source.create("later")
            source.delete("p0")
        for _ in range(count):
            await settle()
            synced.append(registration.has_synced)
            turn.release()
        await settle()
        synced.append(registration.has_synced)
        for _ in range(2):
            turn.release()
        await settle()
    assert synced == [False] * (count + 1) + [True]
    assert [isinstance(change, Added) and change.initial for change in changes[:count]] == [True] * count
    later = [(type(change), getattr(change, "initial", None)) for change in changes[count:]]
    assert later == ([(Added, False), (Removed, None)] if count else [])


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: PopShouldUnblockWhenClosed", verdict="same")
@pytest.mark.upstream(
    "tools/watch/informerwatcher_test.go: EventProcessorExit, EventProcessorOrders, NewInformerWatcher",
    verdict="different",
    reason="`changes()` is an asynchronous iterator, with backpressure by `max_backlog` instead of an unbounded buffer",
)
async def test_iterators_end_with_the_informer(source: FakeListerWatcher) -> None:
    """When ten tasks iterate over `informer.changes()`, each task should receive every change in order. Their loops
    should end when the informer stops.
    """
    source.create("a")
    informer: SharedInformer[KubeObject] = SharedInformer(source)

    async def follow() -> list[str]:
        async with informer.changes() as changes:
            return [describe_change(change) async for change in changes]

    async with informer:
        readers = [asyncio.create_task(follow()) for _ in range(10)]
        await informer.wait_for_sync(timeout=5)
        source.create("b")
        source.update("a", 2)
        await settle()
        assert not any(reader.done() for reader in readers)
    async with asyncio.timeout(1):
        seen = await asyncio.gather(*readers)
    assert seen == [["add a@2 initial", "add b@3", "update a@2 to a@4"]] * 10


# ---------------------------------------------------------------- one step


@pytest.mark.upstream(
    "delta_fifo_test.go, the_real_fifo_test.go: PopBrokenItemsInBatch (4)",
    verdict="stricter",
    reason="it is counted, logged, and makes the cache incomplete, instead of being logged only",
)
@pytest.mark.upstream("controller_test.go: ProcessDeltasInBatch (4)", verdict="same")
async def test_object_without_a_key_does_not_block_the_others(server: FakeApiServer) -> None:
    """When a LIST and a watch each contain an object with an empty name, the informer should still cache and deliver
    all other objects.
    """
    for name in ("a", "c"):
        server.create(PODS, {"metadata": {"name": name}})
    server.put_raw(PODS, "b", lambda version: json.dumps(tree("", version)).encode())
    async with (
        server.api_client() as api,
        running_informer(ApiListerWatcher(api, PODS)) as (informer, delivered),
    ):
        server.put_raw(PODS, "d", lambda version: json.dumps(tree("", version)).encode())
        server.create(PODS, {"metadata": {"name": "e"}})
        await asyncio.sleep(0.1)
        assert names(informer) == ["a", "c", "e"]
        assert not informer.lister.complete
        assert [text.split("@")[0] for text in delivered] == ["add a", "add c", "add e"]
        assert (len(server._list_requests(PODS)), len(server._open_watches(PODS))) == (1, 1)


@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: ReplaceAtomic (4)", verdict="same")
async def test_relist_replaces_the_store_atomically() -> None:
    """When relists replace all objects, a handler that reads the lister should always see all objects of one LIST,
    never a mix of two.
    """
    source = Scripted([page(str(n), *(pod(f"p{n}-{i}", str(n)) for i in range(50))) for n in range(1, 5)])
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    looks: list[tuple[int, set[str]]] = []

    def look(change: Change[KubeObject]) -> None:
        found = informer.lister.list()
        looks.append((len(found), {obj.resource_version for obj in found}))

    informer.add_handler(on_change=look)
    delivered = record(informer)
    async with informer:
        await informer.wait_for_sync(timeout=5)
        for version in ("1", "2", "3", "4"):
            await informer.wait_for_version(version, timeout=0)
            if version != "4":
                await informer.relist()
        await settle()
    assert all(count == 50 and len(versions) == 1 for count, versions in looks)
    assert len(delivered) == 50 + 3 * 100
