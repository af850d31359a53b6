"""A work queue with deduplication, priorities, delays and exponential backoff.

The queue can be used without a `Manager`:

>>> import asyncio
>>> from informer.controller import WorkQueue
>>> async def main() -> None:
...     queue: WorkQueue[str] = WorkQueue()
...     queue.add("shop/web")
...     queue.add("shop/web")  # no effect: the key is already queued
...     while item := await queue.get():
...         try:
...             print("working on", item.key)
...             result = None
...         except Exception as error:
...             result = error  # retried with backoff
...         queue.done(item, result)
...         if not queue:
...             queue.shut_down()
>>> asyncio.run(main())
working on shop/web
"""

import asyncio
import heapq
import itertools
import math
import random
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from datetime import timedelta

import msgspec
from attrs import field, frozen

from eviction import Requeue
from eviction._requeues.retry_delay import retry_delay
from informer._core.arguments import (
    as_seconds,
    describe_argument,
    require_instance,
    require_number,
    total_seconds,
)
from informer._core.concurrency.aio import TimeSlice
from informer._core.concurrency.timers import tick_seconds

TURNS_PER_ROUND = 5
"""To prevent starvation, the last turn of each round goes to a key that would otherwise have to wait."""
_BATCH = 32
"""The number of due keys that are moved to the queue at a time. Moving 100,000 would block the event loop for 0.1 s."""
_DEADLINE_FLOOR_SECONDS = 0.2
"""A deadline lowers the minimum delay no further than this, or one that is always near would cause a hot loop."""


@frozen(kw_only=True)
class Backoff:
    """Exponential backoff with jitter: the delay starts at `initial`, and doubles after each failure up to `maximum`.

    Attributes:
        initial: The delay in seconds after the first failure. It is also the minimum delay of a `Requeue` or a
            `RetryError`. If an upcoming `Deadline` has clamped the requeue, that minimum shrinks to the time until the
            deadline, but not below 0.2 s.
        maximum: The longest delay in seconds, including jitter.
        jitter: The largest fraction of a delay that is added at random, so that keys which failed together are not
            retried together.
        rng: A function that returns a random float in [0, 1) for the jitter.

    Raises:
        ValueError: The values do not satisfy `0 < initial <= maximum`, or `jitter` is negative.
    """

    initial: float = field(default=0.2, converter=total_seconds)
    maximum: float = field(default=300.0, converter=total_seconds)
    jitter: float = 0.2
    rng: Callable[[], float] = field(default=random.random, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        as_seconds(self.initial, "initial")
        as_seconds(self.maximum, "maximum")
        require_number("jitter", self.jitter)
        if not 0 < self.initial <= self.maximum:
            raise ValueError(f"Backoff needs 0 < initial <= maximum, not {self.initial!r} and {self.maximum!r}")
        if not 0 <= self.jitter < math.inf:
            raise ValueError(f"Backoff.jitter is a share of the delay such as 0.2, not {self.jitter!r}")

    def delay(self, failures: int) -> float:
        """Return the number of seconds to wait after the given number of consecutive failures."""
        require_number("failures", failures)
        delay = self.initial * 2.0 ** min(failures - 1, 1023)  # a larger exponent raises OverflowError
        return min(self.maximum, delay * (1 + self.jitter * self.rng()))


@frozen(eq=False)
class WorkItem[K: Hashable]:
    """A key that `WorkQueue.get` has given to a worker. The worker must return it with `done` or `postpone`.

    Attributes:
        key: The key that was added to the queue.
        failures: The number of consecutive failures of this key so far. A failure before the scheduled retry is due,
            after a change triggered the key early, is not counted.
        priority: The priority that the key had in the queue.
        queued_seconds: The time for which the key was due before a worker took it.
    """

    key: K
    failures: int
    priority: int
    queued_seconds: float


class Entry[K: Hashable](msgspec.Struct, gc=False, eq=False):
    """The state of a key that is waiting, delayed or being processed. The queue keeps nothing about other keys.

    The class uses `gc=False`, because the garbage collector would block the event loop to visit 100,000 entries. As
    a result, a key that references its own queue is never freed.

    Attributes:
        due: The time at which the key should next be processed, or None if that has not been requested.
        priority: The priority with which the key will next be processed.
        failures: The number of consecutive failures.
        retry_at: The time of the retry after the last failure. A change may cause the key to be processed earlier.
        is_retry_requested: Whether `retry_at` comes from the delay of a `RetryError`, and not from the backoff.
        item: The item that a worker holds while it processes the key.
        taken_at: The time at which the worker took that item.
        ticket: The entry's ID in `_Delayed`, or 0 if it is not delayed.
    """

    key: K
    due: float | None = None
    priority: int = 0
    failures: int = 0
    retry_at: float | None = None
    is_retry_requested: bool = False
    item: WorkItem[K] | None = None
    taken_at: float = 0.0
    ticket: int = 0

    @property
    def is_waiting(self) -> bool:
        """Whether the key is neither delayed nor being processed."""
        return self.item is None and not self.ticket

    def request(self, due: float, priority: int) -> None:
        """Request processing at the time `due`. Multiple requests are merged to the earliest time and the highest
        priority.
        """
        if self.due is None:
            self.due, self.priority = due, priority
        else:
            self.due, self.priority = min(due, self.due), max(priority, self.priority)


class WorkQueue[K: Hashable]:
    """A work queue like client-go's: it deduplicates keys, and never gives one key to two workers at once.

    A key is queued at most once. If it is added with two delays, the earlier one applies, and an `add` without a
    delay cancels the delay. No pending delay therefore survives `get`: the result that is passed to `done`, and any
    later `add`, determine when the key is due again.

    A queue belongs to one event loop and is not thread-safe. From another thread, call
    `loop.call_soon_threadsafe(queue.add, key)`.

    Args:
        backoff: The delays before retrying a key that has failed.
    """

    def __init__(self, *, backoff: Backoff = Backoff()) -> None:
        self._backoff = backoff
        self._entries: dict[K, Entry[K]] = {}
        self._waiting = Waiting[K]()
        self._delayed = _Delayed[K]()
        self._available = asyncio.Semaphore(0)  # Counts the waiting keys that no `get` has claimed yet.
        self._timer: asyncio.Handle | None = None
        self._time_slice = TimeSlice()
        self._closed = False

    def add(self, key: K, /, *, after: float | timedelta = 0.0, priority: int = 0) -> None:
        """Add a key to the queue. After `shut_down`, this does nothing.

        If a worker is processing the key, it is queued again once that worker is done.

        Args:
            key: The key, which can be any hashable value.
            after: The delay in seconds. With zero or a negative delay, the key is due immediately.
            priority: Keys with a higher priority are returned first. If a queued key is added again, the higher
                priority applies.

        Raises:
            ValueError: The delay is not finite.
            RuntimeError: The calling thread has no running event loop.
        """
        if self._closed:
            return
        after = as_seconds(after, "after")
        now = self._now()
        due = now + after if after > 0 else now
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = Entry(key, due, priority)
            self._place(entry, now)
        elif entry.item is not None:
            entry.request(due, priority)  # A worker has the key, and `done` will queue it again.
        elif entry.ticket:
            self._delayed.remove(entry)
            entry.request(due, priority)
            self._place(entry, now)
        elif priority > entry.priority:
            self._waiting.raise_priority(entry, priority)

    async def get(self) -> WorkItem[K] | None:
        """Wait for the next key, and reserve it until `done` or `postpone` is called.

        Keys are returned by priority, and in FIFO order within a priority. To prevent starvation, every fifth call
        returns the key that has waited longest. Cancelling this call never loses a key.

        Returns:
            The item to process, or None once the queue has been shut down.
        """
        if self._time_slice.expired():  # Workers that never await anything else would otherwise starve the event loop.
            await self._time_slice.yield_to_loop()
        if not self._closed:
            await self._available.acquire()
        if self._closed:
            self._available.release()  # Wake the next waiting `get`, so that it returns too.
            return None
        now = self._now()
        entry = self._waiting.pop()
        assert entry.due is not None
        if entry.retry_at is not None and entry.retry_at <= now:
            entry.retry_at = None  # The backoff has elapsed, so another failure counts.
        item = entry.item = WorkItem(entry.key, entry.failures, entry.priority, now - entry.due)
        entry.taken_at = now
        entry.due = None
        return item

    def done(self, item: WorkItem[K], result: Requeue | BaseException | None, /) -> float | None:
        """Release a key after processing it, and requeue it if the result asks for that or it was added meanwhile.

        Args:
            item: The item that `get` returned.
            result: An exception counts as a failure, and requeues the key with exponential backoff or with the delay
                of a `RetryError`. Any other result resets the failure count. None and `Requeue.DONE` do not requeue
                the key. `Requeue.NOW` and `Requeue.after` do, with a delay of at least `Backoff.initial`. If a
                `Deadline` has clamped the requeue, that minimum shrinks to the time until the deadline, but not
                below 0.2 s. An expired deadline counts only if the requeue's `overdue` is less than the time since
                `get` returned the item, plus a millisecond on uvloop, whose clock counts whole milliseconds.

        Returns:
            The number of seconds until the key is due again, or None if it is no longer queued.

        Raises:
            ValueError: The item does not hold the key, usually because it has already been released.
            TypeError: `result` has another type. The key remains reserved.
        """
        entry, now = self._held(item), self._now()
        if isinstance(result, BaseException):
            entry.request(self._record_failure(entry, result, now), item.priority)
        elif result is None or isinstance(result, Requeue):
            entry.failures, entry.retry_at = 0, None
            if result is not None and result.delay is not None:
                deadline_in = seconds_to_deadline(result, held_seconds=now - entry.taken_at)
                # A deadline that expired during a slow reconcile is due now, whatever delay its age has given it.
                floor = min(self._backoff.initial, max(deadline_in, _DEADLINE_FLOOR_SECONDS))
                entry.request(now + max(min(result.delay, deadline_in), floor), item.priority)
        else:
            raise TypeError(
                f"the result of {item.key!r} must be a Requeue, an exception or None, not {describe_argument(result)}"
            )
        return self._release(entry, now)

    def postpone(self, item: WorkItem[K], seconds: float | timedelta, /) -> None:
        """Release a key without processing it, and requeue it with a delay. Its failure count is unchanged.

        Args:
            item: The item that `get` returned.
            seconds: The delay. An `add` can make the key due earlier.

        Raises:
            ValueError: The item does not hold the key, or the delay is not finite.
        """
        entry = self._held(item)
        self.add(item.key, after=as_seconds(seconds, "seconds"), priority=item.priority)
        self._release(entry, self._now())

    def _record_failure(self, entry: Entry[K], error: BaseException, now: float) -> float:
        """Record a failure of a key, and return the time of its retry."""
        # A failure before the scheduled retry, after a change triggered the key early, does not increase the
        # backoff. Otherwise a frequently changing key would quickly reach the maximum delay.
        if entry.retry_at is None:
            entry.failures += 1
            entry.retry_at = now + self._backoff.delay(entry.failures)
        elif entry.is_retry_requested:  # That delay, which may be hours, was meant for the previous error.
            entry.retry_at = min(entry.retry_at, now + self._backoff.delay(entry.failures))
        delay = retry_delay(error)
        entry.is_retry_requested = delay is not None
        if delay is not None:
            entry.retry_at = now + max(delay, self._backoff.initial)
        return entry.retry_at

    def _held(self, item: WorkItem[K]) -> Entry[K]:
        require_instance("item", item, WorkItem, "the WorkItem that get() returned")
        entry = self._entries.get(item.key)
        if entry is None or entry.item is not item:
            raise ValueError(
                f"the item for {item.key!r} is not being processed by this queue; hand each item back only once,"
                " to the queue that it came from"
            )
        return entry

    def _release(self, entry: Entry[K], now: float) -> float | None:
        entry.item = None
        if entry.due is None or self._closed:
            del self._entries[entry.key]
            return None
        entry.due = max(entry.due, now)
        self._place(entry, now)
        return entry.due - now

    def shut_down(self) -> None:
        """Discard all queued keys, ignore new ones, and make every `get` return None.

        Workers can still call `done` for the items that they hold.
        """
        self._closed = True
        self._entries = {key: entry for key, entry in self._entries.items() if entry.item is not None}
        self._waiting, self._delayed = Waiting(), _Delayed()
        if self._timer is not None:
            self._timer.cancel()
        self._available.release()

    def __len__(self) -> int:
        """Return the number of keys that are waiting for a worker, not counting delayed keys."""
        return len(self._waiting)

    def _now(self) -> float:
        """Return the event loop's time, after moving a batch of due keys from `_Delayed` to `Waiting`."""
        try:
            now = asyncio.get_running_loop().time()
        except RuntimeError:
            raise RuntimeError(
                "a WorkQueue must be used from its own event loop; from another thread,"
                " use loop.call_soon_threadsafe(queue.add, key)"
            ) from None
        for entry in self._delayed.take_due(now):
            self._make_available(entry)
        return now

    def _place(self, entry: Entry[K], now: float) -> None:
        assert entry.due is not None
        if entry.due <= now:
            self._make_available(entry)
        else:
            self._delayed.add(entry)
            self._set_timer(now)

    def _make_available(self, entry: Entry[K]) -> None:
        self._waiting.add(entry)
        self._available.release()

    def _set_timer(self, now: float) -> None:
        due = self._delayed.next_due
        if due is not None and (self._timer is None or due < self._delayed.timer_due):
            if self._timer is not None:
                self._timer.cancel()
            self._delayed.timer_due = due
            loop = asyncio.get_running_loop()
            if due > now:  # If the delay were rounded to zero, the timer would spin until the clock's next tick.
                due = max(due, now + tick_seconds(loop))
            self._timer = loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        now = self._now()
        self._set_timer(now)


def seconds_to_deadline(requeue: Requeue, *, held_seconds: float) -> float:
    """Return the time until the first of a requeue's deadlines that the worker may not have seen expire, or infinity.

    Args:
        requeue: The worker's result.
        held_seconds: How long the worker has held the key. It has had the chance to handle any older expiry.
    """
    # `overdue` comes from the deadline's exact clock, but the loop's clock can understate `held_seconds` by a tick.
    held_seconds += tick_seconds(asyncio.get_running_loop())
    if requeue.overdue is not None and requeue.overdue < held_seconds:
        return 0.0
    return math.inf if requeue.deadline_in is None else requeue.deadline_in


class Waiting[K: Hashable]:
    """The keys that are ready for a worker, ordered both by priority and by age.

    Attributes:
        turns: The number of calls of `pop`. The last turn of each round goes to the oldest key.
    """

    def __init__(self) -> None:
        self.turns = 0
        self._by_age: OrderedDict[K, Entry[K]] = OrderedDict()
        self._by_priority: dict[int, OrderedDict[K, Entry[K]]] = {}

    def __len__(self) -> int:
        return len(self._by_age)

    def add(self, entry: Entry[K]) -> None:
        """Add an entry behind all others of its priority."""
        self._by_age[entry.key] = entry
        self._add_to_level(entry)

    def remove(self, entry: Entry[K]) -> None:
        """Remove an entry that is waiting."""
        del self._by_age[entry.key]
        self._remove_from_level(entry)

    def raise_priority(self, entry: Entry[K], priority: int) -> None:
        """Move an entry behind all others of a higher priority. Its position in the order by age does not change."""
        self._remove_from_level(entry)
        entry.priority = priority
        self._add_to_level(entry)

    def pop(self) -> Entry[K]:
        """Remove and return the entry whose turn it is."""
        self.turns += 1
        entries = self._by_priority[max(self._by_priority)] if self.turns % TURNS_PER_ROUND else self._by_age
        entry = next(iter(entries.values()))
        self.remove(entry)
        return entry

    def _add_to_level(self, entry: Entry[K]) -> None:
        level = self._by_priority.get(entry.priority)
        if level is None:
            level = self._by_priority[entry.priority] = OrderedDict()
        level[entry.key] = entry

    def _remove_from_level(self, entry: Entry[K]) -> None:
        level = self._by_priority[entry.priority]
        del level[entry.key]
        if not level:
            del self._by_priority[entry.priority]


class _Delayed[K: Hashable]:
    """The keys that are due in the future, in a heap ordered by time.

    The heap contains only times and ticket numbers. A removed key leaves its ticket in the heap for a while, but
    that neither keeps the key alive nor gives the garbage collector anything to visit.

    Attributes:
        timer_due: The `next_due` for which the queue last set its timer. The timer itself cannot tell, because
            uvloop's handle has no `when` if the delay rounds to zero (MagicStack/uvloop#482).
    """

    def __init__(self) -> None:
        self.timer_due = math.inf
        self._heap: list[tuple[float, int]] = []
        self._entries: dict[int, Entry[K]] = {}
        self._tickets = itertools.count(1)

    @property
    def next_due(self) -> float | None:
        """The earliest time in the heap, which may belong to a key that has since been removed."""
        return self._heap[0][0] if self._heap else None

    def add(self, entry: Entry[K]) -> None:
        assert entry.due is not None
        entry.ticket = next(self._tickets)
        self._entries[entry.ticket] = entry
        heapq.heappush(self._heap, (entry.due, entry.ticket))

    def remove(self, entry: Entry[K]) -> None:
        del self._entries[entry.ticket]
        entry.ticket = 0
        if len(self._heap) > 2 * len(self._entries) + _BATCH:
            self._heap = [place for place in self._heap if place[1] in self._entries]
            heapq.heapify(self._heap)

    def take_due(self, now: float) -> Iterator[Entry[K]]:
        """Remove and yield up to `_BATCH` entries that are due."""
        for _ in range(_BATCH):
            if not self._heap or self._heap[0][0] > now:
                return
            entry = self._entries.pop(heapq.heappop(self._heap)[1], None)
            if entry is not None:
                entry.ticket = 0
                yield entry
