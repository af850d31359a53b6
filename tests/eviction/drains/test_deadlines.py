"""Every requeue that a step returns before its deadline carries that deadline."""

import asyncio

import pytest

from eviction import EvictionThrottle, Requeue, evict_node
from informer.testing import faults, match

from .observing import drainer_of, in_seconds, times_of
from .simulation import NODES, PODS, TOLERATES
from .test_commands import INTERNAL_ERROR

pytestmark = pytest.mark.coarse_too


async def follow(server, drainer, deadline, **options):
    """Follow a drain's requeues for at most 100 s, and return the time and the result of each step."""
    steps = []
    while server.elapsed < 100:
        progress = await drainer.step("n0", deadline=deadline, **options)
        steps.append((round(server.elapsed, 2), progress))
        if progress.requeue == Requeue.DONE:
            break
        # A controller would be woken once the evicted pod has terminated.
        await asyncio.sleep(min(progress.requeue.delay, 1) if len(steps) == 1 else progress.requeue.delay)
    return steps


@pytest.mark.long
async def test_strict_drain_with_an_attached_volume_times_out_on_time(server, api):
    """When `strict` has failed a node for a volume that stays attached, it should report `timed_out` at the deadline."""
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api, strict=True, volume_timeout=2) as drainer:
        steps = await follow(server, drainer, in_seconds(10))
    assert next(at for at, progress in steps if progress.failed) == 3
    assert [at for at, progress in steps if progress.timed_out] == [10]


@pytest.mark.long
async def test_volume_timeout_of_a_step_ignores_the_deadline(server, api):
    """When `step` gets a `volume_timeout`, it should keep the deadline out of the wait for volumes and of later checks."""
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api, strict=True) as drainer:
        steps = await follow(server, drainer, in_seconds(10), volume_timeout=20)
    failures = [(at, progress.requeue) for at, progress in steps if progress.failed]
    assert failures[0][0] > 20
    assert {requeue for _, requeue in failures} == {Requeue.after(30)}
    assert not any(progress.timed_out for _, progress in steps)
    assert {progress.requeue.deadline_in for _, progress in steps if progress.volumes} == {None}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("obstacle", ["PDB", "unmanaged pod", "terminating pod", "volume", "returning pod", "outage"])
async def test_every_requeue_before_the_deadline_carries_it(server, api, obstacle, strict):
    """When a step requeues a node before its deadline, it should be due by then, and say when that deadline is."""
    pods = {
        "unmanaged pod": {"owner": ""},
        "terminating pod": {"stops_after": None},
        "volume": {"detaches_after": 900},
        "returning pod": {"comes_back": True, "tolerations": TOLERATES},
    }
    server.budget("web", 0 if obstacle == "PDB" else 1)
    server.pod(*server.nodes(1), **pods.get(obstacle, {}))
    if obstacle == "outage":
        server.faults.add(match("get", NODES), INTERNAL_ERROR, times=None)
    async with drainer_of(api, strict=strict, volume_timeout=2) as drainer:
        *earlier, (ended_at, _) = await follow(server, drainer, in_seconds(10))
    assert earlier
    assert ended_at <= 10
    assert [at + progress.requeue.deadline_in for at, progress in earlier] == pytest.approx(
        [10] * len(earlier), abs=0.01
    )


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("volume_timeout", [None, 100])
async def test_interrupted_read_of_an_empty_node_carries_the_deadline(server, api, volume_timeout):
    """When the deadline interrupts the read of an empty node that has changed, it should say so in the requeue."""
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api) as drainer:
        options = {"deadline": in_seconds(10), "volume_timeout": volume_timeout}
        for _ in range(2):
            await drainer.step("n0", **options)
            await asyncio.sleep(1)
        server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        await asyncio.sleep(1)
        server.faults.add(match("get", NODES), faults.NoAnswer())
        progress = await drainer.step("n0", **options)
    assert (progress.requeue, progress.requeue.overdue) == (Requeue.NOW, 0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("seconds", "delay", "deadline_in"), [(10, 1, 9), (1.5, 0.5, 0.5), (0.5, 1, None)])
async def test_requeue_of_a_replaced_node_carries_an_upcoming_deadline(server, api, seconds, delay, deadline_in):
    """When a node is recreated during its drain, it should clamp the requeue unless the deadline has expired."""
    server.pod(*server.nodes(1), stops_after=None)
    async with drainer_of(api) as drainer:
        deadline = in_seconds(seconds)
        await drainer.step("n0", deadline=deadline)
        server.delete(NODES, "n0")
        server.nodes(1)
        await asyncio.sleep(1)
        progress = await drainer.step("n0", deadline=deadline)
    assert "was replaced" in progress.problem
    assert (progress.requeue.delay, progress.requeue.deadline_in) == pytest.approx((delay, deadline_in))


async def test_missing_node_is_not_requeued_at_its_deadline(api):
    """When a node does not exist, it should get no requeue, although it has a deadline."""
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0", deadline=in_seconds(10))).requeue == Requeue.DONE


async def test_every_requeue_of_evict_node_carries_the_deadline(server, api):
    """When `evict_node` finds a node blocked, throttled or evicted, it should return the deadline in its requeue."""
    server.budget("web", 0)
    blocked, free = ([server.get(PODS, server.pod("n0", app))] for app in ("web", "free"))
    throttle = EvictionThrottle()
    for node, pods, delay in [("a", blocked, 10), ("a", blocked, 10), ("b", free, 1)]:
        requeue = (await evict_node(api, node, pods, throttle=throttle, deadline=in_seconds(10))).requeue
        assert (requeue.delay, requeue.deadline_in) == pytest.approx((delay, 10))


@pytest.mark.long
@pytest.mark.parametrize("obstacle", ["volume", "terminating pod"])
async def test_extra_steps_after_the_deadline_do_not_hurry_the_polls(server, api, obstacle):
    """When a node gets a step every three seconds long after its deadline, it should be read only once in 30 s."""
    server.pod(*server.nodes(1), **({"detaches_after": 900} if obstacle == "volume" else {"stops_after": None}))
    server.forbid(PODS, "watch")
    deadline = in_seconds(60)
    async with drainer_of(api) as drainer:
        while server.elapsed < 700:
            await drainer.step("n0", deadline=deadline, volume_timeout=0)
            await asyncio.sleep(3)
    reads = times_of(server, lambda request: request.path.endswith("/nodes/n0"))
    assert sum(400 <= at < 700 for at in reads) == 10
