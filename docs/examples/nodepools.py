"""An operator that retires the nodes of a NodePool that is scaled to zero, within the two timeouts of that pool.

A pool whose timeouts cannot be read is withheld. Its nodes stay as they are until the command in the log is run, and the other
pools go on. Besides the rights of a drain, it needs `list` and `watch` on pools, and `delete` on nodes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta

from attrs import frozen

from eviction import Deadline, Drainer, Requeue
from informer import Metadata, NotFoundError, QuarantinedError, Resource
from informer.controller import Context, Manager

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
NODES = Resource("", "v1", "nodes", kind="Node", namespaced=False)
POOL = "hypershift.openshift.io/nodePool"
SINCE = "example.test/retiring-since"
KEEP_CORDON = "example.test/cordoned-before-retiring"


@frozen
class Spec:
    """The fields of a pool that must be readable. A timeout of zero is no limit."""

    replicas: int | None = None
    node_drain_timeout: timedelta = timedelta(0)
    node_volume_detach_timeout: timedelta = timedelta(0)


@frozen
class NodePool:
    """A pool. Its nodes have its name in a label."""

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


async def run(manager: Manager, namespace: str, switch_off: Callable[[str], Awaitable[None]]) -> None:
    """Serve the pools of a namespace until SIGTERM. `switch_off` gets the name of a node, and may get it twice."""

    async def reconcile(node: Node, context: Context) -> Requeue | None:
        name, since = node.metadata.name, node.metadata.annotations.get(SINCE)
        try:
            spec = pools.lister.get(node.metadata.labels[POOL], namespace=namespace).spec
        except (NotFoundError, QuarantinedError):
            return None  # the pool's next change brings the node back
        if spec.replicas != 0:
            if since:  # scaled up again
                drainer.forget(name)
                # Lift only the cordon that this operator has set.
                keep = KEEP_CORDON in node.metadata.annotations
                uncordon = {} if keep else {"spec": {"unschedulable": None}}
                metadata = {"annotations": {SINCE: None, KEEP_CORDON: None}}
                await context.patch({"metadata": metadata, **uncordon})
            return None
        if not since:  # stored, so that a restart does not move the deadline
            since = datetime.now(UTC).isoformat()
            cordoned = "true" if node.spec.unschedulable else None
            annotations = {SINCE: since, KEEP_CORDON: cordoned}
            await context.patch({"metadata": {"annotations": annotations}})
        deadline = Deadline.since(datetime.fromisoformat(since), spec.node_drain_timeout)
        progress = await drainer.step(name, deadline=deadline, volume_timeout=spec.node_volume_detach_timeout)
        await context.patch({"metadata": {"annotations": {"example.test/drain": progress.message}}})
        if not (progress.done or progress.timed_out):
            return progress.requeue
        context.event("Retired", progress.message, warning=progress.timed_out)
        context.check_leader()
        await switch_off(name)
        await context.delete(NODES, name)
        return None

    def nodes_of(pool: NodePool) -> list[str]:
        return [node.metadata.name for node in nodes.lister.list(label_selector=f"{POOL}={pool.metadata.name}")]

    async with manager:
        pools = manager.factory.informer(NODEPOOLS, model=NodePool, namespace=namespace)
        nodes = manager.factory.informer(NODES, model=Node, label_selector=POOL)
        controller = manager.controller(nodes, reconcile).watches(pools, nodes_of)
        drainer = Drainer(manager.factory, wake=controller.add, force=True, delete_emptydir_data=True)
        await manager.run()
