"""Runs one reconcile with a model against the fake server, and returns what the server has afterwards."""

import asyncio
from typing import Any

from prometheus_client import CollectorRegistry

from informer import InformerOptions, Resource
from informer.controller import Manager
from tests.controller.operating import WEBSITES
from tests.models.reading import REQUIRED, make


async def run(server, model: type, act, other_models: dict[Resource, type] | None = None) -> dict[str, Any]:
    """Await `act(instance, context)` once for the Website `shop/a`, and return the stored object.

    `other_models` has the model of each further informer that the Manager should have.
    """
    done = asyncio.get_running_loop().create_future()

    async def reconcile(site, context):
        if context.object.name == "a" and not done.done():
            try:
                done.set_result(await act(site, context))
            except Exception as error:
                done.set_exception(error)

    options = InformerOptions(registry=CollectorRegistry())
    settings = {"leader_election": False, "port": None, "handle_signals": False, "options": options}
    async with server.api_client() as api, Manager("websites", api=api, **settings) as manager:
        for resource, other_model in (other_models or {}).items():
            manager.factory.informer(resource, model=other_model)
        await manager.factory.wait_for_sync(timeout=60)
        manager.controller(manager.factory.informer(WEBSITES, model=model), reconcile)
        running = asyncio.create_task(manager.run())
        try:
            await asyncio.wait_for(done, 60)
        finally:
            await manager.stop()
            await running
    return server.get(WEBSITES, "a", namespace="shop")


async def reconciled(server, model: type, spec: Any, act, status: Any = None) -> dict[str, Any]:
    """Create that Website with this spec and status, and then `run` the function for it."""
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": spec})
    if status is not None:
        server.patch(WEBSITES, "a", {"status": status}, namespace="shop")
    return await run(server, model, act)


async def reconciled_status(server, model: type, status: Any, act) -> dict[str, Any]:
    """Like `reconciled`, for a Website that has only a status."""
    return await reconciled(server, model, {}, act, status)


async def written_back(server, cls: type, stored: Any, change, call: str = "patch_status") -> Any:
    """Let `change` modify an instance in place, write it as the status or apply it as the spec, and return the result."""
    part = "spec" if call == "apply" else "status"

    async def act(site, context):
        change(getattr(site, part))
        if call == "apply":
            await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": site.spec}, adopt=True)
        else:
            await context.patch_status(site.status)

    play = reconciled if call == "apply" else reconciled_status
    return (await play(server, make("attrs", **{part: (cls, REQUIRED)}), stored, act))[part]


def written_spec(spec: Any):
    """Return an `act` that patches the spec with this value."""
    return lambda _, context: context.patch({"spec": spec})


def written_status(status: Any):
    """Return an `act` that patches the status with this value."""
    return lambda _, context: context.patch_status(status)
