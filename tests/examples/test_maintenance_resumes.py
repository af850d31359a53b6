"""docs/examples/maintenance.py, when a blocked pod or its PDB changes."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from informer.resources import NODES, PODS, VOLUME_ATTACHMENTS
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, FakeEvictions, budget
from tests.docs.test_programs import pod
from tests.docs.test_slow_nodes import manager
from tests.examples.programs import drained_condition, example, running, use_virtual_clocks

READY = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}
UNREADY = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
FINISHED = {"status": {"phase": "Succeeded"}}
RELABELLED = {"metadata": {"labels": {"app": "standby"}}}


@pytest.fixture
async def server():
    async with FakeApiServer([NODES, PODS, BUDGETS, VOLUME_ATTACHMENTS]) as server:
        server.create(PODS, pod("a", "node-1") | READY)
        yield server


def protect(server, name="web", allowed=0):
    server.create(BUDGETS, budget(name, {"app": "web"}, namespace="shop", allowed=allowed))


@asynccontextmanager
async def evicting(server, drain_timeout="1h"):
    """Run the operator for node-1, and yield a task that ends once the node is reported as drained."""
    program = example("maintenance")
    use_virtual_clocks(vars(program))
    server.add_resource(program.MAINTENANCES)
    server.create(NODES, {"metadata": {"name": "node-1", "labels": {"pool": "a"}}})
    spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": drain_timeout}
    server.create(program.MAINTENANCES, {"metadata": {"name": "a"}, "spec": spec})

    async def drained():
        while drained_condition(server.get(NODES, "node-1")).get("status") != "True":  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.1)

    async with server.api_client() as api, running(program.run(manager(api))), asyncio.TaskGroup() as tasks:
        task = tasks.create_task(drained())
        yield task
        task.cancel()


def attempts(server):
    return [request.name for request in server.requests if request.subresource == "eviction"]


@pytest.mark.long
async def test_evictions_resume_as_soon_as_the_pdb_allows(server):
    """When a PDB starts to allow a disruption between two eviction retries, it should finish within two seconds."""
    evictions = FakeEvictions(server)
    protect(server)
    async with evicting(server) as task:
        await asyncio.sleep(65)
        assert evictions.evicted == []
        server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}}, namespace="shop")
        await asyncio.wait_for(task, 2)
    assert evictions.evicted == ["shop/a"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("change", "pdbs"),
    [(RELABELLED, 1), (RELABELLED, 2), (FINISHED, 1), (FINISHED, 2), (UNREADY, 1)],
    ids=["relabelled", "relabelled under two", "finished", "finished under two", "unready"],
)
@pytest.mark.parametrize("after", [6, 65])
async def test_pod_that_loses_its_protection_is_evicted_promptly(server, change, pdbs, after):
    """When a change of a blocked pod ends its PDBs' protection, the program should evict it within two seconds."""
    evictions = FakeEvictions(server)
    for number in range(pdbs):
        protect(server, f"web-{number}")
    async with evicting(server) as task:
        await asyncio.sleep(after)
        assert evictions.evicted == []
        server.patch(PODS, "a", change, namespace="shop")
        await asyncio.wait_for(task, 2)
    assert evictions.evicted == ["shop/a"]


@pytest.mark.long
async def test_change_during_an_attempt_is_not_missed(server):
    """When a pod is relabelled while its rejection is still in flight, the program should retry promptly afterwards."""
    evictions = FakeEvictions(server)
    protect(server)
    server.faults.add(match(subresource="eviction"), faults.Drip(200, chunk=100))
    async with evicting(server) as task:
        await server.wait_until(lambda: any(request.status == 429 for request in server.requests))
        server.patch(PODS, "a", RELABELLED, namespace="shop")
        await asyncio.wait_for(task, 5)
    assert evictions.evicted == ["shop/a"]


@pytest.mark.long
async def test_unrelated_changes_cause_no_extra_evictions(server):
    """When a webhook blocks a pod, neither changes of an unrelated label nor the termination of an evicted neighbour
    should shorten the node's delay.
    """
    FakeEvictions(server).deny("not now", code=429, when=lambda pod: pod["metadata"]["name"] == "a")
    protect(server, allowed=2)
    server.create(PODS, pod("b", "node-1") | READY)
    server.patch(PODS, "b", {"metadata": {"finalizers": ["example.test/slow"]}}, namespace="shop")
    async with evicting(server):
        for tick in range(149):
            await asyncio.sleep(2)
            for name in "ab":
                server.patch(PODS, name, {"metadata": {"labels": {"tick": str(tick)}}}, namespace="shop")
    assert sorted(attempts(server)) == ["a"] * 10 + ["b"]


@pytest.mark.long
async def test_lagging_cache_causes_no_second_eviction(server):
    """When a StatefulSet has replaced an evicted pod that is still in the cache, the program should not evict that name
    again, because the request would use up the disruption that the next pod needs.
    """
    evictions = FakeEvictions(server)
    protect(server, allowed=1)
    for name in "bc":
        server.create(PODS, pod(name, "node-1", "StatefulSet") | READY)
    server.faults.add(match("watch", PODS), faults.DropEvents(), times=None)
    async with evicting(server) as task:
        for name in "ab":
            await asyncio.sleep(5)
            assert evictions.evicted[-1] == f"shop/{name}"
            server.create(PODS, pod(name, "node-2", "StatefulSet") | READY)
            server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1, "disruptedPods": None}}, namespace="shop")
        await asyncio.wait([task], timeout=2)
        assert attempts(server) == ["a", "b", "c"]
        await asyncio.wait_for(task, 5)  # the Drainer polls once the watch has not shown an eviction for 5 s


@pytest.mark.long
async def test_pod_that_another_client_has_replaced_is_tried_once(server):
    """When a pod in a lagging cache turns out to have been replaced, the program should not try that pod again while it
    retries a blocked neighbour.
    """
    evictions = FakeEvictions(server)
    evictions.deny("not now", code=429)
    server.create(PODS, pod("b", "node-1", "StatefulSet") | READY)
    server.faults.add(match("watch", PODS), faults.DropEvents(), times=None)
    async with evicting(server):
        await asyncio.sleep(5)
        server.delete(PODS, "b", namespace="shop")
        server.create(PODS, pod("b", "node-2", "StatefulSet") | READY)
        evictions.allow()
        evictions.deny("not now", code=429, when=lambda pod: pod["metadata"]["name"] == "a")
        await asyncio.sleep(100)
    assert [request.status for request in server.requests if request.name == "b"] == [429, 409]


@pytest.mark.long
async def test_node_that_timed_out_on_a_volume_is_not_read_in_every_pass(server):
    """When a volume is still attached after the timeout, it should check the node only every 30 seconds, and report it
    as drained once the volume has detached.
    """
    FakeEvictions(server)
    async with evicting(server, "20s") as task:
        volume = {"name": "kubernetes.io/csi/disks.example.test^data", "devicePath": ""}
        server.patch(NODES, "node-1", {"status": {"volumesAttached": [volume]}})
        await asyncio.sleep(30)
        assert drained_condition(server.get(NODES, "node-1"))["reason"] == "TimedOut"
        earlier = len(server.requests)
        await asyncio.sleep(90)
        lists = [request for request in server.requests[earlier:] if request.path.endswith("/volumeattachments")]
        assert len(lists) <= 3
        server.patch(NODES, "node-1", {"status": {"volumesAttached": None}})
        await asyncio.wait_for(task, 35)


@pytest.mark.long
async def test_unmanaged_pod_blocks_the_drain(server):
    """When a node has a pod without a controller, it should name the pod in the node's condition, and evict nothing."""
    server.patch(PODS, "a", {"metadata": {"ownerReferences": None}}, namespace="shop")
    async with evicting(server):
        await asyncio.sleep(5)
    condition = drained_condition(server.get(NODES, "node-1"))
    assert (condition["reason"], attempts(server)) == ("DrainBlocked", [])
    assert "shop/a" in condition["message"]
