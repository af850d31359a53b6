"""The example programs of the documentation, run against the embedded server."""

import asyncio
import logging
from collections.abc import AsyncIterator
from functools import partial
from types import ModuleType
from typing import Any

import pytest
from attrs import define, field
from prometheus_client import CollectorRegistry

from eviction import PassResults
from informer import InformerFactory, InformerOptions, checks
from informer.controller import Manager
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, NODES, PODS
from tests.eviction.drains.simulation import Simulation
from tests.examples.programs import NODEPOOLS, drained_condition, example, running, use_virtual_clocks


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([NODEPOOLS, PODS, BUDGETS], bookmark_period=None) as server:
        yield server


def pool(server: FakeApiServer, name: str, timeout: str = "10m", **metadata: Any) -> str:
    """A stored pool; returns its uid."""
    spec = {"replicas": 3, "nodeDrainTimeout": timeout}
    made = server.create(NODEPOOLS, {"metadata": {"name": name, "namespace": "clusters", **metadata}, "spec": spec})
    return str(made["metadata"]["uid"])


# ---------------------------------------------------------------------- collector.py


@define
class Machines:
    """A cloud in memory."""

    left: list[Any] = field(factory=list)

    async def machines(self) -> list[Any]:
        return list(self.left)

    async def remove(self, machine: Any) -> None:
        self.left.remove(machine)


@pytest.fixture(scope="module")
def collector() -> ModuleType:
    return example("collector")


async def test_collector_removes_orphans_only_if_all_owners_are_valid(
    server: FakeApiServer, collector: ModuleType, caplog: pytest.LogCaptureFixture
) -> None:
    """When any NodePool fails validation, the example garbage collector should delete nothing. Once all are valid, it
    should do its normal job: delete exactly the cloud machines whose owning NodePool no longer exists.
    """
    caplog.set_level(logging.WARNING, "collector")
    owned, unreadable = pool(server, "pool-a"), pool(server, "bad", "1")
    cloud = Machines(
        left=[
            collector.Machine("m-owned", "clusters", "pool-a", owned),
            collector.Machine("m-bad", "clusters", "bad", unreadable),
            collector.Machine("m-orphan", "clusters", "gone", "uid-gone"),
            collector.Machine("m-older-life", "clusters", "pool-a", "uid-before"),
        ]
    )
    async with server.api_client() as api, InformerFactory(api) as factory:
        pools = factory.informer(NODEPOOLS, checks=[checks.duration("spec.nodeDrainTimeout")])
        await factory.wait_for_sync(timeout=10)
        assert not pools.lister.complete
        assert await collector.collect(api, pools, cloud) == []
        assert len(cloud.left) == 4
        assert "1 objects in scope cannot be read: clusters/bad" in caplog.text
        made = server.patch(NODEPOOLS, "bad", {"spec": {"nodeDrainTimeout": "1m"}}, namespace="clusters")
        await pools.wait_for_version(made["metadata"]["resourceVersion"], timeout=10)
        removed = await collector.collect(api, pools, cloud)
    assert [machine.id for machine in removed] == ["m-orphan", "m-older-life"]
    assert [machine.id for machine in cloud.left] == ["m-owned", "m-bad"]


async def test_collector_removes_nothing_if_an_owner_has_no_name(server: FakeApiServer, collector: ModuleType) -> None:
    """When a corrupt LIST response contains a NodePool without a name, the example garbage collector should not delete
    a cloud machine that looks orphaned. The nameless NodePool could be its owner.
    """
    pool(server, "pool-a")
    server.put_raw(NODEPOOLS, "nameless", lambda version: b'{"metadata":{"resourceVersion":"%s"}}' % version.encode())
    cloud = Machines(left=[collector.Machine("m", "clusters", "gone", "uid-gone")])
    async with server.api_client() as api, InformerFactory(api) as factory:
        pools = factory.informer(NODEPOOLS)
        await factory.wait_for_sync(timeout=10)
        assert (pools.lister.complete, len(pools.lister.withheld())) == (False, 0)
        assert await collector.collect(api, pools, cloud) == []
    assert len(cloud.left) == 1


async def test_collector_confirms_a_missing_owner_with_the_server(server: FakeApiServer, collector: ModuleType) -> None:
    """When a NodePool exists on the API server but is missing from the cache, the garbage collector in `docs/examples`
    should keep the cloud machine that this NodePool owns. It checks with the server before deleting an apparent orphan.
    """
    async with server.api_client() as api, InformerFactory(api) as factory:
        pools = factory.informer(NODEPOOLS)
        await factory.wait_for_sync(timeout=10)
        await server.wait_until(lambda: server.open_watches(NODEPOOLS) == 1)
        with server.drop_events():
            uid = pool(server, "new")
        cloud = Machines(left=[collector.Machine("m", "clusters", "new", uid)])
        assert await collector.collect(api, pools, cloud) == []
        orphan = collector.Machine("m-orphan", "clusters", "gone", "uid-gone")
        cloud.left.append(orphan)
        server.faults.add(match("list", NODEPOOLS), faults.status_answer(503, "ServiceUnavailable", "away"))
        assert await collector.collect(api, pools, cloud) == [orphan], "a failed lookup skips only its own machine"
        server.faults.add(
            match("watch", NODEPOOLS), faults.status_answer(503, "ServiceUnavailable", "away"), times=None
        )
        server.end_watches(NODEPOOLS)
        await asyncio.sleep(5)
        assert pools.health.state == "failing"
        asked = len(server.requests)
        assert await collector.collect(api, pools, cloud) == []
        assert not [one for one in server.requests[asked:] if one.namespace], "a cache that is not live asks nobody"
    assert len(cloud.left) == 1


# ---------------------------------------------------------------------- maintenance.py


@pytest.mark.long
@pytest.mark.ticking_too
async def test_maintenance_reports_a_blocked_and_then_timed_out_drain() -> None:
    """When a PDB blocks a drain until it times out, the example maintenance operator should report first the blockage
    and then the timeout, both in a node condition and in Prometheus metrics.
    """
    program, registry = example("maintenance"), CollectorRegistry()
    use_virtual_clocks(vars(program))
    value, options = registry.get_sample_value, InformerOptions(registry=registry)
    async with Simulation() as server, server.api_client() as api:
        server.add_resource(program.MAINTENANCES)
        server.pod(*server.nodes(1))
        server.patch(NODES, "n0", {"metadata": {"labels": {"pool": "a"}}})
        server.budget("web", 0)
        spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": "150s"}
        server.create(program.MAINTENANCES, {"metadata": {"name": "a"}, "spec": spec})

        async def later_condition() -> str:
            await asyncio.sleep(100)
            return "{reason}: {message}".format(**drained_condition(server.get(NODES, "n0")))

        manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        async with running(program.run(manager)):
            blocked = (
                "1 pod not evicted: default/web-0 (disruption budget web allows no disruption even with all its pods ready: "
                "add a replica or lower its minAvailable)"
            )
            assert await later_condition() == f"DrainBlocked: n0: {blocked}"
            assert value("eviction_oldest_block_seconds") == pytest.approx(100)
            assert value("eviction_blocked_keys") == 1
            assert await later_condition() == f"TimedOut: n0: time is up; {blocked}"
            assert (value("eviction_drain_timeouts_total"), value("eviction_blocked_keys")) == (1, 0)
            server.delete(program.MAINTENANCES, "a")
            assert await later_condition() == "NotRequested: "


@pytest.mark.long
async def test_maintenance_paces_each_node_separately(caplog: pytest.LogCaptureFixture) -> None:
    """When the example maintenance operator drains several nodes in one reconcile loop, each node should keep its own
    schedule. A blocked eviction is retried every 30 s and logged once, although the loop runs about every 2 s.
    """
    caplog.set_level(logging.INFO, "eviction.drain")
    program = example("maintenance")

    clock = asyncio.get_running_loop().time
    use_virtual_clocks(vars(program))

    def writes(node: str) -> list[float]:
        return [round(one.time - start, 1) for one in server.requests if one.method == "PATCH" and one.name == node]

    async with Simulation() as server, server.api_client() as api:
        server.add_resource(program.MAINTENANCES)
        timeouts = {"free": "1h", "blocked": "1h", "hurried": "11s", "unreadable": "1"}
        for node, (name, timeout) in zip(server.nodes(4), timeouts.items(), strict=True):
            server.patch(NODES, node, {"metadata": {"labels": {"pool": name}}})
            server.budget(name, int(name == "free"))
            server.pod(node, name)
            spec = {"nodeSelector": {"pool": name}, "drainTimeout": timeout}
            server.create(program.MAINTENANCES, {"metadata": {"name": name}, "spec": spec})
        registry, start = CollectorRegistry(), clock()
        options = InformerOptions(registry=registry)
        manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        async with running(program.run(manager)):
            await asyncio.sleep(100)
            passes = registry.get_sample_value(
                "informer_reconcile_total", {"controller": "one_pass", "result": "requeue"}
            )
            assert passes == pytest.approx(56, abs=2)  # every 2 s, and when a drain asks for a step
            assert [at for at, pod in server.asked if pod.startswith("blocked")] == pytest.approx(
                [0, 30, 60, 90], abs=1
            )
            assert [writes(f"n{number}") for number in range(4)] == [[0, 0, 0, 0.5], [0] * 3, [0, 0, 0, 11], []]
            lists = [one for one in server.requests if one.verb == "list" and "n0" in str(one.query)]
            assert len([one for one in lists if one.time > start + 5 and one.plural == "pods"]) == 3
            assert sum("disruption budget blocked" in message for message in caplog.messages) == 1

            server.delete(program.MAINTENANCES, "blocked")
            await asyncio.sleep(10)
            assert server.cordoned("n1")
            server.delete(program.MAINTENANCES, "unreadable")
            await asyncio.sleep(1)
            assert [server.cordoned(f"n{number}") for number in range(4)] == [True, False, True, False]


async def test_a_maintenance_keeps_the_cordon_of_someone_else() -> None:
    """When a Maintenance custom resource is deleted, the example maintenance operator should uncordon only the nodes
    that it cordoned itself.
    """
    program = example("maintenance")
    program.PassResults = partial(PassResults, clock=asyncio.get_running_loop().time)
    async with Simulation() as server, server.api_client() as api:
        server.add_resource(program.MAINTENANCES)
        nodes = server.nodes(3)
        for node in nodes:
            server.patch(NODES, node, {"metadata": {"labels": {"pool": "a"}}, "spec": {"unschedulable": node != "n0"}})
        spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": "1h"}
        server.create(program.MAINTENANCES, {"metadata": {"name": "a"}, "spec": spec})
        async with running(
            program.run(Manager("test", leader_election=False, api=api, port=None, handle_signals=False))
        ):
            await asyncio.sleep(5)
            server.patch(NODES, "n2", {"spec": {"unschedulable": None}})  # the next cordon is the operator's own
            await asyncio.sleep(5)
            assert all(map(server.cordoned, nodes))
            server.delete(program.MAINTENANCES, "a")
            await asyncio.sleep(5)
        assert [server.cordoned(node) for node in nodes] == [False, True, False]
        assert not any(node["metadata"].get("annotations") for node in server.objects(NODES))


async def test_maintenance_does_not_trust_an_outdated_cache_of_pods() -> None:
    """When the watch of pods is failing and has missed a pod, the example maintenance operator should not call that
    pod's node drained.
    """
    program = example("maintenance")
    use_virtual_clocks(vars(program))
    async with Simulation() as server, server.api_client() as api:
        server.add_resource(program.MAINTENANCES)
        server.patch(NODES, *server.nodes(1), {"metadata": {"labels": {"pool": "a"}}})
        manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False)
        async with running(program.run(manager)):
            await asyncio.sleep(5)
            server.forbid(PODS)
            server.end_watches(PODS)
            await asyncio.sleep(5)
            server.pod("n0")
            spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": "1h"}
            server.create(program.MAINTENANCES, {"metadata": {"name": "a"}, "spec": spec})
            await asyncio.sleep(10)
            assert drained_condition(server.get(NODES, "n0"))["status"] == "False"
