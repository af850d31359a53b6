"""Reads a response body while it arrives: a list in chunks (`Body`), and a watch in lines of any length (`Lines`)."""

import asyncio
import re
from collections.abc import Callable, Iterator
from typing import Any

from informer._client.http.batching import Batching
from informer._client.http.limited import LimitedBody
from informer._client.http.streaming import transport_of
from informer._core.errors import ApiError, ItemTooLargeError
from informer._listerwatcher import timeouts
lazy from informer._client.http import disconnects
lazy from informer._client.http.api_errors import ERROR_BYTES, errors_as_api_error

PAGE_BYTES = 256 << 20
"""The maximum size of one list response, so that an endless response cannot exhaust memory."""
READ_AHEAD = 16 << 20
"""How much of a list page is buffered in memory for a slow reader over TLS.

Behind a proxy that closes the connection after every response, the whole page is buffered. See `_read_ahead`.
"""
# The number of bytes to read at a time. Megabytes may be buffered, and copying them all at once would block the event
# loop.
_BATCH = 256 << 10


class Body:
    """Reads the body of a list response in chunks.

    Args:
        response: The response from `streaming.get`.
        what: A description of the request, for error messages.
        seconds: The total time that the server may take. Time that the caller spends between reads does not count.
        since: The event loop's time at which the request was sent.
        expected: The expected size in bytes, or 0 if it is unknown.
        may_close: Whether the server may close the connection after the response without announcing it.
    """

    def __init__(
        self, response: Any, what: str, *, seconds: float, since: float, expected: int = 0, may_close: bool = False
    ) -> None:
        self._content = response.content
        self._what = what
        self._seconds = seconds
        self._clock = asyncio.get_running_loop().time
        self._waited = self._waited_at_first = self._clock() - since
        self._expected = expected
        self._limited = LimitedBody(response, PAGE_BYTES, what)
        self._batching = Batching(response)
        _read_ahead(response, may_close=may_close)

    @property
    def size(self) -> int:
        """The number of bytes read so far."""
        return self._limited.size

    @property
    def arrived(self) -> int:
        """The number of bytes that have been received, including those that have not been read yet."""
        return getattr(self._content, "total_bytes", 0)

    async def read(self) -> bytes:
        """Return the next chunk, or empty bytes at the end of the body.

        Raises:
            AnswerTooLargeError: The body is larger than `PAGE_BYTES`.
            ApiError: The connection broke, or the server took too long.
        """
        try:
            if self.arrived > self.size:  # Data is already buffered, so no timeout is needed.
                chunk = await self._limited.read(_BATCH)
            else:
                began = self._clock()
                if self.size > _BATCH and not self._content.at_eof():
                    # Estimate the remaining time from the rate since the first byte, because a server may be slow to
                    # start and then send quickly.
                    writing = self._waited - self._waited_at_first
                    self._batching.collect_list(writing * (self._expected / self.size - 1))
                async with asyncio.timeout(self._seconds - self._waited):
                    chunk = await self._limited.read(_BATCH)
                self._waited += self._clock() - began
        except Exception:
            with errors_as_api_error(self._what, self._seconds):
                raise
        if self.size == len(chunk):
            self._waited_at_first = self._waited
        return chunk


def _read_ahead(response: Any, *, may_close: bool) -> None:
    """Enlarge aiohttp's buffer so that it does not pause a TLS connection.

    If the connection closes while it is paused, uvloop and aiohttp discard data that they have not yet delivered.
    """
    if (transport := transport_of(response)) is None or transport.get_extra_info("ssl_object") is None:
        return
    closes = may_close or response.version < (1, 1) or "close" in response.headers.get("Connection", "").lower()
    # aiohttp pauses at twice this size.
    response.content.set_read_chunk_size((PAGE_BYTES if closes else READ_AHEAD) // 2)


def has_overflowed(response: Any) -> bool:
    """Return whether an unread response has lost its end, because its connection closed while aiohttp's buffer was
    full.
    """
    content = response.content
    if not hasattr(content, "get_read_buffer_limits") or content.is_eof() or transport_of(response) is not None:
        return False
    return bool(content.total_bytes > content.get_read_buffer_limits()[1])


class Lines:
    """Splits a response into lines in linear time. Only the byte 0x0A ends a line, and U+2028 in a JSON string does
    not.

    Call `await lines.more()` until it returns False, and iterate over `lines` after each call.

    Attributes:
        fragment: The bytes after the last line break.
        delivered: The number of lines yielded so far.
    """

    def __init__(self, response: Any, max_bytes: int, what: str) -> None:
        self._response = response
        self._content = response.content
        self._max = max_bytes
        self._what = what
        self._parts: list[bytes] = []
        self._size = 0
        self._data = b""
        self._at = 0
        self.delivered = 0

    @property
    def fragment(self) -> bytes:
        """The bytes after the last complete line."""
        return b"".join((*self._parts, self._data[self._at :]))

    async def more(self, on_part: Callable[[], None] = lambda: None) -> bool:
        """Read until a complete line is available, and return False at the end of the stream.

        `on_part` is called for each chunk of a line that is still incomplete. Such chunks are set aside, so that
        each byte is scanned only once, however long the line is.
        """
        while self._data.find(b"\n", self._at) < 0:
            if part := self._data[self._at :]:
                self._parts.append(part)
                self._size += len(part)
                if not part.isspace():
                    on_part()
            self._data, self._at = b"", 0
            if self._size > self._max:
                raise self._too_large(self.fragment)
            # A quiet watch waits here for every event, so no coroutine or context manager wraps the read.
            try:
                self._data = await self._content.read(_BATCH)
            except Exception:
                with errors_as_api_error(self._what, 0), disconnects.closed_as_broken():
                    raise
            if not self._data:
                return False
        return True

    def __iter__(self) -> Iterator[tuple[bytes, int, int]]:
        """Yield each complete, non-empty line as `(data, start, end)`, to avoid copying `data[start:end]`."""
        # `find` is faster than `split`, which inspects each byte in turn and takes 4 µs for a line of 5 kB.
        while (end := self._data.find(b"\n", self._at)) >= 0:
            data, start = self._data, self._at
            self._at = end + 1
            if self._parts:
                data = b"".join((*self._parts, data[start:end]))
                start, end = 0, len(data)
                self._parts, self._size = [], 0
            if end - start > self._max:
                raise self._too_large(data[start:end])
            # Servers and proxies send empty lines to keep a stream alive.
            if end - start > 1 or data[start:end] not in (b"", b"\r"):
                self.delivered += 1
                yield data, start, end

    async def rest(self, line: bytes) -> bytes:
        """Return `line` and the rest of the body, within limits on size and time. Use this if the body is an error
        message.
        """
        body = bytearray(b"\n".join((line, self.fragment)))
        try:
            async with asyncio.timeout(timeouts.ERROR_BODY):
                with errors_as_api_error(self._what, 0):
                    await LimitedBody(self._response, max(0, ERROR_BYTES - len(body))).read_into(body)
        except TimeoutError, ApiError:
            pass  # The part that has arrived may be enough to explain the error.
        return bytes(body[:ERROR_BYTES])

    def _too_large(self, line: bytes) -> ItemTooLargeError:
        return item_too_large(f"{self._what}: a line", self._max, line)


def item_too_large(what: str, max_bytes: int, start: bytes) -> ItemTooLargeError:
    """Return the error for a list item or watch event that exceeds `max_object_bytes`, given its first bytes."""
    # Only match the `name` directly inside `metadata`, because any other could be a value of a Secret. Quotes inside
    # JSON strings are escaped, so a string cannot imitate this pattern.
    found = re.search(rb'"metadata":\{(?:"[^"\\{}]*":"[^"\\{}]*",)*"name":"([^"\\]{1,253})"', start[:ERROR_BYTES])
    name = f" (an object named {found[1].decode('utf-8', 'replace')!r})" if found else ""
    return ItemTooLargeError(f"{what} of more than {max_bytes} bytes{name}; raise max_object_bytes")
