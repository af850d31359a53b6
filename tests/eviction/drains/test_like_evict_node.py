"""Play the same generated scenes against `drain`, and against a loop of `evict_node` with a `BudgetIndex`."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest
from attrs import frozen

from eviction import BudgetIndex, EvictionThrottle, drain, evict_node, pods_to_evict
from informer import InformerFactory
from informer.testing import faults

from .simulation import BUDGETS, EVICTION, PODS, Simulation

APPS = ("web", "db")
ROUNDS = 4
ROUND_SECONDS = 47
"""Long enough for a probe, and no multiple of the throttle's interval, so that a missed wake-up shows as a delay."""
RETRY_AFTER = 4
SLACK_SECONDS = 2.5
"""The loop leaves a second between two attempts on a node, whereas `drain` does so for each pod."""


async def with_drain(api: Any, nodes: list[str]) -> None:
    await drain(api, nodes, parallel=len(nodes))


async def with_evict_node(api: Any, nodes: list[str]) -> None:
    """Run one worker for each node. Only its requeue and the index wake it, and changes to pods do not."""
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    woken = {node: asyncio.Event() for node in nodes}
    index = BudgetIndex(throttle, wake=lambda node: woken[node].set())

    async def work(node: str) -> None:
        while True:
            woken[node].clear()
            result = await evict_node(api, node, pods_to_evict(by_node[node]), throttle=throttle, budgets=index)
            if result.requeue.delay is None:
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(woken[node].wait(), result.requeue.delay)

    async with InformerFactory(api) as factory:
        index.follow(factory.informer(BUDGETS))
        by_node = factory.informer(PODS).add_index("node", lambda pod: [pod["spec"]["nodeName"]])
        await factory.wait_for_sync()
        await asyncio.gather(*map(work, nodes))


class Scene(Simulation):
    """In each round, one PDB allows a few disruptions, and something else may go wrong at the same moment."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.chance = random.Random(seed)

    def _count(self, app: str, more_unavailable: int) -> None:
        """Leave the status of the PDBs to `allow`."""

    def allow(self, app: str, disruptions: int) -> None:
        self.patch(BUDGETS, app, {"status": {"disruptionsAllowed": disruptions, "desiredHealthy": 99}})

    def running(self, app: str = "") -> list[str]:
        pods = sorted(self.objects(PODS), key=lambda pod: pod["spec"]["nodeName"])
        metas = [pod["metadata"] for pod in pods if pod["spec"]["nodeName"] != "elsewhere"]
        return [meta["name"] for meta in metas if meta["name"].startswith(app) and "deletionTimestamp" not in meta]

    def populate(self) -> list[str]:
        nodes = self.nodes(self.chance.randint(2, 4))
        for app in APPS:
            self.budget(app, 0)
            self.allow(app, 0)
        for node in nodes:
            for app in self.chance.choices(APPS, k=self.chance.randint(1, 4)):
                self.pod(node, app, stops_after=self.chance.choice([0.5, 20]))
            for _ in range(self.chance.choice([0, 0, 7])):
                self.pod(node, "free")
            if self.chance.random() < 0.5:
                self.delete(PODS, self.pod(node, "leaving", stops_after=20))
        return nodes

    def disturb(self, app: str) -> None:
        match self.chance.choice(["nothing", "deleted", "terminating", "overload", "500"]), self.running(app):
            case "deleted", [first, *_]:
                self.remove(first)
            case "terminating", [first, *_]:
                self.delete(PODS, first)
            case "overload", [_, *_]:
                self.evictions.overload(retry_after=RETRY_AFTER)
            case "500", [_, *_]:
                self.faults.add(EVICTION, faults.status_answer(500, "InternalError", "etcd has no leader"))

    async def play_rounds(self) -> None:
        for _ in range(ROUNDS):
            await asyncio.sleep(ROUND_SECONDS / 2)
            for app in APPS:
                self.allow(app, 0)
            await asyncio.sleep(ROUND_SECONDS / 2)
            app = self.chance.choice(APPS)
            self.disturb(app)
            self.allow(app, self.chance.randint(1, 3))
        await asyncio.sleep(ROUND_SECONDS)
        for app in APPS:
            self.allow(app, 100)


@frozen
class Request:
    sent_at: float
    answered_at: float
    is_overload: bool


async def play(seed: int, program: Callable[[Any, list[str]], Awaitable[None]]) -> tuple[list[float], list[Request]]:
    """Return when the pods were evicted, and the eviction requests as the client saw them."""
    requests: list[Request] = []
    async with Scene(seed) as scene, scene.api_client() as api:
        call_api = api.call_api

        async def recording(*args: Any, **kwargs: Any) -> Any:
            if not any(str(one).endswith("/eviction") for one in args[:2]):
                return await call_api(*args, **kwargs)
            sent_at = scene.elapsed
            response = await call_api(*args, **kwargs)
            # An overload is rejected faster than an eviction is processed, so other responses arrive during its pause.
            is_overload = "Retry-After" in getattr(response, "response", response).headers
            await asyncio.sleep(0.01 if is_overload else 0.05)
            requests.append(Request(sent_at, scene.elapsed, is_overload))
            return response

        api.call_api = recording
        nodes = scene.populate()
        scene.disturb("free")
        async with asyncio.timeout(1000):
            await asyncio.gather(program(api, nodes), scene.play_rounds())
        assert scene.running() == []
        return [time for time, _, _ in scene.evicted], requests


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize("seed", range(8))
async def test_evict_node_keeps_up_with_drain(seed: int) -> None:
    """When PDBs open and close, pods disappear and requests fail, it should evict about as soon as `drain` does, and
    neither should start a request during a Retry-After.
    """
    drained_at, drain_requests = await play(seed, with_drain)
    evicted_at, loop_requests = await play(seed, with_evict_node)
    # The loop may be earlier, because it sends the evictions under one PDB concurrently.
    pairs = zip(evicted_at, drained_at, strict=True)
    assert [(actual, expected) for actual, expected in pairs if actual > expected + SLACK_SECONDS] == []
    for requests in (drain_requests, loop_requests):
        for paused_at in (one.answered_at for one in requests if one.is_overload):
            assert [one for one in requests if 0 < round(one.sent_at - paused_at, 3) < RETRY_AFTER] == []
