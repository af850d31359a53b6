import logging

import eviction
import informer

logging.basicConfig(level=logging.INFO)  # shows which PDB blocks which pod


async def retire(nodes: list[str], timeout: float | None = 600) -> None:
    async with informer.connect() as api:
        print(await eviction.drain(api, nodes, timeout=timeout))
