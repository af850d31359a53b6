"""Whole drains on the virtual clock, with slow answers, errors, refusals, deadlines, and a watch of budgets that may be dead.

Nothing wakes the operator but what a pass returns and what the index calls: a wake-up that gets lost stays lost.
"""

import asyncio
from collections.abc import Hashable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import pytest
from attrs import define, field, frozen
from hypothesis import event, example, given, settings
from hypothesis import strategies as st

from eviction import BudgetIndex, Deadline, EvictionThrottle, PassResults, PodRef, evict_node
from informer.testing import run
from tests.eviction.evicting import EVICTED, OVERLOAD, FakeApi, Response, pdb_rejection

START = datetime(2026, 1, 1, tzinfo=UTC)
INTERVAL, FLOOR, END = 30.0, 2.0, 900.0
APPS = ("cache", "db", "web")


@frozen
class Node:
    """A node to drain: the apps of its pods, and how long it may take."""

    apps: list[str]
    limit: float | None


@frozen
class Scenario:
    """What the rest of the world does."""

    nodes: list[Node]
    room_at: dict[str, float]  # when the budget of each app begins to allow disruptions
    updates: list[float]  # when the watch repeats what all budgets say
    watch_dies_at: float
    latency: float
    trouble: list[str]  # of the first requests
    failing_passes: set[int]  # in which the pods of the first node cannot be listed


@define
class Operator:
    """Runs passes over all nodes, one node after the other, whenever it is due or woken."""

    scene: Scenario
    began: float = field(init=False)
    evicted: dict[str, float] = field(factory=dict)
    passes: list[tuple[float, float]] = field(factory=list)  # beginning and end
    noticed: dict[int, float] = field(factory=dict)  # the pass that saw a node's deadline expired
    woken: asyncio.Event = field(factory=asyncio.Event)
    sent: list[tuple[int, float]] = field(factory=list)  # the node and time of each request

    def now(self) -> float:
        return asyncio.get_running_loop().time() - self.began

    async def answer(self, pod: str) -> Response:
        self.sent.append((int(pod.split("-")[1]), self.now()))
        trouble = [*self.scene.trouble, ""][min(len(self.sent) - 1, len(self.scene.trouble))]
        await asyncio.sleep(self.scene.latency)
        if trouble == "reset":
            raise ConnectionResetError
        if trouble == "overload":
            return OVERLOAD
        app = pod.partition("-")[0]
        if self.now() < self.scene.room_at[app]:
            return pdb_rejection(app)
        self.evicted[pod] = self.now()
        return EVICTED

    def refs(self, number: int) -> list[PodRef]:
        made = []
        for index, app in enumerate(self.scene.nodes[number].apps):
            name = f"{app}-{number}-{index}"
            facts: dict[str, Any] = {"labels": {"app": app}, "phase": "Running", "ready": True}
            made.append(PodRef(name=name, namespace="default", uid=name, **facts))
        return [pod for pod in made if pod.name not in self.evicted]

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        self.began = loop.time()
        throttle = EvictionThrottle(INTERVAL, clock=loop.time)
        index = BudgetIndex(throttle, wake=self.wake)
        api = FakeApi(
            {pod.name: self.answering(pod.name) for n in range(len(self.scene.nodes)) for pod in self.refs(n)}
        )
        limits = [Deadline.since(START, node.limit, now=START, clock=loop.time) for node in self.scene.nodes]
        async with asyncio.TaskGroup() as tasks:
            watch = tasks.create_task(self.watch(index))
            with suppress(TimeoutError):
                async with asyncio.timeout(END):
                    while True:
                        self.woken.clear()
                        delay = await self.one_pass(api, throttle, index, limits)
                        with suppress(TimeoutError):
                            async with asyncio.timeout(delay):
                                await self.woken.wait()
            watch.cancel()

    def answering(self, pod: str) -> Any:
        return lambda: self.answer(pod)

    def wake(self, _node: Hashable) -> None:
        self.woken.set()

    async def one_pass(
        self, api: FakeApi, throttle: EvictionThrottle, index: BudgetIndex, limits: list[Deadline]
    ) -> float | None:
        began = self.now()
        results = PassResults(floor=FLOOR, clock=asyncio.get_running_loop().time)
        for number, deadline in enumerate(limits):
            with results.collect(number, deadline=deadline) as report:
                if deadline.expired:
                    self.noticed.setdefault(number, began)
                    continue
                if number == 0 and len(self.passes) in self.scene.failing_passes:
                    raise LookupError("the pods cannot be listed")
                pods = self.refs(number)
                result = await evict_node(api, number, pods, throttle=throttle, deadline=deadline, budgets=index)
                report(result.requeue)
        self.passes.append((began, self.now()))
        return results.requeue.delay

    async def watch(self, index: BudgetIndex) -> None:
        for at in sorted({0.0, *self.scene.room_at.values(), *self.scene.updates}):
            await asyncio.sleep(at - self.now())
            if at >= self.scene.watch_dies_at:
                return
            for app, room_at in self.scene.room_at.items():
                spec = {"selector": {"matchLabels": {"app": app}}}
                status = {"disruptionsAllowed": 100 if at >= room_at else 0}
                index.set({"metadata": {"name": app, "namespace": "default"}, "spec": spec, "status": status})


SECONDS = st.integers(0, 1200).map(lambda quarters: quarters / 4)
SCENARIOS = st.builds(
    Scenario,
    nodes=st.lists(
        st.builds(Node, apps=st.lists(st.sampled_from(APPS), min_size=1, max_size=8), limit=st.none() | SECONDS.map(lambda limit: limit + 1)),
        min_size=1,
        max_size=4,
    ),
    room_at=st.fixed_dictionaries(dict.fromkeys(APPS, SECONDS)),
    updates=st.lists(SECONDS, max_size=5),
    watch_dies_at=st.one_of(SECONDS, st.just(END)),
    latency=st.sampled_from([0.0, 0.3, 4.0, 11.0]),
    trouble=st.lists(st.sampled_from(["", "reset", "overload"]), max_size=6),
    failing_passes=st.sets(st.integers(0, 5), max_size=3),
)  # fmt: skip


# The watch repeats at 20 s that there is no room, and dies. The attempt at 30 s believes it, but must not wait until 60 s.
WATCH_DIES_AFTER_UPDATE = Scenario([Node(["db"], None)], dict.fromkeys(APPS, 24.0), [20.0], 21.0, 0.0, [], set())
# The first node leaves the probe of `cache` to the second, and is refused for `web`. That probe's success must release it.
OTHERS_PROBE = Scenario(
    [Node(["cache", "web"], None), Node(["cache"], None)],
    {"cache": 0.25, "db": 0, "web": 30.25},
    [],
    0.25,
    0.0,
    [],
    set(),
)


@pytest.mark.long
@settings(max_examples=150)
@given(SCENARIOS)
@example(WATCH_DIES_AFTER_UPDATE)
@example(OTHERS_PROBE)
def test_random_faults_never_stall_a_drain_or_make_it_miss_its_timeout(scene: Scenario) -> None:
    """When an operator drains nodes under random API errors and latency, no drain should get stuck: each pod should be
    evicted after its PDB allows it, or the drain should stop at its timeout.
    """

    async def drain() -> Operator:
        operator = Operator(scene)
        await operator.run()
        return operator

    operator = run(drain())
    event(f"{min(len(operator.passes), 40) // 10 * 10} passes or more")
    longest = max(end - began for began, end in operator.passes)
    pauses = INTERVAL * (len(scene.trouble) - scene.trouble.count(""))
    for number, node in enumerate(scene.nodes):
        names = [f"{app}-{number}-{index}" for index, app in enumerate(node.apps)]
        if node.limit is not None and any(operator.evicted.get(name, END) > node.limit for name in names):
            under_way = [end for began, end in operator.passes if began < node.limit < end]
            assert operator.noticed[number] - max([node.limit, *under_way]) < 0.001
        if node.limit is not None:
            assert all(at < node.limit + 0.001 for sender, at in operator.sent if sender == number)
        for name, app in zip(names, node.apps, strict=True):
            room_at = scene.room_at[app]
            due = room_at + INTERVAL + FLOOR + 2 * longest + pauses
            if number == 0:
                due += INTERVAL * len(scene.failing_passes)
            if node.limit is None or node.limit > due:
                assert operator.evicted[name] <= due
