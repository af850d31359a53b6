"""An operator that writes an object which a person has handed over, and whose finalizer creates an object."""

import asyncio

from informer.controller import Condition, Manager, Requeue
from tests.released.shop_operator import CONFIG_MAPS, SHOPS


async def reconcile(shop, context):
    sign = {"metadata": {"name": f"{shop.name}-sign"}, "data": shop["spec"]}
    await context.apply(CONFIG_MAPS, sign, owned=False)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "map"}, "data": {shop.name: "open"}}, shared=True)
    await context.patch_status({}, Condition("Ready", True, "Published"))


async def clean_up(shop, context):
    """Ask for a backup, and wait until someone annotates the Shop."""
    if "released.test/backed-up" not in shop.metadata.annotations:
        await context.get_or_create(CONFIG_MAPS, {"metadata": {"name": f"{shop.name}-backup"}, "data": shop["spec"]})
        return Requeue.after(10)
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "map"}}, shared=True)
    return Requeue.DONE


async def operate(manager):
    async with manager:
        shops = manager.controller(manager.factory.informer(SHOPS), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS)).finalizer("released.test/backup", clean_up)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("arcade", leader_election=False, port=None)))
