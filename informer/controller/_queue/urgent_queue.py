"""The work queue of a controller, which keeps urgent work from waiting behind other keys or for a backoff.

- An object's first cleanup, and the first reconcile after a deadline, are *urgent*, and wait in a lane of their own
  (`_Lanes`). Urgency lasts for one reconcile. If retries inherited it, a few failing cleanups would starve all other keys.
- A backoff ends at the deadline that the key's last successful reconcile has returned (`_record_failure`).
- A backoff also ends when the cache that has raised `IncompleteError` is complete (`retry_when`).
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable

from eviction import Requeue
from informer._core.concurrency.aio import TimeSlice
from informer._core.concurrency.timers import tick_seconds
from informer.controller._queue.workqueue import (
    TURNS_PER_ROUND,
    Backoff,
    Entry,
    Waiting,
    WorkQueue,
    seconds_to_deadline,
)

_URGENT_PRIORITY = 1
"""Only a key with a higher priority goes before the urgent keys."""
_LONGEST_STREAK = TURNS_PER_ROUND - 1
_POLL_SECONDS = 1.0
"""How often the conditions of `retry_when` are tested. This also limits the retries if a cause comes and goes."""


class UrgentQueue(WorkQueue[str]):
    """A `WorkQueue` that serves urgent keys first, without changing the priority of their items."""

    def __init__(self, backoff: Backoff) -> None:
        super().__init__(backoff=backoff)
        self._waiting = self._lanes = _Lanes()
        self._deadlines: dict[str, tuple[float, asyncio.Handle]] = {}  # when each key becomes urgent, and its timer
        self._retry_conditions: dict[str, Callable[[], bool]] = {}
        self._poll_timer: asyncio.Handle | None = None

    def expedite(self, key: str) -> None:
        """Make the next reconcile of a key urgent. This does not add the key, or shorten its delay."""
        self._lanes.urgent_keys.add(key)
        entry = self._entries.get(key)
        if entry is not None and entry.is_waiting:
            self._lanes.expedite(entry)

    def return_turn(self) -> None:
        """Do not count the last `get` as a turn, because none of the caller's functions runs for its key.

        Each finished cleanup queues such a key, whose object is gone or waits for another finalizer. These keys would
        use up all turns of the routine lane.
        """
        self._lanes.return_turn()

    def on_reconcile(self, key: str) -> None:
        """Use up the urgency of a key whose reconcile begins, including that of a deadline whose timer is just due."""
        self._lanes.urgent_keys.discard(key)
        self._retry_conditions.pop(key, None)
        if not self._has_deadline_after(key, asyncio.get_running_loop().time()):
            self._cancel_deadline(key)

    def on_result(self, key: str, result: Requeue | None, *, held_seconds: float) -> None:
        """Make a key urgent when the deadline in its reconcile's result passes, instead of any earlier deadline."""
        self._cancel_deadline(key)
        if result is None or result.delay is None:
            return
        seconds = seconds_to_deadline(result, held_seconds=held_seconds)
        if seconds == 0:
            self.expedite(key)
        elif result.deadline_in is not None:
            loop = asyncio.get_running_loop()
            self._deadlines[key] = loop.time() + seconds, loop.call_later(seconds, self.expedite, key)

    def retry_when(self, key: str, condition: Callable[[], bool]) -> None:
        """End the backoff of a key that has just failed as soon as a condition is true. This does not add a retry."""
        self._retry_conditions[key] = condition
        self._schedule_poll()

    def forget(self, key: str) -> None:
        """Drop the urgency of a key whose object no longer exists."""
        self._lanes.urgent_keys.discard(key)
        self._cancel_deadline(key)

    def shut_down(self) -> None:
        """Shut down the queue, and cancel its timers."""
        super().shut_down()
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        for key in [*self._deadlines]:
            self._cancel_deadline(key)

    def _schedule_poll(self) -> None:
        if self._retry_conditions and self._poll_timer is None and not self._closed:
            loop = asyncio.get_running_loop()
            self._poll_timer = loop.call_later(_POLL_SECONDS, lambda: self._poll(deque(self._retry_conditions)))

    def _poll(self, keys: deque[str]) -> None:
        """Test the conditions of keys in time slices, because after a relist each one may search a large quarantine."""
        self._poll_timer = None
        time_slice = TimeSlice()
        time_slice.begin()
        while keys:
            if time_slice.expired():
                self._poll_timer = asyncio.get_running_loop().call_soon(self._poll, keys)
                return
            self._retry_if_ready(keys.popleft())
        self._schedule_poll()

    def _retry_if_ready(self, key: str) -> None:
        condition = self._retry_conditions.pop(key, None)
        entry = self._entries.get(key)
        if condition is None or entry is None or not entry.ticket:
            return  # No retry is delayed: the error was terminal, or the key is due anyway.
        if condition():
            self.add(key, priority=entry.priority)
        else:
            self._retry_conditions[key] = condition

    def _record_failure(self, entry: Entry[str], error: BaseException, now: float) -> float:
        retry_at = super()._record_failure(entry, error, now)
        # An attempt that began after the deadline was the retry for it, so its failure backs off as usual.
        if self._has_deadline_after(entry.key, entry.taken_at):
            return min(retry_at, self._deadlines[entry.key][0])
        return retry_at

    def _has_deadline_after(self, key: str, moment: float) -> bool:
        return key in self._deadlines and self._deadlines[key][0] > moment + tick_seconds(asyncio.get_running_loop())

    def _cancel_deadline(self, key: str) -> None:
        if key in self._deadlines:
            self._deadlines.pop(key)[1].cancel()


class _Lanes(Waiting[str]):
    """Adds a FIFO lane for urgent keys to the routine lane, which the base class keeps in its usual order.

    The urgent lane goes first, unless the routine lane has a key above `_URGENT_PRIORITY`. Once a lane has gone first
    for `_LONGEST_STREAK` consecutive turns, the other lane gets a turn as soon as it has a key.

    Attributes:
        urgent_keys: The keys whose next reconcile is urgent, whether or not they are waiting.
    """

    def __init__(self) -> None:
        super().__init__()
        self.urgent_keys: set[str] = set()
        self._urgent_lane: OrderedDict[str, Entry[str]] = OrderedDict()
        self._urgent_streak = 0  # the consecutive turns of the urgent lane
        self._priority_streak = 0  # the consecutive turns of the routine lane while it had a key above that lane
        self._counts_before_turn = (0, 0, 0)

    def __len__(self) -> int:
        return super().__len__() + len(self._urgent_lane)

    def add(self, entry: Entry[str]) -> None:
        if entry.key in self.urgent_keys and entry.priority <= _URGENT_PRIORITY:
            self._urgent_lane[entry.key] = entry
        else:
            super().add(entry)

    def expedite(self, entry: Entry[str]) -> None:
        """Move a waiting entry to the urgent lane, unless it is there already or goes before that lane."""
        if entry.key not in self._urgent_lane and entry.priority <= _URGENT_PRIORITY:
            self.remove(entry)
            self._urgent_lane[entry.key] = entry

    def raise_priority(self, entry: Entry[str], priority: int) -> None:
        if entry.key not in self._urgent_lane:
            super().raise_priority(entry, priority)
            return
        entry.priority = priority
        if priority > _URGENT_PRIORITY:
            super().add(self._urgent_lane.pop(entry.key))

    def pop(self) -> Entry[str]:
        self._counts_before_turn = (self.turns, self._urgent_streak, self._priority_streak)
        has_high_priority = max(self._by_priority, default=0) > _URGENT_PRIORITY
        if self._is_urgent_turn(has_high_priority=has_high_priority):
            self._urgent_streak += 1
            self._priority_streak = 0
            return self._urgent_lane.popitem(last=False)[1]
        self._urgent_streak = 0
        self._priority_streak = self._priority_streak + 1 if has_high_priority else 0
        return super().pop()

    def return_turn(self) -> None:
        """Count the turns as if the last `pop` had not happened."""
        self.turns, self._urgent_streak, self._priority_streak = self._counts_before_turn

    def _is_urgent_turn(self, *, has_high_priority: bool) -> bool:
        if not self._urgent_lane or not self._by_priority:
            return bool(self._urgent_lane)
        if has_high_priority:
            return self._priority_streak >= _LONGEST_STREAK
        return self._urgent_streak < _LONGEST_STREAK
