"""The released programs that evict pods and drain nodes."""

import asyncio
import os
import tempfile
import textwrap
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry

from eviction import DrainError, EvictionThrottle, Refusal, RefusalKind, Requeue
from informer import (
    Duration,
    InformerFactory,
    InformerOptions,
    Resource,
    blocking,
)
from informer.controller import Manager
from informer.resources import (
    NODES,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    POD_DISRUPTION_BUDGETS,
    PODS,
    VOLUME_ATTACHMENTS,
)
from informer.testing import now
from informer.testing.eviction import FakeEvictions, budget
from tests.released.manual.support import (
    FRAGMENT,
    NODEPOOLS,
    cluster,
    managing,
    named,
    new_manager,
    running,
    scenario,
    source,
    stored,
)


@scenario("eviction/retire")
async def _(names):
    async with cluster() as (server, _):
        FakeEvictions(server)
        for name in ("node-1", "node-2"):
            server.create(NODES, {"metadata": {"name": name}})
        with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setenv("KUBECONFIG", str(server.kubeconfig(Path(folder, "kubeconfig"))))
            await names["retire"](["node-2"])
            assert [one["metadata"]["name"] for one in server.objects(PODS)] == ["agent", "web-1"]
            server.create(
                POD_DISRUPTION_BUDGETS, budget("web", {"app": "web"}, namespace="shop", allowed=0, expected=2)
            )
            with pytest.raises(DrainError) as raised:
                await names["retire"](["node-1", "node-2", "node-9"], timeout=60)
        assert all(name in str(raised.value) for name in ("shop/web-1", "node-9"))


@scenario("eviction/drain_where_possible")
async def _(names):
    async with cluster() as (server, _):
        evictions = FakeEvictions(server)
        for name in ("node-1", "node-2"):
            server.create(NODES, {"metadata": {"name": name}})
        server.create(PODS, {"metadata": {"name": "unmanaged", "namespace": "shop"}, "spec": {"nodeName": "node-1"}})
        names["informer"] = SimpleNamespace(connect=server.api_client)
        await names["drain_where_possible"](["node-1"])  # no node passes, so the second call gets an empty list
        await names["drain_where_possible"](["node-1", "node-2"])
        assert evictions.evicted == ["shop/web-2"]
        assert [bool(node.get("spec", {}).get("unschedulable")) for node in server.objects(NODES)] == [False, True]


@scenario("eviction/operate")
async def _(names):
    async with cluster() as (server, api):
        evictions = FakeEvictions(server)
        server.create(NODES, {"metadata": {"name": "node-1", "labels": {"example.test/drain": ""}}})
        server.create(NODES, {"metadata": {"name": "node-2"}})
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager("drains", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        running = asyncio.create_task(names["operate"](manager))
        await asyncio.sleep(1)
        await manager.stop()
        await running
        assert evictions.evicted == ["shop/web-1"]
        assert server.get(NODES, "node-1")["metadata"]["annotations"] == {"example.test/drain": "node-1: drained"}


POOL = "hypershift.openshift.io/nodePool"
MACHINES = Resource("example.test", "v1", "machines", kind="Machine")
BLOCKED = Refusal(RefusalKind.BUDGET, "a PDB blocks the eviction")


def prepare(server, **metadata):
    """Create `node-1`, and serve evictions and volumes."""
    server.create(NODES, named("node-1", **metadata))
    for resource in (VOLUME_ATTACHMENTS, PERSISTENT_VOLUMES, PERSISTENT_VOLUME_CLAIMS):
        server.add_resource(resource)
    return FakeEvictions(server)


def block(server):
    server.create(POD_DISRUPTION_BUDGETS, budget("web", {"app": "web"}, namespace="shop", allowed=0, expected=2))


def unblock(server):
    server.patch(POD_DISRUPTION_BUDGETS, "web", {"status": {"disruptionsAllowed": 1}}, namespace="shop")


@scenario("readme/one_pass")
async def _(names):
    evict = mock.Mock(side_effect=lambda node: [BLOCKED] if node == "blocked" else [])
    for _ in range(2):
        assert names["one_pass"](["blocked"], evict).delay == pytest.approx(30, abs=5)
    assert evict.call_count == 1
    assert names["one_pass"](["free"], evict) == Requeue.DONE


@scenario("throttle/one_pass")
async def _(names):
    results = names["one_pass"]({"node-1": datetime.now(UTC)}, lambda _node: [BLOCKED], EvictionThrottle())
    assert (results.requeue.delay, dict(results.errors)) == (pytest.approx(30, abs=5), {})


@scenario(FRAGMENT)
async def _(names):
    before, _, loop = source("throttle/one_pass").partition("    for node, started_at")
    work = textwrap.dedent(loop.partition(" as report:\n")[2].partition("    for failed_node")[0])
    loop = source(FRAGMENT).partition("        ...")[0] + textwrap.indent(work, " " * 8)
    names.update(Duration=Duration, Requeue=Requeue, timeouts={"hurried": "10s", "patient": "0s", "typo": "1"})
    exec(before + textwrap.indent(loop + "return results", "    "), names)
    drains = dict.fromkeys(names["timeouts"], datetime.now(UTC))
    results = names["one_pass"](drains, lambda _node: [BLOCKED], EvictionThrottle())
    assert (results.source, [*results.errors]) == ("hurried", ["typo"])


@scenario("throttle/results")
async def _(names):
    assert names["printed"] == ["node-2 5.0"]


@scenario("throttle/evict")
async def _(names):
    from kubernetes.config import new_client_from_config

    async with cluster() as (server, _api):
        evictions = prepare(server)
        block(server)
        with new_client_from_config(os.environ["KUBECONFIG"]) as client:
            evict = partial(names["evict"], names["CoreV1Api"](client), "node-1")
            (refusal,) = await asyncio.to_thread(list, evict())
            assert refusal.kind is RefusalKind.BUDGET
            unblock(server)
            assert await asyncio.to_thread(list, evict()) == []
        assert evictions.evicted == ["shop/web-1"]


@scenario("throttle/drain", "throttle/drain_0_12", "throttle/drain_0_13")
async def _(names):
    from kubernetes.config import new_client_from_config

    # The deadline follows the program's own sleeps, which take no real time.
    slept = []
    names["time"] = SimpleNamespace(sleep=slept.append)
    names["Deadline"] = SimpleNamespace(since=partial(names["Deadline"].since, clock=lambda: sum(slept)))
    async with cluster() as (server, _api):
        evictions = prepare(server)
        block(server)
        with new_client_from_config(os.environ["KUBECONFIG"]) as client:
            drain = partial(names["drain"], names["CoreV1Api"](client), ["node-1"])
            assert await asyncio.to_thread(drain, timeout=12) == {"node-1"}
            assert len([one for one in server.requests if one.method == "POST"]) == 1
            unblock(server)
            assert await asyncio.to_thread(drain, timeout=600) == set()
        assert (evictions.evicted, stored(server, NODES)["node-1"]["spec"]) == (["shop/web-1"], {"unschedulable": True})


@scenario("throttle/evict_once")
async def _(names):
    names["throttle"] = EvictionThrottle(clock=asyncio.get_running_loop().time)
    async with cluster() as (server, api), InformerFactory(api) as factory, asyncio.timeout(60):
        evictions = prepare(server)
        by_node = factory.informer(PODS).add_index("node", lambda pod: [pod["spec"]["nodeName"]])
        await factory.wait_for_sync()
        while (requeue := await names["evict_once"](api, "node-1", by_node["node-1"])) != Requeue.DONE:  # noqa: ASYNC110
            await asyncio.sleep(requeue.delay)
        assert evictions.evicted == ["shop/web-1"]


@scenario("throttle/watch_budgets")
async def _(names):
    async with cluster() as (server, api), InformerFactory(api) as factory:
        block(server)
        budgets = await names["watch_budgets"](factory, EvictionThrottle(), asyncio.Event())
        await asyncio.sleep(1)
        assert budgets.verdict(stored(server, PODS)["web-1"]) == "blocked"


@scenario("examples/evict_all")
async def _(names):
    async with cluster() as (server, api):
        evictions = prepare(server)
        block(server)
        asyncio.get_running_loop().call_later(10, unblock, server)
        await asyncio.wait_for(names["evict_all"](api, ["node-1"]), 20)
        assert evictions.evicted == ["shop/web-1"]


@scenario("examples/evict_promptly")
async def _(names):
    evict = mock.Mock(return_value=[])
    async with cluster() as (_server, _api):
        await asyncio.to_thread(lambda: names["evict_promptly"](blocking.connect(), ["node-1", "node-2"], evict))
    assert evict.mock_calls == [mock.call("node-1"), mock.call("node-2")]


@scenario("examples/teardown", "examples/teardown_0_13")
async def _(names):
    async with cluster() as (server, api):
        evictions = prepare(server, labels={POOL: "a"})
        server.create(NODEPOOLS, named("clusters/a", finalizers=["a.test/hold"]) | {"spec": {}})
        server.delete(NODEPOOLS, "a", namespace="clusters")
        async with running(names["run"](api, "clusters", set(), now)):
            await asyncio.sleep(30)
        assert evictions.evicted == ["shop/web-1"]


@scenario("examples/drainer")
async def _(names):
    async with cluster() as (server, api):
        prepare(server, annotations={names["SINCE"]: datetime.now(UTC).isoformat()})
        async with running(names["run"](new_manager(api), CollectorRegistry())):
            await asyncio.sleep(30)
        assert "web-1" not in stored(server, PODS)
        assert stored(server, NODES)["node-1"]["status"]["conditions"][-1]["reason"] == "Drained"


def drained(server):
    """Return the status and the reason of the node's condition `Drained`."""
    (condition,) = stored(server, NODES)["node-1"]["status"]["conditions"]
    assert condition["type"] == "Drained"
    return condition["status"], condition["reason"]


@scenario("examples/maintenance", "examples/maintenance_0_12", "examples/maintenance_0_13")
async def _(names):
    async with cluster() as (server, api):
        evictions = prepare(server, labels={"pool": "blue"})
        block(server)
        server.add_resource(maintenances := names["MAINTENANCES"])
        server.create(maintenances, named("ops/a") | {"spec": {"nodeSelector": {"pool": "blue"}, "drainTimeout": "1h"}})
        async with running(names["run"](new_manager(api))):
            await asyncio.sleep(30)
            assert stored(server, NODES)["node-1"]["spec"] == {"unschedulable": True}
            assert drained(server) == ("False", "DrainBlocked")
            unblock(server)
            await asyncio.sleep(30)
            assert drained(server) == ("True", "Drained")
            server.delete(maintenances, "a", namespace="ops")
            await asyncio.sleep(30)
        assert (evictions.evicted, stored(server, NODES)["node-1"].get("spec", {})) == (["shop/web-1"], {})
        assert drained(server) == ("False", "NotRequested")


@scenario("examples/nodepools")
async def _(names):
    switch_off = mock.AsyncMock()
    async with cluster() as (server, api):
        evictions = prepare(server, labels={POOL: "a"})
        server.create(NODEPOOLS, named("clusters/a") | {"spec": {"replicas": 0}})
        async with running(names["run"](new_manager(api), "clusters", switch_off)):
            await asyncio.sleep(30)
        assert (evictions.evicted, server.objects(NODES)) == (["shop/web-1"], [])
    switch_off.assert_awaited_once_with("node-1")


async def retire_a_machine(server, switch_off):
    evictions = prepare(server)
    server.create(MACHINES, named("a/machine") | {"spec": {"nodeName": "node-1"}})
    await asyncio.sleep(10)
    server.delete(MACHINES, "machine", namespace="a")
    await asyncio.sleep(30)
    assert (evictions.evicted, server.objects(MACHINES)) == (["shop/web-1"], [])
    switch_off.assert_awaited_once_with("a/machine")


@scenario("examples/machines")
async def _(names):
    switch_off = mock.AsyncMock()
    async with cluster() as (server, api), managing(server.api_client()) as manager, InformerFactory(api) as workload:
        server.add_resource(MACHINES)
        names["manage_machines"](manager, "a", workload, switch_off)
        await retire_a_machine(server, switch_off)


@scenario("informer/run")
async def _(names):
    switch_off = mock.AsyncMock()
    async with cluster() as (server, api):
        server.add_resource(MACHINES)
        names.update(Manager=lambda *_, **__: new_manager(api), REGISTRY=CollectorRegistry())
        async with running(names["run"](["a"], server.kubeconfig("a").parent, switch_off)):
            await retire_a_machine(server, switch_off)
