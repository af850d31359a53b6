"""Sends requests from a thread without the caller's client, whose event loop, hooks and log handlers may be blocked."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from attrs import frozen
lazy import aiohttp

from informer._core.concurrency.daemon_threads import ThreadPerJob
from informer._core.concurrency.loop_thread import abort_connections
from informer._core.errors import ApiError


@frozen(repr=False)  # No repr, because it holds credentials.
class Route:
    """What a client would put into a request at one moment, as plain data.

    Attributes:
        host: The URL of the server, ready for a path to be appended.
        headers: The client's headers, including its credentials.
        options: aiohttp's arguments for TLS and for a proxy.
        trust_env: Whether the environment names the proxy.
    """

    host: str
    headers: Sequence[tuple[str, str]]
    options: Mapping[str, Any]
    trust_env: bool = False


class DirectClient:
    """Sends blocking requests along a `Route`, on an event loop of its own. It logs nothing, and follows no redirect."""

    def __init__(self) -> None:
        # asyncio logs the creation of a loop, so create the client before the thread that must not wait for a log handler.
        self._loop = asyncio.EventLoop()
        self._loop.set_debug(False)
        self._loop.set_default_executor(ThreadPerJob())  # for DNS lookups after the main thread has returned
        self._session: aiohttp.ClientSession | None = None

    def request(self, route: Route, method: str, path: str, *, timeout: float, body: str | None = None) -> bytes:
        """Send a request, and return the body of its response. The connection stays open until `disconnect`.

        Raises:
            ApiError: The request failed. The error quotes neither the request nor the response.
        """
        try:
            status, content = self._loop.run_until_complete(self._exchange(route, method, path, timeout, body))
        except Exception as error:  # noqa: BLE001 - its message may quote the credentials
            failure = ApiError(f"{method} {path}: {type(error).__name__}", reason="ConnectionError")
        else:
            if status == 200:
                return content
            failure = ApiError(f"{method} {path}", status=status)
        self.disconnect()
        raise failure

    async def _exchange(
        self, route: Route, method: str, path: str, seconds: float, body: str | None
    ) -> tuple[int, bytes]:
        if self._session is None:
            self._session = aiohttp.ClientSession(trust_env=route.trust_env)
        headers = [("Accept", "application/json"), ("Content-Type", "application/json"), *route.headers]
        arguments = {**route.options, "headers": headers, "data": body, "allow_redirects": False}
        async with asyncio.timeout(seconds), self._session.request(method, route.host + path, **arguments) as response:
            return response.status, await response.read()

    def disconnect(self) -> None:
        """Close the connection, if there is one."""
        session, self._session = self._session, None
        if session is not None:
            abort_connections(self._loop)
            self._loop.run_until_complete(session.close())

    def close(self) -> None:
        """Close the connection and the event loop."""
        self.disconnect()
        self._loop.close()
