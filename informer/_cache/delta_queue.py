"""The queue of changes that wait for one handler. If the handler falls too far behind, changes are merged by key."""

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Self

from informer._cache.state import Delta, ListDeltas, State
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import InformerError
from informer._listerwatcher.protocol import Item


class DeltaQueue[T]:
    """The pending changes of one handler, in order.

    The changes are merged by key once there are more than `max_backlog`. A single list may exceed that limit,
    because it contains nothing to merge.

    Merging keeps what the handler needs in order to reach the latest state: per key, at most one delete of the
    object that the handler knows, followed by one add, update or quarantine of the latest object. An object that was
    both created and deleted while pending is omitted, whether it was valid or not. The next merge happens when the
    queue has doubled in length.

    Args:
        max_backlog: The number of pending changes above which they are merged.
        on_merged: Called with the number of changes that a merge has eliminated.
        is_quarantined: Returns whether the cache has a quarantined object with a key. The queue cannot tell, because it
            gets no delete for an object that the handler never saw in a valid state.
    """

    def __init__(
        self,
        max_backlog: int,
        on_merged: Callable[[int], None] = lambda _: None,
        is_quarantined: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._max_backlog = max_backlog
        self._on_merged = on_merged
        self._is_quarantined = is_quarantined
        self._compact_at = max_backlog
        # The objects that were cached before the handler was added. Their Added changes are created lazily, because
        # creating 100,000 at once would block the event loop.
        self._initial: deque[Item[T]] = deque()
        # A None entry follows the last initial change, and marks the point at which the handler has synced.
        self._queue: deque[Delta[T] | None] = deque()
        # The keys of the quarantined objects whose earlier valid state this handler has seen.
        self._withheld: set[str] = set()
        # The future that the consumer waits on. It is not an asyncio.Event, which would cost twice as much per change.
        self._waiter: asyncio.Future[None] | None = None
        self._closed = False
        # A merge empties and refills the queue, so another thread must not take a change meanwhile. Appending needs no
        # lock, because it is atomic.
        self._merging = threading.Lock()

    def __len__(self) -> int:
        return len(self._initial) + len(self._queue)

    def snapshot(self, *states: State[T], synced: bool = True) -> None:
        """Fill a new queue with the current state: an initial add for each valid object, then the quarantined objects.

        If `synced` is False, more initial objects will follow in a later `put_list`.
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
        # Keep the threshold at twice the length after the last merge, so that merging stays cheap on average. Lower it
        # again as the handler catches up.
        if self._compact_at > self._max_backlog:
            self._compact_at = min(self._compact_at, max(self._max_backlog, 2 * len(self)))
        # fast path for an ordinary update
        if not self._withheld and len(deltas) == 1 and type(deltas[0].change) is Updated:
            self._queue.append(deltas[0])
        else:
            self._append(deltas)
        if len(self._queue) + len(self._initial) > self._compact_at:
            self._compact()
        self._wake()

    def put_list(self, deltas: ListDeltas[T], *, initial: bool) -> None:
        """Append the changes of a complete list. If `initial` is True, the handler has synced once it has processed
        them.
        """
        caught_up, knows_withheld = not len(self), bool(self._withheld)
        for kind, found in deltas.items():
            if knows_withheld or kind in {Removed, Quarantined}:
                self._append(found)
            else:  # much faster than `_append` for a large list
                self._queue.extend(found)
        if initial:
            self._mark_synced()
        elif caught_up:  # one list has nothing to merge: at most a delete and one other change per key
            self._compact_at = max(self._max_backlog, 2 * len(self))
        elif len(self) > self._compact_at:
            self._compact()
        self._wake()

    def _append(self, deltas: Sequence[Delta[T]]) -> None:
        for delta in deltas:
            key, change = delta.key, delta.change
            was_withheld = key in self._withheld
            if delta.was_withheld and not was_withheld:
                continue  # this handler never saw the valid state, so it has nothing to delete
            if not isinstance(change, Quarantined):
                self._withheld.discard(key)
            elif change.old is not None:
                self._withheld.add(key)
            self._queue.append(Delta(key, change, was_withheld=True) if was_withheld else delta)

    def saw_valid_state(self, key: str) -> bool:
        """Return whether the handler got a valid state of a quarantined object, and so will get its delete."""
        return key in self._withheld

    def close(self) -> None:
        """Close the queue, so that `wait()` returns False."""
        self._closed = True
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None:
            if not self._waiter.done():
                self._waiter.set_result(None)
            self._waiter = None

    async def wait(self) -> bool:
        """Wait until a change is pending and return True, or return False once the queue is closed.

        Raises:
            RuntimeError: Another task is already waiting.
        """
        while not (self._queue or self._initial or self._closed):
            if self._waiter is not None and not self._waiter.done():
                raise RuntimeError(
                    "another task is already waiting on this iterator of changes; each task must use its own iterator"
                )
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        return not self._closed

    def take(self) -> Iterator[Delta[T] | None]:
        """Remove and yield the pending changes, including those that arrive meanwhile. None follows the last initial
        change.
        """
        while self._initial:
            item = self._initial.popleft()
            yield Delta(item.key, Added(item.object, True))
        while self._queue:
            yield self._queue.popleft()

    def take_in_thread(self, *, stop_at_sync: bool) -> Delta[T] | None:
        """Remove and return the next change, or return None if there is none. This is safe outside the loop's thread.

        If the end of the sync comes next, `stop_at_sync` says whether to leave it and return None, or to skip it.
        """
        with self._merging:
            while self._initial or self._queue:
                if stop_at_sync and not self._initial and self._queue[0] is None:
                    break
                delta = next(self.take())
                if delta is not None:
                    return delta
        return None

    def _compact(self) -> None:
        with self._merging:
            self._merge_by_key()

    def _merge_by_key(self) -> None:
        # Each key keeps the position of its first change, as in client-go's work queue. Otherwise an object that
        # changes constantly would be postponed forever, and so would the end of the sync.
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
                    self._withheld.discard(delta.key)  # the valid state was merged away, so the handler never sees it
        for key, deltas in merged.items():
            match deltas[-1:]:
                case [Delta(_, Quarantined(None, _), False)] if not self._is_quarantined(key):
                    deltas.pop()  # the object was deleted
        left: list[Sequence[Delta[T] | None]] = [*merged.values()]
        if initial is not None:
            left.insert(initial, [None])
        self._queue.extend(delta for deltas in left for delta in deltas)
        self._on_merged(before - len(self))
        self._compact_at = max(self._max_backlog, 2 * len(self))


def _merge[T](pending: list[Delta[T]] | None, later: Delta[T]) -> list[Delta[T]]:
    """Merge the change `later` into the pending changes of its key, and return the result.

    `pending` is None for the key's first change. Otherwise it is empty, one change, or a delete followed by one
    change.
    """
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
            return pending[:1]  # the recreated object was deleted too, so only the first delete remains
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


def _handler_knows[T](first: Delta[T]) -> bool:
    """Return whether the handler saw a valid state of the object before the pending change `first`."""
    match first.change:
        case Updated():
            return True
        case Quarantined(old, _):
            return old is not None or first.was_withheld
        case _:
            return first.was_withheld


class ChangeIterator[T]:
    """An async iterator over the changes in a queue, which ends when the queue is closed.

    This is a class because an async generator ends permanently if a timeout cancels one of its steps. The next step
    would then look as if the informer had stopped.

    Args:
        queue: The queue to read from.
        failure: Returns the unexpected exception that stopped the informer, or None.
    """

    def __init__(self, queue: DeltaQueue[T], failure: Callable[[], BaseException | None]) -> None:
        self._queue = queue
        self._failure = failure
        self._taken: Iterator[Delta[T] | None] = iter(())
        self._time_slice = TimeSlice()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change[T]:
        """Wait for the next change and return it.

        Raises:
            InformerError: An unexpected exception, which is the `__cause__`, stopped the informer.
            RuntimeError: Another task is already waiting for the next change.
        """
        if self._time_slice.expired() and len(self._queue):
            await self._time_slice.yield_to_loop()
        while True:
            for delta in self._taken:
                if delta is not None:
                    return delta.change
            if not await wait_for_change(self):
                raise StopAsyncIteration
            self._taken = self._queue.take()

    def close(self) -> None:
        """End the iteration, even if a task is waiting for the next change. Pending changes are dropped."""
        self._taken = iter(())
        self._queue.close()


async def wait_for_change[T](changes: ChangeIterator[T]) -> bool:
    """Wait until something is pending and return True, or return False at the end of the iteration."""
    if await changes._queue.wait():
        return True
    cause = changes._failure()
    if cause is not None:
        raise InformerError(f"the informer stopped: {cause}") from cause
    return False


def take_in_thread[T](changes: ChangeIterator[T]) -> Change[T] | None:
    """Return the next change, or None if none is pending. A blocking iterator alternates with `wait_for_change`."""
    delta = changes._queue.take_in_thread(stop_at_sync=False)
    return None if delta is None else delta.change
