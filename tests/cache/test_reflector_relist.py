"""What `relist()` and the periodic relist do in each state of the reflector."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import repeat
from typing import Any, Literal

import pytest

from informer._core.errors import ApiError, InformerError
from informer._listerwatcher.protocol import WatchOptions
from tests.cache.reflecting import (
    FIRST,
    FOREVER,
    START,
    STREAM,
    AnyServer,
    Source,
    final_bookmark,
    item,
    page,
    running,
)


async def test_relist_interrupts_the_watch() -> None:
    """When `Reflector.relist()` is called during a watch, the reflector should end the watch and send a LIST
    immediately. The call should return once the result is in the store.
    """
    async with running(Source([START, [item("b", "11"), FOREVER], page("20", "c")])) as one:
        await one.until(50)
        await asyncio.wait_for(one.reflector.relist(), 5)
        assert one.store.calls == ["all 10: a", "item b 11", "all 20: c"]
        await one.until(60)
        assert one.source.calls[2:] == [(50, "LIST '' 500"), (50, "WATCH '20'")]
        assert one.connection.failures == 0


async def test_relist_during_a_list_causes_another_list() -> None:
    """When `relist` is called during a LIST, it should list again, because the running LIST may predate the call."""
    async with running(Source([20, page("10", "a"), page("20", "b")])) as one:
        await one.until(10)
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert one.store.calls == ["all 10: a", "all 20: b"]
        assert one.source.calls[:2] == [FIRST, (20, "LIST '' 500")]


async def test_relist_waits_for_the_backoff() -> None:
    """When `relist()` is called while the reflector is backing off after a 429, the reflector should finish the backoff
    and then send a LIST instead of retrying the watch.
    """
    async with running(Source([START, ApiError("no", status=429, retry_after=100), page("20", "b")])) as one:
        await one.until(10)
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert one.source.calls[:3] == [FIRST, (0, "WATCH '10'"), (100, "LIST '' 500")]


async def test_relist_waits_until_a_list_succeeds() -> None:
    """When the LIST requested by `Reflector.relist()` fails with 503, the reflector should retry it, and the call
    should return only after a LIST has succeeded.
    """
    no = ApiError("no", status=503)
    async with running(Source([START, FOREVER, no, no, page("20", "b")])) as one:
        await one.until(10)
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert one.source.calls[2:5] == [(10, "LIST '' 500"), (10.8, "LIST '' 500"), (12.4, "LIST '' 500")]
        assert one.store.calls[-1] == "all 20: b"


async def test_failing_relist_does_not_block_the_watch() -> None:
    """When `Reflector.relist` has been called but the LISTs keep failing, the reflector should still watch and update
    the store between the attempts.
    """
    no = ApiError("no", status=403)
    source = AnyServer([], lists=iter([START, *[no] * 9, page("20", "b")]), streams=repeat([item("b", "11"), FOREVER]))
    async with running(source) as one:
        waiting = asyncio.create_task(one.reflector.relist())
        await one.until(30)
        assert one.store.calls == ["all 10: a", "item b 11"]
        assert not waiting.done()
        await asyncio.wait_for(waiting, 1000)
        assert "all 20: b" in one.store.calls


async def test_relist_abandons_a_watch_that_is_opening() -> None:
    """When the reflector is asked to relist while its WATCH request is still unanswered, it should cancel that request
    and send a LIST immediately.
    """
    source = Source([START, FOREVER, page("20", "b")])
    async with running(source) as one:
        for _ in range(100):
            await asyncio.sleep(0)
            if len(source.calls) == 2:
                break
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert source.calls[:3] == [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500")]


async def test_concurrent_relists_share_one_list() -> None:
    """When three tasks call `relist()` at the same time, the reflector should send one LIST for all of them."""
    async with running(Source([START, FOREVER, 5, page("20", "b"), page("30", "c")])) as one:
        await one.until(10)
        await asyncio.gather(*(one.reflector.relist() for _ in range(3)))
        assert [text for _, text in one.source.calls[1:]].count("LIST '' 500") == 1


async def test_cancelled_relist_leaves_the_reflector_running() -> None:
    """When a call of `relist()` is cancelled by a timeout, the reflector should still complete the LIST and keep
    running.
    """
    async with running(Source([START, FOREVER, 5, page("20", "b")])) as one:
        await one.until(10)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(one.reflector.relist(), 1)
        await one.until(20)
        assert one.store.calls[-1] == "all 20: b"
        assert not one.task.done()


async def test_relist_uses_a_new_streaming_list() -> None:
    """When the reflector is asked to relist in the middle of a streaming list (WatchList), it should finish that
    streaming list and then start a new one.
    """
    answers = [
        [item("a", "1"), 20, final_bookmark("10"), FOREVER],
        [item("b", "19"), final_bookmark("20"), FOREVER],
        [item("c", "29"), final_bookmark("30"), FOREVER],
    ]
    async with running(Source(answers), initial_list="stream") as one:
        await one.until(10)
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert one.store.calls == ["all 10: a", "all 20: b"]
        await asyncio.wait_for(one.reflector.relist(), 1000)
        assert one.store.calls[-1] == "all 30: c"
        assert one.source.calls == [STREAM, (20, "STREAM ''"), (20, "STREAM ''")]


class SlowToOpen(Source):
    """A source whose watches take 20 seconds from the request to the response's headers."""

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Any]]:
        async with super().watch(options) as events:
            await asyncio.sleep(20)
            yield events


async def test_relist_waits_for_a_streaming_list_started_after_the_call() -> None:
    """When `relist` is called just after a streaming list (WatchList) has been requested, it should wait for another
    streaming list, because the data of the first may predate the call.
    """
    answers = [
        [item(name, version), final_bookmark(version), FOREVER] for name, version in zip("abc", "123", strict=True)
    ]
    async with running(SlowToOpen(answers), initial_list="stream") as one:
        await one.until(10)
        first = asyncio.create_task(one.reflector.relist())
        await one.until(30)
        second = asyncio.create_task(one.reflector.relist())
        await asyncio.wait_for(first, 1000)
        assert one.store.calls == ["all 1: a", "all 2: b"]
        await asyncio.wait_for(second, 1000)
        assert one.store.calls == ["all 1: a", "all 2: b", "all 3: c"]
        await one.until(100)
        assert one.source.calls == [STREAM, (20, "STREAM ''"), (40, "STREAM ''")]


@pytest.mark.parametrize(
    "answers", [[START], [FOREVER], [ApiError("no", status=503)] * 50], ids=["watch", "list", "failing"]
)
@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_relist_raises_if_the_informer_stops(answers: list[Any], initial_list: Literal["list", "stream"]) -> None:
    """When the informer stops or has stopped, it should raise an error from `relist` instead of hanging."""
    if initial_list == "stream" and answers == [START]:
        answers = [[final_bookmark("10"), FOREVER]]
    async with running(Source([*answers]), initial_list=initial_list) as one:
        await one.until(10)
        waiting = asyncio.create_task(one.reflector.relist())
        await asyncio.sleep(0)
    with pytest.raises(InformerError, match="stopped"):
        await waiting
    with pytest.raises(InformerError, match="stopped"):
        await asyncio.wait_for(one.reflector.relist(), 5)


async def test_relist_period_causes_periodic_lists() -> None:
    """When `relist_period` is 100 s, the reflector should send a LIST and restart its watch about every 100 s."""
    source = Source([START, FOREVER, page("20", "b"), FOREVER, page("30", "b")])
    async with running(source, relist_period=100.0, chance=0.5) as one:
        await one.until(250)
        assert source.calls[1:4] == [(0, "WATCH '10'"), (100, "LIST '' 500"), (100, "WATCH '20'")]
        assert source.calls[4:] == [(200, "LIST '' 500"), (200, "WATCH '30'")]


@pytest.mark.parametrize(("chance", "length"), [(0.0, 60.0), (0.5, 90.0)])
async def test_watch_timeout_is_jittered_up_to_twice_the_configured_value(chance: float, length: float) -> None:
    """When `watch_timeout` is 60 s, the reflector should open its watch with a random `timeoutSeconds` between 60 and
    120.
    """
    source = Source([START])
    async with running(source, watch_timeout=60.0, chance=chance) as one:
        await one.until(1)
        assert isinstance(source.options[-1], WatchOptions)
        assert source.options[-1].timeout == length
