"""`informer._client.http.batching`: a busy watch is read in batches, a quiet one at once."""

import asyncio
from collections.abc import Sequence

import pytest

from informer import ApiListerWatcher, ListOptions, WatchOptions
from informer._client.http import batching
from informer._client.http.body import Body
from informer.testing import FakeApiServer, faults, match
from tests import sending
from tests.support import WIDGETS


async def delays(pauses: Sequence[float], size: int = 10, work: float = 0) -> list[float]:
    """Write an object after each pause, and return how long each took to come out of a watch whose reader has `work` for each."""
    clock, written = asyncio.get_running_loop().time, []

    async def write() -> None:
        for number, pause in enumerate(pauses):
            await asyncio.sleep(pause)
            server.patch(WIDGETS, "a", {"spec": {"number": number, "filler": "x" * size}})
            written.append(clock())

    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, asyncio.TaskGroup() as tasks:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        source = ApiListerWatcher(api, WIDGETS)
        version = (await source.list(ListOptions())).resource_version
        async with source.watch(WatchOptions(resource_version=version)) as events:
            tasks.create_task(write())
            arrived = []
            for _ in pauses:
                await anext(events)
                arrived.append(clock())
                await asyncio.sleep(work)
    return [end - start for start, end in zip(written, arrived, strict=True)]


@pytest.mark.parametrize("pauses", [[0.01] * 20, [1, 0.001, 0.001, 0.001] * 6], ids=["steady", "a few at a time"])
async def test_a_quiet_stream_is_read_at_once(pauses: list[float]) -> None:
    """When watch events arrive at a low rate or in small bursts, each should be delivered immediately. Only busy
    watches are read in batches to save CPU time.
    """
    assert max(await delays(pauses)) == 0


@pytest.mark.long
@pytest.mark.skipif(not batching._HAS_LOW_WATER_MARK, reason="this kernel collects nothing")
async def test_a_busy_stream_is_read_in_batches() -> None:
    """When watch events arrive 1 ms apart, the watch should deliver them in batches, delaying no event by more than 20
    ms. An event that follows a pause should be delivered at once.
    """
    *busy, single = await delays([*[0.001] * 100, 0.1])
    assert sum(delay > 0 for delay in busy) > 80
    assert max(busy) <= 0.02
    assert single == 0


@pytest.mark.long
async def test_full_batch_is_read_before_the_delay_ends() -> None:
    """When a busy watch has accumulated a full batch (`BUSY_BYTES`), it should deliver those events without waiting for
    the rest of the 20 ms batching delay.
    """
    found = await delays([0.001] * 40, size=batching.BUSY_BYTES // 2)
    assert max(found[:-2]) < 0.005


@pytest.mark.long
@pytest.mark.skipif(not batching._HAS_LOW_WATER_MARK, reason="this kernel collects nothing")
async def test_batched_events_arrive_within_20_ms_despite_processing_time() -> None:
    """When a busy watch is read in batches, each event should arrive within 20 ms of the write that caused it, even if
    the consumer spends some time on every event.
    """
    assert max(await delays([0.001] * 100, work=0.0004)) <= 0.02


@pytest.mark.long
@pytest.mark.skipif(not batching._HAS_LOW_WATER_MARK, reason="this kernel collects nothing")
@pytest.mark.parametrize(("parts", "late"), [(100, 1e-6), (70, 0.02), (110, 1e-6)])
async def test_a_slow_list_is_read_in_batches(parts: int, late: float) -> None:
    """When a large LIST response arrives slowly in small chunks, the client should read several chunks at a time to
    save CPU. This batching should delay the end of the response by at most 20 ms.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        server.faults.add(match("list"), faults.Script(*[faults.Wait(0.001), bytes(15_000)] * parts))
        clock = asyncio.get_running_loop().time
        async with sending.get(api, WIDGETS.path(), {}, what="list", first_byte=30, headers={}) as response:
            body, woken = Body(response, "list", seconds=30, since=(began := clock()), expected=1_500_000), set()
            while await body.read():
                woken.add(clock() - began)
    written = parts * 0.001
    assert len(woken) < parts * 0.6
    assert written - 1e-6 <= max(woken) <= written + late
