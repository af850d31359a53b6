"""An operator's whole lifecycle on each supported event loop."""

import asyncio
import json
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest
import yaml
from prometheus_client import CollectorRegistry

from eviction import drain
from informer import InformerFactory, InformerOptions, KubeObject, Resource, connect
from informer.controller import Context, LeaderElector, Manager
from tests.real.clusters import GIVE_UP_SECONDS, MERGE, Cluster
from tests.real.draining import Pool
from tests.real.watching import until
from tests.security.tls import _pass_on
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
OBJECTS, SIZE = 520, 10_000  # two pages, the first larger than the buffer of a client


@asynccontextmanager
async def relay(original: Path, kubeconfig: Path) -> AsyncIterator[set[asyncio.StreamWriter]]:
    """Write a kubeconfig that leads through a relay on this machine, and yield the open connections."""
    content = yaml.safe_load(await asyncio.to_thread(original.read_text))
    connections = set[asyncio.StreamWriter]()
    cluster = content["clusters"][0]["cluster"]
    port = int(cluster["server"].rpartition(":")[2])

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.add(writer)
        inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer), closing(inner_writer):
            ways = [asyncio.create_task(_pass_on(*way)) for way in ((reader, inner_writer), (inner_reader, writer))]
            await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
            for way in ways:
                way.cancel()
            await asyncio.gather(*ways, return_exceptions=True)
        connections.discard(writer)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        cluster["server"] = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await asyncio.to_thread(kubeconfig.write_text, json.dumps(content))
        yield connections
        await until(lambda: not connections)


@pytest.mark.every_host
async def test_operator_lifecycle_misses_no_event_and_leaks_no_task(
    core: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """When an operator syncs, becomes the leader, writes, reconnects under load, drains a node and stops, it should
    miss no event and leak no task.
    """
    pool = Pool(core, namespace := await core.namespace())
    names, slots = [f"c{number}" for number in range(OBJECTS)], asyncio.Semaphore(20)

    async def create(name: str, **labels: str) -> None:
        meta = {"name": name, "namespace": namespace, "labels": labels}
        async with slots:
            await core.request("POST", CONFIG_MAPS.path(namespace), {"metadata": meta, "data": {"x": "x" * SIZE}})

    async def change(name: str) -> None:
        async with slots:
            await core.request("PATCH", CONFIG_MAPS.path(namespace, name), {"data": {"x": "y"}}, content_type=MERGE)

    async def reconcile(obj: KubeObject, context: Context) -> None:
        await context.apply(CONFIG_MAPS, {"metadata": {"name": f"child-of-{obj.name}"}, "data": {"a": "b"}})

    await asyncio.gather(*map(create, names), create("first", role="parent"))
    (node,) = await pool.nodes(1)
    await pool.app("web", 2)
    await pool.budget("web", 1)
    await pool.nodes(1)

    async with relay(core.kubeconfig, tmp_path / "config") as connections, connect(tmp_path / "config") as api:
        before = asyncio.all_tasks()
        manager = Manager(
            "hosts",
            api=api,
            leader_election=LeaderElector(api, "hosts", namespace=namespace, lease_duration=120, renew_deadline=100),
            port=None,
            handle_signals=False,
            options=InformerOptions(registry=CollectorRegistry()),
        )
        async with manager:
            everything = manager.factory.informer(CONFIG_MAPS, namespace=namespace)
            parents = manager.factory.informer(CONFIG_MAPS, namespace=namespace, label_selector="role=parent")
            manager.controller(parents, reconcile).owns(everything)
            changed: list[str] = []
            everything.add_handler(on_update=lambda _, new: changed.append(new.name))
            running = asyncio.create_task(manager.run())
            await everything.wait_for_sync(timeout=GIVE_UP_SECONDS)
            await until(lambda: f"{namespace}/child-of-first" in everything.lister)
            assert manager.leads
            assert set(names) <= {one.name for one in everything.lister.list()}

            busy = asyncio.gather(*map(change, names))
            await until(lambda: len(changed) >= 20)
            for writer in [*connections]:
                writer.transport.abort()
            await busy
            await create("second", role="parent")
            await until(lambda: len(changed) >= OBJECTS and f"{namespace}/child-of-second" in everything.lister)
            assert sorted(changed) == sorted(names)

            await drain(api, [node], timeout=GIVE_UP_SECONDS)
            assert await pool.pods(node) == {}

            assert (await core.get(LEASES, "hosts", namespace=namespace))["spec"]["holderIdentity"]
            await manager.stop()
            await running
        assert not (await core.get(LEASES, "hosts", namespace=namespace))["spec"].get("holderIdentity")
    await until(lambda: asyncio.all_tasks() <= before)
    assert [one.getMessage() for one in caplog.records if one.name == "asyncio" and one.levelno >= logging.ERROR] == []


async def test_watches_do_not_exhaust_the_connection_pool(core: Cluster) -> None:
    """When an informer watches 150 namespaces, more than the HTTP connection pool holds, a write through the same
    client should still succeed and reach the cache.
    """
    namespaces = [*(f"absent-{number}" for number in range(149)), await core.namespace()]
    async with connect(core.kubeconfig) as api, InformerFactory(api) as factory:
        informer = factory.informer(CONFIG_MAPS, namespace=namespaces)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        path, body = CONFIG_MAPS.path(namespaces[-1]), {"metadata": {"name": "a"}}
        await request(api, "POST", path, body=body, timeout=GIVE_UP_SECONDS)
        await until(lambda: f"{namespaces[-1]}/a" in informer.lister)
