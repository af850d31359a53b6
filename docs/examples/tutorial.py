"""An operator that keeps a ConfigMap for each Website; docs/tutorial.md builds it step by step."""

import asyncio
import logging

from informer import KubeObject, QuarantinedObject, Resource, checks
from informer.controller import Condition, Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")


async def reconcile(website: KubeObject, context: Context) -> None:
    spec = website["spec"]
    config = f"server_name {spec['domain']}; refresh {spec.get('refresh', '10m')};"
    body = {"metadata": {"name": f"{website.name}-site"}, "data": {"site.conf": config}}
    await context.apply(CONFIG_MAPS, body, adopt=False)
    await context.patch_status({"domain": spec["domain"]}, Condition("Ready", True, "Published"))


async def close(website: KubeObject | QuarantinedObject, context: Context) -> None:
    context.event("Closed", f"{website.name} is closed, and its domain is free")


async def run(manager: Manager) -> None:
    async with manager:
        websites = manager.factory.informer(WEBSITES, checks=[checks.duration("spec.refresh")])
        config_maps = manager.factory.informer(CONFIG_MAPS)
        manager.controller(websites, reconcile).owns(config_maps).finalizer("example.test/domain", close)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")
    asyncio.run(run(Manager("websites", leader_election=True)))
