"""What a drain does when events, failures and cancellations fall between or into its steps, on the virtual clock."""

import asyncio
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import EvictionMetrics, EvictionThrottle, NodeProgress, Requeue, drain
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS
from informer.testing import SubresourceCall, faults, match
from informer.testing.eviction import BUDGETS, budget

from .observing import damage, drainer_of, evicted_at, times_of
from .simulation import EVICTION, NODES, PODS, TOLERATES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain

pytestmark = pytest.mark.coarse_too

UNTIL_READY = "disruption budget web allows no disruption until another of its pods is ready"
ITS_TURN = "disruption budget web allows no disruption on this node yet: waits for its turn"


def block(server: Simulation) -> None:
    """Create a PDB for the app "web" that allows no disruption for now, so that no eviction is sent for 30 seconds."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))


def unblock(server: Simulation) -> None:
    server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})


# ---------------------------------------------------------------- the queue of a PDB


async def test_node_that_loses_its_turn_at_a_pdb_is_enqueued_once(server: Simulation, api: Any) -> None:
    """When a draining node is waiting for a PDB and a higher-priority node starts waiting too, the lower-priority node
    should be reconciled once, so that its progress shows the new reason for waiting.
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


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("allowed", "reason"), [(0, UNTIL_READY), (1, ITS_TURN)], ids=["blocking", "allowing"])
async def test_second_node_waits_while_the_first_cannot_be_read(
    server: Simulation, api: Any, allowed: int, reason: str
) -> None:
    """When an API error hides which pods are on the first of two draining nodes, the second node's PDB-protected pod
    should wait. A PDB's allowed disruptions go to the first node first.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=allowed))
    for node in server.nodes(2):
        server.pod(node)
    server.faults.add(match("get", NODES, name="n0"), INTERNAL_ERROR)
    async with drainer_of(api) as drainer:
        assert not (await drainer.step("n0")).failed
        assert (await drainer.step("n1")).blocked == {"default/web-1": reason}


@pytest.mark.long
async def test_second_node_proceeds_once_the_first_has_nothing_to_evict(server: Simulation, api: Any) -> None:
    """When `drain` is given two nodes and finds that the first node's only pod is already terminating, it should evict
    the second node's pod without waiting for that termination.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    server.delete(PODS, server.pod("n0", "db", stops_after=9))
    later = server.pod("n1")
    server.faults.add(match("get", NODES, name="n0"), faults.Delay(1.5), times=2)
    await drain(api, nodes)
    assert evicted_at(server, later) == 3


async def test_first_node_keeps_its_priority_during_a_slow_get(server: Simulation, api: Any) -> None:
    """When a PDB blocks pods on two draining nodes and then allows one disruption, the node that began draining first
    should get that disruption, even if API requests for that node are slow.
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


@pytest.mark.long
async def test_node_that_is_no_longer_reconciled_does_not_delay_the_next(server: Simulation, api: Any) -> None:
    """When two draining nodes queue for a PDB's next allowed disruption and the operator stops reconciling the first,
    the second node's pod should be evicted as soon as the PDB allows it.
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


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("change", ["is used up", "is edited"])
async def test_blocked_pod_is_explained_by_the_429_and_not_by_a_stale_pdb(
    server: Simulation, api: Any, change: str
) -> None:
    """When an eviction gets a 429 although the cached PDB allows a disruption, the drain's progress report should take
    the reason for the block from the response, not from the stale PDB.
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


async def test_disruption_taken_by_another_client_does_not_delay_the_retry(server: Simulation, api: Any) -> None:
    """When a PDB briefly allows a disruption but another client uses it first, `drain` should keep its regular 30 s
    retry schedule instead of restarting the timer.
    """
    block(server)
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(1))
    server.later(10, unblock, server)
    server.later(10.5, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 0}})
    await failing_drain(api, "n0", timeout=50)
    assert times_of(server, EVICTION) == [10, 30]


@pytest.mark.quick_cases(1)
async def test_next_eviction_is_tried_30_seconds_after_a_pdb_blocks_again(server: Simulation, api: Any) -> None:
    """When an eviction uses up a PDB's only allowed disruption and the PDB then keeps blocking, `drain` should wait its
    full retry interval, 30 s by default, before trying to evict the PDB's next pod.
    """
    block(server)
    for node in server.nodes(1) * 2:
        server.pod(node)
    server.later(10, unblock, server)
    await failing_drain(api, "n0", timeout=50)
    assert times_of(server, EVICTION) == [10, 40]


@pytest.mark.quick_cases(1)
async def test_pdb_that_never_blocked_records_no_latency(server: Simulation, api: Any) -> None:
    """When a PDB never blocks a drain, the drain should record nothing in `eviction_resume_latency_seconds`. That
    metric measures how quickly evictions resume after a PDB stops blocking.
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
    """When a PDB blocks the eviction of a pod that has no Ready condition, the `Drainer` should not describe that pod
    as "not ready".
    """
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


async def test_gauge_counts_failed_evictions_once_per_pdb(server: Simulation, api: Any) -> None:
    """When evictions get a 500 for three pods on one node that belong to two PDBs, the Prometheus gauge for blocked
    evictions should be 2, because a node's pods under the same PDB count only once.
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
    """When a pod disappears before the successful response to its eviction arrives, `drain` should still list the pod
    as evicted.
    """

    async def respond_late(call: SubresourceCall) -> tuple[int, Any]:
        response = await server.evictions(call)
        await asyncio.sleep(3)
        return response

    server.add_subresource(PODS, "eviction", respond_late)
    server.pod(*server.nodes(1))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0",)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("phase", "times"), [("Running", [0, 5]), ("Succeeded", [0, 2, 7])])
async def test_rejected_pod_is_retried_early_only_when_it_finishes(
    server: Simulation, api: Any, phase: str, times: list[int]
) -> None:
    """When a webhook denies a pod's eviction, `drain` should retry after 5 s, or immediately if the pod reaches phase
    Succeeded. A mere annotation change should not trigger a retry.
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


async def test_single_node_drain_evicts_at_once_even_if_listing_pdbs_fails(server: Simulation, api: Any) -> None:
    """When `drain` is given a single node and its first LIST of PDBs fails, it should evict the node's pod immediately
    instead of waiting to retry that LIST.
    """
    pod = server.pod(*server.nodes(1))
    server.faults.add(match("list", BUDGETS), INTERNAL_ERROR)
    await drain(api, "n0")
    assert evicted_at(server, pod) == 0


# ---------------------------------------------------------------- when the next step is due


async def test_overdue_retry_of_a_pdb_list_requests_a_prompt_requeue(server: Simulation, api: Any) -> None:
    """When a LIST of PDBs fails and its retry becomes overdue during a slow eviction, the drain should ask to be
    requeued promptly, so that the LIST can be retried.
    """
    server.pod(*server.nodes(1), stops_after=None)
    server.faults.add(match("list", BUDGETS), INTERNAL_ERROR)
    server.faults.add(EVICTION, faults.Delay(3))
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).requeue == Requeue.after(1)


async def test_failed_poll_is_retried_after_a_second(server: Simulation, api: Any) -> None:
    """When a drain lacks permission to watch pods and has to poll instead, a poll that fails with a 500 should be
    retried after one second.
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
    """When a drain cannot watch pods, it should poll a terminating pod every second, even if another pod's blocked
    eviction is not due for a retry until much later.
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


@pytest.mark.long
async def test_pod_on_an_unreachable_node_is_not_also_reported_as_skipped(server: Simulation, api: Any) -> None:
    """When a node becomes unreachable while a pod terminates, the drain's result should list that pod only under
    `unconfirmed` (no kubelet confirmed that it stopped), and not also under `skipped`.
    """
    server.pod(*server.nodes(1), stops_after=None)
    server.later(2, server.report, "n0", "Unknown")
    node = (await drain(api, "n0", skip_wait_for_delete_timeout=1)).nodes["n0"]
    assert (node.unconfirmed, node.skipped) == (("default/web-0",), ())


async def test_node_heartbeat_keeps_the_drain_state(server: Simulation, api: Any) -> None:
    """When the kubelet updates a node's status during its drain, the `Drainer` should still include a previously
    evicted pod in its next progress report.
    """
    server.pod(*server.nodes(1), stops_after=None)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        server.report("n0", "True")
        await asyncio.sleep(10)
        assert (await drainer.step("n0")).evicted == ("default/web-0",)


@pytest.mark.quick_cases(1)
async def test_node_uncordoned_during_a_drain_is_cordoned_again_at_once(server: Simulation, api: Any) -> None:
    """When another client uncordons a node during its drain, `drain` should cordon the node again at once. Turning off
    the unrelated option `wait_for_volumes` must not disable this.
    """
    server.pod(*server.nodes(1), stops_after=9)
    server.later(2, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0", wait_for_volumes=False)
    assert times_of(server, match("patch", NODES)) == [0, 2]


async def test_drain_still_notices_pod_updates_after_an_uncordon(server: Simulation, api: Any) -> None:
    """When someone uncordons a node that an operator is still draining, the drain should keep notifying the operator of
    changes to that node's pods.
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


@pytest.mark.quick_cases(1)
async def test_existing_replicas_that_tolerate_the_cordon_are_all_evicted(server: Simulation, api: Any) -> None:
    """When two nodes are drained in sequence and each already runs a replica that tolerates the cordon, `drain` should
    evict both replicas. Only replacements created during the drain may stay.
    """
    nodes = server.nodes(2)
    for node in nodes:
        server.pod(node, tolerations=TOLERATES)
    node = (await drain(api, nodes, parallel=1, keep_one_ready=False)).nodes["n1"]
    assert (node.evicted, node.left) == (("default/web-1",), ())


@pytest.mark.quick_cases(1)
async def test_malformed_pod_is_evicted_once_it_is_repaired(server: Simulation, api: Any) -> None:
    """When a pod cannot be decoded, but is repaired while `drain` is still waiting for another pod to terminate,
    `drain` should evict the repaired pod instead of leaving it on the node.
    """
    server.pod(*server.nodes(1), stops_after=9, tolerations=TOLERATES)
    name = server.pod("n0", tolerations=TOLERATES)
    intact = server.get(PODS, name)
    damage(server, name)
    server.later(2, server.store, intact)
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.evicted, node.left) == (("default/web-0", "default/web-1"), ())


@pytest.mark.long
async def test_new_pod_found_by_a_list_is_evicted(server: Simulation, api: Any) -> None:
    """When RBAC forbids watching pods and a new debug pod lands on a draining node by tolerating the cordon, `drain`
    should find that pod by polling and evict it.
    """
    server.pod(*server.nodes(1), stops_after=5)
    server.forbid(PODS, "watch")
    server.later(1.5, lambda: server.pod("n0", "debug", tolerations=TOLERATES))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0", "default/debug-1")


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize(("phase", "seconds"), [("Running", 11), ("Succeeded", 0)])
async def test_last_replica_waits_for_an_externally_deleted_one(
    server: Simulation, api: Any, phase: str, seconds: int
) -> None:
    """When another client has deleted one of two replicas, `drain` should wait for that pod to terminate before
    evicting the other, to avoid downtime. A deleted pod that has already completed should cause no wait.
    """
    nodes = server.nodes(2)
    other, last = (server.pod(node, stops_after=9) for node in nodes)
    server.edit(other, phase)
    server.delete(PODS, other)
    await drain(api, nodes)
    assert evicted_at(server, last) == seconds


async def test_last_ready_pod_is_kept_after_another_nodes_drain_is_cancelled(server: Simulation, api: Any) -> None:
    """When a drain evicts one of two replicas and is then cancelled, a second node's drain with `keep_one_ready=True`
    should still wait for a replacement before evicting the remaining replica.
    """
    for node in server.nodes(2):
        server.pod(node, stops_after=9)
    async with drainer_of(api, keep_one_ready=True) as drainer:
        await drainer.step("n0")
        drainer.forget("n0")
        assert "the last ready pod" in (await drainer.step("n1")).blocked["default/web-1"]


@pytest.mark.long
async def test_last_replica_waits_for_a_slow_eviction(server: Simulation, api: Any) -> None:
    """When a workload has two replicas and the request to evict the first takes 35 s, `drain` should not evict the
    second meanwhile, so that one replica stays ready.
    """
    nodes = server.nodes(2)
    first, last = map(server.pod, nodes)
    server.faults.add(match("create", name=first), faults.Delay(35))
    await drain(api, nodes, request_timeout=60)
    assert evicted_at(server, last) == 37.5


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("pause", "lists"), [(60, 1), (700, 0)])
async def test_drain_looks_for_a_replacement_only_after_a_recent_eviction(
    server: Simulation, api: Any, pause: int, lists: int
) -> None:
    """When a drain with `keep_one_ready=True` is about to evict a workload's last replica, it should first look for a
    replacement pod only if it remembers evicting another replica. An occasional cleanup forgets evictions older than
    ten minutes.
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
    assert sum(bool(request.query.get("labelSelector")) for request in server._list_requests(PODS)) == lists


# ---------------------------------------------------------------- volumes


@pytest.mark.quick_cases(1)
async def test_volumes_are_checked_after_the_pods(server: Simulation, api: Any) -> None:
    """When a pod is still terminating, `drain` should not list VolumeAttachments until that pod is gone."""
    server.pod(*server.nodes(1), stops_after=40)
    await drain(api, "n0")
    assert times_of(server, match("list", ATTACHMENTS)) == [40]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("uncordoned", [False, True])
async def test_wait_for_volumes_is_still_reported_after_a_failed_get(
    server: Simulation, api: Any, uncordoned: bool
) -> None:
    """When a drain is waiting for a cordoned node's volumes to detach and a GET of the node fails, the drain's progress
    report should still say that volumes are detaching.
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


@pytest.mark.quick_cases(1)
async def test_volumes_come_from_node_status_if_listing_attachments_fails(server: Simulation, api: Any) -> None:
    """When every LIST of VolumeAttachments fails, `drain` should use the node's status to report which volumes are
    still attached.
    """
    server.nodes(1)
    server.attach("n0", "disk", 0)
    server.faults.add(match("list", ATTACHMENTS), INTERNAL_ERROR, times=None)
    assert (await drain(api, "n0", volume_timeout=5)).nodes["n0"].volumes == ("kubernetes.io/csi/disk.test^disk",)


async def test_drain_does_not_wait_for_daemonset_volumes_without_pvc_access(server: Simulation, api: Any) -> None:
    """When all of a node's volumes belong to DaemonSet pods, `drain` should skip its usual wait for volumes to detach,
    even if RBAC forbids reading PVCs. DaemonSet pods are never evicted.
    """
    for node in server.nodes(1) * 2:
        server.pod(node, "agent", owner="DaemonSet", detaches_after=1)
    server.forbid(CLAIMS, "get")
    await drain(api, "n0")
    assert server.elapsed == 0
