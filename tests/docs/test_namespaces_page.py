"""The section "Operators" of docs/informer.md, and the advice to give each cluster its own throttle."""

import asyncio
import sys
from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

import pytest
from prometheus_client import CollectorRegistry, generate_latest

from eviction import Drainer, EvictionMetrics, EvictionThrottle
from informer import InformerFactory, readiness
from informer.controller import LeaderElector, NotLeaderError
from informer.resources import EVENTS, LEASES, NODES
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls, managing
from tests.docs.pages import program
from tests.eviction.drains.simulation import Simulation
from tests.examples.machines_operator import MACHINES, add_machine, embedded_manager, names
from tests.examples.programs import example, running
from tests.kubeconfigs import V1, write


def load_main(monkeypatch):
    """Return the names of the page's program, which then leaves the process's ports, signals and metrics alone."""
    monkeypatch.setitem(sys.modules, "machines", example("machines"))
    loaded = program("informer", "run")
    loaded |= {"Manager": embedded_manager, "REGISTRY": CollectorRegistry()}
    return loaded


@pytest.fixture
async def management(kubeconfig):
    async with FakeApiServer([MACHINES, NODES, EVENTS, LEASES]) as server:
        server.kubeconfig(kubeconfig)
        yield server


@pytest.fixture
async def east():
    async with Simulation() as server:
        yield server


@pytest.fixture
async def west():
    async with Simulation() as server:
        yield server


@pytest.mark.long
async def test_main_survives_a_config_error_and_a_hanging_cluster(
    management, east, west, tmp_path, monkeypatch, caplog
):
    """When one kubeconfig is missing and one cluster hangs, it should drain the healthy cluster without delay, and the
    other two once they recover.
    """
    switched_off = set()

    async def switch_off(key):
        switched_off.add(key)

    add_machine(management, "kept", "lost")
    management.delete(MACHINES, "kept", namespace="lost")
    for namespace, server, count in (("east", east, 8), ("west", west, 1)):
        server.kubeconfig(tmp_path / namespace)
        for node in server.nodes(count):
            server.pod(node)
            add_machine(management, node, namespace)
            management.delete(MACHINES, node, namespace=namespace)
    east.faults.add(match(), faults.NoAnswer(), times=None)

    loaded = load_main(monkeypatch)
    async with running(loaded["run"](["lost", "east", "west"], tmp_path, switch_off)):
        await asyncio.sleep(4)
        assert (switched_off, west.on("n0")) == ({"west/n0"}, [])
        await asyncio.sleep(300)
        assert switched_off == {"west/n0"}
        east.faults.clear()
        await asyncio.sleep(120)
        assert (names(management, MACHINES), len(east.evicted)) == ({"kept"}, 8)
        assert b"west" in generate_latest(loaded["REGISTRY"])
        assert "there is no kubeconfig at" in caplog.text

        west.kubeconfig(tmp_path / "lost")
        management.create(MACHINES, {"metadata": {"name": "new", "namespace": "lost"}})
        await asyncio.sleep(900)
        (machine,) = management.objects(MACHINES)
        assert (machine["metadata"]["name"], machine["metadata"]["finalizers"]) == ("new", ["example.test/drain"])


@pytest.mark.long
async def test_standby_of_main_is_ready(management, east, tmp_path, monkeypatch):
    """When another replica is the leader, `main` should be ready without reading any Machine or workload cluster."""
    east.kubeconfig(tmp_path / "east")
    manager = embedded_manager("machines", leader_election=True)
    loaded = load_main(monkeypatch)
    loaded["Manager"] = lambda *_, **__: manager
    async with (
        management.api_client() as api,
        LeaderElector(api, "machines", identity="other").lead(),
        running(loaded["run"](["east"], tmp_path, AsyncMock())),
    ):
        await asyncio.sleep(60)
        assert (manager.leads, manager._readiness()[0]) == (False, 200)
    assert [one.path for one in [*management.requests, *east.requests] if "/leases" not in one.path] == []


@pytest.mark.long
async def test_informer_without_namespaces_is_ready_and_can_get_one(management):
    """When its placeholder namespace is removed at once, an informer should be ready without any request, and its
    controller should reconcile the objects of a namespace that is added later.
    """
    add_machine(management, "n0")
    calls = Calls()
    async with managing(management.api_client()) as manager:
        machines = manager.factory.informer(MACHINES, namespace=["placeholder"])
        await machines.remove_namespace("placeholder")
        manager.controller(machines, calls)
        await asyncio.sleep(3600)
        assert (len(machines.lister), machines.health.state, readiness(machines)[0]) == (0, "live", 200)
        assert [request for request in management.requests if request.namespace == "placeholder"] == []
        await machines.add_namespace("default", timeout=10)
        await asyncio.sleep(1)
    assert calls == ["default/n0"]


async def test_kubeconfig_warning_names_the_workload_cluster(management, east, tmp_path, monkeypatch, caplog):
    """When `connect` warns about a workload cluster's kubeconfig in `main`, it should name that cluster's server."""
    write(tmp_path / "east", east.url, me={"token": "a-token", "exec": {"apiVersion": V1, "command": "login"}})
    async with running(load_main(monkeypatch)["run"](["east"], tmp_path, AsyncMock())):
        await asyncio.sleep(5)
    (record,) = caplog.records
    assert "exec is not run" in record.getMessage()
    assert (record.api_server, record.msg) == (east.url, f"[{east.url}] %s")


async def test_context_uses_the_managers_cluster(management, east):
    """When a controller watches another cluster's Nodes, `context.delete` should still delete its own cluster's Node."""

    async def reconcile(machine, context):
        await context.delete(NODES, machine.name, foreign=True)

    east.nodes(1)
    management.create(NODES, {"metadata": {"name": "n0"}})
    add_machine(management, "n0")
    async with east.api_client() as api, InformerFactory(api) as workload, managing(management.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(MACHINES), reconcile)
        controller.watches(workload.informer(NODES), lambda node: [f"default/{node.name}"])
        await asyncio.sleep(30)
    assert (names(management, NODES), names(east, NODES)) == (set(), {"n0"})


async def test_another_cluster_delays_neither_controllers_nor_readiness(management, east):
    """When a watched informer of another cluster cannot sync, it should reconcile at once, and be ready."""
    east.faults.add(match(), faults.NoAnswer(), times=None)
    add_machine(management, "n0")
    calls = Calls()
    async with east.api_client() as api, InformerFactory(api) as workload, managing(management.api_client()) as manager:
        manager.controller(manager.factory.informer(MACHINES), calls).watches(workload.informer(NODES), lambda _: [])
        await asyncio.sleep(1)
        assert (calls, manager._readiness()[0]) == (["default/n0"], 200)


async def test_elected_manager_ends_in_an_outage_of_its_cluster(management):
    """When the cluster of an elected `Manager` is down for 10 s, it should raise, which ends the program."""
    async with embedded_manager("machines", leader_election=True) as manager:
        manager.controller(manager.factory.informer(MACHINES), Calls())
        run = asyncio.create_task(manager.run())
        await asyncio.sleep(5)
        await management.stop()
        with pytest.raises(NotLeaderError):
            await asyncio.wait_for(run, 11)


@pytest.mark.long
@pytest.mark.parametrize("has_own_throttle", [False, True])
async def test_drainers_share_the_throttle_of_their_metrics(east, west, has_own_throttle):
    """When `Drainer`s share their metrics, one cluster's 429 should pause the other cluster, unless each has its own
    throttle. The gauges should cover those throttles too.
    """
    clock, registry = asyncio.get_running_loop().time, CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=clock))
    east.evictions.overload(times=None, retry_after=20)
    west.budget("web", 0)
    async with AsyncExitStack() as stack:
        for server in (east, west):
            server.pod(*server.nodes(1))
            api = await stack.enter_async_context(server.api_client())
            factory = await stack.enter_async_context(InformerFactory(api))
            throttle = EvictionThrottle(clock=clock) if has_own_throttle else None
            drainer = Drainer(factory, wake=lambda _: None, metrics=metrics, throttle=throttle)
            await drainer.step("n0")
        assert bool(west.asked) == has_own_throttle
        await asyncio.sleep(29)
        assert (await drainer.step("n0")).blocked
        assert registry.get_sample_value("eviction_blocked_keys")
