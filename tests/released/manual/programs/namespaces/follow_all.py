import asyncio

from informer import InformerFactory, InformerOptions, connect
from informer.resources import NODES


async def follow(context: str) -> None:
    options = InformerOptions(name=context)
    async with (
        connect(context=context) as api,
        InformerFactory(api, options=options) as factory,
    ):
        nodes = factory.informer(NODES)
        nodes.add_handler(on_add=lambda node: print(f"{context} has {node.name}"))
        await factory.stopped()


async def follow_all(contexts: list[str]) -> None:
    async with asyncio.TaskGroup() as group:
        for context in contexts:
            group.create_task(follow(context))
