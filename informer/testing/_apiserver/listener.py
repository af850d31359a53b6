"""The fake server's listening socket and connections. The server can be restarted on the same port."""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

from aiohttp import web
from attrs import Factory, define

from informer._core.arguments import wrong_type
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.exchange import Ended, Exchange
from informer.testing._apiserver.requests import RecordedRequest

_log = logging.getLogger("informer.testing")


class _Web(web.Server):
    """An aiohttp server that tracks its connections, and cancels a request handler when its client disconnects.

    Without the cancellation, handlers of watches and stalled responses would run forever.
    """

    def __init__(self, answer: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]) -> None:
        super().__init__(self._handle, access_log=None, handler_cancellation=True)
        self._answer = answer
        self.open: dict[web.RequestHandler, asyncio.Transport] = {}
        self.answers: dict[web.RequestHandler, asyncio.Task[Any]] = {}
        self.notify: Callable[[], None] = lambda: None
        self._cut = False

    def cut_connections(self) -> None:
        """Abort every connection, including any that has been accepted but has not reached `connection_made` yet."""
        self._cut = True
        for handler, transport in list(self.open.items()):
            handler.close()  # ignore a request that has already been received, as happens on Windows
            transport.abort()

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self.open[handler] = transport
        if self._cut:
            # The handler's task must start first. aiohttp logs an error if it finds its connection already lost.
            asyncio.get_running_loop().call_soon(self.cut_connections)
        self.notify()

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self.open.pop(handler, None)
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
    """Accepts HTTP requests, records them, and passes each to `answer` as an `Exchange`.

    Attributes:
        answer: Sends the response for one exchange, or raises `StatusError`.
        now: Returns the time for the Date header.
        requests: Every request received so far, oldest first.
        port: The port to listen on. If it is 0, the first start replaces it with a free port.
    """

    answer: Callable[[Exchange], Awaitable[None]]
    now: Callable[[], datetime]
    host: str
    port: int
    requests: list[RecordedRequest] = Factory(list)
    _web: _Web | None = None
    _listener: asyncio.Server | None = None
    _waiters: set[asyncio.Event] = Factory(set)

    async def start(self) -> None:
        """Start listening."""
        if self._listener is not None:
            raise RuntimeError("the server is already running")
        self._web = _Web(self._handle)
        self._web.notify = self.notify
        loop = asyncio.get_running_loop()
        # The backlog is large because the kernel retries an overflowing connection only after one real second, during
        # which a virtual clock can advance by hours.
        self._listener = await loop.create_server(self._web, self.host, self.port, backlog=4096)
        self.port = self._listener.sockets[0].getsockname()[1]

    async def stop(self) -> None:
        """Close the listener and cut every connection, as a killed process does."""
        listener, server, self._listener, self._web = self._listener, self._web, None, None
        if listener is None or server is None:
            return
        loop = asyncio.get_running_loop()
        for listening in listener.sockets:
            # Windows' default loop has no readers. It goes on accepting, and `cut_connections` covers that too.
            with suppress(NotImplementedError):
                loop.remove_reader(listening.fileno())
        server.cut_connections()
        # A connection that was just accepted needs the listener for two more loop iterations. If the listener were
        # closed earlier, that connection's socket would leak.
        for _ in range(2):
            await asyncio.sleep(0)
        listener.close()
        while server.answers:
            await asyncio.wait(set(server.answers.values()))
        await server.shutdown(0)
        await listener.wait_closed()

    @property
    def sockets(self) -> Sequence[socket.socket]:
        """The listening sockets. There are none while the server is stopped."""
        listener = self._listener
        return listener.sockets if listener else ()

    @property
    def open_connections(self) -> int:
        """The number of open client connections, including idle connections."""
        return len(self._web.open) if self._web else 0

    def notify(self) -> None:
        """Make `wait_until` evaluate its condition again."""
        for changed in self._waiters:
            changed.set()

    async def wait_until(self, condition: Callable[[], bool], timeout: float, *, interval: float | None) -> None:  # noqa: ASYNC109  # the error reports it
        """Wait until the condition is true. It is evaluated again after each call of `notify`, and at least every
        `interval` seconds unless that is None.
        """
        if not callable(condition):
            raise wrong_type("condition", condition, "a function")
        changed = asyncio.Event()  # not shared, because an event is bound to one loop and the server is not
        self._waiters.add(changed)
        try:
            async with asyncio.timeout(timeout):
                while not condition():
                    changed.clear()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(interval):
                            await changed.wait()
        except TimeoutError:
            last = "".join(f"\n  {request}" for request in self.requests[-5:])
            raise TimeoutError(
                f"the condition did not hold within {timeout:g} s; the last requests were:{last or ' none'}"
            ) from None
        finally:
            self._waiters.discard(changed)

    async def _handle(self, http: web.BaseRequest) -> web.StreamResponse:
        body = await http.content.read()
        time = asyncio.get_running_loop().time()
        record = RecordedRequest._read(http.method, http.rel_url.raw_path, http.query, http.headers, time, body)
        self.requests.append(record)
        self.notify()
        exchange = Exchange(record, self.now, http)
        await self._answer(exchange)
        return exchange._final_response

    async def _answer(self, exchange: Exchange) -> None:
        try:
            try:
                await self.answer(exchange)
            except StatusError as error:
                await exchange.refuse(error)
            except Ended, ConnectionError:
                raise
            except Exception as error:
                _log.exception("answering %s %s failed", exchange.request.method, exchange.request.path)
                if exchange._started:
                    raise
                message = f"Internal error occurred: {type(error).__name__}: {error}"
                await exchange.refuse(
                    StatusError(500, "InternalError", message, details={"causes": [{"message": str(error)}]})
                )
        except Ended as ended:
            await exchange.finish(ended.end)
        except ConnectionError:
            pass  # the client disconnected during the response
