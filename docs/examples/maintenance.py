"""An operator that looks at the whole cluster every two seconds, and drains the nodes that a Maintenance selects.

A Maintenance has `spec: {nodeSelector: {pool: blue}, drainTimeout: 10m}`. Each node says how far it is in an annotation, and is
given back when its Maintenance is deleted. The operator needs `list` and `watch` on maintenances, nodes and pods, `patch` on
nodes, and `create` on `pods/eviction`.
"""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime, timedelta

from attrs import field, frozen, validators

from eviction import Deadline, EvictionThrottle, PassResults, evict_node, pods_to_evict
from informer import KubeObject, Resource
from informer.controller import Context, Manager, Requeue

MAINTENANCES = Resource("example.test", "v1", "maintenances", kind="Maintenance")
NODES, PODS = Resource("", "v1", "nodes", namespaced=False), Resource("", "v1", "pods")
SINCE, STATE = "example.test/maintenance-since", "example.test/maintenance"


@frozen
class Spec:
    """An empty selector would drain every node, so it makes the object unreadable."""

    node_selector: dict[str, str] = field(validator=validators.min_len(1))
    drain_timeout: timedelta = field(validator=validators.gt(timedelta(0)))


@frozen
class Maintenance:
    """A request to drain some nodes."""

    spec: Spec


async def run(manager: Manager, resource: Resource = MAINTENANCES) -> None:
    """Make passes until SIGTERM."""
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)  # outlives the passes

    async def drain(node: KubeObject, limit: timedelta, context: Context) -> Requeue | None:
        since = node.metadata.annotations.get(SINCE) or datetime.now(UTC).isoformat()  # stored, so a restart keeps it
        deadline = Deadline.since(datetime.fromisoformat(since), limit)
        pods = pods_to_evict(by_node[node.name])
        state = "drained" if not pods else "timed out" if deadline.expired else "draining"
        patch = {"metadata": {"annotations": {SINCE: since, STATE: state}}, "spec": {"unschedulable": True}}
        await context.patch_object(NODES, node.name, patch)  # not sent if it holds
        if state != "draining":
            return None
        context.check_leader()
        return (await evict_node(manager.api, node.name, pods, throttle=throttle, deadline=deadline)).requeue

    async def one_pass(context: Context) -> Requeue:
        results, mark, selected = PassResults(floor=1.0), throttle.mark(), set()
        specs, complete = [one.spec for one in maintenances.lister.list()], maintenances.lister.complete
        for node in nodes.lister.list():
            with results.collect(node.name) as report:  # one node's error does not stop the others
                labels = node.metadata.labels.items()
                if timeouts := [spec.drain_timeout for spec in specs if spec.node_selector.items() <= labels]:
                    selected.add(node.name)
                    report(await drain(node, min(timeouts), context))
                elif SINCE in node.metadata.annotations and complete:  # an unreadable one may still select it
                    patch = {"metadata": {"annotations": {SINCE: None, STATE: None}}, "spec": {"unschedulable": None}}
                    await context.patch_object(NODES, node.name, patch)
        for name, error in results.errors.items():
            logging.getLogger("maintenance").warning("%s: %s", name, error)
        throttle.prune(selected, mark=mark)
        results.add("cadence", Requeue.after(2))
        return results.requeue  # the earliest of all

    async with manager:
        maintenances, nodes = manager.factory.informer(resource, model=Maintenance), manager.factory.informer(NODES)
        by_node = manager.factory.informer(PODS).add_index("node", lambda pod: [pod["spec"].get("nodeName", "")])
        manager.singleton(one_pass).watches(maintenances)
        await manager.run()
