"""Timeouts that expire while a cancelled task cleans up. Before Python 3.11.3, asyncio takes them for a cancellation."""

import asyncio
import json

import pytest
from kubernetes_asyncio.client import CoreV1Api

from eviction import Deadline, Drainer, EvictionThrottle, PodRef, RefusalKind, evict, evict_node, uncordon
from informer import (
    ApiError,
    ApiListerWatcher,
    ConfigError,
    InformerFactory,
    ListOptions,
    ListWatch,
    SharedInformer,
    SyncError,
    WatchOptions,
    connect,
    wait_for_deletion,
)
from informer.controller import LeaderElector, NotLeaderError
from informer.resources import NODES, PODS, VOLUME_ATTACHMENTS
from informer.testing import FakeApiServer, FakeDeployment, FakeListerWatcher, faults, match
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


async def hang(*_, **__):
    await asyncio.Event().wait()


async def watch_for_five_seconds(source):
    page = await source.list(ListOptions())
    async with source.watch(WatchOptions(resource_version=page.resource_version, timeout=5)) as events:
        return [event async for event in events]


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


async def test_401_is_reported_if_on_unauthorized_hangs(server, api):
    """When `on_unauthorized` times out in a cancelled task, a list and a drain should still report the 401."""
    server.faults.add(match(), faults.status_answer(401, "Unauthorized", "Unauthorized"), times=None)
    error = await after_cancellation(ApiListerWatcher(api, PODS, on_unauthorized=hang).list(ListOptions()))
    assert error.status == 401
    async with InformerFactory(api, on_unauthorized=hang) as factory:
        progress = await after_cancellation(Drainer(factory, wake=print).step("node"))
    assert "401" in progress.problem


@pytest.mark.parametrize(
    ("user", "message"),
    [
        ({"exec": {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "login"}}, "gave no answer"),
        ({"auth-provider": {"name": "gcp"}}, "TimeoutError"),
    ],
    ids=["exec", "gcp"],
)
async def test_connect_raises_its_config_error(server, tmp_path, monkeypatch, user, message):
    """When a cancelled task's login times out, it should get a ConfigError."""
    path = server.kubeconfig(tmp_path / "kubeconfig")
    content = json.loads(path.read_text())
    content["users"][0]["user"] = user
    path.write_text(json.dumps(content))
    monkeypatch.setattr("informer._client.connection.exec_plugin._run", hang)
    monkeypatch.setattr("kubernetes_asyncio.config.load_kube_config_from_dict", hang)

    async def log_in():
        async with connect(kubeconfig=path):
            pass

    error = await after_cancellation(log_in())
    assert isinstance(error, ConfigError)
    assert message in str(error)


async def test_watch_raises_its_own_error(server, api):
    """When a cancelled task's watch stalls inside a proxy's error message, it should get an ApiError."""
    server.faults.add(match("watch"), faults.Script(b"upstream failed\n", faults.End.STALL))
    assert isinstance(await after_cancellation(watch_for_five_seconds(ApiListerWatcher(api, PODS))), ApiError)


async def test_list_watch_raises_its_timeout():
    """When the list function of a cancelled task's `ListWatch` hangs, it should get a TimeoutError."""
    source = ListWatch(PODS, hang, lambda _: None)
    assert isinstance(await after_cancellation(source.list(ListOptions())), TimeoutError)


async def test_fake_watch_ends_at_its_timeout():
    """When a cancelled task watches a `FakeListerWatcher`, the watch should end normally at its timeout."""
    assert await after_cancellation(watch_for_five_seconds(FakeListerWatcher(PODS))) == []


async def test_fake_server_wait_raises_its_timeout(server):
    """When a cancelled test waits in vain for a condition on the fake server, it should get a TimeoutError."""
    assert isinstance(await after_cancellation(server.wait_until(lambda: False, timeout=5)), TimeoutError)


async def test_fake_deployment_reports_a_replica_that_does_not_stop():
    """When a cancelled test stops a `FakeDeployment` whose replica keeps running, it should get a TimeoutError."""

    async def operate(manager):
        async with manager:
            await manager.run()
        await hang()

    async with FakeApiServer([]) as server:
        deployment = FakeDeployment(server)
        await deployment.start(operate, [])
        assert isinstance(await after_cancellation(deployment.stop()), TimeoutError)
