"""The example programs of the documentation, run against the embedded server."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import logging
import sys
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from attrs import define, field
from prometheus_client import CollectorRegistry

from eviction import Deadline, PassResults
from informer import InformerFactory, InformerOptions, Resource, checks
from informer.controller import Manager
from informer.resources import EVENTS, VOLUME_ATTACHMENTS
from informer.testing import FakeApiServer, faults, match, now
from informer.testing.eviction import BUDGETS, NODES, PODS
from tests.eviction.drains.simulation import Simulation

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples"
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


def example(name: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(f"example_{name}", EXAMPLES / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module  # where attrs looks annotations up
    spec.loader.exec_module(module)
    return module


def use_virtual_clocks(names: dict[str, Any]) -> None:
    """Put a program's deadlines and requeues on virtual time."""
    clock = asyncio.get_running_loop().time
    names["datetime"] = SimpleNamespace(now=lambda _zone: now(), fromisoformat=datetime.fromisoformat)
    names["Deadline"] = Mock(wraps=Deadline, since=lambda *limit: Deadline.since(*limit, now=now(), clock=clock))
    names["PassResults"] = partial(PassResults, clock=clock)


@contextlib.asynccontextmanager
async def running(program: Any) -> AsyncIterator[None]:
    """A coroutine beside the test, which must not have ended by itself."""
    task = asyncio.create_task(program)
    try:
        yield
        assert not task.done(), task
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([NODEPOOLS, PODS, BUDGETS], bookmark_period=None) as server:
        yield server


def pool(server: FakeApiServer, name: str, timeout: str = "10m", **metadata: Any) -> str:
    """A stored pool; returns its uid."""
    spec = {"replicas": 3, "nodeDrainTimeout": timeout}
    made = server.create(NODEPOOLS, {"metadata": {"name": name, "namespace": "clusters", **metadata}, "spec": spec})
    return str(made["metadata"]["uid"])


# ---------------------------------------------------------------------- nodepools.py


@contextlib.asynccontextmanager
async def retiring(**spec: Any) -> AsyncIterator[tuple[Simulation, dict[str, float]]]:
    """The operator, a pool with this spec, and its node n0. Yields the server, and when each machine was switched off."""
    program, off = example("nodepools"), dict[str, float]()
    use_virtual_clocks(vars(program))

    async def switch_off(node: str) -> None:
        off.setdefault(node, server.elapsed)

    async with Simulation() as server, server.api_client() as api:
        server.add_resource(NODEPOOLS)
        server.add_resource(EVENTS)
        server.create(NODEPOOLS, {"metadata": {"name": "a", "namespace": "clusters"}, "spec": spec})
        server.nodes(2)
        server.patch(program.NODES, "n0", {"metadata": {"labels": {program.POOL: "a"}}})
        options = InformerOptions(registry=CollectorRegistry())
        manager = Manager("nodepools", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        async with running(program.run(manager, "clusters", switch_off)):
            yield server, off


def warning_events(server: FakeApiServer) -> list[str]:
    """Return the message of each Warning event, as often as it was recorded."""
    return [one["message"] for one in server.objects(EVENTS) if one["type"] == "Warning" for _ in range(one["count"])]


@pytest.mark.parametrize(("limit", "warnings"), [("10s", 1), ("0", 0)])
async def test_machine_stays_on_until_volumes_detach(
    limit: str, warnings: int, caplog: pytest.LogCaptureFixture
) -> None:
    """When a volume is still attached after the drain timeout, the example NodePool operator should keep the machine
    running until the volume detaches, and warn if that takes longer than `nodeVolumeDetachTimeout`.
    """
    async with retiring(replicas=0, nodeDrainTimeout="5s", nodeVolumeDetachTimeout=limit) as (server, off):
        server.pod("n0", detaches_after=39)
        await asyncio.sleep(50)
        assert [node["metadata"]["name"] for node in server.objects(NODES)] == ["n1"]
        assert ["1 volume still attached" in message for message in warning_events(server)] == [True] * warnings
    assert list(off) == ["n0"]
    assert 39.75 <= off["n0"] <= 39.75 * 1.1
    assert [one.getMessage() for one in caplog.records if one.levelno >= logging.ERROR] == []


async def test_cancelled_pool_drain_keeps_a_cordon_set_by_someone_else() -> None:
    """When the example NodePool operator starts to drain a node that someone else had cordoned, and the drain is then
    called off, the operator should leave the node cordoned.
    """
    async with retiring(replicas=1) as (server, _):
        server.budget("web", 0)
        server.pod("n0")
        server.patch(NODES, "n0", {"spec": {"unschedulable": True}})
        for replicas in (0, 1):
            server.patch(NODEPOOLS, "a", {"spec": {"replicas": replicas}}, namespace="clusters")
            await asyncio.sleep(10)
        assert (server.cordoned("n0"), len(server.asked)) == (True, 1)


async def test_scaling_up_during_a_drain_uncordons_the_node() -> None:
    """When a NodePool is scaled back up while its node is still draining, the example NodePool operator should uncordon
    the node and stop evicting.
    """
    async with retiring(replicas=0) as (server, off):
        server.budget("web", 0)
        server.pod("n0")
        await asyncio.sleep(10)
        assert server.cordoned("n0")
        server.patch(NODEPOOLS, "a", {"spec": {"replicas": 1}}, namespace="clusters")
        await asyncio.sleep(10)
        server.budget("web", 1)
        await asyncio.sleep(100)
        assert (server.cordoned("n0"), server.evicted, off) == (False, [], {})


async def test_drain_pauses_while_its_node_pool_is_invalid() -> None:
    """When the example operator is draining the nodes of a NodePool and someone puts an invalid duration in that
    NodePool's spec, the operator should evict nothing until it is fixed.
    """
    async with retiring(replicas=0) as (server, off):
        server.budget("web", 0)
        server.pod("n0")
        await asyncio.sleep(10)
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1"}}, namespace="clusters")
        await asyncio.sleep(1)
        server.budget("web", 1)
        await asyncio.sleep(100)
        assert (server.evicted, off) == ([], {})
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1h"}}, namespace="clusters")
        await asyncio.sleep(2)
        assert (len(server.evicted), list(off)) == (1, ["n0"])


async def test_pool_that_is_repaired_after_its_deadline_is_drained_first() -> None:
    """When a typo pauses a drain until after its deadline, the example NodePool operator should say so, and evict the
    pods at the pace of their PDB before it switches off the machine.
    """
    async with retiring(replicas=0, nodeDrainTimeout="1m") as (server, off):
        server.budget("web", 0)
        pods = [server.pod("n0") for _ in range(3)]
        await asyncio.sleep(10)
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1"}}, namespace="clusters")
        await asyncio.sleep(1)
        server.budget("web", 1, replaced_after=10)
        await asyncio.sleep(100)
        assert "nodeDrainTimeout" in server.get(NODES, "n0")["metadata"]["annotations"]["example.test/drain"]
        server.patch(NODEPOOLS, "a", {"spec": {"nodeDrainTimeout": "1m"}}, namespace="clusters")
        await asyncio.sleep(30)
        assert max(server.removed[pod] for pod in pods) <= off["n0"]


@pytest.mark.parametrize("started_ago", [0, 20])
@pytest.mark.parametrize("daemonset_volume", [False, True])
async def test_timeout_warns_and_forces_nothing(started_ago: int, daemonset_volume: bool) -> None:
    """When a PDB blocks a drain, the example NodePool operator should warn once at the stored deadline, and switch off
    the machine only after the pod has been evicted.
    """
    async with retiring(replicas=0, nodeDrainTimeout="45s") as (server, off):
        since = (now() - timedelta(seconds=started_ago)).isoformat()
        server.patch(NODES, "n0", {"metadata": {"annotations": {"example.test/retiring-since": since}}})
        server.budget("web", 0)
        pod = server.pod("n0")
        server.pod("n0", "agent", owner="DaemonSet", detaches_after=1 if daemonset_volume else None)
        await asyncio.sleep(44 - started_ago)
        assert warning_events(server) == []
        await asyncio.sleep(2)
        annotation = server.get(NODES, "n0")["metadata"]["annotations"]["example.test/drain"]
        assert "disruption budget web" in annotation
        assert warning_events(server) == [annotation]
        await asyncio.sleep(400)
        assert (warning_events(server), off) == ([annotation], {})
        server.budget("web", 1)
        await asyncio.sleep(2)
        assert server.removed[pod] <= off["n0"]


async def test_blocked_machine_stays_on_while_a_volume_detaches_late() -> None:
    """When a PDB blocks one pod, and another pod's volume begins to detach after the timeout, the example NodePool
    operator should keep the machine running, even if the node is unreachable for a moment.
    """
    async with retiring(replicas=0, nodeDrainTimeout="5s") as (server, off):
        server.budget("web", 0)
        server.pod("n0")
        server.pod("n0", "db", stops_after=10, detaches_after=50)
        server.later(20, server.budget, "web", 1)
        server.later(30, server.report, "n0", "Unknown")
        server.later(35, server.report, "n0", "True")
        await asyncio.sleep(60)
        assert off == {}
        await asyncio.sleep(10)
        assert (server.attached, list(off)) == ({}, ["n0"])


async def test_pod_that_arrives_during_the_last_checks_keeps_the_machine_on() -> None:
    """When a pod arrives while the example NodePool operator lists the attachments, it should not switch off under it."""
    async with retiring(replicas=0) as (server, off):
        server.faults.add(match("list", VOLUME_ATTACHMENTS), faults.Delay(2), times=None)
        await asyncio.sleep(2)  # the pause after the cordon, and half of the list
        server.pod("n0", stops_after=30)
        await asyncio.sleep(25)
        assert off == {}
        await asyncio.sleep(25)
        assert list(off) == ["n0"]


async def test_late_drain_warns_once_for_each_timeout() -> None:
    """When a late drain keeps making progress, the example NodePool operator should not warn at every change."""
    async with retiring(replicas=0, nodeDrainTimeout="5s", nodeVolumeDetachTimeout="10s") as (server, _):
        for number in range(1, 4):
            server.pod("n0", f"app{number}", stops_after=8 * number, detaches_after=999)
        await asyncio.sleep(60)
        assert sorted("still attached" in message for message in warning_events(server)) == [False, True]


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


# ---------------------------------------------------------------------- drainer.py


@pytest.mark.ticking_too
async def test_drainer_reports_a_blocked_and_then_timed_out_drain() -> None:
    """When a PDB blocks a drain until it times out, the example drain operator should report first the blockage and
    then the timeout, both in a node condition and in Prometheus metrics.
    """
    drainer, registry = example("drainer"), CollectorRegistry()
    value, options = registry.get_sample_value, InformerOptions(registry=registry)
    async with Simulation() as server, server.api_client() as api:
        server.pod(*server.nodes(1))
        server.budget("web", 0)

        async def condition_after(since: str | None) -> str:
            server.patch(drainer.NODES, "n0", {"metadata": {"annotations": {drainer.SINCE: since}}})
            await asyncio.sleep(100)
            return "{reason}: {message}".format(**server.get(drainer.NODES, "n0")["status"]["conditions"][0])

        manager = Manager("drainer", leader_election=False, api=api, port=None, handle_signals=False, options=options)
        async with running(drainer.run(manager)):
            blocked = (
                "1 pod not evicted: default/web-0 (disruption budget web allows no disruption even with all its pods ready: "
                "add a replica or lower its minAvailable)"
            )
            assert await condition_after(datetime.now(UTC).isoformat()) == f"DrainBlocked: n0: {blocked}"
            assert value("eviction_oldest_block_seconds") == pytest.approx(100)
            assert value("eviction_blocked_keys") == 1
            assert await condition_after("2020-01-01T00:00:00Z") == f"TimedOut: n0: time is up; {blocked}"
            assert (value("eviction_drain_timeouts_total"), value("eviction_blocked_keys")) == (1, 0)
            assert await condition_after(None) == "NotRequested: "


# ---------------------------------------------------------------------- maintenance.py


async def test_maintenance_paces_each_node_separately(caplog: pytest.LogCaptureFixture) -> None:
    """When the example maintenance operator drains several nodes in one reconcile loop, each node should keep its own
    schedule. A blocked eviction is retried and logged every 30 s, although the loop runs about every 2 s.
    """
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
            assert passes == pytest.approx(51, abs=2)
            assert [at for at, pod in server.asked if pod.startswith("blocked")] == pytest.approx(
                [0, 30, 60, 90], abs=1
            )
            assert [writes(f"n{number}") for number in range(4)] == [[0, 0, 1], [0, 0], [0, 0, 11], []]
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
            assert server.get(NODES, "n0")["metadata"]["annotations"][program.STATE] == "draining"
