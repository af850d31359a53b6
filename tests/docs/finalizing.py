"""An operator whose finalizer drains a Node, with the guard that docs/eviction.md prescribes."""

import re
from contextlib import asynccontextmanager, nullcontext

from eviction import Drainer
from informer.controller import RetryError
from informer.resources import NODES
from tests.controller.managing import Calls, managing
from tests.docs.pages import prose

FINALIZER = "example.test/drain"
(GUARD,) = re.findall(r"`(if progress\..*?)`", prose("eviction"))


@asynccontextmanager
async def draining_finalizer(api, node, deadline, guard=GUARD, **options):
    """Run the operator for one node, and yield a list that grows with the result of each step."""
    steps = []

    async def finalize(obj, _context):
        progress = await drainer.step(obj.name, deadline=deadline())
        steps.append(progress)
        exec(guard, {"progress": progress, "RetryError": RetryError})
        return progress.requeue

    async with managing(nullcontext(api)) as manager:
        nodes = manager.factory.informer(NODES, field_selector=f"metadata.name={node}")
        controller = manager.controller(nodes, Calls()).finalizer(FINALIZER, finalize)
        drainer = Drainer(manager.factory, wake=controller.add, strict=True, **options)
        await nodes.wait_until(node, lambda obj: obj and FINALIZER in obj.metadata.finalizers, timeout=60)
        yield steps
