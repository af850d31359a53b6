"""The listening socket and its connections: started, stopped and started again on the same port."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any

from aiohttp import web
from attrs import Factory, define

from informer.testing.apiserver.api_errors import StatusError
from informer.testing.apiserver.exchange import Ended, Exchange
from informer.testing.apiserver.requests import RecordedRequest

_log = logging.getLogger("informer.testing")


class _Web(web.Server):
    """aiohttp's server, which also reports connections that come and go, and ends the answer to a client that has gone.

    Watches and stalled answers would stay for ever. aiohttp has an option for it, `handler_cancellation`, but only since 3.9.
    """

    def __init__(self, answer: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]) -> None:
        super().__init__(self._handle, access_log=None)
        self._answer = answer
        self.open: dict[web.RequestHandler, asyncio.Transport] = {}
        self.answers: dict[web.RequestHandler, asyncio.Task[Any]] = {}
        self.notify: Callable[[], None] = lambda: None
        self._cut = False

    def cut_connections(self) -> None:
        """Cut every connection, also one that was accepted a moment ago and is not made yet."""
        self._cut = True
        for transport in list(self.open.values()):
            transport.abort()

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self.open[handler] = transport
        if self._cut:
            transport.abort()
        self.notify()

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self.open.pop(handler, None)
        if handler in self.answers:
            self.answers[handler].cancel()
        self.notify()

    async def _handle(self, http: web.BaseRequest) -> web.StreamResponse:
        task = asyncio.current_task()
        assert task is not None
        self.answers[http.protocol] = task
        try:
            return await self._answer(http)
        finally:
            del self.answers[http.protocol]
            self.notify()


@define(eq=False)
class Site:
    """Turns HTTP requests into exchanges, and ends whatever is open when it stops.

    Attributes:
        answer: answers one exchange, or raises `StatusError`.
        now: the wall clock for the Date header.
        requests: every request so far, oldest first.
        port: 0 before the first start; then kept.
    """

    answer: Callable[[Exchange], Awaitable[None]]
    now: Callable[[], datetime]
    host: str
    port: int
    requests: list[RecordedRequest] = Factory(list)
    _web: _Web | None = None
    _listener: asyncio.Server | None = None
    _changed: asyncio.Event = Factory(asyncio.Event)

    async def start(self) -> None:
        """Listen."""
        if self._listener is not None:
            raise RuntimeError("the server is already running")
        self._web = _Web(self._handle)
        self._web.notify = self.notify
        loop = asyncio.get_running_loop()
        # The kernel retries a connection beyond the backlog after a real second, which may be hours on a virtual clock.
        self._listener = await loop.create_server(self._web, self.host, self.port, backlog=4096)
        self.port = self._listener.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Close the listener and cut every connection, as a killed process does."""
        listener, server, self._listener, self._web = self._listener, self._web, None, None
        if listener is None or server is None:
            return
        loop = asyncio.get_running_loop()
        for socket in listener.sockets:
            loop.remove_reader(socket.fileno())
        server.cut_connections()
        # A connection that was accepted just now needs its listener for two more turns, or its socket is never closed.
        for _ in range(2):
            await asyncio.sleep(0)
        listener.close()
        while server.answers:
            await asyncio.wait(set(server.answers.values()))
        await server.shutdown(0)
        await asyncio.sleep(0)  # older versions of aiohttp cancel their tasks and do not wait for them
        await listener.wait_closed()

    @property
    def open_connections(self) -> int:
        """Connections that clients hold, idle ones included."""
        return len(self._web.open) if self._web else 0

    def notify(self) -> None:
        """Let `wait_until` look again."""
        self._changed.set()

    async def wait_until(self, condition: Callable[[], bool], timeout: float) -> None:  # noqa: ASYNC109  # part of the message
        """Wait until the condition holds; it is asked whenever a connection, request or watch comes or goes."""
        try:
            async with asyncio.timeout(timeout):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            last = "".join(f"\n  {request}" for request in self.requests[-5:])
            raise TimeoutError(
                f"the condition did not hold within {timeout:g} s; the last requests were:{last or ' none'}"
            ) from None

    async def _handle(self, http: web.BaseRequest) -> web.StreamResponse:
        body = await http.content.read()
        time = asyncio.get_running_loop().time()
        record = RecordedRequest.read(http.method, http.rel_url.raw_path, http.query, http.headers, time, body)
        self.requests.append(record)
        self.notify()
        exchange = Exchange(record, self.now, http)
        await self._answer(exchange)
        return exchange.response

    async def _answer(self, exchange: Exchange) -> None:
        try:
            try:
                await self.answer(exchange)
            except StatusError as error:
                await exchange.refuse(error)
            except (Ended, ConnectionError):
                raise
            except Exception as error:
                _log.exception("answering %s %s failed", exchange.request.method, exchange.request.path)
                if exchange.started:
                    raise
                message = f"Internal error occurred: {type(error).__name__}: {error}"
                await exchange.refuse(
                    StatusError(500, "InternalError", message, details={"causes": [{"message": str(error)}]})
                )
        except Ended as ended:
            await exchange.finish(ended.end)
        except ConnectionError:
            pass  # the client left in the middle of a write
