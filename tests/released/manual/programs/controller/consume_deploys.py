import asyncio

from informer.controller import Controller, Manager


def consume_deploys(
    manager: Manager, websites: Controller, deployed: asyncio.Queue[str]
) -> None:
    async def consume() -> None:
        while True:
            websites.add(await deployed.get())

    manager.task(consume)
