"""What a drain does when events, failures and cancellations fall between or into its steps, on the virtual clock."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import EvictionMetrics, EvictionThrottle, NodeProgress, Requeue, drain
from eviction.drains.send.volumes import ATTACHMENTS, CLAIMS
from informer.testing import SubresourceCall, faults, match
from informer.testing.eviction import BUDGETS, budget

from .observing import damage, drainer_of, evicted_at, times_of
from .simulation import EVICTION, NODES, PODS, TOLERATES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain

UNTIL_READY = "disruption budget web allows no disruption until another of its pods is ready"
ITS_TURN = "disruption budget web allows no disruption on this node yet: waits for its turn"


def block(server: Simulation) -> None:
    """Create a PDB for the app "web" that allows no disruption for now, so that no eviction is sent for 30 seconds."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))


def unblock(server: Simulation) -> None:
    server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})


# ---------------------------------------------------------------- the queue of a PDB


async def test_displaced_node_is_woken_once(server: Simulation, api: Any) -> None:
    """When node n1 loses first place in the queue for a PDB to a node whose drain began earlier, the `Drainer` should
    request exactly one reconcile of n1 through `wake`. Node n1 should then report that it waits for its turn.
    """
    server.nodes(2)
    block(server)
    server.pod("n0", "db", stops_after=None)
    server.pod("n1")
    woken: list[str] = []
    async with drainer_of(api, woken) as drainer:
        for node in ("n0", "n1"):
            await drainer.step(node)
        server.pod("n0")
        await asyncio.sleep(1)
        woken.clear()
        for node in ("n0", "n0", "n1"):
            progress = await drainer.step(node)
    assert (woken, progress.blocked) == (["n1"], {"default/web-1": ITS_TURN})


@pytest.mark.parametrize(("allowed", "reason"), [(0, UNTIL_READY), (1, ITS_TURN)], ids=["blocking", "allowing"])
async def test_reason_behind_an_unreadable_node_follows_the_pdb(
    server: Simulation, api: Any, allowed: int, reason: str
) -> None:
    """When two nodes share a PDB and the GET of the first node fails, `Drainer.step` should still explain why the
    second waits. The reason is "waits for its turn" if the PDB allows a disruption, and otherwise that another pod must
    become ready.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=allowed))
    for node in server.nodes(2):
        server.pod(node)
    server.faults.add(match("get", NODES, name="n0"), INTERNAL_ERROR)
    async with drainer_of(api) as drainer:
        assert not (await drainer.step("n0")).failed
        assert (await drainer.step("n1")).blocked == {"default/web-1": reason}


async def test_late_node_with_nothing_to_evict_releases_the_next(server: Simulation, api: Any) -> None:
    """When the first of two nodes is slow to GET and turns out to have only a terminating pod, `drain` should evict the
    second node's PDB-protected pod as soon as it knows that the first does not need the PDB.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    server.delete(PODS, server.pod("n0", "db", stops_after=9))
    later = server.pod("n1")
    server.faults.add(match("get", NODES, name="n0"), faults.Delay(1.5), times=2)
    await drain(api, nodes)
    assert evicted_at(server, later) == 3


async def test_a_slow_read_costs_no_turn(server: Simulation, api: Any) -> None:
    """When a PDB starts to allow one disruption during a slow GET of the first waiting node, the disruption should
    still go to that node and not to the second.
    """
    block(server)
    first, _ = map(server.pod, server.nodes(2))
    woken: list[str] = []
    async with drainer_of(api, woken) as drainer:
        for node in ("n0", "n1"):
            await drainer.step(node)
        server.report("n0", "Unknown")
        await asyncio.sleep(0.5)
        server.faults.add(match("get", NODES), faults.Delay(2))
        server.later(1, unblock, server)
        woken_before_eviction: list[str] = []
        server.faults.add(EVICTION, faults.Delay(1))
        server.later(2.5, woken_before_eviction.extend, woken)
        await drainer.step("n0")
    assert (evicted_at(server, first), set(woken_before_eviction)) == (3.5, {"n0"})


async def test_ignored_wake_does_not_delay_the_next_node(server: Simulation, api: Any) -> None:
    """When the `Drainer` requests another reconcile of a node through `wake` and the operator ignores the request, a
    second node that waits for the same PDB should get its next disruption without delay.
    """
    block(server)
    first, second = map(server.pod, server.nodes(2))
    server.pod("n0", "db")
    server.evictions.deny("later", when=lambda pod: pod["metadata"]["labels"] == {"app": "db"})
    server.faults.add(EVICTION, faults.Delay(1))
    server.later(0.5, lambda: server.edit(first, annotations={"changed": "yes"}))
    server.later(9.5, unblock, server)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        for _ in range(12):
            await drainer.step("n1")
            await asyncio.sleep(1)
    assert evicted_at(server, second) == 10


async def test_pod_is_evicted_once_its_pdb_deselects_it(server: Simulation, api: Any) -> None:
    """When the selector of a blocking PDB is changed to other pods, the waiting pod should be evicted at once."""
    block(server)
    pod = server.pod(*server.nodes(1))
    server.later(5, server.patch, BUDGETS, "web", {"spec": {"selector": {"matchLabels": {"app": "db"}}}})
    await drain(api, "n0")
    assert evicted_at(server, pod) == 5


@pytest.mark.parametrize("change", ["is used up", "is edited"])
async def test_rejection_corrects_the_reason_from_a_stale_status(server: Simulation, api: Any, change: str) -> None:
    """When the cached PDB is stale and the server rejects an eviction, `Drainer.step` should take the reason from the
    response. It should say that another pod must become ready if no disruption is left, but not if the PDB is still
    being processed.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=1))
    server.pod(*server.nodes(1))
    server.faults.add(match("watch", BUDGETS), faults.DropEvents(), times=None)
    server.faults.add(EVICTION, faults.Delay(1))
    status = {"disruptionsAllowed": 0} if change == "is used up" else {"observedGeneration": 0}
    server.later(0.5, server.patch, BUDGETS, "web", {"status": status})
    async with drainer_of(api) as drainer:
        (reason,) = (await drainer.step("n0")).blocked.values()
    assert (server.refused, reason == UNTIL_READY) == (1, change == "is used up")


async def test_lost_disruption_does_not_postpone_the_probe(server: Simulation, api: Any) -> None:
    """When a blocking PDB allows a disruption at 10 s but another client uses it first, `drain` should still retry the
    eviction at 30 s as scheduled, and not at 40 s.
    """
    block(server)
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(1))
    server.later(10, unblock, server)
    server.later(10.5, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 0}})
    await failing_drain(api, "n0", timeout=50)
    assert times_of(server, EVICTION) == [10, 30]


async def test_probe_interval_restarts_when_a_pdb_blocks_again(server: Simulation, api: Any) -> None:
    """When a PDB allows one eviction at 10 s and then blocks again, `drain` should restart its 30 s retry timer, and
    try the next pod at 40 s.
    """
    block(server)
    for node in server.nodes(1) * 2:
        server.pod(node)
    server.later(10, unblock, server)
    await failing_drain(api, "n0", timeout=50)
    assert times_of(server, EVICTION) == [10, 40]


async def test_pdb_that_never_blocked_records_no_latency(server: Simulation, api: Any) -> None:
    """When a PDB allows disruptions throughout a drain, its status updates should add no sample to
    `eviction_resume_latency_seconds`.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))
    server.budget("web", 5)
    for node in server.nodes(1) * 2:
        server.pod(node)
    server.faults.add(EVICTION, faults.Delay(1), times=None)
    await drain(api, "n0", metrics=metrics)
    assert registry.get_sample_value("eviction_resume_latency_seconds_count") == 0


async def test_missing_ready_condition_is_not_reported_as_unready(server: Simulation, api: Any) -> None:
    """When a blocked pod has no Ready condition, the report should not claim that the pod is not ready."""
    block(server)
    server.patch(PODS, server.pod(*server.nodes(1)), {"status": {"conditions": None}})
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).blocked == {"default/web-0": UNTIL_READY}


# ---------------------------------------------------------------- evictions


async def test_report_keeps_the_first_error_message(server: Simulation, api: Any) -> None:
    """When a pod's evictions keep getting 500s with different messages, `drain` should keep reporting the first
    message, so that its status does not change on each retry.
    """
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, INTERNAL_ERROR)
    server.faults.add(EVICTION, faults.status_answer(500, "InternalError", "port 4711"), times=None)
    assert "etcd is away" in str(await failing_drain(api, "n0", timeout=10))


async def test_each_failing_pdb_counts_as_one_blocked_key(server: Simulation, api: Any) -> None:
    """When the evictions of three pods on one node fail and those pods belong to two PDBs, the `eviction_blocked_keys`
    gauge should be 2: one per PDB, and not one per pod.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))
    server.nodes(1)
    for app in ("web", "web", "db"):
        server.budget(app, 2)
        server.pod("n0", app)
    server.faults.add(EVICTION, INTERNAL_ERROR, times=None)
    async with drainer_of(api, metrics=metrics) as drainer:
        await drainer.step("n0")
        (gauge,) = (metric for metric in registry.collect() if metric.name == "eviction_blocked_keys")
    assert sum(sample.value for sample in gauge.samples) == 2


async def test_next_step_resends_cancelled_evictions(server: Simulation, api: Any) -> None:
    """When `Drainer.step` is cancelled with one eviction in flight and another not yet sent, the next call should evict
    both pods.
    """
    server.budget("web", 2)
    for node in server.nodes(1) * 2:
        server.pod(node)
    server.faults.add(EVICTION, faults.NoAnswer())
    async with drainer_of(api) as drainer:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(drainer.step("n0"), 1)
        assert sorted((await drainer.step("n0")).evicted) == ["default/web-0", "default/web-1"]


async def test_pod_deleted_before_the_response_counts_as_evicted(server: Simulation, api: Any) -> None:
    """When a pod has disappeared by the time that its eviction is confirmed, it should count as evicted."""

    async def respond_late(call: SubresourceCall) -> tuple[int, Any]:
        response = await server.evictions(call)
        await asyncio.sleep(3)
        return response

    server.add_subresource(PODS, "eviction", respond_late)
    server.pod(*server.nodes(1))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0",)


@pytest.mark.parametrize(("phase", "times"), [("Running", [0, 5]), ("Succeeded", [0, 2, 7])])
async def test_rejected_pod_is_retried_early_only_when_it_finishes(
    server: Simulation, api: Any, phase: str, times: list[int]
) -> None:
    """When a pod is updated after a webhook denied its eviction, `drain` should retry early only for the update that
    changes the pod's phase to Succeeded.
    """
    pod = server.pod(*server.nodes(1))
    server.evictions.deny("later")
    server.later(2, lambda: server.edit(pod, phase, annotations={"change": "1"}))
    server.later(3, lambda: server.edit(pod, annotations={"change": "2"}))
    await failing_drain(api, "n0", timeout=8)
    assert times_of(server, EVICTION) == times


async def test_replaced_pod_is_counted_as_gone(server: Simulation, api: Any) -> None:
    """When a pod is recreated under the same name while its eviction is in flight, `drain` should count that eviction
    in `eviction_attempts_total{result="gone"}`.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))
    pod = server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(2))
    server.later(1, server.remove, pod)
    server.later(1.5, server.create, PODS, {"metadata": {"name": pod}, "spec": {"nodeName": "elsewhere"}})
    await drain(api, "n0", metrics=metrics)
    assert registry.get_sample_value("eviction_attempts_total", {"result": "gone"}) == 1


async def test_drain_waits_for_a_deselected_terminating_pod(server: Simulation, api: Any) -> None:
    """When a pod is already terminating, and then loses the labels that `pod_selector` selects, the drain should still
    wait until it is gone.
    """
    pod = server.pod(*server.nodes(1), stops_after=9)
    server.delete(PODS, pod)
    server.later(2, lambda: server.edit(pod, labels={}))
    await drain(api, "n0", pod_selector="app=web")
    assert server.elapsed == 9


async def test_unrelated_new_pod_is_evicted_immediately(server: Simulation, api: Any) -> None:
    """When a pod appears on a node during its drain and no pod of the same workload has been evicted, `drain` should
    evict the new pod immediately.
    """
    server.pod(*server.nodes(1), stops_after=5)
    server.later(2, server.pod, "n0", "db")
    await drain(api, "n0")
    assert evicted_at(server, "db-1") == 2


async def test_one_node_does_not_wait_for_the_budget_watch(server: Simulation, api: Any) -> None:
    """When only one node is drained and the first LIST of PDBs fails, `drain` should evict without waiting for the PDB
    cache, because no other node competes for disruptions.
    """
    pod = server.pod(*server.nodes(1))
    server.faults.add(match("list", BUDGETS), INTERNAL_ERROR)
    await drain(api, "n0")
    assert evicted_at(server, pod) == 0


# ---------------------------------------------------------------- when the next step is due


async def test_overdue_watch_retry_requeues_after_a_second(server: Simulation, api: Any) -> None:
    """When the PDB informer fails to start and its retry is already overdue by the end of a slow `Drainer.step` call,
    that call should request a requeue after one second.
    """
    server.pod(*server.nodes(1), stops_after=None)
    server.faults.add(match("list", BUDGETS), INTERNAL_ERROR)
    server.faults.add(EVICTION, faults.Delay(3))
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).requeue == Requeue.after(1)


async def test_failed_poll_is_retried_after_a_second(server: Simulation, api: Any) -> None:
    """When a `Drainer` has to poll because RBAC forbids watching pods, and a GET of the node fails, `step` should
    request a requeue after one second. This holds even though a PDB blocks the node's only pod.
    """
    block(server)
    server.pod(*server.nodes(1))
    server.forbid(PODS, "watch")
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(2)
        server.faults.add(match("get", NODES), INTERNAL_ERROR)
        assert (await drainer.step("n0")).requeue == Requeue.after(1)


async def test_blocked_pod_does_not_stop_polling(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching pods, `Drainer.step` should requeue after one second to poll a terminating pod, even
    though a PDB blocks another pod.
    """
    block(server)
    server.pod(*server.nodes(1))
    server.pod("n0", "db")
    server.forbid(PODS, "watch")
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).requeue == Requeue.after(1)


# ---------------------------------------------------------------- changes to the node


async def test_step_fails_for_a_missing_node(api: Any) -> None:
    """When `Drainer.step` is called for a node that does not exist, it should return a failed result that says so."""
    async with drainer_of(api) as drainer:
        assert await drainer.step("n9") == NodeProgress("n9", failed=True, problem="the node does not exist")


async def test_failing_cordon_is_abandoned_after_15_seconds(server: Simulation, api: Any) -> None:
    """When `drain` has no timeout and every PATCH to cordon the node gets a 500, it should retry with backoff and fail
    after 15 seconds.
    """
    server.nodes(1)
    server.faults.add(match("patch", NODES), INTERNAL_ERROR, times=None)
    await failing_drain(api, "n0", timeout=None)
    assert times_of(server, match("patch", NODES)) == [0, 1, 3, 7, 15]


async def test_pod_on_an_unreachable_node_is_only_unconfirmed(server: Simulation, api: Any) -> None:
    """When a node becomes unreachable while a pod terminates, the drain's result should list that pod only under
    `unconfirmed` (no kubelet confirmed that it stopped), and not also under `skipped`.
    """
    server.pod(*server.nodes(1), stops_after=None)
    server.later(2, server.report, "n0", "Unknown")
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.unconfirmed, node.skipped) == (("default/web-0",), ())


async def test_node_heartbeat_keeps_the_drain_state(server: Simulation, api: Any) -> None:
    """When the kubelet updates the node's status between two `Drainer.step` calls, the second call should still list
    the pod that the first call evicted.
    """
    server.pod(*server.nodes(1), stops_after=None)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        server.report("n0", "True")
        await asyncio.sleep(10)
        assert (await drainer.step("n0")).evicted == ("default/web-0",)


async def test_uncordon_is_reverted_when_volumes_are_ignored(server: Simulation, api: Any) -> None:
    """When another client uncordons the node during `drain(wait_for_volumes=False)`, the drain should cordon it again
    at once.
    """
    server.pod(*server.nodes(1), stops_after=9)
    server.later(2, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0", wait_for_volumes=False)
    assert times_of(server, match("patch", NODES)) == [0, 2]


async def test_pod_event_after_an_uncordon_wakes_the_node(server: Simulation, api: Any) -> None:
    """When a node is uncordoned during its drain, the `Drainer` should keep reacting to its pods. An update of a pod
    that tolerates the cordon should still request a reconcile through `wake`.
    """
    block(server)
    pod = server.pod(*server.nodes(1), tolerations=TOLERATES)
    woken: list[str] = []
    async with drainer_of(api, woken) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(1)
        server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        await asyncio.sleep(1)
        woken.clear()
        server.edit(pod, annotations={"changed": "yes"})
        await asyncio.sleep(1)
    assert woken == ["n0"]


# ---------------------------------------------------------------- pods that tolerate the cordon


async def test_replica_on_a_later_node_is_not_a_replacement(server: Simulation, api: Any) -> None:
    """When two nodes are drained in sequence and each already has a replica that tolerates the cordon, `drain` should
    evict both. It should not mistake the second replica for the first one's replacement, which would be allowed to
    stay.
    """
    nodes = server.nodes(2)
    for node in nodes:
        server.pod(node, tolerations=TOLERATES)
    node = (await drain(api, nodes, parallel=1, keep_one_ready=False)).nodes["n1"]
    assert (node.evicted, node.left) == (("default/web-1",), ())


async def test_repaired_replica_is_not_a_replacement(server: Simulation, api: Any) -> None:
    """When a malformed pod becomes readable only after another replica's eviction, `drain` should evict it too.
    Although the pod tolerates the cordon, it is not a newly created replacement, which would be allowed to stay.
    """
    server.pod(*server.nodes(1), stops_after=9, tolerations=TOLERATES)
    name = server.pod("n0", tolerations=TOLERATES)
    intact = server.get(PODS, name)
    damage(server, name)
    server.later(2, server.store, intact)
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.evicted, node.left) == (("default/web-0", "default/web-1"), ())


async def test_new_pod_found_by_a_list_is_evicted(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching pods and an unrelated pod that tolerates the cordon appears on the node, `drain`
    should find that pod by polling and evict it.
    """
    server.pod(*server.nodes(1), stops_after=5)
    server.forbid(PODS, "watch")
    server.later(1.5, lambda: server.pod("n0", "debug", tolerations=TOLERATES))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0", "default/debug-1")


async def test_replacements_of_many_workloads_are_recognized(server: Simulation, api: Any) -> None:
    """When the evicted pods of eight StatefulSets tolerate the cordon and are recreated on the same node, `drain`
    should leave all eight new pods there instead of evicting them again.
    """
    server.nodes(1)
    for number in range(8):
        server.pod(
            "n0", f"db{number}", owner="StatefulSet", stops_after=8 - number, comes_back=True, tolerations=TOLERATES
        )
    server.pod("n0", stops_after=9)
    node = (await drain(api, "n0", timeout=30)).nodes["n0"]
    assert (len(node.evicted), len(node.left)) == (9, 8)


# ---------------------------------------------------------------- the last ready pod


@pytest.mark.parametrize(("phase", "seconds"), [("Running", 11), ("Succeeded", 0)])
async def test_last_replica_waits_for_an_externally_deleted_one(
    server: Simulation, api: Any, phase: str, seconds: int
) -> None:
    """When one of a workload's two replicas is already terminating, `drain` should delay the eviction of the other,
    unless the terminating pod's phase is Succeeded.
    """
    nodes = server.nodes(2)
    other, last = (server.pod(node, stops_after=9) for node in nodes)
    server.edit(other, phase)
    server.delete(PODS, other)
    await drain(api, nodes)
    assert evicted_at(server, last) == seconds


async def test_last_replica_waits_for_one_on_a_forgotten_node(server: Simulation, api: Any) -> None:
    """When `Drainer.forget` abandons a node whose evicted replica is still terminating, a `Drainer` with
    `keep_one_ready=True` should still delay evicting that workload's last ready pod on another node.
    """
    for node in server.nodes(2):
        server.pod(node, stops_after=9)
    async with drainer_of(api, keep_one_ready=True) as drainer:
        await drainer.step("n0")
        drainer.forget("n0")
        assert "the last ready pod" in (await drainer.step("n1")).blocked["default/web-1"]


async def test_last_replica_waits_for_a_slow_eviction(server: Simulation, api: Any) -> None:
    """When a workload has two replicas and the request to evict the first takes 35 s, `drain` should not evict the
    second meanwhile, so that one replica stays ready.
    """
    nodes = server.nodes(2)
    first, last = map(server.pod, nodes)
    server.faults.add(match("create", name=first), faults.Delay(35))
    await drain(api, nodes, request_timeout=60)
    assert evicted_at(server, last) == 37.5


@pytest.mark.parametrize(("pause", "lists"), [(60, 1), (700, 0)])
async def test_an_evicted_replica_is_forgotten(server: Simulation, api: Any, pause: int, lists: int) -> None:
    """When a workload's previous eviction was over ten minutes ago, a `Drainer` with `keep_one_ready=True` should evict
    the next replica without first listing pods to check that the previous one was replaced.
    """
    for node in server.nodes(3)[:2]:
        server.pod(node)
    async with drainer_of(api, keep_one_ready=True) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).done
        await asyncio.sleep(pause)
        assert (await drainer.step("n2")).done  # old replicas are dropped when the drain of any node ends
        assert (await drainer.step("n1")).evicted == ("default/web-1",)
    assert sum(bool(request.query.get("labelSelector")) for request in server.lists(PODS)) == lists


# ---------------------------------------------------------------- volumes


async def test_volumes_are_checked_after_the_pods(server: Simulation, api: Any) -> None:
    """When a pod is still terminating, `drain` should not list VolumeAttachments until that pod is gone."""
    server.pod(*server.nodes(1), stops_after=40)
    await drain(api, "n0")
    assert times_of(server, match("list", ATTACHMENTS)) == [40]


@pytest.mark.parametrize("uncordoned", [False, True])
async def test_failed_read_keeps_a_cordoned_node_detaching(server: Simulation, api: Any, uncordoned: bool) -> None:
    """When a drain waits only for volumes to detach and a GET of the node fails, `Drainer.step` should keep reporting
    `detaching=True`. If the node was uncordoned meanwhile, it should report False.
    """
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api) as drainer:
        for pause in (1, 2):
            await drainer.step("n0")
            await asyncio.sleep(pause)
        if uncordoned:
            server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
            await asyncio.sleep(1)
        server.faults.add(match("get", NODES), INTERNAL_ERROR)
        progress = await drainer.step("n0")
    assert (progress.detaching, progress.requeue) == (not uncordoned, Requeue.after(1))


async def test_unchecked_volumes_are_named_from_the_node_status(server: Simulation, api: Any) -> None:
    """When VolumeAttachments can never be listed, the report should name the volumes in the node's status."""
    server.nodes(1)
    server.attach("n0", "disk", 0)
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR, times=None)
    assert (await drain(api, "n0", volume_timeout=5)).nodes["n0"].volumes == ("kubernetes.io/csi/disk.test^disk",)


async def test_forbidden_claims_do_not_delay_the_drain(server: Simulation, api: Any) -> None:
    """When a node has only two DaemonSet pods and RBAC forbids reading their PVCs, `drain` should not wait for their
    volumes to detach.
    """
    for node in server.nodes(1) * 2:
        server.pod(node, "agent", owner="DaemonSet", detaches_after=1)
    server.forbid(CLAIMS, "get")
    await drain(api, "n0")
    assert server.elapsed == 0
