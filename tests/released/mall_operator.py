"""An operator with a model that stores objects without an owner, which get the annotation `kube-informer/applied-by`."""

import asyncio

import attrs

from informer import Duration, Metadata
from informer.controller import Condition, Manager
from tests.released.shop_operator import CONFIG_MAPS, SHOPS


@attrs.frozen
class Spec:
    domain: str
    refresh_period: Duration = attrs.field(default=Duration(minutes=10))


@attrs.frozen
class Shop:
    metadata: Metadata
    spec: Spec


async def reconcile(shop, context):
    name, spec = shop.metadata.name, shop.spec
    record = {"metadata": {"name": f"{name}-record"}, "data": {"domain": spec.domain, "refresh": spec.refresh_period}}
    await context.apply(CONFIG_MAPS, record, owned=False, adopt=False)
    entry = {"metadata": {"name": "directory"}, "data": {name: spec.domain}}
    await context.apply(CONFIG_MAPS, entry, shared=True, adopt=False)
    await context.patch_status({"served": spec}, Condition("Ready", True, "Published"))


async def clean_up(_shop, context):
    await context.apply(CONFIG_MAPS, {"metadata": {"name": "directory"}}, shared=True)


async def operate(manager):
    async with manager:
        shops = manager.controller(manager.factory.informer(SHOPS, model=Shop), reconcile)
        shops.owns(manager.factory.informer(CONFIG_MAPS))
        shops.finalizer("released.test/entry", clean_up, formerly=["released.test/old"])
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate(Manager("mall", leader_election=False, port=None)))
