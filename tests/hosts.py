"""The event loops that programs bring, as far as this Python has them."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable

LoopFactory = Callable[[], asyncio.AbstractEventLoop]


def eager(new_loop: LoopFactory) -> LoopFactory:
    def new_eager_loop() -> asyncio.AbstractEventLoop:
        loop = new_loop()
        loop.set_task_factory(asyncio.eager_task_factory)
        return loop

    return new_eager_loop


def _uvloop() -> asyncio.AbstractEventLoop:
    import uvloop

    return uvloop.new_event_loop()


HOSTS: dict[str, LoopFactory] = {"asyncio": asyncio.new_event_loop}
if sys.platform != "win32":
    HOSTS["uvloop"] = _uvloop
if sys.version_info >= (3, 12):
    HOSTS["eager"] = eager(asyncio.new_event_loop)
