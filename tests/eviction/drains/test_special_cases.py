"""One test for each rare situation that has a clause of its own in the code of a drain, on the virtual clock."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest

from eviction import Deadline, Drainer, DrainError, EvictionThrottle, NodeProgress, Requeue, drain
from eviction.drains.send.volumes import CLAIMS
from informer import InformerFactory
from informer.testing import SubresourceCall, faults, match
from informer.testing.eviction import BETA_BUDGETS, BUDGETS, budget

from .simulation import EVICTION, NODES, PODS, TOLERATES, Simulation
from .test_commands import BROKEN, FORBIDDEN, NEVER, failure, logged

CRITICAL: dict[str, Any] = {"priorityClassName": "system-cluster-critical"}
UNAUTHORIZED = faults.status_answer(401, "Unauthorized", "expired")
SEVERAL = faults.status_answer(500, "", "This pod has more than one PodDisruptionBudget")


def evicted_at(server: Simulation, pod: str) -> float | None:
    return next((round(at, 2) for at, _, name in server.evicted if name == pod), None)


def times_of(server: Simulation, which: Any) -> list[float]:
    """Return when the matching requests were sent, in seconds since the server started."""
    began = asyncio.get_running_loop().time() - server.elapsed
    return [round(request.time - began, 2) for request in server.requests if which(request)]


def in_seconds(seconds: float) -> Deadline:
    clock = asyncio.get_running_loop().time
    return Deadline(seconds, clock(), clock)


def damage(server: Simulation, pod: str) -> None:
    """Make a pod impossible to decode."""
    server.store(server.get(PODS, pod), lambda raw: raw.replace(b'"Running"', b"7"))


def owned_by(name: str) -> list[dict[str, Any]]:
    return [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": True}]


@asynccontextmanager
async def drainer_of(api: Any, woken: list[str] | None = None, **options: Any) -> AsyncIterator[Drainer]:
    async with InformerFactory(api) as factory:
        yield Drainer(factory, wake=(woken if woken is not None else []).append, **options)


async def drain_for(seconds: float, api: Any, nodes: Any, **options: Any) -> None:
    """Run a drain that is not expected to finish, and cancel it."""
    with suppress(TimeoutError, DrainError):
        await asyncio.wait_for(drain(api, nodes, **options), seconds)


# ---------------------------------------------------------------- the queue of a PDB


async def test_a_pod_that_is_kept_ready_reserves_nothing(server: Simulation, api: Any) -> None:
    """When a workload's last ready pod waits, a later node should use the disruption that their shared PDB allows."""
    nodes = server.nodes(3)
    server.budget("web", 1)
    server.edit("web-elsewhere", ownerReferences=owned_by("another"))
    server.pod("n0", stops_after=9)
    server.pod("n1")
    canary = server.pod("n2")
    server.edit(canary, ownerReferences=owned_by("canary"))
    await drain(api, nodes)
    assert evicted_at(server, canary) == 2


async def test_a_failing_pod_keeps_its_place_for_five_seconds(server: Simulation, api: Any) -> None:
    """When the evictions of the first node keep failing, the next node should get the disruption after five seconds."""
    nodes = server.nodes(2)
    server.budget("web", 1)
    first, second = map(server.pod, nodes)
    server.faults.add(match("create", name=first), BROKEN, times=None)
    await failure(api, nodes, timeout=10)
    assert evicted_at(server, second) == 5


@pytest.mark.parametrize("outage_seconds", [6, 9, 17])
async def test_the_first_node_goes_first_after_an_outage(server: Simulation, api: Any, outage_seconds: int) -> None:
    """When all evictions fail for more than five seconds, the first node should still get the only disruption."""
    nodes = server.nodes(2)
    server.budget("web", 1, replaced_after=None)
    first, _ = map(server.pod, nodes)
    server.faults.add(EVICTION, BROKEN, times=None)
    server.later(outage_seconds, server.faults.clear)
    await failure(api, nodes, timeout=40)
    assert [name for _, _, name in server.evicted] == [first]


async def test_a_signal_that_was_lost(server: Simulation, api: Any) -> None:
    """When the request that should start a migration fails on its way, it should be repeated without waiting 30 s."""
    server.budget("web", 0)
    server.pod(*server.nodes(1), webhook="migrates")
    server.faults.add(EVICTION, BROKEN)
    await drain(api, "n0", timeout=20)
    assert server.asked[0][0] == 1


async def test_a_probe_that_fails(server: Simulation, api: Any) -> None:
    """When a probe of a blocking PDB gets a 500, the next probe should still be a full interval away."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    for node in server.nodes(1) * 3:
        server.pod(node)
    server.faults.add(EVICTION, BROKEN, times=None)
    await failure(api, "n0", timeout=70)
    assert times_of(server, EVICTION) == [30, 60]


async def test_a_probe_that_succeeds(server: Simulation, api: Any) -> None:
    """When the watch has missed that a PDB allows disruptions, all pods should follow the first successful probe."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    for node in server.nodes(1) * 3:
        server.pod(node)
    server.faults.add(match("watch", BUDGETS), faults.DropEvents(), times=None)
    server.later(10, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 3}})
    await drain(api, "n0", timeout=100)
    assert times_of(server, EVICTION) == [30] * 3


async def test_a_status_that_changes_nothing(server: Simulation, api: Any) -> None:
    """When a PDB's status changes and it still blocks for the same reason, no node should be woken."""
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
        assert NEVER in (await drainer.step("n0")).message


async def test_a_new_budget_wakes_only_its_nodes(server: Simulation, api: Any) -> None:
    """When a PDB is created, it should wake the nodes with a waiting pod that it selects, and no other."""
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


@pytest.mark.parametrize(
    ("spec", "fix"),
    [
        ({"minAvailable": None, "maxUnavailable": 0}, "raise its maxUnavailable"),
        ({"minAvailable": "100%"}, "lower its minAvailable"),
    ],
)
async def test_the_fix_for_a_stuck_budget(server: Simulation, api: Any, spec: Any, fix: str) -> None:
    """When more replicas would not make a PDB allow a disruption, the report should not advise adding one."""
    server.pod(*server.nodes(1))
    stuck = budget("web", {"app": "web"}, allowed=0, expected=2)
    stuck["spec"] = {key: value for key, value in (stuck["spec"] | spec).items() if value is not None}
    server.create(BUDGETS, stuck)
    assert str(await failure(api, "n0", timeout=1)).endswith(f"even with all its pods ready: {fix})")


# ---------------------------------------------------------------- rejections


async def test_rejections_of_different_kinds(server: Simulation, api: Any) -> None:
    """When a 403 follows two rejections of another kind, it should not count as the third 403 in a row."""
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, SEVERAL, times=2)
    server.faults.add(EVICTION, FORBIDDEN, times=2)
    assert (await drain(api, "n0")).done


async def test_a_pause_applies_to_every_pod(server: Simulation, api: Any) -> None:
    """When the API server asks for a pause, pods that have not been tried should wait for its end, and say why."""
    for node in server.nodes(2):
        server.pod(node, node)
    server.evictions.overload(retry_after=8)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        progress = await drainer.step("n1")
    assert progress.blocked == {"default/n1-1": "the API server is overloaded"}
    assert (progress.requeue.delay or 0) >= 8
    assert len(times_of(server, EVICTION)) == 1


async def test_a_pod_that_was_gone_already(server: Simulation, api: Any) -> None:
    """When the response says that the pod no longer exists, the drain should not claim to have evicted it."""
    pod = server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(2), times=None)
    server.later(1, server.remove, pod)
    assert (await drain(api, "n0")).nodes["n0"] == NodeProgress("n0", done=True)


async def test_a_redirect(server: Simulation, api: Any) -> None:
    """When a login proxy redirects every request, the drain should fail within seconds instead of waiting."""
    server.nodes(1)
    server.faults.add(match("get", NODES), faults.Answer(300, "log in"), times=None)
    assert "not cordoned: 300" in str(await failure(api, "n0"))
    assert server.elapsed == 3


# ---------------------------------------------------------------- pods that tolerate the cordon


@pytest.mark.parametrize(
    ("webhook", "stays"),
    [("swallows", True), ("takes over and denies", True), ("migrates and denies", False)],
    ids=["accepted, and the pod is still running", "denied, and the pod is orphaned", "denied without any effect"],
)
async def test_a_new_pod_after_a_webhook(server: Simulation, api: Any, webhook: str, stays: bool) -> None:
    """When a tolerating pod arrives after an eviction, it should stay only if that eviction can have caused it."""
    server.pod(*server.nodes(1), webhook=webhook, tolerations=TOLERATES)
    server.later(0.5, lambda: server.pod("n0", tolerations=TOLERATES))
    assert (await drain(api, "n0", timeout=100)).nodes["n0"].left == (("default/web-1",) if stays else ())


async def test_a_replacement_that_only_a_list_shows(server: Simulation, api: Any) -> None:
    """When an evicted pod is gone before it was ever seen terminating, its replacement should still stay."""
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    server.faults.add(match("watch"), faults.DropEvents(), times=None)
    assert (await drain(api, "n0", timeout=100)).nodes["n0"].left == ("default/web-1",)


async def test_a_replacement_before_the_response(server: Simulation, api: Any) -> None:
    """When a replacement lands on another drained node while the eviction's response is delayed, it should stay."""

    async def respond_late(call: SubresourceCall) -> tuple[int, Any]:
        response = await server.evictions(call)
        await asyncio.sleep(3 if call.name.startswith("web") else 0)
        return response

    nodes = server.nodes(2)
    server.add_subresource(PODS, "eviction", respond_late)
    server.pod("n0", moves_to=("n1", 0), stops_after=5, tolerations=TOLERATES)
    server.pod("n1", "db", stops_after=9)
    assert (await drain(api, nodes, keep_one_ready=False)).nodes["n1"].left == ("default/web-2",)


async def test_a_replacement_that_a_person_has_caused(server: Simulation, api: Any) -> None:
    """When a person deletes a pod whose eviction a PDB has rejected, its replacement should have to leave."""
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    server.later(2, server.delete, PODS, pod)
    node = (await failure(api, "n0", timeout=10)).result.nodes["n0"]
    assert (list(node.blocked), node.left) == (["default/web-1"], ())


async def test_a_new_pod_of_another_workload(server: Simulation, api: Any) -> None:
    """When a tolerating pod of another workload arrives after an eviction, it should not pass for the replacement."""
    server.pod(*server.nodes(1), stops_after=5, tolerations=TOLERATES)
    server.later(1, lambda: server.pod("n0", "debug", tolerations=TOLERATES))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0", "default/debug-1")


@pytest.mark.parametrize(
    ("toleration", "stays"),
    [
        ({"key": "node.kubernetes.io/unschedulable"}, True),
        ({"key": "node.kubernetes.io/unschedulable", "operator": "Equal", "value": "yes"}, False),
        ({"key": "node.kubernetes.io/not-ready", "operator": "Exists"}, False),
        ({"operator": "Exists", "effect": "NoExecute"}, False),
    ],
)
async def test_tolerations(server: Simulation, api: Any, toleration: Any, stays: bool) -> None:
    """When a pod returns to the node, it should be left there only if its toleration matches the cordon's taint."""
    server.pod(*server.nodes(1), comes_back=True, tolerations=[toleration])
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(0.2)
        assert bool((await drainer.step("n0")).left) is stays


async def test_a_strict_drain_waits_for_a_returning_pod(server: Simulation, api: Any) -> None:
    """When a tolerating pod does not return, a strict drain should end two seconds after the node became empty."""
    server.pod(*server.nodes(1), tolerations=TOLERATES)
    await drain(api, "n0", strict=True)
    assert server.elapsed == 2.5


async def test_a_pod_that_keeps_being_recreated(server: Simulation, api: Any) -> None:
    """When a controller recreates its pod on the node, the drain should give up after exactly three evictions."""
    server.pod(*server.nodes(1), comes_back=True)
    await failure(api, "n0")
    assert times_of(server, EVICTION) == [0, 1, 2]


# ---------------------------------------------------------------- critical pods


async def test_a_critical_pod_beside_a_webhook(server: Simulation, api: Any) -> None:
    """When a webhook holds back a pod whose PDB allows the eviction, a critical pod should not wait for that."""
    server.budget("web", 1)
    held, dns = server.pod(*server.nodes(1)), server.pod("n0", "dns", **CRITICAL)
    server.evictions.deny("later", when=lambda pod: pod["metadata"]["name"] == held)
    await failure(api, "n0", timeout=20)
    assert evicted_at(server, dns) == 0


async def test_a_critical_pod_beside_a_failing_one(server: Simulation, api: Any) -> None:
    """When another pod's evictions keep failing, a critical pod should wait for five seconds, but not much longer."""
    failing, dns = server.pod(*server.nodes(1)), server.pod("n0", "dns", **CRITICAL)
    server.faults.add(match("create", name=failing), BROKEN, times=None)
    await failure(api, "n0", timeout=40)
    assert 5 <= (evicted_at(server, dns) or 0) <= 8


async def test_a_critical_pod_beside_an_ignored_eviction(server: Simulation, api: Any) -> None:
    """When an accepted eviction never takes effect, a critical pod should go after ten minutes."""
    server.pod(*server.nodes(1), webhook="swallows")
    dns = server.pod("n0", "dns", **CRITICAL)
    await drain_for(610, api, "n0", throttle=EvictionThrottle(3600, clock=asyncio.get_running_loop().time))
    assert evicted_at(server, dns) == 600


async def test_a_critical_pod_beside_a_long_grace_period(server: Simulation, api: Any) -> None:
    """When a pod uses more than ten minutes of its grace period, a critical pod should keep waiting for it."""
    server.pod(*server.nodes(1), grace=900, stops_after=650)
    dns = server.pod("n0", "dns", **CRITICAL)
    await drain(api, "n0")
    assert evicted_at(server, dns) == 650


# ---------------------------------------------------------------- the last ready pod


@pytest.mark.parametrize(
    ("moves_to", "seconds"),
    [(None, 3), (("", None), 3), (("spare", 6), 6), (("spare", None), 15)],
    ids=["no replacement", "unschedulable", "ready after six seconds", "never ready"],
)
async def test_how_long_the_last_ready_pod_waits(server: Simulation, api: Any, moves_to: Any, seconds: int) -> None:
    """When a replacement is starting, the last ready pod should wait for it, and otherwise only until one should exist."""
    nodes = server.nodes(2)
    _, last = (server.pod(node, stops_after=1, moves_to=moves_to, terminationGracePeriodSeconds=2) for node in nodes)
    await drain(api, nodes, timeout=30)
    assert evicted_at(server, last) == pytest.approx(seconds, abs=0.01 if moves_to != ("spare", 6) else 1)


@pytest.mark.parametrize(("successor", "timeout_seconds", "seconds"), [(False, 7, 0), (False, 66, 31), (True, 84, 39)])
async def test_time_for_the_last_ready_pod_to_end(
    server: Simulation, api: Any, successor: bool, timeout_seconds: int, seconds: int
) -> None:
    """When the other replica left on time, the wait should leave five seconds plus the grace periods that follow."""
    nodes = server.nodes(2)
    _, last = (server.pod(node, moves_to=("spare", None)) for node in nodes)
    if successor:
        server.pod("n1", "storage", terminationGracePeriodSeconds=10)
    await drain(api, nodes, timeout=timeout_seconds, last="app=storage")
    assert evicted_at(server, last) == seconds


async def test_the_selector_for_replacements(server: Simulation, api: Any) -> None:
    """When replicas have labels of their own, or a webhook has removed all, only the shared ones should be listed."""
    nodes = server.nodes(3)
    server.pod("n0", webhook="takes over")
    for node in nodes[1:]:
        server.edit(server.pod(node), labels={"app": "web", "name": node, "controller-revision-hash": "1"})
    await drain_for(2.5, api, nodes)
    assert {one.query["labelSelector"] for one in server.lists(PODS) if one.query.get("labelSelector")} == {"app=web"}


@pytest.mark.parametrize("first", ["has finished", "is evicted"])
async def test_a_replica_that_is_not_ready(server: Simulation, api: Any, first: str) -> None:
    """When the remaining replica is not ready, it should not wait, because it serves nothing."""
    nodes = server.nodes(2)
    other, last = (server.pod(node, stops_after=9) for node in nodes)
    if first == "has finished":
        server.edit(other, "Succeeded")
    server.patch(PODS, last, {"status": {"conditions": [{"type": "Ready", "status": "False"}]}})
    await drain(api, nodes)
    assert evicted_at(server, last) == 0


# ---------------------------------------------------------------- reading the node


async def test_a_failed_read_stops_evictions(server: Simulation, api: Any) -> None:
    """When the node has been uncordoned and cannot be read, no pod should be evicted until it is cordoned again."""
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1))
    server.later(2, lambda: server.faults.add(match("get", NODES), BROKEN, times=3))
    server.later(2, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    server.later(3, server.budget, "web", 1)
    await drain(api, "n0")
    assert evicted_at(server, pod) == 9


async def test_a_cancelled_read_is_repeated(server: Simulation, api: Any) -> None:
    """When a step is cancelled while it reads an uncordoned node, the next step should read and cordon it."""
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(0.6)
        assert (await drainer.step("n0")).detaching
        server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        await asyncio.sleep(0.1)
        server.faults.add(match("get", NODES), faults.NoAnswer())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(drainer.step("n0"), 0.1)
        await drainer.step("n0")
    assert server.cordoned("n0")


async def test_a_deadline_during_a_poll_for_volumes(server: Simulation, api: Any) -> None:
    """When the deadline interrupts a poll of an empty node, the node should count as drained."""
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api) as drainer:
        deadline = in_seconds(5)
        for pause in (1, 2):
            await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(pause)
        server.faults.add(match("get", NODES), faults.NoAnswer())
        assert (await drainer.step("n0", deadline=deadline)).done


async def test_an_occasional_uncordon(server: Simulation, api: Any) -> None:
    """When someone uncordons the node every 40 seconds, the drain should keep cordoning it."""
    server.pod(*server.nodes(1), stops_after=170)
    for number in range(1, 5):
        server.later(40 * number, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0")
    assert times_of(server, match("patch", NODES)) == [0, 40, 80, 120, 160]


@pytest.mark.parametrize(
    ("watches", "reads"), [("live", [0, 30, 60, 70]), ("silent", [0, 5, 35, 65, 95])], ids=["live", "silent"]
)
async def test_reads_beside_the_watches(server: Simulation, api: Any, watches: str, reads: list[int]) -> None:
    """When a pod terminates slowly, the node should be read every 30 s, and early if the watch has shown nothing."""
    server.pod(*server.nodes(1), stops_after=70)
    if watches == "silent":
        server.faults.add(match("watch"), faults.DropEvents(), times=None)
    await drain(api, "n0")
    assert times_of(server, match("get", NODES))[1:] == reads


async def test_polling_slows_down(server: Simulation, api: Any) -> None:
    """When pods may not be watched, the polls should be a second apart, and later a tenth of the time waited."""
    server.pod(*server.nodes(1), stops_after=20)
    server.forbid(PODS, "watch")
    await drain(api, "n0")
    reads = times_of(server, match("get", NODES))[1:]
    assert reads[:14] == [*range(13), 13.1]
    assert len(reads) == 19


@pytest.mark.parametrize(
    ("fault", "attempts", "warnings"),
    [(FORBIDDEN, [0, 1, 3], 1), (UNAUTHORIZED, [0, 1, 3, 7, 15], 0)],
    ids=["403", "401"],
)
async def test_a_watch_that_is_rejected(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture, *, fault: Any, attempts: list[int], warnings: int
) -> None:
    """When PDBs are forbidden, it should warn and stop asking for minutes; expired credentials should only back off."""
    server.pod(*server.nodes(1), stops_after=20)
    server.faults.add(match("list", BUDGETS), fault, times=None)
    await drain(api, "n0")
    assert (sorted(set(times_of(server, match("list", BUDGETS)))), len(logged(caplog))) == (attempts, warnings)


# ---------------------------------------------------------------- the end of a drain


async def test_cancelled_before_any_eviction(server: Simulation, api: Any) -> None:
    """When a drain is cancelled while it lists the pods, it should not report that the node has no pod to evict."""
    server.pod(*server.nodes(1))
    server.faults.add(match("list", PODS), faults.NoAnswer(), times=None)
    heard: list[NodeProgress] = []
    await drain_for(8, api, "n0", on_progress=heard.append)
    assert heard == []


async def test_the_error_for_a_single_node(server: Simulation, api: Any) -> None:
    """When the only node fails, the error should be that node's line alone."""
    assert str(await failure(api, "n9")) == "n9: the node does not exist"


async def test_a_node_that_keeps_getting_pods(server: Simulation, api: Any) -> None:
    """When two drained nodes get a new pod whenever the other has finished, it should go back three times only."""
    nodes = server.nodes(2)
    server.pod("n1", "db", stops_after=2)
    server.later(1, server.pod, "n0", "late")

    def on_progress(progress: NodeProgress) -> None:
        if progress.done and server.elapsed > 2:
            server.pod("n1" if progress.node == "n0" else "n0", f"late{len(server.evicted)}")

    await drain(api, nodes, on_progress=on_progress)
    assert [node for _, node, _ in server.evicted] == ["n1", "n0", "n1", "n0"]


@pytest.mark.parametrize(("seconds", "requeue"), [(100, Requeue.after(30)), (2, Requeue.DONE)])
async def test_a_strict_failure_is_checked_again(server: Simulation, api: Any, seconds: int, requeue: Requeue) -> None:
    """When `strict` fails a node, a step should ask for another one only before the deadline."""
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    async with drainer_of(api, strict=True) as drainer:
        deadline = in_seconds(seconds)
        await drainer.step("n0", deadline=deadline)
        await asyncio.sleep(3)
        progress = await drainer.step("n0", deadline=deadline)
    assert (progress.failed, progress.requeue) == (True, requeue)


# ---------------------------------------------------------------- dry runs


async def test_a_dry_run_of_the_cordon(server: Simulation, api: Any) -> None:
    """When nodes may not be patched, a dry run should fail only the node that still has to be cordoned, and say why."""
    nodes = server.nodes(2)
    server.patch(NODES, "n1", {"spec": {"unschedulable": True}})
    server.forbid(NODES, "patch")
    first, second = (await drain(api, nodes, dry_run=True)).nodes.values()
    assert (first.failed, "cannot patch" in first.problem, second.failed) == (True, True, False)


@pytest.mark.parametrize("trouble", ["forbidden", "unreadable", "two budgets"])
async def test_a_dry_run_that_needs_a_person(server: Simulation, api: Any, trouble: str) -> None:
    """When only a person could help, a dry run should fail the node at once, and not as a timeout."""
    pod = server.pod(*server.nodes(1))
    server.pod("n0", "db")
    if trouble == "forbidden":
        server.faults.add(match("create", name=pod), FORBIDDEN)
    elif trouble == "unreadable":
        damage(server, pod)
    else:
        for name in "ab":
            server.create(BUDGETS, budget(name, {"app": "web"}, allowed=1))
    node = (await drain(api, "n0", dry_run=True)).nodes["n0"]
    assert (node.failed, node.timed_out, server.lists(BUDGETS)) == (True, False, [])


async def test_a_dry_run_behind_a_webhook(server: Simulation, api: Any) -> None:
    """When a webhook rejects a pod whose PDB is stuck, a dry run should not fail, since the webhook may move the pod."""
    server.pod(*server.nodes(1))
    server.budget("web", 0)
    server.evictions.deny("migrating")
    node = (await drain(api, "n0", dry_run=True)).nodes["n0"]
    assert (node.failed, list(node.blocked)) == (False, ["default/web-0"])


async def test_a_dry_run_of_a_pod_that_vanishes(server: Simulation, api: Any) -> None:
    """When a pod is deleted during a strict dry run, it should not count as blocking."""
    server.pod(*server.nodes(1))
    gone = {"kind": "Status", "code": 404, "details": {"name": "web-0", "kind": "pods"}}
    server.faults.add(EVICTION, faults.Answer(404, json.dumps(gone)))
    node = (await drain(api, "n0", dry_run=True, strict=True)).nodes["n0"]
    assert (node.failed, node.blocked) == (False, {})


async def test_a_dry_run_on_an_old_cluster() -> None:
    """When the API server has only policy/v1beta1, a dry run should still explain a stuck PDB."""
    async with Simulation(BETA_BUDGETS) as server, server.api_client() as api:
        server.pod(*server.nodes(1))
        server.budget("web", 0)
        assert NEVER in str(await drain(api, "n0", dry_run=True))


async def test_a_strict_dry_run_ends_before_its_timeout(server: Simulation, api: Any) -> None:
    """When the next retry would fall exactly on the timeout, a strict dry run should not wait for it."""
    server.pod(*server.nodes(1))
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    node = (await drain(api, "n0", dry_run=True, strict=True, timeout=10)).nodes["n0"]
    assert (node.timed_out, node.problem, server.elapsed) == (True, "", 5)


# ---------------------------------------------------------------- volumes


@pytest.mark.parametrize("deleted", [True, False], ids=["the claim is deleted", "a proxy has lost its route"])
async def test_a_404_for_a_claim(server: Simulation, api: Any, deleted: bool) -> None:
    """When the claim of a pod that stays gets a 404, only the API server's own should mean that it has no volume."""
    pod = server.pod(*server.nodes(1), "agent", owner="DaemonSet", detaches_after=1)
    if deleted:
        server.delete(CLAIMS, pod)
    else:
        server.faults.add(match("get", CLAIMS), faults.Answer(404, "default backend"), times=None)
    node = (await drain(api, "n0", volume_timeout=5)).nodes["n0"]
    assert (server.elapsed, "cannot tell the volumes" in node.problem) == ((5, False) if deleted else (0, True))
