"""maintenance.py cordons a whole batch of nodes before it evicts its pods."""

import asyncio

import pytest

from informer.resources import EVENTS, NODES, PODS
from informer.testing import End, faults, match, now
from tests.docs.test_slow_nodes import manager
from tests.eviction.drains.simulation import Simulation
from tests.examples.programs import drained_condition, example, running, use_virtual_clocks

POOL = "hypershift.openshift.io/nodePool"
EVICTIONS = match("create", PODS, subresource="eviction")
BATCH = [f"n{number}" for number in range(12)]


def maintenance(server, api, timeout="1h", **replaced):
    """Return the operator, and a function that selects the batch."""
    program = example("maintenance")
    use_virtual_clocks(vars(program))
    vars(program).update(replaced)
    body = {"metadata": {"name": "a"}, "spec": {"nodeSelector": {POOL: "a"}, "drainTimeout": timeout}}
    return program.run(manager(api)), lambda: server.create(program.MAINTENANCES, body)


@pytest.fixture
async def server():
    async with Simulation() as server:
        for resource in (EVENTS, example("maintenance").MAINTENANCES):
            server.add_resource(resource)
        for node in server.nodes(len(BATCH)):
            server.patch(NODES, node, {"metadata": {"labels": {POOL: "a"}}})
            server.pod(node, node)
        yield server


def evicted_nodes(server):
    return {node for _, node, _ in server.evicted}


@pytest.mark.long
@pytest.mark.parametrize("is_running", [False, True], ids=["at startup", "while running"])
async def test_batch_is_cordoned_before_the_first_eviction(server, is_running):
    """When cordoning a batch takes more than a second, and its first node keeps changing, it should evict nothing until
    the last node is cordoned.
    """
    server.faults.add(match("patch", NODES), faults.Delay(0.6), times=None)
    async with server.api_client() as api, asyncio.timeout(60):
        operator, select = maintenance(server, api)
        async with running(operator):
            if is_running:
                await asyncio.sleep(5)
            select()
            while not all(map(server.cordoned, BATCH)):
                assert not server.asked
                if server.cordoned("n0"):  # a change moves the node ahead of those from the initial list
                    server.patch(NODES, "n0", {"metadata": {"labels": {"changed": f"{server.elapsed:.1f}"}}})
                await asyncio.sleep(0.1)
            await asyncio.sleep(len(BATCH))  # the slow writes of each node take a second
    assert evicted_nodes(server) == {*BATCH}


@pytest.mark.long
@pytest.mark.parametrize(
    "fault", [faults.status_answer(403, "Forbidden", "denied"), faults.NoAnswer(End.STALL)], ids=["rejected", "hanging"]
)
async def test_node_that_cannot_be_cordoned_holds_up_no_other(server, fault):
    """When one node cannot be cordoned, it should evict the other nodes' pods within two seconds, and retry that node
    without a hot loop.
    """
    server.faults.add(match("patch", NODES, name="n1"), fault, times=None)
    async with server.api_client() as api:
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            for seconds in (2, 18):
                await asyncio.sleep(seconds)
                assert evicted_nodes(server) == {*BATCH} - {"n1"}
    assert (
        sum(request.method == "PATCH" and request.name == "n1" for request in server.requests) <= 4
    )  # after 0, 2, 6 and 14 s


async def test_undone_edit_does_not_pause_the_other_drains(server):
    """When the edit of one node has no effect, as behind a mutating webhook, it should still drain the other nodes."""
    program = example("maintenance")
    use_virtual_clocks(vars(program))

    def cordon(node):
        return node if node["metadata"]["name"] == "n1" else program.cordon(node)

    async with server.api_client() as api:
        operator, select = maintenance(server, api, cordon=cordon)
        select()
        async with running(operator):
            await asyncio.sleep(2)
    assert evicted_nodes(server) >= {*BATCH} - {"n1"}


@pytest.mark.long
async def test_node_that_keeps_losing_its_annotations_holds_up_no_other(server):
    """When another client keeps removing one node's annotations, it should still drain the other nodes."""
    async with server.api_client() as api:
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            for _ in range(4):
                await asyncio.sleep(0.5)
                server.patch(NODES, "n1", {"metadata": {"annotations": None}})
    assert evicted_nodes(server) >= {*BATCH} - {"n1"}


@pytest.mark.long
async def test_half_cordoned_batch_is_completed_before_the_first_eviction(server):
    """When the operator restarts halfway through cordoning a batch, it should cordon the rest before it evicts."""
    program = example("maintenance")
    use_virtual_clocks(vars(program))
    for node in sorted(BATCH)[:6]:
        server.patch(NODES, node, program.cordon(server.get(NODES, node)))
    server.faults.add(match("patch", NODES), faults.Delay(0.6), times=None)
    async with server.api_client() as api, asyncio.timeout(60):
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            while not all(map(server.cordoned, BATCH)):
                assert not server.asked
                await asyncio.sleep(0.1)
            await asyncio.sleep(len(BATCH))  # the slow writes of each node take a second
    assert evicted_nodes(server) == {*BATCH}


async def test_maintenance_that_is_deleted_during_the_cordons_evicts_nothing(server):
    """When a Maintenance is deleted while its nodes are being cordoned, it should evict no pod."""
    server.faults.add(match("patch", NODES), faults.Delay(0.6), times=None)
    async with server.api_client() as api:
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            await asyncio.sleep(3)
            assert server.cordoned("n0")
            server.delete(example("maintenance").MAINTENANCES, "a")
            await asyncio.sleep(10)
    assert not server.asked


@pytest.mark.long
@pytest.mark.parametrize("phase", ["cordons", "evictions"])
async def test_restart_halfway_through_a_batch(server, phase):
    """When the operator restarts after half of the cordons or evictions, it should evict each pod once, and none before
    the whole batch is cordoned.
    """
    for requests in (match("patch", NODES), EVICTIONS):
        server.faults.add(requests, faults.Delay(0.6), times=None)

    async def run_until(is_reached):
        has_cordoned_all = bool(server.asked)
        while not is_reached():
            has_cordoned_all = has_cordoned_all or all(map(server.cordoned, BATCH))
            assert has_cordoned_all or not server.asked
            await asyncio.sleep(0.1)

    def is_halfway():
        return (sum(map(server.cordoned, BATCH)) if phase == "cordons" else len(server.evicted)) >= 6

    async with server.api_client() as api, asyncio.timeout(60):
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            await run_until(is_halfway)
        async with running(maintenance(server, api)[0]):
            await run_until(lambda: evicted_nodes(server) == {*BATCH})
    assert len(server.evicted) == len(BATCH)


def state_of(server, node):
    return drained_condition(server.get(NODES, node)).get("reason")


@pytest.mark.long
@pytest.mark.parametrize("cause", ["slow evictions", "slow patches", "overload", "downtime"])
async def test_waiting_for_the_batch_does_not_use_up_the_timeout(server, cause):
    """When nodes wait for their first attempt for longer than the timeout, it should still drain them. Only the node
    whose attempt has met the overload or the shutdown should time out.
    """
    if cause == "overload":
        server.evictions.overload(times=1, retry_after=10)
    else:
        server.faults.add(match("patch", NODES) if cause == "slow patches" else EVICTIONS, faults.Delay(1), times=None)
    async with server.api_client() as api:
        operator, select = maintenance(server, api, timeout="5s")
        select()
        if cause == "downtime":
            async with running(operator):
                await asyncio.sleep(5.5)
            await asyncio.sleep(60)
            operator, _ = maintenance(server, api, timeout="5s")
        async with running(operator):
            await asyncio.sleep(60)
    assert len([request for request in server.requests if request.subresource == "eviction"]) == len(BATCH)
    failed_attempts = cause in {"overload", "downtime"}
    assert [state_of(server, node) for node in BATCH].count("Drained") == len(BATCH) - failed_attempts


@pytest.mark.long
@pytest.mark.parametrize("first_run", ["blocked", "hanging", "older copy"])
async def test_started_timeout_survives_a_restart(server, first_run):
    """When this or an older copy of the operator has started a node's timeout, it should keep that deadline."""
    server.budget("n0", 0)
    if first_run == "hanging":
        server.faults.add(EVICTIONS, faults.NoAnswer(End.STALL))
    async with server.api_client() as api:
        operator, select = maintenance(server, api, timeout="1m")
        select()
        if first_run == "older copy":
            annotations = {"example.test/maintenance-since": now().isoformat()}
            server.patch(NODES, "n0", {"metadata": {"annotations": annotations}, "spec": {"unschedulable": True}})
            await asyncio.sleep(20)
        else:
            async with running(maintenance(server, api)[0]):
                await asyncio.sleep(20)
        async with running(operator):
            for seconds, state in ((38, "DrainBlocked"), (5, "TimedOut")):
                await asyncio.sleep(seconds)
                assert state_of(server, "n0") == state


@pytest.mark.long
async def test_node_is_not_drained_without_a_stored_deadline(server, caplog):
    """When the start of a node's timeout cannot be stored, it should say why, and evict only once that is repaired."""
    after_cordon = match("patch", NODES, name="n0", when=lambda _request: server.cordoned("n0"))
    server.faults.add(after_cordon, faults.status_answer(403, "Forbidden", "denied"), times=None)
    async with server.api_client() as api:
        operator, select = maintenance(server, api, timeout="5s")
        select()
        async with running(operator):
            await asyncio.sleep(10)
            assert evicted_nodes(server) == {*BATCH} - {"n0"}
            assert "n0 failed: ApiError: 403" in caplog.text
            server.faults.clear()
            await asyncio.sleep(10)
    assert state_of(server, "n0") == "Drained"


@pytest.mark.long
async def test_maintenance_that_is_deleted_while_a_timeout_is_stored_evicts_nothing(server):
    """When a Maintenance is deleted during the write before a node's first attempt, it should evict no pod."""
    after_cordon = match("patch", NODES, name="n0", when=lambda _request: server.cordoned("n0"))
    rule = server.faults.add(after_cordon, faults.Delay(0.8))
    async with server.api_client() as api:
        operator, select = maintenance(server, api)
        select()
        async with running(operator):
            await asyncio.sleep(0.5)
            assert rule.hits == 1
            server.delete(example("maintenance").MAINTENANCES, "a")
            await asyncio.sleep(10)
    assert not server.asked


@pytest.mark.long
async def test_first_attempt_ends_at_the_deadline(server):
    """When a node's first eviction hangs, it should time the node out without waiting for that request."""
    server.faults.add(EVICTIONS, faults.NoAnswer(End.STALL))
    async with server.api_client() as api:
        operator, select = maintenance(server, api, timeout="5s")
        select()
        async with running(operator):
            await asyncio.sleep(10)
    assert state_of(server, "n0") == "TimedOut"
