"""The tolerances for timers that fire early."""

from typing import Final

TICK_SECONDS: Final = 1e-6
"""A throttle's delay or a deadline that is this close to its end is over, because asyncio's timers can be that early.

Callers rely on these times, so the tolerance does not cover uvloop. There, a timer that fires early costs another pass.
"""

EARLY_SECONDS: Final = 0.002
"""A lookup or a probe that is due this soon is due, because otherwise it would be postponed for a second or more.

uvloop truncates its clock and rounds each delay to milliseconds, so on `time.monotonic` a timer can be 1.5 ms early.
The drains compare only readings of the loop's own clock, for which `informer._core.concurrency.timers.EARLY` is enough.
"""
