from eviction import Drainer
from informer import KubeObject
from informer.controller import Context, Manager, Requeue
from informer.resources import NODES

DRAIN = "example.test/drain"


async def operate(manager: Manager) -> None:
    async def reconcile(node: KubeObject, context: Context) -> Requeue:
        context.check_leader()  # the Drainer does not check this itself
        progress = await drainer.step(node.name)
        await context.patch({"metadata": {"annotations": {DRAIN: progress.message}}})
        return progress.requeue

    async with manager:
        nodes = manager.factory.informer(NODES, label_selector=DRAIN)
        controller = manager.controller(nodes, reconcile)
        # Create one Drainer for each cluster.
        drainer = Drainer(manager.factory, wake=controller.add)
        await manager.run()
