"""docs/examples/machines.py does what its docstring says."""

import asyncio
import logging

import pytest

from informer import checks
from informer.resources import EVENTS, NODES, VOLUME_ATTACHMENTS
from informer.testing import faults, match
from tests.docs.scenes import Change, Operator
from tests.eviction.drains.simulation import Simulation
from tests.examples.machines_operator import MACHINES, add_machine, names, two_clusters


@pytest.fixture
async def clusters():
    async with two_clusters() as clusters:
        clusters.workload.nodes(1)
        yield clusters


async def delete_machine(clusters, seconds, **spec):
    add_machine(clusters.management, "n0", **spec)
    clusters.management.delete(MACHINES, "n0")
    await clusters.restart()
    await asyncio.sleep(seconds)


def warnings(clusters):
    return " ".join(event["message"] for event in clusters.management.objects(EVENTS) if event["type"] == "Warning")


@pytest.mark.long
async def test_drain_resumes_as_soon_as_the_pdb_allows_it(clusters):
    """When a PDB stops blocking the drain, it should release the Machine without waiting for the next requeue."""
    clusters.workload.pod("n0")
    clusters.workload.budget("web", 0)
    await delete_machine(clusters, 65)
    assert not clusters.switched_off
    clusters.workload.budget("web", 1)
    await asyncio.sleep(3)
    assert (clusters.switched_off, names(clusters.management, MACHINES)) == ({"n0"}, set())


@pytest.mark.long
@pytest.mark.parametrize("cause", ["emptyDir", "unreachable"])
async def test_events_say_what_needs_a_person(clusters, cause):
    """When a drain cannot finish by itself, it should keep the Machine and say why."""
    volumes = [{"name": "cache", "emptyDir": {}}] if cause == "emptyDir" else []
    clusters.workload.pod("n0", stops_after=None, volumes=volumes)
    if cause == "unreachable":
        clusters.workload.report("n0", "Unknown")
    await delete_machine(clusters, 900)
    assert cause in warnings(clusters)
    assert not clusters.switched_off


@pytest.mark.long
async def test_removing_the_node_name_releases_the_machine(clusters):
    """When the workload cluster is gone, it should keep the Machine until `spec.nodeName` is removed."""
    await clusters.workload.stop()
    await delete_machine(clusters, 300)
    assert not clusters.switched_off
    clusters.management.patch(MACHINES, "n0", {"spec": {"nodeName": None}})
    await asyncio.sleep(1)
    assert not names(clusters.management, MACHINES)


async def test_missing_node_is_reported(clusters):
    """When a Machine names a Node that does not exist, it should release the Machine with a Warning Event."""
    await delete_machine(clusters, 5, nodeName="typo")
    assert (names(clusters.management, MACHINES), warnings(clusters)) == (set(), "typo: the node does not exist")


@pytest.mark.parametrize("accepts_events", [True, False])
async def test_machine_without_a_node_name_is_reported(clusters, caplog, accepts_events):
    """When the Node's name is in another field, it should release the Machine with a Warning Event and a log line."""
    if not accepts_events:
        clusters.management.faults.add(match(resource=EVENTS), faults.Answer(403), times=None)
    add_machine(clusters.management, "n0", nodeRef={"name": "n0"})
    clusters.management.patch(MACHINES, "n0", {"spec": {"nodeName": None}})
    clusters.management.delete(MACHINES, "n0")
    await clusters.restart()
    await asyncio.sleep(5)
    assert (clusters.switched_off, names(clusters.management, MACHINES)) == ({"n0"}, set())
    assert ("machines", logging.WARNING, "default/n0 names no Node to drain") in caplog.record_tuples
    assert warnings(clusters) == ("names no Node to drain" if accepts_events else "")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("node", [0, False, [], "n0/"])
async def test_invalid_node_name_keeps_the_machine(clusters, caplog, node):
    """When `spec.nodeName` is not a name, it should log an error, and not assume that no Node has joined."""
    await delete_machine(clusters, 5, nodeName=node)
    assert not clusters.switched_off
    assert ("informer.controller", "ERROR") in {(record.name, record.levelname) for record in caplog.records}


async def test_machine_stays_while_volume_attachments_are_forbidden(clusters, caplog):
    """When the operator may not list VolumeAttachments, it should keep the machine, and later wait for the volume."""
    caplog.set_level("INFO", "eviction.drain")
    clusters.workload.pod("n0", detaches_after=200)
    clusters.workload.forbid(VOLUME_ATTACHMENTS)
    await delete_machine(clusters, 30)
    assert "needs permission to list volumeattachments" in caplog.text
    clusters.workload.allow(VOLUME_ATTACHMENTS)
    await asyncio.sleep(160)
    assert (clusters.workload.on("n0"), clusters.switched_off) == ([], set())
    await asyncio.sleep(60)
    assert clusters.switched_off == {"n0"}


async def test_pod_that_arrives_during_the_check_of_the_volumes_is_noticed(clusters):
    """When a protected pod arrives during a slow list of VolumeAttachments, it should keep the machine on."""
    workload = clusters.workload
    check = match("list", VOLUME_ATTACHMENTS)
    slow = workload.faults.add(check, faults.Delay(20), times=2)  # the first list only checks the permission
    await delete_machine(clusters, 10)
    workload.budget("web", 0)
    workload.pod("n0")
    await asyncio.sleep(60)
    assert (slow.hits, clusters.switched_off) == (2, set())


async def test_machine_stays_on_while_a_volume_detaches_late(clusters):
    """When a PDB blocks one pod for a while, and another pod's volume detaches later still, it should keep the machine
    on until then, even if the node is unreachable for a moment.
    """
    workload = clusters.workload
    workload.budget("web", 0)
    workload.pod("n0")
    workload.pod("n0", "db", stops_after=10, detaches_after=50)
    workload.later(20, workload.budget, "web", 1)
    workload.later(30, workload.report, "n0", "Unknown")
    workload.later(35, workload.report, "n0", "True")
    await delete_machine(clusters, 60)
    assert not clusters.switched_off
    await asyncio.sleep(10)
    assert (workload.attached, clusters.switched_off) == ({}, {"n0"})


@pytest.mark.long
async def test_volume_of_a_daemonset_keeps_no_machine_on(clusters):
    """When only the volume of a DaemonSet's pod is still attached, it should switch off the machine."""
    agent = clusters.workload.pod("n0", "agent", owner="DaemonSet", detaches_after=1)
    clusters.workload.pod("n0", detaches_after=2)
    await delete_machine(clusters, 10)
    assert ([*clusters.workload.attached], clusters.switched_off) == ([agent], {"n0"})


class TestMachines(Operator):
    """The Machines and their Nodes are in one cluster here."""

    program = "examples/machines.py"
    server_class = Simulation
    resources = (MACHINES,)
    seconds = 120
    checks = ((MACHINES, checks.duration("spec.bootTimeout")),)
    typos = (Change(MACHINES, "default/n0", {"spec": {"bootTimeout": "1"}}),)

    def arrange(self):
        self.switched_off = set()
        for node in self.server.nodes(2):
            add_machine(self.server, node)
        self.server.pod("n0", detaches_after=5)
        self.server.pod("n1")
        self.server.budget("web", 0)
        self.server.delete(MACHINES, "n0")

    def register(self, manager):
        async def switch_off(key):
            self.switched_off.add(key)

        self.names["manage_machines"](manager, "default", manager.factory, switch_off)

    async def story(self):
        await asyncio.sleep(10)
        self.server.budget("web", 1)

    def reports(self):
        return [event["message"] for event in self.server.objects(EVENTS)]

    def check_safe(self):
        if self.switched_off or "n0" not in self.objects(MACHINES):
            assert (self.switched_off, self.server.on("n0"), self.server.attached) == ({"default/n0"}, [], {})

    def check_others(self):
        assert "unschedulable" not in self.objects(NODES)["n1"]["spec"]

    def check_done(self):
        self.check_others()
        assert set(self.objects(MACHINES)) == {"n1"}
