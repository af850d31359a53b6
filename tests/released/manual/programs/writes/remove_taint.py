from informer import KubeObject
from informer.controller import Context
from informer.resources import NODES


async def remove_taint(node: KubeObject, context: Context, key: str) -> None:
    for index, taint in enumerate(node.get("spec", {}).get("taints", [])):
        if taint["key"] == key:
            path = f"/spec/taints/{index}"
            operations = [
                {"op": "test", "path": f"{path}/key", "value": key},
                {"op": "remove", "path": path},
            ]
            await context.json_patch(NODES, node.name, operations)
            return
