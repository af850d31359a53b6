"""Lets the client tell its caller that the server is making progress, though a filter between them lets nothing through.

A context variable, since the wrappers in between are the program's own: they copy, rebuild and serialize options and pages.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_listener: ContextVar[Callable[[], None]] = ContextVar("informer.activity", default=lambda: None)


def listener() -> Callable[[], None]:
    """Return the function to call when events or new objects have arrived."""
    return _listener.get()


@contextmanager
def reported_to(function: Callable[[], None]) -> Iterator[None]:
    """Make a function the listener of the requests that begin in this context."""
    before = _listener.get()
    _listener.set(function)
    try:
        yield
    finally:
        _listener.set(before)  # `reset` would raise where the garbage collector closes an abandoned task
