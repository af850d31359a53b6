"""Tell the `Manager`s of this process about a write that this library has made elsewhere, such as a cordon.

A `Manager` skips a write if a cache shows it to be a no-op. It must not do so while that cache lacks an earlier write,
which the skipped one may be meant to undo.
"""

import asyncio
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from informer._client.http.transport import Transport
from informer._core.resource import Resource


class Announcement(NamedTuple):
    """One write. The uid is empty if its outcome is unknown, and the resourceVersion also after a deletion."""

    resource: Resource
    key: str
    uid: str = ""
    version: str = ""


class _Listener(NamedTuple):
    server: object
    loop: asyncio.AbstractEventLoop
    thread: int


_listeners: dict[Callable[[Announcement], None], _Listener] = {}


@contextmanager
def listening(api: Transport, receive: Callable[[Announcement], None]) -> Iterator[None]:
    """Inside the block, call `receive` on the current event loop for each write to a client's API server."""
    _listeners[receive] = _Listener(_server(api), asyncio.get_running_loop(), threading.get_ident())
    try:
        yield
    finally:
        del _listeners[receive]


def announce(api: Transport, write: Announcement, *, known_to: object = None) -> None:
    """Report a write that was made with a client to every listener except `known_to`. Any thread may call this."""
    for receive, listener in _listeners.copy().items():
        if receive == known_to or listener.server != _server(api):
            continue
        if listener.thread == threading.get_ident():
            receive(write)
        else:
            with suppress(RuntimeError):  # the listener's loop has just been closed
                listener.loop.call_soon_threadsafe(receive, write)


def _server(api: Transport) -> object:
    """Identify a client's API server by its address, or else by the client."""
    return api.server or id(api.identity)
