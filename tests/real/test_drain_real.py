"""Drains on a whole control plane: scheduler, ReplicaSets and the disruption controller are the real ones."""

import asyncio
import json
import logging
import re
import shlex
import sys
from itertools import groupby
from typing import Any

import pytest

from eviction import Deadline, DrainError, EvictionThrottle, NodeProgress, cordon, drain, uncordon
from informer import Resource
from informer.resources import CONFIG_MAPS
from informer.testing.eviction import BETA_BUDGETS, BUDGETS
from tests.clients import CLIENTS
from tests.docs.finalizing import FINALIZER, draining_finalizer
from tests.docs.pages import page, tables
from tests.eviction.evicting import EXPIRED
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import NODES, PODS, Pool, record

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

DAEMON_SETS = Resource("apps", "v1", "daemonsets", kind="DaemonSet")


@pytest.fixture
async def pool(core: Cluster) -> Pool:
    return Pool(core, await core.namespace())


def drain_rules(without: str = "") -> list[dict[str, Any]]:
    """Return the RBAC rules that the page names, except the rows of some resources."""
    rows = [[re.findall(r"`(.*?)`", cell) for cell in row] for row in tables(page("eviction"))["RBAC permissions"]]
    return [
        {"apiGroups": row[0] or [""], "resources": row[1], "verbs": row[2]}
        for row in rows
        if not {*without.split()} & {*row[1]}
    ]


async def account(cluster: Cluster, *more: dict[str, Any], without: str = "") -> Any:
    """A client with the rights that the page names, except the rows of some resources."""
    return await cluster.api_client(kubeconfig=await cluster.account(*drain_rules(without), *more))


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [one.getMessage() for one in caplog.records if one.name == "eviction.drain" and one.levelno > logging.INFO]


async def test_nodes_that_share_a_pdb_are_drained_in_turn(pool: Pool, caplog: pytest.LogCaptureFixture) -> None:
    """When pods on two nodes share a PDB, `drain` should cordon both nodes first and then empty one after the other. It
    should resume as soon as the PDB changes, without waiting for its retry interval.
    """
    nodes = await pool.nodes(2)
    await pool.app("web", 4, stops_after=0.5)
    placed = await pool.pods(*nodes)
    spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": pool.template("agent")}
    await pool.cluster.create(DAEMON_SETS, {"metadata": {"name": "agent", "namespace": pool.namespace}, "spec": spec})
    await pool.status(DAEMON_SETS, "agent", numberReady=2)
    await pool.nodes(1)
    await pool.budget("web", 1)
    api, heard = await account(pool.cluster), list[NodeProgress]()
    sent = record(api)
    await drain(api, nodes, timeout=GIVE_UP_SECONDS, throttle=EvictionThrottle(3600), on_progress=heard.append)
    assert ["/agent-" in pod for pod in await pool.pods(*nodes)] == [True, True]
    assert [method for method, _ in groupby(one.method for one in sent if one.method != "GET")] == ["PATCH", "POST"]
    order = [placed[f"{pool.namespace}/{one.path.split('/')[-2]}"] for one in sent if one.status == 201]
    assert len(list(groupby(order))) == len(set(placed.values()))
    assert {one.query["fieldSelector"] for one in sent if one.path == PODS.path()} == {
        f"spec.nodeName={node}" for node in nodes
    }
    assert sorted(one.node for one in heard if one.done) == nodes
    assert warnings(caplog) == []


@pytest.mark.parametrize("package", CLIENTS)
async def test_dry_run_and_drain_report_the_same_failures(pool: Pool) -> None:
    """When one of three nodes has an unmanaged pod and another does not exist, `drain` should report both failures,
    with or without `dry_run`. The real drain should still empty the third node.
    """
    api, (good,) = pool.cluster.client, await pool.nodes(1)
    await pool.app("web", 2)
    (bad,) = await pool.nodes(1)
    meta = {"name": "bare", "namespace": pool.namespace}
    await pool.cluster.create(PODS, pool.template("bare", nodeName=bad) | {"metadata": meta})
    nodes, before = [bad, f"{bad}-none", good], await pool.pods(good)
    rehearsal = await drain(api, nodes, dry_run=True)
    assert rehearsal.nodes[good].evicted == tuple(sorted(before))
    assert (await pool.pods(good), await pool.cordoned(good)) == (before, False)
    with pytest.raises(DrainError) as raised:
        await drain(api, nodes, timeout=GIVE_UP_SECONDS)
    for result in (rehearsal, raised.value.result):
        assert str(result).splitlines()[:2] == [
            f"{bad}: 1 pod not evicted: {pool.namespace}/bare (without a controller: force=True evicts it)",
            f"{bad}-none: the node does not exist",
        ]
    assert (await pool.pods(good), await pool.cordoned(bad)) == ({}, True)
    await drain(api, bad, force=True, timeout=GIVE_UP_SECONDS)
    assert await pool.pods(bad) == {}
    await uncordon(api, bad)
    assert not await pool.cordoned(bad)


async def test_drain_requires_permission_to_evict_but_not_to_read_pdbs(
    pool: Pool, caplog: pytest.LogCaptureFixture
) -> None:
    """When an RBAC permission is missing, the drain should fail if it cannot evict, but warn once and finish if it
    cannot read PDBs.
    """
    nodes = await pool.nodes(1)
    await pool.app("web", 2)
    await pool.nodes(1)
    await pool.budget("web", 1)
    with pytest.raises(DrainError, match='cannot create resource "pods/eviction"') as raised:
        await drain(await account(pool.cluster, without="pods/eviction"), nodes, timeout=GIVE_UP_SECONDS)
    assert "time is up" not in str(raised.value)
    api = await account(pool.cluster, without="poddisruptionbudgets")
    await drain(api, nodes, timeout=GIVE_UP_SECONDS, throttle=EvictionThrottle(1))
    assert await pool.pods(*nodes) == {}
    assert ["poddisruptionbudgets" in line for line in warnings(caplog)] == [True]


async def test_strict_drain_checks_its_permission_before_the_cordon(pool: Pool) -> None:
    """When RBAC forbids listing VolumeAttachments, a strict drain and its dry run should fail, and change nothing."""
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    pods, api = await pool.pods(node), await account(pool.cluster, without="volumeattachments")
    assert (await drain(api, node, strict=True, dry_run=True)).nodes[node].failed
    with pytest.raises(DrainError, match="needs permission to list volumeattachments"):
        await drain(api, node, strict=True)
    assert (await pool.cordoned(node), await pool.pods(node)) == (False, pods)


async def test_cancelled_drain_stops_completely_and_can_be_repeated(pool: Pool) -> None:
    """When a blocked drain is cancelled, it should leave no task and send no more requests, and a new drain should
    finish.
    """
    api, nodes = pool.cluster.client, await pool.nodes(1)
    await pool.app("web", 2)
    await pool.budget("web", 0)
    heard, tasks = asyncio.Queue[NodeProgress](), asyncio.all_tasks()
    draining = asyncio.create_task(drain(api, nodes, timeout=GIVE_UP_SECONDS, on_progress=heard.put))
    assert "disruption budget web allows no disruption" in (await heard.get()).message
    draining.cancel()
    await asyncio.wait([draining])
    assert asyncio.all_tasks() <= tasks
    sent = record(api)
    await pool.allow("web", 2)
    await pool.status(BUDGETS, "web", disruptionsAllowed=2)
    assert sent == []
    await drain(api, nodes, timeout=GIVE_UP_SECONDS)
    assert await pool.pods(*nodes) == {}


async def test_pod_that_tolerates_the_cordon_is_evicted_once(pool: Pool) -> None:
    """When an evicted pod's replacement tolerates the cordon and lands on the same node, the drain should finish
    without evicting the replacement, and report that it remains on the node.
    """
    (node,) = await pool.nodes(1)
    await cordon(pool.cluster.client, node)
    await asyncio.sleep(1.1)  # timestamps have whole seconds
    await pool.app("web", 1, tolerations=[{"operator": "Exists"}], stops_after="never")
    (first,) = await pool.pods(node)

    async def stop_once_replaced(progress: NodeProgress) -> None:
        if progress.left and progress.blocked:
            await pool.cluster.request("DELETE", f"{PODS.path(*first.split('/'))}?gracePeriodSeconds=0")

    result = await drain(pool.cluster.client, node, timeout=GIVE_UP_SECONDS, on_progress=stop_once_replaced)
    assert (result.nodes[node].evicted, result.nodes[node].left) == ((first,), tuple(await pool.pods(node)))


async def test_grace_period_is_shortened_and_deletion_bypasses_the_pdb(pool: Pool) -> None:
    """When `drain` is called with `grace_period=1`, it should cut the one-hour grace period of an already terminating
    pod to one second. With `disable_eviction=True`, it should delete a pod even though a PDB protects that pod.
    """
    api, (node,) = pool.cluster.client, await pool.nodes(1)
    await pool.app("slow", 1, stops_after="never", terminationGracePeriodSeconds=3600)
    (slow,) = await pool.pods(node)
    await pool.app("db", 1)
    await pool.budget("db", 0)
    await cordon(api, node)
    await pool.cluster.request("DELETE", PODS.path(*slow.split("/")))
    gate = (await drain(api, node, dry_run=True)).nodes[node]
    assert (gate.failed, "even with all its pods ready" in str(gate)) == (True, True)
    assert len((await drain(api, node, dry_run=True, disable_eviction=True)).nodes[node].evicted) == 1
    assert len(await pool.pods(node)) == 2
    await drain(
        api, node, pod_selector="app=slow", grace_period=1, skip_wait_for_delete_timeout=1, timeout=GIVE_UP_SECONDS
    )
    assert (await pool.cluster.request("GET", PODS.path(*slow.split("/"))))["metadata"][
        "deletionGracePeriodSeconds"
    ] == 1
    result = await drain(api, node, disable_eviction=True, skip_wait_for_delete_timeout=1, timeout=GIVE_UP_SECONDS)
    assert result.nodes[node].skipped == tuple(await pool.pods(node)) == (slow,)


async def test_drain_succeeds_if_the_node_is_deleted(pool: Pool) -> None:
    """When a drain is waiting for a PDB-protected pod and someone deletes both the node and that pod, the drain should
    report the node as drained.
    """
    (node,) = await pool.nodes(1)
    await pool.app("db", 1)
    await pool.budget("db", 0)
    pods = [*await pool.pods(node)]

    async def scale_in(_: NodeProgress) -> None:
        if pods:
            await pool.cluster.request("DELETE", NODES.path(None, node))
            await pool.cluster.request("DELETE", f"{PODS.path(*pods.pop().split('/'))}?gracePeriodSeconds=0")

    result = await drain(pool.cluster.client, node, timeout=GIVE_UP_SECONDS, strict=True, on_progress=scale_in)
    assert str(result) == f"{node}: drained"


async def test_terminating_pod_on_an_unreachable_node_is_unconfirmed(
    pool: Pool, caplog: pytest.LogCaptureFixture
) -> None:
    """When an evicted pod never terminates, `drain` should time out if the node is healthy. If the node is unreachable,
    `drain` should list the pod in `unconfirmed`, and fail unless the caller accepts such a pod.
    """
    (node,) = await pool.nodes(1)
    await pool.app("web", 1, stops_after="never")
    with pytest.raises(DrainError, match="time is up"):
        await drain(pool.cluster.client, node, timeout=2, grace_period=0)
    await pool.cluster.patch(NODES, node, {"metadata": {"annotations": {"realapi/dead": "true"}}})
    with pytest.raises(DrainError, match="1 pod unconfirmed"):
        await asyncio.wait_for(drain(pool.cluster.client, node), GIVE_UP_SECONDS)
    result = await drain(pool.cluster.client, node, timeout=GIVE_UP_SECONDS, skip_wait_for_delete_timeout=1)
    (pod,) = await pool.pods(node)
    assert result.nodes[node].unconfirmed == (pod,)
    assert ["unconfirmed" in line for line in warnings(caplog)] == [True]


@pytest.mark.parametrize(
    ("spec", "expected", "advice"), [({}, 0, "it expects no pods"), ({"minAvailable": 1}, 2, "add a replica")]
)
async def test_dry_run_sees_through_the_counts_of_a_pdb(pool: Pool, spec: Any, expected: int, advice: str) -> None:
    """When a PDB expects no pods, or counts a finished pod, a dry run should predict that it never allows a disruption."""
    cluster, (node,) = pool.cluster, await pool.nodes(1)
    await pool.app("web", 1)
    leftover = pool.template("leftover", nodeSelector={"no": "node"})
    leftover["metadata"] |= {"name": "leftover", "namespace": pool.namespace}
    await cluster.create(PODS, leftover)
    await cluster.patch(
        PODS, "leftover", {"status": {"phase": "Failed"}}, namespace=pool.namespace, subresource="status"
    )
    selector = {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web", "leftover"]}]}
    metadata = {"name": "web", "namespace": pool.namespace}
    await cluster.create(BUDGETS, {"metadata": metadata, "spec": {"selector": selector, **spec}})
    await pool.status(BUDGETS, "web", observedGeneration=1, currentHealthy=1, expectedPods=expected)
    report = (await drain(cluster.client, node, dry_run=True)).nodes[node]
    assert (report.failed, advice in report.message) == (True, True)


async def test_drain_watches_v1beta1_pdbs_on_an_old_server(old: Cluster) -> None:
    """When the server has PDBs only in policy/v1beta1, the drain should watch that version."""
    name = await old.namespace()
    await old.own(NODES, {"metadata": {"name": name}})
    meta = {"name": "web", "namespace": name, "labels": {"app": "web"}}
    spec = {"nodeName": name, "containers": [{"name": "c", "image": "none"}]}
    await old.create(PODS, {"metadata": meta, "spec": spec})
    await old.create(
        BETA_BUDGETS, {"metadata": meta, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}}
    )

    async def set_status(resource: Resource, **status: object) -> None:
        await old.patch(resource, "web", {"status": status}, namespace=name, subresource="status")

    async def on_progress(progress: NodeProgress) -> None:
        if progress.evicted:  # as the kubelet would
            await old.kubectl("delete", "pod", "web", "-n", name, "--force", "--grace-period=0", "--ignore-not-found")
        else:
            await set_status(BETA_BUDGETS, disruptionsAllowed=1)

    await set_status(PODS, phase="Running", conditions=[{"type": "Ready", "status": "True"}])
    await set_status(BETA_BUDGETS, observedGeneration=1, disruptionsAllowed=0)
    result = await drain(
        old.client,
        name,
        force=True,
        timeout=GIVE_UP_SECONDS,
        throttle=EvictionThrottle(3600),
        on_progress=on_progress,
    )
    assert result.nodes[name].evicted == (f"{name}/web",)


@pytest.mark.parametrize("kind", ["protected", "skipped"])
async def test_retry_error_keeps_a_node_that_is_not_drained(pool: Pool, kind: str) -> None:
    """When a finalizer's strict drain has failed at its deadline, raising `RetryError` should keep the Node
    until someone removes the pod.
    """
    (node,) = await pool.nodes(1)
    await pool.app("db", 1, stops_after="never", terminationGracePeriodSeconds=1)
    (pod,) = await pool.pods(node)
    if kind == "protected":
        await pool.budget("db", 0)
    deadline = Deadline()
    api = await pool.cluster.api_client()

    async def next_step_is(wanted) -> None:
        count = len(steps)

        async def reached() -> bool:
            return any(map(wanted, steps[count:]))

        await pool.cluster.kubectl("annotate", "node", node, "--overwrite", f"example.test/step={count}")
        await wait_until(reached)

    async def node_is_deleted() -> bool:
        return not await pool.cluster.kubectl("get", "node", node, "--ignore-not-found")

    async with draining_finalizer(api, node, lambda: deadline, "failed", skip_wait_for_delete_timeout=1) as steps:
        await pool.cluster.kubectl("delete", "node", node, "--wait=false")
        await next_step_is(lambda step: pod in (step.blocked if kind == "protected" else step.skipped))
        deadline = EXPIRED
        for _ in range(2):  # a second step shows that the first has kept the finalizer
            await next_step_is(lambda step: step.failed and step.requeue.delay is None)
        assert steps[-1].timed_out == (kind == "protected")
        assert FINALIZER in (await pool.cluster.get(NODES, node))["metadata"]["finalizers"]
        assert await pool.pods(node) == {pod: node}
        await pool.cluster.kubectl("delete", "pod", "--all", "-n", pool.namespace, "--force")
        await wait_until(node_is_deleted)
        assert any(step.done for step in steps)


async def test_finalizer_releases_a_machine_without_a_node(pool: Pool) -> None:
    """When a finalizer drains a Node that does not exist, and returns the requeue, it should finish."""
    name = pool.namespace
    await pool.cluster.create(CONFIG_MAPS, {"metadata": {"name": name, "namespace": name}})
    api = await pool.cluster.api_client()
    async with draining_finalizer(api, f"{name}/{name}", resource=CONFIG_MAPS) as steps:
        await pool.cluster.kubectl("delete", "configmap", name, "-n", name, f"--timeout={GIVE_UP_SECONDS}s")
    assert (steps[-1].failed, steps[-1].problem) == (True, "the node does not exist")


async def test_drain_command_accepts_kubectl_names_and_flags(pool: Pool) -> None:
    """When `kube-informer drain` is given the output of `kubectl get nodes -o name` and `--ignore-daemonsets`, it
    should drain those nodes and leave their DaemonSet pods. Without that flag, it should fail and evict nothing.
    """
    nodes = await pool.nodes(2, retire=pool.namespace)
    await pool.app("web", 2)
    spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": pool.template("agent")}
    await pool.cluster.create(DAEMON_SETS, {"metadata": {"name": "agent", "namespace": pool.namespace}, "spec": spec})
    await pool.status(DAEMON_SETS, "agent", numberReady=2)
    command, selector = f"{shlex.quote(sys.executable)} -m informer drain", f"-l retire={pool.namespace}"
    refused = await pool.cluster.shell(f"{command} {selector} 2>&1; test $? = 1")
    assert (refused.count("--ignore-daemonsets"), len(await pool.pods(*nodes))) == (2, 4)
    await pool.cluster.shell(refused.rpartition("run: ")[2])
    assert [await pool.cordoned(node) for node in nodes] == [False, False]
    (flags,) = re.findall(r"^kube-informer drain node-1 node-2 (.*)", page("cli"), re.MULTILINE)
    said = await pool.cluster.shell(f"{command} $(kubectl get nodes {selector} -o name) {flags} -o json")
    assert [(one["name"], one["drained"]) for one in json.loads(said)["nodes"]] == [(node, True) for node in nodes]
    assert ["/agent-" in pod for pod in await pool.pods(*nodes)] == [True, True]
