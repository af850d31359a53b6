"""When a silent watch is given up, and when it is not."""

import asyncio
import math

import pytest

from informer._cache.idle_timeout import Cutoff, IdleTimeout


async def _watch(
    bookmarks: list[float], events: list[float] = (), *, until: float = 2000.0
) -> tuple[float, IdleTimeout]:
    """Hear bookmarks and events at these times; returns when it ended, and how."""
    loop = asyncio.get_running_loop()
    begin = loop.time()
    news = sorted([(time, "bookmark") for time in bookmarks] + [(time, "event") for time in events])
    async with IdleTimeout() as idle:
        for time, what in news:
            await asyncio.sleep(begin + time - loop.time())
            idle.last_heard = asyncio.get_running_loop().time()
            if what == "bookmark":
                idle.bookmark()
        await asyncio.sleep(begin + until - loop.time())
    return loop.time() - begin, idle


@pytest.mark.parametrize(
    ("bookmarks", "events", "ends"),
    [
        ([], [], None),
        ([60, 120], [], None),  # two are no pace
        ([60, 120, 180], [], 390),  # three and a half paces after the last
        ([60, 120, 180, 240, 300], [], 510),
        ([60, 120, 180], [200], 410),  # anything heard counts
        ([60, 120, 180], [389], 599),
        ([60, 125, 180], [], 180 + 3.5 * 65),  # about steady
        ([60, 120, 400], [], None),  # not steady
        ([60, 400, 460, 520], [], 730),  # steady later
        ([60, 60.2, 60.4], [], None),  # a burst is no pace
        ([60, 120, 180, 240, 440], [], 650),  # what was learnt is kept
    ],
)
async def test_three_missed_bookmarks_end_the_watch(
    bookmarks: list[float], events: list[float], ends: float | None
) -> None:
    """When a watch that has received regular bookmarks goes silent and misses three in a row, it should be closed as
    dead. A watch that never had regular bookmarks should stay open.
    """
    lived, idle = await _watch(bookmarks, events)
    assert lived == pytest.approx(2000 if ends is None else ends)
    assert idle.cutoff is (None if ends is None else Cutoff.DEAD)


async def test_two_missed_bookmarks_do_not_end_the_watch() -> None:
    """When a server that sends a bookmark every minute skips two in a row, the watch should stay open. The connection
    is considered dead only after three missed bookmarks.
    """
    lived, idle = await _watch([60, 120, 180, 360, 540, 700], until=800)
    assert lived == pytest.approx(800)
    assert idle.cutoff is None


async def test_idle_timeout_counts_from_the_last_data_received() -> None:
    """When a connection's idle timeout is 60 s and data arrives after 50 s, the countdown should restart, so that the
    timeout fires at 110 s.
    """
    loop = asyncio.get_running_loop()
    begin = loop.time()
    async with IdleTimeout() as idle:
        idle.allow(60)
        await asyncio.sleep(50)
        idle.last_heard = asyncio.get_running_loop().time()
        await asyncio.sleep(500)
    assert loop.time() - begin == 110
    assert (idle.cutoff, idle.limit) == (Cutoff.DEAD, 60)
    async with IdleTimeout() as idle:
        idle.allow(60)
        idle.allow(math.inf)
        await asyncio.sleep(500)
    assert idle.cutoff is None


async def test_interrupt_ends_the_block_at_once() -> None:
    """When `IdleTimeout.interrupt` is called, even twice, it should end the `async with IdleTimeout()` block at once."""
    loop = asyncio.get_running_loop()
    begin = loop.time()
    async with IdleTimeout() as idle:
        loop.call_later(5, idle.interrupt)
        loop.call_later(5, idle.interrupt)
        await asyncio.sleep(500)
    assert loop.time() - begin == 5
    assert idle.cutoff is Cutoff.INTERRUPTED


async def test_new_deadline_replaces_the_previous_one() -> None:
    """When code under `IdleTimeout`, a context manager like `asyncio.timeout`, sets a deadline and then another, it
    should be interrupted only at the second deadline, or never if that is infinite.
    """
    loop = asyncio.get_running_loop()
    begin = loop.time()
    async with IdleTimeout() as idle:
        idle.interrupt_at(begin + 5)
        idle.interrupt_at(begin + 10)
        await asyncio.sleep(500)
    assert (idle.cutoff, loop.time() - begin) == (Cutoff.INTERRUPTED, 10)
    async with IdleTimeout() as idle:
        idle.interrupt_at(loop.time() + 5)
        idle.interrupt_at(math.inf)
        await asyncio.sleep(10)
    assert idle.cutoff is None


async def test_errors_of_the_block_propagate() -> None:
    """When the body of `async with IdleTimeout()` raises an error, even a TimeoutError, the error should propagate
    unchanged.
    """
    for error in (ValueError("x"), TimeoutError("mine")):
        with pytest.raises(type(error), match=str(error)):
            async with IdleTimeout() as idle:
                idle.allow(10)
                raise error


async def test_outside_cancellation_propagates() -> None:
    """When a task is cancelled inside `IdleTimeout`, a context manager like `asyncio.timeout`, the CancelledError
    should propagate instead of being swallowed.
    """

    async def body(idles: list[IdleTimeout]) -> None:
        async with IdleTimeout() as idle:
            idles.append(idle)
            await asyncio.sleep(500)

    for interrupt in (False, True):
        idles: list[IdleTimeout] = []
        task = asyncio.create_task(body(idles))
        await asyncio.sleep(1)
        if interrupt:
            idles[0].interrupt()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task


async def test_timeout_does_not_fire_after_the_block_exits() -> None:
    """When an `async with IdleTimeout()` block ends before its timeout, the timeout should not fire afterwards."""
    async with IdleTimeout() as idle:
        idle.allow(10)
    await asyncio.sleep(100)
    assert idle.cutoff is None
