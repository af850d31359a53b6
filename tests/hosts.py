"""The event loops that programs bring."""

import asyncio
import math
import os
import stat
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from informer.testing._virtual import VirtualTimeLoop

LoopFactory = Callable[[], asyncio.AbstractEventLoop]


def eager(new_loop: LoopFactory) -> LoopFactory:
    def new_eager_loop() -> asyncio.AbstractEventLoop:
        loop = new_loop()
        loop.set_task_factory(asyncio.eager_task_factory)
        return loop

    return new_eager_loop


class TickingLoop(VirtualTimeLoop):
    """Virtual time that never gives the library the same reading twice, as on a real clock.

    Tests read it rounded, so that they can go on comparing times exactly.
    """

    def time(self) -> float:
        reader = sys._getframe(1).f_globals.get("__name__", "")
        if reader.startswith(("asyncio", "aiohttp", "informer.testing")):
            return self._now
        if reader.startswith(("informer.", "eviction.")):
            self._now = math.nextafter(self._now, math.inf)
            return self._now
        return round(self._now, 7)


class CoarseLoop(VirtualTimeLoop):
    """Virtual time with uvloop's timers.

    The clock counts whole milliseconds, and each delay is rounded to the nearest one. A delay that rounds to zero
    becomes a `call_soon`, whose handle has no `when`.
    """

    _spins = 0

    def time(self) -> float:
        return round(self._now, 3)

    def call_at(self, when, callback, *args, context=None):
        return self.call_later(when - self.time(), callback, *args, context=context)

    def call_later(self, delay, callback, *args, context=None):
        rounded = round(delay, 3)
        if rounded > 0:
            return super().call_at(round(self.time() + rounded, 3), callback, *args, context=context)
        if delay > 0:
            # Virtual time stands still while callbacks are ready, so code that spins until the next tick would hang.
            self._spins += 1
            if self._spins % 10 == 0:
                self._jump(0.001)
        return self.call_soon(callback, *args, context=context)


@asynccontextmanager
async def closing_sockets() -> AsyncIterator[None]:
    """Wait until the sockets opened in the block are closed. A loop that ends before the last bytes of TLS warns of them."""
    before = _sockets()
    yield
    async with asyncio.timeout(60):
        while _sockets() - before:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.01)


def _sockets() -> set[int]:
    found = set()
    for name in os.listdir("/dev/fd"):  # noqa: PTH208
        with suppress(OSError):
            if stat.S_ISSOCK((status := os.fstat(int(name))).st_mode):
                found.add(status.st_ino)
    return found


def _uvloop() -> asyncio.AbstractEventLoop:
    import uvloop

    return uvloop.new_event_loop()


HOSTS: dict[str, LoopFactory] = {"asyncio": asyncio.new_event_loop}
if sys.platform != "win32":
    HOSTS["uvloop"] = _uvloop
HOSTS["eager"] = eager(asyncio.new_event_loop)
