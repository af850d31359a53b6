"""What an informer of a factory keeps, measured without a network."""

import asyncio
import gc
import tracemalloc
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from kubernetes_asyncio.client import ApiClient, Configuration

from informer import Event, InformerFactory, Item, KubeObject, ListOptions, Page, Resource, WatchOptions
from tests.bench.objects import FIRST_VERSION


class _Source:
    """Lists some objects, then updates each once. They are made as they are asked for, so only the cache holds them."""

    resource = Resource.parse("pods.v1")

    def __init__(self, make: Callable[[int, int], bytes], count: int) -> None:
        self._make, self._count = make, count

    def _item(self, number: int, version: int) -> Item[KubeObject]:
        obj = KubeObject.parse(self._make(number, version))
        return Item(obj.key, obj.uid, obj.resource_version, {}, obj)

    async def list(self, _: ListOptions, /) -> Page[KubeObject]:
        return Page([self._item(number, FIRST_VERSION) for number in range(self._count)], f"{FIRST_VERSION}")

    @asynccontextmanager
    async def watch(self, _: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        yield self._events()

    async def _events(self) -> AsyncIterator[Event[KubeObject]]:
        for number in range(self._count):
            yield self._item(number, FIRST_VERSION + 1 + number)
        await asyncio.Event().wait()


async def _follow(make: Callable[[int, int], bytes], count: int, **reading: Any) -> int:
    """The bytes that are traced once a handler has heard of each update."""
    left, done = count, asyncio.Event()

    def updated(_old: object, _new: object) -> None:
        nonlocal left
        left -= 1
        if not left:
            done.set()

    api = ApiClient(Configuration(host="http://127.0.0.1:1"))  # never asked
    async with api, InformerFactory(api, wrap=lambda _: _Source(make, count)) as factory:
        followed = factory.informer(_Source.resource, **reading)
        followed.add_handler(on_update=updated)
        gc.collect()
        before = tracemalloc.get_traced_memory()[0]
        async with asyncio.timeout(300):
            await done.wait()
        gc.collect()
        return tracemalloc.get_traced_memory()[0] - before


def bytes_kept(make: Callable[[int, int], bytes], count: int, **reading: Any) -> float:
    """For each object: the difference between two sizes, which leaves out what a model costs once."""
    tracemalloc.start()
    try:
        _, few, many = (asyncio.run(_follow(make, size, **reading)) for size in (1, count, 2 * count))
    finally:
        tracemalloc.stop()
    return (many - few) / count
