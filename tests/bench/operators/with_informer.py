"""It uses only what the first release had, so that the releases can be compared."""

import asyncio
import sys

from informer import Resource
from informer.controller import Condition, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
handled = set()


async def reconcile(website, context):
    domain = website["spec"]["domain"]
    await context.apply(CONFIG_MAPS, {"metadata": {"name": website.name}, "data": {"domain": domain}})
    await context.patch_status({"domain": domain}, Condition("Ready", True, "Published"))
    if website.name not in handled:
        handled.add(website.name)
        if len(handled) == int(sys.argv[1]):
            print(flush=True)


async def clean_up(_website, _context):
    pass


async def main():
    async with Manager("websites", leader_election=False, port=None) as manager:
        websites, config_maps = (manager.factory.informer(one, namespace="default") for one in (WEBSITES, CONFIG_MAPS))
        manager.controller(websites, reconcile).owns(config_maps).finalizer("example.test/domain", clean_up)
        await manager.run()


asyncio.run(main())
