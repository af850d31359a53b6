"""The clock with which a leader measures how long its Lease remains valid."""

import asyncio
import sys
import time

_NOISE_SECONDS = 0.1
"""Smaller differences between the two system clocks are ignored, because they cannot be read at the same instant."""
_CLOCK_BOOTTIME = 7
"""Linux's ID of the clock that includes suspended time. Some of conda's builds lack `time.CLOCK_BOOTTIME`."""


class LeaseClock:
    """The event loop's time, plus any time for which the machine was suspended.

    Suspended time must count, because the Lease keeps expiring for the other candidates. The wall clock is not used,
    because it also jumps when it is adjusted. This clock can be read from any thread.
    """

    def __init__(self) -> None:
        self._loop_time = asyncio.get_running_loop().time
        self._at_start = _suspended_since_boot()
        self._suspended = 0.0

    def __call__(self) -> float:
        """Return the current time in seconds."""
        return self._loop_time() + self.suspended

    @property
    def suspended(self) -> float:
        """The number of seconds for which the machine has been suspended since this clock was created."""
        seconds = _suspended_since_boot() - self._at_start
        if seconds > self._suspended + _NOISE_SECONDS:
            self._suspended = seconds
        return self._suspended


def _suspended_since_boot() -> float:
    """Return how far `time.monotonic` lags behind a clock that keeps running while the machine is suspended.

    On Windows this is 0, because `time.monotonic` already includes suspended time.
    """
    if sys.platform == "linux":
        elapsed = time.clock_gettime(_CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        # On macOS, `time.monotonic` uses a different clock, which stops during sleep.
        elapsed = time.clock_gettime(time.CLOCK_MONOTONIC)
    else:
        elapsed = 0.0
    # Never negative, even if freezegun replaces `time.monotonic` with the wall clock.
    return max(elapsed - time.monotonic(), 0.0)
