import eviction
import informer


async def drain_where_possible(nodes: list[str]) -> None:
    async with informer.connect() as api:
        preview = await eviction.drain(api, nodes, dry_run=True)
        print(preview)  # says why a node has not passed
        passed = [name for name, node in preview.nodes.items() if not node.failed]
        await eviction.drain(api, passed, timeout=600)
