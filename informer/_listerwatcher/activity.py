"""A side channel through which the HTTP client reports connection activity to the reflector and the pager.

The listener travels in a context variable instead of in the options or pages. User-written wrappers sit between the
client and the reflector, and they may copy, rebuild or serialize options and pages, which would lose the listener.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar

from attrs import evolve, frozen


@frozen
class Listener:
    """The callbacks through which the client reports activity.

    Attributes:
        on_progress: Called when events or new objects have arrived, even if a filter drops all of them.
        on_connection: Called when a watch has opened over a network connection, which could later die without an
            error. The argument is the number of the client's other open watches. In-memory sources never call it.
        wants_items: False for a list that is sent only for its `resourceVersion`. Its items never reach the cache, so
            they must not change the quarantine either.
    """

    on_progress: Callable[[], None] = lambda: None
    on_connection: Callable[[int], None] = lambda _others: None
    wants_items: bool = True


# The listener is wrapped in a list that `reported_to` empties on exit. A pooled connection keeps a copy of the context,
# and would otherwise keep the listener, and through it a whole cache, in memory.
_listener: ContextVar[Sequence[Listener]] = ContextVar("informer.activity", default=())


def listener() -> Listener:
    """Return the listener of the current context, or a no-op listener if none is set."""
    return next(iter(_listener.get()), Listener())


@contextmanager
def reported_to(new: Listener) -> Iterator[None]:
    """Report the activity of the requests that start inside the `with` block to the listener `new`."""
    before, current = _listener.get(), [new]
    _listener.set(current)
    try:
        yield
    finally:
        current.clear()
        # Not `reset`, which raises if the garbage collector closes an abandoned task in another context.
        _listener.set(before)


def version_only() -> AbstractContextManager[None]:
    """Tell the sources that the items of the lists inside the `with` block will be discarded."""
    return reported_to(evolve(listener(), wants_items=False))
