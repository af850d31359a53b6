"""An operator whose finalizer drains a Node, in the ways that docs/eviction.md describes."""

from contextlib import asynccontextmanager, nullcontext

from eviction import Drainer
from informer.controller import RetryError
from informer.resources import NODES
from tests.controller.managing import Calls, managing

FINALIZER = "example.test/drain"


@asynccontextmanager
async def draining_finalizer(api, key, deadline=lambda: None, retry_if="", resource=NODES, **options):
    """Run the operator for one object, and yield a list that grows with the result of each step.

    The object is a Node, or stands for a machine whose Node has the same name. `retry_if` names the attribute of the
    progress for which the finalizer raises `RetryError`.
    """
    steps = []

    async def finalize(obj, context):
        progress = await drainer.step(obj.name, deadline=deadline())
        steps.append(progress)
        if retry_if and getattr(progress, retry_if):
            raise RetryError(progress.message, delay=30)
        return progress.requeue

    async with managing(nullcontext(api)) as manager:
        objects = manager.factory.informer(resource, field_selector=f"metadata.name={key.rpartition('/')[2]}")
        controller = manager.controller(objects, Calls()).finalizer(FINALIZER, finalize)
        drainer = Drainer(manager.factory, wake=controller.add, strict=True, **options)
        await objects.wait_until(key, lambda obj: obj and FINALIZER in obj.metadata.finalizers, timeout=60)
        yield steps
