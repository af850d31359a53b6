"""Controls what aiohttp has read ahead of one answer.

Neither client has an argument for its limits, so this takes private members. A response without them keeps its own limits.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any


def resume_when_empty(response: Any) -> None:
    """Resume reading only once the buffer is empty. aiohttp 3.14 does so after each event, for 5,000 instructions."""
    with suppress(AttributeError):
        response.content._low_water_chunks = 2  # noqa: SLF001 - the end of the last chunk always stays


def set_size(response: Any, size: int, *, at_most: int) -> None:
    """As `read_bufsize` of a session. With that of the clients, 4 MiB are inflated in one turn of the loop, in 7 ms.

    When a TLS connection ends, aiohttp 3.14 drops the chunks that its paused parser holds, and calls the answer broken. So the
    parser gets to finish first, with a buffer of `at_most` bytes.
    """

    def connection_lost(error: BaseException | None) -> None:
        if content.exception() is None:  # else the reader has given up
            content._high_water = at_most  # noqa: SLF001
            protocol.data_received(b"")
        restore()
        protocol.connection_lost(error)

    def restore() -> None:
        vars(protocol).pop("connection_lost", None)

    with suppress(AttributeError):  # also when the answer is complete, and has no connection any more
        content, protocol = response.content, response.connection.protocol
        size = min(size, content._low_water)  # noqa: SLF001
        protocol.connection_lost = connection_lost
        content.on_eof(restore)  # the connection may serve another request then
        content._low_water, content._high_water = size, 2 * size  # noqa: SLF001


def drop_unread(response: Any) -> None:
    """Empty the buffer if all has arrived: the connection is back in the pool then, and would keep the rest there."""
    with suppress(AttributeError):
        if response.content.is_eof() and response.content.exception() is None:
            response.content.read_nowait(-1)
