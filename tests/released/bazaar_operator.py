"""An operator with running pods and two controllers, which every release since 0.10.15 can run unchanged."""

import asyncio
import uuid

from informer.controller import Manager
from informer.resources import DEPLOYMENTS, STATEFUL_SETS
from tests.released.shop_operator import CONFIG_MAPS, SHOPS


def workload(name, shop, **spec):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": shop["spec"]["pod"]}
    return {
        "metadata": {"name": name, "labels": {"season": shop["spec"]["season"]}},
        "spec": {"selector": {"matchLabels": labels}, "template": template, **spec},
    }


async def reconcile(shop, context):
    name, data = shop.name, {shop.name: shop["spec"]["season"]}
    identity = {"metadata": {"name": f"{name}-identity"}, "data": {"id": str(uuid.uuid4())}}
    await context.get_or_create(CONFIG_MAPS, identity)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": name}, "data": data})
    await context.apply(CONFIG_MAPS, {"metadata": {"name": f"{name}-record"}, "data": data}, owned=False)
    for shared in ("stalls", "notices"):  # a user has created the second one
        await context.apply(CONFIG_MAPS, {"metadata": {"name": shared}, "data": data}, shared=True)

    await context.apply(STATEFUL_SETS, workload(f"{name}-till", shop, replicas=2))
    await context.apply(DEPLOYMENTS, workload(f"{name}-archive", shop, replicas=2), owned=False)
    await context.apply(DEPLOYMENTS, workload(name, shop))
    await context.apply(DEPLOYMENTS, {"metadata": {"name": name}, "spec": {"replicas": 2}}, shared=True)
    await context.patch_status({"season": shop["spec"]["season"]})


async def inspect(deployment, context):
    labels = {"inspected": deployment.metadata.labels["season"]}
    await context.apply(DEPLOYMENTS, {"metadata": {"name": deployment.name, "labels": labels}}, shared=True)


async def clean_up(shop, context):
    for shared in ("stalls", "notices"):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": shared}}, shared=True)
    await context.delete(CONFIG_MAPS, f"{shop.name}-record")
    await context.delete(DEPLOYMENTS, f"{shop.name}-archive")


async def operate(manager):
    async with manager:
        deployments = manager.factory.informer(DEPLOYMENTS, label_selector="season")
        shops = manager.controller(manager.factory.informer(SHOPS), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS), deployments).finalizer("released.test/stall", clean_up)
        manager.controller(deployments, inspect)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("bazaar", leader_election=False, port=None)))
