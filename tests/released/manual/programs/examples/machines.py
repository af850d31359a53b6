"""A finalizer that drains a Machine's Node, which can be in another cluster.

Adapt `node_of` first if your CRD does not keep the Node's name in `spec.nodeName`. A
Machine without that field is assumed never to have joined its cluster, so it is
switched off undrained, with only a Warning Event and a log line.

The management cluster has one namespace of Machines for each workload cluster. A
deleted Machine is switched off and released once its Node is drained or does not exist.
A missing Node does not prove that its pods have stopped. A wrong name or kubeconfig
switches the machine off undrained, and can drain another Node. Do not reuse a Node's
name while its Machine exists, or the new Node is drained too.

There is no time limit. The Machine's Events say what blocks the drain, such as a pod
with an `emptyDir` volume, and other errors are logged. If the Node is unreachable or
its cluster is gone for good, switch the machine off yourself. Then remove
`spec.nodeName`. If the operator no longer manages that namespace, remove the finalizer.

Cordon all the Nodes first if you delete several Machines, or their pods can move to
each other's Nodes and be evicted again.

In a workload cluster, the operator needs the RBAC permissions for a drain, including
those for volumes. In the management cluster, it needs to `get`, `list`, `watch` and
`patch` Machines, to `create` and `patch` Events and, for leader election, to `create`,
`get` and `update` Leases.
"""

import logging
from collections.abc import Awaitable, Callable

from eviction import Drainer
from informer import InformerFactory, KubeObject, QuarantinedObject, Resource
from informer.controller import Context, Manager, Requeue

MACHINES = Resource("example.test", "v1", "machines", kind="Machine")
Machine = KubeObject | QuarantinedObject
SwitchOff = Callable[[str], Awaitable[None]]

log = logging.getLogger("machines")


def node_of(machine: Machine) -> str:
    """Return the name of a Machine's Node, or "" if no Node has joined."""
    name: str = machine.to_dict().get("spec", {}).get("nodeName", "")
    return name


def manage_machines(
    manager: Manager, namespace: str, workload: InformerFactory, switch_off: SwitchOff
) -> None:
    """Add the controller for the Machines of one workload cluster.

    `switch_off` receives a Machine's `namespace/name`, and must be idempotent.
    """

    async def reconcile(machine: KubeObject, context: Context) -> None:
        """Create the machine here."""

    async def drain(node: str, context: Context) -> Requeue:
        context.check_leader()
        # Pass no deadline, because the requeue would be DONE once it has expired.
        progress = await drainer.step(node)
        if not progress.done:
            context.event("NotDrained", progress.message, warning=progress.failed)
        return progress.requeue

    async def retire(machine: Machine, context: Context) -> Requeue:
        node = node_of(machine)
        # Only "" skips the drain. For any other invalid name, `step` raises.
        if node == "":
            context.event("NoNode", "names no Node to drain", warning=True)
            # Log it too, because a terminating namespace accepts no Events.
            log.warning("%s names no Node to drain", context.key)
            requeue = Requeue.DONE
        else:
            requeue = await drain(node, context)
        if requeue == Requeue.DONE:
            context.check_leader()
            await switch_off(context.key)
        return requeue

    def wake(node: str) -> None:
        for machine in by_node[node]:
            controller.add(machine.key)

    machines = manager.factory.informer(MACHINES, namespace=namespace)
    by_node = machines.add_index("node", lambda machine: [node_of(machine)])
    # With its own controller, a cluster that hangs occupies only its own workers.
    controller = manager.controller(machines, reconcile, name=f"machines-{namespace}")
    controller.finalizer("example.test/drain", retire)
    drainer = Drainer(workload, wake=wake, strict=True)
