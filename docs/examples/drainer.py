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

from eviction import BlockReason, Deadline, Drainer, NodeProgress, Requeue
from informer import KubeObject
from informer.controller import Condition, Context, Manager
from informer.resources import NODES

SINCE = "example.test/drain-since"
TIMEOUT = 3600  # seconds


def request_and_cordon(node: KubeObject) -> object:
    """Return the parts of a node whose change starts a reconcile."""
    is_cordoned = node.get("spec", {}).get("unschedulable")
    return node.metadata.annotations.get(SINCE), is_cordoned


def condition_reason(progress: NodeProgress) -> str:
    """Return the reason of the node's `Drained` condition."""
    if progress.done:
        return "Drained"
    if progress.timed_out:
        return "TimedOut"
    if progress.failed or BlockReason.BUDGET in progress.reasons.values():
        return "DrainBlocked"
    return "Draining"


async def run(manager: Manager) -> None:
    """Drain the annotated nodes until SIGTERM."""

    async def reconcile(node: KubeObject, context: Context) -> Requeue:
        conditions = node.get("status", {}).get("conditions", ())
        since = node.metadata.annotations.get(SINCE)
        if since is None:
            drainer.forget(node.name)
            if any(one["type"] == "Drained" for one in conditions):
                condition = Condition("Drained", False, "NotRequested")
                await context.patch_status({}, condition)
            return Requeue.DONE

        deadline = Deadline.since(datetime.fromisoformat(since), TIMEOUT)
        context.check_leader()
        progress = await drainer.step(node.name, deadline=deadline)
        reason = condition_reason(progress)
        condition = Condition("Drained", progress.done, reason, progress.message)
        await context.patch_status({}, condition)
        return progress.requeue

    async with manager:
        nodes = manager.factory.informer(NODES)
        # The Drainer adds the node to the work queue whenever its drain can continue.
        controller = manager.controller(nodes, reconcile, changed=request_and_cordon)
        drainer = Drainer(manager.factory, wake=controller.add)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    asyncio.run(run(Manager("drainer", leader_election=True)))
