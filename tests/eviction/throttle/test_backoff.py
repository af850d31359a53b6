"""With `factor`, only an attempt that has to wait for the interval makes that interval grow."""

import random
from unittest.mock import Mock

import pytest

from eviction import EvictionThrottle, Refusal, RefusalKind, evict_node
from tests.eviction.evicting import BLOCKED, OVERLOAD, FakeApi, pdb_rejection, pod, status

WITH_INTERVAL = [
    BLOCKED,
    Refusal(RefusalKind.BUDGET_SYNC_FAILED, "sync failed"),
    Refusal(RefusalKind.WEBHOOK_WAIT, "migrating"),
    Refusal(RefusalKind.CONFLICT, "modified"),
]
WITH_OWN_DELAY = [
    Refusal(RefusalKind.TRANSIENT, "timeout"),
    Refusal(RefusalKind.OVERLOADED, "busy", status=429),
    Refusal(RefusalKind.BUDGET_NOT_OBSERVED, "still being processed", retry_after=10),
    Refusal(RefusalKind.NAMESPACE_TERMINATING, "terminating"),
    Refusal(RefusalKind.SEVERAL_BUDGETS, "two PDBs"),
    Refusal(RefusalKind.FORBIDDEN, "expired", status=401),
    Refusal(RefusalKind.FORBIDDEN, "denied", status=403),
]


def delay_after(throttle, refusals):
    with throttle.acquire("n1") as permit:
        for refusal in refusals:
            permit.refused(refusal)
    return permit.requeue.delay


async def delays_of_node(clock, attempts):
    """Try to evict four pods once for each list of responses, and return the delays."""
    throttle = EvictionThrottle(factor=2, clock=clock)
    delays = []
    for responses in attempts:
        api = FakeApi(dict.fromkeys("abcd", iter(responses).__next__))
        result = await evict_node(api, "n1", [*map(pod, "abcd")], throttle=throttle, concurrency=1)
        delays.append(result.requeue.delay)
        clock.advance(delays[-1])
    return delays


async def test_outage_does_not_grow_the_interval(clock):
    """When a PDB first rejects an eviction after an outage, it should wait for one interval, and back off from there."""
    failed, blocked = [status(500)] * 4, [pdb_rejection()] * 4
    assert await delays_of_node(clock, [failed] * 4 + [blocked] * 2) == [1, 2, 4, 8, 30, 60]


@pytest.mark.parametrize(("rejection", "delay"), [(pdb_rejection(), 1), (status(409, Retry_After="5"), 30)])
async def test_early_resumption_leaves_the_interval_alone(clock, rejection, delay):
    """When an overload interrupts attempts that make progress, it should neither shrink nor grow the interval."""
    interrupted, blocked = [rejection, OVERLOAD], [pdb_rejection()] * 4
    assert await delays_of_node(clock, [interrupted] * 2 + [blocked] * 2) == [delay, delay, 30, 60]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("factor", [1, 1.5, 2])
@pytest.mark.parametrize("kinds", [[BLOCKED], WITH_INTERVAL + WITH_OWN_DELAY], ids=["pdb", "all"])
def test_random_histories(clock, kinds, factor, seed):
    """When rejections, successes and releases mix, it should grow the interval and call `rng` once per wait for it."""
    rng = random.Random(seed)
    draw = Mock()
    throttle = EvictionThrottle(factor=factor, jitter=0.5, clock=clock, rng=draw)
    interval = 30
    for _ in range(200):
        if rng.random() < 0.15:
            throttle.acquire("n1").succeeded()
            interval = 30
        draw.reset_mock()
        draw.return_value = rng.random()
        refusals = rng.choices(kinds, k=rng.randrange(4))
        delay = delay_after(throttle, refusals)
        if not refusals or any(one in WITH_INTERVAL for one in refusals):
            assert (delay, draw.call_count) == (pytest.approx(interval * (1 + 0.5 * draw.return_value)), 1)
            interval = min(interval * factor, 300)
        else:
            assert draw.call_count == 0
        if rng.random() < 0.3:
            throttle.release("n1")
        clock.advance(throttle.peek("n1").retry_in)
