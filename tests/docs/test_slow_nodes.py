"""The manual's passes over nodes, when a request hangs or an evicted pod keeps returning."""

import asyncio
import logging
from functools import partial

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from informer.resources import NODES, PODS
from informer.testing import End, faults, match, now
from tests.docs.pages import load
from tests.eviction.drains.simulation import TOLERATES, Simulation
from tests.examples.programs import drained_condition, running, use_virtual_clocks

NAMES = ["n0", "n1", "n2", "n3"]
HANG = faults.NoAnswer(End.STALL)


@pytest.fixture
async def server():
    async with Simulation() as server:
        server.nodes(len(NAMES))
        yield server


def fail_evictions(server, pod, fault):
    server.faults.add(match("create", PODS, subresource="eviction", name=pod), fault, times=None)


def label_nodes(server, labels):
    for node in NAMES:
        server.patch(NODES, node, {"metadata": {"labels": labels}})


def manager(api):
    options = InformerOptions(registry=CollectorRegistry())
    return Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)


async def run_teardown(server, api):
    names = load("examples/teardown.py")
    label_nodes(server, {names["POOL"]: "a"})
    server.add_resource(names["NODEPOOLS"])
    server.create(names["NODEPOOLS"], {"metadata": {"name": "a", "finalizers": ["example.test/hold"]}, "spec": {}})
    server.delete(names["NODEPOOLS"], "a")
    await names["run"](api, "default", set(), now)


async def run_maintenance(server, api):
    names = load("examples/maintenance.py")
    use_virtual_clocks(names)
    label_nodes(server, {"pool": "a"})
    server.add_resource(names["MAINTENANCES"])
    spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": "1h"}
    server.create(names["MAINTENANCES"], {"metadata": {"name": "a"}, "spec": spec})
    await names["run"](manager(api))


every_async_pass = pytest.mark.parametrize("run", [run_teardown, run_maintenance])


@pytest.mark.long
@every_async_pass
async def test_hanging_node_delays_the_next_by_a_second(run, server):
    """When the evictions of three nodes hang, it should start one node per second, and evict the fourth node's pod."""
    *hanging, free = map(server.pod, NAMES)
    for pod in hanging:
        fail_evictions(server, pod, HANG)
    async with server.api_client() as api, running(run(server, api)):
        await asyncio.sleep(10)
    times = [request.time for request in server.requests if request.subresource == "eviction"]
    assert [time - times[0] for time in times] == pytest.approx([0, 1, 2, 3], abs=0.1)
    assert [*server.removed] == [free]


@pytest.mark.quick_cases(1)
@every_async_pass
async def test_overload_stops_the_later_nodes(run, server):
    """When the first node's eviction meets an overload, it should not have started the other nodes' evictions."""
    for node in NAMES:
        server.pod(node)
    server.evictions.overload(times=None, retry_after=20)
    async with server.api_client() as api, running(run(server, api)):
        await asyncio.sleep(10)
    assert server.refused == 1


async def test_returning_pod_shows_in_the_log(server, caplog):
    """When a pod returns to its cordoned node while another node is blocked, it should log one eviction and the return."""
    caplog.set_level(logging.INFO)
    server.pod("n0", comes_back=True, tolerations=TOLERATES)
    server.pod("n1", "db")
    server.budget("db", 0)
    async with server.api_client() as api, running(run_teardown(server, api)):
        await asyncio.sleep(35)
    logged = [message for message in caplog.messages if ": evicted " in message]
    assert logged == [f"n0: evicted default/{pod}" for _, _, pod in server.evicted]
    assert (len(logged), caplog.text.count("left running")) == (1, 1)


@pytest.mark.long
async def test_returning_pod_shows_in_the_condition(server):
    """When a pod returns to its cordoned node, maintenance.py should evict it once, and name the replacement."""
    server.pod("n0", comes_back=True, tolerations=TOLERATES)
    async with server.api_client() as api, running(run_maintenance(server, api)):
        await asyncio.sleep(70)
    (replacement,) = server.on("n0")
    assert len(server.evicted) == 1
    assert replacement in drained_condition(server.get(NODES, "n0"))["message"]


@pytest.mark.long
async def test_drainer_does_not_wait_for_the_slowest_node(server):
    """When three nodes' evictions hang under a `Drainer`, it should take the fourth through several steps meanwhile."""
    names = load("eviction: operate")
    label_nodes(server, {names["DRAIN"]: ""})
    server.budget("db", 1)
    for node in NAMES[:3]:
        fail_evictions(server, server.pod(node), HANG)
        server.pod("n3", "db")
    async with server.api_client() as api, running(names["operate"](manager(api))):
        await asyncio.sleep(10)
    assert server.get(NODES, "n3")["metadata"]["annotations"][names["DRAIN"]] == "n3: drained"


def readme_pass(evict):
    return load("README: one_pass")["one_pass"](NAMES, evict)


@pytest.mark.long
@pytest.mark.parametrize("fault", [HANG, faults.NoAnswer(End.RESET)], ids=["hang", "reset"])
async def test_blocking_pass_goes_on_without_a_response(fault, server):
    """When the first eviction times out or is reset, it should evict the other pods of all nodes, and retry soon."""
    client = pytest.importorskip("kubernetes.client")
    first, *others = [server.pod(node, containers=[{"name": "main"}]) for node in ("n0", "n0", "n0", "n1")]
    fail_evictions(server, first, fault)

    class ImpatientApi(client.CoreV1Api):
        """A blocking client waits in real time, so this shortens the timeout of the request that hangs."""

        def create_namespaced_pod_eviction(self, name, *arguments, _request_timeout):
            timeout = (_request_timeout, 0.01) if name == first and fault is HANG else _request_timeout
            return super().create_namespaced_pod_eviction(name, *arguments, _request_timeout=timeout)

    with client.ApiClient(client.Configuration(host=server.url)) as api:
        requeue = await asyncio.to_thread(readme_pass, partial(load("throttle: drain")["evict"], ImpatientApi(api)))
    assert [pod for _, _, pod in server.evicted] == others
    assert requeue.delay <= 30


@pytest.mark.long
async def test_maintenance_withdraws_drained_for_a_pod_that_it_may_not_evict(server):
    """When a pod with an emptyDir volume arrives on a drained node, it should mark the node as blocked."""
    async with server.api_client() as api, running(run_maintenance(server, api)):
        for seconds, reason in ((10, "Drained"), (25, "DrainBlocked")):
            await asyncio.sleep(seconds)
            assert drained_condition(server.get(NODES, "n0"))["reason"] == reason
            server.pod("n0", volumes=[{"name": "scratch", "emptyDir": {}}])
