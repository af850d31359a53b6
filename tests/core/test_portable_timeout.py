"""Timeouts that expire while a cancelled task cleans up. Before Python 3.11.3, asyncio takes them for a cancellation."""

import asyncio

import pytest
from kubernetes_asyncio.client import CoreV1Api

from eviction import Deadline, EvictionThrottle, PodRef, RefusalKind, evict, evict_node, uncordon
from informer import ApiError, ApiListerWatcher, ListOptions, SharedInformer, SyncError, connect, wait_for_deletion
from informer.controller import LeaderElector, NotLeaderError
from informer.resources import NODES, PODS
from informer.testing import FakeApiServer, faults, match
from tests.controller.operating import LEASES

POD = {"metadata": {"name": "web", "namespace": "shop", "uid": "1"}}


@pytest.fixture
async def server():
    async with FakeApiServer([NODES, PODS, LEASES]) as made:
        made.create(PODS, POD)
        yield made


@pytest.fixture
async def api(server):
    async with server.api_client() as made:
        yield made


def stop_responding(server):
    server.faults.add(match(), faults.NoAnswer(), times=None)


async def after_cancellation(cleanup, *, cancel_again_in=None):
    """Await `cleanup` in a task that has been cancelled, and return its result or its exception."""

    async def work():
        await asyncio.sleep(0.25)  # aiohttp rounds its own timeouts up to whole seconds, so ours now expire first
        task = asyncio.current_task()
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(1)
        if cancel_again_in is not None:
            asyncio.get_running_loop().call_later(cancel_again_in, task.cancel)
        return await cleanup

    (outcome,) = await asyncio.gather(work(), return_exceptions=True)
    return outcome


async def test_uncordon_raises_its_api_error(server, api):
    """When a cancelled task undoes a cordon and gets no response, it should get an ApiError, so that it can continue
    with the next node.
    """
    stop_responding(server)
    error = await after_cancellation(uncordon(api, "node"))
    assert isinstance(error, ApiError)
    assert error.reason == "Timeout"


async def test_own_request_raises_its_timeout(server, tmp_path):
    """When a cancelled task's own request through a client from `connect` times out, it should get a TimeoutError."""
    async with connect(kubeconfig=server.kubeconfig(tmp_path / "kubeconfig")) as api:
        stop_responding(server)
        deleting = CoreV1Api(api).delete_namespaced_pod("web", "shop", _request_timeout=10)
        assert isinstance(await after_cancellation(deleting), TimeoutError)


@pytest.mark.parametrize(
    ("fault", "status"),
    [
        (faults.NoAnswer(), 0),
        (faults.Script(b"{", faults.End.STALL), 0),
        (faults.Script(b"{", faults.End.STALL, status=503), 503),
        (faults.status_answer(404, "NotFound", "the server could not find the requested resource"), 404),
    ],
    ids=["no response", "stalled list", "stalled error", "stalled discovery"],
)
async def test_list_raises_its_own_error(server, api, fault, status):
    """When any step of a cancelled task's list times out, it should get the error of the list, or of its wait."""
    server.faults.add(match("list"), fault, times=None)
    stop_responding(server)
    error = await after_cancellation(ApiListerWatcher(api, PODS).list(ListOptions()))
    assert isinstance(error, ApiError)
    assert error.status == status
    waiting = wait_for_deletion(api, PODS, "web", namespace="shop", timeout=0)
    assert isinstance(await after_cancellation(waiting), SyncError)


async def test_evict_returns_its_refusal(server, api):
    """When a cancelled task evicts a pod and gets no response, it should get a transient refusal."""
    stop_responding(server)
    result = await after_cancellation(evict(api, PodRef.of(POD)))
    assert result.refusal.kind is RefusalKind.TRANSIENT


async def test_evict_node_returns_at_its_deadline(server, api):
    """When a cancelled task evicts a node's pods and its deadline passes, it should get the results."""
    stop_responding(server)
    clock = asyncio.get_running_loop().time
    evicting = evict_node(api, "node", [POD], throttle=EvictionThrottle(), deadline=Deadline(5, clock(), clock))
    (result,) = (await after_cancellation(evicting)).results
    assert result.refusal.kind is RefusalKind.TRANSIENT


@pytest.mark.parametrize("of_handler", [False, True])
async def test_wait_for_sync_raises_its_sync_error(server, api, of_handler):
    """When a cancelled task waits in vain for an informer or a handler to sync, it should get a SyncError."""
    stop_responding(server)
    async with SharedInformer(ApiListerWatcher(api, PODS)) as pods:
        syncing = pods.add_handler(on_add=print) if of_handler else pods
        assert isinstance(await after_cancellation(syncing.wait_for_sync(timeout=5)), SyncError)


async def test_wait_for_deletion_raises_its_timeout(api):
    """When a cancelled task waits in vain for a deletion, it should get a TimeoutError."""
    error = await after_cancellation(wait_for_deletion(api, PODS, "web", namespace="shop", timeout=5))
    assert isinstance(error, TimeoutError)


@pytest.mark.parametrize(
    "wait",
    [
        lambda pods: pods.wait_until("shop/web", lambda pod: pod is None, timeout=5),
        lambda pods: pods.wait_for_version("999999", timeout=5),
    ],
    ids=["wait_until", "wait_for_version"],
)
async def test_wait_for_the_cache_raises_its_timeout(api, wait):
    """When a cancelled task waits in vain for a change in a cache, it should get a TimeoutError."""
    async with SharedInformer(ApiListerWatcher(api, PODS)) as pods:
        assert isinstance(await after_cancellation(wait(pods)), TimeoutError)


@pytest.mark.parametrize("seconds", [1, 5], ids=["before the timeout", "together with the timeout"])
async def test_second_cancellation_is_not_taken_for_a_timeout(api, seconds):
    """When a task is cancelled again during its cleanup, it should end as cancelled."""
    async with SharedInformer(ApiListerWatcher(api, PODS)) as pods:
        wait = pods.wait_until("shop/web", lambda pod: pod is None, timeout=5)
        assert isinstance(await after_cancellation(wait, cancel_again_in=seconds), asyncio.CancelledError)


async def test_lost_lease_is_raised_after_an_earlier_cancellation(server, api):
    """When a task that has been cancelled before loses its Lease, it should get a NotLeaderError."""

    async def lead():
        async with LeaderElector(api, "operator").lead():
            stop_responding(server)
            await asyncio.sleep(60)

    assert isinstance(await after_cancellation(lead()), NotLeaderError)
