"""The operator of the benchmark. Its arguments are the number of Websites and the scene."""

import asyncio
import sys

from children import SCENES

from informer import Resource
from informer.controller import Condition, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
children = SCENES[sys.argv[2]]
RESOURCES = {
    plural: Resource(*version.rpartition("/")[::2], plural, kind=kind) for version, kind, plural, _ in children("", "")
}
handled = set()


async def reconcile(website, context):
    domain = website["spec"]["domain"]
    for _, _, plural, body in children(website.name, domain):
        await context.apply(RESOURCES[plural], body)
    await context.patch_status({"domain": domain}, Condition("Ready", True, "Published"))
    if website.name not in handled:
        handled.add(website.name)
        if len(handled) == int(sys.argv[1]):
            print(flush=True)


async def clean_up(_website, _context):
    pass


async def main():
    async with Manager("websites", leader_election=False, port=None) as manager:
        websites, *owned = (
            manager.factory.informer(one, namespace="default") for one in (WEBSITES, *RESOURCES.values())
        )
        manager.controller(websites, reconcile).owns(*owned).finalizer("example.test/domain", clean_up)
        await manager.run()


asyncio.run(main())
