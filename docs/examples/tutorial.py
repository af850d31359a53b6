"""An operator that keeps a ConfigMap for each Website; docs/tutorial.md builds it step by step."""

import asyncio
import logging
from datetime import timedelta

import attrs

from informer import Metadata, QuarantinedObject, Resource
from informer.controller import Condition, Context, Manager

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")


@attrs.frozen
class Spec:
    domain: str
    refresh: timedelta = timedelta(minutes=10)


@attrs.frozen
class Website:
    metadata: Metadata
    spec: Spec


async def reconcile(website: Website, context: Context) -> None:
    config = f"server_name {website.spec.domain}; refresh {website.spec.refresh.total_seconds():.0f};"
    body = {"metadata": {"name": f"{website.metadata.name}-site"}, "data": {"site.conf": config}}
    await context.apply(CONFIG_MAPS, body, adopt=False)
    await context.patch_status({"domain": website.spec.domain}, Condition("Ready", True, "Published"))


async def close(_website: Website | QuarantinedObject, context: Context) -> None:
    context.event("Closed", f"{context.key} is closed, and its domain is free")


async def run(manager: Manager) -> None:
    async with manager:
        websites = manager.factory.informer(WEBSITES, model=Website)
        config_maps = manager.factory.informer(CONFIG_MAPS)
        manager.controller(websites, reconcile).owns(config_maps).finalizer("example.test/domain", close)
        await manager.run()


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s")
    asyncio.run(run(Manager("websites", leader_election=True)))
