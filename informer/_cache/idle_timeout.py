"""Decides when to abandon a silent watch connection, which may be dead even though no error has occurred."""

import asyncio
import enum
import itertools
import math
from types import TracebackType
from typing import Self

from informer._core.concurrency.timers import EARLY
from informer._listerwatcher.timeouts import MISSED_BOOKMARKS, WATCH_OVERDUE


class Cutoff(enum.Enum):
    """The reason why a connection was abandoned."""

    INTERRUPTED = enum.auto()
    """The reflector asked for it, for example in order to relist."""
    DEAD = enum.auto()
    """Data that was certain to arrive, such as a regular bookmark, has not arrived."""
    SILENT = enum.auto()
    """Nothing has arrived for a long time, which is normal if nothing changes."""


class IdleTimeout:
    """An async context manager that ends its block, without raising, after a long silence or on `interrupt()`.

    A half-open connection behind a proxy passes TCP keepalives, so only silence reveals it. Silence proves a
    connection dead only if three bookmarks have arrived at regular intervals and the next three are missing, because
    some servers send no bookmarks at all. During a streaming list, the caller sets a fixed limit with `allow` instead.

    Attributes:
        limit: The number of seconds of silence after which the connection is considered dead.
        cutoff: Why the block was ended, or None if it was not.
        last_heard: The event loop's time of the latest event. The caller assigns it for each event, which is cheaper
            than rescheduling a timer.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timeout = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle | None = None
        self._bookmarks: list[float] = []
        self._interrupt_at = self._silent_after = self._end_due = math.inf
        self._held = self._urgent = False
        self.last_heard = self._loop.time()
        self.limit = math.inf
        self.cutoff: Cutoff | None = None

    async def __aenter__(self) -> Self:
        await self._timeout.__aenter__()
        self.heard()
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> bool:
        if self._timer is not None:
            self._timer.cancel()
        try:
            await self._timeout.__aexit__(et, e, tb)
        except TimeoutError:
            return True
        return False

    def heard(self) -> None:
        """Record that data has just arrived."""
        self.last_heard = self._loop.time()

    def bookmark(self) -> None:
        """Record a bookmark. Once the bookmarks arrive at regular intervals, derive `limit` from those intervals."""
        times = self._bookmarks
        times.append(self._loop.time())
        if len(times) > MISSED_BOOKMARKS:
            del times[0]
        if len(times) == MISSED_BOOKMARKS:
            paces = [later - earlier for earlier, later in itertools.pairwise(times)]
            if min(paces) >= 1.0 - EARLY and max(paces) <= 2 * min(paces):
                self.allow((MISSED_BOOKMARKS + 0.5) * max(paces))

    def allow(self, seconds: float) -> None:
        """Set the number of seconds of silence after which the connection is cut off as `DEAD`."""
        self.limit = seconds
        self._set_timer()

    def suspect(self, *, after: float, end_due: float) -> None:
        """Arrange to end the block with `Cutoff.SILENT` after `after` seconds without an event.

        `end_due` is the time at which the server should end the watch. From then on, `WATCH_OVERDUE` seconds without
        an event are enough.
        """
        self._silent_after, self._end_due = after, end_due
        self._set_timer()

    def interrupt_at(self, when: float) -> None:
        """End the block at the event loop's time `when`, even if events are arriving.

        This replaces any earlier call.
        """
        self._interrupt_at = when
        self._set_timer()

    def interrupt(self, *, urgent: bool = True) -> None:
        """End the `async with` block now. Unless that is `urgent`, it waits for the end of a `hold`."""
        self._end(Cutoff.INTERRUPTED, urgent=urgent)

    def hold(self) -> None:
        """Postpone the end of the block until `release`, even if it has just been ordered.

        An urgent interruption, including that of `interrupt_at`, is not postponed.
        """
        self._held = True
        if self.cutoff is not None:
            self._schedule_end()

    def release(self) -> None:
        """End a `hold`. A postponed cutoff takes effect when the block next suspends."""
        self._held = False
        if self.cutoff is not None:
            self._schedule_end()

    def _next_cutoff(self) -> tuple[float, Cutoff]:
        overdue = max(self.last_heard, self._end_due) + WATCH_OVERDUE
        times = {
            Cutoff.INTERRUPTED: self._interrupt_at,
            Cutoff.DEAD: self.last_heard + self.limit,
            Cutoff.SILENT: min(self.last_heard + self._silent_after, overdue),
        }
        first = min(times, key=times.__getitem__)
        return times[first], first

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        when, _ = self._next_cutoff()
        self._timer = None if when == math.inf else self._loop.call_at(when, self._look)

    def _look(self) -> None:
        when, cutoff = self._next_cutoff()
        if when <= self._loop.time() + EARLY:
            self._end(cutoff, urgent=cutoff is Cutoff.INTERRUPTED)
        else:
            self._set_timer()

    def _end(self, cutoff: Cutoff, *, urgent: bool) -> None:
        if self.cutoff is None:
            self.cutoff = cutoff
        elif not urgent:  # rescheduling on each repeated call could put the end off forever
            return
        self._schedule_end(urgent=urgent)

    def _schedule_end(self, *, urgent: bool = False) -> None:
        if self._urgent or self._timeout.expired():
            return
        self._urgent = urgent
        self._timeout.reschedule(None if self._held and not urgent else self._loop.time())
