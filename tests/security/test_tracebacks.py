"""An error tracker that records local variables gets no credentials, from any request and any way in which it fails."""

import asyncio
import traceback
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, closing
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from kubernetes_asyncio.client import ApiException, CoreV1Api

import eviction
from informer import ApiError, ApiListerWatcher, ListOptions, WatchOptions, connect
from informer._client.connection import open_sender
from informer._client.connection.borrowed import Borrowed
from tests.clients import CLIENTS, SENDERS, needs_official, official_client, open_client
from tests.kubeconfigs import isolate, write
from tests.sending import request
from tests.support import WIDGETS

from .secrets import PASSWORD, TOKEN


def leaks(error: BaseException | None) -> list[str]:
    """The places with a secret, in an error and in all that led to it, shown or suppressed."""
    if error is None:
        return []
    found = [repr(error)] if TOKEN in repr(error) or PASSWORD in repr(error) else []
    for frame, _ in traceback.walk_tb(error.__traceback__):
        shown = {name: repr(value) for name, value in frame.f_locals.items()}
        found += [
            f"{frame.f_code.co_name}: {name}" for name, text in shown.items() if TOKEN in text or PASSWORD in text
        ]
    return [*found, *leaks(error.__cause__), *leaks(error.__context__)]


async def stream(api: Any) -> None:
    async with ApiListerWatcher(api, WIDGETS).watch(
        WatchOptions(resource_version="", timeout=300, send_initial_events=True)
    ):
        pass


REQUESTS: dict[str, Callable[[Any], Any]] = {
    "list": lambda api: ApiListerWatcher(api, WIDGETS).list(ListOptions()),
    "stream": stream,
    "write": lambda api: request(api, "POST", "/", body={}, timeout=30),
    "cordon": lambda api: eviction.cordon(api, "node"),
    "cancelled": lambda api: asyncio.wait_for(request(api, "POST", "/", body={}, timeout=30), 1),
}
FAILURES = (ApiError, ApiException, aiohttp.ClientError, TimeoutError)
ANSWERS = {
    "down": None,
    "silent": b"",
    "no HTTP": b"SSH-2.0\r\n\r\n",
    "401": b"HTTP/1.1 401 X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    "redirect": b"HTTP/1.1 302 X\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n",
    "half": b"HTTP/1.1 500 X\r\nContent-Length: 9\r\n\r\n{",
}


@pytest.fixture(params=ANSWERS)
async def url(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[str]:
    isolate(monkeypatch, tmp_path)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(ANSWERS[request.param])
            await reader.read()

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        if ANSWERS[request.param] is None:
            server.close()
        yield f"http://127.0.0.1:{port}"
        await asyncio.sleep(1)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("package", ["connect", *CLIENTS, *SENDERS])
async def test_failed_request_leaves_no_token_in_the_traceback(url: str, package: str, tmp_path: Path) -> None:
    """When an API request fails, the bearer token should appear in no exception or traceback frame. The same should
    hold for a user's own request on a client from `connect()`.
    """
    requests = dict(REQUESTS)
    async with AsyncExitStack() as stack:
        if package == "connect":
            api = await stack.enter_async_context(connect(write(tmp_path / "config", url, me={"token": TOKEN})))
            requests["own"] = lambda api: CoreV1Api(api).list_namespace(_request_timeout=5)
        elif package == "sender":
            api = await stack.enter_async_context(open_sender(write(tmp_path / "config", url, me={"token": TOKEN})))
        elif package == "borrowed":
            api = await stack.enter_async_context(Borrowed(official_client(url, token=TOKEN)))
        else:
            api = await stack.enter_async_context(open_client(package, url, token=TOKEN))
        for name, send in requests.items():
            with pytest.raises(FAILURES) as caught:
                await send(api)
            assert (name, leaks(caught.value)) == (name, [])


@pytest.mark.parametrize("url", ["down", "401"], indirect=True)
async def test_proxy_password_is_not_in_errors(url: str) -> None:
    """When a proxy is down or refuses the tunnel, its password should not be in the errors."""
    async with open_client("kubernetes_asyncio", url.replace("http", "https"), token=TOKEN) as api:
        api.rest_client.proxy = url.replace("//", f"//me:{PASSWORD}@")
        with pytest.raises(FAILURES) as caught:
            await REQUESTS["write"](api)
    assert leaks(caught.value) == []


@pytest.mark.quick_cases(4)
@needs_official
@pytest.mark.parametrize("url", ["down", "401", "no HTTP"], indirect=True)
@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("place", ["URL", "header"])
async def test_proxy_password_of_a_blocking_client_is_not_in_errors(url: str, scheme: str, place: str) -> None:
    """When the synchronous `kubernetes` client sends a request through a proxy and the request fails, the proxy
    password should not appear in the raised exception or in any exception chained to it.
    """
    settings = {"proxy": url.replace("//", f"//me:{PASSWORD}@")}
    if place == "header":
        settings = {"proxy": url, "proxy_headers": {"Proxy-Authorization": f"Basic {PASSWORD}"}}
    async with Borrowed(official_client(url.replace("http", scheme), token=TOKEN, **settings)) as api:
        del settings  # this frame is part of the traceback too
        with pytest.raises(FAILURES) as caught:
            await REQUESTS["write"](api)
    assert leaks(caught.value) == []


@pytest.mark.parametrize("url", ["401"], indirect=True)
async def test_failed_renewal_does_not_log_the_token(url: str, caplog: pytest.LogCaptureFixture) -> None:
    """When the `on_unauthorized` callback raises after a 401, the logged traceback should not contain the bearer token."""

    async def fail() -> None:
        raise OSError

    async with open_client("kubernetes_asyncio", url, token=TOKEN) as api:
        with pytest.raises(FAILURES, match="401"):
            await ApiListerWatcher(api, WIDGETS, on_unauthorized=fail).list(ListOptions())
    assert [leaks(record.exc_info[1]) for record in caplog.records] == [[]]


async def test_custom_client_error_keeps_its_location() -> None:
    """When a user's own API client raises an exception during a request, the traceback that the caller gets should
    include the line in that client that raised it.
    """

    class Client:
        async def call_api(self, *_: Any, **__: Any) -> None:
            raise KeyError("mine")

    try:
        raise ValueError
    except ValueError as handled:
        with pytest.raises(KeyError) as caught:
            await REQUESTS["write"](Client())
        assert handled.__traceback__ is not None
    assert 'raise KeyError("mine")' in "".join(traceback.format_exception(caught.value))
