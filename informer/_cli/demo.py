"""The `demo` command. It shows an invalid object, an outage and a blocked eviction on an in-process fake API server."""

import argparse
import asyncio
import logging
import shutil
import sys
import textwrap
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from attrs import define, field, frozen

from eviction import EvictionThrottle, PodRef, evict_node
from informer import InformerFactory, Metadata, Resource
from informer._cli import render
from informer._client.generated_package import client
from informer.checks._formats import parse_duration
from informer.testing import FakeApiServer
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions, budget

NODEPOOLS = Resource("example.com", "v1", "nodepools", kind="NodePool")
_SECONDS = 10.0  # The timeout of each step.
_NEXT = """\
In your program, with an attrs class whose spec has `node_drain_timeout: timedelta` (see docs/tutorial.md):
  pools = factory.informer(NODEPOOLS, model=NodePool)
If any controller in your cluster has stopped on such an object, this read-only command finds the object:
  kubectl logs deploy/NAME | kube-informer scan --error -"""


@frozen
class Spec:
    """The part of a NodePool's spec that the demo uses."""

    node_drain_timeout: timedelta


@frozen
class NodePool:
    """The demo's model."""

    metadata: Metadata
    spec: Spec


async def run(options: argparse.Namespace) -> int:
    """Run all scenes. Return 0 if every step had the outcome that the demo describes, and otherwise 1."""
    screen = Screen(options.pace, render.Style.of(sys.stdout), shutil.get_terminal_size((120, 24)).columns)
    log = logging.getLogger("informer")
    log.addHandler(screen)
    try:
        async with FakeApiServer([NODEPOOLS, PODS, BUDGETS]) as server, server.api_client() as api:
            for number in range(60):
                server.create(NODEPOOLS, _pool(f"pool-{number:02}", "1" if number == 30 else "10m"))
            screen.write('An API server holds 60 NodePools. One has nodeDrainTimeout: "1", a duration without a unit.')
            await _typed_client(api, screen)
            await _informer(server, api, screen)
            await _eviction(server, api, screen)
    finally:
        log.removeHandler(screen)
    screen.write(f"\n{_NEXT}" if not screen.failed else "\nA step of the demo failed: please report it.")
    return 1 if screen.failed else 0


def _pool(name: str, timeout: str) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": {"nodeDrainTimeout": timeout}}


async def _typed_client(api: client.ApiClient, screen: Screen) -> None:

    await screen.scene("A typed client decodes the whole list, or nothing")
    listed = await client.CustomObjectsApi(api).list_cluster_custom_object(
        NODEPOOLS.group, NODEPOOLS.version, "nodepools"
    )
    try:
        timeouts = [parse_duration(pool["spec"]["nodeDrainTimeout"]) for pool in listed["items"]]
    except ValueError as error:
        screen.write(f"  ValueError: {error}", "bad")
        screen.write("  The program gets no NodePools, and the error does not name the invalid one.", "bad")
    else:
        screen.fact(f"{len(timeouts)} drain timeouts should not have been readable", happened=False)


async def _informer(server: FakeApiServer, api: client.ApiClient, screen: Screen) -> None:
    deleted: list[str] = []
    async with InformerFactory(api) as factory:
        await screen.scene("kube-informer decodes each object separately")
        pools = factory.informer(NODEPOOLS, model=NodePool)
        pools.add_handler(on_delete=lambda pool: deleted.append(pool.metadata.name))
        await factory.wait_for_sync(timeout=_SECONDS)
        screen.fact(
            "59 NodePools are in the cache, and the log says what is wrong with the other one", len(pools.lister) == 59
        )

        await screen.scene("The field is corrected")
        began = time.perf_counter()
        server.patch(NODEPOOLS, "pool-30", {"spec": {"nodeDrainTimeout": "10m"}}, namespace="shop")
        happened = await screen.happens(lambda: len(pools.lister) == 60)
        milliseconds = (time.perf_counter() - began) * 1000
        verbs = [request.verb for request in server.requests if request.plural == NODEPOOLS.plural]
        requests = f"{verbs.count('list') - 1} LIST and {verbs.count('watch')} WATCH"
        screen.fact(
            f"{milliseconds:.0f} ms later all 60 are in the cache, without a restart ({requests} in total)", happened
        )

        await screen.scene("The API server crashes, and a NodePool is deleted before the informer can reconnect")
        await server.stop()
        server.delete(NODEPOOLS, "pool-07", namespace="shop")
        await screen.happens(lambda: pools.health.state != "live")
        screen.fact("the cache keeps serving reads", len(pools.lister) == 60)
        await server.start()
        happened = await screen.happens(lambda: deleted == ["pool-07"])
        screen.fact("the server is back, and the handler is told that pool-07 was deleted", happened)


async def _eviction(server: FakeApiServer, api: client.ApiClient, screen: Screen) -> None:

    await screen.scene("A PodDisruptionBudget keeps a node from being drained, and a controller tries 100 times")
    FakeEvictions(server)
    pod = server.create(PODS, {"metadata": {"name": "db-0", "namespace": "shop", "labels": {"app": "db"}}})
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0, namespace="shop"))
    throttle = EvictionThrottle(interval=30)
    for _ in range(100):
        result = await evict_node(api, "node-1", [PodRef.of(pod)], throttle=throttle)
    asked = sum(request.path.endswith("/eviction") for request in server.requests)
    screen.fact(
        f"the API server got {render.count(asked, 'eviction request')}; the other attempts were throttled and told why",
        asked == 1 and result.denied is not None,
    )


@define(eq=False)
class Screen(logging.Handler):
    """Prints the demo's scenes and their outcomes. As a log handler, it also prints the library's warnings.

    Attributes:
        pace: How many seconds to pause after the title of a scene.
        failed: Whether a step did not have its expected outcome.
    """

    pace: float
    _style: render.Style
    _width: int
    failed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        super().__init__(logging.WARNING)

    def write(self, text: str, role: str = "") -> None:
        """Print a line."""
        print(self._style(role, text) if role else text, flush=True)

    async def scene(self, title: str) -> None:
        """Print the title of the next scene, and pause so that it can be read."""
        self.write("")
        self.write(f"{title}:", "head")
        await asyncio.sleep(self.pace)

    async def happens(self, condition: Callable[[], bool]) -> bool:
        """Poll until the condition is true or the timeout expires, and return whether it is true."""
        end = time.monotonic() + _SECONDS
        while not condition() and time.monotonic() < end:  # noqa: ASYNC110 - the conditions lie in many places
            await asyncio.sleep(0.001)
        return condition()

    def fact(self, text: str, happened: bool) -> None:
        """Print the expected outcome of a step, marked as ok or as failed."""
        self.failed |= not happened
        self.write(f"  ok: {text}" if happened else f"  FAILED: {text}", "good" if happened else "bad")

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record. The text is wrapped, but its fix command stays on one line so that it can be copied."""
        text, fix, command = record.getMessage().partition("To fix it")
        for line in textwrap.wrap(f"{record.levelname} {text}", self._width - 4):
            self.write(f"    {line}", "dim")
        if fix:
            self.write(f"    {fix}{command}", "dim")
