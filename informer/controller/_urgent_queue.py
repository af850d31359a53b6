"""The work queue of a controller, in which an object's first cleanup and a reconcile for a deadline go first.

Urgency lasts for one reconcile. If retries inherited it, a few failing cleanups would starve all other keys.
"""

from __future__ import annotations

import asyncio

from eviction import Requeue
from informer._core.timers import tick_seconds
from informer.controller._workqueue import Backoff, Entry, WorkQueue, seconds_to_deadline

_URGENT = 1


class UrgentQueue(WorkQueue[str]):
    """A `WorkQueue` that serves urgent keys as if they had priority 1, without changing the priority of their items."""

    def __init__(self, backoff: Backoff) -> None:
        super().__init__(backoff=backoff)
        self._urgent: set[str] = set()
        self._deadlines: dict[str, tuple[float, asyncio.Handle]] = {}  # when each key becomes urgent, and its timer

    def expedite(self, key: str) -> None:
        """Make the next reconcile of a key urgent. This does not add the key, or shorten its delay."""
        self._urgent.add(key)
        entry = self._entries.get(key)
        if entry is not None and entry.is_waiting:
            self._waiting.raise_level(entry, _URGENT)

    def on_reconcile(self, key: str) -> None:
        """Use up the urgency of a key whose reconcile begins, including that of a deadline whose timer is just due."""
        self._urgent.discard(key)
        if key in self._deadlines:
            loop = asyncio.get_running_loop()
            if self._deadlines[key][0] <= loop.time() + tick_seconds(loop):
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

    def forget(self, key: str) -> None:
        """Drop the urgency of a key whose object no longer exists."""
        self._urgent.discard(key)
        self._cancel_deadline(key)

    def shut_down(self) -> None:
        """Shut down the queue, and cancel its timers."""
        super().shut_down()
        for key in [*self._deadlines]:
            self._cancel_deadline(key)

    def _cancel_deadline(self, key: str) -> None:
        if key in self._deadlines:
            self._deadlines.pop(key)[1].cancel()

    def _make_available(self, entry: Entry[str]) -> None:
        super()._make_available(entry)
        if entry.key in self._urgent:
            self._waiting.raise_level(entry, _URGENT)
