"""Validates a user's callbacks when they are registered, so that a mistake does not wait for the first call."""

import inspect
from annotationlib import Format
from collections.abc import Callable
from functools import partial


def signature_of(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature of a user's callable, whose annotations may name imports under TYPE_CHECKING."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)


def require_takes(function: Callable[..., object] | None, count: int, what: str) -> None:
    """Check that a function can be called with `count` positional arguments. `what` names it in the error.

    Raises:
        TypeError: It has an incompatible signature, or is neither callable nor None.
    """
    if function is None:
        return
    if not callable(function):
        raise TypeError(
            f"{what} must be a function, not {type(function).__name__};"
            " if you wrote a call such as f(), pass f without the parentheses"
        )
    try:
        signature = signature_of(function)
    except ValueError, TypeError:  # Some built-in functions have no signature.
        return
    try:
        signature.bind(*[None] * count)
    except TypeError as error:
        name = getattr(function, "__qualname__", type(function).__name__)
        raise TypeError(
            f"{what} must accept {count} positional argument{'s' * (count != 1)}, but its signature is"
            f" {name}{signature}: {error}"
        ) from None


def is_asynchronous(function: Callable[..., object]) -> bool:
    """Return whether a callable is `async def`, looking through `functools.partial` and an object's `__call__`."""
    while isinstance(function, partial):
        function = function.func
    candidates = (function, type(function).__call__)
    return any(inspect.iscoroutinefunction(one) or inspect.isasyncgenfunction(one) for one in candidates)
