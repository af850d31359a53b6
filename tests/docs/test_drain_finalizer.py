"""What the manual says about finalizers that drain or evict."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from eviction import EvictionThrottle, Requeue
from informer import IncompleteError, InformerFactory, checks
from informer.resources import NODES
from informer.testing import FakeApiServer
from informer.testing.eviction import BUDGETS, PODS
from tests.controller.managing import Calls, managing
from tests.docs.finalizing import FINALIZER, draining_finalizer
from tests.docs.pages import program
from tests.eviction.drains.observing import in_seconds
from tests.eviction.drains.simulation import Simulation
from tests.eviction.evicting import EXPIRED
from tests.examples.machines_operator import MACHINES, add_machine

DEADLINE_SECONDS = 120


@pytest.fixture
async def server():
    async with Simulation() as server:
        server.nodes(1)
        yield server


def add_pod(server, kind):
    """Create a pod that a PDB protects, or one that never terminates and is therefore skipped."""
    if kind == "skipped":
        return server.pod("n0", stops_after=None)
    pod = server.pod("n0")
    server.budget("web", 0)
    return pod


@asynccontextmanager
async def ten_minutes_after_deletion(server, deadline=None, retry_if=""):
    """Delete the node, and yield the last step's result ten minutes later."""
    async with (
        server.api_client() as api,
        draining_finalizer(api, "n0", lambda: deadline, retry_if, skip_wait_for_delete_timeout=1) as steps,
    ):
        server.delete(NODES, "n0")
        await asyncio.sleep(600)
        yield steps[-1]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("kind", ["protected", "skipped"])
async def test_node_stays_until_its_pod_is_gone_without_a_deadline(server, kind):
    """When a finalizer passes no deadline and returns the requeue, it should keep the Node until the pod is gone."""
    pod = add_pod(server, kind)
    async with ten_minutes_after_deletion(server):
        assert len(server.objects(NODES)) == 1
        server.remove(pod)
        await asyncio.sleep(31)
        assert server.objects(NODES) == []


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("kind", ["protected", "skipped"])
async def test_retry_error_keeps_the_node_after_a_deadline(server, kind):
    """When a finalizer raises for a drain that has failed at its deadline, it should keep the Node until the pod is gone."""
    pod = add_pod(server, kind)
    async with ten_minutes_after_deletion(server, in_seconds(DEADLINE_SECONDS), "failed") as progress:
        assert (progress.failed, progress.timed_out) == (True, kind == "protected")
        assert len(server.objects(NODES)) == 1
        server.remove(pod)
        await asyncio.sleep(31)
        assert server.objects(NODES) == []


@pytest.mark.long
@pytest.mark.parametrize(("kind", "retry_if"), [("protected", ""), ("skipped", ""), ("skipped", "timed_out")])
async def test_node_is_deleted_with_its_pod_at_a_deadline(server, kind, retry_if):
    """When a finalizer with a deadline never raises, or tests `timed_out` for a skipped pod, it should release the Node."""
    pod = add_pod(server, kind)
    async with ten_minutes_after_deletion(server, in_seconds(DEADLINE_SECONDS), retry_if):
        assert (server.objects(NODES), server.on("n0")) == ([], [pod])


@pytest.mark.long
@pytest.mark.parametrize("has_node", [False, True])
async def test_retry_error_keeps_a_machine_with_or_without_a_node(has_node):
    """When a finalizer raises for a failed drain after its deadline, it should keep the machine, and cordon nothing."""
    async with FakeApiServer([MACHINES, NODES, PODS, BUDGETS]) as server, server.api_client() as api:
        add_machine(server, "n0")
        nodes = [server.create(NODES, {"metadata": {"name": "n0"}})] if has_node else []
        async with draining_finalizer(api, "default/n0", lambda: EXPIRED, "failed", resource=MACHINES):
            server.delete(MACHINES, "n0")
            await asyncio.sleep(600)
            assert (len(server.objects(MACHINES)), server.objects(NODES)) == (1, nodes)


async def test_list_of_a_pool_overlooks_a_quarantined_node(server):
    """When a pool's only Node is quarantined, a list should be empty unless it passes `require_complete=True`."""
    async with server.api_client() as api, InformerFactory(api) as factory:
        nodes = factory.informer(NODES, checks=[checks.known_bad({"n0"})])
        await nodes.wait_for_sync()
        assert not nodes.lister.list()
        with pytest.raises(IncompleteError):
            nodes.lister.list(require_complete=True)


async def finalize_node(server, clean_up):
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(NODES), Calls()).finalizer(FINALIZER, clean_up)
        await asyncio.sleep(1)
        server.delete(NODES, "n0")
        await asyncio.sleep(20)


@pytest.mark.parametrize("stops_after", [10, None])
async def test_requeue_of_evict_node_waits_for_termination(server, stops_after):
    """When a finalizer returns the requeue of `evict_node`, it should keep the object for as long as the pod runs."""
    server.pod("n0", stops_after=stops_after)
    names = program("throttle", "evict_once")
    names["throttle"], evict_once = EvictionThrottle(clock=asyncio.get_running_loop().time), names["evict_once"]

    async def clean_up(node, _context):
        async with server.api_client() as api:
            return await evict_once(api, node.name, server.objects(PODS))

    await finalize_node(server, clean_up)
    left = 1 if stops_after is None else 0
    assert (len(server.objects(NODES)), len(server.on("n0")), len(server.evicted)) == (left, left, 1)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("result", "stays"), [(None, False), (Requeue.DONE, False), (Requeue.NOW, True), (Requeue.after(1), True)]
)
async def test_only_none_and_done_remove_the_finalizer(server, result, stays):
    """When a cleanup returns any requeue other than `DONE`, it should keep the finalizer, and run again."""
    results = [Requeue.after(60), result]

    async def clean_up(_node, _context):
        return results.pop()

    await finalize_node(server, clean_up)
    assert (bool(server.objects(NODES)), not results) == (stays, stays)
