"""The changes that wait for one handler: in order, counted, and merged by key when there are too many."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Generic, Self, TypeVar

from informer.cache.state import Delta, ListDeltas, State
from informer.core._aio import TimeSlice
from informer.core.changes import Added, Change, Quarantined, Removed, Updated
from informer.core.errors import InformerError
from informer.listerwatcher.protocol import Item

T = TypeVar("T")


class DeltaQueue(Generic[T]):
    """The pending changes of one handler, in order; merged by key once there are more than `max_backlog` (or than what
    one list, which holds nothing to merge, has brought at once).

    Merging keeps what a handler needs to know the newest state: at most one delete of the object it knows, then one
    add, update or quarantined of the newest one. Objects that were created and deleted while pending are left out. So
    at most one change remains for each object the handler knows, and one for each that exists. The next merge comes
    when that has doubled.

    Args:
        max_backlog: how many may be pending before they are merged.
        on_merged: called with the number of changes that a merge has saved.
    """

    def __init__(self, max_backlog: int, on_merged: Callable[[int], None] = lambda _: None) -> None:
        self._max_backlog = max_backlog
        self._on_merged = on_merged
        self._compact_at = max_backlog
        # The objects that were there before the handler. Their changes are made one by one, or 100,000 would block the loop.
        self._initial: deque[Item[T]] = deque()
        # None marks the sync: it follows the last initial change.
        self._queue: deque[Delta[T] | None] = deque()
        # The keys of withheld objects whose good state the handler was told of.
        self._withheld: set[str] = set()
        # The consumer's, while it waits. A plain future, since an Event costs twice as much for each change.
        self._waiter: asyncio.Future[None] | None = None
        self._closed = False

    def __len__(self) -> int:
        return len(self._initial) + len(self._queue)

    def snapshot(self, *states: State[T], synced: bool = True) -> None:
        """Begin with the present state: every object as an initial add, then every withheld one.

        `synced`: these are all initial objects; if False, a list with the others follows.
        """
        for state in states:
            self._initial.extend(state.items.values())
            self._queue.extend(
                Delta(key, Quarantined(None, held.withheld.entry)) for key, held in state.quarantined.items()
            )
        if synced:
            self._mark_synced()

    def _mark_synced(self) -> None:
        self._queue.append(None)
        self._compact_at = max(self._max_backlog, 2 * len(self))
        self._wake()

    def put(self, deltas: Sequence[Delta[T]]) -> None:
        """Append the changes of one event."""
        # At least twice what the last merge left, so that merges stay cheap; lower again as the handler catches up.
        if self._compact_at > self._max_backlog:
            self._compact_at = min(self._compact_at, max(self._max_backlog, 2 * len(self)))
        if not self._withheld and len(deltas) == 1 and type(deltas[0].change) is Updated:  # as nearly always
            self._queue.append(deltas[0])
        else:
            self._append(deltas)
        if len(self._queue) + len(self._initial) > self._compact_at:
            self._compact()
        self._wake()

    def put_list(self, deltas: ListDeltas[T], *, initial: bool) -> None:
        """Append the changes of a complete list; `initial`: it was the first."""
        caught_up, knows_withheld = not len(self), bool(self._withheld)
        for kind, found in deltas.items():
            if knows_withheld or kind in {Removed, Quarantined}:
                self._append(found)
            else:  # copies references in one step, however many there are
                self._queue.extend(found)
        if initial:
            self._mark_synced()
        elif caught_up:  # a single list has nothing to merge: at most a delete and one other change of each key
            self._compact_at = max(self._max_backlog, 2 * len(self))
        elif len(self) > self._compact_at:
            self._compact()
        self._wake()

    def _append(self, deltas: Sequence[Delta[T]]) -> None:
        for delta in deltas:
            key, change = delta.key, delta.change
            was_withheld = key in self._withheld
            if delta.was_withheld and not was_withheld:
                continue  # this handler was never told of the good state, so it knows no object to delete
            if not isinstance(change, Quarantined):
                self._withheld.discard(key)
            elif change.old is not None:
                self._withheld.add(key)
            self._queue.append(Delta(key, change, was_withheld=True) if was_withheld else delta)

    def close(self) -> None:
        """Take no more changes, and let `wait()` return."""
        self._closed = True
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None:
            if not self._waiter.done():
                self._waiter.set_result(None)
            self._waiter = None

    async def wait(self) -> bool:
        """Return True once something is pending, False when the queue is closed.

        Raises:
            RuntimeError: another task waits already.
        """
        while not (self._queue or self._initial or self._closed):
            if self._waiter is not None and not self._waiter.done():
                raise RuntimeError(
                    "another task waits for these changes already; each task needs an iterator of its own"
                )
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        return not self._closed

    def take(self) -> Iterator[Delta[T] | None]:
        """Remove and yield what is pending, and what comes meanwhile; None follows the last initial change."""
        while self._initial:
            item = self._initial.popleft()
            yield Delta(item.key, Added(item.object, True))
        while self._queue:
            yield self._queue.popleft()

    def _compact(self) -> None:
        # The first change of each key sets the order, as in client-go's work queue: an object that changes all the time
        # must not be put off again and again, nor must the sync.
        before = len(self)
        merged: dict[str, list[Delta[T]]] = {}
        initial: int | None = None
        for delta in self.take():
            if delta is None:
                initial = len(merged)
                continue
            deltas = merged[delta.key] = _merge(merged.get(delta.key), delta)
            match deltas[-1:]:
                case [Delta(_, Quarantined(None, _), False)]:
                    self._withheld.discard(delta.key)  # the handler is not told of the good state, which was merged
        left: list[Sequence[Delta[T] | None]] = [*merged.values()]
        if initial is not None:
            left.insert(initial, [None])
        self._queue.extend(delta for deltas in left for delta in deltas)
        self._on_merged(before - len(self))
        self._compact_at = max(self._max_backlog, 2 * len(self))


def _merge(pending: list[Delta[T]] | None, later: Delta[T]) -> list[Delta[T]]:
    """Add a change to the merged ones of its key: none, one, or a delete and one; `pending` is None for the first."""
    if pending is None:
        return [later]
    if not pending:
        return [later] if not isinstance(later.change, Removed) else []
    last = pending[-1]
    key, new = later.key, later.change
    if isinstance(last.change, Removed):
        return [*pending, later]
    if isinstance(new, Removed):
        if len(pending) == 2:
            return pending[:1]  # the second object came and went
        return [Delta(key, new, last.was_withheld)] if _handler_knows(last) else []
    if isinstance(new, Quarantined):
        old = last.change.old if isinstance(last.change, Updated | Quarantined) else None
        return [*pending[:-1], Delta(key, Quarantined(old, new.entry), last.was_withheld)]
    latest = new.new if isinstance(new, Updated) else new.object
    match last.change:
        case Added(_, initial):
            change: Change[T] = Added(latest, initial)
        case Updated(old, _, resync):
            change = Updated(old, latest, resync and isinstance(new, Updated) and new.resync)
        case Quarantined(old, _):
            change = Added(latest, False) if old is None else Updated(old, latest, False)
    return [*pending[:-1], Delta(key, change, last.was_withheld)]


def _handler_knows(first: Delta[T]) -> bool:
    """True when the handler was told of a good state of the object before the pending changes."""
    match first.change:
        case Updated():
            return True
        case Quarantined(old, _):
            return old is not None or first.was_withheld
        case _:
            return first.was_withheld


class ChangeIterator(Generic[T]):
    """Iterates over the changes in a queue as they come, until it is closed.

    No async generator, which a timeout around one step would end for good: the next step would look like the end of the informer.

    Args:
        queue: where the changes come from.
        failure: returns the bug that ended the informer, if one did.
    """

    def __init__(self, queue: DeltaQueue[T], failure: Callable[[], BaseException | None]) -> None:
        self._queue = queue
        self._failure = failure
        self._taken: Iterator[Delta[T] | None] = iter(())
        self._time_slice = TimeSlice()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change[T]:
        """Return the next change.

        Raises:
            InformerError: a bug ended the informer; the bug is the `__cause__`.
            RuntimeError: another task waits for the next change already.
        """
        if self._time_slice.expired() and len(self._queue):
            await self._time_slice.yield_to_loop()
        while True:
            for delta in self._taken:
                if delta is not None:
                    return delta.change
            if not await self._queue.wait():
                break
            self._taken = self._queue.take()
        cause = self._failure()
        if cause is not None:
            raise InformerError(f"the informer stopped: {cause}") from cause
        raise StopAsyncIteration

    def close(self) -> None:
        """End the iteration, also that of a task that waits; pending changes are dropped."""
        self._taken = iter(())
        self._queue.close()
