"""The precision of an event loop's timers."""

from typing import Final

EARLY: Final = 1e-3
"""Seconds by which a timer may fire before its time: uvloop rounds to milliseconds. Anything due that soon is due now."""
