import asyncio

from informer import InformerFactory, KubeObject, Resource, SharedInformer, checks
from informer.resources import CONFIG_MAPS


async def guarded_informer(
    factory: InformerFactory, resource: Resource, namespace: str
) -> SharedInformer[KubeObject]:
    config_maps = factory.informer(
        CONFIG_MAPS, namespace=namespace, field_selector="metadata.name=known-bad"
    )

    def read_keys() -> set[str]:
        config_map = config_maps.lister.get(f"{namespace}/known-bad", None)
        data = {} if config_map is None else config_map.get("data", {})
        return set(data.get("keys", "").split())  # split() drops the line breaks

    # Read the keys first, so that a known-bad object is never served after a restart.
    await config_maps.wait_for_sync(timeout=60)
    known_bad = read_keys()
    informer = factory.informer(resource, checks=[checks.known_bad(known_bad)])

    def update(_change: object) -> asyncio.Task[None] | None:
        if not (changed := known_bad ^ read_keys()):
            return None
        known_bad.symmetric_difference_update(changed)
        # Do not await the list: if the keys exceed max_bad, it keeps failing until
        # this handler has seen the corrected ConfigMap.
        return asyncio.create_task(informer.relist())

    config_maps.add_handler(on_change=update)
    return informer
