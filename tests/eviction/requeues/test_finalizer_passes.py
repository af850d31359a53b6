"""When a finalizer that returns `PassResults.requeue` releases its object, for each natural way to write the pass."""

import asyncio
from functools import partial

import pytest

from eviction import (
    Deadline,
    Drainer,
    EvictionThrottle,
    Outcome,
    PassResults,
    Requeue,
    evict,
    evict_node,
    pods_to_evict,
    soonest,
)
from informer.resources import NODES, PODS
from informer.testing import now
from tests.controller.managing import Calls, managing
from tests.eviction.drains.simulation import TOLERATES, Simulation

TIMEOUT = 100
STOPS_AFTER = 8  # `evict_node` checks a terminating pod after 1, 2, 4 and 8 seconds
PATIENCE = 200
NEVER = None


class Programs:
    """Each program makes one pass. The finalizer's object is n0, and so is the node that it drains."""

    def __init__(self, server, manager, wake):
        self.server, self.api, self.node = server, manager.api, "n0"
        self.clock = asyncio.get_running_loop().time
        self.throttle = EvictionThrottle(clock=self.clock)
        self.drainer = Drainer(manager.factory, wake=wake)
        self.deadline = Deadline.since(now(), TIMEOUT, now=now(), clock=self.clock)

    def pods(self):
        return pods_to_evict(self.server.get(PODS, name) for name in self.server.on(self.node))

    def gives_up(self):
        return bool(self.pods()) and self.throttle.timed_out(self.node, self.deadline)

    async def evict_node(self, **options):
        return (await evict_node(self.api, self.node, self.pods(), throttle=self.throttle, **options)).requeue

    async def send_evictions(self, _node):
        results = [await evict(self.api, pod) for pod in self.pods() if not pod.terminating]
        return [result.refusal for result in results if result.outcome is not Outcome.EVICTED]

    async def collect(self, work, *, may_give_up=True):
        results = PassResults(clock=self.clock)
        with results.collect(self.node, deadline=self.deadline) as report:
            report(Requeue.DONE if may_give_up and self.gives_up() else await work())
        results.raise_errors()
        return results.requeue

    async def attempt(self):
        return await self.collect(partial(self.throttle.attempt_async, self.node, self.send_evictions))

    async def attempt_and_poll(self):
        results = PassResults(clock=self.clock)
        with results.collect(self.node, deadline=self.deadline) as report:
            if self.pods() and not self.gives_up():
                report(await self.throttle.attempt_async(self.node, self.send_evictions))
                report(Requeue.after(1))
        return results.requeue

    async def evict_node_without_deadline(self):
        return await self.collect(self.evict_node)

    async def evict_node_with_deadline(self):
        return await self.collect(partial(self.evict_node, deadline=self.deadline))

    async def evict_node_that_never_gives_up(self):
        return await self.collect(partial(self.evict_node, deadline=self.deadline), may_give_up=False)

    async def step(self):
        async def work():
            return (await self.drainer.step(self.node, deadline=self.deadline)).requeue

        return await self.collect(work, may_give_up=False)

    async def clamp_by_hand(self):
        results = PassResults(clock=self.clock)
        with results.collect(self.node) as report:
            report(self.deadline.clamp(Requeue.DONE if self.gives_up() else await self.evict_node()))
        return results.requeue

    async def soonest(self):
        async def work():
            empty = await evict_node(self.api, "n1", [], throttle=self.throttle)
            return soonest(await self.evict_node(), empty.requeue)

        return await self.collect(work)

    async def soonest_with_attempt(self):
        async def work():
            return soonest(await self.evict_node(), self.throttle.attempt("n1", lambda _node: []))

        return await self.collect(work)

    async def nested(self):
        return await self.collect(self.evict_node_without_deadline)

    async def nested_attempt(self):
        async def work():
            inner = PassResults(clock=self.clock)
            inner.add("n1", (await evict_node(self.api, "n1", [], throttle=self.throttle)).requeue)
            inner.add(self.node, await self.throttle.attempt_async(self.node, self.send_evictions))
            return inner.requeue

        return await self.collect(work)

    async def step_for_a_missing_node(self):
        self.node = "missing"
        return await self.step()

    async def clamp_without_results(self):
        requeue = await self.evict_node()
        return Requeue.DONE if self.deadline.expired else self.deadline.clamp(requeue)


# The seconds from the deletion until the finalizer is removed. The DONE of `attempt` does not say that pods have stopped.
RELEASED_AFTER = {
    # program: (empty node, slow node, blocked node)
    Programs.attempt: (TIMEOUT, TIMEOUT, TIMEOUT),
    Programs.attempt_and_poll: (0, STOPS_AFTER, TIMEOUT),
    Programs.evict_node_without_deadline: (0, STOPS_AFTER, TIMEOUT),
    Programs.evict_node_with_deadline: (0, STOPS_AFTER, TIMEOUT),
    Programs.evict_node_that_never_gives_up: (0, STOPS_AFTER, NEVER),
    Programs.step: (0, STOPS_AFTER, TIMEOUT),
    Programs.clamp_by_hand: (0, STOPS_AFTER, TIMEOUT),
    Programs.soonest: (0, STOPS_AFTER, TIMEOUT),
    Programs.soonest_with_attempt: (TIMEOUT, TIMEOUT, TIMEOUT),
    Programs.nested: (0, STOPS_AFTER, TIMEOUT),
    Programs.nested_attempt: (TIMEOUT, TIMEOUT, TIMEOUT),
}
CELLS = [
    pytest.param(program, node, seconds, id=f"{program.__name__}-{node}")
    for program, row in RELEASED_AFTER.items()
    for node, seconds in zip(("empty", "slow", "blocked"), row, strict=True)
]


@pytest.fixture
async def server():
    async with Simulation() as server:
        server.nodes(2)
        yield server


async def seconds_until_release(server, program):
    """Delete n0, and return when its finalizer has finished, or `NEVER`."""
    passes = []

    async def finalize(_node, _context):
        requeue = await program(programs)
        passes.append(server.elapsed - deleted_at)
        return requeue

    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(NODES), Calls())
        controller.finalizer("example.test/drain", finalize)
        await asyncio.sleep(1)
        programs, deleted_at = Programs(server, manager, controller.add), server.elapsed
        server.delete(NODES, "n0")
        await asyncio.sleep(PATIENCE)
    assert len(passes) < PATIENCE, "the finalizer is in a hot loop"
    return NEVER if len(server.objects(NODES)) == 2 else passes[-1]


def assert_released(seconds, expected):
    """Assert that the release was not early, and at most a moment late."""
    if expected is NEVER:
        assert seconds is NEVER
    else:
        assert expected - 0.1 <= seconds <= expected + 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("program", "node", "expected"), CELLS)
async def test_time_of_release(server, program, node, expected):
    """When a finalizer returns the result of its pass, it should end once the node is known to be empty, or time is up."""
    if node != "empty":
        server.pod("n0", stops_after=STOPS_AFTER - 0.05)
    if node == "blocked":
        server.budget("web", 0)
    assert_released(await seconds_until_release(server, program), expected)


@pytest.mark.long
@pytest.mark.parametrize(
    "program",
    [Programs.evict_node_without_deadline, Programs.evict_node_with_deadline, Programs.step, Programs.nested],
    ids=lambda program: program.__name__,
)
async def test_replacement_that_stays_waits_for_the_deadline(server, program):
    """When a replacement that tolerates the cordon stays on the node, it should keep the finalizer until the deadline."""
    server.pod("n0", tolerations=TOLERATES, comes_back=True)
    assert_released(await seconds_until_release(server, program), TIMEOUT)
    assert len(server.evicted) == 1


@pytest.mark.long
async def test_missing_node_waits_for_the_deadline(server):
    """When the Node does not exist, it should keep the finalizer until the deadline, because its pods may still run."""
    assert_released(await seconds_until_release(server, Programs.step_for_a_missing_node), TIMEOUT)


async def test_clamp_still_wakes_a_drained_node_at_the_deadline(server):
    """When a finalizer returns a drained node's clamped requeue itself, it should be called again at the deadline."""
    assert_released(await seconds_until_release(server, Programs.clamp_without_results), TIMEOUT)


async def test_deadline_that_expires_during_the_pass(api):
    """When the deadline expires during a pass, it should ask for another pass at once, unless the node is drained."""
    clock = asyncio.get_running_loop().time
    deadline = Deadline.since(now(), 1, now=now(), clock=clock)
    results = PassResults(floor=10, clock=clock)
    await asyncio.sleep(2)
    drained = await evict_node(api, "n0", [], throttle=EvictionThrottle(clock=clock))
    results.add("n0", drained.requeue, deadline=deadline)
    assert results.requeue == Requeue.DONE
    results.add("n1", Requeue.DONE, deadline=deadline)
    assert (results.requeue, results.source) == (Requeue.NOW, "n1")
