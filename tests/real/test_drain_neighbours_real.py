"""Drains beside real admission webhooks and the real attach controller."""

import asyncio
import base64
import json
from collections.abc import Callable
from itertools import count
from typing import Any

import pytest

from eviction import BudgetIndex, DrainError, EvictionThrottle, NodeProgress, cordon, drain, evict_node, pods_to_evict
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS, VOLUMES
from informer import InformerFactory, Resource
from informer.testing.eviction import BUDGETS
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.draining import NODES, PODS, Pool, record
from tests.real.test_drain_real import DAEMON_SETS, account, warnings

pytestmark = [pytest.mark.real, pytest.mark.one_client, pytest.mark.usefixtures("realapi_cluster")]

DRIVERS = Resource("storage.k8s.io", "v1", "csidrivers", kind="CSIDriver", namespaced=False)


@pytest.fixture
async def pool(core: Cluster) -> Pool:
    return Pool(core, await core.namespace())


class Draining:
    """A drain in the background that only events move on: its throttle waits for an hour."""

    def __init__(self, api: Any, nodes: Any, **options: Any) -> None:
        self.latest: dict[str, NodeProgress] = {}
        options = {"timeout": GIVE_UP_SECONDS, "throttle": EvictionThrottle(3600), **options}
        self.task = asyncio.ensure_future(
            drain(api, nodes, on_progress=lambda one: self.latest.update({one.node: one}), **options)
        )

    async def reports(self, node: str, wanted: Callable[[NodeProgress], object]) -> NodeProgress:
        async def reached() -> bool:
            found = node in self.latest and bool(wanted(self.latest[node]))
            assert found or not self.task.done(), self.latest
            return found

        await wait_until(reached)
        return self.latest[node]

    async def cancel(self) -> None:
        self.task.cancel()
        await asyncio.wait([self.task])


@pytest.mark.parametrize("selector", ["", "app=web"])
async def test_drain_waits_for_a_pod_that_a_webhook_keeps_running(pool: Pool, selector: str) -> None:
    """When an admission webhook turns an eviction into a dry run, so that the request succeeds but the pod keeps
    running, the drain should wait until someone else deletes the pod.
    """
    (node,) = await pool.nodes(1)
    await pool.app("web", 1)
    asked: list[str] = []

    async def admit(pod: str) -> dict[str, Any]:
        asked.append(pod)
        orphan = {"metadata": {"labels": None, "ownerReferences": None}}
        await pool.cluster.patch(PODS, pod, orphan, namespace=pool.namespace)
        patch = json.dumps([{"op": "add", "path": "/deleteOptions/dryRun", "value": ["All"]}])
        return {"patchType": "JSONPatch", "patch": base64.b64encode(patch.encode()).decode()}

    async with pool.webhook(admit):
        api = await pool.cluster.api_client()
        draining = Draining(api, node, pod_selector=selector)
        await draining.reports(node, lambda one: one.evicted)
        sent = record(api)

        async def has_listed_again() -> bool:
            return draining.task.done() or any(one.path == PODS.path() for one in sent)

        await wait_until(has_listed_again)
        await asyncio.wait([draining.task], timeout=0.5)
        assert (draining.task.done(), len(await pool.pods(node))) == (False, 1)
        await pool.cluster.delete(PODS, asked[0], namespace=pool.namespace)
        await draining.task
    assert (await pool.pods(node), len(asked)) == ({}, 1)


async def volume(pool: Pool, name: str) -> dict[str, Any]:
    """Create a bound claim of the pool's CSI driver, and return the volume for a pod."""
    size = {"storage": "1Gi"}
    spec = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
    csi = {"driver": pool.namespace, "volumeHandle": name}
    whole = f"{pool.namespace}-{name}"
    claim = spec | {"resources": {"requests": size}, "volumeName": whole}
    await pool.cluster.own(VOLUMES, {"metadata": {"name": whole}, "spec": spec | {"capacity": size, "csi": csi}})

    async def is_available() -> bool:  # a claim that comes earlier waits 15 s for the next round of the controller
        return bool((await pool.cluster.get(VOLUMES, whole))["status"]["phase"] == "Available")

    await wait_until(is_available)
    await pool.cluster.create(CLAIMS, {"metadata": {"name": name, "namespace": pool.namespace}, "spec": claim})
    await pool.status(CLAIMS, name, phase="Bound")
    return {"name": name, "persistentVolumeClaim": {"claimName": name}}


async def test_drain_waits_for_a_slow_volume_detach(pool: Pool, caplog: pytest.LogCaptureFixture) -> None:
    """When a volume has left the node's `status.volumesAttached` but the CSI driver has not yet released its
    VolumeAttachment, `drain` should keep waiting for the detach.
    """
    cluster, (node,) = pool.cluster, await pool.nodes(1)
    await cluster.own(DRIVERS, {"metadata": {"name": pool.namespace}, "spec": {"attachRequired": True}})
    await pool.app("db", 1, volumes=[await volume(pool, "db")])
    template = pool.template("agent", volumes=[await volume(pool, "agent")])
    spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": template}
    await cluster.create(DAEMON_SETS, {"metadata": {"name": "agent", "namespace": pool.namespace}, "spec": spec})
    db, agent, attachments = f"{pool.namespace}-db", f"{pool.namespace}-agent", {}

    async def in_status() -> int:
        return len((await cluster.get(NODES, node))["status"].get("volumesAttached", ()))

    async def attach() -> bool:  # as the driver's external-attacher
        for one in (await cluster.request("GET", ATTACHMENTS.path()))["items"]:
            if one["spec"]["nodeName"] == node and not one["status"]["attached"]:
                name = attachments[one["spec"]["source"]["persistentVolumeName"]] = one["metadata"]["name"]
                await cluster.patch(ATTACHMENTS, name, {"metadata": {"finalizers": ["kube-informer.test/attacher"]}})
                await cluster.patch(ATTACHMENTS, name, {"status": {"attached": True}}, subresource="status")
        return await in_status() == 2

    async def detach_has_begun() -> bool:
        return "deletionTimestamp" in (await cluster.get(ATTACHMENTS, attachments[db]))["metadata"]

    async def detach(name: str) -> None:
        await cluster.patch(ATTACHMENTS, attachments[name], {"metadata": {"finalizers": None}})

    await wait_until(attach)
    api = await account(cluster)
    result = await drain(api, node, timeout=GIVE_UP_SECONDS, volume_timeout=1)
    assert (result.nodes[node].volumes, warnings(caplog)) == (
        (db,),
        [f"{node}: drained; 1 volume still attached: {db}"],
    )
    await wait_until(detach_has_begun)
    assert await in_status() == 1

    caplog.clear()
    as_released = await account(cluster, without="volumeattachments persistentvolumes")
    (named,) = (await drain(as_released, node, timeout=GIVE_UP_SECONDS)).nodes[node].volumes
    assert named.endswith("^agent")
    assert ["volumeattachments" in warnings(caplog)[0], named in warnings(caplog)[1]] == [True, True]

    with pytest.raises(DrainError, match="needs permission to list volumeattachments"):
        await drain(await account(cluster, without="volumeattachments"), node, strict=True)

    preview = await drain(await account(cluster, without="persistentvolumes"), node, strict=True, dry_run=True)
    assert (preview.nodes[node].failed, "cannot tell the volumes" in str(preview)) == (True, True)

    draining = Draining(api, node)
    assert (await draining.reports(node, lambda one: one.detaching)).volumes == (db,)
    await detach(db)
    assert str(await draining.task) == f"{node}: drained"
    await detach(agent)


async def test_volumes_of_a_daemonset_need_no_csi_driver(pool: Pool) -> None:
    """When the attach controller has attached iSCSI and Fibre Channel volumes for a DaemonSet, it should leave them."""
    cluster, (node,) = pool.cluster, await pool.nodes(1)
    volumes = [
        {"name": "iscsi", "iscsi": {"targetPortal": "192.0.2.1", "iqn": "iqn.2001-04.test.example:a", "lun": 0}},
        {"name": "wwns", "fc": {"targetWWNs": ["500a0982991b8dc5", "500a0982891b8dc5"], "lun": 2}},
        {"name": "wwids", "fc": {"wwids": ["3600508b400105e210000900000490000"]}},
    ]
    spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": pool.template("agent", volumes=volumes)}
    await cluster.create(DAEMON_SETS, {"metadata": {"name": "agent", "namespace": pool.namespace}, "spec": spec})

    async def are_attached() -> bool:
        return len((await cluster.get(NODES, node))["status"].get("volumesAttached", ())) == len(volumes)

    await wait_until(are_attached)
    assert str(await drain(cluster.client, node, timeout=GIVE_UP_SECONDS, strict=True)) == f"{node}: drained"


async def by_hand(pool: Pool, node: str, throttle: EvictionThrottle) -> None:
    """Drain with `evict_node` and a `BudgetIndex`, in passes ten times a second."""
    index, api = BudgetIndex(throttle, wake=lambda _: None), pool.cluster.client
    await cordon(api, node)
    async with InformerFactory(api) as factory, asyncio.timeout(GIVE_UP_SECONDS):
        await index.follow(factory.informer(BUDGETS, namespace=pool.namespace)).wait_for_sync()
        pods = factory.informer(PODS, field_selector=f"spec.nodeName={node}")
        await pods.wait_for_sync()
        while here := pods_to_evict(pods.lister.list()):
            await evict_node(api, node, here, throttle=throttle, budgets=index)
            await asyncio.sleep(0.1)


async def whole(pool: Pool, node: str, throttle: EvictionThrottle) -> None:
    await drain(pool.cluster.client, node, timeout=GIVE_UP_SECONDS, throttle=throttle)


@pytest.mark.parametrize("way", [whole, by_hand])
async def test_evictions_that_trigger_migrations_are_not_delayed(pool: Pool, way: Any) -> None:
    """When pods run KubeVirt-style virtual machines that migrate only once their eviction is requested, the drain
    should request every pod's eviction without backing off, even though PDBs reject those requests.
    """
    (node,) = await pool.nodes(1)
    await asyncio.gather(*(pool.machine(name, node) for name in "abc"))
    async with pool.migrations(1) as asked:
        await way(pool, node, EvictionThrottle(3600))
    assert (set(asked), await pool.pods(node)) == ({*"abc"}, {})


@pytest.mark.parametrize("way", [whole, by_hand])
async def test_blocked_evictions_are_retried_while_the_pdb_keeps_changing(pool: Pool, way: Any) -> None:
    """When a PDB blocks the eviction of two pods, the drain should keep retrying both evictions, even while the PDB's
    annotations are constantly being updated.
    """
    (node,) = await pool.nodes(1)
    await pool.app("web", 3)
    await pool.budget("web", 1)
    asked: list[str] = []
    changes = count()

    async def admit(pod: str) -> None:
        asked.append(pod)

    async def one_more_change() -> bool:
        note = {"metadata": {"annotations": {"change": str(next(changes))}}}
        await pool.cluster.patch(BUDGETS, "web", note, namespace=pool.namespace)
        return len(asked) >= 6

    async with pool.webhook(admit):
        draining = asyncio.ensure_future(way(pool, node, EvictionThrottle(1)))
        await wait_until(one_more_change)
        draining.cancel()
        await asyncio.wait([draining])
    _, first, second, *later = asked[:6]  # the replacement of the very first stays Pending
    assert (first != second, later) == (True, [first, second, first])


async def test_drain_finishes_the_first_node_despite_a_transient_error(pool: Pool) -> None:
    """When PDBs allow just enough disruptions to empty one of two nodes, `drain` should spend them all on the first
    node. A transient 500 for one eviction should not make it switch to the second node.
    """
    nodes = await pool.nodes(2)
    for app in "abc":
        apart = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "kubernetes.io/hostname"}
        await pool.app(
            app, 2, affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
        )
        await pool.budget(app, 1)
    failures = [{"allowed": False, "patchType": "JSONPatch"}]  # not a valid response, so the server answers 500

    async def admit(_pod: str) -> dict[str, Any] | None:
        return failures.pop() if failures else None

    async with pool.webhook(admit):
        api = await pool.cluster.api_client()
        sent, draining = record(api), Draining(api, nodes[::-1])
        await draining.reports(nodes[1], lambda one: one.done)
        await draining.cancel()
    assert [one.status for one in sent if one.is_eviction].count(500) == 1
    assert list((await pool.pods(*nodes)).values()) == [nodes[0]] * 3


async def test_ordinary_pods_terminate_before_critical_pods_are_evicted(pool: Pool) -> None:
    """When an ordinary pod is still terminating, the drain should not yet evict system-critical pods, or pods that the
    caller asked to evict last.
    """
    (node,) = await pool.nodes(1)
    await pool.app("client", 1, stops_after="never")
    await pool.app("storage", 1, priorityClassName="system-cluster-critical")
    await pool.app("proxy", 1)
    draining = Draining(pool.cluster.client, node, last="app=proxy")
    progress = await draining.reports(node, lambda one: one.evicted)
    (client,) = progress.evicted
    assert [why for pod, why in progress.blocked.items() if pod != client] == [
        "goes last, when the other pods are gone"
    ] * 2
    await pool.cluster.request("DELETE", PODS.path(*client.split("/")), {"gracePeriodSeconds": 0})
    assert len((await draining.task).nodes[node].evicted) == 3


async def test_each_blocked_pod_reports_its_own_reason(pool: Pool) -> None:
    """When pods are blocked for different reasons, the drain's progress should give each pod's reason: its PDB can
    never allow a disruption, a replacement pod is not ready, or another node is being drained first.
    """
    (first,) = await pool.nodes(1)
    await pool.machine("single", first)
    (second,) = await pool.nodes(1)
    spread = {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname", "maxSkew": 1}
    await pool.app("web", 4, topologySpreadConstraints=[spread | {"whenUnsatisfiable": "DoNotSchedule"}])
    await pool.budget("web", 1)
    draining = Draining(pool.cluster.client, [first, second])
    one = await draining.reports(first, lambda one: one.evicted and len(one.blocked) == 2)
    waits = "disruption budget web allows no disruption on this node yet: waits for its turn"
    await draining.reports(second, lambda two: {*two.blocked.values()} == {waits})
    await draining.cancel()
    assert sorted(one.blocked.values()) == [
        "disruption budget single allows no disruption even with all its pods ready: add a replica or lower its minAvailable",
        "disruption budget web allows no disruption until another of its pods is ready",
    ]
