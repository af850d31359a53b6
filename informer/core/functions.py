"""Checks of the functions that a user passes: when they are passed, and not at their first call."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial


def require_takes(function: Callable[..., object] | None, count: int, what: str) -> None:
    """Refuse a function that cannot be called with so many arguments: now, and not at the first change.

    Raises:
        TypeError: it takes fewer, or more, or keyword arguments only; or it is no function.
    """
    if function is None:
        return
    if not callable(function):
        raise TypeError(f"{what} must be a function, not {type(function).__name__}; pass it without calling it")
    try:
        signature = inspect.signature(function)
    except (ValueError, TypeError):  # some builtins have none
        return
    try:
        signature.bind(*[None] * count)
    except TypeError as error:
        name = getattr(function, "__qualname__", type(function).__name__)
        raise TypeError(
            f"{what} is called with {count} positional argument{'s' * (count > 1)}, and {name}{signature}"
            f" does not take that: {error}"
        ) from None


def is_asynchronous(function: Callable[..., object]) -> bool:
    """True if a call only makes a coroutine or an asynchronous generator, also behind a `partial` or an object's `__call__`."""
    while isinstance(function, partial):
        function = function.func
    candidates = (function, type(function).__call__)
    return any(inspect.iscoroutinefunction(one) or inspect.isasyncgenfunction(one) for one in candidates)
