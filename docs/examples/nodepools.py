"""An operator that drains and deletes the nodes of a NodePool that is scaled to zero.

Each NodePool sets a timeout for the drain and one for detaching volumes. If a timeout
is invalid, that NodePool is quarantined, and its nodes are left alone until it is
fixed. Other NodePools are unaffected.

In addition to the RBAC permissions for a drain, the operator needs to `list` and
`watch` NodePools and to `delete` nodes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta

from attrs import frozen

from eviction import Deadline, Drainer, Requeue
from informer import Metadata, NotFoundError, QuarantinedError, Resource
from informer.controller import Context, Manager
from informer.resources import NODES

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
POOL = "hypershift.openshift.io/nodePool"
SINCE = "example.test/retiring-since"
KEEP_CORDON = "example.test/cordoned-before-retiring"


@frozen
class Spec:
    """The fields of a NodePool that must be valid. A timeout of zero means no limit."""

    replicas: int | None = None
    node_drain_timeout: timedelta = timedelta(0)
    node_volume_detach_timeout: timedelta = timedelta(0)


@frozen
class NodePool:
    """A NodePool. Each of its nodes has a label with the NodePool's name."""

    metadata: Metadata
    spec: Spec


@frozen
class NodeSpec:
    """The part of a node's spec that says whether the node is cordoned."""

    unschedulable: bool = False


@frozen
class Node:
    """A node."""

    metadata: Metadata
    spec: NodeSpec = NodeSpec()


async def run(
    manager: Manager, namespace: str, switch_off: Callable[[str], Awaitable[None]]
) -> None:
    """Manage the NodePools of one namespace until SIGTERM.

    `switch_off` receives the name of a drained node, and must be idempotent.
    """

    async def reconcile(node: Node, context: Context) -> Requeue | None:
        name, since = node.metadata.name, node.metadata.annotations.get(SINCE)
        pool_name = node.metadata.labels[POOL]
        try:
            spec = pools.lister.get(pool_name, namespace=namespace).spec
        except (NotFoundError, QuarantinedError):
            return None  # the NodePool's next change triggers a reconcile
        if spec.replicas != 0:
            if since:  # the NodePool was scaled up again
                drainer.forget(name)
                # Lift only the cordon that this operator has set.
                keep = KEEP_CORDON in node.metadata.annotations
                uncordon = {} if keep else {"spec": {"unschedulable": None}}
                metadata = {"annotations": {SINCE: None, KEEP_CORDON: None}}
                await context.patch({"metadata": metadata, **uncordon})
            return None
        if not since:  # store the start, so that a restart keeps the deadline
            since = datetime.now(UTC).isoformat()
            cordoned = "true" if node.spec.unschedulable else None
            annotations = {SINCE: since, KEEP_CORDON: cordoned}
            await context.patch({"metadata": {"annotations": annotations}})
        started_at = datetime.fromisoformat(since)
        deadline = Deadline.since(started_at, spec.node_drain_timeout)
        progress = await drainer.step(
            name, deadline=deadline, volume_timeout=spec.node_volume_detach_timeout
        )
        await context.patch(
            {"metadata": {"annotations": {"example.test/drain": progress.message}}}
        )
        if not (progress.done or progress.timed_out):
            return progress.requeue
        context.event("Retired", progress.message, warning=progress.timed_out)
        context.check_leader()
        await switch_off(name)
        await context.delete(NODES, name)
        return None

    def nodes_of(pool: NodePool) -> list[str]:
        return [
            node.metadata.name
            for node in nodes.lister.list(label_selector=f"{POOL}={pool.metadata.name}")
        ]

    async with manager:
        pools = manager.factory.informer(NODEPOOLS, model=NodePool, namespace=namespace)
        nodes = manager.factory.informer(NODES, model=Node, label_selector=POOL)
        controller = manager.controller(nodes, reconcile).watches(pools, nodes_of)
        drainer = Drainer(
            manager.factory, wake=controller.add, force=True, delete_emptydir_data=True
        )
        await manager.run()
