"""An operator that drains and deletes the nodes of a NodePool that is scaled to zero.

Each NodePool sets a timeout for the drain and one for detaching volumes. If a timeout
is invalid, that NodePool is quarantined, and its nodes are left alone until it is
fixed. Other NodePools are unaffected.

A machine is switched off once its node is drained, or once its pods have outlasted the
timeouts, for example because of a PDB. It stays on if the node cannot be read, or if
the drain has failed. The annotation `example.test/drain` then says why.

In addition to the RBAC permissions for a drain, the operator needs to `get`, `list` and
`watch` NodePools and to `delete` nodes. Unlike a drain, it also has to `list`
VolumeAttachments. If that fails, it logs the error, and a drained machine stays on.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from attrs import field, frozen, validators

from eviction import Deadline, Drainer, Requeue
from informer import (
    ApiListerWatcher,
    CallsApi,
    Item,
    KubeObject,
    ListOptions,
    Metadata,
    NotFoundError,
    QuarantinedError,
    Resource,
)
from informer.controller import Context, Manager
from informer.resources import NODES, VOLUME_ATTACHMENTS

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
POOL = "hypershift.openshift.io/nodePool"
SINCE = "example.test/retiring-since"
KEEP_CORDON = "example.test/cordoned-before-retiring"
PROGRESS = "example.test/drain"
LAST_CHANCE = timedelta(minutes=5)
NOT_NEGATIVE = validators.ge(timedelta(0))


@frozen
class Spec:
    """The fields of a NodePool that must be valid. A timeout of zero means no limit."""

    replicas: int | None = None
    node_drain_timeout: timedelta = field(default=timedelta(0), validator=NOT_NEGATIVE)
    node_volume_detach_timeout: timedelta = field(
        default=timedelta(0), validator=NOT_NEGATIVE
    )


@frozen
class NodePool:
    """A NodePool. Each of its nodes has a label with the NodePool's name."""

    metadata: Metadata
    spec: Spec


def begin(node: dict[str, Any]) -> dict[str, Any]:
    """Cordon a node, and store the time, so that a restart keeps the deadline."""
    annotations = node["metadata"].setdefault("annotations", {})
    spec = node.setdefault("spec", {})
    if SINCE not in annotations and spec.get("unschedulable"):
        annotations[KEEP_CORDON] = "true"
    annotations.setdefault(SINCE, datetime.now(UTC).isoformat())
    spec["unschedulable"] = True
    return node


def release(node: dict[str, Any]) -> dict[str, Any]:
    """Remove the operator's annotations from a node, and lift its own cordon."""
    annotations = node["metadata"].get("annotations", {})
    if SINCE in annotations and KEEP_CORDON not in annotations:
        node.get("spec", {}).pop("unschedulable", None)
    for key in (SINCE, KEEP_CORDON, PROGRESS):
        annotations.pop(key, None)
    return node


def deadline_for(node: KubeObject, spec: Spec, resumed_at: datetime) -> Deadline:
    """Return when to switch off a machine that still has pods."""
    timeouts = [spec.node_drain_timeout]
    if node.get("status", {}).get("volumesAttached"):
        timeouts.append(spec.node_volume_detach_timeout)
    if not all(timeouts):
        return Deadline()  # no limit
    limit = sum(timeouts, timedelta(0))
    started_at = datetime.fromisoformat(node.metadata.annotations[SINCE])
    # An outage or a typo may have used up the time, so let the evictions run first.
    last_chance_ends_at = resumed_at + min(limit, LAST_CHANCE)
    return Deadline.since(started_at, max(limit, last_chance_ends_at - started_at))


async def is_detaching(api: CallsApi, node: KubeObject) -> bool:
    """Return whether a volume has left the node's status, but is still attached."""
    page = await ApiListerWatcher(api, VOLUME_ATTACHMENTS).list(ListOptions(limit=None))
    attached = sum(
        item.object.get("status", {}).get("attached", True)
        for item in page.items
        if isinstance(item, Item) and item.object["spec"]["nodeName"] == node.name
    )
    staying = node.get("status", {}).get("volumesAttached") or ()  # those of DaemonSets
    return bool(attached > len(staying))


async def run(
    manager: Manager, namespace: str, switch_off: Callable[[str], Awaitable[None]]
) -> None:
    """Manage the NodePools of one namespace until SIGTERM.

    `switch_off` receives the name of a drained node, and must be idempotent.
    """
    resumed: dict[str, datetime] = {}  # since when each drain has run without a fault

    async def reconcile(node: KubeObject, context: Context) -> Requeue | None:
        name, pool_name = node.name, node.metadata.labels[POOL]
        resumed_at = resumed.pop(name, datetime.now(UTC))
        try:
            spec = pools.lister.get(pool_name, namespace=namespace).spec
        except (NotFoundError, QuarantinedError) as error:
            if SINCE in node.metadata.annotations:
                paused = {PROGRESS: f"paused: {error}"}
                await context.patch({"metadata": {"annotations": paused}})
            return None  # the NodePool's next change triggers a reconcile
        if spec.replicas != 0:
            if SINCE in node.metadata.annotations:  # it was scaled up again
                drainer.forget(name)
                await context.edit(NODES, name, release)
            return None
        if SINCE not in node.metadata.annotations:
            node = await context.edit(NODES, name, begin)

        context.check_leader()
        # Do not pass a deadline, because a step evicts nothing once that has expired.
        volume_timeout = spec.node_volume_detach_timeout
        progress = await drainer.step(name, volume_timeout=volume_timeout)
        await context.patch({"metadata": {"annotations": {PROGRESS: progress.message}}})
        if not progress.done:
            if progress.failed or progress.problem or not progress.blocked:
                return progress.requeue  # the deadline ends only the wait for pods
            deadline = deadline_for(node, spec, resumed_at)
            if not deadline.expired:
                resumed[name] = resumed_at
                return deadline.clamp(progress.requeue)
        elif not progress.volumes:  # otherwise, the drain has given up on them
            # A drain that cannot list VolumeAttachments is done once detaching begins.
            current = await context.get(NODES, name)
            if await is_detaching(manager.api, current or node):
                return Requeue.after(5)  # the next step looks for volumes again

        # The next step cannot be undone, so check that the cache was not outdated.
        pool = await context.get(
            NODEPOOLS, pool_name, namespace=namespace, model=NodePool
        )
        if pool is None or pool.spec != spec:
            return None
        context.event("Retired", progress.message, warning=not progress.done)
        context.check_leader()
        await switch_off(name)
        await context.delete(NODES, name)
        return None

    def nodes_of(pool: NodePool) -> list[str]:
        selector = f"{POOL}={pool.metadata.name}"
        return [node.name for node in nodes.lister.list(label_selector=selector)]

    async with manager:
        pools = manager.factory.informer(NODEPOOLS, model=NodePool, namespace=namespace)
        nodes = manager.factory.informer(NODES, label_selector=POOL)
        controller = manager.controller(nodes, reconcile).watches(pools, nodes_of)
        drainer = Drainer(
            manager.factory, wake=controller.add, force=True, delete_emptydir_data=True
        )
        await manager.run()
