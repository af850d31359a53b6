"""Tells the reader of an answer that its connection has ended, where aiohttp does not.

aiohttp lets the reader wait for ever when its session is closed, or when a chunk of the body is malformed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import Any, TypeVar

T = TypeVar("T")

_POLL_SECONDS = 2.0


@contextmanager
def reported(response: Any) -> Iterator[None]:
    """Inside the block, reading fails with a `ClientPayloadError` once the connection has ended before the answer."""
    connection = getattr(response, "connection", None)
    if connection is None:  # the answer is complete
        yield
        return
    timer: asyncio.TimerHandle | None = None

    def check(_: object = None) -> None:
        nonlocal timer
        if response.content.is_eof() or response.content.exception() is not None:
            return
        if connection.closed:
            response.content.set_exception(_broken())
        else:
            timer = asyncio.get_running_loop().call_later(_POLL_SECONDS, check)

    # Only aiohttp before 3.12 is polled: a timer for each watch keeps a virtual clock from jumping far.
    closed: asyncio.Future[None] | None = getattr(getattr(connection, "protocol", None), "closed", None)
    if closed is None:
        check()
    else:
        closed.remove_done_callback(_retrieve)  # of the previous answer on this connection
        closed.add_done_callback(_retrieve, context=Context())
        closed.add_done_callback(check)
    try:
        yield
    finally:
        if closed is not None:
            closed.remove_done_callback(check)
            if not (closed.done() or response.content.is_eof()):
                # It is closed next. TLS fails if more data comes then, and the loop may end before `_retrieve` is called.
                closed.set_result(None)
        if timer is not None:
            timer.cancel()


async def read(reading: Awaitable[T]) -> T:
    """Await a read of a body. If the connection has just been closed, aiohttp raises a RuntimeError, which is no bug here."""
    try:
        return await reading
    except RuntimeError as error:
        raise _broken() from error


def _broken() -> Exception:
    import aiohttp  # noqa: PLC0415 - 0.1 s, and a program with a client has paid for it already

    return aiohttp.ClientPayloadError("the connection ended before the answer")


def _retrieve(closed: asyncio.Future[None]) -> None:
    """Keep asyncio from logging the error of an idle connection."""
    if not closed.cancelled():
        closed.exception()
