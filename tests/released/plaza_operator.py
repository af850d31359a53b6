"""An operator that passes only default arguments for adoption and deletion, as one written for 0.10.15 does."""

import asyncio
import uuid

from informer.controller import Condition, Manager
from informer.resources import DEPLOYMENTS
from tests.released.shop_operator import CONFIG_MAPS, SHOPS


def deployment(name):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    return {
        "metadata": {"name": name},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template},
    }


async def reconcile(shop, context):
    name, spec = shop.name, shop["spec"]
    await context.get_or_create(
        CONFIG_MAPS, {"metadata": {"name": f"{name}-identity"}, "data": {"id": str(uuid.uuid4())}}
    )
    await context.apply(CONFIG_MAPS, {"metadata": {"name": name}, "data": spec})
    await context.apply(CONFIG_MAPS, {"metadata": {"name": f"{name}-record"}, "data": spec}, owned=False)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "plan"}, "data": {name: spec["domain"]}}, shared=True)
    await context.apply(DEPLOYMENTS, deployment(name))
    await context.apply(DEPLOYMENTS, deployment(f"{name}-archive"), owned=False)
    await context.patch_status({}, Condition("Ready", True, "Published"))


async def clean_up(shop, context):
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "plan"}}, shared=True)
    await context.delete(DEPLOYMENTS, f"{shop.name}-archive")


async def operate(manager):
    async with manager:
        shops = manager.controller(manager.factory.informer(SHOPS), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS)).finalizer("released.test/plot", clean_up)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("plaza", leader_election=False, port=None)))
