"""The precision of an event loop's timers."""

from typing import Final

EARLY: Final = 1e-3
"""How many seconds early a timer may fire, as uvloop rounds to milliseconds. Treat anything due that soon as due."""
