"""The sharded operator that docs/informer.md describes."""

from informer import KubeObject, Resource, Shard
from informer.controller import Context, Manager
from informer.resources import CONFIG_MAPS

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")


async def reconcile(website: KubeObject, context: Context) -> None:
    config_map = {
        "metadata": {"name": website.name},
        "data": {"domain": website["spec"]["domain"]},
    }
    await context.apply(CONFIG_MAPS, config_map)


async def share() -> None:
    async with Manager("websites", leader_election=False) as manager:
        websites = manager.factory.informer(WEBSITES, shard=Shard.from_hostname(3))
        config_maps = manager.factory.informer(CONFIG_MAPS)
        manager.controller(websites, reconcile).owns(config_maps)
        await manager.run()
