import asyncio

import attrs

from informer import Duration, Metadata, Resource
from informer.controller import Context, Manager
from informer.resources import CONFIG_MAPS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


@attrs.frozen
class Spec:
    domain: str
    refresh: Duration = Duration(minutes=10)


@attrs.frozen
class Website:
    metadata: Metadata
    spec: Spec


async def reconcile(website: Website, context: Context) -> None:
    config_map = {
        "metadata": {"name": website.metadata.name},
        "data": {"domain": website.spec.domain, "refresh": website.spec.refresh},
    }
    await context.apply(CONFIG_MAPS, config_map)  # server-side apply


async def operate() -> None:
    async with Manager("websites", leader_election=True) as manager:
        websites = manager.factory.informer(WEBSITES, model=Website)
        config_maps = manager.factory.informer(CONFIG_MAPS)
        manager.controller(websites, reconcile).owns(config_maps)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(operate())
