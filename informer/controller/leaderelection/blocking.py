"""Detects a blocked event loop, so that a lost Lease is not wrongly blamed on an API server outage."""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
import traceback
from pathlib import PurePath


class BlockedLoop:
    """Measures for how long the running event loop was blocked, by how late a periodic timer fires.

    Args:
        period: The timer's interval in seconds. Delays below twice this interval are not reported.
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
        """Reset the longest delay. This is called after a successful renewal, which shows that earlier delays did no
        harm.
        """
        self._longest = 0.0

    def stop(self) -> None:
        """Stop measuring, and keep the result for `describe`."""
        self._timer.cancel()
        self._longest, self._due = self._seconds, float("inf")

    def find_culprit(self) -> None:
        """Record which task and coroutine are blocking the event loop right now, if any.

        Call this from another thread.
        """
        task = asyncio.current_task(self._loop)
        top = sys._current_frames().get(self._thread)  # noqa: SLF001 - documented, and the only way
        if task is None or top is None or self._loop.time() - self._due < self._period:
            return
        self._culprit = f" by the task {task.get_name()!r}"
        for frame, line in traceback.walk_stack(top):
            # Name the innermost coroutine. It made the blocking call, and is more useful than a frame deep in a
            # library.
            if frame.f_code.co_flags & inspect.CO_COROUTINE:
                self._culprit += f", in {frame.f_code.co_name} ({PurePath(frame.f_code.co_filename).name}:{line})"
                break

    def describe(self) -> str:
        """Describe the longest delay as a clause for an error message, or return an empty string if it was
        insignificant.
        """
        if self._seconds < 2 * self._period:
            return ""
        if self._culprit:
            return f"the event loop was blocked for about {self._seconds:.0f} s{self._culprit}"
        return f"the event loop was blocked, or the process paused, for about {self._seconds:.0f} s"
