"""Helpers that run a drain on the simulated cluster, and tell when it sent which request."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from eviction import Deadline, Drainer, DrainError, drain
from informer import InformerFactory

from .simulation import PODS, Simulation


def evicted_at(server: Simulation, pod: str) -> float | None:
    return next((round(at, 2) for at, _, name in server.evicted if name == pod), None)


def times_of(server: Simulation, which: Any) -> list[float]:
    """Return when the matching requests were sent, in seconds since the server started."""
    began = asyncio.get_running_loop().time() - server.elapsed
    return [round(request.time - began, 2) for request in server.requests if which(request)]


def in_seconds(seconds: float) -> Deadline:
    clock = asyncio.get_running_loop().time
    return Deadline(seconds, clock(), clock)


def damage(server: Simulation, pod: str) -> None:
    """Make a pod impossible to decode."""
    server.store(server.get(PODS, pod), lambda raw: raw.replace(b'"Running"', b"7"))


@asynccontextmanager
async def drainer_of(api: Any, woken: list[str] | None = None, **options: Any) -> AsyncIterator[Drainer]:
    async with InformerFactory(api) as factory:
        yield Drainer(factory, wake=(woken if woken is not None else []).append, **options)


async def drain_for(seconds: float, api: Any, nodes: Any, **options: Any) -> None:
    """Run a drain that is not expected to finish, and cancel it."""
    with suppress(TimeoutError, DrainError):
        await asyncio.wait_for(drain(api, nodes, **options), seconds)
