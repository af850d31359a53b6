"""Sources that wrap the client: a program's own, and that of an optional kind."""

import asyncio
import json
from collections.abc import AsyncIterator
from typing import Any

import pytest
from attrs import asdict, evolve

from informer import ApiListerWatcher, InformerFactory, InformerOptions, ListOptions, Page, WatchOptions, scan
from informer.testing import End, FakeApiServer, faults, match
from tests.client.test_selection import event, widget
from tests.support import WIDGETS


class OnlyZ:
    """Lists the object `z` alone, in pages of one, and passes on a copy of the options of a watch."""

    def __init__(self, source: Any) -> None:
        self.source, self.resource = source, source.resource

    async def list(self, options: ListOptions) -> Page[Any]:
        page = await self.source.list(evolve(options, limit=1))
        return evolve(page, items=[item for item in page.items if item.key == "shop/z"])

    def watch(self, options: WatchOptions) -> Any:
        return self.source.watch(WatchOptions(**json.loads(json.dumps(asdict(options)))))


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS]) as server:
        yield server


@pytest.mark.long
async def test_pages_emptied_by_a_filter_do_not_fail_the_list(server: FakeApiServer) -> None:
    """When a wrapper around the ListerWatcher filters every object out of 101 consecutive pages, the informer and
    `scan` should finish the list, instead of concluding that the server sends empty pages forever.
    """
    for name in [*range(101), "z"]:
        server.create(WIDGETS, {"metadata": {"name": f"{name}", "namespace": "shop"}})
    async with server.api_client() as api, InformerFactory(api, wrap=OnlyZ) as factory:
        informer = factory.informer(WIDGETS)
        await informer.wait_for_sync(timeout=0.5)
        assert ([*informer.lister], informer.health.last_error) == (["shop/z"], None)
        assert (await scan(OnlyZ(ApiListerWatcher(api, WIDGETS)))).checked == 1


async def test_repeated_pages_are_detected_behind_a_filter(server: FakeApiServer) -> None:
    """When the server sends the same object on every page, each with a new continue token, the informer should fail the
    LIST, even if a wrapper around the ListerWatcher filters that object out.
    """
    for token in range(110):
        body = {"metadata": {"resourceVersion": "5", "continue": f"t{token}"}, "items": [widget()]}
        server.faults.add(match("list"), faults.Answer(200, body))
    async with server.api_client() as api, InformerFactory(api, wrap=OnlyZ) as factory:
        informer = factory.informer(WIDGETS)
        await asyncio.sleep(0.5)
        assert "repeats itself" in str(informer.health.last_error)


async def test_watch_stays_open_when_a_wrapper_copies_its_options(server: FakeApiServer) -> None:
    """When a watch keeps receiving data, the informer should not close it as idle, even if a user's ListerWatcher
    wrapper opened the watch with a copy of the informer's `WatchOptions`.
    """
    server.faults.add(match("watch"), faults.Script(*[faults.Wait(5), event("ADDED", widget())] * 6, End.STALL))
    options = InformerOptions(initial_list="auto")
    async with server.api_client() as api, InformerFactory(api, wrap=OnlyZ, options=options) as factory:
        factory.informer(WIDGETS, namespace="other")
        await asyncio.sleep(30)
        assert len(server.requests) == 1


@pytest.mark.parametrize("optional", [False, True])
@pytest.mark.parametrize("end", [End.RESET, End.STALL])
async def test_failed_list_reaches_no_handler(server: FakeApiServer, end: End, *, optional: bool) -> None:
    """When a LIST response breaks off halfway, handlers should receive none of its objects, even though some were
    already decoded.
    """
    server.create(WIDGETS, {"metadata": {"name": "z"}})
    half = json.dumps({"items": [widget(f"w{number}") for number in range(20)]}, separators=(",", ":")).encode()[:-50]
    server.faults.add(match("list"), faults.Script(half, faults.Wait(1), end))
    decoded, added = list[str](), list[str]()

    def decode(obj: Any) -> str:
        decoded.append(obj.name)
        return decoded[-1]

    async with server.api_client() as api, InformerFactory(api) as factory:
        factory.informer(WIDGETS, decode=decode, optional=optional).add_handler(on_add=added.append)
        await asyncio.sleep(130)
    assert (decoded[0], added) == ("w0", ["z"])
