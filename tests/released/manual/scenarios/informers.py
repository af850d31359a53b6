"""The released programs that read objects."""

import asyncio
import base64
import os
import tempfile
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from informer import (
    ApiListerWatcher,
    IncompleteError,
    InformerFactory,
    SharedInformer,
    SyncError,
    checks,
    readiness,
)
from informer.controller import Manager
from informer.resources import (
    CONFIG_MAPS,
    NAMESPACES,
    NODES,
    PODS,
    SECRETS,
)
from informer.testing import FakeApiServer, faults, match
from tests.released.manual.support import (
    NODEPOOLS,
    WEBSITES,
    Calls,
    cluster,
    managing,
    named,
    pod,
    running,
    scenario,
    serving,
    source,
    websites,
)


@scenario("informer/main")
async def _(names):
    async with cluster() as (server, _api):
        server.create(NODES, {"metadata": {"name": "node-1"}})
        names["connect"] = server.api_client
        await names["main"]()
    assert names["printed"] == ["3 1"]


@scenario("informer/register")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        pods = factory.informer(PODS)
        names["register"](pods)
        await factory.wait_for_sync(timeout=10)
        server.patch(PODS, "web-1", {"metadata": {"labels": {"a": "b"}}}, namespace="shop")
        server.delete(PODS, "web-1", namespace="shop")
        await asyncio.sleep(1)
    changes = [line for line in names["printed"] if "web-1" in line]
    assert changes == ["added shop/web-1", "updated shop/web-1", "deleted shop/web-1"]


@scenario("informer/index_pods")
async def _(names):
    async with cluster() as (_server, api), InformerFactory(api) as factory:
        pods = factory.informer(PODS)
        by_node = names["index_pods"](pods)
        await factory.wait_for_sync(timeout=10)
        assert sorted(one.name for one in by_node["node-1"]) == ["agent", "web-1"]
        assert [one.name for one in pods.lister.by_index("node", "node-2", require_complete=True)] == ["web-2"]


@scenario("informer/reference_problem")
async def _(names):
    async with serving(CONFIG_MAPS) as (server, api), InformerFactory(api) as factory:
        server.create(CONFIG_MAPS, named("shop/dark"))
        problem = partial(names["reference_problem"], factory.informer(CONFIG_MAPS, namespace="shop").lister)
        await factory.wait_for_sync(timeout=10)
        assert problem("shop", "dark") is None
        assert problem("shop", "light") == "shop/light does not exist"
        assert problem("blog", "dark") == "the namespace blog is not watched"


@scenario("connecting/count_pods")
async def _(names):
    async with cluster() as (server, _api):
        server.create(PODS, {"metadata": {"name": "a", "namespace": "default"}})
        with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setenv("KUBECONFIG", str(server.kubeconfig(Path(folder, "config"))))
            assert await names["count_pods"]() == 1


@scenario("connecting/manager")
async def _(names):
    # Tests run in parallel, so none can have the default port.
    exec(
        source("connecting/manager").replace("Manager(", "Manager_("),
        names := {"Manager_": partial(Manager, port=None)},
    )
    async with cluster() as (server, _api):
        with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setenv("KUBECONFIG", str(server.kubeconfig(Path(folder, "config"))))
            async with names["manager"] as manager:
                pods = manager.factory.informer(PODS)
                await manager.factory.wait_for_sync(timeout=60)
                assert len(pods.lister.list()) == 3
                assert manager.api.configuration.host == server.url


@scenario("namespaces/follow_all")
async def _(names):
    printed: list[str] = []
    async with cluster() as (staging, _), cluster() as (production, _):
        servers = {"staging": staging, "production": production}
        names |= {"print": printed.append, "connect": lambda context: servers[context].api_client()}
        for server in servers.values():
            server.create(NODES, {"metadata": {"name": "node-1"}})
        staging.faults.add(match("list"), faults.Answer(503), times=3)
        following = asyncio.create_task(names["follow_all"]([*servers]))
        await asyncio.sleep(0.5)
        production.create(NODES, {"metadata": {"name": "node-2"}})
        await asyncio.sleep(60)
        following.cancel()
        await asyncio.wait([following])
    assert printed == ["production has node-1", "production has node-2", "staging has node-1"]


@scenario("namespaces/pods_of")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        server.create(PODS, pod("other", "node-1") | {"metadata": {"name": "other", "namespace": "other"}})
        pods = await names["pods_of"](factory, ["shop", "other"])
        assert len(pods.lister.list(namespace="other")) == 1
        assert len(pods.lister) > 1


@scenario("namespaces/follow")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        server.add_resource(NAMESPACES)
        pods = factory.informer(PODS, namespace=["default"])
        following = asyncio.create_task(names["follow"](pods, factory.informer(NAMESPACES)))
        await factory.wait_for_sync(timeout=10)
        assert len(pods.lister) == 0
        forbidden = faults.status_answer(403, "Forbidden", "pods is forbidden")
        fault = server.faults.add(match("list", PODS, namespace="shop"), forbidden, times=None)
        server.create(NAMESPACES, {"metadata": {"name": "shop"}})
        await asyncio.sleep(60)
        server.faults.remove(fault)  # its RoleBinding is here
        await asyncio.sleep(60)
        assert len(pods.lister.list(namespace="shop")) > 0
        server.delete(NAMESPACES, "shop")
        await asyncio.sleep(11)
        assert len(pods.lister) == 0
        following.cancel()


@scenario("namespaces/no_pods_yet")
async def _(names):
    runs = Calls()
    async with cluster() as (server, _api), managing(server.api_client()) as manager:
        pods = await names["no_pods_yet"](manager.factory)
        manager.controller(pods, runs)
        await manager.factory.wait_for_sync(timeout=1)
        await asyncio.sleep(3600)
        assert (len(pods.lister), pods.health.state, readiness(pods)[0]) == (0, "live", 200)
        assert [request for request in server.requests if request.namespace == "placeholder"] == []
        await pods.add_namespace("shop", timeout=10)
        await asyncio.sleep(1)
    assert sorted(runs) == ["shop/agent", "shop/web-1", "shop/web-2"]


@scenario("migrate/PodReflector")
async def _(names):
    failures: list[BaseException] = []
    async with FakeApiServer([PODS]) as server, server.api_client() as api:

        def create(name: str) -> None:
            server.create(PODS, {"metadata": {"name": name, "namespace": "shop", "labels": {"component": "notebook"}}})

        create("a")
        create("b")
        server.faults.add(match("watch"), faults.DropEvents(lambda line: b"DELETED" in line))
        reflector = names["PodReflector"](api, "shop", failures.append)
        await asyncio.create_task(reflector.start())
        assert sorted(reflector.pods) == ["shop/a", "shop/b"]
        assert reflector.pods["shop/a"]["metadata"]["name"] == "a"
        await asyncio.sleep(1)
        server.delete(PODS, "b", namespace="shop")
        await asyncio.sleep(330)
        assert [*reflector.pods] == ["shop/a"], "the list every five minutes finds what was lost"

        server.end_watches(end=faults.End.STALL)
        create("c")
        await asyncio.sleep(61)
        assert "shop/c" in reflector.pods, "a connection that died unnoticed is replaced within a minute"
        await server.stop()
        await asyncio.sleep(1200)
        assert "shop/a" in reflector.pods
        await server.start()
        await asyncio.create_task(reflector.stop())
        assert failures == []

        server.forbid(PODS, "list")
        refused = names["PodReflector"](api, "shop", failures.append)
        with pytest.raises(SyncError, match="403"):
            await refused.start()
        assert refused.informer.health.state == "stopped"


@scenario("typed/node_pools")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        for name, timeout in (("good", "10m"), ("bad", "1")):
            spec = {"nodeDrainTimeout": timeout, "limits": {"memory": "1Gi"}}
            server.create(NODEPOOLS, {"metadata": {"name": name, "namespace": "shop"}, "spec": spec})
        pools = names["node_pools"](factory)
        await factory.wait_for_sync(timeout=10)
        (good,) = pools.lister.list()
        assert (good.spec.node_drain_timeout.total_seconds(), good.spec.limits) == (600, {"memory": 2**30})
        assert [entry.name for entry in pools.lister.withheld()] == ["bad"]


@scenario("testing/trouble")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        pods = factory.informer(PODS)
        await factory.wait_for_sync(timeout=10)
        names["trouble"](server)
        await asyncio.sleep(900)  # longer than a watch that stalls, if one had begun
        assert pods.health.state == "failing"


def add_pools(server):
    for name, timeout in (("pool-a", "10m"), ("pool-b", "10m"), ("pool-c", "1")):
        server.create(NODEPOOLS, named(f"clusters/{name}") | {"spec": {"nodeDrainTimeout": timeout}})


@scenario("readme/main")
async def _(names):
    async with cluster() as (server, _api):
        add_pools(server)
        await names["main"]()
    assert names["printed"] == ["valid: ['pool-a']", "quarantined: ['pool-b', 'pool-c']"]


@scenario("custom_sources/node_pools")
async def _(names):
    async with cluster() as (server, api):
        add_pools(server)
        async with names["node_pools"](api, "clusters", {"clusters/pool-b"}):
            await asyncio.sleep(1)
    assert sorted(names["printed"]) == ["quarantined pool-b", "quarantined pool-c", "serving pool-a"]


@scenario("custom_sources/hosts_source")
async def _(names):
    async def changes(after, seconds):
        if after == 1:
            yield [{"id": "b", "revision": 2}, {"id": "a", "revision": 2, "gone": True}]
        await asyncio.sleep(seconds)

    snapshot = mock.AsyncMock(return_value=([{"id": "a", "revision": 1}], 1))
    inventory = SimpleNamespace(oldest_revision=1, snapshot=snapshot, changes=changes)
    async with SharedInformer(names["hosts_source"](inventory)) as hosts:
        await asyncio.sleep(1)
        assert list(hosts.lister) == ["b"]


@scenario("custom_sources/Observed")
async def _(names):
    seen = []
    async with (
        cluster() as (server, api),
        SharedInformer(names["Observed"](ApiListerWatcher(api, PODS), seen.append)) as pods,
    ):
        await asyncio.sleep(1)
        server.create(PODS, pod("late", "node-1"))
        await asyncio.sleep(1)
        assert len(pods.lister) == 4
    assert len(seen) >= 4


@scenario("degraded_mode/main")
async def _(names):
    async with cluster() as (server, _api), running(names["main"]()):
        add_pools(server)
        await asyncio.sleep(1)
        assert sorted(names["printed"]) == [
            "quarantined clusters/pool-c",
            "serving clusters/pool-a",
            "serving clusters/pool-b",
        ]
        server.patch(NODEPOOLS, "pool-c", {"spec": {"nodeDrainTimeout": "10m"}}, namespace="clusters")
        await asyncio.sleep(1)
    assert names["printed"][3:] == ["serving clusters/pool-c"]


@scenario("degraded_mode/set_known_bad", "degraded_mode/set_known_bad_0_12")
async def _(names):
    known_bad = {"shop/web-1"}
    async with cluster() as (_server, api), InformerFactory(api) as factory:
        pods = factory.informer(PODS, checks=[checks.known_bad(known_bad)])
        await factory.wait_for_sync(timeout=10)
        await names["set_known_bad"](pods, known_bad, {"shop/web-2"})
        assert sorted(pods.lister) == ["shop/agent", "shop/web-1"]


@scenario("degraded_mode/guarded_informer", "degraded_mode/guarded_informer_0_12")
async def _(names):
    async with websites() as (server, api), InformerFactory(api) as factory:
        server.create(CONFIG_MAPS, named("ops/known-bad") | {"data": {"keys": "shop/a\n"}})
        informer = await names["guarded_informer"](factory, WEBSITES, "ops")
        await factory.wait_for_sync(timeout=10)
        assert list(informer.lister) == []
        server.delete(CONFIG_MAPS, "known-bad", namespace="ops")
        await asyncio.sleep(10)
        assert list(informer.lister) == ["shop/a"]


@scenario("degraded_mode/stop_if_incomplete")
async def _(names):
    async with websites(host="a.test") as (server, api), InformerFactory(api) as factory:
        routes = factory.informer(WEBSITES, model=names["Route"]).lister
        await asyncio.sleep(1)
        published = names["stop_if_incomplete"](routes)
        assert [*published.values()] == ["a.test"]
        server.patch(WEBSITES, "a", {"spec": {"host": 1}}, namespace="shop")
        await asyncio.sleep(1)
        assert names["keep_published"](routes, published) == names["use_last_valid"](routes) == published
        with pytest.raises(IncompleteError):
            names["stop_if_incomplete"](routes)


@scenario("namespaces/next_domains")
async def _(names):
    async with websites() as (_server, api), InformerFactory(api) as factory:
        lister = factory.informer(WEBSITES).lister
        await factory.wait_for_sync(timeout=10)
        domains, requeue = names["next_domains"](lister, {"late"}, {"late/1": "late.test", "shop/2": "gone.test"})
    assert (sorted(domains.values()), requeue.delay) == (["a.test", "late.test"], 10)


@scenario("connecting/count_remote_nodes")
async def _(names):
    async with websites() as (server, api):
        kubeconfig = await asyncio.to_thread(Path(os.environ["KUBECONFIG"]).read_bytes)
        server.create(SECRETS, named("shop/remote") | {"data": {"value": base64.b64encode(kubeconfig).decode()}})
        server.create(NODES, named("node-1"))
        assert await names["count_remote_nodes"](api, "shop", "remote") == 1


@scenario("connecting/renew")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        pods = factory.informer(PODS)
        await asyncio.sleep(1)
        await names["renew"](api, os.environ["KUBECONFIG"])
        server.delete(PODS, "web-1", namespace="shop")
        await asyncio.sleep(10)
        assert len(pods.lister) == 2


@scenario("metrics/serve_metrics")
async def _(names):
    names["start_http_server"] = serve = mock.Mock(side_effect=[OSError, None])
    registry = names["serve_metrics"]()
    serve.assert_called_with(9201, registry=registry)


@scenario("migrate/seen")
async def _(names):
    memo = SimpleNamespace()
    async with cluster():
        await names["start"](memo)
        await names["seen"]("web-1", memo)
        await names["end"](memo)
    (line,) = names["printed"]
    assert "'agent'" in line


@scenario("examples/collector", "examples/collector_0_12")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        uid = server.create(NODEPOOLS, named("clusters/a") | {"spec": {}})["metadata"]["uid"]
        kept, orphan = names["Machine"]("1", "clusters", "a", uid), names["Machine"]("2", "clusters", "b", "gone")
        cloud = SimpleNamespace(machines=mock.AsyncMock(return_value=[kept, orphan]), remove=mock.AsyncMock())
        pools = factory.informer(NODEPOOLS, checks=[checks.duration("spec.nodeDrainTimeout")])
        await asyncio.sleep(1)
        assert await names["collect"](api, pools, cloud) == [orphan]
        add_pools(server)
        await asyncio.sleep(1)
        assert await names["collect"](api, pools, cloud) == []


@scenario("examples/cluster", "examples/cluster_0_12")
async def _(names):
    async with running(names["main"]()):
        await asyncio.sleep(1)
    assert "export KUBECONFIG=" in names["printed"][0]
