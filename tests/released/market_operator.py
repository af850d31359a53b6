"""An operator that stores shares of one object, an object that is created once, one of its own, and an exact status."""

import asyncio
import uuid

from informer.controller import Condition, Manager
from tests.released.shop_operator import CONFIG_MAPS, SHOPS

ROUTES = {"metadata": {"name": "routes"}}


async def reconcile(shop, context):
    spec = shop["spec"]
    generated = {"metadata": {"name": f"{shop.name}-identity"}, "data": {"id": str(uuid.uuid4())}}
    identity = await context.get_or_create(CONFIG_MAPS, generated)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": shop.name}, "data": spec}, adopt=False)
    await context.apply(CONFIG_MAPS, {**ROUTES, "data": {spec["domain"]: shop.name}}, shared=True, adopt=False)
    status = {"id": identity["data"]["id"], "published": spec}
    await context.patch_status(status, Condition("Ready", True, "Published"), replace=True)


async def clean_up(_shop, context):
    await context.apply(CONFIG_MAPS, ROUTES, shared=True)


async def operate(manager):
    async with manager:
        shops = manager.controller(manager.factory.informer(SHOPS, label_selector="market=open"), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS)).finalizer("released.test/route", clean_up, unselected=True)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("market", leader_election=False, port=None)))
