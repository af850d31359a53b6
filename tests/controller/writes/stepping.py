"""An operator whose reconciles a test runs one at a time, with a log of the requests that each one makes."""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any

from informer import Resource
from informer.controller import Context
from informer.testing import FakeApiServer, StatusError, faults, match
from tests.controller.operating import CONFIG_MAPS, operating

Act = Callable[[Context], Awaitable[Any]]
CONFLICT = faults.status_answer(409, "Conflict", "the object has been modified")
FORBIDDEN = faults.status_answer(403, "Forbidden", "no")
BROKEN = faults.status_answer(500, "InternalError", "broken")


class Stepper:
    """Runs a function inside the next reconcile of the Website `a`. All other reconciles do nothing.

    Attributes:
        requests: What the last function sent, in the notation of `describe`.
    """

    def __init__(self, server: FakeApiServer) -> None:
        self.server, self.requests, self._next = server, "", []

    async def reconcile(self, _: Any, context: Context) -> None:
        if self._next and context.key == "shop/a":
            act, result = self._next.pop()
            start = len(self.server.requests)
            try:
                result.set_result(await act(context))
            except Exception as error:
                result.set_exception(error)
            self.requests = describe(self.server.requests[start:])

    async def __call__(self, act: Act) -> Any:
        """Return or raise what the function does, once the caches have caught up."""
        await asyncio.sleep(0.5)
        result = asyncio.get_running_loop().create_future()
        self._next.append((act, result))
        self.controller.add("shop/a")
        await asyncio.wait([result], timeout=300)
        await asyncio.sleep(0.5)
        return result.result()

    async def sends(self, act: Act) -> str:
        """Return the requests that a function makes."""
        await self(act)
        return self.requests


@asynccontextmanager
async def stepping(server: FakeApiServer, setup: Any = lambda *_: None, **options: Any) -> AsyncIterator[Stepper]:
    step = Stepper(server)
    async with operating(server, step.reconcile, setup, **options) as (step.manager, step.controller):
        yield step


def describe(requests: list[Any]) -> str:
    """Name each request, as in "apply! 409, peek". "!" marks a resourceVersion precondition, and "peek" is a dry run."""
    names = []
    for request in requests:
        if request.plural in {"", "events"} or request.verb == "watch":
            continue
        name = "apply" if "force" in request.query else request.verb
        name = "peek" if "dryRun" in request.query else name
        if _has_precondition(json.loads(request.body or b"{}")):
            name += "!"
        names.append(name if 200 <= (request.status or 0) < 300 else f"{name} {request.status}")
    return ", ".join(names)


def _has_precondition(body: Any) -> bool:
    if isinstance(body, list):
        return any(operation["path"] == "/metadata/resourceVersion" for operation in body)
    return "resourceVersion" in body.get("metadata", {})


def is_write(request: Any) -> bool:
    return request.method != "GET" and "dryRun" not in request.query and request.plural != "events"


def before_writes(server: FakeApiServer, action: Callable[[], object], times: int | None = 1, **where: Any) -> None:
    """Let another program act just before the server handles a write."""

    async def fault(_exchange: Any, proceed: Any) -> None:
        action()
        await proceed()

    server.faults.add(match(when=is_write, **where), fault, times=times)


def after_writes(server: FakeApiServer, action: Callable[[], object], times: int | None = None, **where: Any) -> None:
    """Let another program act just after the server has handled a write."""

    async def fault(_exchange: Any, proceed: Any) -> None:
        try:
            await proceed()
        finally:
            with suppress(StatusError):
                action()

    server.faults.add(match(when=is_write, **where), fault, times=times)


def touch(server: FakeApiServer, resource: Resource = CONFIG_MAPS, name: str = "c") -> None:
    """Change an object in a field that the operator does not write."""
    server.patch(resource, name, {"metadata": {"annotations": {"n": server.resource_version}}}, namespace="shop")


def warnings(caplog: Any) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
