"""Lets the client tell its caller about the connection, though the sources between them pass on nothing but objects.

A context variable, since the wrappers in between are the program's own: they copy, rebuild and serialize options and pages.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

from attrs import frozen


@frozen
class Listener:
    """The functions that the client calls.

    Attributes:
        on_progress: events or new objects have arrived, even if a filter lets none of them through.
        on_connection: a watch is open over a connection, which can die in silence. The argument is the number of the
            client's other open watches. A source in memory never calls it.
    """

    on_progress: Callable[[], None] = lambda: None
    on_connection: Callable[[int], None] = lambda _others: None


# In a list that is emptied at the end: a pooled connection keeps a copy of the context, and with the listener a whole cache.
_listener: ContextVar[Sequence[Listener]] = ContextVar("informer.activity", default=())


def listener() -> Listener:
    """Return the listener of this context, or one that does nothing."""
    return next(iter(_listener.get()), Listener())


@contextmanager
def reported_to(new: Listener) -> Iterator[None]:
    """Set the listener of the requests that begin in this context."""
    before, current = _listener.get(), [new]
    _listener.set(current)
    try:
        yield
    finally:
        current.clear()
        _listener.set(before)  # `reset` would raise where the garbage collector closes an abandoned task
