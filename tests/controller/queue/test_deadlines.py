"""`Backoff.initial` is the shortest requeue, but it must not postpone the first reconcile after a deadline."""

import asyncio
import itertools
import random
from datetime import UTC, datetime
from unittest import mock

import pytest

from eviction import Deadline, EvictionThrottle, PassResults, Requeue, evict_node, soonest
from informer.controller import Backoff, RetryError, WorkQueue
from tests.controller.managing import managing
from tests.controller.operating import WEBSITES, operating, website
from tests.eviction.drains.observing import drainer_of, in_seconds
from tests.eviction.drains.simulation import PODS, Simulation
from tests.hosts import CoarseLoop

pytestmark = pytest.mark.coarse_too

SLOW = Backoff(initial=60, jitter=0)


def now():
    return asyncio.get_running_loop().time()


def tick():
    """Return the precision of the loop's clock, by which a key may be late."""
    return 0.001 if isinstance(asyncio.get_running_loop(), CoarseLoop) else 0


async def delay_of(result, backoff=SLOW, *, held_seconds=0):
    """Return the delay that a queue gives to this result."""
    queue = WorkQueue(backoff=backoff)
    queue.add("a")
    item = await queue.get()
    await asyncio.sleep(held_seconds)
    return queue.done(item, result)


class Polling(list):
    """A reconcile function that polls until its deadline, and records the time of each call."""

    def __init__(self, seconds):
        self.began, self.deadline = now(), in_seconds(seconds)

    async def __call__(self, *_):
        self.append(round(now() - self.began, 1))
        return None if self.deadline.expired else self.deadline.clamp(Requeue.after(30))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("seconds", "calls"), [(10, [0, 10]), (100, [0, 60, 100])])
@pytest.mark.parametrize("kind", ["controller", "singleton", "finalizer"])
async def test_long_backoff_does_not_delay_a_deadline(server, kind, seconds, calls):
    """When a function with `Backoff(initial=60)` returns a clamped requeue, it should be called again at the deadline."""
    server.create(WEBSITES, website())
    polling = Polling(seconds)
    async with managing(server.api_client()) as manager:
        if kind == "singleton":
            manager.singleton(polling, backoff=SLOW)
        elif kind == "controller":
            manager.controller(manager.factory.informer(WEBSITES), polling, backoff=SLOW)
        else:
            server.patch(WEBSITES, "a", {"metadata": {"finalizers": ["example.test/f"]}}, namespace="shop")
            server.delete(WEBSITES, "a", namespace="shop")
            controller = manager.controller(manager.factory.informer(WEBSITES), mock.AsyncMock(), backoff=SLOW)
            controller.finalizer("example.test/f", polling)
        await asyncio.sleep(300)
    assert polling == calls


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("through", ["PassResults", "evict_node", "Drainer.step"])
async def test_blocked_drain_times_out_on_time(through):
    """When a PDB blocks a drain that a singleton with a long backoff runs, it should notice the timeout on time."""
    async with Simulation() as server, managing(server.api_client()) as manager, drainer_of(manager.api) as drainer:
        server.budget("web", 0)
        pods = [server.get(PODS, server.pod(*server.nodes(1)))]
        deadline, throttle, calls = in_seconds(10), EvictionThrottle(clock=now), []

        async def one_pass(_context):
            calls.append(round(server.elapsed, 1))
            if deadline.expired:
                return None
            if through == "Drainer.step":
                return (await drainer.step("n0", deadline=deadline)).requeue
            if through == "evict_node":
                return (await evict_node(manager.api, "n0", pods, throttle=throttle, deadline=deadline)).requeue
            results = PassResults(floor=20, clock=now)
            results.add("n0", (await evict_node(manager.api, "n0", pods, throttle=throttle)).requeue, deadline=deadline)
            return results.requeue

        manager.singleton(one_pass, backoff=SLOW)
        await asyncio.sleep(100)
    assert calls == [0, 10]


@pytest.mark.quick_cases(1)
@pytest.mark.ticking_too
async def test_deadline_that_expires_during_a_reconcile_causes_one_prompt_reconcile(server):
    """When a deadline expires during a reconcile and is still passed afterwards, it should shorten only one delay."""
    server.create(WEBSITES, website())
    began, deadline, calls = now(), in_seconds(10), []

    async def reconcile(*_):
        calls.append(round(now() - began, 1))
        await asyncio.sleep(15)
        return deadline.clamp(Requeue.DONE)

    async with operating(server, reconcile, backoff=SLOW):
        await asyncio.sleep(200)
    assert calls == [0, 15.2, 90.2, 165.2]


@pytest.mark.parametrize("result", [Requeue.NOW, Requeue.after(5), RetryError(delay=5), KeyError()], ids=repr)
async def test_result_without_a_deadline_keeps_the_floor(result):
    """When a result carries no deadline, it should wait for `Backoff.initial`."""
    assert await delay_of(result) == pytest.approx(60)


async def test_deadline_that_expired_before_the_reconcile_keeps_the_floor():
    """When a deadline had expired before the key was taken, it should neither shrink the floor nor hide a later one."""
    expired = in_seconds(-600).clamp(Requeue.DONE)
    assert await delay_of(expired, held_seconds=5) == pytest.approx(60)
    assert await delay_of(in_seconds(10).clamp(expired)) == pytest.approx(10)


@pytest.mark.parametrize("held_seconds", [0, 0.001, 5])
@pytest.mark.parametrize("unmeasured_seconds", [1e-6, 0.0004, 0.00099])
async def test_deadline_within_a_tick_of_get_is_not_missed(held_seconds, unmeasured_seconds):
    """When `overdue` exceeds the time since `get` by less than a millisecond, it should cause a prompt pass only on a
    loop whose clock cannot tell whether the deadline expired after `get`.
    """
    result = Requeue(0, overdue=held_seconds + unmeasured_seconds)
    assert await delay_of(result, held_seconds=held_seconds) == pytest.approx(0.2 if tick() else 60)


async def test_deadline_more_than_a_tick_before_get_keeps_the_floor():
    """When a deadline expired just over a millisecond before `get`, it should add no pass on any loop."""
    assert await delay_of(Requeue(0, overdue=5.0011), held_seconds=5) == pytest.approx(60)


async def test_pass_at_the_deadline_is_repeated_only_on_a_coarse_clock(server):
    """When a function still clamps its requeue in the pass that its deadline caused, it should get no extra pass on an
    exact clock, and one on uvloop's.
    """
    server.create(WEBSITES, website())
    began, deadline, calls = now(), in_seconds(10), []

    async def reconcile(*_):
        calls.append(round(now() - began, 1))
        return deadline.clamp(Requeue.DONE)

    async with operating(server, reconcile, backoff=SLOW):
        await asyncio.sleep(100)
    assert calls == ([0, 10, 10.2, 70.2] if tick() else [0, 10, 70])


@pytest.mark.every_host
async def test_deadline_that_expires_just_after_get_causes_a_prompt_pass():
    """When a deadline on the system's clock expires just after `get`, it should shorten the backoff on every real loop."""
    queue = WorkQueue(backoff=SLOW)
    start = datetime.now(UTC)
    for _ in range(600):
        queue.add("a")
        item = await queue.get()
        deadline = Deadline.since(start, 1e-5, now=start)
        while not deadline.expired:
            pass
        assert queue.done(item, deadline.clamp(Requeue.DONE)) == pytest.approx(0.2)


async def test_deadline_that_expires_during_a_slow_reconcile_is_handled_at_once():
    """When a deadline expired 20 s ago, it should requeue promptly if that was during the reconcile, and else back off."""
    result = in_seconds(-20).clamp(Requeue.DONE)
    assert await delay_of(result, Backoff(), held_seconds=25) == pytest.approx(0.2)
    assert await delay_of(result, Backoff(), held_seconds=15) == pytest.approx(20)


@pytest.mark.parametrize("seconds", [0.001, 0, -0.001])
async def test_new_deadline_in_each_pass_is_no_hot_loop(seconds):
    """When every pass has a deadline that is near or has just expired, it should wait as with the default backoff."""
    result = in_seconds(seconds).clamp(Requeue.DONE)
    assert await delay_of(result, held_seconds=1) == pytest.approx(Backoff().initial)


async def test_queue_has_no_new_attribute():
    """When a subclass of `WorkQueue` has attributes of its own, it should collide only with those of earlier releases."""
    earlier = "_backoff _entries _waiting _delayed _available _timer _handed_out _time_slice _closed"
    assert set(vars(WorkQueue())) <= set(earlier.split())


async def pass_over(deadlines: list[Deadline], rng: random.Random, floor: float | None) -> Requeue:
    """Spend some time on each deadline's node. Combine the requeues with `PassResults`, or without if `floor` is None."""
    results = PassResults(floor=floor or 0, clock=now)
    wanted = [rng.choice([Requeue.DONE, Requeue.NOW, Requeue.after(rng.uniform(0, 90))]) for _ in deadlines]
    for node, deadline in enumerate(deadlines):
        with results.collect(node, deadline=deadline) as report:
            await asyncio.sleep(rng.choice([0, 0, rng.uniform(0, 0.3), rng.uniform(0, 20)]))
            if rng.random() < 0.1:
                raise OSError
            report(wanted[node])
    return soonest(*map(Deadline.clamp, deadlines, wanted, strict=True)) if floor is None else results.requeue


@pytest.mark.quick_cases(8)
@pytest.mark.parametrize("seed", range(100))
async def test_any_backoff_notices_every_deadline_without_a_hot_loop(seed):
    """When backoffs, deadlines, floors and slow passes are combined, it should start a pass within 0.2 s of each deadline
    or of the pass in which that expired, and cut the backoff short at most twice for each deadline.
    """
    rng = random.Random(seed)
    initial = rng.choice([0.05, 0.2, 0.5, 5, 60, 300])
    floor = rng.choice([None, None, 0, 2, 45])
    timeouts = [rng.choice([-500, rng.uniform(0, 1), *[rng.uniform(0, 150)] * 4]) for _ in range(rng.randint(1, 5))]
    began, deadlines = now(), [in_seconds(timeout) for timeout in timeouts]
    queue = WorkQueue(backoff=Backoff(initial=initial))
    queue.add("a")
    passes = []
    error = 1e-5
    while not passes or passes[-1][0] < 200:
        item = await queue.get()
        start = now() - began
        result = await pass_over(deadlines, rng, floor)
        passes.append((start, now() - began, result.delay))
        queue.done(item, result)
        if result == Requeue.DONE:
            assert max(timeouts) <= start + tick() + error, "no pass has begun after the last deadline"
            queue.add("a", after=initial)  # as a watch event would, so that the passes after the deadlines are checked
            passes[-1] = (start, now() - began, initial)

    shortened = 0
    for (start, end, delay), (next_start, _, _) in itertools.pairwise(passes):
        pause = next_start - end
        has_met_deadline = any(start - tick() - error < timeout <= end + error for timeout in timeouts)
        assert (
            max(0 if has_met_deadline else delay, min(initial, 0.2)) - error
            <= pause
            <= max(delay, initial) + tick() + error
        )
        shortened += pause < initial - error
        for timeout in timeouts:
            if start + error < timeout:
                assert next_start <= max(timeout, end) + 0.2 + tick() + error
    assert shortened <= 2 * sum(timeout > 0 for timeout in timeouts)
