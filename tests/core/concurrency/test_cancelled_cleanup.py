"""Calls that a cancelled task makes while it cleans up, which must not take its cancellation for a new one."""

import asyncio

import pytest

from eviction import Deadline, Drainer, EvictionThrottle, PodRef, RefusalKind, evict_node, uncordon
from informer import (
    ApiError,
    ApiListerWatcher,
    InformerFactory,
    SharedInformer,
    SyncError,
)
from informer.controller import LeaderElector, NotLeaderError
from informer.resources import NODES, PODS, VOLUME_ATTACHMENTS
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


async def test_evict_node_returns_at_its_deadline(server, api):
    """When a cancelled task evicts a node's pods and its deadline passes, it should get the results."""
    stop_responding(server)
    clock = asyncio.get_running_loop().time
    evicting = evict_node(
        api, "node", [PodRef.of(POD)], throttle=EvictionThrottle(), deadline=Deadline(5, clock(), clock)
    )
    (result,) = (await after_cancellation(evicting)).results
    assert result.refusal.kind is RefusalKind.TRANSIENT


@pytest.mark.parametrize("of_handler", [False, True])
async def test_wait_for_sync_raises_its_sync_error(server, api, of_handler):
    """When a cancelled task waits in vain for an informer or a handler to sync, it should get a SyncError."""
    stop_responding(server)
    async with SharedInformer(ApiListerWatcher(api, PODS)) as pods:
        syncing = pods.add_handler(on_add=print) if of_handler else pods
        assert isinstance(await after_cancellation(syncing.wait_for_sync(timeout=5)), SyncError)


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


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("unanswered", "has_pod", "seconds", "request_timeout"),
    [
        (match(), True, 5, None),
        (match("list"), True, None, 5),
        (match("create"), True, 5, None),
        (match(resource=VOLUME_ATTACHMENTS), False, None, None),
    ],
    ids=["node", "pods", "eviction", "volumes"],
)
async def test_drain_step_returns_its_report(unanswered, has_pod, seconds, request_timeout):
    """When a cancelled task's `Drainer.step` gets no response, it should get the same report as any other task."""

    async def step():
        async with FakeApiServer([NODES, PODS, VOLUME_ATTACHMENTS]) as server, server.api_client() as api:
            server.create(NODES, {"metadata": {"name": "node"}})
            if has_pod:
                server.create(PODS, POD | {"spec": {"nodeName": "node"}})
            server.faults.add(unanswered, faults.NoAnswer(), times=None)
            clock = asyncio.get_running_loop().time
            async with InformerFactory(api) as factory:
                drainer = Drainer(factory, wake=print, force=True, request_timeout=request_timeout, volume_timeout=10)
                return (await drainer.step("node", deadline=Deadline(seconds, clock(), clock))).message

    assert await after_cancellation(step()) == await step()
