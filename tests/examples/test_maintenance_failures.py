"""docs/examples/maintenance.py, when a write keeps failing or a Maintenance is invalid."""

import asyncio
import linecache
import re

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from informer.resources import EVENTS, NODES
from informer.testing import End, faults, match
from informer.testing.eviction import BUDGETS
from tests.eviction.drains.simulation import Simulation
from tests.examples.programs import drained_condition, example, running, use_virtual_clocks

FORBIDDEN = faults.status_answer(403, "Forbidden", "denied")


class Operator:
    """The example on two nodes with a pod each, which the Maintenance `a` selects."""

    def __init__(self, server, api):
        self.server, self.program, self.registry = server, example("maintenance"), CollectorRegistry()
        use_virtual_clocks(vars(self.program))
        for resource in (EVENTS, self.program.MAINTENANCES):
            server.add_resource(resource)
        for node in server.nodes(2):
            server.patch(NODES, node, {"metadata": {"labels": {"pool": "a"}}})
            server.pod(node, node)
        spec = {"nodeSelector": {"pool": "a"}, "drainTimeout": "1h"}
        server.create(self.program.MAINTENANCES, {"metadata": {"name": "a"}, "spec": spec})
        options = InformerOptions(registry=self.registry)
        self.manager = Manager("test", leader_election=False, api=api, port=None, handle_signals=False, options=options)

    def running(self):
        return running(self.program.run(self.manager))

    def gauge(self, name):
        return self.registry.get_sample_value(f"informer_{name}", {"controller": "one_pass"})

    def state(self, node):
        return drained_condition(self.server.get(NODES, node)).get("reason")


@pytest.fixture
async def operator():
    async with Simulation() as server, server.api_client() as api:
        yield Operator(server, api)


@pytest.mark.long
async def test_rejected_cordon_is_paced_and_reported(operator, caplog):
    """When a cordon is rejected for ten minutes, it should send it about 23 times, warn once a minute with the node and
    the line of the write, and count as failing until a minute after the last rejection.
    """
    rule = operator.server.faults.add(match("patch", NODES, name="n0"), FORBIDDEN, times=None)
    async with operator.running():
        await asyncio.sleep(599)
        assert rule.hits == 23
        assert (operator.gauge("failing_keys"), operator.state("n1")) == (1, "Drained")
        assert operator.gauge("oldest_failure_seconds") == pytest.approx(570, abs=2)
        operator.server.faults.clear()
        await asyncio.sleep(35)
        assert (operator.gauge("failing_keys"), operator.state("n0")) == (0, "Drained")
    places = re.findall(r"n0 failed: ApiError: 403.* \((.*):(\d+)\)", caplog.text)
    assert len(places) == 10
    assert "context.edit(" in linecache.getline(places[0][0], int(places[0][1]))


@pytest.mark.long
async def test_cordon_that_hangs_is_reported_too(operator):
    """When each attempt to cordon a node ends in a timeout, it should keep one series of failures."""
    operator.server.faults.add(match("patch", NODES, name="n0"), faults.NoAnswer(End.STALL), times=None)
    async with operator.running():
        await asyncio.sleep(1200)
        assert operator.gauge("oldest_failure_seconds") > 900


@pytest.mark.long
async def test_cordon_that_fails_once_is_retried_after_two_seconds(operator):
    """When a cordon fails once, it should retry that after two seconds."""
    operator.server.faults.add(match("patch", NODES, name="n0"), FORBIDDEN)
    async with operator.running():
        await asyncio.sleep(1.9)
        assert not operator.server.cordoned("n0")
        await asyncio.sleep(0.3)
        assert operator.server.cordoned("n0")


@pytest.mark.long
async def test_failing_status_write_does_not_hold_up_the_evictions(operator):
    """When a node's status cannot be written, it should pace that write, evict as soon as the PDB is deleted, and set the
    condition once it can.
    """
    server = operator.server
    server.budget("n0", 0)
    rule = server.faults.add(match("patch", NODES, name="n0", subresource="status"), FORBIDDEN, times=None)
    async with operator.running():
        await asyncio.sleep(100)
        assert (rule.hits, operator.gauge("failing_keys")) == (7, 1)
        server.delete(BUDGETS, "n0", namespace="default")
        await asyncio.sleep(2)
        assert {node for _, node, _ in server.evicted} == {"n0", "n1"}
        server.faults.clear()
        await asyncio.sleep(30)
        assert operator.state("n0") == "Drained"


async def test_node_is_not_released_while_it_is_called_drained(operator):
    """When a Maintenance is deleted but a node's status cannot be written, it should keep the cordon until it can."""
    server = operator.server
    async with operator.running():
        await asyncio.sleep(10)
        server.faults.add(match("patch", NODES, name="n0", subresource="status"), FORBIDDEN, times=None)
        server.delete(operator.program.MAINTENANCES, "a")
        await asyncio.sleep(60)
        assert (server.cordoned("n0"), server.cordoned("n1")) == (True, False)
        server.faults.clear()
        await asyncio.sleep(33)
        assert (server.cordoned("n0"), operator.state("n0")) == (False, "NotRequested")


@pytest.mark.long
async def test_owner_sees_an_invalid_maintenance_and_its_repair(operator):
    """When a Maintenance becomes invalid, its condition should name the field, and become true again after the repair."""
    server, resource = operator.server, operator.program.MAINTENANCES

    async def accepted(duration):
        server.patch(resource, "a", {"spec": {"drainTimeout": duration}})
        await asyncio.sleep(1)
        (condition,) = server.get(resource, "a")["status"]["conditions"]
        return condition["type"], condition["status"], "spec.drainTimeout" in condition["message"]

    async with operator.running():
        assert await accepted("1h") == ("Accepted", "True", False)
        assert await accepted("1") == ("Accepted", "False", True)
        assert await accepted("2h") == ("Accepted", "True", False)


@pytest.mark.long
@pytest.mark.parametrize("answer", [FORBIDDEN, faults.status_answer(404, "NotFound", "not found")], ids=["RBAC", "CRD"])
async def test_nodes_are_drained_without_the_status_of_a_maintenance(operator, answer):
    """When the status of a Maintenance cannot be written, it should report that failure, and still drain the nodes."""
    operator.server.faults.add(match("patch", operator.program.MAINTENANCES, subresource="status"), answer, times=None)
    async with operator.running():
        await asyncio.sleep(60)
        assert (operator.state("n0"), operator.state("n1"), operator.gauge("failing_keys")) == ("Drained", "Drained", 0)
        assert operator.registry.get_sample_value("informer_failing_keys", {"controller": "maintenances"}) == 1
