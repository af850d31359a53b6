from typing import Any

from informer.controller import Context
from informer.resources import NODES

CORDONED = "example.test/cordoned"


def without_cordon(node: dict[str, Any]) -> dict[str, Any]:
    labels = node["metadata"].get("labels", {})
    if CORDONED in labels:
        del labels[CORDONED]
        node.get("spec", {}).pop("unschedulable", None)
    return node


async def release_node(context: Context, name: str) -> None:
    await context.edit(NODES, name, without_cordon)
