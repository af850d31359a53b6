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
async def draining_finalizer(api, key, deadline, guard=GUARD, resource=NODES, **options):
    """Run the operator for one object, and yield a list that grows with the result of each step.

    The object is a Node, or stands for a machine whose Node has the same name.
    """
    steps = []
    names = {"NODES": NODES, "RetryError": RetryError}
    exec(f"async def finish(progress, context):\n    {guard}\n    return progress.requeue", names)

    async def finalize(obj, context):
        progress = await drainer.step(obj.name, deadline=deadline())
        steps.append(progress)
        return await names["finish"](progress, context)

    async with managing(nullcontext(api)) as manager:
        objects = manager.factory.informer(resource, field_selector=f"metadata.name={key.rpartition('/')[2]}")
        controller = manager.controller(objects, Calls()).finalizer(FINALIZER, finalize)
        drainer = Drainer(manager.factory, wake=controller.add, strict=True, **options)
        await objects.wait_until(key, lambda obj: obj and FINALIZER in obj.metadata.finalizers, timeout=60)
        yield steps
