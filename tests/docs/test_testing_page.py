"""The substitutes for a kubelet that docs/testing.md recommends, and its test of blocking code."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from eviction import DrainError, drain
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer
from informer.testing.eviction import FakeEvictions
from tests.docs.pages import program


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    """A server with one node, whose only pod has a finalizer."""
    async with FakeApiServer([NODES, PODS]) as server:
        FakeEvictions(server)
        server.create(NODES, {"metadata": {"name": "node-1"}})
        metadata = {"name": "db", "finalizers": ["example.test/kubelet"]}
        server.create(PODS, {"metadata": metadata, "spec": {"nodeName": "node-1"}})
        yield server


async def test_pod_with_a_finalizer_delays_the_drain(server: FakeApiServer) -> None:
    """When an evicted pod on the fake API server has a finalizer, the pod should stay Terminating and `drain` should
    wait until the finalizer is removed.
    """
    async with server.api_client() as api:
        draining = asyncio.create_task(drain(api, "node-1", force=True))
        await asyncio.sleep(60)
        assert "deletionTimestamp" in server.get(PODS, "db")["metadata"]
        assert not draining.done()
        server.patch(PODS, "db", {"metadata": {"finalizers": None}})
        assert (await draining).done


@pytest.mark.long
async def test_pod_on_an_unreachable_node_is_unconfirmed(server: FakeApiServer) -> None:
    """When an evicted pod stays Terminating on an unreachable node (Ready=Unknown), `drain` should fail and list the
    pod in `unconfirmed`, because no kubelet can confirm that it stopped.
    """
    server.patch(NODES, "node-1", {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})
    async with server.api_client() as api:
        with pytest.raises(DrainError) as raised:
            await drain(api, "node-1", force=True, timeout=600)
    assert raised.value.result.nodes["node-1"].unconfirmed == ("default/db",)


@pytest.mark.long
def test_documented_blocking_test_passes() -> None:
    """When the synchronous example test in docs/testing.md runs with the official Kubernetes client, it should pass."""
    pytest.importorskip("kubernetes")
    with FakeApiServer() as server:
        program("testing", "test_a_pod_starts")["test_a_pod_starts"](server)
