"""Tells a blocked event loop from an outage: both leave a lease without renewals."""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
import traceback
from pathlib import PurePath


class BlockedLoop:
    """Measures how late a timer of the running loop fires.

    Args:
        period: Seconds between two timers. A shorter delay does not count.
    """

    def __init__(self, period: float) -> None:
        self._period = period
        self._loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._due = self._loop.time() + period
        self._timer = self._loop.call_later(period, self._tick)
        self._longest = 0.0
        self._culprit = ""

    def _tick(self) -> None:
        self._longest = self._seconds
        self._due = self._loop.time() + self._period
        self._timer = self._loop.call_later(self._period, self._tick)

    @property
    def _seconds(self) -> float:
        return max(self._longest, self._loop.time() - self._due)

    def forget(self) -> None:
        """Forget the delays so far: they have done no harm."""
        self._longest = 0.0

    def stop(self) -> None:
        """Keep the result, and measure no more."""
        self._timer.cancel()
        self._longest, self._due = self._seconds, float("inf")

    def find_culprit(self) -> None:
        """Note the code that blocks the loop now, if any does. To be called from another thread."""
        task = asyncio.current_task(self._loop)
        top = sys._current_frames().get(self._thread)  # noqa: SLF001 - documented, and the only way
        if task is None or top is None or self._loop.time() - self._due < self._period:
            return
        self._culprit = f" by the task {task.get_name()!r}"
        for frame, line in traceback.walk_stack(top):
            if frame.f_code.co_flags & inspect.CO_COROUTINE:  # the caller of a driver says more than its inside
                self._culprit += f", in {frame.f_code.co_name} ({PurePath(frame.f_code.co_filename).name}:{line})"
                break

    def describe(self) -> str:
        """Return a clause about the longest delay; empty if there was none."""
        if self._seconds < 2 * self._period:
            return ""
        if self._culprit:
            return f"the event loop was blocked for about {self._seconds:.0f} s{self._culprit}"
        return f"the event loop was blocked, or the process paused, for about {self._seconds:.0f} s"
