"""`Exchange`: one HTTP request and its response, which faults can change, delay or truncate."""

import asyncio
import enum
import gzip
import json
import socket
import struct
import uuid
from collections.abc import Awaitable, Callable, Mapping
from datetime import UTC, datetime
from email.utils import format_datetime
from typing import Any, Final

from aiohttp import web
from attrs import Factory, define

from informer._core.arguments import wrong_type
from informer.testing._apiserver.api_errors import StatusError
from informer.testing._apiserver.encoding import encode
from informer.testing._apiserver.requests import RecordedRequest

# The real server compresses or chunks a body above these sizes, as measured on Kubernetes 1.20 and 1.36.
_GZIP_ABOVE: Final = 128 * 1024
_CHUNKED_ABOVE: Final = 2048
_PRETTY_AGENTS: Final = ("curl", "Wget", "Mozilla/5.0")

type Send = Callable[[bytes], Awaitable[None]]
type Filter = Callable[[bytes, Send], Awaitable[None]]
"""Receives each piece of a response body together with a `send` function, and decides what to send."""


class End(enum.Enum):
    """How a response ends."""

    CLOSE = "close"
    """The response ends cleanly, with the final HTTP chunk."""
    DROP = "drop"
    """The connection is closed (FIN) in the middle of the body."""
    RESET = "reset"
    """The connection is reset (RST), as after a crash or by a firewall.

    On Windows' default event loop, the connection is closed normally instead, as with `DROP`.
    """
    STALL = "stall"
    """Nothing more is ever sent, and the socket stays open."""


class Ended(Exception):  # noqa: N818  # used for control flow, not for an error
    """Raised by a fault to abandon the request handler and end the response in the given way."""

    def __init__(self, end: End) -> None:
        super().__init__(end)
        self.end = end


@define(eq=False)
class Exchange:
    """One HTTP request and the response that is being written for it. A `Fault` receives it.

    Send a complete response with `answer`, `answer_json` or `refuse`. To stream a response, call `start`, then
    `write` for each piece, and then `finish`.

    Attributes:
        request: The request.
        now: Returns the server's wall-clock time.
        _filters: Functions that can change each piece of the body. The filter added last sees each piece first.
    """

    request: RecordedRequest
    now: Callable[[], datetime]
    _http: web.BaseRequest
    _filters: list[Filter] = Factory(list)
    _response: web.StreamResponse | None = None
    _held: bytearray = Factory(bytearray)

    @property
    def _started(self) -> bool:
        """Whether the response headers have been sent."""
        return self._response is not None

    @property
    def _bearer_token(self) -> str:
        """The request's bearer token, or an empty string. `RecordedRequest.headers` omits it."""
        kind, _, token = self._http.headers.get("Authorization", "").partition(" ")
        return token if kind == "Bearer" else ""

    async def start(
        self,
        status: int = 200,
        *,
        content_type: str = "application/json",
        headers: Mapping[str, str] | None = None,
        length: int | None = None,
    ) -> None:
        """Send the status line and the response headers.

        Args:
            status: The HTTP status code.
            content_type: The value of the Content-Type header.
            headers: Additional response headers.
            length: The Content-Length. If it is None, or if a filter might change the body, chunked encoding is
                used.
        """
        self.request.status = status
        response = _Response(status=status)
        response.headers["Audit-Id"] = str(uuid.uuid4())
        response.headers["Cache-Control"] = "no-cache, private"
        response.headers["Content-Type"] = content_type
        response.headers["Date"] = format_datetime(self.now().astimezone(UTC), usegmt=True)
        response.headers.update(headers or {})
        if length is None or self._filters:
            response.enable_chunked_encoding()
        else:
            response.content_length = length
        self._response = response
        await response.prepare(self._http)

    async def write(self, data: bytes, *, hold: bool = False) -> None:
        """Send a piece of the response body through the filters. Call `start` first.

        Args:
            data: The bytes to send.
            hold: Whether the bytes may be buffered, to share an HTTP chunk with later bytes. The buffer is sent when
                it exceeds 2 KiB, by a write without `hold`, or by `flush`.
        """
        if hold and not self._filters:
            self._held += data
            if len(self._held) <= _CHUNKED_ABOVE:
                return
            data = b""
        await self.flush()
        send: Send = self._send
        for one in self._filters:
            send = _through(one, send)
        await send(data)

    async def flush(self) -> None:
        """Send the bytes that `write` has buffered, as one HTTP chunk."""
        held, self._held = bytes(self._held), bytearray()
        await self._send(held)

    async def answer(
        self,
        status: int,
        body: Any,
        *,
        content_type: str = "application/json",
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Send a complete response.

        Args:
            status: The HTTP status code.
            body: Bytes and strings are sent unchanged. Any other value is sent as JSON, as by `answer_json`.
            content_type: The Content-Type of a body that is bytes or a string.
            headers: Additional response headers.
        """
        if isinstance(body, str):
            body = body.encode()
        if not isinstance(body, bytes):
            await self.answer_json(status, encode(body), headers=headers)
            return
        await self.start(status, content_type=content_type, headers=headers, length=len(body))
        await self.write(body)
        await self.finish(End.CLOSE)

    async def answer_json(self, status: int, body: bytes, *, headers: Mapping[str, str] | None = None) -> None:
        """Send a complete JSON response, formatted as the API server would format it.

        The body is indented for `?pretty=true`, curl, Wget and browsers, and otherwise ends with a newline. A body
        above 128 KiB is compressed if the client accepts gzip and there are no filters.

        Args:
            status: The HTTP status code.
            body: The encoded JSON.
            headers: Additional response headers.
        """
        headers = dict(headers or {})
        body = _indent(body) if self._is_for_people else body + b"\n"
        if len(body) > _GZIP_ABOVE and self._accepts_gzip and not self._filters:
            body = gzip.compress(body, compresslevel=1)
            headers |= {"Content-Encoding": "gzip", "Vary": "Accept-Encoding"}
        await self.start(status, headers=headers, length=len(body) if len(body) <= _CHUNKED_ABOVE else None)
        await self.write(body)
        await self.finish(End.CLOSE)

    @property
    def _is_for_people(self) -> bool:
        if "pretty" in self.request.query:
            return self.request._flag("pretty")
        return self.request.headers.get("user-agent", "").startswith(_PRETTY_AGENTS)

    @property
    def _accepts_gzip(self) -> bool:
        return "gzip" in map(str.strip, self.request.headers.get("accept-encoding", "").split(","))

    async def refuse(self, error: StatusError) -> None:
        """Send an error response with the status code, the Status body and the headers of a `StatusError`."""
        await self.answer(error.code, error.body, headers=error.headers)

    async def finish(self, end: End) -> None:
        """End the response in the given way.

        This returns only for `End.CLOSE`. Otherwise it waits until the closing of the connection cancels the
        handler. Any value that is not an `End`, even the string "close", acts as `End.STALL`.
        """
        await self.flush()
        if end is End.CLOSE:
            if self._response is not None:
                await self._response.write_eof()
            return
        transport = self._http.transport
        if transport is not None and end is End.RESET:
            # A linger of zero seconds turns the close into a reset.
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            transport.abort()
        elif transport is not None and end is End.DROP:
            transport.close()
        # The handler's task is cancelled when the connection closes or the server stops.
        await asyncio.get_running_loop().create_future()

    async def _send(self, data: bytes) -> None:
        if data:
            assert self._response is not None, "start() comes before write()"
            if not isinstance(data, bytes | bytearray | memoryview):
                raise wrong_type("data", data, "bytes")
            await self._response.write(data)

    @property
    def _final_response(self) -> web.StreamResponse:
        """The aiohttp response object. If no response was started, it is a 500 error."""
        return web.Response(status=500, text="the handler sent nothing") if self._response is None else self._response


class _Response(web.StreamResponse):
    async def _prepare_headers(self) -> None:
        await super()._prepare_headers()
        self.headers.popall("Server", None)  # the real API server sends no Server header


def _indent(body: bytes) -> bytes:
    try:
        return encode(json.loads(body), pretty=True)
    except ValueError:
        return body  # `put_raw` stored bytes that are not JSON


def _through(one: Filter, send: Send) -> Send:
    async def sender(data: bytes) -> None:
        await one(data, send)

    return sender
