"""An operator that drains the nodes that a Maintenance selects.

A Maintenance has `spec: {nodeSelector: {pool: blue}, drainTimeout: 10m}`. Every two
seconds, the operator makes one pass over the whole cluster and records each node's
progress in an annotation. When a Maintenance is deleted, the operator uncordons its
nodes, except those that someone else had already cordoned.

It needs the RBAC permissions `list` and `watch` on maintenances, nodes and pods,
`patch` on nodes, and `create` on `pods/eviction`.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime, timedelta

from attrs import field, frozen, validators

from eviction import Deadline, EvictionThrottle, PassResults, evict_node, pods_to_evict
from informer import KubeObject, Resource
from informer.controller import Context, Manager, Requeue
from informer.resources import NODES, PODS

MAINTENANCES = Resource("example.test", "v1", "maintenances", kind="Maintenance")
SINCE = "example.test/maintenance-since"
STATE = "example.test/maintenance"
KEEP_CORDON = "example.test/cordoned-before-maintenance"


@frozen
class Spec:
    """An empty selector would drain every node, so it makes the object invalid."""

    node_selector: dict[str, str] = field(validator=validators.min_len(1))
    drain_timeout: timedelta = field(validator=validators.gt(timedelta(0)))


@frozen
class Maintenance:
    """A request to drain some nodes."""

    spec: Spec


def cordoned_by_someone_else(node: KubeObject) -> bool:
    """Return whether the node has a cordon that this operator did not set."""
    if not node.get("spec", {}).get("unschedulable"):
        return False
    annotations = node.metadata.annotations
    return SINCE not in annotations or KEEP_CORDON in annotations


async def release(node: KubeObject, context: Context) -> None:
    """Remove the operator's annotations from a node, and lift its own cordon."""
    metadata = {"annotations": {SINCE: None, STATE: None, KEEP_CORDON: None}}
    keep = cordoned_by_someone_else(node)
    uncordon = {} if keep else {"spec": {"unschedulable": None}}
    await context.patch_object(NODES, node.name, {"metadata": metadata, **uncordon})


async def run(manager: Manager, resource: Resource = MAINTENANCES) -> None:
    """Run the operator until SIGTERM."""
    # The throttle remembers rejected evictions, so it must outlive the passes.
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)

    async def drain(node: KubeObject, limit: timedelta, context: Context) -> Requeue:
        # The start is stored on the node, so a restart does not move the deadline.
        since = node.metadata.annotations.get(SINCE) or datetime.now(UTC).isoformat()
        deadline = Deadline.since(datetime.fromisoformat(since), limit)
        pods = pods_to_evict(pods_by_node[node.name])
        state = "drained"
        if pods:
            state = "timed out" if deadline.expired else "draining"

        keep = "true" if cordoned_by_someone_else(node) else None
        metadata = {"annotations": {SINCE: since, STATE: state, KEEP_CORDON: keep}}
        patch = {"metadata": metadata, "spec": {"unschedulable": True}}
        await context.patch_object(NODES, node.name, patch)  # a no-op is not sent
        if state != "draining":
            return Requeue.DONE

        context.check_leader()
        result = await evict_node(
            manager.api,
            node.name,
            pods,
            throttle=throttle,
            deadline=deadline,
        )
        return result.requeue

    def timeouts_for(node: KubeObject) -> list[timedelta]:
        labels = node.metadata.labels.items()
        specs = [maintenance.spec for maintenance in maintenances.lister.list()]
        selecting = [spec for spec in specs if spec.node_selector.items() <= labels]
        return [spec.drain_timeout for spec in selecting]

    async def one_pass(context: Context) -> Requeue:
        results = PassResults(floor=1.0)
        mark = throttle.mark()
        selected = set()
        for node in nodes.lister.list():
            # An error on one node is collected, and does not stop the other nodes.
            with results.collect(node.name) as report:
                if timeouts := timeouts_for(node):
                    selected.add(node.name)
                    report(await drain(node, min(timeouts), context))
                elif not maintenances.lister.complete:
                    continue  # a quarantined Maintenance may still select the node
                elif SINCE in node.metadata.annotations:
                    await release(node, context)
        for name, error in results.errors.items():
            logging.getLogger("maintenance").warning("%s: %s", name, error)
        throttle.prune(selected, mark=mark)
        results.add("cadence", Requeue.after(2))
        return results.requeue  # the earliest requeue that was reported

    async with manager:
        maintenances = manager.factory.informer(resource, model=Maintenance)
        nodes = manager.factory.informer(NODES)
        pods_by_node = manager.factory.informer(PODS).add_index(
            "node",
            lambda pod: [pod["spec"].get("nodeName", "")],
        )
        manager.singleton(one_pass).watches(maintenances)
        await manager.run()
