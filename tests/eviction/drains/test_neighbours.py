"""Drains beside webhooks, volumes and pods that others depend on, on the virtual clock."""

import asyncio
import json
from collections.abc import Hashable
from contextlib import suppress
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import (
    BudgetIndex,
    Deadline,
    Drainer,
    EvictionMetrics,
    EvictionThrottle,
    NodeProgress,
    drain,
    evict_node,
    pods_to_evict,
)
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS, VOLUMES
from informer import InformerFactory, Resource
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .simulation import DELETED_AFTER, EVICTION, MIGRATED_AFTER, NODES, PODS, Simulation
from .test_commands import INTERNAL_ERROR, STUCK_PDB_ADVICE, failing_drain, logged

# ---------------------------------------------------------------- webhooks that act


@pytest.mark.long
@pytest.mark.parametrize("selector", ["", "app=web"])
@pytest.mark.parametrize("webhook", ["takes over", "takes over and denies"])
async def test_drain_waits_for_a_pod_that_a_webhook_orphans(
    server: Simulation, api: Any, webhook: str, selector: str
) -> None:
    """When an eviction webhook removes a pod's labels and owner and deletes the pod later, `drain` should send one
    eviction and wait until the pod is gone.
    """
    server.pod(*server.nodes(1), webhook=webhook)
    await drain(api, "n0", pod_selector=selector, timeout=100, retry_interval=30)
    assert (server.elapsed, server.on("n0"), len(server.asked)) == (DELETED_AFTER + 0.5, [], 1)


async def test_ignored_eviction_is_repeated(server: Simulation, api: Any) -> None:
    """When an eviction request succeeds but the pod never starts terminating, `drain` should repeat the request after
    30 s, and carry on with the node's other pods in the meantime.
    """
    server.budget("web", 1)
    first, second = server.pod(*server.nodes(1), webhook="swallows"), server.pod("n0")
    await drain(api, "n0", timeout=100)
    assert server.asked == [(0, first), (2, second), (30, first)]


async def test_orphaned_pod_requires_force(server: Simulation, api: Any) -> None:
    """When a pod is orphaned while it is waiting to be evicted, `drain` should fail instead of evicting it, because
    evicting a pod without a controller requires `force=True`.
    """
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1))
    server.later(5, lambda: server.edit(pod, labels={}, ownerReferences=[]))
    assert "without a controller" in str(await failing_drain(api, "n0", pod_selector="app"))
    assert server.evicted == []


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
async def test_relabelled_then_orphaned_pod_requires_force(server: Simulation, api: Any) -> None:
    """When removing a pod's labels frees it from a blocking PDB and orphans it a moment later, `drain` should fail
    without evicting the pod. Evicting an orphan requires `force=True`.
    """
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1))
    server.later(0.2, lambda: server.edit(pod, labels={}))
    server.later(0.4, lambda: server.edit(pod, ownerReferences=[]))
    assert "without a controller" in str(await failing_drain(api, "n0"))
    assert server.evicted == []


async def test_queued_eviction_of_an_orphaned_pod_is_dropped(server: Simulation, api: Any) -> None:
    """When a pod loses its `ownerReferences` while its eviction is queued behind another pod's, `drain` should not send
    that eviction, because no controller would recreate the pod.
    """
    server.budget("web", 2)
    first, second = server.pod(*server.nodes(1)), server.pod("n0")
    server.faults.add(EVICTION, faults.Delay(2))
    server.later(1, lambda: server.edit(second, ownerReferences=[]))
    assert "without a controller" in str(await failing_drain(api, "n0"))
    assert [name for _, name in server.asked] == [first]


async def drain_with_evict_node(api: Any, nodes: list[str], timeout: float) -> None:  # noqa: ASYNC109
    """Drain with `evict_node` and a `BudgetIndex`. Only the index and the end of a wait start a pass."""
    woken, throttle = asyncio.Event(), EvictionThrottle(clock=asyncio.get_running_loop().time)

    def wake(_: Hashable) -> None:
        woken.set()

    index = BudgetIndex(throttle, wake=wake)
    async with InformerFactory(api) as factory, asyncio.timeout(timeout):
        pods = factory.informer(PODS)
        await index.follow(factory.informer(BUDGETS)).wait_for_sync()
        await pods.add_handler(on_change=wake).wait_for_sync()
        while everywhere := [pod for pod in pods.lister.list() if pod["spec"]["nodeName"] in nodes]:
            woken.clear()
            delays = []
            for node in nodes:
                here = pods_to_evict(pod for pod in everywhere if pod["spec"]["nodeName"] == node)
                delays.append((await evict_node(api, node, here, throttle=throttle, budgets=index)).requeue.delay)
            with suppress(TimeoutError):
                await asyncio.wait_for(woken.wait(), min((one for one in delays if one is not None), default=None))


async def drain_with_timeout(api: Any, nodes: list[str], timeout: float) -> None:  # noqa: ASYNC109
    await asyncio.wait_for(drain(api, nodes), timeout)


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("way", [drain_with_timeout, drain_with_evict_node])
@pytest.mark.parametrize("webhook", ["migrates", "migrates and denies"])
@pytest.mark.parametrize("apps", ["abc", "aaa"])
async def test_eviction_is_requested_before_and_after_a_live_migration(
    server: Simulation, api: Any, way: Any, webhook: str, apps: str
) -> None:
    """When a webhook responds to evictions by live-migrating PDB-blocked pods, as in KubeVirt, a drain should request
    each eviction twice: immediately to start the migration, and afterwards to remove the completed pod.
    """
    nodes = server.nodes(2)
    for app, node in zip(apps, ["n0", "n0", "n1"], strict=True):
        server.budget(app, 0)
        server.pod(node, app, webhook=webhook)
    await way(api, nodes, 100)
    assert [at for at, _ in server.asked] == [0] * 3 + [MIGRATED_AFTER] * 3


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize("way", [drain_with_timeout, drain_with_evict_node])
@pytest.mark.parametrize("homes", [["n0", "n0", "n0"], ["n0", "n1", "n1"]])
async def test_pdb_status_updates_do_not_postpone_eviction_retries(
    server: Simulation, api: Any, way: Any, homes: list[str]
) -> None:
    """When a PDB's status changes every 20 s but keeps blocking, a drain should still try one eviction every 30 s,
    rotating through the PDB's pods.
    """
    nodes = server.nodes(2)
    server.budget("web", 1)
    server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 0}})
    pods = [server.pod(node) for node in homes]
    for number in range(1, 10):
        server.later(20 * number, server.patch, BUDGETS, "web", {"status": {"currentHealthy": 90 + number % 2}})
    with pytest.raises(TimeoutError):
        await way(api, nodes, 190)
    assert [name for _, name in server.asked] == pods * 2
    assert [at for at, _ in server.asked] == pytest.approx([30, 60, 90, 120, 150, 180], abs=3)


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("way", [drain_with_timeout, drain_with_evict_node])
@pytest.mark.parametrize(("options", "asked"), [({}, 0), ({"expected": 2}, 2)])
async def test_pdb_from_the_test_helper_blocks_only_temporarily_by_default(
    server: Simulation, api: Any, way: Any, options: Any, asked: int
) -> None:
    """When a test builds a PDB with the helper `budget(allowed=0)`, a drain should treat the block as temporary, and
    wait for it to lift instead of sending evictions that would be rejected.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0, **options))
    for node in server.nodes(2):
        server.pod(node)
    with pytest.raises(TimeoutError):
        await way(api, ["n0", "n1"], 20)
    assert server.refused == asked


@pytest.mark.long
@pytest.mark.coarse_too
async def test_pdb_that_is_still_being_processed_causes_no_hot_loop(server: Simulation, api: Any) -> None:
    """When the cached PDB allows a disruption but every eviction gets a 429 saying that the PDB is "still being
    processed", `drain` should send at most ten evictions in 95 s.
    """
    server.budget("web", 1)
    for node in server.nodes(1) * 3:
        server.pod(node)
    cause = {
        "reason": "DisruptionBudget",
        "message": "The disruption budget web is still being processed by the server.",
    }
    status = {"kind": "Status", "code": 429, "details": {"causes": [cause]}}
    server.faults.add(EVICTION, faults.Answer(429, json.dumps(status)), times=None)
    assert "still being processed" in str(await failing_drain(api, "n0", timeout=95))
    assert server.refused <= 10


# ---------------------------------------------------------------- turns

TRANSIENT_FAULTS = {
    "an eviction fails": (EVICTION, INTERNAL_ERROR, 1),
    "all evictions fail for a while": (EVICTION, INTERNAL_ERROR, None),
    "an overload": (EVICTION, faults.Answer(429, "later", headers={"Retry-After": "9"}), 1),
    "its pods come late": (match("get", NODES, name="n1"), faults.Delay(2), None),
    "the budgets cannot be listed": (match("list", BUDGETS), INTERNAL_ERROR, 1),
}


@pytest.mark.long
@pytest.mark.parametrize("stumble", TRANSIENT_FAULTS)
async def test_transient_error_keeps_the_node_order(server: Simulation, api: Any, stumble: str) -> None:
    """When PDBs allow only enough evictions to empty one of two nodes, `drain` should empty the node that the caller
    listed first, even after a transient API error or delay.
    """
    nodes = server.nodes(2)
    for app in "abc":
        server.budget(app, 1, replaced_after=None)
        for node in nodes:
            server.pod(node, app)
    which, fault, times = TRANSIENT_FAULTS[stumble]
    server.faults.add(which, fault, times=times)
    server.later(12, server.faults.clear)
    result = (await failing_drain(api, ["n1", "n0"])).result
    assert (result.nodes["n1"].done, len(server.on("n0"))) == (True, 3)


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("delay", [0, 1])
async def test_each_blocked_pod_reports_its_own_reason(server: Simulation, api: Any, delay: int) -> None:
    """When PDBs block three pods for different reasons, `drain` should report the specific reason for each pod, such as
    "allows no disruption until another of its pods is ready".
    """
    nodes = server.nodes(2)
    server.budget("db", 0)
    server.budget("web", 1, replaced_after=None)
    for node, app in (("n0", "db"), ("n0", "web"), ("n0", "web"), ("n1", "web")):
        server.pod(node, app)
    server.faults.add(match("get", NODES, name="n0"), faults.Delay(delay), times=2)  # n1 is then read first
    result = (await failing_drain(api, nodes, timeout=10)).result
    assert {**result.nodes["n0"].blocked, **result.nodes["n1"].blocked} == {
        "default/db-0": f"disruption budget db allows no disruption {STUCK_PDB_ADVICE}",
        "default/web-2": "disruption budget web allows no disruption until another of its pods is ready",
        "default/web-3": "disruption budget web allows no disruption on this node yet: waits for its turn",
    }


# ---------------------------------------------------------------- pods that go last


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("spec", "options"),
    [
        ({"priorityClassName": "system-node-critical"}, {}),
        ({"priorityClassName": "system-cluster-critical"}, {"last": "app=other"}),
        ({}, {"last": "app=storage"}),
    ],
)
async def test_critical_or_user_selected_pod_is_evicted_after_the_others(
    server: Simulation, api: Any, spec: Any, options: Any
) -> None:
    """When a pod is system-critical or matches the label selector passed as `drain(last=...)`, it should be evicted
    only after the node's other pods are gone. Until then, progress reports should say that the pod "goes last".
    """
    storage, client = server.pod(*server.nodes(1), "storage", **spec), server.pod("n0", stops_after=9)
    reports: list[NodeProgress] = []
    await drain(api, "n0", on_progress=reports.append, **options)
    assert server.asked == [(0, client), (9, storage)]
    assert reports[0].blocked[f"default/{storage}"] == "goes last, when the other pods are gone"


async def test_malformed_pod_fails_an_ordered_drain_before_any_eviction(server: Simulation, api: Any) -> None:
    """When the caller wants a storage pod evicted last, but the node's other pod cannot be decoded and so cannot be
    evicted, `drain` should fail at once and leave both running.
    """
    server.pod(*server.nodes(1), "storage")
    server.store(server.get(PODS, server.pod("n0")), lambda raw: raw.replace(b'"Running"', b"7"))
    assert "cannot be read" in str(await failing_drain(api, "n0", last="app=storage"))
    assert (server.elapsed, server.asked) == (0, [])


async def test_daemonset_pod_fails_the_drain_unless_ignored(server: Simulation, api: Any) -> None:
    """When a node has a DaemonSet pod, `drain(ignore_daemonsets=False)` should fail before any eviction, like kubectl."""
    server.pod(*server.nodes(1))
    server.pod("n0", "agent", owner="DaemonSet", tolerations=[{"operator": "Exists"}])
    assert "agent-1 (of a DaemonSet" in str(await failing_drain(api, "n0", ignore_daemonsets=False))
    assert server.asked == []


# ---------------------------------------------------------------- volumes


@pytest.fixture
def stateful(server: Simulation) -> str:
    """A node with a volume that takes 5 s to detach, and one of a pod that stays."""
    server.pod(*server.nodes(1), "db", detaches_after=5)
    server.pod("n0", "agent", owner="DaemonSet", detaches_after=5)
    return "n0"


@pytest.mark.long
@pytest.mark.parametrize("restart_at", [0, 2])
async def test_drain_waits_only_for_volumes_of_evicted_pods(
    server: Simulation, api: Any, stateful: str, restart_at: int, caplog: pytest.LogCaptureFixture
) -> None:
    """When an evicted pod and a DaemonSet pod both have attached volumes, `drain` should wait only for the evicted
    pod's volume to detach. This should hold even if the drain is cancelled and started again.
    """
    with suppress(TimeoutError):
        await asyncio.wait_for(drain(api, stateful), restart_at)
    reports: list[NodeProgress] = []
    result = await drain(api, stateful, on_progress=reports.append)
    assert (str(result), list(server.attached), logged(caplog)) == ("n0: drained", ["agent-1"], [])
    assert server.elapsed < 7
    assert (reports[-2].detaching, reports[-2].message) == (True, "n0: 1 volume not detached yet: db-0")


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "seconds"), [({"volume_timeout": 9}, 9.5), ({"timeout": 7, "volume_timeout": 9}, 7)]
)
async def test_drain_succeeds_with_a_warning_if_a_volume_stays_attached(
    server: Simulation, api: Any, options: Any, seconds: float, caplog: pytest.LogCaptureFixture
) -> None:
    """When a volume is still attached after an explicit `volume_timeout`, or an earlier `timeout`, `drain` should succeed,
    and name the volume in its result and in a warning.
    """
    server.pod(*server.nodes(1), "db", detaches_after=900)
    result = await drain(api, "n0", **options)
    assert (result.done, result.nodes["n0"].volumes, server.elapsed) == (True, ("db-0",), pytest.approx(seconds))
    assert logged(caplog) == ["n0: drained; 1 volume still attached: db-0"]


async def test_volume_wait_can_be_disabled(server: Simulation, api: Any, stateful: str) -> None:
    """When `wait_for_volumes` is False, `drain` should return without waiting for the node's volumes to detach."""
    result = await drain(api, stateful, wait_for_volumes=False)
    assert (server.elapsed, result.nodes[stateful].volumes) == (0.5, ())


@pytest.mark.long
@pytest.mark.parametrize("resource", [CLAIMS, VOLUMES])
async def test_drain_counts_volumes_if_it_may_not_read_pvcs_or_pvs(
    server: Simulation, api: Any, stateful: str, resource: Resource, caplog: pytest.LogCaptureFixture
) -> None:
    """When RBAC prevents `drain` from looking up which pod uses which volume, it should finish once no more volumes are
    attached than the node's DaemonSet pods need. Their volumes never detach.
    """
    server.forbid(resource)
    result = await drain(api, stateful)
    assert (result.nodes[stateful].volumes, list(server.attached)) == (("agent-1",), ["agent-1"])
    assert server.elapsed < 7
    (warning,) = logged(caplog)
    assert f'cannot get resource "{resource.plural}"' in warning
    assert warning.endswith("1 volume still attached: agent-1")


async def test_forbidden_attachments_fall_back_to_node_status(
    server: Simulation, api: Any, stateful: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When RBAC forbids listing VolumeAttachments, `drain` should use the node's `status.volumesAttached` instead. It
    should warn once, and not at all for a node without volumes.
    """
    server.forbid(ATTACHMENTS)
    server.create(NODES, {"metadata": {"name": "empty"}})
    await drain(api, "empty")
    assert logged(caplog) == []
    assert str(await drain(api, stateful)) == "n0: drained"
    assert len(server.get(NODES, stateful)["status"]["volumesAttached"]) == 1
    assert ["right to list volumeattachments" in line for line in logged(caplog)] == [True]


@pytest.mark.long
@pytest.mark.parametrize("fault", [INTERNAL_ERROR, faults.NoAnswer()], ids=["error", "silence"])
async def test_failed_attachment_list_is_reported(server: Simulation, api: Any, stateful: str, fault: Any) -> None:
    """When listing VolumeAttachments keeps failing, `drain` should wait until its timeout and report "volumes not
    checked" instead of assuming that the volumes are detached.
    """
    server.faults.add(match("list", ATTACHMENTS), fault, times=None)
    assert "n0: time is up; volumes not checked" in str(await failing_drain(api, stateful, timeout=20))
    assert server.elapsed == pytest.approx(20)


@pytest.mark.long
async def test_hanging_attachment_list_does_not_delay_evictions(server: Simulation, api: Any) -> None:
    """When `drain` checks whether emptied nodes still have volumes and every LIST of VolumeAttachments hangs, evictions
    on another node should continue without delay.
    """
    *_, busy = nodes = server.nodes(25)
    server.budget("web", 1)
    for _ in range(2):
        server.pod(busy)
    server.faults.add(match("list", ATTACHMENTS), faults.NoAnswer(), times=None)
    await drain(api, nodes, volume_timeout=10)
    assert ([at for at, _ in server.asked], server.elapsed) == ([0, 2], 12.5)


@pytest.mark.long
async def test_attachments_are_listed_once_for_all_nodes(server: Simulation, api: Any) -> None:
    """When `drain` waits for volumes to detach from eight nodes, it should send only one cluster-wide LIST of
    VolumeAttachments.
    """
    nodes = server.nodes(8)
    for number, node in enumerate(nodes):
        server.pod(node, stops_after=1 + number, detaches_after=2)
    await drain(api, nodes)
    assert (server.attached, sum("fieldSelector" not in one.query for one in server._list_requests(ATTACHMENTS))) == (
        {},
        1,
    )


@pytest.mark.long
async def test_wait_for_volumes_continues_past_the_eviction_deadline(server: Simulation, api: Any) -> None:
    """When an operator passes both a deadline and a `volume_timeout` to `Drainer.step`, the drain should wait the full
    `volume_timeout` for an evicted pod's volume to detach, even past the deadline.
    """
    server.pod(*server.nodes(1), detaches_after=900)
    loop = asyncio.get_running_loop()
    async with InformerFactory(api) as factory:
        drainer, deadline, done = Drainer(factory, wake=lambda _: None), Deadline(3, loop.time(), loop.time), []
        for _ in range(15):
            done.append((await drainer.step("n0", deadline=deadline, volume_timeout=10)).done)
            await asyncio.sleep(1)
    assert done == [False] * 11 + [True] * 4


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("uncordoned_at", [0.7, 4.5], ids=["before the errors", "between them"])
async def test_node_uncordoned_during_an_outage_is_not_reported_as_drained(
    server: Simulation, api: Any, uncordoned_at: float
) -> None:
    """When someone uncordons a draining node while GETs of that node are failing, the drain should keep retrying until
    it can cordon the node again, instead of reporting success.
    """
    server.pod(*server.nodes(1), detaches_after=900)
    server.later(0.6, lambda: server.faults.add(match("get", NODES), INTERNAL_ERROR, times=None))
    server.later(uncordoned_at, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    async with InformerFactory(api) as factory:
        drainer, steps = Drainer(factory, wake=lambda _: None, volume_timeout=10), []
        for _ in range(40):
            steps.append(await drainer.step("n0"))
            await asyncio.sleep(0.55)
        assert [one for one in steps if one.done or not one.requeue.delay] == []
        server.faults.clear()
        await asyncio.sleep(16)
        await drainer.step("n0")
    assert server.cordoned("n0")


# ---------------------------------------------------------------- metrics


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize(
    ("trouble", "keys"), [("errors", 2), ("several budgets", 2), ("unknown budgets", 2), ("a webhook", 6)]
)
async def test_gauge_counts_nodes_and_webhook_denied_pods(
    server: Simulation, api: Any, trouble: str, keys: int
) -> None:
    """When evictions fail, the `eviction_blocked_keys` gauge should count what is waiting for a retry. For example,
    pods without a PDB count once per node after a 500, but individually after webhook denials.
    """
    for node in server.nodes(2):
        for app in "abc":
            server.pod(node, app)
    match trouble:
        case "errors":
            server.faults.add(EVICTION, INTERNAL_ERROR, times=None)
        case "several budgets":
            for name in "xy":
                server.create(BUDGETS, budget(name, {}, allowed=1))
        case "unknown budgets":
            for app in "abc":
                server.budget(app, 0)
            server.forbid(BUDGETS)
        case "a webhook":
            server.evictions.deny("later", code=429)
    registry, clock = CollectorRegistry(), asyncio.get_running_loop().time
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=clock))
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _: None, metrics=metrics)
        for node in ("n0", "n1") * 2:
            await drainer.step(node)
        assert registry.get_sample_value("eviction_blocked_keys") == keys
        drainer.forget("n0")
        assert registry.get_sample_value("eviction_blocked_keys") == keys / 2


# ---------------------------------------------------------------- credentials


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("which", [match("get", NODES), match("patch", NODES), match("list", PODS), EVICTION])
async def test_every_request_renews_expired_credentials(server: Simulation, api: Any, which: Any) -> None:
    """When any request of a `Drainer` gets a 401, it should call the `InformerFactory`'s `on_unauthorized` callback to
    renew the credentials, and then finish the drain.
    """
    server.pod(*server.nodes(1))
    expired = server.faults.add(which, faults.status_answer(401, "Unauthorized", "expired"), times=None)

    async def renew() -> None:
        server.faults.remove(expired)

    async with InformerFactory(api, on_unauthorized=renew) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        await drainer.step("n0")
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).done


# ---------------------------------------------------------------- other event loops


@pytest.mark.long
@pytest.mark.every_host
async def test_drain_empties_nodes_in_order_on_every_event_loop(
    server: Simulation, api: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When `drain` runs on uvloop or with eager tasks, it should empty nodes in the given order, just as on the default
    asyncio event loop.
    """
    nodes = server.nodes(3)
    server.budget("web", 1, replaced_after=0.02)
    for node in nodes[:2] * 2:
        server.pod(node, stops_after=0.01)
    server.pod("n2", "stuck", stops_after=None)
    await drain(api, ["n1", "n0"])
    assert ([node for _, node, _ in server.evicted], logged(caplog)) == (["n1", "n1", "n0", "n0"], [])
    assert "time is up" in str(await failing_drain(api, "n2", timeout=0.1))
    with pytest.raises(ZeroDivisionError):
        await drain(api, nodes, on_progress=lambda _: 1 / 0)
    assert len(server.requests) < 100


@pytest.mark.quick_cases(1)
@pytest.mark.coarse_too
@pytest.mark.parametrize("response_seconds", [0, 3])
async def test_deselected_pod_stays_after_a_pdb_rejection(server: Simulation, api: Any, response_seconds: int) -> None:
    """When a pod that a PDB blocks is relabelled so that it no longer matches `pod_selector`, `drain` should finish
    without evicting the pod or waiting for its volume.
    """
    server.budget("db", 0)
    pod = server.pod(*server.nodes(1), "db", detaches_after=1)
    server.faults.add(EVICTION, faults.Delay(response_seconds))
    server.later(2, lambda: server.edit(pod, labels={"app": "db", "role": "primary"}))
    server.later(5, server.budget, "db", 1)
    await drain(api, "n0", pod_selector="role!=primary", strict=True)
    assert (server.evicted, server.refused, server.elapsed) == ([], 1, max(2, response_seconds))
