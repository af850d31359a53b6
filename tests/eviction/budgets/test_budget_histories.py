"""Drains resume promptly through random histories of PDBs that are created, deleted, opened and given other selectors.

The server is the judge: shortly after each step, it must reject a dry-run eviction of every pod that is left.
"""

import asyncio
import random
from contextlib import suppress

import pytest

from eviction import BudgetIndex, EvictionThrottle, Outcome, PassResults, PodRef, RefusalKind, evict, evict_node
from informer import ApiListerWatcher, SharedInformer
from informer.testing import match
from informer.testing.eviction import BUDGETS, PODS, budget

APPS = ["web", "db", "cache"]
PDB_NAMES = ["a", "b", "c", "d"]
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
SETTLE_SECONDS = 5
RETRY_AFTER_SECONDS = 10  # what the server asks for while a PDB's status is older than its spec


class History:
    """Changes the PDBs at random, and updates their status shortly afterwards, as the disruption controller does."""

    def __init__(self, server, rng):
        self.server, self.rng = server, rng
        self.log = []
        self.has_changed_a_spec = False

    async def step(self):
        """Make up to three changes in quick succession, and wait until the drain should have reacted to them."""
        self.has_changed_a_spec = False
        for _ in range(self.rng.choice([1, 1, 2, 3])):
            names = [one["metadata"]["name"] for one in self.server.objects(BUDGETS)]
            unused = [name for name in PDB_NAMES if name not in names]
            changes = [(self.create, name) for name in unused[:1] * 3]
            changes += [(change, name) for name in names for change in (self.delete, self.open, self.reselect)]
            change, name = self.rng.choice(changes)
            await change(name)
            await asyncio.sleep(self.rng.choice([0, 0.1, 0.9]))
        self.log.append("wait")
        await asyncio.sleep(SETTLE_SECONDS + RETRY_AFTER_SECONDS * self.has_changed_a_spec)

    def selector(self):
        apps = self.rng.sample(APPS, self.rng.randint(1, len(APPS)))
        return {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]}

    async def create(self, name):
        pdb = budget(name, {}, allowed=0)
        pdb["spec"]["selector"] = self.selector()
        pdb["status"]["observedGeneration"] = 0
        self.server.create(BUDGETS, pdb)
        await self.observe(name)

    async def reselect(self, name):
        self.server.patch(BUDGETS, name, {"spec": {"selector": self.selector()}})
        await self.observe(name)

    async def observe(self, name):
        self.has_changed_a_spec = True
        await asyncio.sleep(self.rng.choice([0, 0.2]))
        pdb = self.server.get(BUDGETS, name)
        self.server.patch(BUDGETS, name, {"status": {"observedGeneration": pdb["metadata"]["generation"]}})
        self.log.append(f"{name} selects {pdb['spec']['selector']['matchExpressions'][0]['values']}")

    async def open(self, name):
        allowed = self.rng.choice([1, 1, 2])
        self.server.patch(BUDGETS, name, {"status": {"disruptionsAllowed": allowed}})
        self.log.append(f"{name} allows {allowed}")

    async def delete(self, name):
        self.server.delete(BUDGETS, name)
        self.log.append(f"{name} is deleted")


class Drain:
    """Runs a pass over the nodes whenever the index wakes it or a node is due, as the manual's example loops do."""

    def __init__(self, server, api, interval):
        self.server, self.api = server, api
        self.clock = asyncio.get_running_loop().time
        self.throttle = EvictionThrottle(interval, clock=self.clock)
        self.woken = asyncio.Event()
        self.budgets = BudgetIndex(self.throttle, wake=lambda _node: self.woken.set())

    async def run(self, nodes, visit):
        while True:
            self.woken.clear()
            results = PassResults(floor=1.0, clock=self.clock)
            for node in nodes:
                pods = [PodRef.of(pod) for pod in self.server.objects(PODS) if pod["spec"]["nodeName"] == node]
                results.add(node, await visit(self, node, pods))
            if results.requeue.delay is None:
                return
            with suppress(TimeoutError):
                await asyncio.wait_for(self.woken.wait(), results.requeue.delay)

    async def with_evict_node(self, node, pods):
        return (await evict_node(self.api, node, pods, throttle=self.throttle, budgets=self.budgets)).requeue

    async def with_own_client(self, node, pods):
        """Make the calls that an asynchronous client needs in place of `EvictionThrottle.attempt`."""
        mark = self.throttle.mark()
        permit = self.throttle.acquire(node)
        if permit:
            self.budgets.forget(node)
            blocked = []
            with permit:
                for pod in pods:
                    refusal = (await evict(self.api, pod)).refusal
                    if refusal is not None:
                        permit.refused(refusal)
                        if refusal.budget or refusal.kind in {RefusalKind.BUDGET, RefusalKind.SEVERAL_BUDGETS}:
                            blocked.append(pod)
                permit.succeeded()
            for pod in blocked:
                self.budgets.waiting(node, pod, since=mark)
        return permit.requeue


def slow_responses(seconds):
    """Return a fault that delays what the server sends, so that a response or an event can be outdated on arrival."""

    async def fault(exchange, proceed):
        async def later(data, send):
            await asyncio.sleep(seconds)
            await send(data)

        exchange._filters.append(later)
        await proceed()

    return fault


@pytest.mark.long
@pytest.mark.usefixtures("evictions")
@pytest.mark.parametrize("visit", [Drain.with_evict_node, Drain.with_own_client])
@pytest.mark.parametrize("seed", range(40))
async def test_no_evictable_pod_is_left_waiting(server, api, visit, seed):
    """When PDBs change at random during a drain, it should evict every pod within seconds of the PDBs allowing that."""
    rng = random.Random(seed)
    nodes = [f"node-{number}" for number in range(rng.randint(1, 4))]
    for node in nodes:
        for number in range(rng.randint(1, 2)):
            metadata = {"name": f"{node}-{number}", "labels": {"app": rng.choice(APPS)}}
            server.create(PODS, {"metadata": metadata, "spec": {"nodeName": node}, "status": READY})
    server.faults.add(match("watch", BUDGETS), slow_responses(rng.choice([0, 0.2])), times=None)
    server.faults.add(match("create", PODS, subresource="eviction"), slow_responses(rng.choice([0, 0.1])), times=None)
    history = History(server, rng)
    drain = Drain(server, api, interval=rng.choice([30, 3600]))  # a retry after 30 s can hide a missed wake-up

    async with SharedInformer(ApiListerWatcher(api, BUDGETS)) as informer:
        drain.budgets.follow(informer)
        await informer.wait_for_sync(timeout=10)
        for name in PDB_NAMES[: rng.randint(1, 3)]:
            await history.create(name)
        draining = asyncio.create_task(drain.run(nodes, visit))
        try:
            while server.objects(PODS):
                await history.step()
                dry_runs = [await evict(api, pod, dry_run=True) for pod in server.objects(PODS)]
                evictable = [result.pod.name for result in dry_runs if result.outcome is not Outcome.REFUSED]
                assert not evictable, "; ".join(history.log)
            await asyncio.wait_for(draining, SETTLE_SECONDS)
        finally:
            draining.cancel()
            await asyncio.wait([draining])
