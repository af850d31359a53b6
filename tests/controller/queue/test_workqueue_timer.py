"""The work queue's one timer, on loops with exact timers and on loops that round them to milliseconds, as uvloop does."""

import asyncio
import math
import random
from unittest import mock

import pytest

from informer.controller import WorkQueue
from tests.processes import SECONDS


def now():
    return asyncio.get_running_loop().time()


async def hand_out(queue, count):
    """Process this many keys, and return the time at which each was handed out."""
    times = {}
    async with asyncio.timeout(SECONDS):
        for _ in range(count):
            item = await queue.get()
            times[item.key] = now()
            queue.done(item, None)
    return times


def counting_timers():
    loop = asyncio.get_running_loop()
    return mock.patch.object(loop, "call_at", wraps=loop.call_at)


@pytest.mark.every_host
async def test_delay_below_a_millisecond_can_be_followed_by_another():
    """When a key is added while the timer is set for 0.1 ms, it should hand out the first key on every real loop."""
    queue = WorkQueue()
    for _ in range(10):
        queue.add("a", after=0.0001)
        queue.add("b", after=3000)
        assert list(await hand_out(queue, 1)) == ["a"]


@pytest.mark.coarse_too
@pytest.mark.parametrize("delay", [0.0001, 0.001, 0.0014])
async def test_clock_may_tick_while_the_timer_is_set(delay):
    """When the clock ticks after the queue has read it, so that a delay becomes zero, it should lose no key."""
    loop, queue = asyncio.get_running_loop(), WorkQueue()
    call_at = loop.call_at

    def call_at_after_a_tick(*arguments):
        loop._jump(0.001)
        return call_at(*arguments)

    with mock.patch.object(loop, "call_at", call_at_after_a_tick):
        queue.add("a", after=delay)
    queue.add("b", after=30)
    assert list(await hand_out(queue, 2)) == ["a", "b"]


@pytest.mark.long
@pytest.mark.every_host
async def test_many_delayed_keys_need_few_timers():
    """When 1,000 keys are due within 0.2 s, it should set fewer than three timers for each on every real loop."""
    queue = WorkQueue()
    with counting_timers() as call_at:
        for key in range(1000):
            queue.add(key, after=random.uniform(0.05, 0.25))
        assert len(await hand_out(queue, 1000)) == 1000
    assert 1 < call_at.call_count < 3 * 1000


@pytest.mark.coarse_too
@pytest.mark.parametrize("delay", [0.0001, 0.0006, 0.2, 0.2004, 0.9996, 1.1])
async def test_timer_does_not_spin(delay):
    """When a key is due between two ticks, if only by a float's rounding error, it should need at most two timers."""
    queue = WorkQueue()
    for _ in range(20):
        with counting_timers() as call_at:
            queue.add("a", after=delay)
            queue.done(await queue.get(), None)
        assert 1 <= call_at.call_count <= 2


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("seed", range(10))
async def test_no_key_is_early_late_or_forgotten(seed):
    """When delays are added, shortened and cancelled at random, it should hand out every key within a millisecond after
    the key is due.
    """
    rng, queue = random.Random(seed), WorkQueue()
    due, lateness = {}, []

    async def worker():
        while item := await queue.get():
            lateness.append(now() - due.pop(item.key))
            queue.done(item, None)

    working = asyncio.create_task(worker())
    for _ in range(100):
        delay = rng.choice([0, 0.2, rng.uniform(0, 0.003), rng.uniform(0.9, 1.1)])
        for key in rng.sample(range(200), rng.choice([1, 1, 2, 150])):
            due[key] = min(now() + delay, due.get(key, math.inf))
            queue.add(key, after=delay)
        await asyncio.sleep(rng.choice([0, 0.001, 0.2, rng.random()]))
    await asyncio.sleep(2)
    queue.shut_down()
    await working
    assert not due
    assert 0 <= min(lateness) <= max(lateness) <= 0.001 + 1e-9


@pytest.mark.parametrize("delay", [1e-7, 0.0001, 0.0014])
async def test_exact_timer_is_not_rounded(delay):
    """When the loop has asyncio's timers, it should keep even a delay below a millisecond exactly."""
    queue, due = WorkQueue(), now() + delay
    queue.add("a", after=delay)
    assert await hand_out(queue, 1) == {"a": due}


async def test_later_key_does_not_replace_the_timer():
    """When the timer is set for an earlier time than a new key's, it should stay, even if its own key has left. A new
    timer would change the order of simultaneous events in users' tests.
    """
    loop, queue = asyncio.get_running_loop(), WorkQueue()
    lengths = []

    def add_b():
        queue.add("b", after=5)  # also finds that "a" is due, just before the timer would
        loop.call_later(5, lambda: lengths.append(len(queue)))

    loop.call_later(1, add_b)
    queue.add("a", after=1)
    await asyncio.sleep(10)
    assert (lengths, len(queue)) == ([1], 2)
