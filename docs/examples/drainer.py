"""An operator that drains nodes on request, with a condition, metrics and a deadline that survives a restart.

    kubectl annotate node node-1 example.test/drain-since=$(date -u +%FT%TZ)
    kubectl wait node node-1 --for=condition=Drained --timeout=1h

To use the node again, remove the annotation and uncordon it. Besides the rights of a drain, it needs `patch` on `nodes/status`.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import datetime

from prometheus_client import REGISTRY, CollectorRegistry, Counter

from eviction import Deadline, Drainer, EvictionMetrics, EvictionThrottle, Requeue
from informer import KubeObject, Resource
from informer.controller import Condition, Context, Manager

NODES = Resource("", "v1", "nodes", kind="Node", namespaced=False)
SINCE = "example.test/drain-since"
TIMEOUT = 3600


async def run(manager: Manager, registry: CollectorRegistry = REGISTRY) -> None:
    """Drain the annotated nodes, until SIGTERM."""
    timed_out = Counter("drains_timed_out", "Drains that their deadline ended.", registry=registry)
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))

    async def reconcile(node: KubeObject, context: Context) -> Requeue:
        conditions = node.get("status", {}).get("conditions", ())
        before = next((one for one in conditions if one["type"] == "Drained"), None)
        if (since := node.metadata.annotations.get(SINCE)) is None:
            drainer.forget(node.name)
            if before:
                await context.patch_status({}, Condition("Drained", False, "NotRequested"))
            return Requeue.DONE
        deadline = Deadline.since(datetime.fromisoformat(since), TIMEOUT)
        progress = await drainer.step(node.name, deadline=deadline)
        reason = "Drained" if progress.done else "TimedOut" if deadline.expired else "Draining"
        await context.patch_status({}, Condition("Drained", progress.done, reason, progress.message))
        if reason == "TimedOut" and (before is None or before["reason"] != reason):
            timed_out.inc()
        logging.getLogger("drainer").info("%s", progress.message)
        return progress.requeue

    async with manager:
        nodes = manager.factory.informer(NODES)
        controller = manager.controller(nodes, reconcile, changed=lambda node: node.metadata.annotations.get(SINCE))
        drainer = Drainer(manager.factory, wake=controller.add, metrics=metrics)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(run(Manager("drainer", leader_election=True)))
