"""Makes a read fail when its connection has ended, in the cases where aiohttp does not.

aiohttp leaves the reader waiting forever if the session is closed, or if a chunk of the body is malformed.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import Any

import aiohttp


@contextmanager
def reported(response: Any) -> Iterator[None]:
    """Make reads inside the block raise `ClientPayloadError` if the connection ends before the response is complete."""
    connection = getattr(response, "connection", None)
    if connection is None:  # The whole response has already arrived.
        yield
        return

    def fail_if_incomplete(_: object = None) -> None:
        if not response.content.is_eof() and response.content.exception() is None:
            response.content.set_exception(_broken())

    closed: asyncio.Future[None] | None = getattr(getattr(connection, "protocol", None), "closed", None)
    if closed is None:  # The connection is already lost.
        fail_if_incomplete()
    else:
        closed.remove_done_callback(_retrieve)  # Left over from the previous response on this connection.
        closed.add_done_callback(_retrieve, context=Context())
        closed.add_done_callback(fail_if_incomplete)
    try:
        yield
    finally:
        if closed is not None:
            closed.remove_done_callback(fail_if_incomplete)
            if not (closed.done() or response.content.is_eof()):
                # The caller is about to close the connection. If more data then arrives, TLS sets an exception on this
                # future, and the event loop may stop before `_retrieve` consumes it. Resolving the future prevents
                # that.
                closed.set_result(None)


@contextmanager
def closed_as_broken() -> Iterator[None]:
    """Raise a `ClientPayloadError` that quotes nothing if a read meets a closed connection or an unparsable body."""
    try:
        yield
    except RuntimeError as error:  # The connection has just been closed.
        raise _broken() from error
    except aiohttp.http.HttpProcessingError:  # The pure-Python parser has met a malformed chunk.
        raise _broken() from None  # The cause quotes the body, which may be a Secret.
    except aiohttp.ClientPayloadError as error:
        if str(error).startswith("400, message"):  # If no reader was waiting, aiohttp copies that parser's text here.
            raise _broken() from None
        raise


def _broken() -> Exception:
    return aiohttp.ClientPayloadError("the connection ended before the answer")


def _retrieve(closed: asyncio.Future[None]) -> None:
    """Consume the exception of an idle connection, so that asyncio does not log it as never retrieved."""
    if not closed.cancelled():
        closed.exception()
