"""How long a critical pod waits for the other pods of its node."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from eviction import EvictionThrottle, NodeProgress, drain
from eviction._drains.decide.scheduler import EvictionScheduler
from informer import Added, Updated
from informer.testing import match
from informer.testing.eviction import BUDGETS, budget

from .observing import drain_for, evicted_at
from .simulation import Simulation
from .test_commands import INTERNAL_ERROR, STUCK_PDB_ADVICE, failing_drain

pytestmark = pytest.mark.coarse_too

CRITICAL: dict[str, Any] = {"priorityClassName": "system-cluster-critical"}


async def test_critical_pod_does_not_wait_for_a_pod_that_a_webhook_blocks(server: Simulation, api: Any) -> None:
    """When a system-critical pod is due to be evicted last but a webhook blocks the node's other pod, `drain` should
    evict the critical pod at once, because waiting could deadlock.
    """
    server.budget("web", 1)
    held, dns = server.pod(*server.nodes(1)), server.pod("n0", "dns", **CRITICAL)
    server.evictions.deny("later", when=lambda pod: pod["metadata"]["name"] == held)
    await failing_drain(api, "n0", timeout=20)
    assert evicted_at(server, dns) == 0


@pytest.mark.quick_cases(1)
async def test_critical_pod_waits_briefly_for_failing_evictions(server: Simulation, api: Any) -> None:
    """When an ordinary pod's evictions keep getting 500s, `drain` should stop waiting for that pod after about five
    seconds and evict the node's system-critical pod, which normally goes last.
    """
    failing, dns = server.pod(*server.nodes(1)), server.pod("n0", "dns", **CRITICAL)
    server.faults.add(match("create", name=failing), INTERNAL_ERROR, times=None)
    await failing_drain(api, "n0", timeout=40)
    assert 5 <= (evicted_at(server, dns) or 0) <= 8


@pytest.mark.long
async def test_critical_pod_waits_only_ten_minutes_for_a_pod_that_keeps_running(server: Simulation, api: Any) -> None:
    """When a system-critical pod is due to be evicted last but another pod keeps running despite an accepted eviction,
    `drain` should stop waiting after ten minutes and evict the critical pod.
    """
    server.pod(*server.nodes(1), webhook="swallows")
    dns = server.pod("n0", "dns", **CRITICAL)
    await drain_for(610, api, "n0", throttle=EvictionThrottle(3600, clock=asyncio.get_running_loop().time))
    assert evicted_at(server, dns) == 600


@pytest.mark.long
async def test_critical_pod_waits_out_a_long_grace_period(server: Simulation, api: Any) -> None:
    """When an ordinary pod takes 650 s of its 900 s grace period to terminate, `drain` should wait all that time before
    it evicts a system-critical pod.
    """
    server.pod(*server.nodes(1), grace=900, stops_after=650)
    dns = server.pod("n0", "dns", **CRITICAL)
    await drain(api, "n0")
    assert evicted_at(server, dns) == 650


def lose_a_replica(server: Simulation) -> tuple[str, str]:
    """Return a database pod and a critical pod. A terminating replica disappears from the database's PDB after 1 s."""
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0, healthy=2, expected=3))
    set_status_at(server, 1, expectedPods=2)
    return server.pod(*server.nodes(1), "db"), server.pod("n0", "dns", **CRITICAL)


def set_status_at(server: Simulation, seconds: float, **status: Any) -> None:
    server.later(seconds, server.patch, BUDGETS, "db", {"status": status})


@pytest.mark.quick_cases(1)
async def test_critical_pod_waits_while_a_replica_is_recreated(server: Simulation, api: Any) -> None:
    """When a PDB blocks a database pod while another replica is being recreated, `drain` should treat the block as
    temporary and still evict the node's system-critical pod last.
    """
    db, dns = lose_a_replica(server)
    set_status_at(server, 2, expectedPods=3)
    set_status_at(server, 10, currentHealthy=3, disruptionsAllowed=1)
    reports: list[NodeProgress] = []
    await drain(api, "n0", on_progress=reports.append)
    assert (evicted_at(server, db), evicted_at(server, dns), server.refused) == (10, 10.5, 0)
    assert not any(STUCK_PDB_ADVICE in progress.message for progress in reports)


@pytest.mark.quick_cases(1)
async def test_pdb_is_stuck_if_its_replica_is_not_recreated(server: Simulation, api: Any) -> None:
    """When a workload shrinks from three replicas to two for good and its PDB requires two healthy pods, `drain` should
    report that the PDB blocks evictions permanently.
    """
    db, dns = lose_a_replica(server)
    set_status_at(server, 4, currentHealthy=1)
    assert STUCK_PDB_ADVICE in str(await failing_drain(api, "n0", timeout=20))
    assert (server.asked.count((6, db)), evicted_at(server, dns)) == (1, 6)


@pytest.mark.parametrize("seconds_left", [2, 0.001, 0.0004, 0])
async def test_last_moment_changes_do_not_postpone_a_stuck_pdb(seconds_left: float) -> None:
    """When a PDB that has lost a pod changes twice just before it would count as stuck, it should still count as stuck
    five seconds after the loss.
    """
    scheduler = EvictionScheduler(wake=Mock(), on_blocked=Mock(), on_unused=Mock(), metrics=None)
    whole, shrunk = (budget("db", {"app": "db"}, allowed=0, healthy=2, expected=count) for count in (3, 2))
    scheduler.on_budget(Added(whole, initial=True), "policy/v1")
    scheduler.on_budget(Updated(whole, shrunk, resync=False), "policy/v1")
    asyncio.get_running_loop()._jump(5 - seconds_left)  # unlike a sleep, this never lets the timer fire first
    for _ in range(2):
        scheduler.on_budget(Updated(shrunk, shrunk, resync=False), "policy/v1")
    if seconds_left >= 0.001:
        await asyncio.sleep(seconds_left - 0.001)
    assert not scheduler.budget(("default", "db")).needs_all
    await asyncio.sleep(0.002)
    assert scheduler.budget(("default", "db")).needs_all
