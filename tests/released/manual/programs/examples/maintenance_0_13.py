"""An operator that drains the nodes that a Maintenance selects.

A Maintenance has `spec: {nodeSelector: {pool: blue}, drainTimeout: 10m}`. Every two
seconds, and whenever a drain can continue, the operator makes one pass over all nodes.
It cordons all selected nodes before it evicts a pod, and reports each node's progress
in the condition `Drained`. That condition's reason is `DrainBlocked` if a
PodDisruptionBudget (PDB) blocks a pod, or if a person has to act.

    kubectl wait node --selector=pool=blue --for=condition=Drained --timeout=1h

Each node's timeout starts just before the first attempt to evict its pods, and survives
a restart. A second Maintenance that selects the node does not restart it. To try again
after a timeout, raise `drainTimeout` above the elapsed time in every Maintenance that
selects the node. Alternatively, delete them all, and create a new one once the operator
has removed its cordon and annotations.

When a Maintenance is deleted, the operator uncordons its nodes, except those that
someone else had already cordoned. A step that is already running can still evict all
pods of its node, and the nodes are uncordoned only after all such steps have ended.

While a Maintenance is invalid, its drains pause, no node is uncordoned, and its
condition `Accepted` tells its owner what to fix.

A write to a node that fails is retried after 2 seconds, with exponential backoff up to
30 seconds. If it keeps failing, the alert `ControllerKeysFailing` fires, and the log
names the node.

To power off machines, use a strict drain, as machines.py does.

Call `run` with a `Manager`. Besides the RBAC permissions of a drain, the operator needs
`list` and `watch` on maintenances and nodes, and `patch` on the `status` subresources
of both. The CRD must enable that subresource, and declare `status.conditions`. Without
the subresource or its permission, nodes are still drained, but `Accepted` cannot be
written, so `ControllerKeysFailing` fires.
"""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from attrs import field, frozen, validators

from eviction import (
    BlockReason,
    Deadline,
    Drainer,
    EvictionThrottle,
    NodeProgress,
    PassResults,
)
from informer import KubeObject, QuarantinedObject, Resource
from informer.controller import Condition, Context, Manager, Requeue
from informer.resources import NODES

MAINTENANCES = Resource("example.test", "v1", "maintenances", kind="Maintenance")
SINCE = "example.test/maintenance-since"
KEEP_CORDON = "example.test/cordoned-before-maintenance"
UNTRIED = "example.test/maintenance-untried"  # the timeout has not started
RECHECK_SECONDS = 30  # how often an empty node is checked again

type Change = Callable[[dict[str, Any]], dict[str, Any]]


@frozen
class Spec:
    """An empty selector would drain every node, so it makes the object invalid."""

    node_selector: dict[str, str] = field(validator=validators.min_len(1))
    drain_timeout: timedelta = field(validator=validators.gt(timedelta(0)))


@frozen
class Maintenance:
    """A request to drain some nodes."""

    spec: Spec


def cordon(node: dict[str, Any]) -> dict[str, Any]:
    """Cordon a node, and mark it as untried unless its maintenance began earlier."""
    annotations = node["metadata"].setdefault("annotations", {})
    spec = node.setdefault("spec", {})
    if not spec.get("unschedulable"):
        annotations.pop(KEEP_CORDON, None)
    elif SINCE not in annotations:  # someone else has cordoned the node
        annotations[KEEP_CORDON] = "true"
    if SINCE not in annotations:
        annotations[SINCE] = datetime.now(UTC).isoformat()
        annotations[UNTRIED] = "true"
    spec["unschedulable"] = True
    return node


def start_timeout(node: dict[str, Any]) -> dict[str, Any]:
    """Store the time of the first attempt, so that a restart keeps the deadline."""
    annotations = node["metadata"].get("annotations", {})
    if UNTRIED in annotations:
        del annotations[UNTRIED]
        annotations[SINCE] = datetime.now(UTC).isoformat()
    return node


def release(node: dict[str, Any]) -> dict[str, Any]:
    """Remove the operator's annotations from a node, and lift its own cordon."""
    annotations = node["metadata"].get("annotations", {})
    if SINCE in annotations and KEEP_CORDON not in annotations:
        node.get("spec", {}).pop("unschedulable", None)
    for key in (SINCE, KEEP_CORDON, UNTRIED):
        annotations.pop(key, None)
    return node


def condition_reason(progress: NodeProgress) -> str:
    """Return the reason of the node's `Drained` condition."""
    if progress.done:
        return "Drained"
    if progress.timed_out:
        return "TimedOut"
    if progress.failed or BlockReason.BUDGET in progress.reasons.values():
        return "DrainBlocked"
    return "Draining"


async def edit_node(
    context: Context, retries: EvictionThrottle, node: KubeObject, change: Change
) -> KubeObject | None:
    """Edit a node and return it, or return None if this edit has failed too recently."""
    if not (permit := retries.acquire((node.name, change))):
        return None
    with permit:  # an exception starts the backoff, and goes on to `collect`
        edited = await context.edit(NODES, node.name, change)
        permit.succeeded()
    return edited


async def set_drained(
    context: Context,
    retries: EvictionThrottle,
    node: KubeObject,
    reason: str,
    message: str = "",
) -> bool:
    """Set a node's `Drained` condition, or return False if that failed too recently."""
    if not (permit := retries.acquire((node.name, "status"))):
        return False
    drained = Condition("Drained", reason == "Drained", reason, message)
    with permit:  # a no-op is not sent
        await context.patch_object(NODES, node.name, {}, drained, subresource="status")
        permit.succeeded()
    return True


async def accept(_maintenance: Maintenance, context: Context) -> None:
    """Mark a Maintenance as valid, which also withdraws an earlier `reject`."""
    await context.patch_status({}, Condition("Accepted", True, "Valid"))


async def reject(entry: QuarantinedObject, context: Context) -> None:
    """Tell the owner of an invalid Maintenance what is wrong with it."""
    invalid = Condition("Accepted", False, "Invalid", entry.safe_summary)
    await context.patch_status({}, invalid)


async def run(manager: Manager, resource: Resource = MAINTENANCES) -> None:
    """Run the operator until SIGTERM."""
    clock = asyncio.get_running_loop().time
    # The throttle remembers rejected evictions, so it must outlive the passes.
    throttle = EvictionThrottle(clock=clock)
    # A second throttle paces failed writes, which must not delay or reset evictions.
    retries = EvictionThrottle(2, factor=2, max_interval=30, clock=clock)
    # Each step for a drained node sends requests, so most passes skip such a node. The
    # same goes for a node that has timed out with only volumes left.
    recheck_at: dict[str, float] = {}

    def timeouts_for(node: KubeObject) -> list[timedelta]:
        labels = node.metadata.labels.items()
        specs = [maintenance.spec for maintenance in maintenances.lister.list()]
        selecting = [spec for spec in specs if spec.node_selector.items() <= labels]
        return [spec.drain_timeout for spec in selecting]

    async def cordon_or_release(
        node: KubeObject, context: Context
    ) -> KubeObject | None:
        """Return the node as it is afterwards, or None if a write has to wait."""
        has_begun = SINCE in node.metadata.annotations
        if timeouts_for(node):
            if not has_begun or not node.get("spec", {}).get("unschedulable"):
                recheck_at.pop(node.name, None)
                return await edit_node(context, retries, node, cordon)
        # A quarantined Maintenance may still select the node.
        elif has_begun and maintenances.lister.complete:
            drainer.forget(node.name)
            if not await set_drained(context, retries, node, "NotRequested"):
                return None
            return await edit_node(context, retries, node, release)
        return node

    async def drain(node: KubeObject, context: Context) -> Requeue:
        if not timeouts_for(node) or SINCE not in node.metadata.annotations:
            return Requeue.DONE
        if node.name in recheck_at:
            return Requeue.DONE
        if UNTRIED in node.metadata.annotations:
            if throttle.peek(node.name) is not None:
                return Requeue.DONE  # the API server is overloaded; a later pass tries
            started = await edit_node(context, retries, node, start_timeout)
            if started is None:
                return Requeue.DONE  # a later pass tries
            node = started
        timeouts = timeouts_for(node)
        if not timeouts:
            return Requeue.DONE  # the Maintenance was deleted during that edit

        started_at = datetime.fromisoformat(node.metadata.annotations[SINCE])
        deadline = Deadline.since(started_at, min(timeouts))
        context.check_leader()
        progress = await drainer.step(node.name, deadline=deadline)
        reason = condition_reason(progress)
        if not await set_drained(context, retries, node, reason, progress.message):
            return progress.requeue  # only the write waits, and the evictions go on
        if progress.done or (progress.timed_out and progress.volumes):
            recheck_at[node.name] = clock() + RECHECK_SECONDS
        return progress.requeue

    async def one_pass(context: Context) -> Requeue:
        results = PassResults(floor=1.0)
        for name in [name for name, due in recheck_at.items() if due <= clock()]:
            del recheck_at[name]

        prepared: list[KubeObject] = []

        # `collect` reports an error on one node, which does not stop the other nodes.
        async def prepare(node: KubeObject) -> None:
            with results.collect(node.name):
                current = await cordon_or_release(node, context)
                if current is not None:
                    prepared.append(current)  # the cache may not show this state yet

        async def step(node: KubeObject) -> None:
            with results.collect(node.name) as report:
                report(await drain(node, context))

        async with asyncio.TaskGroup() as visits:
            # Cordon all selected nodes first, so that no pod moves to one of them. A
            # node whose cordon fails or is slow can still receive pods. After a second,
            # a slow node continues while the next one starts.
            for node in nodes.lister.list():
                await asyncio.wait([visits.create_task(prepare(node))], timeout=1)
            for node in prepared:
                await asyncio.wait([visits.create_task(step(node))], timeout=1)
        for waiting in retries.snapshot():
            results.add(waiting.key, waiting.requeue)
        results.add("cadence", Requeue.after(2))
        return results.requeue  # the earliest requeue that was reported

    async with manager:
        maintenances = manager.factory.informer(resource, model=Maintenance)
        nodes = manager.factory.informer(NODES)
        manager.controller(maintenances, accept).on_quarantined(reject)
        singleton = manager.singleton(one_pass).watches(maintenances)
        drainer = Drainer(
            manager.factory, wake=lambda _node: singleton.add(), throttle=throttle
        )
        await manager.run()
