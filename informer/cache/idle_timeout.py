"""Decides when a connection that brings nothing is given up: it may be dead, though no error says so."""

from __future__ import annotations

import asyncio
import enum
import itertools
import math
from types import TracebackType
from typing import Self

from informer.core.timers import EARLY
from informer.listerwatcher.timeouts import MISSED_BOOKMARKS, WATCH_OVERDUE


class Cutoff(enum.Enum):
    """The reason for which a connection was given up."""

    INTERRUPTED = enum.auto()
    """The caller has asked for it."""
    DEAD = enum.auto()
    """Something that was sure to come has not come."""
    SILENT = enum.auto()
    """Nothing has come for long, which may be all right."""


class IdleTimeout:
    """Ends the body of `async with` after too long a silence, or on `interrupt()`; neither raises.

    Half-open connections behind proxies pass any keepalive, so only silence shows them. It proves a connection dead once
    three bookmarks have come at a steady pace and three more are missed. A server may also send none at all.

    Attributes:
        limit: seconds of silence after which the connection is dead.
        cutoff: why the body was ended; None if it was not.
        last_heard: the loop's time of the latest event. The caller sets it, which is cheaper than moving a timer.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timeout = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle | None = None
        self._bookmarks: list[float] = []
        self._interrupt_at = self._silent_after = self._end_due = math.inf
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
        """Note that something has just come."""
        self.last_heard = self._loop.time()

    def bookmark(self) -> None:
        """Learn the pace of the bookmarks: one has just come."""
        times = self._bookmarks
        times.append(self._loop.time())
        if len(times) > MISSED_BOOKMARKS:
            del times[0]
        if len(times) == MISSED_BOOKMARKS:
            paces = [later - earlier for earlier, later in itertools.pairwise(times)]
            if min(paces) >= 1.0 - EARLY and max(paces) <= 2 * min(paces):
                self.allow((MISSED_BOOKMARKS + 0.5) * max(paces))

    def allow(self, seconds: float) -> None:
        """Set the silence after which the connection is `DEAD`."""
        self.limit = seconds
        self._set_timer()

    def suspect(self, *, after: float, end_due: float) -> None:
        """Call the connection `SILENT` after so many seconds of silence, or sooner once the server should have ended it."""
        self._silent_after, self._end_due = after, end_due
        self._set_timer()

    def interrupt_at(self, when: float) -> None:
        """End the body at that time of the loop's clock, whatever is heard; replaces an earlier call."""
        self._interrupt_at = when
        self._set_timer()

    def interrupt(self) -> None:
        """End the body now."""
        self._end(Cutoff.INTERRUPTED)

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
            self._end(cutoff)
        else:
            self._set_timer()

    def _end(self, cutoff: Cutoff) -> None:
        if self.cutoff is None:
            self.cutoff = cutoff
            self._timeout.reschedule(self._loop.time())
