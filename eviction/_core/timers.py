"""The tolerance for timers that fire early."""

from typing import Final

EARLY_SECONDS: Final = 0.002
"""Treat a delay or a deadline that is this close to its end as over, because otherwise its caller needs another pass.

uvloop truncates its clock and rounds each delay to milliseconds, so on `time.monotonic` a timer can be 1.5 ms early.
The drains compare only readings of the loop's own clock, for which `informer._core.timers.EARLY` is enough.
"""
