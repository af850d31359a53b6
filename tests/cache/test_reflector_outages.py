"""Properties of the backoff, the rate limiter and the relist timers together, on seeded histories of outages."""

import asyncio
import math
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from attrs import Factory, define

from informer._cache.reflector import Reflector
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._health.metrics import Recorder
from informer._health.status import ConnectionStatus
from informer._listerwatcher.protocol import ListOptions, Page, WatchOptions
from tests.cache.reflecting import EXPIRED, ReflectorStore, final_bookmark, item, page
from tests.support import WIDGETS

SEEDS = range(12)
SETTLING_SECONDS = 900
"""The time allowed for the backoff to reset if every watch is short."""


def now() -> float:
    return asyncio.get_running_loop().time()


@define
class Server:
    """A server behind a proxy that resets every watch after `cut_after` seconds. Its version is the time."""

    cut_after: float
    event_period: float
    error: dict[str, Any]
    resource: Resource = WIDGETS
    down: bool = False
    lists_fail: bool = False
    compacted_at: float = 0.0
    requests: list[float] = Factory(list)
    watching: bool = False
    caught_up: asyncio.Event = Factory(asyncio.Event)

    async def _accept(self, *, is_list: bool) -> None:
        self.requests.append(now())
        await asyncio.sleep(0.05)
        if self.down or (is_list and self.lists_fail):
            raise ApiError("failed", **self.error)

    async def list(self, _options: ListOptions, /) -> Page[KubeObject]:
        await self._accept(is_list=True)
        self.caught_up.set()
        return page(str(math.ceil(now())), "a")

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Any]]:
        await self._accept(is_list=options.send_initial_events)
        if not options.send_initial_events and int(options.resource_version) < self.compacted_at:
            raise EXPIRED.with_traceback(None)
        self.caught_up.set()
        self.watching = True
        try:
            yield self._events(options)
        finally:
            self.watching = False

    async def _events(self, options: WatchOptions) -> AsyncIterator[Any]:
        if options.send_initial_events:
            yield final_bookmark(str(math.ceil(now())))
        for elapsed in range(3, int(options.timeout) + 3, 3):
            await asyncio.sleep(3)
            if self.down or elapsed >= self.cut_after:
                raise ConnectionResetError
            if elapsed % self.event_period == 0:
                yield item("a", str(math.ceil(now())))

    async def outage(self, seconds: float) -> None:
        self.down = True
        await asyncio.sleep(seconds)
        self.down = False
        self.caught_up.clear()

    async def lags(self) -> tuple[int, ...]:
        """Return how long no watch has been open, in seconds, sampled every other second for ten minutes."""
        lags = [0]
        for _ in range(300):
            await asyncio.sleep(2)
            lags.append(0 if self.watching else lags[-1] + 2)
        return tuple(lags)


@asynccontextmanager
async def generated(rng: random.Random) -> AsyncIterator[tuple[Server, Reflector[KubeObject]]]:
    """Run a reflector with random options against a random server, with the default backoff and rate limiter."""
    server = Server(
        cut_after=rng.choice([15, 30, 60, math.inf]),
        event_period=rng.choice([3, math.inf]),
        error=rng.choice([{"reason": "ConnectionError"}, {"status": 500}, {"status": 503}, {"status": 429}]),
    )
    reflector = Reflector(
        server,
        ReflectorStore(),
        connection=ConnectionStatus(clock=now, deadline=630.0),
        recorder=Recorder(),
        rng=rng.random,
        initial_list=rng.choice(["list", "stream"]),
        watch_timeout=rng.choice([7, 14, 300]),
        relist_period=rng.choice([None, None, 25, 30, 120]),
        max_backoff=rng.choice([15, 30, 30]),
    )
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(reflector.run())
        await asyncio.sleep(60)
        yield server, reflector
        task.cancel()


async def outages(server: Server, rng: random.Random) -> None:
    for _ in range(rng.randint(1, 3)):
        await asyncio.sleep(rng.uniform(0, 70))
        await server.outage(rng.choice([20, 90, 700]))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
async def test_watches_reopen_as_quickly_as_before_the_outages(seed: int) -> None:
    """When the API server has recovered from a series of outages, the reflector should reopen its watches about as
    quickly as it did before, with no leftover backoff.
    """
    rng = random.Random(seed)
    async with generated(rng) as (server, _):
        before = await server.lags()
        await outages(server, rng)
        await asyncio.sleep(SETTLING_SECONDS)
        after = await server.lags()
        await server.outage(3)
        await asyncio.wait_for(server.caught_up.wait(), 15)
    assert sum(after) / len(after) <= sum(before) / len(before) + 1
    assert after.count(0) > len(after) / 2


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", SEEDS)
async def test_watch_is_open_most_of_the_time_while_lists_fail(seed: int) -> None:
    """When watches work again after an outage but LISTs keep failing, the reflector should have a watch open most of
    the time, instead of only retrying the LIST.
    """
    rng = random.Random(seed)
    async with generated(rng) as (server, reflector):
        server.lists_fail = True
        callers = [asyncio.create_task(reflector.relist()) for _ in range(rng.randint(0, 1))]
        await outages(server, rng)
        await asyncio.sleep(SETTLING_SECONDS)
        lags = await server.lags()
        server.lists_fail = False
        await asyncio.wait_for(asyncio.gather(*callers), 120)
    assert lags.count(0) > len(lags) / 2


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize("seed", SEEDS)
async def test_cache_catches_up_within_a_minute_of_each_outage(seed: int) -> None:
    """When the cache's resource version is compacted during each of several outages, the reflector should catch up
    within about a minute of the end of each outage.
    """
    rng = random.Random(seed)
    async with generated(rng) as (server, _):
        for _ in range(4):
            await server.outage(rng.uniform(90, 300))
            ended = server.compacted_at = now()
            await asyncio.wait_for(server.caught_up.wait(), 600)
            assert now() - ended < 61
            await asyncio.sleep(rng.uniform(0, 20))


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("fault", ["down", "every version expires", "every watch breaks"])
async def test_failing_server_gets_no_storm_of_requests(fault: str, seed: int) -> None:
    """When the API server keeps failing for 30 minutes, the reflector should back off, and send at most 200 requests in
    that time.
    """
    rng = random.Random(seed)
    async with generated(rng) as (server, _):
        await outages(server, rng)
        server.requests.clear()
        if fault == "down":
            server.down = True
        elif fault == "every version expires":
            server.compacted_at = math.inf
            server.cut_after = 3
        else:
            server.cut_after = 6
        await asyncio.sleep(1800)
    # The delays average 22.5 s or more. A list that succeeds is followed by a watch without a delay.
    assert len(server.requests) <= (100 if fault == "down" else 200)
