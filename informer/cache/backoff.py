"""Decides how long to wait before the next request: a growing delay after failures, and a limiter at all times."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Callable
from contextlib import suppress

from attrs import define, field

from informer.core.timers import EARLY

_log = logging.getLogger("informer.backoff")

RETRY_AFTER_CAP = 300.0
"""Seconds. A longer Retry-After is cut to this, with a log line: after a day without requests a cache is worthless."""


@define
class RetryDelays:
    """Delays of 0.8 s doubling to 30 s, each plus a random 0-100 % of itself (client-go's figures).

    One sequence serves LIST, WATCH and streaming lists. It starts again only once the server has proved healthy:
    client-go 0.36 and later start again in the middle of an outage, which doubles the requests.

    Attributes:
        base: the first delay in seconds, before jitter.
        cap: the longest delay in seconds, before jitter.
        rng: a float in [0, 1) for the jitter.
    """

    base: float = 0.8
    cap: float = 30.0
    rng: Callable[[], float] = field(default=random.random, repr=False)
    _steps: int = field(default=0, init=False)
    _last: float = field(default=0.0, init=False)
    _interrupted: asyncio.Event = field(factory=asyncio.Event, init=False, repr=False, eq=False)

    def next(self, retry_after: float | None = None) -> float:
        """The next delay in seconds; a Retry-After of the server is a floor under it."""
        delay = min(self.cap, self.base * 2.0 ** min(self._steps, 32))
        delay += self.rng() * delay
        if retry_after is not None:
            if retry_after > RETRY_AFTER_CAP:
                _log.warning("the server asks to wait %.0f s; waiting %.0f s", retry_after, RETRY_AFTER_CAP)
                retry_after = RETRY_AFTER_CAP
            delay = max(delay, retry_after + self.rng() * min(retry_after, 1.0))
        self._steps += 1
        self._last = delay
        return delay

    @property
    def healthy_after(self) -> float:
        """Seconds that a watch must last to prove the server healthy: 10, or the delay before it if that was longer."""
        return max(10.0, self._last)

    def survived(self, seconds: float) -> bool:
        """Start the sequence again if a watch of that length proves the server healthy; returns True if so."""
        if seconds < self.healthy_after - EARLY:
            return False
        self._steps = 0
        self._last = 0.0
        return True

    async def wait(self, seconds: float, *, at_least: float) -> None:
        """Sleep for so many seconds; `interrupt` shortens them to `at_least`."""
        self._interrupted.clear()
        await asyncio.sleep(at_least)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds - at_least):
                await self._interrupted.wait()

    def interrupt(self) -> None:
        """End `wait`, and start the sequence again: a server that has just started may refuse once more."""
        self._steps = 0
        self._last = 0.0
        self._interrupted.set()


@define
class Limiter:
    """Lets `burst` requests start at once, and then one every `period` seconds; on top of any backoff.

    It bounds what an unforeseen loop can do to a server (kubernetes#104171: an answer of 200, empty, at once).
    """

    burst: int = 5
    period: float = 6.0
    _ready_at: float | None = field(default=None, init=False)

    async def wait(self) -> None:
        """Return when the next request may start."""
        now = asyncio.get_running_loop().time()
        # A token bucket: full when `_ready_at` is a whole burst ago, empty when it is now.
        full = now - self.burst * self.period
        start = full if self._ready_at is None else max(self._ready_at, full)
        self._ready_at = start + self.period
        if self._ready_at > now:
            await asyncio.sleep(self._ready_at - now)
