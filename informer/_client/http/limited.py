"""Reads a response body up to a size limit, so that an endless response cannot exhaust memory."""

from typing import Any

from informer._core.errors import AnswerTooLargeError
lazy from informer._client.http import disconnects


class LimitedBody:
    """The body of a response. The limit applies after decompression.

    Args:
        response: An aiohttp response.
        limit: The size in bytes of the largest body that is accepted.
        what: A description of the request, for the error message.

    Attributes:
        size: The number of bytes read so far.
    """

    def __init__(self, response: Any, limit: int, what: str = "") -> None:
        self._content = response.content
        self._limit = limit
        self._what = what
        self.size = 0

    async def read(self, most: int) -> bytes:
        """Return up to `most` further bytes, or empty bytes at the end of the body.

        Raises:
            AnswerTooLargeError: The body continues after the limit. The bytes up to the limit have been returned.
        """
        try:
            chunk: bytes = await self._content.read(min(most, self._limit - self.size) or 1)
        except Exception:
            with disconnects.closed_as_broken():
                raise
        self.size += len(chunk)
        if self.size > self._limit:
            message = f"{self._what}: the response is larger than {self._limit} bytes"
            raise AnswerTooLargeError(message, reason="AnswerTooLarge")
        return chunk

    async def read_into(self, body: bytearray) -> None:
        """Append the rest of the body to `body`, which keeps the part that has arrived if `read` raises."""
        # aiohttp buffers twice the size of a read before it pauses the connection. It must not pause within the limit,
        # because it discards undelivered data if a paused TLS connection closes.
        while chunk := await self.read(self._limit // 2):
            body += chunk
