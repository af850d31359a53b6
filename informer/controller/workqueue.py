"""A queue of keys to work on: each key is in it at most once and with at most one worker, and comes again after a failure.

Works alone:

>>> import asyncio
>>> from informer.controller import WorkQueue
>>> async def main() -> None:
...     queue: WorkQueue[str] = WorkQueue()
...     queue.add("shop/web")
...     queue.add("shop/web")  # it is waiting already
...     while item := await queue.get():
...         try:
...             print("working on", item.key)
...             result = None
...         except Exception as error:
...             result = error  # comes again after a delay
...         queue.done(item, result)
...         if not queue:
...             queue.shut_down()
>>> asyncio.run(main())
working on shop/web
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import math
import random
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from typing import Generic, TypeVar

import msgspec
from attrs import field, frozen

from eviction import Requeue
from informer.controller.failures import retry_delay
from informer.core._aio import TimeSlice

K = TypeVar("K", bound=Hashable)

_OLDEST_EVERY = 5
"""Every so many keys, the one that has waited longest is handed out, whatever its priority."""
_BATCH = 32
"""So many delayed keys are queued in one go, or 100,000 that are due together would stop the loop for 0.1 s."""


@frozen(kw_only=True)
class Backoff:
    """The delay after the n-th failure in a row: `initial`, doubled with each further one, at most `maximum`.

    Attributes:
        initial: Seconds after the first failure, and the shortest time in which any result brings a key back.
        maximum: The longest delay in seconds, jitter included.
        jitter: Up to this share of a delay is added at random, so that keys that failed together do not return together.
        rng: A float in [0, 1) for the jitter.

    Raises:
        ValueError: Not 0 < initial <= maximum, or a negative jitter.
    """

    initial: float = 0.2
    maximum: float = 300.0
    jitter: float = 0.2
    rng: Callable[[], float] = field(default=random.random, repr=False, eq=False)

    def __attrs_post_init__(self) -> None:
        if not 0 < self.initial <= self.maximum < math.inf:
            raise ValueError(f"Backoff needs 0 < initial <= maximum, not {self.initial!r} and {self.maximum!r}")
        if not 0 <= self.jitter < math.inf:
            raise ValueError(f"Backoff.jitter is a share of the delay such as 0.2, not {self.jitter!r}")

    def delay(self, failures: int) -> float:
        """Seconds to wait after so many failures in a row."""
        delay = self.initial * 2.0 ** min(failures - 1, 1023)  # a larger exponent raises OverflowError
        return min(self.maximum, delay * (1 + self.jitter * self.rng()))


@frozen(eq=False)
class WorkItem(Generic[K]):
    """A key that one worker holds until `WorkQueue.done`.

    Attributes:
        key: What was added.
        failures: How often it has failed in a row.
        priority: The one that it was handed out with.
        queued_seconds: How long it has waited for a worker.
    """

    key: K
    failures: int
    priority: int
    queued_seconds: float


class _Entry(msgspec.Struct, Generic[K], gc=False, eq=False):
    """A key that is waiting, delayed or held; the queue remembers no other.

    `gc=False`, because there may be 100,000 and the garbage collector stops the loop to look at each. A key that refers to its
    queue would therefore never be freed.

    Attributes:
        due: When the next run was asked for; None while none was asked for.
        priority: Of the next run.
        failures: In a row.
        retry_at: When the run that follows the last failure is due. A change may cause another one before it.
        item: What the worker has that holds the key.
        ticket: Its place among the delayed ones; 0 for none.
    """

    key: K
    due: float | None = None
    priority: int = 0
    failures: int = 0
    retry_at: float | None = None
    item: WorkItem[K] | None = None
    ticket: int = 0

    def request(self, due: float, priority: int) -> None:
        """Ask for a run. Of several requests the earliest time and the highest priority count."""
        if self.due is None:
            self.due, self.priority = due, priority
        else:
            self.due, self.priority = min(due, self.due), max(priority, self.priority)


class WorkQueue(Generic[K]):
    """Hands out each key once, however often it was added, and never to two workers at a time.

    A key has one entry, waiting or delayed: of two delays the earlier counts, and a plain `add` replaces a delay. So no delay
    outlives a run, and the result of the run alone says when the next one is due.

    It belongs to one event loop and its thread; from another thread, `loop.call_soon_threadsafe(queue.add, key)`.

    Args:
        backoff: The delays after failures.
    """

    def __init__(self, *, backoff: Backoff = Backoff()) -> None:
        self._backoff = backoff
        self._entries: dict[K, _Entry[K]] = {}
        self._waiting = _Waiting[K]()
        self._delayed = _Delayed[K]()
        self._available = asyncio.Semaphore(0)  # counts the waiting keys, less those that a `get` was woken for
        self._timer: asyncio.TimerHandle | None = None
        self._handed_out = 0
        self._time_slice = TimeSlice()
        self._closed = False

    def add(self, key: K, /, *, after: float = 0.0, priority: int = 0) -> None:
        """Ask for a run of this key; after `shut_down` it does nothing.

        A key that is being worked on comes again once the worker is done with it.

        Args:
            key: What to work on.
            after: In so many seconds; at once if there are none left.
            priority: Higher ones go first. Of several requests for one run the highest counts.

        Raises:
            ValueError: The delay is not finite.
            RuntimeError: Called in a thread without a running event loop.
        """
        if self._closed:
            return
        if not math.isfinite(after):
            raise ValueError(f"after must be a finite number of seconds, not {after!r}")
        now = self._now()
        due = now + after if after > 0 else now
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry(key, due, priority)
            self._place(entry, now)
        elif entry.item is not None:
            entry.request(due, priority)  # `done` sees to the rest
        elif entry.ticket:
            self._delayed.remove(entry)
            entry.request(due, priority)
            self._place(entry, now)
        elif priority > entry.priority:
            self._waiting.raise_priority(entry, priority)

    async def get(self) -> WorkItem[K] | None:
        """Wait for a key and hold it until `done`; None once the queue was shut down.

        The highest priority goes first, and within one the key that came first; but every fifth time it is the key that has
        waited longest. Cancelling it loses no key.
        """
        if self._time_slice.expired():  # workers that find nothing to do never wait for anything else
            await self._time_slice.yield_to_loop()
        if not self._closed:
            await self._available.acquire()
        if self._closed:
            self._available.release()  # wakes the next one that waits
            return None
        now = self._now()
        self._handed_out += 1
        entry = self._waiting.pop(oldest=self._handed_out % _OLDEST_EVERY == 0)
        assert entry.due is not None
        if entry.retry_at is not None and entry.retry_at <= now:
            entry.retry_at = None  # this is the retry
        item = entry.item = WorkItem(entry.key, entry.failures, entry.priority, now - entry.due)
        entry.due = None
        return item

    def done(self, item: WorkItem[K], result: Requeue | BaseException | None, /) -> float | None:
        """Give a key back; returns the seconds until it is due again, None if it is not.

        Args:
            item: As `get` returned it.
            result: An exception is a failure, after which the key comes again with a growing delay, or that of a
                `RetryError`. Anything else ends the row of failures: None and `Requeue.DONE` ask for nothing, `Requeue.NOW` and `Requeue.after` for another run, though
                not before `Backoff.initial`.

        Raises:
            ValueError: The key is not held by this item, most often because it was given back before.
            TypeError: The result is none of these. The key is still held.
        """
        entry, now = self._held(item), self._now()
        if isinstance(result, BaseException):
            # If a change came before the retry, it does not count that it fails as well, or busy keys would wait ever longer.
            if entry.retry_at is None:
                entry.failures += 1
                entry.retry_at = now + self._backoff.delay(entry.failures)
            if (delay := retry_delay(result)) is not None:
                entry.retry_at = now + max(delay, self._backoff.initial)
            entry.request(entry.retry_at, item.priority)
        elif result is None or isinstance(result, Requeue):
            entry.failures, entry.retry_at = 0, None
            if result is not None and result.delay is not None:
                entry.request(now + max(result.delay, self._backoff.initial), item.priority)
        else:
            raise TypeError(f"the result of {item.key!r} must be a Requeue, an exception or None, not {result!r}")
        return self._release(entry, now)

    def postpone(self, item: WorkItem[K], seconds: float, /) -> None:
        """Give a key back without having worked on it. It keeps its failures, and comes again after the delay or an `add`.

        Raises:
            ValueError: The key is not held by this item, or the delay is not finite.
        """
        entry = self._held(item)
        self.add(item.key, after=seconds, priority=item.priority)
        self._release(entry, self._now())

    def _held(self, item: WorkItem[K]) -> _Entry[K]:
        entry = self._entries.get(item.key)
        if entry is None or entry.item is not item:
            raise ValueError(
                f"{item.key!r} is not held by this item: each one is given back once, to the queue it came from"
            )
        return entry

    def _release(self, entry: _Entry[K], now: float) -> float | None:
        entry.item = None
        if entry.due is None or self._closed:
            del self._entries[entry.key]
            return None
        entry.due = max(entry.due, now)
        self._place(entry, now)
        return entry.due - now

    def shut_down(self) -> None:
        """Forget all keys, take no more, and let every `get` return None. Keys that are held can still be given back."""
        self._closed = True
        self._entries = {key: entry for key, entry in self._entries.items() if entry.item is not None}
        self._waiting, self._delayed = _Waiting(), _Delayed()
        if self._timer is not None:
            self._timer.cancel()
        self._available.release()

    def __len__(self) -> int:
        """The number of keys that wait for a worker; delayed ones do not."""
        return len(self._waiting)

    def _now(self) -> float:
        """The loop's time, once the keys that are due by then are waiting."""
        try:
            now = asyncio.get_running_loop().time()
        except RuntimeError:
            raise RuntimeError(
                "a WorkQueue belongs to its event loop: from another thread, use loop.call_soon_threadsafe(queue.add, key)"
            ) from None
        for entry in self._delayed.take_due(now):
            self._waiting.add(entry)
            self._available.release()
        return now

    def _place(self, entry: _Entry[K], now: float) -> None:
        assert entry.due is not None
        if entry.due <= now:
            self._waiting.add(entry)
            self._available.release()
        else:
            self._delayed.add(entry)
            self._set_timer()

    def _set_timer(self) -> None:
        due = self._delayed.next_due
        if due is not None and (self._timer is None or due < self._timer.when()):
            if self._timer is not None:
                self._timer.cancel()
            self._timer = asyncio.get_running_loop().call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._now()
        self._set_timer()


class _Waiting(Generic[K]):
    """The keys that any worker may take, in two orders: by priority and by age."""

    def __init__(self) -> None:
        self._by_age: OrderedDict[K, _Entry[K]] = OrderedDict()
        self._by_priority: dict[int, OrderedDict[K, _Entry[K]]] = {}

    def __len__(self) -> int:
        return len(self._by_age)

    def add(self, entry: _Entry[K]) -> None:
        self._by_age[entry.key] = entry
        self._add_to_level(entry)

    def raise_priority(self, entry: _Entry[K], priority: int) -> None:
        """Put it behind the others of that priority. It stays as old as it is."""
        self._remove_from_level(entry)
        entry.priority = priority
        self._add_to_level(entry)

    def pop(self, *, oldest: bool) -> _Entry[K]:
        entries = self._by_age if oldest else self._by_priority[max(self._by_priority)]
        entry = next(iter(entries.values()))
        del self._by_age[entry.key]
        self._remove_from_level(entry)
        return entry

    def _add_to_level(self, entry: _Entry[K]) -> None:
        level = self._by_priority.get(entry.priority)
        if level is None:
            level = self._by_priority[entry.priority] = OrderedDict()
        level[entry.key] = entry

    def _remove_from_level(self, entry: _Entry[K]) -> None:
        level = self._by_priority[entry.priority]
        del level[entry.key]
        if not level:
            del self._by_priority[entry.priority]


class _Delayed(Generic[K]):
    """The keys that are due later.

    A heap of numbers alone: one that was removed stays in it for a while, and holds neither the key nor the garbage collector.
    """

    def __init__(self) -> None:
        self._heap: list[tuple[float, int]] = []
        self._entries: dict[int, _Entry[K]] = {}
        self._tickets = itertools.count(1)

    @property
    def next_due(self) -> float | None:
        """The time of the next look; perhaps for a key that was removed."""
        return self._heap[0][0] if self._heap else None

    def add(self, entry: _Entry[K]) -> None:
        assert entry.due is not None
        entry.ticket = next(self._tickets)
        self._entries[entry.ticket] = entry
        heapq.heappush(self._heap, (entry.due, entry.ticket))

    def remove(self, entry: _Entry[K]) -> None:
        del self._entries[entry.ticket]
        entry.ticket = 0
        if len(self._heap) > 2 * len(self._entries) + _BATCH:
            self._heap = [place for place in self._heap if place[1] in self._entries]
            heapq.heapify(self._heap)

    def take_due(self, now: float) -> Iterator[_Entry[K]]:
        """Remove the first ones that are due."""
        for _ in range(_BATCH):
            if not self._heap or self._heap[0][0] > now:
                return
            entry = self._entries.pop(heapq.heappop(self._heap)[1], None)
            if entry is not None:
                entry.ticket = 0
                yield entry
