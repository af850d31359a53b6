"""Lets the client tell its caller that the server is making progress, though a filter between them lets nothing through.

A context variable, since the wrappers in between are the program's own: they copy, rebuild and serialize options and pages.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

# In a list that is emptied at the end: a pooled connection keeps a copy of the context, and with the function a whole cache.
_listener: ContextVar[Sequence[Callable[[], None]]] = ContextVar("informer.activity", default=())


def listener() -> Callable[[], None]:
    """Return the function to call when events or new objects have arrived."""
    return next(iter(_listener.get()), lambda: None)


@contextmanager
def reported_to(function: Callable[[], None]) -> Iterator[None]:
    """Make a function the listener of the requests that begin in this context."""
    before, current = _listener.get(), [function]
    _listener.set(current)
    try:
        yield
    finally:
        current.clear()
        _listener.set(before)  # `reset` would raise where the garbage collector closes an abandoned task
