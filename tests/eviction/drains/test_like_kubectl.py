"""Drain scenarios and flags that are compared with kubectl, on the virtual clock."""

import asyncio
import json
from contextlib import suppress
from typing import Any

import pytest

from eviction import Drainer, NodeProgress, drain
from eviction._drains.decide.pod_state import MOVES, Event, State
from eviction._drains.send.volumes import CLAIMS
from informer import InformerFactory
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .simulation import EVICTION, GRACE, NODES, PODS, TOLERATES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain, logged

CRITICAL: dict[str, Any] = {"priorityClassName": "system-cluster-critical"}


def test_transitions_cover_every_state_and_event() -> None:
    """When a drain tracks each pod's eviction with a state machine, the transition table should cover every event.
    Every state should have a way in and, except for the final state, a way out.
    """
    assert set(MOVES) == set(Event)
    assert {follows for _, follows in MOVES.values()} == set(State)
    assert {state for ends, _ in MOVES.values() for state in ends} == set(State) - {State.GONE}


def record_ready_counts(server: Simulation, app: str) -> list[int]:
    """Return a list that gets the number of an app's ready pods just after each eviction."""
    counts: list[int] = []
    admit = server.admit

    def counting(name: str) -> bool:
        server.later(0.001, lambda: counts.append(server.ready(app)))
        return admit(name)

    server.admit = counting  # type: ignore[method-assign]
    return counts


# ---------------------------------------------------------------- pods that tolerate the cordon


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("arrives_at", [0, 6], ids=["before the drain", "during it"])
@pytest.mark.parametrize("app", ["web", "operator"])
async def test_tolerating_the_cordon_does_not_exempt_a_pod_from_the_drain(
    server: Simulation, api: Any, arrives_at: int, app: str
) -> None:
    """When a PDB blocks the eviction of a pod that tolerates the cordon, `drain` should fail and report that pod as
    blocked instead of skipping it.
    """
    server.nodes(1)
    server.patch(NODES, "n0", {"spec": {"unschedulable": True}})
    server.budget(app, 0)
    server.pod("n0", tolerations=TOLERATES, stops_after=9)
    server.later(2 + arrives_at, lambda: server.pod("n0", app, tolerations=TOLERATES))
    await asyncio.sleep(5)
    node = (await failing_drain(api, "n0")).result.nodes["n0"]
    assert (f"default/{app}-1" in node.blocked, node.left) == (True, ())


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("tolerations", [TOLERATES, [{"operator": "Exists"}]])
async def test_only_one_new_replica_may_stay_per_evicted_pod(server: Simulation, api: Any, tolerations: Any) -> None:
    """When `drain` evicts one pod and two new replicas that tolerate the cordon land on the node, it should let one
    stay as the replacement and evict the other. Evicting replacements would loop forever.
    """
    server.pod(*server.nodes(1), comes_back=True, tolerations=tolerations)
    server.later(0.2, lambda: server.pod("n0", tolerations=tolerations))
    node = (await drain(api, "n0", timeout=100)).nodes["n0"]
    assert (node.evicted, node.left, server.on("n0")) == (
        ("default/web-0", "default/web-2"),
        ("default/web-1",),
        ["web-1"],
    )


@pytest.mark.long
@pytest.mark.parametrize("owner", ["ReplicaSet", "StatefulSet"])
async def test_recreated_pod_stays_until_the_node_is_uncordoned_and_drained_again(
    server: Simulation, api: Any, owner: str
) -> None:
    """When an evicted pod that tolerates the cordon is recreated on the same node, the drain should leave the new pod
    alone to avoid an eviction loop. If the node is uncordoned and drained again, that pod should be evicted.
    """
    server.pod(*server.nodes(1), owner=owner, comes_back=True, tolerations=TOLERATES)
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        for pause in (0.55, 1, 1, 700, 1):
            progress = await drainer.step("n0")
            await asyncio.sleep(pause)
        assert (progress.done, progress.left, len(server.evicted)) == (True, ("default/web-1",), 1)
        server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).evicted == ("default/web-1",)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("parallel", [None, 1])
async def test_finished_node_is_checked_for_new_pods(server: Simulation, api: Any, parallel: int | None) -> None:
    """When an unrelated new pod, such as a debug pod, lands on an already drained node while another node is still
    draining, `drain` should go back and evict that pod.
    """
    nodes = server.nodes(2)
    server.pod("n0", "db")
    server.budget("web", 0)
    server.pod("n1", moves_to=("n0", 0), tolerations=TOLERATES)
    server.later(3, lambda: server.pod("n0", "debug", tolerations=TOLERATES))
    server.later(5, server.budget, "web", 1)
    node = (await drain(api, nodes, parallel=parallel)).nodes["n0"]
    assert (node.evicted, node.left, server.on("n0")) == (
        ("default/db-0", "default/debug-2"),
        ("default/web-3",),
        ["web-3"],
    )


# ---------------------------------------------------------------- critical pods


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("may_read_budgets", [True, False])
async def test_critical_pod_does_not_wait_for_a_stuck_pdb(server: Simulation, api: Any, may_read_budgets: bool) -> None:
    """When an ordinary pod's PDB can never allow a disruption, `drain` should evict a system-critical pod without
    waiting for that blocked pod, although critical pods normally go last.
    """
    server.budget("engine", 0)
    engine, plugin = server.pod(*server.nodes(1), "engine"), server.pod("n0", "plugin", **CRITICAL)
    client = server.pod("n0", stops_after=7)
    if not may_read_budgets:
        server.forbid(BUDGETS)

    def on_progress(_: NodeProgress) -> None:
        if plugin in server.removed and server.objects(BUDGETS):
            server.delete(BUDGETS, "engine")

    await asyncio.wait_for(drain(api, "n0", on_progress=on_progress), 20)
    assert [(at, name) for at, _, name in server.evicted][:2] == [(0, client), (7, plugin)]
    assert engine in server.removed


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("options", "asked_at"),
    [({"timeout": 100}, 50), ({"timeout": None}, 600), ({"timeout": 100, "critical_last": False}, 0)],
)
async def test_critical_pod_does_not_wait_forever_for_a_blocked_ordinary_pod(
    server: Simulation, api: Any, options: Any, asked_at: int
) -> None:
    """When a system-critical pod is due to be evicted last but another pod stays blocked, `drain` should evict the
    critical pod anyway after half the drain's timeout, or ten minutes if there is none.
    """
    server.budget("web", 1, replaced_after=None)
    for node in server.nodes(1) * 2:
        server.pod(node)
    dns = server.pod("n0", "dns", **CRITICAL)
    with suppress(Exception):
        await asyncio.wait_for(drain(api, "n0", **options), 700)
    assert [at for at, _, name in server.evicted if name == dns] == [pytest.approx(asked_at)]


@pytest.mark.long
@pytest.mark.coarse_too
async def test_pod_to_be_evicted_last_stays_while_another_pod_is_blocked(server: Simulation, api: Any) -> None:
    """When the caller asks for one pod to be evicted last and a PDB keeps blocking another pod, `drain` should time out
    rather than break that order.
    """
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    storage, dns = server.pod("n0", "storage", **CRITICAL), server.pod("n0", "dns", **CRITICAL)
    await failing_drain(api, "n0", last="app=storage")
    assert (storage in server.on("n0"), dns in server.on("n0")) == (True, False)


# ---------------------------------------------------------------- replicas on several nodes


@pytest.mark.long
@pytest.mark.parametrize("nodes", [2, 12])
@pytest.mark.parametrize(
    ("owner", "ready_after", "seconds"), [("ReplicaSet", 3, 13), ("ReplicaSet", 25, 35), ("StatefulSet", 3, 24)]
)
async def test_one_replica_stays_ready(
    server: Simulation, api: Any, nodes: int, owner: str, ready_after: int, seconds: int
) -> None:
    """When all replicas of a workload without a PDB run on nodes that are drained together, `drain` should delay
    evicting the last replica until a replacement pod is ready.
    """
    names, ready = server.nodes(nodes), record_ready_counts(server, "web")
    for name in names:
        server.pod(name, owner=owner, stops_after=10, moves_to=("spare", ready_after))
    await drain(api, names)
    assert (min(ready), server.elapsed) == (1, pytest.approx(seconds, abs=1))


@pytest.mark.long
@pytest.mark.parametrize(
    ("moves_to", "options", "asked_at"),
    [
        (None, {}, 12),
        (("", None), {}, 12),
        (("spare", None), {}, 72),
        (("spare", None), {"timeout": 100}, 50),
        (None, {"timeout": 1.5 * GRACE + 9}, 4),
        (None, {"keep_one_ready": False}, 0),
    ],
    ids=["none", "no place", "never ready", "half the timeout", "time for the grace period", "turned off"],
)
async def test_last_replica_is_evicted_without_a_replacement(
    server: Simulation, api: Any, moves_to: Any, options: Any, asked_at: int
) -> None:
    """When `drain` has evicted one of two replicas and no replacement pod becomes ready, it should eventually evict the
    other too. It tries to keep one replica ready, but only for a limited time.
    """
    for name in server.nodes(2):
        server.pod(name, stops_after=10, moves_to=moves_to)
    await drain(api, ["n0", "n1"], **options)
    assert [at for at, _ in server.asked] == [0, pytest.approx(asked_at)]


@pytest.mark.long
@pytest.mark.parametrize("moves_to", [None, ("spare", 300)], ids=["no replacement", "a slow one"])
@pytest.mark.parametrize(
    ("grace", "stops_after", "options", "asked_at"),
    [
        (30, 15, {"timeout": 20}, 0),
        (30, 30, {"timeout": 65}, 15),
        (120, 110, {"timeout": 260}, 75),
        (120, 10, {"timeout": 25, "grace_period": 10}, 5),
        (30, 30, {"timeout": 95, "last": "app=storage"}, 15),
    ],
    ids=[
        "less than the grace period",
        "about twice that",
        "a long grace period",
        "that of the drain",
        "a pod after it",
    ],
)
async def test_last_replica_is_evicted_in_time_to_stop_before_the_drain_times_out(
    server: Simulation, api: Any, moves_to: Any, *, grace: int, stops_after: int, options: Any, asked_at: int
) -> None:
    """When `drain` keeps a workload's last replica running while it waits for a replacement, it should stop waiting
    early enough for that replica to terminate before the timeout.
    """
    for name in server.nodes(2):
        server.pod(name, stops_after=stops_after, moves_to=moves_to, grace=grace, terminationGracePeriodSeconds=grace)
    if "last" in options:
        server.pod("n1", "storage", stops_after=GRACE)
    await drain(api, ["n0", "n1"], **options)
    assert [at for at, _ in server.asked][:2] == [0, pytest.approx(asked_at)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("grace", "stops_after", "limit", "asked_at"),
    [(30, 36, 60, 10), (30, 45, 90, 40), (30, 38, 80, 30), (1, 5, 8, 1.5)],
)
async def test_slow_termination_still_meets_the_timeout(
    server: Simulation,
    api: Any,
    *,
    grace: int,
    stops_after: int,
    limit: int,
    asked_at: int,
) -> None:
    """When `drain` postpones evicting a workload's last ready pod to avoid downtime, it should still evict that pod
    early enough to meet its timeout, leaving a margin for slow termination.
    """
    for name in server.nodes(2):
        server.pod(
            name, stops_after=stops_after, moves_to=("spare", 300), grace=grace, terminationGracePeriodSeconds=grace
        )
    await drain(api, ["n0", "n1"], timeout=limit)
    assert [at for at, _ in server.asked] == [0, pytest.approx(asked_at)]


@pytest.mark.long
@pytest.mark.parametrize(("stops_after", "asked_at"), [(35, 45), (36, 40)], ids=["on time", "late"])
async def test_last_replica_is_evicted_sooner_if_the_first_stopped_slowly(
    server: Simulation, api: Any, stops_after: int, asked_at: int
) -> None:
    """When a drain with a timeout evicts two replicas in turn and the first terminates slowly, it should evict the
    second earlier than usual, to leave time for another slow termination.
    """
    for name in server.nodes(2):
        server.pod(name, stops_after=stops_after, moves_to=("spare", 300))
    await drain(api, ["n0", "n1"], timeout=90)
    assert [at for at, _ in server.asked] == [0, pytest.approx(asked_at)]


@pytest.mark.long
@pytest.mark.parametrize(("limit", "has_critical_pods"), [(60, False), (90, True), (120, True)])
async def test_quick_replacement_keeps_one_pod_ready(
    server: Simulation, api: Any, limit: int, has_critical_pods: bool
) -> None:
    """When a workload's two replicas are on two draining nodes and new pods become ready within seconds, `drain` should
    keep at least one of the workload's pods ready at all times.
    """
    nodes, ready = server.nodes(2), record_ready_counts(server, "web")
    for name in nodes:
        server.pod(name, stops_after=10, moves_to=("spare", 3))
        if has_critical_pods:
            server.pod(name, f"dns-{name}", **CRITICAL)
    await drain(api, nodes, timeout=limit)
    assert min(ready) == 1


async def test_no_wait_if_replicas_run_elsewhere_or_share_a_node(server: Simulation, api: Any) -> None:
    """When a workload has a ready replica outside the draining nodes, or runs entirely on one node, `drain` should
    evict its pods immediately, without waiting for replacements to become ready.
    """
    for node, app in (("n0", "web"), ("n1", "web"), ("n2", "web"), ("n0", "db"), ("n0", "db")):
        server.pod(node, app)
    await drain(api, server.nodes(3)[:2])
    assert server.elapsed == 0.5


async def test_deployment_revisions_count_as_one_workload(server: Simulation, api: Any) -> None:
    """When two draining nodes run pods from different ReplicaSets of one Deployment, `drain` should treat the pods as
    replicas of one workload, and postpone the second eviction to avoid downtime.
    """
    reports: list[NodeProgress] = []
    for node in server.nodes(2):
        owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": f"web-{node}", "uid": node, "controller": True}
        server.edit(server.pod(node), labels={"app": "web", "pod-template-hash": node}, ownerReferences=[owner])
    await drain(api, ["n0", "n1"], on_progress=reports.append)
    assert any("(the last ready pod of Deployment web: waits for a replacement" in one.message for one in reports)


async def test_stuck_replica_does_not_block_another_node(server: Simulation, api: Any) -> None:
    """When two draining nodes each run a replica of one workload and the first node's replica is stuck in Terminating,
    the second node should still be drained.
    """
    server.nodes(2)
    server.pod("n0", stops_after=None)
    server.pod("n1")
    assert (await failing_drain(api, ["n0", "n1"], timeout=20)).result.nodes["n1"].done


@pytest.mark.long
async def test_parallel_limits_drains_but_cordons_all_nodes(server: Simulation, api: Any) -> None:
    """When `drain(parallel=2)` is given seven nodes, it should cordon all of them but empty only two at a time. A node
    whose drain has not begun should report that it waits for its turn.
    """
    nodes = server.nodes(7)
    for node in nodes:
        server.pod(node, node, stops_after=10)
    result = (await failing_drain(api, nodes, parallel=2, timeout=25)).result
    assert [(at, node) for at, node, _ in server.evicted] == list(zip([0, 0, 10, 10, 20, 20], nodes, strict=False))
    assert (str(result.nodes["n6"]), server.cordoned("n6")) == ("n6: time is up; cordoned, waits for its turn", True)


# ---------------------------------------------------------------- budgets that change, or may not be read


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("may_read_budgets", [True, False])
@pytest.mark.parametrize("seconds", [0.5, 4.5])
async def test_brief_pdb_overlap_is_retried_quickly(
    server: Simulation, api: Any, seconds: float, may_read_budgets: bool
) -> None:
    """When a pod cannot be evicted because two PDBs briefly select it, `drain` should evict the pod within a second
    after one PDB is deleted.
    """
    server.pod(*server.nodes(1))
    server.budget("web", 1)
    server.create(BUDGETS, budget("old", {"app": "web"}, allowed=0))
    server.later(seconds, server.delete, BUDGETS, "old")
    if not may_read_budgets:
        server.forbid(BUDGETS)
    await drain(api, "n0")
    assert server.evicted[0][0] == seconds + 0.5


@pytest.mark.long
@pytest.mark.coarse_too
async def test_retries_slow_to_30_seconds_once_pdbs_no_longer_overlap(server: Simulation, api: Any) -> None:
    """When an eviction's error changes from "more than one PDB" to an ordinary PDB rejection, the drain should switch
    from quick retries to its usual 30 s interval for blocked pods.
    """
    server.pod(*server.nodes(1))
    for name in ("old", "new"):
        server.create(BUDGETS, budget(name, {"app": "web"}, allowed=0))
    server.forbid(BUDGETS)
    server.later(0.5, server.delete, BUDGETS, "old")
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        for _ in range(40):
            assert not (await drainer.step("n0")).failed
            await asyncio.sleep(1)
    assert [at for at, _ in server.asked] == [0, 1, 31]


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
async def test_pdb_404_is_retried(server: Simulation, api: Any) -> None:
    """When an eviction gets a 404 that names a PDB, `drain` should retry instead of treating the pod as deleted."""
    server.pod(*server.nodes(1))
    status = {
        "kind": "Status",
        "code": 404,
        "details": {"name": "osd", "group": "policy", "kind": "poddisruptionbudgets"},
    }
    server.faults.add(EVICTION, faults.Answer(404, json.dumps(status)))
    await drain(api, "n0")
    assert (server.elapsed, server.on("n0")) == (1.5, [])


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize(("obstacle", "seconds"), [("budget", 15.5), ("webhook", 10.5)])
async def test_forbidden_pdbs_mean_retries_every_five_seconds(
    server: Simulation, api: Any, obstacle: str, seconds: float
) -> None:
    """When RBAC forbids reading PDBs, `drain` should retry a rejected eviction every five seconds, as kubectl does."""
    for node in server.nodes(1) * 4:
        server.pod(node)
    server.forbid(BUDGETS)
    if obstacle == "budget":
        server.budget("web", 1)
    else:
        server.evictions.deny("later", code=429)
        server.later(8, server.evictions.allow)
    await drain(api, "n0", timeout=60)
    assert server.elapsed == seconds


@pytest.mark.quick_cases(2)
@pytest.mark.coarse_too
@pytest.mark.parametrize(
    ("state", "options", "failed", "seconds"),
    [
        ("never opens", {}, True, 0),
        ("never opens", {"strict": True, "timeout": 60}, True, 0),
        ("unreadable", {}, True, 0),
        ("unreadable", {"strict": True, "timeout": 60}, False, 10),
        ("opens", {}, False, 0),
        ("opens", {"strict": True}, True, 0),
        ("opens", {"strict": True, "timeout": 7}, True, 5),
        ("opens", {"strict": True, "timeout": 60}, False, 10),
    ],
)
async def test_dry_run_fails_unless_the_pdb_can_allow_eviction(
    server: Simulation, api: Any, state: str, options: Any, failed: bool, seconds: int
) -> None:
    """When a PDB blocks an eviction only until its pods become ready, a dry-run drain with default options should
    predict success. If the PDB blocks permanently, the dry run should predict failure.
    """
    server.pod(*server.nodes(1))
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0, expected=2 if state == "never opens" else 3))
    server.later(8, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})
    if state == "unreadable":
        server.forbid(BUDGETS)
    node = (await drain(api, "n0", dry_run=True, **options)).nodes["n0"]
    assert (node.failed, node.timed_out, server.elapsed, server.evicted) == (failed, failed, seconds, [])


# ---------------------------------------------------------------- flags


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("grace_period", "asked"), [(30, 1), (3600, 0), (None, 0)])
async def test_terminating_pod_is_evicted_only_to_shorten_its_grace(
    server: Simulation, api: Any, grace_period: int | None, asked: int
) -> None:
    """When a pod is already terminating, `drain` should send an eviction for it only if the caller's `grace_period` is
    shorter than the pod's `deletionGracePeriodSeconds`.
    """
    pod = server.pod(*server.nodes(1), owner="", grace=3600, stops_after=None)
    server.delete(PODS, pod)
    error = str(await failing_drain(api, "n0", grace_period=grace_period, timeout=40))
    stored = server.get(PODS, pod)["metadata"]["deletionGracePeriodSeconds"]
    assert (len(server.asked), stored) == (asked, grace_period or 3600)
    assert f"1 pod not gone yet: default/{pod} (terminating" in error
    assert ("a grace period of 3600 s, which the kubelet does not shorten" in error) is bool(asked)


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
async def test_disable_eviction_deletes_pods_despite_pdbs(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When `drain` is called with `disable_eviction=True`, it should delete pods with a UID precondition and warn that
    PDBs are bypassed. A dry run should warn too, but delete nothing.
    """
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1))
    uid = server.get(PODS, pod)["metadata"]["uid"]
    assert (await drain(api, "n0", disable_eviction=True, dry_run=True)).nodes["n0"].evicted == (f"default/{pod}",)
    assert server.on("n0") == [pod]
    await drain(api, "n0", disable_eviction=True, grace_period=0)
    assert (server.on("n0"), server.asked, server._list_requests(BUDGETS)) == ([], [], [])
    last = [one for one in server.requests if one.method == "DELETE"][-1]
    assert json.loads(last.body) == {"preconditions": {"uid": uid}, "gracePeriodSeconds": 1}
    assert ["budgets are bypassed" in line for line in logged(caplog)] == [True, True]


@pytest.mark.long
async def test_overdue_terminating_pod_is_skipped(server: Simulation, api: Any) -> None:
    """When a pod is still terminating `skip_wait_for_delete_timeout` seconds after its grace period, `drain` should
    list it in `skipped`, and wait for neither the pod nor its volume.
    """
    pod = server.pod(*server.nodes(1), stops_after=None, detaches_after=1)
    for _ in range(2):
        node = (await drain(api, "n0", skip_wait_for_delete_timeout=20)).nodes["n0"]
        assert (node.skipped, server.elapsed) == ((f"default/{pod}",), pytest.approx(GRACE + 20, abs=1))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("which", [match("get", NODES), match("patch", NODES), EVICTION, match("list", PODS)])
async def test_timed_out_requests_are_retried(server: Simulation, api: Any, which: Any) -> None:
    """When a GET, LIST, cordon or eviction twice gets no response within `request_timeout`, `drain` should retry it and
    succeed.
    """
    server.pod(*server.nodes(1))
    server.faults.add(which, faults.NoAnswer(), times=2)
    await drain(api, "n0", request_timeout=2, timeout=15)


# ---------------------------------------------------------------- what a drained node may still have


@pytest.mark.long
@pytest.mark.parametrize(
    ("pod", "options", "text"),
    [
        ({"detaches_after": 900}, {"volume_timeout": 5}, "not safe to switch off; 1 volume still attached"),
        ({"detaches_after": 900}, {"timeout": 5}, "time is up; 1 volume still attached"),
        ({"comes_back": True, "tolerations": TOLERATES}, {}, "not safe to switch off; 1 pod left"),
        (
            {"comes_back": True, "tolerations": TOLERATES, "owner": "StatefulSet"},
            {},
            "not safe to switch off; 1 pod left",
        ),
        ({"stops_after": None}, {"skip_wait_for_delete_timeout": 1}, "not safe to switch off; 1 pod skipped"),
        ({"stops_after": None}, {"skip_wait_for_delete_timeout": 1}, "not safe to switch off; 1 pod unconfirmed"),
    ],
)
async def test_strict_drain_fails_if_anything_remains(
    server: Simulation, api: Any, pod: Any, options: Any, text: str
) -> None:
    """When a volume is still attached or a pod may still be running on the node, `drain(strict=True)` should fail and
    say what remains.
    """
    server.pod(*server.nodes(1), **pod)
    server.report("n0", "Unknown" if "unconfirmed" in text else "True")
    assert f"n0: {text}" in str(await failing_drain(api, "n0", strict=True, **options))


async def test_strict_drain_succeeds_if_only_a_daemonset_pod_and_its_volume_remain(
    server: Simulation, api: Any
) -> None:
    """When `drain` is told to fail on leftover pods or volumes (`strict=True`), it should still succeed if only a
    DaemonSet pod and that pod's volume remain on the node.
    """
    server.pod(*server.nodes(1), tolerations=TOLERATES)
    server.pod("n0", "agent", owner="DaemonSet", detaches_after=1)
    assert str(await drain(api, "n0", strict=True)) == "n0: drained"


@pytest.mark.long
@pytest.mark.parametrize("restart_at", [0, 2])
async def test_drain_waits_for_a_volume_to_detach_even_if_it_cannot_read_pvcs(
    server: Simulation, api: Any, restart_at: int
) -> None:
    """When RBAC forbids reading PVCs, `drain` should still wait for an evicted pod's volume to detach, instead of
    assuming that the volume belongs to a DaemonSet pod that stays on the node.
    """
    server.pod(*server.nodes(1), "db", detaches_after=5)
    server.pod("n0", "agent", owner="DaemonSet", volumes=[{"persistentVolumeClaim": {"claimName": "nfs"}}])
    server.forbid(CLAIMS)
    with suppress(TimeoutError):
        await asyncio.wait_for(drain(api, "n0"), restart_at)
    assert (str(await drain(api, "n0")), server.attached) == ("n0: drained", {})


@pytest.mark.long
@pytest.mark.parametrize(
    "deleted_at", [1, 11, 14], ids=["before its turn", "while its pod ends", "while its volume detaches"]
)
async def test_deleted_node_is_done_once_its_pods_are_gone(server: Simulation, api: Any, deleted_at: int) -> None:
    """When a Node object is deleted during a drain, `drain` should report that node as drained once the node's pods are
    gone.
    """
    server.nodes(2)
    server.pod("n0", "db", stops_after=10)
    server.pod("n1", stops_after=2, detaches_after=900 if deleted_at > 12 else None)
    server.later(deleted_at, server.delete, NODES, "n1")
    assert str(await drain(api, ["n0", "n1"], parallel=1, strict=True)) == "n0: drained\nn1: drained"
    assert (server.on("n1"), server.elapsed) == ([], max(12, deleted_at))


async def test_cancelled_drain_reports_evictions_in_flight(server: Simulation, api: Any) -> None:
    """When `drain` is cancelled after one eviction has succeeded and while a second awaits its response, it should
    still report both pods in one call to `on_progress`.
    """
    first, second = server.pod(*server.nodes(1)), server.pod("n0")
    server.faults.add(match("create", name=second), faults.NoAnswer())
    reports: list[NodeProgress] = []
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(drain(api, "n0", on_progress=reports.append), 2)
    assert [(one.evicted, one.blocked) for one in reports] == [
        ((f"default/{first}",), {f"default/{second}": "asked, and may be on its way out"})
    ]


@pytest.mark.long
async def test_last_replica_waits_if_the_list_fails(server: Simulation, api: Any) -> None:
    """When `drain` has evicted one of two replicas and cannot list the workload's pods, it should postpone the second
    eviction for a limited time, because that replica may be the only one still serving.
    """
    for name in server.nodes(2):
        server.pod(name)
    server.faults.add(lambda request: "labelSelector" in request.query, INTERNAL_ERROR, times=None)
    await drain(api, ["n0", "n1"], timeout=100)
    assert [at for at, _ in server.asked] == [0, pytest.approx(50)]
