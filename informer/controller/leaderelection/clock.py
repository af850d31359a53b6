"""The time by which a leader measures its lease."""

from __future__ import annotations

import asyncio
import sys
import time

_NOISE_SECONDS = 0.1
"""Two clocks are never read at the same moment."""


class LeaseClock:
    """The running loop's time, plus the time for which the machine was suspended: the other candidates' clocks go on meanwhile.

    The wall clock is not asked, since it also jumps when it is set. Works in any thread.
    """

    def __init__(self) -> None:
        self._loop_time = asyncio.get_running_loop().time
        self._at_start = _suspended_since_boot()
        self._suspended = 0.0

    def __call__(self) -> float:
        """Return the time."""
        return self._loop_time() + self.suspended

    @property
    def suspended(self) -> float:
        """The seconds for which the machine was suspended since this clock was made."""
        seconds = _suspended_since_boot() - self._at_start
        if seconds > self._suspended + _NOISE_SECONDS:
            self._suspended = seconds
        return self._suspended


def _suspended_since_boot() -> float:
    """Return by how much the monotonic clock lags behind one that counts suspensions. That of Windows counts them itself."""
    if sys.platform == "linux":
        elapsed = time.clock_gettime(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        elapsed = time.clock_gettime(time.CLOCK_MONOTONIC)  # which is not Python's monotonic clock there
    else:
        elapsed = 0.0
    return max(elapsed - time.monotonic(), 0.0)  # freezegun makes a wall clock of the latter
