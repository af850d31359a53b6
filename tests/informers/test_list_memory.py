"""List responses are streamed to bound memory, while wrappers of `list()` still get whole pages."""

import asyncio
import functools
import json
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from typing import Any

import pytest
from attrs import evolve
from kubernetes_asyncio.client import ApiClient, Configuration

from informer import ApiListerWatcher, InformerFactory, ListOptions, Page, checks
from informer.testing import FakeApiServer, faults, match
from tests.support import WIDGETS

OBJECTS, SIZE = 120, 250_000
BUFFERS = 8 << 20  # half of it is aiohttp's


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """One large answer, which this side never holds either; a silent watch."""
    with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
        request = await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        if b"watch=true" in request:
            await reader.read()
            return
        writer.write(b'{"metadata":{"resourceVersion":"7"},"items":[')
        item = b'{"metadata":{"name":"w%d","namespace":"a","resourceVersion":"7","managedFields":["%b"]}}%b'
        for left in reversed(range(OBJECTS)):
            writer.write(item % (left, b"x" * SIZE, b"," if left else b"]}"))
            await writer.drain()


@pytest.fixture
async def api() -> AsyncIterator[ApiClient]:
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        async with ApiClient(Configuration(host=f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}")) as client:
            yield client


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "kept"),
    [
        pytest.param({}, SIZE, id="whole objects"),
        pytest.param({"checks": [checks.duration("spec.timeout")]}, SIZE, id="checks"),
        pytest.param({"decode": lambda obj: obj.name}, 0, id="decode"),
        pytest.param({"managed_fields": False}, 0, id="managed_fields"),
        pytest.param({"metadata_only": True}, SIZE, id="metadata_only"),
    ],
)
async def test_peak_memory_of_a_list_stays_near_the_cache_size(
    api: ApiClient, options: dict[str, Any], kept: int
) -> None:
    """When an informer lists and then relists a large collection, its peak memory should exceed the size of its cache
    by at most a few megabytes.
    """
    tracemalloc.start()
    try:
        async with InformerFactory(api) as factory:
            informer = factory.informer(WIDGETS, **options)
            await informer.wait_for_sync()
            await informer.relist()
            assert len(informer.lister.list()) == OBJECTS
        assert tracemalloc.get_traced_memory()[1] < OBJECTS * kept + BUFFERS
    finally:
        tracemalloc.stop()


def only_the_first(page: Page[Any]) -> Page[Any]:
    return evolve(page, items=page.items[:1])


class Proxy:
    def __init__(self, source: Any) -> None:
        self._source = source

    def __getattr__(self, name: str) -> Any:
        return getattr(self._source, name)

    async def list(self, options: ListOptions) -> Page[Any]:
        return only_the_first(await self._source.list(options))


class Subclass(ApiListerWatcher):
    @functools.wraps(ApiListerWatcher.list)
    async def list(self, *args: Any, **kwargs: Any) -> Page[Any]:
        return only_the_first(await super().list(*args, **kwargs))


@pytest.mark.parametrize("subclass", [False, True])
async def test_wrapper_can_filter_the_items_of_a_list_page(subclass: bool) -> None:
    """When a wrapper or subclass of ApiListerWatcher removes items from the pages that `list()` returns, the informer
    should cache only the remaining items.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for name in "ab":
            server.create(WIDGETS, {"metadata": {"name": name}})
        async with InformerFactory(api, wrap=(lambda _: Subclass(api, WIDGETS)) if subclass else Proxy) as factory:
            informer = factory.informer(WIDGETS, decode=lambda obj: obj.name)
            await informer.wait_for_sync()
            assert [*informer.lister.list()] == ["a"]


async def test_truncated_list_response_adds_nothing_to_the_cache() -> None:
    """When a LIST response is cut off partway, the informer should discard the objects already decoded from it and
    cache only the result of the retry.
    """
    torn = json.dumps({"items": [{"metadata": {"name": name, "namespace": "a"}} for name in "xyz"]})[:-5]
    decoded: list[str] = []
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        server.faults.add(match("list"), faults.Answer(200, torn))
        informer = factory.informer(WIDGETS, decode=lambda obj: decoded.append(obj.name) or obj.name)
        await informer.wait_for_sync()
        assert (decoded, [*informer.lister.list()]) == (["x", "y", "a"], ["a"])


async def test_error_of_on_item_propagates_unchanged(api: ApiClient) -> None:
    """When the `on_item` callback of `ApiListerWatcher.list()` raises TimeoutError, `list()` should propagate that
    error instead of reporting a connection failure.
    """

    def fail(_: object) -> None:
        raise TimeoutError("mine")

    with pytest.raises(TimeoutError, match="mine"):
        await ApiListerWatcher(api, WIDGETS).list(ListOptions(), on_item=fail)
