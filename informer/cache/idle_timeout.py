"""Decides when a watch that brings nothing is given up: its connection is dead, though no error says so."""

from __future__ import annotations

import asyncio
import itertools
import math
from types import TracebackType
from typing import Self

from informer.listerwatcher.timeouts import MISSED_BOOKMARKS


class IdleTimeout:
    """Ends the body of `async with` after too long a silence, or on `interrupt()`; neither raises.

    Newer API servers send a bookmark about every minute, 1.20 none while nothing changes, so there is no fixed limit.
    Once three have come at a steady pace, three missed in a row mean a dead connection: half-open ones behind proxies
    pass any keepalive.

    Attributes:
        limit: seconds of silence that are allowed; None for any.
        expired: the silence was too long.
        interrupted: `interrupt()` was called, or the time of `interrupt_at()` came.
        last_heard: the loop's time of the latest event. The caller sets it, which is cheaper than moving a timer.
    """

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._timeout = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle | None = None
        self._interruption: asyncio.TimerHandle | None = None
        self.last_heard = self._loop.time()
        self._bookmarks: list[float] = []
        self.limit: float | None = None
        self.expired = False
        self.interrupted = False

    async def __aenter__(self) -> Self:
        await self._timeout.__aenter__()
        self.heard()
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None
    ) -> bool:
        for timer in (self._timer, self._interruption):
            if timer is not None:
                timer.cancel()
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
            if min(paces) >= 1.0 and max(paces) <= 2 * min(paces):
                self.allow((MISSED_BOOKMARKS + 0.5) * max(paces))

    def allow(self, seconds: float | None) -> None:
        """Set the limit, in seconds; None for any silence."""
        self.limit = seconds
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if seconds is not None:
            self._timer = self._loop.call_at(self.last_heard + seconds, self._look)

    def interrupt_at(self, when: float) -> None:
        """End the body at that time of the loop's clock, whatever is heard; replaces an earlier call."""
        if self._interruption is not None:
            self._interruption.cancel()
        self._interruption = None if when == math.inf else self._loop.call_at(when, self.interrupt)

    def interrupt(self) -> None:
        """End the body now."""
        self.interrupted = True
        self._end()

    def _look(self) -> None:
        assert self.limit is not None
        due = self.last_heard + self.limit
        if self._loop.time() >= due:
            self.expired = True
            self._end()
        else:
            self._timer = self._loop.call_at(due, self._look)

    def _end(self) -> None:
        if not self._timeout.expired():
            self._timeout.reschedule(self._loop.time())
