"""Waits on an API server of their own: through its failures, and two hundred at once with each kind of client."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial

import pytest
from kubernetes_asyncio.client import CoreV1Api

from informer import KubeObject, SyncError, blocking, connect, wait_for, wait_for_deletion
from informer.resources import SECRETS
from tests.balancer import balancer
from tests.clients import open_configured
from tests.real.clusters import GIVE_UP_SECONDS, MERGE, Cluster, wait_until
from tests.real.draining import record
from tests.real.servers import OwnServer, own_server
from tests.real.watching import until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

MANY = 200


@pytest.fixture(scope="module")
def server() -> Iterator[OwnServer]:
    with own_server("cluster", controllers=False) as made:
        yield made


@pytest.fixture
async def cluster(server: OwnServer, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    monkeypatch.setattr("informer._waits.observer.LOOK_SECONDS", GIVE_UP_SECONDS)
    async with server.cluster() as made:
        yield made


def is_done(obj: KubeObject) -> bool:
    return "data" in obj


async def create(cluster: Cluster, namespace: str, name: str) -> None:
    await cluster.request("POST", SECRETS.path(namespace), {"metadata": {"name": name}})


async def finish(cluster: Cluster, namespace: str, name: str) -> None:
    await cluster.request("PATCH", SECRETS.path(namespace, name), {"data": {"done": "eWVz"}}, content_type=MERGE)


async def open_watches(cluster: Cluster) -> int:
    """The number of watches of a single Secret, as the server counts them."""
    series = r'^apiserver_longrunning_requests\{.*resource="secrets",scope="resource".*verb="WATCH".* (\d+)$'
    return sum(map(int, re.findall(series, await cluster.metrics(), re.MULTILINE)))


async def watched_by(cluster: Cluster, count: int) -> None:
    async def reached() -> bool:
        await asyncio.sleep(0.5)  # The metrics are a megabyte of text.
        return await open_watches(cluster) == count

    await wait_until(reached)


async def test_waits_survive_a_restart_and_an_expired_version(server: OwnServer, cluster: Cluster) -> None:
    """When the API server restarts and etcd is compacted while `wait_for` and `wait_for_deletion` are disconnected,
    both calls should relist and succeed.
    """
    namespace = await cluster.namespace()
    for name in ("done", "deleted"):
        await create(cluster, namespace, name)
    async with balancer(server.api.port) as front:
        api = await cluster.api_client(kubeconfig=through(front, server, cluster))
        sent = record(api)
        waits = asyncio.gather(
            wait_for(api, SECRETS, "done", is_done, namespace=namespace, timeout=None),
            wait_for_deletion(api, SECRETS, "deleted", namespace=namespace, timeout=None),
        )
        await until(lambda: sum("watch" in one.query for one in sent) == 2)
        front.ports = []
        await create(cluster, namespace, "other")  # The restarted server's history begins after this write.
        async with server.api.down():
            with pytest.raises(SyncError, match="cannot read"):
                await wait_for(api, SECRETS, "done", is_done, namespace=namespace, timeout=1)
        await finish(cluster, namespace, "done")
        await cluster.delete(SECRETS, "deleted", namespace=namespace)
        await server.api.compact()
        assert not waits.done()
        front.ports = [server.api.port]
        await asyncio.wait_for(waits, GIVE_UP_SECONDS)
        await api.close()
    assert sum("watch" not in one.query for one in sent) >= 4, "both versions had expired, so both listed again"


def through(front, server: OwnServer, cluster: Cluster):
    """Return a kubeconfig that reaches the server through a balancer."""
    kubeconfig = server.directory / "balanced"
    kubeconfig.write_text(cluster.kubeconfig.read_text().replace(f":{server.api.port}", f":{front.port}"))
    return kubeconfig


@pytest.mark.parametrize("noticed_by", ["silence", "timeout"])
async def test_wait_survives_a_silently_dead_connection(
    noticed_by, server: OwnServer, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a watch connection dies silently, a wait for a condition should still succeed: either it notices the silence
    and watches again, or it sends a final LIST when its timeout expires.
    """
    monkeypatch.setattr("informer._listerwatcher.timeouts.WATCH_SILENCE", 3 if noticed_by == "silence" else 3600)
    monkeypatch.setattr("informer._waits.observer.FRESH_SECONDS", 0)
    namespace = await cluster.namespace()
    await create(cluster, namespace, "done")
    finished = asyncio.Event()

    async def condition(obj: KubeObject) -> bool:
        await finished.wait()  # so that the timeout cannot end the wait too early on a slow machine
        return is_done(obj)

    async with balancer(server.api.port) as front:
        api = await cluster.api_client(kubeconfig=through(front, server, cluster))
        sent = record(api)
        seconds = None if noticed_by == "silence" else 15
        wait = asyncio.create_task(wait_for(api, SECRETS, "done", condition, namespace=namespace, timeout=seconds))
        await until(lambda: len(sent) >= 2)
        front.vanish(server.api.port)
        front.ports = [server.api.port]
        await finish(cluster, namespace, "done")
        finished.set()
        await asyncio.wait_for(wait, GIVE_UP_SECONDS)
        await front.cut()
        await api.close()
    assert sum("watch" not in one.query for one in sent) == (1 if noticed_by == "silence" else 2)


@pytest.mark.parametrize("client", ["connect", "kubernetes_asyncio", "blocking.connect", "kubernetes"])
async def test_concurrent_waits_do_not_block_other_requests(client: str, cluster: Cluster) -> None:
    """When 200 concurrent `wait_for` calls share one API client, all 200 watches should be open at once, and another
    request through that client should still succeed.
    """
    namespace = await cluster.namespace()
    names = [f"secret-{number}" for number in range(MANY)]
    for name in [*names, "other"]:
        await create(cluster, namespace, name)
    await watched_by(cluster, 0)
    async with AsyncExitStack() as stack:
        wait, read = await waiter_and_reader(client, cluster, stack)
        waits = asyncio.gather(*(wait(SECRETS, name, is_done, namespace=namespace, timeout=600) for name in names))
        try:
            await watched_by(cluster, MANY)
            await asyncio.wait_for(read(namespace, "other"), GIVE_UP_SECONDS)
        finally:  # Otherwise the threads would keep waiting after a failure.
            for name in names:
                await finish(cluster, namespace, name)
        assert [obj.name for obj in await asyncio.wait_for(waits, GIVE_UP_SECONDS)] == names
        await watched_by(cluster, 0)


async def waiter_and_reader(client: str, cluster: Cluster, stack: AsyncExitStack):
    """Open a client. Return its `wait_for` as a coroutine function, and one that reads a Secret with it."""
    kubeconfig = str(cluster.kubeconfig)
    if client in {"connect", "kubernetes_asyncio"}:
        api = await stack.enter_async_context(
            connect(kubeconfig) if client == "connect" else await open_configured(client, kubeconfig)
        )
        return partial(wait_for, api), lambda namespace, name: CoreV1Api(api).read_namespaced_secret(name, namespace)

    threads = stack.enter_context(ThreadPoolExecutor(MANY + 1))

    async def in_thread(function, *arguments, **keywords):
        return await asyncio.wrap_future(threads.submit(function, *arguments, **keywords))

    if client == "blocking.connect":
        wait = partial(in_thread, blocking.wait_for, stack.enter_context(blocking.connect(kubeconfig)))
        return wait, lambda namespace, name: wait(SECRETS, name, bool, namespace=namespace, timeout=0)
    official = pytest.importorskip("kubernetes")
    core = official.client.CoreV1Api(stack.enter_context(official.config.new_client_from_config(kubeconfig)))
    wait = partial(in_thread, blocking.wait_for, core)
    return wait, lambda namespace, name: in_thread(core.read_namespaced_secret, name, namespace)
