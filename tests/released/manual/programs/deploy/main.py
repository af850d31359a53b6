import asyncio
import logging

from informer import KubeObject
from informer.controller import Manager
from informer.resources import PODS


def added(pod: KubeObject) -> None:
    logging.info("new: %s", pod.key)


async def main() -> None:
    logging.basicConfig(
        level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s"
    )
    async with Manager("my-operator", leader_election=False) as manager:
        manager.factory.informer(PODS).add_handler(on_add=added)
        await manager.run()


if __name__ == "__main__":
    asyncio.run(main())
