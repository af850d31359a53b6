"""An operator that drains and deletes the nodes of a NodePool that is scaled to zero.

It needs the NodePools and their nodes in one cluster. Do not run it on a management
cluster, such as HyperShift's, where it would switch off that cluster's own nodes if
they have the pool's label. Use `machines.py` there.

It switches a machine off only after a strict drain has finished. A timeout forces
nothing: the node gets a Warning event, the annotation `example.test/drain` says what
remains, and the drain continues. If a drain cannot finish, as on an unreachable node
with pods, an administrator has to switch the machine off and then delete the Node.

Each NodePool sets a timeout for the drain and one for detaching volumes. If a timeout
is invalid, that NodePool is quarantined, and its nodes are left alone until it is
fixed. Other NodePools are unaffected.

The operator needs the RBAC permissions for a drain, including the optional ones for
volumes. It also needs to `get`, `list` and `watch` NodePools, to `delete` nodes, and to
`create` and `patch` Events.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from attrs import field, frozen, validators

from eviction import Deadline, Drainer, NodeProgress, Requeue
from informer import KubeObject, Metadata, NotFoundError, QuarantinedError, Resource
from informer.controller import Context, Manager
from informer.resources import NODES

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
POOL = "hypershift.openshift.io/nodePool"
SINCE = "example.test/retiring-since"
KEEP_CORDON = "example.test/cordoned-before-retiring"
PROGRESS = "example.test/drain"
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


async def report(
    node: KubeObject, context: Context, progress: NodeProgress, *, is_late: bool
) -> None:
    """Annotate a node with its progress, and warn if its drain is late or failed."""
    message = progress.message
    waits_for_pods = not (progress.done or progress.detaching)
    # A strict drain reports the timeout for volumes as a failure.
    if progress.failed or (is_late and waits_for_pods):
        state = f"needs attention ({'failed' if progress.failed else 'late'})"
        message = f"{state}: {message}"
        # Warn once for each state, because Events are dropped if there are too many.
        if not node.metadata.annotations.get(PROGRESS, "").startswith(state):
            context.event("DrainStuck", message, warning=True)
    await context.patch({"metadata": {"annotations": {PROGRESS: message}}})


async def run(
    manager: Manager, namespace: str, switch_off: Callable[[str], Awaitable[None]]
) -> None:
    """Manage the NodePools of one namespace until SIGTERM.

    `switch_off` receives the name of a drained node, and must be idempotent.
    """
    clock = asyncio.get_running_loop().time
    resume_at = clock()
    paused_seconds = 0.0  # the sum of all pauses, including the whole current one
    paused_before_joining: dict[str, float] = {}  # in seconds, by a retiring node's UID

    async def reconcile(node: KubeObject, context: Context) -> Requeue | None:
        nonlocal resume_at, paused_seconds
        name, pool_name = node.name, node.metadata.labels[POOL]
        try:
            spec = pools.lister.get(pool_name, namespace=namespace).spec
        except (NotFoundError, QuarantinedError) as error:
            if SINCE in node.metadata.annotations:
                paused = {PROGRESS: f"paused: {error}"}
                await context.patch({"metadata": {"annotations": paused}})
            return None  # the NodePool's next change triggers a reconcile
        if spec.replicas != 0:
            paused_before_joining.pop(node.uid, None)
            if SINCE in node.metadata.annotations:  # it was scaled up again
                drainer.forget(name)
                await context.edit(NODES, name, release)
            return None
        if SINCE not in node.metadata.annotations:
            node = await context.edit(NODES, name, begin)
        # All drains pause until no node has joined for a second. Otherwise pods would
        # move to the nodes that are still in the queue, and be evicted again. A node
        # joins only once, so it cannot hold up the others if its edit is undone.
        if node.uid not in paused_before_joining:
            paused_so_far = paused_seconds - max(resume_at - clock(), 0)
            paused_before_joining[node.uid] = paused_so_far
            paused_seconds = paused_so_far + 1
            resume_at = clock() + 1
        # Nodes may never stop joining, so each node pauses for a minute at most. If a
        # batch takes longer than that to cordon, some pods can be evicted twice.
        may_pause = paused_seconds - paused_before_joining[node.uid] <= 60
        seconds_left = resume_at - clock()
        if may_pause and seconds_left > 0:
            return Requeue.after(seconds_left)

        context.check_leader()
        # Do not pass a deadline, because a step evicts nothing once that has expired.
        volume_timeout = spec.node_volume_detach_timeout
        progress = await drainer.step(name, volume_timeout=volume_timeout)
        started_at = datetime.fromisoformat(node.metadata.annotations[SINCE])
        deadline = Deadline.since(started_at, spec.node_drain_timeout)
        is_late = deadline.expired
        await report(node, context, progress, is_late=is_late)
        if not progress.done:
            return progress.requeue if is_late else deadline.clamp(progress.requeue)

        # Even a strict drain stops waiting for volumes if the Node is deleted.
        if await context.get(NODES, name) is None:
            return None
        # A switch-off cannot be undone, so check that the cache was not outdated.
        pool = await context.get(
            NODEPOOLS, pool_name, namespace=namespace, model=NodePool
        )
        if pool is None or pool.spec != spec:
            return None
        context.event("Retired", progress.message)
        context.check_leader()
        await switch_off(name)
        await context.delete(NODES, name)
        paused_before_joining.pop(node.uid, None)
        return None

    def nodes_of(pool: NodePool) -> list[str]:
        selector = f"{POOL}={pool.metadata.name}"
        return [node.name for node in nodes.lister.list(label_selector=selector)]

    async with manager:
        pools = manager.factory.informer(NODEPOOLS, model=NodePool, namespace=namespace)
        nodes = manager.factory.informer(NODES, label_selector=POOL)
        controller = manager.controller(nodes, reconcile).watches(pools, nodes_of)
        drainer = Drainer(
            manager.factory,
            wake=controller.add,
            strict=True,
            force=True,
            delete_emptydir_data=True,
        )
        await manager.run()
