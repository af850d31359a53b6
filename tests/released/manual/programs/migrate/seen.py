from contextlib import AsyncExitStack
from typing import Any

import kopf

from informer import InformerFactory, connect
from informer.resources import PODS


@kopf.on.startup()
async def start(memo: Any, **_: Any) -> None:
    # After an error, the stack closes everything, and kopf retries in a minute.
    async with AsyncExitStack() as stack:
        factory = InformerFactory(await stack.enter_async_context(connect()))
        await factory.start()
        stack.push_async_callback(factory.stop)
        memo.by_node = factory.informer(PODS).add_index(
            "node", lambda pod: [pod["spec"].get("nodeName", "")]
        )
        await factory.wait_for_sync(timeout=60)
        memo.stack = stack.pop_all()


@kopf.on.cleanup()
async def end(memo: Any, **_: Any) -> None:
    await memo.stack.aclose()


@kopf.on.event("pods")
async def seen(name: str, memo: Any, **_: Any) -> None:
    print(name, "runs beside", [pod.name for pod in memo.by_node["node-1"]])
