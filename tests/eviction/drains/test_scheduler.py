"""Which node gets a PDB's next disruption, when a probe is sent, and which nodes are woken."""

import asyncio
from typing import Any

import pytest

from eviction import EvictionThrottle, drain
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .observing import drainer_of, evicted_at, times_of
from .simulation import EVICTION, NODES, Simulation
from .test_commands import FORBIDDEN, INTERNAL_ERROR, STUCK_PDB_ADVICE, failing_drain

pytestmark = pytest.mark.coarse_too


def owned_by(name: str) -> list[dict[str, Any]]:
    return [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}]


@pytest.mark.long
async def test_delayed_last_replica_does_not_hold_up_other_pods_of_its_pdb(server: Simulation, api: Any) -> None:
    """When `drain` delays evicting a workload's last ready pod to avoid downtime, it should meanwhile evict another
    workload's pod that is covered by the same PDB.
    """
    nodes = server.nodes(3)
    server.budget("web", 1)
    server.edit("web-elsewhere", ownerReferences=owned_by("another"))
    server.pod("n0", stops_after=9)
    server.pod("n1")
    canary = server.pod("n2")
    server.edit(canary, ownerReferences=owned_by("canary"))
    await drain(api, nodes)
    assert evicted_at(server, canary) == 2


@pytest.mark.long
async def test_drain_tries_the_next_pod_of_a_pdb_after_five_seconds_of_errors(server: Simulation, api: Any) -> None:
    """When a PDB allows only one of two pods on different nodes to be evicted, and evicting the first keeps returning
    500, `drain` should evict the second after five seconds.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    first, second = map(server.pod, nodes)
    server.faults.add(match("create", name=first), INTERNAL_ERROR, times=None)
    await failing_drain(api, nodes, timeout=10)
    assert evicted_at(server, second) == 5


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("outage_seconds", [6, 9, 17])
async def test_outage_does_not_change_the_order_of_nodes(server: Simulation, api: Any, outage_seconds: int) -> None:
    """When pods on two nodes compete for a PDB's only allowed disruption, `drain` should give it to the node that the
    caller listed first, even after an outage of the eviction API.
    """
    nodes = server.nodes(2)
    server.budget("web", 1, replaced_after=None)
    first, _ = map(server.pod, nodes)
    server.faults.add(EVICTION, INTERNAL_ERROR, times=None)
    server.later(outage_seconds, server.faults.clear)
    await failing_drain(api, nodes, timeout=40)
    assert [name for _, _, name in server.evicted] == [first]


@pytest.mark.quick_cases(1)
async def test_eviction_that_gets_a_500_is_retried_despite_a_blocking_pdb(server: Simulation, api: Any) -> None:
    """When a pod's PDB can never allow a disruption and the pod's first eviction gets a 500, `drain` should still retry
    after 1 s. The failed request may never have reached a webhook that would migrate the pod.
    """
    server.budget("web", 0)
    server.pod(*server.nodes(1), webhook="migrates")
    server.faults.add(EVICTION, INTERNAL_ERROR)
    await drain(api, "n0", timeout=20)
    assert server.asked[0][0] == 1


@pytest.mark.quick_cases(1)
async def test_500_does_not_speed_up_the_retries_of_a_pdb_blocked_eviction(server: Simulation, api: Any) -> None:
    """When `drain` is trying a PDB-blocked eviction every 30 s and an attempt gets a 500, the next attempt should still
    come 30 s later.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    for node in server.nodes(1) * 3:
        server.pod(node)
    server.faults.add(EVICTION, INTERNAL_ERROR, times=None)
    await failing_drain(api, "n0", timeout=70)
    assert times_of(server, EVICTION) == [30, 60]


@pytest.mark.quick_cases(1)
async def test_pods_are_evicted_even_if_the_pdb_watch_event_is_lost(server: Simulation, api: Any) -> None:
    """When a PDB stops blocking but the watch event is lost, `drain` should find out at its next scheduled eviction
    attempt, and then evict all the remaining pods at once.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    for node in server.nodes(1) * 3:
        server.pod(node)
    server.faults.add(match("watch", BUDGETS), faults.DropEvents(), times=None)
    server.later(10, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 3}})
    await drain(api, "n0", timeout=100)
    assert times_of(server, EVICTION) == [30] * 3


async def test_irrelevant_pdb_status_change_requests_no_reconcile(server: Simulation, api: Any) -> None:
    """When a PDB blocks a node's drain and its `currentHealthy` rises without allowing a disruption, the drain should
    not trigger a reconcile of that node.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0, healthy=5, expected=9))
    server.patch(BUDGETS, "web", {"status": {"currentHealthy": 3}})
    server.pod(*server.nodes(1))
    woken: list[str] = []
    async with drainer_of(api, woken) as drainer:
        await drainer.step("n0")
        server.patch(BUDGETS, "web", {"status": {"currentHealthy": 4}})
        await asyncio.sleep(1)
        assert woken == []
        server.patch(BUDGETS, "web", {"status": {"expectedPods": 5}})  # now it is stuck, which the node has to report
        await asyncio.sleep(1)
        assert woken == ["n0"]
        assert STUCK_PDB_ADVICE in (await drainer.step("n0")).message


@pytest.mark.quick_cases(1)
async def test_new_pdb_enqueues_only_nodes_with_a_matching_pod(server: Simulation, api: Any) -> None:
    """When a PDB is created while two nodes are draining, the `Drainer` should ask the operator to reconcile only the
    node that has a pod matching that PDB.
    """
    woken: list[str] = []
    for node, app in zip(server.nodes(2), ("web", "db"), strict=True):
        server.pod(node, app)
    server.evictions.deny("later")
    async with drainer_of(api, woken) as drainer:
        for node in ("n0", "n1"):
            await drainer.step(node)
        server.create(BUDGETS, budget("web", {"app": "web"}, allowed=1, namespace="elsewhere"))
        server.create(BUDGETS, budget("db", {"app": "db"}, allowed=1))
        await asyncio.sleep(1)
    assert woken == ["n1"]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("spec", "fix"),
    [
        ({"minAvailable": None, "maxUnavailable": 0}, "raise its maxUnavailable"),
        ({"minAvailable": "100%"}, "lower its minAvailable"),
    ],
)
async def test_stuck_pdb_advice_matches_its_spec(server: Simulation, api: Any, spec: Any, fix: str) -> None:
    """When a PDB has `maxUnavailable: 0` or `minAvailable: 100%`, the error from `drain` should advise changing that
    field, because adding a replica would not help.
    """
    server.pod(*server.nodes(1))
    stuck = budget("web", {"app": "web"}, allowed=0, expected=2)
    stuck["spec"] = {key: value for key, value in (stuck["spec"] | spec).items() if value is not None}
    server.create(BUDGETS, stuck)
    assert str(await failing_drain(api, "n0", timeout=1)).endswith(f"even with all its pods ready: {fix})")


@pytest.mark.long
async def test_pod_that_always_fails_does_not_starve_the_retry_of_another(server: Simulation, api: Any) -> None:
    """When two pods share a PDB and evicting the first always returns 500, `drain` should still evict the second within
    seconds, even if that takes a retry.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    first, second = map(server.pod, nodes)
    server.faults.add(match("create", name=first), INTERNAL_ERROR, times=None)
    server.faults.add(match("create", name=second), INTERNAL_ERROR)
    await failing_drain(api, nodes, timeout=20)
    assert evicted_at(server, second) == 7


@pytest.mark.long
@pytest.mark.parametrize(("opens_at", "woken_at"), [(10, 12), (40, 40)], ids=["after a wake", "after its requeue"])
async def test_node_that_is_no_longer_reconciled_does_not_hold_up_another(
    server: Simulation, api: Any, opens_at: int, woken_at: int
) -> None:
    """When one PDB blocks the drains of two nodes and the operator stops reconciling the first, the second node's pod
    should be evicted within about two seconds of the PDB allowing a disruption.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    _, second = map(server.pod, server.nodes(2))
    server.later(opens_at - 0.01, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        while not server.evicted:
            await drainer.step("n1")
            await asyncio.sleep(1)
    assert evicted_at(server, second) == woken_at


@pytest.mark.quick_cases(1)
async def test_drain_abandoned_during_an_eviction_leaks_no_rate_limiter_entry(server: Simulation, api: Any) -> None:
    """When `Drainer.forget` abandons a node's drain while an eviction is in flight, no entry should be left in the
    drainer's rate limiter (`EvictionThrottle`).
    """
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(2))
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    async with drainer_of(api, throttle=throttle) as drainer:
        server.later(1, drainer.forget, "n0")
        await drainer.step("n0")
        assert not throttle.snapshot()


@pytest.mark.long
async def test_failed_node_does_not_delay_another_node_under_the_same_pdb(server: Simulation, api: Any) -> None:
    """When a PDB blocks pods on two nodes and the first node's drain fails, `drain` should evict the second node's pod
    as soon as the PDB allows one disruption.
    """
    nodes = server.nodes(2)
    server.budget("web", 0)
    forbidden, _, later = server.pod("n0", "db"), server.pod("n0"), server.pod("n1")
    server.faults.add(match("create", name=forbidden), FORBIDDEN, times=None)
    server.later(5, server.budget, "web", 1)
    await failing_drain(api, nodes)
    assert evicted_at(server, later) == 5


@pytest.mark.quick_cases(1)
async def test_new_pod_of_a_stuck_pdb_is_tried_once(server: Simulation, api: Any) -> None:
    """When a pod appears mid-drain under a permanently blocking PDB, `drain` should still promptly request its eviction
    once. Some operators, such as KubeVirt, take even a rejected eviction as the signal to move a pod.
    """
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    server.later(5, server.pod, "n0")
    await failing_drain(api, "n0", timeout=10)
    assert times_of(server, EVICTION) == [0, 6]  # a new pod of a workload that was sent an eviction waits a second


@pytest.mark.long
async def test_second_node_proceeds_once_it_is_known_to_share_no_pdb_with_the_first(
    server: Simulation, api: Any
) -> None:
    """When `drain` is given two nodes and finds that their pods share no PDB, it should evict the second node's pod at
    once, without waiting for the first node to be drained.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    server.pod("n0", "db")
    later = server.pod("n1")
    server.faults.add(match("get", NODES, name="n0"), faults.Delay(1.5), times=2)
    await drain(api, nodes)
    assert evicted_at(server, later) == 3


@pytest.mark.long
async def test_next_pod_is_evicted_if_the_pdb_still_allows_it_after_two_seconds(server: Simulation, api: Any) -> None:
    """When a PDB still shows `disruptionsAllowed: 1` two seconds after an accepted eviction, `drain` should trust that
    status and evict another of the PDB's pods.
    """
    server.nodes(1)
    server.budget("web", 1)
    server.pod("n0", webhook="takes over")
    waiting = server.pod("n0")
    server.pod("n0", "other", stops_after=2.2)  # its removal causes a step
    server.later(0.5, server.patch, BUDGETS, "web", {"status": {"currentHealthy": 101}})  # rechecks at 1.5 s and 2.5 s
    await drain(api, "n0")
    assert [at for at, _, name in server.evicted if name == waiting] == [pytest.approx(2.2)]


LOST_POD = "; but it has lost a pod, so first check whether that pod has failed to be recreated"


def pods(count: int, **status: int) -> dict[str, Any]:
    return {"status": {"expectedPods": count, **status}}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("before_drain", "during_drain", "addition"),
    [
        ([], [pods(2)], LOST_POD),
        ([], [pods(2, currentHealthy=1), pods(2, currentHealthy=2)], LOST_POD),
        ([], [pods(1), pods(2)], LOST_POD),
        ([pods(2)], [pods(3), pods(2)], LOST_POD),
        ([pods(2)], [], ""),
        ([pods(2)], [pods(1), pods(2)], ""),
        ([], [{"spec": {"selector": {"matchLabels": None}}}, pods(2, observedGeneration=2)], ""),
    ],
    ids=["lost", "while unready", "one of two is back", "added first", "before the drain", "recreated", "new selector"],
)
async def test_stuck_pdb_advice_mentions_a_lost_pod(server, api, before_drain, during_drain, addition):
    """When a PDB requires all of its pods, the advice should mention a lost pod only if the drain saw that loss."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0, healthy=2, expected=3))
    other, node = server.nodes(2)
    server.pod(other, "other")
    server.pod(node)
    async with drainer_of(api) as drainer:
        for name, changes in ((other, before_drain), (node, during_drain)):
            await drainer.step(name)
            for change in changes:
                server.patch(BUDGETS, "web", change)
                await asyncio.sleep(6)
        assert (await drainer.step(node)).message.endswith(f"{STUCK_PDB_ADVICE}{addition})")


@pytest.mark.quick_cases(1)
async def test_lost_pod_is_remembered_for_the_next_node(server, api):
    """When the pod that was evicted from one node is not recreated, the next node's drain should mention that."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=1, healthy=3))
    for node in server.nodes(2):
        server.pod(node)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(2)
        assert (await drainer.step("n0")).done
        server.patch(BUDGETS, "web", pods(2, currentHealthy=2, disruptionsAllowed=0))
        await asyncio.sleep(6)
        assert (await drainer.step("n1")).message.endswith(f"{STUCK_PDB_ADVICE}{LOST_POD})")
