"""Paces the reflector's requests: exponential backoff after failures, and a rate limiter that always applies."""

import asyncio
import logging
import random
from collections.abc import Callable
from contextlib import suppress

from attrs import define, field

from informer._core.concurrency.timers import EARLY

_log = logging.getLogger("informer.backoff")

MAX_BACKOFF_SECONDS = 30.0
"""The default for the longest delay after a failure, before jitter."""
LIMITER_PERIOD_SECONDS = 6.0
"""The default for the time between two requests, once the rate limiter's burst is used up."""
HEALTHY_SECONDS = 10.0
"""How long watches must have been open without a failure before the backoff is reset."""
RETRY_AFTER_CAP = 300.0
"""The longest Retry-After that is honored, in seconds. A longer one is shortened and logged, because the cache would
otherwise become uselessly stale.
"""


@define
class RetryDelays:
    """Exponential backoff from 0.8 s to 30 s, plus 0 to 100 % of jitter (the same values as in client-go).

    Lists, watches and streaming lists share one sequence of delays. The sequence is reset only after a watch has proved
    the server healthy, or by `interrupt`. client-go 0.36 and later reset it in the middle of an outage, which doubles
    the number of requests.

    Attributes:
        base: The first delay in seconds, before jitter.
        cap: The longest delay in seconds, before jitter.
        rng: Returns a random float in [0, 1) for the jitter.
    """

    base: float = 0.8
    cap: float = MAX_BACKOFF_SECONDS
    rng: Callable[[], float] = field(default=random.random, repr=False)
    _steps: int = field(default=0, init=False)
    _last: float = field(default=0.0, init=False)
    _watched_since_reset: float = field(default=0.0, init=False)
    _watched_since_failure: float = field(default=0.0, init=False)
    _interrupted: asyncio.Event = field(factory=asyncio.Event, init=False, repr=False, eq=False)

    def next(self, retry_after: float | None = None) -> float:
        """Return the next delay in seconds.

        The delay is at least the server's `retry_after`, up to `RETRY_AFTER_CAP`.
        """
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

    def on_failure(self) -> None:
        """Record that a request failed, whether or not a delay follows."""
        self._watched_since_failure = 0.0

    @property
    def healthy_after(self) -> float:
        """How many seconds the next watch must last to prove the server healthy.

        Watches must have been open for `HEALTHY_SECONDS` since the last failure, and in total for as long as the last
        delay. Their times add up, because a proxy, `watch_timeout` or `relist_period` may keep every watch short.
        """
        return max(HEALTHY_SECONDS - self._watched_since_failure, self._last - self._watched_since_reset)

    def survived(self, seconds: float) -> bool:
        """Record a watch that lasted `seconds`. If it proves the server healthy, reset the backoff and return True."""
        if seconds < self.healthy_after - EARLY:
            self._watched_since_reset += seconds
            self._watched_since_failure += seconds
            return False
        self._reset()
        return True

    async def wait(self, seconds: float, *, at_least: float) -> None:
        """Sleep for `seconds`. A call of `interrupt` ends the sleep early, but not before `at_least` seconds have
        passed.
        """
        self._interrupted.clear()
        await asyncio.sleep(at_least)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds - at_least):
                await self._interrupted.wait()

    def interrupt(self) -> None:
        """End the current `wait` and reset the backoff, so that the next retry is quick if a restarting server fails
        once more.
        """
        self._reset()
        self._interrupted.set()

    def _reset(self) -> None:
        self._steps = 0
        self._last = self._watched_since_reset = 0.0


@define
class Limiter:
    """A token bucket that allows `burst` requests at once and then one every `period` seconds, in addition to any
    backoff.

    It limits the load that an unforeseen retry loop can put on the server. In kubernetes#104171, for example, every
    watch immediately got an empty 200 response.
    """

    burst: int = 5
    period: float = LIMITER_PERIOD_SECONDS
    _ready_at: float | None = field(default=None, init=False)

    async def wait(self) -> None:
        """Wait until the next request may start."""
        now = asyncio.get_running_loop().time()
        # The bucket is full if `_ready_at` lies a whole burst in the past, and empty if `_ready_at` is now.
        full = now - self.burst * self.period
        start = full if self._ready_at is None else max(self._ready_at, full)
        self._ready_at = start + self.period
        if self._ready_at > now:
            await asyncio.sleep(self._ready_at - now)
