from informer.controller import Context
from informer.resources import DEPLOYMENTS, NODES


async def make_room(context: Context) -> None:
    await context.patch_object(NODES, "node-1", {"spec": {"unschedulable": True}})

    scale = {"spec": {"replicas": 3}}
    await context.patch_object(
        DEPLOYMENTS, "web", scale, namespace="shop", subresource="scale"
    )
