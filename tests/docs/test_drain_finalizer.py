"""The warning in docs/eviction.md about a finalizer that returns `progress.requeue`."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from eviction import Deadline
from informer import Resource
from informer.resources import NODES
from informer.testing import FakeApiServer
from informer.testing.eviction import BUDGETS, PODS
from tests.docs.finalizing import GUARD, draining_finalizer
from tests.eviction.drains.observing import in_seconds
from tests.eviction.drains.simulation import Simulation

DEADLINE_SECONDS = 120
MACHINES = Resource("example.test", "v1", "machines", kind="Machine")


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
async def past_the_deadline(server, guard):
    """Delete the node, and yield the last step's result ten minutes later."""
    deadline = in_seconds(DEADLINE_SECONDS)
    async with (
        server.api_client() as api,
        draining_finalizer(api, "n0", lambda: deadline, guard, skip_wait_for_delete_timeout=1) as steps,
    ):
        server.delete(NODES, "n0")
        await asyncio.sleep(600)
        yield steps[-1]


@pytest.mark.parametrize("kind", ["protected", "skipped"])
async def test_guard_keeps_the_node_until_its_pod_is_gone(server, kind):
    """When a strict drain has failed at its deadline, the guard should keep the Node until someone removes the pod."""
    pod = add_pod(server, kind)
    async with past_the_deadline(server, GUARD) as progress:
        assert (progress.failed, progress.timed_out) == (True, kind == "protected")
        assert len(server.objects(NODES)) == 1
        server.remove(pod)
        await asyncio.sleep(31)
        assert server.objects(NODES) == []


@pytest.mark.parametrize(
    ("kind", "guard"),
    [("protected", ""), ("skipped", ""), ("skipped", GUARD.replace("failed", "timed_out"))],
    ids=["protected", "skipped", "skipped, with timed_out"],
)
async def test_node_is_deleted_with_its_pod_without_the_guard(server, kind, guard):
    """When the finalizer lacks the guard, or tests `timed_out` for a skipped pod, the Node should be deleted."""
    pod = add_pod(server, kind)
    async with past_the_deadline(server, guard):
        assert (server.objects(NODES), server.on("n0")) == ([], [pod])


@pytest.mark.parametrize("has_node", [False, True], ids=["never joined", "deleted"])
async def test_guard_releases_a_machine_without_a_node(has_node):
    """When a machine is deleted after its deadline, the guard should keep it only while its undrained Node exists, and
    that Node should not be cordoned.
    """
    async with FakeApiServer([MACHINES, NODES, PODS, BUDGETS]) as server, server.api_client() as api:
        server.create(MACHINES, {"metadata": {"name": "n0", "namespace": "pool"}})
        if has_node:
            node = server.create(NODES, {"metadata": {"name": "n0"}})
        async with draining_finalizer(api, "pool/n0", lambda: Deadline(0), resource=MACHINES):
            server.delete(MACHINES, "n0", namespace="pool")
            if has_node:
                await asyncio.sleep(600)
                assert (len(server.objects(MACHINES)), server.objects(NODES)) == (1, [node])
                server.delete(NODES, "n0")
            await asyncio.sleep(31)
            assert server.objects(MACHINES) == []
