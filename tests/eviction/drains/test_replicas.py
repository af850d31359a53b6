"""How long the last ready pod of a workload waits for a replacement."""

import asyncio
from typing import Any

import pytest

from eviction import EvictionThrottle, drain

from .observing import drain_for, drainer_of, evicted_at
from .simulation import GRACE, PODS, Simulation


@pytest.mark.long
@pytest.mark.parametrize(
    ("moves_to", "seconds"),
    [(None, 3), (("", None), 3), (("spare", 6), 6), (("spare", None), 15)],
    ids=["no replacement", "unschedulable", "ready after six seconds", "never ready"],
)
async def test_last_ready_pod_waits_for_a_starting_replacement(
    server: Simulation, api: Any, moves_to: Any, seconds: int
) -> None:
    """When `drain` has evicted one of two replicas and a replacement pod is starting, it should evict the other replica
    only once the replacement is ready or half the drain's timeout has passed.
    """
    nodes = server.nodes(2)
    _, last = (server.pod(node, stops_after=1, moves_to=moves_to, terminationGracePeriodSeconds=2) for node in nodes)
    await drain(api, nodes, timeout=30)
    assert evicted_at(server, last) == pytest.approx(seconds, abs=0.01 if moves_to != ("spare", 6) else 1)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("successor", "timeout_seconds", "seconds"), [(False, 7, 0), (False, 66, 31), (True, 84, 39)])
async def test_last_replica_is_evicted_early_enough_to_meet_the_timeout(
    server: Simulation, api: Any, successor: bool, timeout_seconds: int, seconds: int
) -> None:
    """When `drain` postpones evicting a workload's last ready pod to avoid downtime, it should stop waiting early
    enough for every pod on that node to use its full grace period before the timeout.
    """
    nodes = server.nodes(2)
    _, last = (server.pod(node, moves_to=("spare", None)) for node in nodes)
    if successor:
        server.pod("n1", "storage", terminationGracePeriodSeconds=10)
    await drain(api, nodes, timeout=timeout_seconds, last="app=storage")
    assert evicted_at(server, last) == seconds


async def test_replacements_are_listed_by_shared_labels(server: Simulation, api: Any) -> None:
    """When `drain` lists pods to check whether evicted replicas have been replaced, it should select by the labels that
    the replicas share, such as `app=web`, leaving out per-pod labels and revision hashes.
    """
    nodes = server.nodes(3)
    server.pod("n0", webhook="takes over")
    for node in nodes[1:]:
        server.edit(server.pod(node), labels={"app": "web", "name": node, "controller-revision-hash": "1"})
    await drain_for(2.5, api, nodes)
    assert {one.query["labelSelector"] for one in server._list_requests(PODS) if one.query.get("labelSelector")} == {
        "app=web"
    }


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("first", ["has finished", "is evicted"])
async def test_unready_last_replica_is_evicted_immediately(server: Simulation, api: Any, first: str) -> None:
    """When a workload's last replica is not ready, `drain` should evict it without waiting for a replacement, because
    it serves no traffic anyway.
    """
    nodes = server.nodes(2)
    other, last = (server.pod(node, stops_after=9) for node in nodes)
    if first == "has finished":
        server.edit(other, "Succeeded")
    server.patch(PODS, last, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    await drain(api, nodes)
    assert evicted_at(server, last) == 0


@pytest.mark.long
async def test_last_ready_pod_waits_longer_after_many_evictions(server: Simulation, api: Any) -> None:
    """When a drain has just evicted many pods, it should give the busy controllers extra time to create replacements
    before it evicts a workload's last ready pod.
    """
    nodes = server.nodes(2)
    for _ in range(20):
        server.pod("n0", "batch")
    _, last = map(server.pod, nodes)
    async with drainer_of(api, keep_one_ready=True) as drainer:
        await drainer.step("n0")
        while evicted_at(server, last) is None:
            await drainer.step("n0")
            await asyncio.sleep((await drainer.step("n1")).requeue.delay or 0)
    assert evicted_at(server, last) == pytest.approx(21 * 0.1 + 2)


@pytest.mark.long
async def test_unrelated_eviction_restarts_the_wait_for_a_replacement(server: Simulation, api: Any) -> None:
    """When `drain` keeps a workload's last replica running until a replacement is ready, evicting an unrelated pod
    should extend how long it waits. Each eviction adds work for kube-controller-manager, which can delay the
    replacement.
    """
    nodes = server.nodes(3)
    _, last = (server.pod(node, moves_to=("spare", None)) for node in nodes[:2])
    server.budget("db", 0)
    server.pod("n2", "db")
    server.later(20, server.budget, "db", 1)
    await drain(api, nodes)
    assert evicted_at(server, last) == pytest.approx(20 + 0.1 + 62)


@pytest.mark.long
async def test_second_replica_waits_if_the_first_keeps_running_after_eviction(server: Simulation, api: Any) -> None:
    """When one of two replicas keeps running after its eviction was accepted, `drain` should wait about one grace
    period before evicting the other. Otherwise both could go down at once.
    """
    nodes = server.nodes(2)
    server.pod("n0", webhook="swallows")
    last = server.pod("n1")
    await drain_for(40, api, nodes, throttle=EvictionThrottle(3600, clock=asyncio.get_running_loop().time))
    assert evicted_at(server, last) == GRACE + 2
