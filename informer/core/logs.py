"""Tells apart the log lines of several clusters in one process.

A task says once which server it works for, and the tasks that it starts inherit that. A filter on our loggers adds it to each record.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar

LOGGERS = (
    "eviction.drain",
    "informer.api",
    "informer.backoff",
    "informer.controller",
    "informer.degraded",
    "informer.degraded.lister_watcher",
    "informer.events",
    "informer.handlers",
    "informer.leaderelection",
    "informer.models",
    "informer.reflector",
    "informer.store",
)
"""Each by itself: a logger's filter does not see the records of its children."""

_server: ContextVar[str] = ContextVar("_server", default="")
_in_use: dict[object, tuple[str, asyncio.AbstractEventLoop]] = {}
"""The server of each open `working_for`, in any thread. That of a task which never ends counts until its loop is closed."""


def current_server() -> str:
    """Return the server that this task works for; empty if that is not known."""
    return _server.get()


@contextmanager
def working_for(server: str) -> Iterator[None]:
    """Attribute the log records of a block, and of the tasks that it starts, to a server; to none if that is empty."""
    key = object()
    _in_use[key] = server, asyncio.get_running_loop()
    token = _server.set(server)
    try:
        yield
    finally:
        del _in_use[key]
        with suppress(ValueError):  # the garbage collector closes a coroutine in any context
            _server.reset(token)


def _name_the_server(record: logging.LogRecord) -> bool:
    if server := _server.get():
        record.api_server = server
        if any(other not in {server, ""} and not loop.is_closed() for other, loop in _in_use.copy().values()):
            record.msg = f"[{server.replace('%', '%%') if record.args else server}] {record.msg}"
    return True


for _name in LOGGERS:
    logging.getLogger(_name).addFilter(_name_the_server)
