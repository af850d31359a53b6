"""`evict_node` while the API server is overloaded."""

import asyncio
from functools import partial

import pytest

from eviction import EvictionThrottle, RefusalKind, evict_node
from tests.eviction.evicting import EVICTED, OVERLOAD, FakeApi, Response, pdb_rejection, pod

PODS = [pod(f"web-{number:02}") for number in range(100)]


def responding(response: Response) -> FakeApi:
    return FakeApi({one.name: partial(asyncio.sleep, 0.1, response) for one in PODS})


@pytest.mark.parametrize(
    ("interval", "code", "headers", "sent", "delay"),
    [
        (30, 429, {"Retry-After": "10"}, 5, 10),
        (30, 503, {"Retry-After": "10"}, 5, 10),
        (30, 429, {}, 5, 1),
        (30, 503, {}, 100, 1),
        (0, 429, {"Retry-After": "10"}, 100, 1),
    ],
)
async def test_no_request_starts_after_the_server_asks_for_a_pause(clock, interval, code, headers, sent, delay) -> None:
    """When the server asks for a pause and the throttle is on, it should finish only the requests in flight."""
    api = responding(Response(code, b"try again later", headers))
    result = await evict_node(api, "n1", PODS, throttle=EvictionThrottle(interval, clock=clock))
    assert (len(api.evictions), result.requeue.delay) == (sent, delay)
    assert [refusal.kind for refusal in result.blocked.values()] == [RefusalKind.OVERLOADED] * 100


async def test_overload_stops_a_concurrent_attempt_on_another_node(throttle) -> None:
    """When one node's eviction meets an overload, it should stop other nodes before its own attempt has ended."""
    api = responding(EVICTED)
    api.answers |= {"a": partial(asyncio.sleep, 0.15, OVERLOAD), "slow": partial(asyncio.sleep, 5, EVICTED)}
    first = asyncio.create_task(evict_node(api, "n1", [pod("a"), pod("slow")], throttle=throttle))
    second = await evict_node(api, "n2", PODS, throttle=throttle)
    assert len(second.blocked) == 90
    assert throttle.peek("n1").reason == "in flight"
    await first


async def test_pods_take_turns_during_recurring_overloads(throttle, clock) -> None:
    """When an overload cuts every attempt short, it should still try each pod in turn."""
    api = responding(OVERLOAD)
    for _ in range(4):
        await evict_node(api, "n1", PODS[:20], throttle=throttle)
        clock.advance(1)
    assert [api.count(one.name) for one in PODS[:20]] == [1] * 20


async def test_first_requests_start_together(throttle) -> None:
    """When a mock client reports an overload instantly, it should get as many requests as a real server would."""
    api = FakeApi({PODS[0].name: OVERLOAD})
    await evict_node(api, "n1", PODS, throttle=throttle)
    assert len(api.evictions) == 5


@pytest.mark.parametrize(("elapsed", "left"), [(0.75, 0.25), (5, 0)])
async def test_postponed_pods_do_not_restart_the_pause(throttle, clock, elapsed, left) -> None:
    """When a node that another node's overload stopped ends its attempt later, it should not extend the pause."""

    async def slow() -> Response:
        await asyncio.sleep(0.3)
        clock.advance(elapsed)
        return EVICTED

    api = responding(EVICTED)
    api.answers |= {"a": partial(asyncio.sleep, 0.05, OVERLOAD), "slow": slow}
    _, stopped = await asyncio.gather(
        evict_node(api, "n1", [pod("a")], throttle=throttle),
        evict_node(api, "n2", [pod("slow"), *PODS], throttle=throttle),
    )
    assert stopped.requeue.delay == left
    clock.advance(left)
    assert throttle.peek("n3") is None


@pytest.mark.parametrize(
    ("rejection", "delays"),
    [
        (pdb_rejection(), [1, 1, 30, 30]),
        (pdb_rejection(cause="is still being processed", retryAfterSeconds=10), [10] * 4),
    ],
)
async def test_early_retries_end_when_nothing_new_is_learned(throttle, clock, rejection, delays) -> None:
    """When pauses interrupt the attempts on blocked pods, it should resume early only until each has been rejected,
    and never before the server's Retry-After.
    """
    for delay in delays:
        respond = iter([rejection, rejection, OVERLOAD]).__next__
        api = FakeApi({one.name: respond for one in PODS})
        result = await evict_node(api, "n1", PODS[:4], throttle=throttle, concurrency=1)
        assert result.requeue.delay == delay
        clock.advance(delay)


async def test_pod_that_always_meets_an_overload_starves_no_other(throttle, clock) -> None:
    """When a new pod always gets a 429, it should soon retry a pod that a PDB had blocked for a long time."""
    for _ in range(100):
        await evict_node(FakeApi({"b": pdb_rejection()}), "n1", [pod("b")], throttle=throttle)
        clock.advance(30)
    api = FakeApi({"a": OVERLOAD})
    for _ in range(12):
        await evict_node(api, "n1", [pod("a"), pod("b")], throttle=throttle, concurrency=1)
        clock.advance(1)
    assert api.count("b") == 1


async def test_early_retries_do_not_grow_the_interval(clock) -> None:
    """When pauses split one round of evictions into many attempts, it should count them once for the backoff."""
    throttle = EvictionThrottle(30, factor=2, clock=clock)
    for responses, delay in [*[([pdb_rejection(), OVERLOAD], 1)] * 4, ([pdb_rejection()] * 6, 30)]:
        api = FakeApi(dict.fromkeys([one.name for one in PODS], iter(responses).__next__))
        result = await evict_node(api, "n1", PODS[:6], throttle=throttle, concurrency=1)
        assert result.requeue.delay == delay
        clock.advance(delay)
