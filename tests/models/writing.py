"""Runs one reconcile with a model against the fake server, and returns what the server has afterwards."""

from __future__ import annotations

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
    if status:
        server.patch(WEBSITES, "a", {"status": status}, namespace="shop")
    return await run(server, model, act)


async def written_back(server, spec_class: type, spec: Any, change, call: str = "patch") -> Any:
    """Let `change` modify the instance of a spec in place, write it with `patch` or `apply`, and return the stored spec."""

    async def act(site, context):
        change(site.spec)
        if call == "apply":
            await context.apply(WEBSITES, {"metadata": {"name": "a"}, "spec": site.spec}, adopt=True)
        else:
            await context.patch({"spec": site.spec})

    return (await reconciled(server, make("attrs", spec=(spec_class, REQUIRED)), spec, act))["spec"]


def written_spec(spec: Any):
    """Return an `act` that patches the spec with this value."""
    return lambda _, context: context.patch({"spec": spec})
