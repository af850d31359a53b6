"""Blocked pods, slow responses and a busy API server do not keep `evict_node` from evicting the other pods."""

import asyncio
import math
import random
from collections import Counter
from contextlib import suppress

import pytest
from attrs import Factory, define, evolve

from eviction import BudgetIndex, EvictionThrottle, PassResults, PodRef, evict_node
from tests.eviction.budgets.test_budgets import WEBHOOK_DENIAL, budget, pod
from tests.eviction.evicting import EVICTED, OVERLOAD, Response, pdb_rejection, status

INTERVAL = 30
HANG_SECONDS = 10
REJECTIONS = {"web": pdb_rejection(), "denied": WEBHOOK_DENIAL, "failing": status(500), "hanging": status(500)}


@define(eq=False)
class Cluster:
    """An API client with its server. A pod's label `app` selects one of `REJECTIONS`, and other pods are evictable."""

    rng: random.Random
    latency: float = 0.05
    overload_share: float = 0
    seats: float = math.inf
    retry_after: int = 1
    nodes: dict[str, dict[str, PodRef]] = Factory(dict)
    rejections: dict[str, Response] = Factory(REJECTIONS.copy)
    requests: Counter[str] = Factory(Counter)  # by app
    _in_flight: int = 0
    _finished: asyncio.Event = Factory(asyncio.Event)

    def add_node(self, apps: list[str]) -> None:
        node = f"n{len(self.nodes)}"
        pods = [pod(f"{node}-{number:03}", {"app": app}) for number, app in enumerate(apps)]
        self.nodes[node] = {one.name: one for one in pods}

    def evictable(self) -> int:
        return sum(one.labels["app"] not in self.rejections for pods in self.nodes.values() for one in pods.values())

    async def call_api(self, path, method, /, **_) -> Response:
        if method == "GET":
            return Response(200, b"{}")
        name = path.split("/")[6]
        pods = self.nodes[name.partition("-")[0]]
        app = pods[name].labels["app"]
        self.requests[app] += 1
        if self._in_flight >= self.seats or self.rng.random() < self.overload_share:
            return await asyncio.sleep(0.005, evolve(OVERLOAD, headers={"Retry-After": str(self.retry_after)}))
        self._in_flight += 1
        await asyncio.sleep(HANG_SECONDS if app == "hanging" else self.latency * self.rng.uniform(0.5, 1.5))
        self._in_flight -= 1
        if app in self.rejections:
            return self.rejections[app]
        del pods[name]
        if not self.evictable():
            self._finished.set()
        return EVICTED

    async def drain(self, seconds: float, **options) -> None:
        """Run passes until no evictable pod is left, or for this long."""
        async with asyncio.TaskGroup() as tasks:
            passes = tasks.create_task(self._run_passes(**options))
            with suppress(TimeoutError):
                await asyncio.wait_for(self._finished.wait(), seconds)
            passes.cancel()

    async def _run_passes(self, *, with_index=False, shuffle=False, concurrency=5) -> None:
        """Visit the nodes as docs/throttle.md recommends."""
        clock = asyncio.get_running_loop().time
        throttle = EvictionThrottle(INTERVAL, clock=clock)
        index = BudgetIndex(throttle, wake=lambda _: None)
        index.set(budget())
        options = {"throttle": throttle, "budgets": index if with_index else None, "concurrency": concurrency}

        async def visit(node: str, results: PassResults) -> None:
            results.add(node, (await evict_node(self, node, self.nodes[node].values(), **options)).requeue)

        nodes = list(self.nodes)
        while True:
            results = PassResults(floor=1.0, clock=clock)
            if shuffle:
                self.rng.shuffle(nodes)
            async with asyncio.TaskGroup() as tasks:
                for node in nodes:
                    await asyncio.wait([tasks.create_task(visit(node, results))], timeout=1)
            await asyncio.sleep(results.requeue.delay or 0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", range(25))
async def test_every_evictable_pod_is_evicted(seed) -> None:
    """When nodes are blocked or slow and some requests get a 429, it should evict every evictable pod in bounded time,
    with a bounded number of requests.
    """
    rng = random.Random(seed)
    cluster = Cluster(rng, latency=rng.choice([0.02, 0.2, 1]), overload_share=rng.choice([0.02, 0.05, 0.1]))
    for _ in range(rng.randint(1, 4)):
        cluster.add_node(rng.choice([["hanging"], ["failing"], ["web"] * 8, ["denied"] * 3]))
    for _ in range(rng.randint(1, 3)):
        cluster.add_node([*rng.choices(["free", "web", "denied"], [8, 1, 1], k=rng.choice([3, 10, 40])), "free"])
    free = cluster.evictable()
    blocked = sum(map(len, cluster.nodes.values())) - free
    intervals = 5
    await cluster.drain(intervals * INTERVAL, with_index=rng.random() < 0.5)
    assert cluster.evictable() == 0
    assert cluster.requests.pop("free") <= 1.5 * free
    assert cluster.requests.total() <= intervals * blocked


@pytest.mark.long
@pytest.mark.parametrize("app", ["web", "denied", "failing"])
@pytest.mark.parametrize("seed", range(3))
async def test_blocked_pods_do_not_slow_down_their_node_on_a_busy_server(seed, app) -> None:
    """When a fifth of a node's pods are blocked and a fifth of all requests get a 429, it should evict the other pods
    within two intervals.
    """
    cluster = Cluster(random.Random(seed), overload_share=0.2)
    cluster.add_node(cluster.rng.sample(["free", app], counts=[80, 20], k=100))
    await cluster.drain(2 * INTERVAL)
    assert cluster.evictable() == 0
    assert cluster.requests.total() <= 200


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seats", [1, 2, 4])
@pytest.mark.parametrize(("before", "after"), [(4, 0), (3, 3), (4, 2), (9, 0), (7, 4)])
async def test_each_pod_gets_one_of_few_seats(seats, before, after) -> None:
    """When only the first requests of each attempt get a seat, it should evict a pod soon after its PDB allows that."""
    cluster = Cluster(random.Random(0), seats=seats)
    cluster.add_node(["web"] * before + ["db"] + ["web"] * after)
    cluster.rejections["db"] = pdb_rejection("db")
    asyncio.get_running_loop().call_later(200, cluster.rejections.pop, "db")
    await cluster.drain(200 + 2 * INTERVAL * math.ceil((before + 1 + after) / seats))
    assert cluster.evictable() == 0


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("advice", "left"), [({}, 64), ({"concurrency": 1, "shuffle": True}, 0)])
async def test_advice_for_a_server_with_few_seats(seed, advice, left) -> None:
    """When the bursts of blocked nodes would keep renewing the pause, it should evict the free nodes' pods with
    `concurrency=1` and shuffled nodes.
    """
    cluster = Cluster(random.Random(seed), seats=0, retry_after=8)
    for app in ["web"] * 4 + ["free"] * 8:
        cluster.add_node([app] * 8)
    asyncio.get_running_loop().call_later(20, setattr, cluster, "seats", 3)
    await cluster.drain(45, **advice)
    assert cluster.evictable() == left
    assert cluster.requests.total() <= 100
