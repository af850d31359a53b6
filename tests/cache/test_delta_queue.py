import asyncio
import itertools
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer import Change, InformerError, KubeObject, Quarantined, Removed, Updated
from informer._cache.delta_queue import ChangeIterator, DeltaQueue
from informer.testing import run
from tests.support import Bench, Replay, bad, drain, gone, good, obj, short

HUGE = 1 << 40


class World:
    """A server whose objects live, change and die in any way, and a store that follows it."""

    def __init__(self) -> None:
        self.bench = Bench(HUGE)
        self.present: dict[str, tuple[str, bool, int]] = {}  # name -> uid, good, taste
        self.version = 0
        self.lives = 0

    def _event(self, name: str):
        uid, is_good, taste = self.present[name]
        self.version += 1
        return (good if is_good else bad)(
            obj(name, self.version, uid, namespace="", **({} if is_good else {"finalizers": [str(taste)]}))
        )

    def change(self, name: str, how: str, is_good: bool, taste: int):
        """An event of a watch; None when nothing comes of it."""
        if how == "delete":
            if name not in self.present:
                return None
            uid, _, _ = self.present.pop(name)
            self.version += 1
            return gone(obj(name, self.version, uid, namespace=""), self.version, last=is_good)
        if name not in self.present or how == "recreate":
            self.lives += 1
            self.present[name] = (f"life-{self.lives}", is_good, taste)
        else:
            self.present[name] = (self.present[name][0], is_good, taste)
        return self._event(name)

    def state(self) -> tuple[dict[str, bytes], set[str]]:
        state = self.bench.cache.state
        return {key: item.object.raw for key, item in state.items.items()}, set(state.quarantined)


CHANGES = st.tuples(
    st.sampled_from("abc"), st.sampled_from(["edit", "edit", "recreate", "delete"]), st.booleans(), st.integers(0, 1)
)
STEPS = st.lists(
    st.one_of(
        CHANGES,
        CHANGES,
        CHANGES,
        st.lists(CHANGES, max_size=4),  # a relist, after changes that were missed
        st.tuples(st.just("pop"), st.integers(1, 3)),
        st.just("join"),
    ),
    max_size=40,
)


@pytest.mark.long
@given(STEPS, st.integers(1, 4), st.booleans())
def test_merged_changes_still_lead_a_handler_to_the_current_state(steps: list, max_backlog: int, before_sync: bool):
    """When a handler falls behind and its `DeltaQueue` merges pending changes of the same object, the handler should
    still receive a consistent sequence of changes that ends at the cache's current state.
    """

    async def main() -> None:
        world = World()
        cache = world.bench.cache
        merged = []
        handlers: list[tuple[DeltaQueue[KubeObject], Replay]] = []

        def join(limit: int) -> None:
            queue: DeltaQueue[KubeObject] = DeltaQueue(limit, merged.append)
            if cache.synced:
                queue.snapshot(cache.state)
            cache.handlers.attach(queue)
            handlers.append((queue, Replay()))

        if not before_sync:
            await world.bench.relist()
        join(max_backlog)
        join(HUGE)
        for step in steps:
            if step == "join":
                join(max_backlog)
            elif isinstance(step, tuple) and step[0] == "pop":
                for queue, replay in handlers:
                    for entry in itertools.islice(queue.take(), step[1]):
                        if entry is not None:
                            replay(entry.change)
            elif isinstance(step, list) or not cache.synced:
                for change in step if isinstance(step, list) else [step]:
                    world.change(*change)
                await world.bench.relist(*(world._event(name) for name in world.present))
            elif (event := world.change(*step)) is not None:
                cache.apply(event)
        for queue, replay in handlers:
            for change in drain(queue):
                replay(change)
            replay.agrees(*world.state())
        unmerged = handlers[1][1]
        assert handlers[0][1].known == unmerged.known
        assert all(count >= 0 for count in merged)

    run(main())


@pytest.mark.long
@given(st.lists(CHANGES, min_size=1, max_size=60), st.integers(1, 5))
def test_merging_bounds_the_backlog(changes: list, max_backlog: int):
    """When objects keep changing and nothing reads the `DeltaQueue`, it should merge each object's changes, so that its
    length never exceeds `max_backlog` or two entries per object, whichever is larger.
    """

    async def main() -> None:
        world = World()
        queue: DeltaQueue[KubeObject] = DeltaQueue(max_backlog)
        await world.bench.relist()
        world.bench.cache.handlers.attach(queue)
        for change in changes:
            if (event := world.change(*change)) is None:
                continue
            world.bench.cache.apply(event)
            # Three keys, two changes of each, one more event that may be two changes.
            assert len(queue) <= max(max_backlog, 2 * 6)
        queue._compact()
        left = drain(queue)
        per_key = Counter((short(change)[0] == "delete", _key(change)) for change in left)
        assert all(count == 1 for count in per_key.values())
        deletes = [_key(change) for change in left if isinstance(change, Removed)]
        for key in deletes:
            own = [change for change in left if _key(change) == key]
            assert isinstance(own[0], Removed)
        assert not deletes  # this handler knows of nothing, so no delete is left

    run(main())


def _key(change: Change[KubeObject]) -> str:
    if isinstance(change, Quarantined):
        return change.entry.key
    return (change.new if isinstance(change, Updated) else change.object).key


def put(queue: DeltaQueue[KubeObject], bench: Bench, *events) -> None:
    for event in events:
        notes = bench.cache.state.apply(event)
        queue.put(notes)


A1, A2, A3 = (good(obj("a", version)) for version in (1, 2, 3))
A_BAD, B1 = bad(obj("a", 4)), good(obj("b", 1))
NEXT, NEXT_BAD = good(obj("a", 7, "next")), bad(obj("a", 8, "next"))


@pytest.mark.parametrize(
    ("known", "pending", "left"),
    [
        ([], [A1, A2, A3], [("add", "a 3")]),
        ([], [A1, gone(obj("a"))], []),
        ([], [A1, A_BAD], [("quarantined", None, "a 4")]),
        ([], [A_BAD, A1], [("add", "a 1")]),
        ([], [A1, gone(obj("a")), NEXT], [("add", "a 7")]),
        ([A1], [A2, A3], [("update", "a 1", "a 3")]),
        ([A1], [A2, gone(obj("a", 9))], [("delete", "a 9")]),
        ([A1], [gone(obj("a", 9)), NEXT], [("delete", "a 9"), ("add", "a 7")]),
        ([A1], [NEXT, NEXT_BAD], [("delete", "a 1", "unknown"), ("quarantined", None, "a 8")]),
        ([A1], [NEXT, gone(obj("a", 9, "next"))], [("delete", "a 1", "unknown")]),
        ([A1], [A_BAD, good(obj("a", 5))], [("update", "a 1", "a 5")]),
        ([A1], [A2, A_BAD], [("quarantined", "a 1", "a 4")]),
        ([A1], [A_BAD, gone(obj("a"), last=False)], [("delete", "a 1", "unknown")]),
        ([A1, A_BAD], [A2, A3], [("add", "a 3")]),
        ([A1, A_BAD], [A2, gone(obj("a", 9))], [("delete", "a 9")]),
        ([A1, A_BAD], [A2, bad(obj("a", 5))], [("quarantined", None, "a 5")]),
        ([A_BAD], [A2, bad(obj("a", 5)), gone(obj("a"))], []),
    ],
)
async def test_merging_leaves_the_net_change_of_an_object(known: list, pending: list, left: list):
    """When `DeltaQueue`, a handler's queue of pending changes, merges the changes of one object, it should keep their
    net effect. For example, an add and two updates become one add, and an add and a delete cancel out.
    """
    bench = Bench()
    await bench.relist()
    queue: DeltaQueue[KubeObject] = DeltaQueue(HUGE)
    for event in known:
        put(queue, bench, event)
        drain(queue)
    put(queue, bench, *pending)
    queue._compact()
    assert bench.delivered(queue) == left


async def test_events_are_coalesced_only_above_max_backlog():
    """When events for one object pile up in a handler's queue, the queue should keep up to `max_backlog` of them
    separate. One more should make it coalesce them into a single event.
    """
    bench = Bench()
    await bench.relist()
    saved: list[int] = []
    queue: DeltaQueue[KubeObject] = DeltaQueue(3, saved.append)
    put(queue, bench, A1, A2, A3)
    assert (len(queue), saved) == (3, [])
    put(queue, bench, good(obj("a", 4)))
    assert (bench.delivered(queue), saved) == ([("add", "a 4")], [3])


async def test_merged_change_keeps_its_place_in_the_queue():
    """When `DeltaQueue` merges the changes of an object, it should keep the result at the position of the first change,
    so that a constantly changing object still reaches a slow handler.
    """
    bench = Bench()
    await bench.relist()
    queue: DeltaQueue[KubeObject] = DeltaQueue(2)
    put(queue, bench, A1, B1)
    for version in range(2, 9):
        put(queue, bench, good(obj("c", version)), good(obj("b", version)), good(obj("a", version)))
    queue._compact()
    assert [name for _, name in bench.delivered(queue)] == ["a 8", "b 8", "c 8"]


async def test_queue_overflow_does_not_delay_has_synced():
    """When a slow handler's event queue overflows during the initial sync, the handler should still count as synced
    once it has received the initial objects, without waiting for objects created later.
    """
    bench = Bench()
    await bench.relist(A1, B1)
    queue: DeltaQueue[KubeObject] = DeltaQueue(1)
    queue.snapshot(bench.cache.state)
    for version in range(2, 9):
        put(queue, bench, good(obj("c", version)), good(obj("a", version)))
    queue._compact()
    delivered = [entry and short(entry.change) for entry in queue.take()]
    assert delivered == [("add", "a 8", "initial"), ("add", "b 1", "initial"), None, ("add", "c 8")]


async def test_max_backlog_applies_again_after_a_large_initial_list():
    """When updates pile up in a handler's queue, the queue should coalesce them to stay near its `max_backlog` of 10
    events, even if it earlier held an initial list of 100 objects.
    """
    bench = Bench()
    await bench.relist(*(good(obj(f"o{n}")) for n in range(100)))
    queue: DeltaQueue[KubeObject] = DeltaQueue(10)
    queue.snapshot(bench.cache.state)
    drain(queue)
    for version in range(2, 60):
        put(queue, bench, good(obj("o1", version)))
        assert len(queue) <= 11


async def test_late_handler_receives_a_snapshot_before_it_syncs():
    """When a handler is added to a cache that has already synced, it should first be notified of the valid objects,
    then of the quarantined (invalid) objects, and only then count as synced.
    """
    bench = Bench()
    await bench.relist(bad(obj("x")), A1, B1)
    queue = bench.join()
    entries = [*queue.take()]
    assert [entry and short(entry.change) for entry in entries] == [
        ("add", "a 1", "initial"),
        ("add", "b 1", "initial"),
        ("quarantined", None, "x 1"),
        None,
    ]
    assert not len(queue)


async def test_only_objects_of_the_first_list_are_initial():
    """When a handler is added before the cache syncs, adds from the first LIST should have `initial=True`, like
    client-go's isInInitialList. Adds from a relist should not.
    """
    bench = Bench()
    await bench.relist(A1, bad(obj("x")))
    entries = [*bench.queue.take()]
    assert [entry and short(entry.change) for entry in entries] == [
        ("quarantined", None, "x 1"),
        ("add", "a 1", "initial"),
        None,
    ]
    await bench.relist(A1, B1)
    assert bench.delivered() == [("add", "b 1")]


async def test_large_relist_is_coalesced_only_when_a_second_one_piles_up():
    """When two large relists pile up in a slow handler's queue, the queue should coalesce their events into one per
    object. The first relist alone should not trigger this, because it has no duplicates.
    """
    bench = Bench(max_backlog=2)
    merges: list[int] = []
    names = "abcdef"
    await bench.relist(*(good(obj(name, 1)) for name in names))
    bench.delivered()
    queue: DeltaQueue[KubeObject] = DeltaQueue(2, merges.append)
    queue.snapshot(bench.cache.state)
    drain(queue)
    bench.cache.handlers.attach(queue)
    await bench.relist(*(good(obj(name, 2)) for name in names))
    assert merges == []
    assert len(queue) == 6
    bench.cache.apply(good(obj("a", 3)))
    assert merges == []
    await bench.relist(*(good(obj(name, 4)) for name in names))
    assert merges == [7]
    assert bench.delivered(queue) == [("update", f"{name} 1", f"{name} 4") for name in names]
    bench.cache.apply(good(obj("a", 5)))
    bench.cache.apply(good(obj("a", 6)))
    bench.cache.apply(good(obj("a", 7)))
    assert merges == [7, 2]


async def test_wait_ends_on_a_change_or_on_close():
    """When a task is blocked in `DeltaQueue.wait`, the call should return True once a change is queued, and False once
    the queue is closed.
    """
    queue: DeltaQueue[KubeObject] = DeltaQueue(10)
    waiting = asyncio.create_task(queue.wait())
    await asyncio.sleep(1)
    assert not waiting.done()
    bench = Bench()
    await bench.relist()
    put(queue, bench, A1)
    assert await waiting is True
    assert await queue.wait() is True
    drain(queue)
    waiting = asyncio.create_task(queue.wait())
    await asyncio.sleep(1)
    queue.close()
    assert await waiting is False
    assert await queue.wait() is False


async def test_closing_the_queue_ends_the_iteration():
    """When the queue behind `informer.changes()` is closed, an `async for` over the changes should end normally. If the
    informer has crashed, the iteration should raise InformerError instead.
    """
    bench = Bench()
    await bench.relist(A1)
    changes = ChangeIterator(bench.queue, lambda: None)
    assert short(await anext(changes)) == ("add", "a 1", "initial")
    bench.queue.close()
    assert [change async for change in changes] == []
    cause = LookupError("a bug")
    with pytest.raises(InformerError, match="a bug") as caught:
        await anext(ChangeIterator(bench.queue, lambda: cause))
    assert caught.value.__cause__ is cause
