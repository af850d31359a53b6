import asyncio

from informer import InformerFactory, connect
from informer.resources import NODES, PODS


async def main() -> None:
    async with connect() as api, InformerFactory(api) as factory:
        pods = factory.informer(PODS, namespace="shop", label_selector="app=web")
        nodes = factory.informer(NODES)
        await factory.wait_for_sync(timeout=60)
        print(len(pods.lister), len(nodes.lister))


if __name__ == "__main__":
    asyncio.run(main())
