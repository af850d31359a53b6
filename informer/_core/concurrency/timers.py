"""The precision of an event loop's timers, and whether they follow real time."""

import asyncio
from typing import Final

EARLY: Final = 1e-3
"""How many seconds early a timer may fire, as uvloop rounds to milliseconds. Treat anything due that soon as due."""


def tick_seconds(loop: asyncio.AbstractEventLoop) -> float:
    """Return the unit to which a loop may round its clock and delays. It is zero if the loop uses asyncio's timers."""
    return 0.0 if type(loop).call_later is asyncio.BaseEventLoop.call_later else EARLY


class VirtualTime:
    """The base of an event loop whose clock does not follow real time. `informer.testing` has such a loop."""
