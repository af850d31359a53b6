"""Sends the streaming GET of a list or watch, and enforces its timeouts."""

import asyncio
import socket
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from typing import Any

lazy import aiohttp

from informer._client.http import pool
from informer._client.http.limited import LimitedBody
from informer._client.http.transport import Transport
from informer._core.errors import AnswerTooLargeError, ApiError
from informer._listerwatcher import timeouts
lazy from informer._client.http import disconnects
lazy from informer._client.http.api_errors import ERROR_BYTES, errors_as_api_error, status_error


@asynccontextmanager
async def get(
    api: Transport,
    path: str,
    query: Mapping[str, str],
    *,
    what: str,
    first_byte: float,
    headers: Mapping[str, str],
    sensitive: bool = False,
) -> AsyncIterator[Any]:
    """Send a GET, and yield the response if its status is 200. On exit, close the connection unless it was fully read.

    A redirect is an error. An API server never redirects a list or watch, so the target is a proxy's login page or a
    hijacked address. It must neither receive the request's credentials nor supply the cache's content.

    The timeouts use our own timers, because aiohttp's `sock_read` timeout does not fire in every connection state.

    Raises:
        ApiError: The status is not 200, the response did not start within `first_byte` seconds, or the connection
            failed.
    """
    limits = aiohttp.ClientTimeout(total=None, connect=timeouts.CONNECT, sock_connect=timeouts.CONNECT)
    headers = {"Accept": "application/json", **headers}
    async with AsyncExitStack() as stack:
        with errors_as_api_error(what, first_byte):
            async with asyncio.timeout(first_byte):
                await stack.enter_async_context(pool.room_for(api, watch="watch" in query))
                response = await api.send("GET", path, query=query, headers=headers, timeout=limits)
        stack.callback(_finish, response)
        stack.enter_context(disconnects.reported(response))
        _keep_alive(response)
        if response.status != 200:
            body = await _read_some(response)
            error = status_error(what, response.status, body, response.headers, sensitive=sensitive)
            # Error trackers record local variables, and a proxy's error page may echo the client's credentials.
            del body
            raise error
        yield response


def _finish(response: Any) -> None:
    """Return the connection to the pool if the response was read to its end, and otherwise close it."""
    if response.content.at_eof():
        response.release()
        return
    if response.content.is_eof() and response.content.exception() is None:
        # Discard the unread data, which the pooled connection would otherwise keep in memory.
        response.content.read_nowait(-1)
    response.close()


@contextmanager
def deadline(response: Any, seconds: float, what: str) -> Iterator[None]:
    """Close the connection if the block lasts longer than `seconds`, so that a read raises an ApiError."""

    def expire() -> None:
        message = f"{what}: the server did not end the watch; the connection seems dead after {seconds:.0f} s"
        response.content.set_exception(ApiError(message, reason="Timeout"))
        response.close()

    timer = asyncio.get_running_loop().call_later(seconds, expire)
    try:
        yield
    finally:
        timer.cancel()


async def _read_some(response: Any) -> bytes:
    """Read as much of an error response's body as arrives in time.

    A failure is ignored, as the status code is enough.
    """
    body = bytearray()
    with suppress(TimeoutError, OSError, aiohttp.ClientError, AnswerTooLargeError):
        async with asyncio.timeout(timeouts.ERROR_BODY):
            await LimitedBody(response, ERROR_BYTES).read_into(body)
    return bytes(body)


def transport_of(response: Any) -> Any:
    """Return a response's asyncio transport, or None if the response has released its connection."""
    return None if response.connection is None else response.connection.transport


def socket_of(transport: Any) -> Any:
    """Return a transport's socket, or None if the transport is closing."""
    return None if transport is None or transport.is_closing() else transport.get_extra_info("socket")


def _keep_alive(response: Any) -> None:
    """Enable TCP keep-alive, so that the kernel detects half-open connections behind proxies (kubernetes#65012)."""
    sock = socket_of(transport_of(response))
    if sock is None:
        return
    with suppress(OSError):  # The connection may already be closed, or may not use TCP.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # macOS uses the second name.
        for name, value in ((idle, 30), ("TCP_KEEPINTVL", 15), ("TCP_KEEPCNT", 3)):
            if hasattr(socket, name):  # not every platform has all three
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
