"""The rule for finalizers in docs/eviction.md holds for docs/examples/machines.py in random histories of faults."""

import asyncio
import os
import random

import pytest
from attrs import define

from eviction import Drainer
from informer.resources import NODES, POD_DISRUPTION_BUDGETS, PODS, VOLUME_ATTACHMENTS
from informer.testing import faults, match
from tests.docs.scenes import FAULTS
from tests.eviction.drains.observing import in_seconds
from tests.examples.machines_operator import MACHINES, Clusters, add_machine, names, two_clusters

SEEDS = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "20"))
RECOVERY_SECONDS = 1200  # longer than the controller's longest backoff
POD_GC_SECONDS = 60  # Kubernetes deletes the pods of a missing Node after about this time
RESPONSES = [
    *(fault for fault, _ in FAULTS.values()),
    faults.status_answer(404, "NotFound", 'clusters.example.test "east" not found'),
    faults.status_answer(404, "NotFound", "the server could not find the requested resource"),
    faults.Answer(200, "<html>Log in</html>", content_type="text/html"),
    faults.NoAnswer(),
    faults.Delay(20),
]
# Only the workload cluster sends this. A controller takes it for a deletion, because users' tests simulate one so.
NAMELESS_404 = faults.status_answer(404, "NotFound", "no route")


@define
class History:
    clusters: Clusters
    rng: random.Random

    async def play(self):
        """Delete three Machines during overlapping faults. Return once the faults are over, while pods may still block."""
        clusters, rng = self.clusters, self.rng
        random.seed(rng.random())  # for the jitter of retries
        clusters.workload.budget("protected", 0)
        nodes = clusters.workload.nodes(3)
        for node in nodes:
            add_machine(clusters.management, node)
            self.add_pods(node)
            if rng.random() < 0.5:
                clusters.management.create(NODES, {"metadata": {"name": node}})
        await clusters.restart()
        await asyncio.gather(
            *map(self.delete_machine, nodes),
            *map(self.disturb_node, nodes),
            self.restarts(),
            self.outage(clusters.management),
            self.outage(clusters.workload),
            self.fault(clusters.management, [None], RESPONSES),
            *(
                self.fault(
                    clusters.workload,
                    [None, NODES, PODS, POD_DISRUPTION_BUDGETS, VOLUME_ATTACHMENTS],
                    [*RESPONSES, NAMELESS_404],
                )
                for _ in range(4)
            ),
        )

    def add_pods(self, node):
        for app in self.rng.choices(["web", "protected", "hanging"], k=self.rng.randrange(3)):
            self.clusters.workload.pod(node, app, stops_after=None if app == "hanging" else 10)

    async def pause(self):
        await asyncio.sleep(self.rng.uniform(0, self.rng.choice([10, 200])))

    async def delete_machine(self, name):
        await self.pause()
        self.clusters.management.delete(MACHINES, name)

    async def disturb_node(self, name):
        workload = self.clusters.workload
        fate = self.rng.choice(["stays", "unreachable", "deleted", "replaced"])
        await self.pause()
        if fate == "unreachable":
            workload.report(name, "Unknown")
        if fate in {"deleted", "replaced"}:
            workload.delete(NODES, name)
        if fate == "deleted":
            await asyncio.sleep(POD_GC_SECONDS)
            self.remove_stuck_pods(name)
        if fate == "replaced":
            await asyncio.sleep(self.rng.choice([0, 15]))
            if name not in self.clusters.switched_off:  # otherwise no kubelet is left to register the Node
                workload.create(NODES, {"metadata": {"name": name}})
                workload.pod(name, "protected")

    def remove_stuck_pods(self, node):
        for pod in self.clusters.workload.on(node):
            if not pod.startswith("web"):
                self.clusters.workload.remove(pod)

    async def restarts(self):
        for _ in range(self.rng.randrange(3)):
            await self.pause()
            await self.clusters.restart()

    async def outage(self, server):
        if self.rng.random() < 0.5:
            await self.pause()
            await server.stop()
            await self.pause()
            await server.start()

    async def fault(self, server, resources, responses):
        await self.pause()
        rule = server.faults.add(match(resource=self.rng.choice(resources)), self.rng.choice(responses), times=None)
        await self.pause()
        server.faults.remove(rule)


async def check_history(clusters, seed):
    management, workload = clusters.management, clusters.workload

    async def settle(*, pods_may_block):
        for _ in range(RECOVERY_SECONDS // 30):
            await asyncio.sleep(30)
            assert not clusters.lost_pods, "a machine was switched off undrained"
            occupied = {node for node in names(workload, NODES) if workload.on(node)}
            assert occupied <= names(management, MACHINES), "a Machine was released undrained"
            if names(management, MACHINES) == (occupied if pods_may_block else set()):
                return
        pytest.fail("a Machine stays although nothing blocks its drain")

    history = History(clusters, random.Random(seed))
    await history.play()
    await settle(pods_may_block=True)
    workload.budget("protected", 10)
    for pod in names(workload, PODS):
        if pod.startswith("hanging"):
            workload.remove(pod)
    await settle(pods_may_block=False)
    assert clusters.switched_off == {"n0", "n1", "n2"}
    assert [request for request in management.requests if request.plural == "nodes"] == []


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_machine_is_released_only_and_always_after_its_drain(seed):
    """When pods block or hang, requests fail, the operator restarts and Nodes are deleted or replaced, it should keep a
    Machine while its Node has a pod, and release it once the faults have ended and the Node is empty or gone.
    """
    async with two_clusters() as clusters:
        await check_history(clusters, seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_property_fails_with_a_deadline(seed):
    """When the example passes a deadline, it should switch off an undrained machine in the same histories."""
    deadline = in_seconds(120)

    class DrainerWithDeadline(Drainer):
        async def step(self, node):
            return await super().step(node, deadline=deadline)

    async with two_clusters() as clusters:
        clusters.program["Drainer"] = DrainerWithDeadline
        with pytest.raises(AssertionError, match="switched off undrained"):
            await check_history(clusters, seed)
