"""Blocking informers and drains on a whole control plane, with each kind of client."""

import asyncio
import signal
import subprocess
import sys

import pytest

import eviction.blocking
from informer import SyncError, blocking
from informer.resources import PODS
from informer.testing.eviction import BUDGETS
from tests.blocking.support import eventually, open_client
from tests.docs.pages import blocks
from tests.processes import interruptible, within
from tests.real.clusters import GIVE_UP_SECONDS, wait_until
from tests.real.draining import Pool

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

KINDS = ["connection", "official"]


@pytest.fixture
async def pool(core):
    return Pool(core, await core.namespace())


@pytest.mark.parametrize("kind", KINDS)
async def test_blocking_handler_sees_the_pods_that_a_drain_evicts(pool, kind):
    """When the synchronous `eviction.blocking.drain` evicts pods that a PDB covers, a synchronous informer on the same
    client should call its delete handler for each pod.
    """
    (node,) = await pool.nodes(1)
    await pool.app("web", 2)
    placed = await pool.pods(node)
    await pool.nodes(1)
    await pool.budget("web", 1)
    v1_pod = pytest.importorskip("kubernetes.client").V1Pod

    def work():
        with open_client(kind, pool.cluster.kubeconfig) as client, blocking.InformerFactory(client) as factory:
            pods = factory.informer(
                PODS, namespace=pool.namespace, field_selector=f"spec.nodeName={node}", model=v1_pod
            )
            pods.add_handler(on_delete=lambda pod: deleted.append(f"{pool.namespace}/{pod.metadata.name}"))
            factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
            assert eviction.blocking.drain(client, node, timeout=GIVE_UP_SECONDS).done
            eventually(lambda: len(deleted) == 2)
            eviction.blocking.uncordon(client, node)

    deleted = []
    await asyncio.to_thread(work)
    assert sorted(deleted) == sorted(placed)
    assert not await pool.cordoned(node)


@pytest.mark.parametrize("kind", KINDS)
async def test_forbidden_list_raises_without_a_timeout(core, kind):
    """When the client may not list pods, the blocking `wait_for_sync` should raise SyncError with the 403, even if no
    timeout was given.
    """
    kubeconfig = await core.account()

    def work():
        with open_client(kind, kubeconfig) as client, blocking.InformerFactory(client) as factory:
            factory.informer(PODS).wait_for_sync()

    with pytest.raises(SyncError, match="403 Forbidden"):
        await asyncio.to_thread(work)


async def test_ctrl_c_during_a_drain_uncordons_and_stops_evicting(pool):
    """When Ctrl-C interrupts `drain_or_undo` from docs/scripts.md while a PDB blocks the eviction, the node should be
    uncordoned. No pod should be evicted even if the PDB later allows a disruption.
    """
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    await pool.budget("web", 0)
    placed = await pool.pods(node)
    (text,) = [text for text in blocks("scripts") if "def drain_or_undo(" in text]
    text += f"""
import sys, threading
from kubernetes.config import new_client_from_config

try:
    drain_or_undo(new_client_from_config({str(pool.cluster.kubeconfig)!r}), [{node!r}])
except KeyboardInterrupt:
    print(threading.active_count(), flush=True)
    sys.stdin.read()
"""
    with interruptible():
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = await asyncio.create_subprocess_exec(sys.executable, "-c", text, **pipes)
    async with within(process, GIVE_UP_SECONDS):
        await wait_until(lambda: pool.cordoned(node))
        process.send_signal(signal.SIGINT)
        assert await process.stdout.readline() == b"1\n"
        await pool.allow("web", 1)
        await pool.status(BUDGETS, "web", disruptionsAllowed=1)
        process.stdin.close()
        await process.communicate()
    assert not await pool.cordoned(node)
    assert await pool.pods(node) == placed
