"""An operator that drains a node when it is annotated.

It reports progress in a node condition and in metrics. The deadline is computed from
the annotation, so it survives a restart of the operator.

    kubectl annotate node node-1 example.test/drain-since=$(date -u +%FT%TZ)
    kubectl wait node node-1 --for=condition=Drained --timeout=1h

To use the node again, remove the annotation and then uncordon the node. Besides the
RBAC permissions of a drain, the operator needs `patch` on `nodes/status`.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import datetime

from prometheus_client import REGISTRY, CollectorRegistry, Counter

from eviction import Deadline, Drainer, EvictionMetrics, EvictionThrottle, Requeue
from informer import KubeObject
from informer.controller import Condition, Context, Manager
from informer.resources import NODES

SINCE = "example.test/drain-since"
TIMEOUT = 3600  # seconds


def request_and_cordon(node: KubeObject) -> object:
    """Return the parts of a node whose change starts a reconcile."""
    is_cordoned = node.get("spec", {}).get("unschedulable")
    return node.metadata.annotations.get(SINCE), is_cordoned


async def run(manager: Manager, registry: CollectorRegistry = REGISTRY) -> None:
    """Drain the annotated nodes until SIGTERM."""
    description = "Drains that their deadline ended."
    timed_out = Counter("drains_timed_out", description, registry=registry)
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    metrics = EvictionMetrics(registry, throttle=throttle)

    async def reconcile(node: KubeObject, context: Context) -> Requeue:
        conditions = node.get("status", {}).get("conditions", ())
        before = next((one for one in conditions if one["type"] == "Drained"), None)
        since = node.metadata.annotations.get(SINCE)
        if since is None:
            drainer.forget(node.name)
            if before:
                condition = Condition("Drained", False, "NotRequested")
                await context.patch_status({}, condition)
            return Requeue.DONE

        deadline = Deadline.since(datetime.fromisoformat(since), TIMEOUT)
        context.check_leader()
        progress = await drainer.step(node.name, deadline=deadline)
        reason = "Drained"
        if not progress.done:
            reason = "TimedOut" if deadline.expired else "Draining"
        condition = Condition("Drained", progress.done, reason, progress.message)
        await context.patch_status({}, condition)
        # Count a timeout once, when the condition changes, and not on every reconcile.
        if reason == "TimedOut" and (before is None or before["reason"] != reason):
            timed_out.inc()
        return progress.requeue

    async with manager:
        nodes = manager.factory.informer(NODES)
        # The Drainer adds the node to the work queue whenever its drain can continue.
        controller = manager.controller(nodes, reconcile, changed=request_and_cordon)
        drainer = Drainer(manager.factory, wake=controller.add, metrics=metrics)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(run(Manager("drainer", leader_election=True)))
