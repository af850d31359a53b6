"""The operator of the benchmark.

Its arguments are the numbers of Websites, the scene, and optionally `lazy_api` or `32_workers`.
"""

import asyncio
import os
import sys

from children import SCENES

from informer import Resource
from informer.controller import Condition, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
NAMESPACE = os.environ["WEBSITES_NAMESPACE"]
MILESTONES = {int(count) for count in sys.argv[1].split(",")}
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
        if len(handled) in MILESTONES:
            print(flush=True)


async def clean_up(_website, _context):
    pass


async def main():
    options = {"lazy_api": True} if "lazy_api" in sys.argv[3:] else {}
    workers = {"workers": 32} if "32_workers" in sys.argv[3:] else {}
    async with Manager("websites", leader_election=False, port=None, **options) as manager:
        websites, *owned = (
            manager.factory.informer(one, namespace=NAMESPACE) for one in (WEBSITES, *RESOURCES.values())
        )
        manager.controller(websites, reconcile, **workers).owns(*owned).finalizer("example.test/domain", clean_up)
        await manager.run()


asyncio.run(main())
