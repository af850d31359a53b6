"""A bare aiohttp reader: the least that an asyncio program does to keep a dict of pods up to date.

It decodes each pod's metadata and keeps its bytes. It has no handlers, validation, retries or health. The library only
opens its connections; the responses are read with aiohttp alone.
"""

import asyncio
import time
from contextlib import AsyncExitStack
from typing import Any

import msgspec

from informer import connect
from tests.bench.measure import begin
from tests.bench.process import Bursts, bring_updates
from tests.sending import send


class _Metadata(msgspec.Struct, gc=False, rename="camel"):
    name: str
    namespace: str
    uid: str
    resource_version: str
    labels: dict[str, str] = {}


class _Pod(msgspec.Struct, gc=False):
    metadata: _Metadata


class _Event(msgspec.Struct, gc=False):
    object: _Pod


class _Page(msgspec.Struct):
    metadata: dict[str, Any]
    items: list[msgspec.Raw]


_decode_pod = msgspec.json.Decoder(_Pod).decode
_decode_event = msgspec.json.Decoder(_Event).decode
_decode_page = msgspec.json.Decoder(_Page).decode

_Store = dict[str, tuple[_Metadata, bytes]]


async def measure(kubeconfig: str, go: str, objects: int, bursts: Bursts) -> dict[str, Any]:
    """Return the costs per object of listing in pages of 500, and per event of watching."""
    store: _Store = {}
    async with connect(kubeconfig) as api:
        span = await begin()
        version = await _list(api, store)
        result: dict[str, Any] = {"objects": span.costs(objects)}
        assert len(store) == objects
        async with AsyncExitStack() as responses:
            response = await responses.enter_async_context(await _watch(api, version))
            for rate, events in bursts:
                span = await begin(turns=False)
                await asyncio.to_thread(bring_updates, go, rate, events)
                handled: dict[str, float] = {}
                while len(handled) < events:
                    if response.content.at_eof():  # an overloaded API server ends a watch that falls behind
                        response = await responses.enter_async_context(await _watch(api, version))
                    handled |= await _read_events(response, store, events - len(handled))
                    version = next(reversed(handled), version)
                result[f"{rate}"] = {**span.costs(events), "handled": handled}
    return result


async def _watch(api: Any, version: str) -> Any:
    query = {"watch": "true", "resourceVersion": version}
    return await _get(api, query, encoding="identity")  # as the informer does


async def _get(api: Any, query: dict[str, str], encoding: str = "gzip") -> Any:
    headers = {"Accept": "application/json", "Accept-Encoding": encoding}
    return await send(api, "GET", "/api/v1/pods", query=query, headers=headers, timeout=600)


async def _list(api: Any, store: _Store) -> str:
    """Store all pods, and return the version of the list."""
    query = {"limit": "500"}
    while True:
        async with await _get(api, query) as response:
            page = _decode_page(await response.read())
        for item in page.items:
            metadata = _decode_pod(item).metadata
            store[f"{metadata.namespace}/{metadata.name}"] = (metadata, bytes(item))
        if not page.metadata.get("continue"):
            return str(page.metadata["resourceVersion"])
        query["continue"] = page.metadata["continue"]


async def _read_events(response: Any, store: _Store, count: int) -> dict[str, float]:
    """Store `count` updates, or fewer if the watch ends, and return the time at which each version was stored."""
    handled = {}
    for _ in range(count):
        line = await response.content.readline()
        if not line:
            break
        metadata = _decode_event(line).object.metadata
        store[f"{metadata.namespace}/{metadata.name}"] = (metadata, line)
        handled[metadata.resource_version] = time.time()
    return handled
