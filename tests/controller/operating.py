"""A website operator on a fake server, for the tests of controllers."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from prometheus_client import CollectorRegistry

from informer import InformerOptions, KubeObject, Resource, Shard
from informer.controller import Context, Controller, Manager, TerminalError
from informer.testing import FakeApiServer, match

WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
EVENTS = Resource("", "v1", "events", kind="Event")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
SECRETS = Resource("", "v1", "secrets", kind="Secret")
NODES = Resource("", "v1", "nodes", kind="Node", namespaced=False)
Act = Callable[[KubeObject, Context], Awaitable[Any]]


def website(name: str = "a", **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": {"domain": f"{name}.test"} | spec}


def writes(server: FakeApiServer) -> list[str]:
    """Method and path of everything that was sent to change something, without Events and Leases."""
    return [
        f"{one.method} {one.path.rpartition('/namespaces/')[2]}"
        for one in server.requests
        if one.method != "GET" and "/events" not in one.path and "/leases" not in one.path
    ]


@asynccontextmanager
async def operating(
    server: FakeApiServer,
    reconcile: Callable[[KubeObject, Context], Any],
    setup: Callable[[Manager, Controller], object] = lambda _manager, _controller: None,
    *,
    checks: Any = (),
    shard: Shard | None = None,
    manager: dict[str, Any] | None = None,
    **options: Any,
) -> AsyncIterator[tuple[Manager, Controller]]:
    """Run a manager with one controller of websites until the body ends."""
    settings = {
        "leader_election": False,
        "port": None,
        "handle_signals": False,
        "options": InformerOptions(registry=CollectorRegistry()),
    } | (manager or {})
    async with server.api_client() as api, Manager("websites", api=api, **settings) as made:
        controller = made.controller(made.factory.informer(WEBSITES, checks=checks, shard=shard), reconcile, **options)
        setup(made, controller)
        running = asyncio.create_task(made.run())
        try:
            yield made, controller
        finally:
            await made.stop()
            await running


async def once(server: FakeApiServer, act: Act, setup: Any = lambda _manager, _controller: None) -> Any:
    """What a function does in the first run for the website `a`; what it raises is raised here."""
    results: list[Any] = []

    async def reconcile(obj: KubeObject, context: Context) -> None:
        if not results:
            try:
                results.append(await act(obj, context))
            except Exception as error:
                results.append(error)
                raise TerminalError(str(error)) from error

    async with operating(server, reconcile, setup):
        await asyncio.sleep(5)
    if isinstance(results[0], Exception):
        raise results[0]
    return results[0]


def config_map(name: str = "c", **metadata: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, **metadata}, "data": {"a": "b"}}


def owning(resource: Resource = CONFIG_MAPS, **options: Any) -> Callable[[Manager, Controller], object]:
    """A setup in which the controller owns the objects of an informer with these options."""
    return lambda manager, controller: controller.owns(manager.factory.informer(resource, **options))


CACHES = {
    "cached": owning(),
    "no cache": lambda _manager, _controller: None,
    "not selected": owning(label_selector="a=b"),
    "no managed fields": owning(managed_fields=False),
    "metadata only": owning(metadata_only=True),
}
"""Setups with all that an operator can know about ConfigMaps."""


def reference(owner: Any, **more: Any) -> dict[str, Any]:
    metadata = owner["metadata"]
    return {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
    } | more


def owners(obj: Any) -> list[str]:
    return [one["name"] for one in obj["metadata"].get("ownerReferences", ())]


def lag_watches(server: FakeApiServer, resource: Resource, seconds: float) -> None:
    """Delay each event of a resource's watches."""

    async def delay(data: bytes, send: Any) -> None:
        await asyncio.sleep(seconds)
        await send(data)

    async def fault(exchange: Any, proceed: Any) -> None:
        exchange._filters.append(delay)
        await proceed()

    server.faults.add(match("watch", resource), fault, times=None)
