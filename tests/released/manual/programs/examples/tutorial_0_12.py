"""The operator from docs/tutorial.md, which maintains a ConfigMap for each Website."""

import asyncio
import logging
from datetime import timedelta

import attrs

from informer import Metadata, QuarantinedObject, Resource
from informer.controller import Condition, Context, Manager
from informer.resources import CONFIG_MAPS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


@attrs.frozen
class Spec:
    domain: str
    refresh: timedelta = timedelta(minutes=10)


@attrs.frozen
class Website:
    metadata: Metadata
    spec: Spec


async def reconcile(website: Website, context: Context) -> None:
    domain = website.spec.domain
    seconds = website.spec.refresh.total_seconds()
    config_map = {
        "metadata": {"name": f"{website.metadata.name}-site"},
        "data": {"site.conf": f"server_name {domain}; refresh {seconds:.0f};"},
    }
    await context.apply(CONFIG_MAPS, config_map)
    ready = Condition("Ready", status=True, reason="Published")
    await context.patch_status({"domain": domain}, ready)


async def report(entry: QuarantinedObject, context: Context) -> None:
    invalid = Condition("Ready", False, "Invalid", entry.safe_summary)
    await context.patch_status({}, invalid)


async def close(_website: Website | QuarantinedObject, context: Context) -> None:
    context.event("Closed", f"{context.key} is closed, and its domain is free")


async def run(manager: Manager) -> None:
    async with manager:
        websites = manager.factory.informer(WEBSITES, model=Website)
        config_maps = manager.factory.informer(CONFIG_MAPS)
        controller = manager.controller(websites, reconcile)
        controller.owns(config_maps)
        controller.on_quarantined(report)
        controller.finalizer("example.test/domain", close)
        await manager.run()


if __name__ == "__main__":
    log_format = "%(levelname)s %(name)s: %(message)s"
    logging.basicConfig(level=logging.INFO, format=log_format)
    asyncio.run(run(Manager("websites", leader_election=True)))
