"""The examples drain a workload cluster from a management cluster, with only the permissions that they document."""

import asyncio
import logging
import sys
from contextlib import asynccontextmanager
from functools import partial

import aiohttp
import pytest
import yaml

from informer.resources import EVENTS, LEASES, NODES, PODS
from tests.controlplane import reserved_ports
from tests.docs.pages import ROOT
from tests.docs.test_namespaces_page import load_main
from tests.examples.machines_operator import MACHINES
from tests.examples.programs import EXAMPLES, NODEPOOLS, example, running
from tests.processes import within
from tests.real.clusters import CRDS, may_read, wait_until
from tests.real.draining import Pool
from tests.real.servers import own_server
from tests.real.test_drain_real import drain_rules
from tests.real.watching import until

pytestmark = [pytest.mark.real, pytest.mark.one_client]

POOL = {"hypershift.openshift.io/nodePool": "blue"}


@pytest.fixture(scope="module")
def management_server():
    with own_server("cluster", controllers=False) as server:
        yield server


@pytest.fixture(scope="module")
def workload_server():
    with own_server("cluster") as server:
        yield server


@pytest.fixture
async def management(management_server):
    async with management_server.cluster() as cluster:
        yield cluster


@pytest.fixture
async def pool(workload_server):
    async with workload_server.cluster() as cluster:
        yield Pool(cluster, await cluster.namespace())


@pytest.fixture
async def node(management, pool):
    """A Node with a protected pod. The management cluster has a Node of the same name, which must stay unchanged."""
    (name,) = await pool.nodes(1, **POOL)
    await pool.app("db", 1)
    await pool.budget("db", 0)
    namesake = await management.create(NODES, {"metadata": {"name": name, "labels": POOL}})
    yield name
    assert await management.get(NODES, name) == namesake


def may(resource, *verbs):
    return may_read(resource) | {"verbs": list(verbs)}


def machine_crd():
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "machines", "kind": "Machine"}
    spec = {"group": "example.test", "scope": "Namespaced", "names": names, "versions": [version]}
    return {"metadata": {"name": "machines.example.test"}, "spec": spec}


@pytest.fixture
async def _machines(management):
    installed = (await management.request("GET", CRDS.path()))["items"]
    if not any(crd["spec"]["names"]["kind"] == "Machine" for crd in installed):
        await management.install(machine_crd(), MACHINES)


async def restart_while_blocked(start, pool, node, workload_server, caplog, is_finished):
    """Run a program through a blocking PDB, a restart and an outage of the workload cluster, and then let it finish."""

    async def logs(text):
        caplog.clear()
        await until(lambda: text in caplog.text)

    caplog.set_level(logging.INFO)
    pods = await pool.pods(node)
    async with running(start()):
        await logs("disruption budget db")
    async with running(start()):
        await logs("disruption budget db")
        async with workload_server.api.down():
            await logs(f"[https://127.0.0.1:{workload_server.api.port}] ")
        assert (await pool.pods(node), await pool.cordoned(node), await is_finished()) == (pods, True, False)
        await pool.cluster.kubectl("delete", "pdb", "db", "-n", pool.namespace)
        await wait_until(is_finished)


async def test_teardown_drains_the_hosted_cluster(management, pool, node, workload_server, monkeypatch, caplog):
    """When teardown.py gets a hosted cluster's kubeconfig, it should drain only that cluster's node of the pool."""
    crd = await asyncio.to_thread((EXAMPLES / "demo_nodepools.crd.yaml").read_text)
    await management.install(yaml.safe_load(crd), NODEPOOLS)
    metadata = {"name": "blue", "namespace": "default", "finalizers": ["example.test/hold"]}
    await management.create(NODEPOOLS, {"metadata": metadata, "spec": {}})
    await management.delete(NODEPOOLS, "blue", namespace="default")
    monkeypatch.setenv("KUBECONFIG", str(await management.account(may_read(NODEPOOLS))))
    may_evict = {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]}
    hosted = await pool.cluster.account(may(NODES, "list", "watch", "patch"), may_read(PODS), may_evict)

    async def is_empty():
        return not await pool.pods(node)

    program = example("teardown")
    # A restarting API server can send a 403, after which the default throttle waits for five minutes.
    program.EvictionThrottle = partial(program.EvictionThrottle, interval=2, max_interval=2)
    start = partial(program.main, "default", set(), str(hosted))
    await restart_while_blocked(start, pool, node, workload_server, caplog, is_empty)


@pytest.mark.usefixtures("_machines")
async def test_main_releases_a_machine_after_its_drain(management, pool, node, workload_server, monkeypatch, caplog):
    """When the `main` of docs/informer.md finalizes a Machine, it should first drain the workload cluster's Node."""
    metadata = {"name": "m", "namespace": "default", "finalizers": ["example.test/drain"]}
    await management.create(MACHINES, {"metadata": metadata, "spec": {"nodeName": node}})
    await management.delete(MACHINES, "m", namespace="default")
    account = await management.account(
        may(MACHINES, "get", "list", "watch", "patch"),
        may(EVENTS, "create", "patch"),
        may(LEASES, "create", "get", "update"),
    )
    monkeypatch.setenv("KUBECONFIG", str(account))
    account.with_name("default").symlink_to(await pool.cluster.account(*drain_rules()))
    pods_at_switch_off = {}

    async def switch_off(key):
        pods_at_switch_off.setdefault(key, await pool.pods(node))

    async def is_released():
        return not (await management.request("GET", MACHINES.path("default")))["items"]

    start = partial(load_main(monkeypatch)["run"], ["lost", "default"], account.parent, switch_off)
    await restart_while_blocked(start, pool, node, workload_server, caplog, is_released)
    assert pods_at_switch_off == {"default/m": {}}
    assert "disruption budget db" in await management.kubectl("get", "events", "-n", "default")


@asynccontextmanager
async def replica(directory, *namespaces):
    """Run the page's `main` as a process. Yield it, and a function that waits for a response from its `/readyz`."""

    async def responds(status, text):
        try:
            async with aiohttp.request("GET", f"http://127.0.0.1:{port}/readyz") as response:
                return response.status == status and text in await response.text()
        except aiohttp.ClientConnectionError:
            assert process.returncode is None
            return False

    with reserved_ports() as port:
        arguments = ["-m", "tests.real.machines_replica", str(port), directory, *namespaces]
        process = await asyncio.create_subprocess_exec(sys.executable, *arguments, cwd=ROOT)
        async with within(process):
            yield process, lambda status, text: wait_until(partial(responds, status, text))


@pytest.mark.usefixtures("_machines")
async def test_standby_of_main_is_ready_and_takes_over(management, pool, node, monkeypatch):
    """When two processes run `main` and Machines are forbidden in one namespace, it should keep the standby ready, and
    finish the other namespace's drain after a failover.
    """

    async def allow_machines(namespace):
        create = f"kubectl -n {namespace} create"
        await management.shell(f"{create} role machines --verb=get,list,watch,patch --resource=machines.example.test")
        await management.shell(f"{create} rolebinding machines --role=machines --group=system:serviceaccounts")

    async def is_released():
        return not (await management.request("GET", MACHINES.path(allowed)))["items"]

    forbidden, allowed = await management.namespace(), await management.namespace()
    await management.discovered(MACHINES)
    await allow_machines(allowed)
    metadata = {"name": "m", "namespace": allowed, "finalizers": ["example.test/drain"]}
    await management.create(MACHINES, {"metadata": metadata, "spec": {"nodeName": node}})
    await management.delete(MACHINES, "m", namespace=allowed)
    account = await management.account(may(EVENTS, "create", "patch"), may(LEASES, "create", "get", "update"))
    monkeypatch.setenv("KUBECONFIG", str(account))
    workload = await pool.cluster.account(*drain_rules())
    for namespace in (forbidden, allowed):
        account.with_name(namespace).symlink_to(workload)

    async with replica(account.parent, forbidden, allowed) as (leader, leader_responds):
        await leader_responds(503, "403 Forbidden")
        async with replica(account.parent, forbidden, allowed) as (_, standby_responds):
            await standby_responds(200, "placeholder")
            await wait_until(partial(pool.cordoned, node))
            leader.kill()
            await standby_responds(503, "403 Forbidden")  # it has become the leader
            assert not await is_released()
            await pool.cluster.kubectl("delete", "pdb", "db", "-n", pool.namespace)
            await wait_until(is_released)
            assert not await pool.pods(node)
            await allow_machines(forbidden)
            await standby_responds(200, forbidden)
