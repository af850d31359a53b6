"""An operator that stores a Lease, managed fields, a finalizer, a status and an Event."""

import asyncio

from informer import Resource
from informer.controller import Condition, Manager

SHOPS = Resource("released.test", "v1", "shops", kind="Shop")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
EVENTS = Resource("", "v1", "events", kind="Event")


async def reconcile(shop, context):
    await context.apply(CONFIG_MAPS, {"metadata": {"name": shop.name}, "data": shop["spec"]})
    await context.patch_status({"domain": shop["spec"]["domain"]}, Condition("Ready", True, "Published"))
    context.event("Published", "the shop is open")


async def clean_up(shop, context):
    context.event("Closed", "the shop is closed")


async def operate(manager):
    async with manager:
        shops = manager.controller(manager.factory.informer(SHOPS), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS)).finalizer("released.test/domain", clean_up)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("shops", leader_election=True, port=None)))
