"""Checks the callbacks of blocking callers, and adapts those that run in one of the library's threads."""

import functools
from collections.abc import Callable

from informer._core.arguments import is_asynchronous


def require_plain(function: object, what: str) -> None:
    """Raise TypeError unless the argument is a plain function or None. `what` names it in the error."""
    if function is None:
        return
    if not callable(function):
        raise TypeError(
            f"{what} must be a function, not {type(function).__name__};"
            " if you wrote a call such as f(), pass f without the parentheses"
        )
    if is_asynchronous(function):
        raise TypeError(
            f"{what} must be a synchronous function (def, not async def),"
            " because the blocking API has no event loop to await it on"
        )


def for_thread[**P](function: Callable[P, object], what: str) -> Callable[P, None]:
    """Return a function that does the same, but turns `sys.exit()` into an ordinary error.

    SystemExit would end the private event loop, and with it everything else on the connection, but not the process.
    """
    require_plain(function, what)

    @functools.wraps(function, updated=())
    def call(*args: P.args, **kwargs: P.kwargs) -> None:
        try:
            function(*args, **kwargs)
        except SystemExit as error:
            raise RuntimeError(
                f"{what} called sys.exit(), which ends the process only in the main thread; set a threading.Event that"
                " the main thread waits for, or iterate over changes() there"
            ) from error

    # A handler is named after its first callback, and `wraps` finds no name on a partial or a callable object.
    call.__qualname__ = getattr(function, "__qualname__", type(function).__name__)
    return call
