import asyncio
from collections.abc import Callable, Coroutine

from informer import Added, KubeObject, Quarantined, Removed, SharedInformer
from informer.controller import Manager


def follow_each(
    manager: Manager,
    websites: SharedInformer[KubeObject],
    follow: Callable[[str], Coroutine[None, None, None]],
) -> None:
    async def supervise() -> None:
        loops: dict[str, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group, websites.changes() as changes:
            async for change in changes:
                match change:
                    case Added(object=site):
                        loops[site.key] = group.create_task(follow(site.key))
                    case Removed(object=site) | Quarantined(old=KubeObject() as site):
                        if loop := loops.pop(site.key, None):
                            loop.cancel()

    manager.task(supervise)
