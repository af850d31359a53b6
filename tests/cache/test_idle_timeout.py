"""When a silent watch is given up, and when it is not."""

from __future__ import annotations

import asyncio
import math

import pytest

from informer.cache.idle_timeout import Cutoff, IdleTimeout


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
async def test_pace(bookmarks: list[float], events: list[float], ends: float | None) -> None:
    """When three bookmarks came at a steady pace, missing three should end it; otherwise any silence is allowed."""
    lived, idle = await _watch(bookmarks, events)
    assert lived == pytest.approx(2000 if ends is None else ends)
    assert idle.cutoff is (None if ends is None else Cutoff.DEAD)


async def test_late_bookmarks_do_not_end_it() -> None:
    """When two bookmarks are missing and the third comes, it should go on."""
    lived, idle = await _watch([60, 120, 180, 360, 540, 700], until=800)
    assert lived == pytest.approx(800)
    assert idle.cutoff is None


async def test_allow() -> None:
    """When a limit is set from outside, silence should be measured from what was heard last, and infinity should lift it."""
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


async def test_interrupt() -> None:
    """When it is interrupted, the body should end at once, as often as it is asked for."""
    loop = asyncio.get_running_loop()
    begin = loop.time()
    async with IdleTimeout() as idle:
        loop.call_later(5, idle.interrupt)
        loop.call_later(5, idle.interrupt)
        await asyncio.sleep(500)
    assert loop.time() - begin == 5
    assert idle.cutoff is Cutoff.INTERRUPTED


async def test_interrupt_at_a_set_time() -> None:
    """When a time is set, the body should end then; a later setting should take the place of an earlier one."""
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


async def test_errors_pass() -> None:
    """When the body raises, it should come out as it is, a TimeoutError of its own included."""
    for error in (ValueError("x"), TimeoutError("mine")):
        with pytest.raises(type(error), match=str(error)):
            async with IdleTimeout() as idle:
                idle.allow(10)
                raise error


async def test_cancellation_passes() -> None:
    """When the task is cancelled from outside, even in the moment of an interrupt, it should stay cancelled."""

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


async def test_no_timer_is_left() -> None:
    """When the body has ended, nothing should happen any more."""
    async with IdleTimeout() as idle:
        idle.allow(10)
    await asyncio.sleep(100)
    assert idle.cutoff is None
