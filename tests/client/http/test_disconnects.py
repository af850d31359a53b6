"""A reader detects a closed or broken connection within seconds."""

import asyncio
import gc
import importlib
import socket
import struct
import traceback
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from typing import Any

import pytest

from eviction import EvictionThrottle, PodRef, RefusalKind, evict_node
from informer import ApiError, ApiListerWatcher, InformerFactory, ListOptions, WatchOptions
from informer.resources import SECRETS
from informer.testing import FakeApiServer
from tests import sending
from tests.clients import CLIENTS, open_client
from tests.kubeconfigs import failure, isolate, write
from tests.oidc import Provider
from tests.sending import request
from tests.support import WIDGETS


@pytest.mark.parametrize("package", CLIENTS)
async def test_watch_resumes_after_the_session_is_replaced(package: str) -> None:
    """When the caller replaces an ApiClient's `rest_client` and closes the old aiohttp session, the informer should
    resume its watch within 5 s, without a relist.
    """
    async with FakeApiServer([WIDGETS]) as server, open_client(package, server.url) as api:
        async with InformerFactory(api) as factory:
            informer = factory.informer(WIDGETS)
            await asyncio.sleep(60)
            new = importlib.import_module(f"{package}.client.rest").RESTClientObject(api.configuration)
            old, api.rest_client = api.rest_client, new
            await old.close()
            server.create(WIDGETS, {"metadata": {"name": "a"}})
            await asyncio.sleep(5)
            assert (len(informer.lister), len(server._list_requests())) == (1, 1)


@asynccontextmanager
async def stalled(head: bytes) -> AsyncIterator[tuple[Any, list[asyncio.StreamWriter]]]:
    """A client whose server sends this, and then waits for the test."""
    writers = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(head)
            writers.append(writer)
            await reader.read()

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        async with open_client("kubernetes_asyncio", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}") as api:
            yield api, writers
        await asyncio.sleep(1)


async def watch(api: Any, busy: float = 0) -> None:
    async with ApiListerWatcher(api, WIDGETS).watch(WatchOptions(resource_version="1", timeout=300)) as events:
        await asyncio.sleep(busy)
        async for _ in events:
            pass


FIRST_CHUNK = b"HTTP/1.1 %d X\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n"
READERS: dict[str, Callable[[Any], Any]] = {
    "watch": watch,
    "busy watch": lambda api: watch(api, busy=2),
    "list": lambda api: ApiListerWatcher(api, WIDGETS).list(ListOptions()),
    "write": lambda api: request(api, "POST", "/", body={}, timeout=30),
}


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("status", [200, 500])
@pytest.mark.parametrize("end", ["closed client", "malformed chunk"])
@pytest.mark.parametrize("reader", READERS)
async def test_silently_dropped_connection_raises_api_error(reader: str, end: str, status: int) -> None:
    """When aiohttp drops a connection in the middle of a response, for example after a malformed chunk, the pending
    list, watch or write should raise ApiError within seconds.
    """
    async with stalled(FIRST_CHUNK % status) as (api, writers):
        reading = asyncio.create_task(READERS[reader](api))
        await asyncio.sleep(1)
        if end == "closed client":
            await api.close()
        else:
            writers[0].write(b"no size\r\n")
        with pytest.raises(ApiError, match="the connection broke" if status == 200 else "^500"):
            await asyncio.wait_for(reading, 3)


async def test_closed_client_fails_the_read_of_a_body_with_a_length() -> None:
    """When the client is closed before a body has reached its Content-Length, the list should fail within seconds."""
    async with stalled(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{") as (api, _):
        reading = asyncio.create_task(READERS["list"](api))
        await asyncio.sleep(1)
        await api.close()
        with pytest.raises(ApiError, match="the connection broke"):
            await asyncio.wait_for(reading, 3)


@pytest.mark.quick_cases(3)
@pytest.mark.usefixtures("_any_parser")
@pytest.mark.parametrize("status", [200, 500])
@pytest.mark.parametrize("reader", ["watch", "list", "write"])
@pytest.mark.parametrize("valid_chunk", [b"", b"1\r\n \r\n"], ids=["alone", "after a valid chunk"])
async def test_malformed_chunk_raises_api_error_with_any_parser(reader: str, status: int, valid_chunk: bytes) -> None:
    """When either of aiohttp's parsers meets a malformed chunk, the pending list, watch or write should raise an
    ApiError whose traceback does not quote the chunk.
    """
    async with stalled(FIRST_CHUNK % status) as (api, writers):
        reading = asyncio.create_task(READERS[reader](api))
        await asyncio.sleep(1)
        writers[0].write(valid_chunk + b"s3cret\r\n")
        with pytest.raises(ApiError, match="the connection broke" if status == 200 else "^500") as caught:
            await asyncio.wait_for(reading, 3)
    assert "s3cret" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.usefixtures("_any_parser")
@pytest.mark.parametrize("reader", ["list", "write"])
@pytest.mark.parametrize("chunk", [b"s3cret\r\n", b"1\r\ns3cret\r\n"], ids=["no size", "wrong size"])
async def test_malformed_chunk_of_a_secret_is_not_quoted(reader: str, chunk: bytes) -> None:
    """When a malformed chunk of a sensitive resource arrives together with the headers, the ApiError should not quote it."""
    async with stalled(FIRST_CHUNK % 200 + chunk) as (api, _):
        if reader == "list":
            reading = ApiListerWatcher(api, SECRETS).list(ListOptions())
        else:
            reading = request(api, "POST", "/", body={}, timeout=30, sensitive=True)
        with pytest.raises(ApiError) as caught:
            await reading
    assert "s3cret" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.usefixtures("_any_parser")
async def test_malformed_chunk_is_a_transient_refusal_with_any_parser() -> None:
    """When either of aiohttp's parsers meets a malformed chunk in the response to an eviction, `evict_node` should
    report a transient refusal instead of raising.
    """
    async with stalled(FIRST_CHUNK % 201) as (api, writers):
        pod = PodRef(namespace="shop", name="web", uid="1")
        evicting = asyncio.create_task(evict_node(api, "node", [pod], throttle=EvictionThrottle()))
        for _ in ("API discovery", "eviction"):
            await asyncio.sleep(3)
            writers[-1].write(b"no size\r\n")
        result = await asyncio.wait_for(evicting, 3)
    assert result.blocked[pod].kind is RefusalKind.TRANSIENT


@pytest.mark.usefixtures("_any_parser")
async def test_issuers_malformed_chunk_is_a_config_error_with_any_parser(monkeypatch, tmp_path) -> None:
    """When either of aiohttp's parsers meets a malformed chunk from an OIDC issuer, `connect` should raise a
    ConfigError that does not quote the chunk.
    """
    isolate(monkeypatch, tmp_path)
    async with stalled(FIRST_CHUNK % 200) as (api, writers):
        url = api.configuration.host
        connecting = asyncio.create_task(failure(write(tmp_path / "config", url, me=Provider(url=url).user())))
        await asyncio.sleep(1)
        writers[0].write(b"s3cret\r\n")
        assert "cannot reach the issuer" in str(await asyncio.wait_for(connecting, 3))


async def test_reset_of_an_idle_connection_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    """When the server resets a connection after sending a complete response, the client should log nothing."""
    async with stalled(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{") as (api, writers):
        reading = asyncio.create_task(request(api, "GET", "/", timeout=30))
        await asyncio.sleep(1)
        writers[0].write(b"}")
        assert await reading == b"{}"
        writers[0].get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writers[0].transport.abort()
        await asyncio.sleep(60)
    del reading, api
    gc.collect()
    assert not caplog.records


async def test_closed_watch_leaves_no_unretrieved_exception() -> None:
    """When the client closes a watch and the TLS shutdown then fails, asyncio should have no "exception was never
    retrieved" error to log.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        watching = sending.get(api, WIDGETS.path(), {"watch": "true"}, what="watch", first_byte=30, headers={})
        async with watching as response:
            protocol = response.connection.protocol
        protocol.connection_lost(OSError("application data after close notify"))
        assert protocol.closed.exception() is None
