"""Two API servers share an etcd behind a load balancer, and the server that the operator uses fails."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from attrs import Factory, define

from informer import InformerFactory, InformerOptions, KubeObject, Resource, SharedInformer, connect
from informer._listerwatcher import timeouts
from informer.controller import LeaderElector
from tests import controlplane
from tests.balancer import Balancer, balancer
from tests.real.clusters import MERGE, Cluster
from tests.real.servers import OwnServer, own_server
from tests.real.watching import on_server, until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
BUDGETS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")
SECOND = "second-apiserver"
SILENCE = 5.0
"""In place of the manual's 75 s, which the tests on virtual time pin."""
SLACK = 20.0
"""For a busy machine. What is not found as the manual says takes minutes, or for ever."""


@pytest.fixture(scope="module")
def server() -> Iterator[OwnServer]:
    """etcd, and the API server that stays well."""
    with own_server("cluster", controllers=False) as made:
        yield made


@define(eq=False)
class Second:
    """The API server that gets into trouble, and its own way to etcd."""

    directory: Path
    port: int
    to_etcd: Balancer

    async def start(self, *flags: str) -> None:
        ports = {"port": self.port, "etcd_port": self.to_etcd.port}
        await asyncio.to_thread(controlplane.start_apiserver, self.directory, SECOND, **ports, flags=flags)

    def kill(self) -> None:
        controlplane.stop(self.directory, [SECOND])


@define(eq=False)
class Stream:
    """Changes through the server that stays well, and how far an informer that says `live` is behind them."""

    cluster: Cluster
    namespace: str
    informer: SharedInformer[KubeObject]
    deleted: set[str] = Factory(set)
    heard_deleted: set[str] = Factory(set)
    longest_lie: float = 0.0
    stopping: bool = False
    _written_at: list[float] = Factory(list)

    async def write(self) -> None:
        """Create objects and delete every other one again, and count the rounds in `counter`."""
        for number in itertools.takewhile(lambda _: not self.stopping, itertools.count()):
            body = {"metadata": {"name": f"c{number}"}}
            await self.cluster.request("POST", CONFIG_MAPS.path(self.namespace), body)
            if number % 2:
                self.deleted.add(f"c{number - 1}")
                await self.cluster.request("DELETE", CONFIG_MAPS.path(self.namespace, f"c{number - 1}"))
            counter = CONFIG_MAPS.path(self.namespace, "counter")
            await self.cluster.request("PATCH", counter, {"data": {"n": str(number + 1)}}, content_type=MERGE)
            self._written_at.append(now := asyncio.get_running_loop().time())
            if self.informer.health.state == "live" and self._seen <= number:
                self.longest_lie = max(self.longest_lie, now - self._written_at[self._seen])
            await asyncio.sleep(0.1)

    @property
    def _seen(self) -> int:
        return int(self.informer.lister.get("counter", namespace=self.namespace)["data"]["n"])

    async def caught_up(self) -> None:
        """Wait for a change that is made from now on."""
        goal = len(self._written_at) + 2
        await until(lambda: self._seen >= goal and self.informer.health.state == "live")


@define(eq=False)
class Scene:
    """An operator behind the balancer. `good` is the port of the server that stays well."""

    front: Balancer
    good: int
    second: Second
    factory: InformerFactory
    stream: Stream


@asynccontextmanager
async def scene(server: OwnServer, options: InformerOptions) -> AsyncIterator[Scene]:
    """Lead and follow through the second server; afterwards, check what must hold after any trouble."""
    good = server.api.port
    with controlplane.reserved_ports() as port:
        async with server.cluster() as cluster, balancer(good + 1) as to_etcd, balancer(port) as front:
            second = Second(server.directory, port, to_etcd)
            try:
                await second.start()
                kubeconfig = server.directory / "balanced"
                kubeconfig.write_text(cluster.kubeconfig.read_text().replace(f":{good}", f":{front.port}"))
                async with connect(kubeconfig) as api, operator(cluster, api, options) as (factory, stream):
                    yield Scene(front, good, second, factory, stream)
            finally:
                second.kill()


@asynccontextmanager
async def operator(
    cluster: Cluster, api: Any, options: InformerOptions
) -> AsyncIterator[tuple[InformerFactory, Stream]]:
    namespace, fatal = await cluster.namespace(), list[str]()
    await cluster.create(CONFIG_MAPS, {"metadata": {"name": "counter", "namespace": namespace}, "data": {"n": "0"}})
    # Twice the default durations: the two servers share a busy machine.
    elector = LeaderElector(api, "op", namespace=namespace, lease_duration=30, renew_deadline=20, on_fatal=fatal.append)
    async with elector.lead() as leadership, InformerFactory(api, options=options) as factory:
        informer = factory.informer(CONFIG_MAPS, namespace=namespace)
        stream = Stream(cluster, namespace, informer)
        informer.add_handler(on_delete=lambda last: stream.heard_deleted.add(last.name))
        await informer.wait_for_sync(timeout=120)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(stream.write())
            await stream.caught_up()
            yield factory, stream
            await stream.caught_up()
            stream.stopping = True
        everything = await on_server(cluster.client, CONFIG_MAPS)
        there = {key: obj["metadata"] for key, obj in everything.items() if key.startswith(f"{namespace}/")}
        await until(lambda: {obj.key: obj["metadata"] for obj in informer.lister.list()} == there)
        assert set() < stream.heard_deleted <= stream.deleted

        async def renewed_at() -> str:
            leases = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/op"
            return (await cluster.request("GET", leases))["spec"]["renewTime"]

        before = await renewed_at()
        while await renewed_at() == before:  # noqa: ASYNC110 - another process; a lost lease cancels this
            await asyncio.sleep(0.2)
        leadership.check()
    assert not fatal


async def test_server_without_an_api_group_causes_no_false_deletions(server: OwnServer) -> None:
    """When one of two load-balanced API servers restarts with policy/v1 disabled, a PDB informer should keep its cache,
    instead of concluding that the resource was uninstalled and reporting every PDB as deleted.
    """
    async with scene(server, InformerOptions()) as it:
        namespace, deleted = it.stream.namespace, []
        await it.stream.cluster.create(BUDGETS, {"metadata": {"name": "b", "namespace": namespace}, "spec": {}})
        budgets = it.factory.informer(BUDGETS, namespace=namespace, optional=True)
        budgets.add_handler(on_delete=deleted.append)
        await budgets.wait_until(f"{namespace}/b", bool, timeout=120)

        it.front.ports = [it.good]
        it.second.kill()
        await it.stream.caught_up()
        await it.second.start("--runtime-config=policy/v1=false")
        it.front.ports = [it.second.port]
        await it.front.cut()
        await until(lambda: "another may have it" in str(budgets.health.last_error))
        it.front.ports = [it.good]  # each further miss would cost up to a minute of backoff
        await until(lambda: budgets.health.state == "live")
        assert (deleted, len(budgets.lister), budgets.health.installed) == ([], 1, True)
    assert it.stream.longest_lie < SLACK


async def test_informer_fails_over_from_a_silent_server(server: OwnServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """When one of two load-balanced API servers dies without closing its connections, the informer should time out its
    idle watch and switch to the other server, without reporting an error.
    """
    monkeypatch.setattr(timeouts, "WATCH_SILENCE", SILENCE)
    async with scene(server, InformerOptions()) as it:
        last_error = it.stream.informer.health.last_error  # a server that has just started may have refused
        it.front.ports.append(it.good)
        it.front.vanish(it.second.port)
        it.second.kill()
    assert it.stream.longest_lie < SILENCE + SLACK
    assert it.stream.informer.health.last_error == last_error


async def test_informer_fails_over_from_a_server_without_etcd(server: OwnServer) -> None:
    """When a server loses etcd but keeps serving, the informer should switch servers once its watch times out."""
    async with scene(server, InformerOptions(watch_timeout=8)) as it:
        it.second.to_etcd.vanish(it.good + 1)
        it.front.ports = [it.good]  # as a balancer that asks /readyz; the open connections stay
    assert it.stream.longest_lie < 2 * 8 + SLACK
