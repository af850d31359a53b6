"""Checks the caller's values, durations and functions, and reports a wrong one by its name before it can fail inside the library.

An error never shows an object, because it may be a Secret that was passed by mistake.
"""

import inspect
import sys
from annotationlib import Format
from collections.abc import Callable, Iterable
from datetime import timedelta
from functools import partial
from numbers import Real

_SCALARS = (str, int, float, type, type(None))


def describe_argument(value: object) -> str:
    """Return the repr of a scalar or of a flat list of scalars, and only the type of any other value.

    A dict, a model or raw JSON may be a Secret that was passed in place of its name or version, and errors get logged.
    """
    parts = value if isinstance(value, list | tuple | set) else [value]
    if all(isinstance(part, _SCALARS) for part in parts):
        return f"{value!r:.200}"
    return type(value).__name__


def wrong_type(name: str, value: object, expected: str) -> TypeError:
    """Return the error for an argument that is not what `expected` describes."""
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def require_instance(name: str, value: object, cls: type, expected: str) -> None:
    """Raise `TypeError` unless the argument is an instance of the class, which `expected` describes."""
    if not isinstance(value, cls):
        raise wrong_type(name, value, expected)


def require_source(value: object) -> None:
    """Raise `TypeError` unless the argument `source` has the `resource` of a `ListerWatcher`, which is a protocol."""
    if not (hasattr(type(value), "resource") or hasattr(value, "resource")):  # asking the class first runs no property
        raise TypeError(
            f"source must be a ListerWatcher, such as ApiListerWatcher(api, resource), not {type(value).__name__};"
            " a source needs a `resource` attribute as well as list() and watch()"
        )


def require_string(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument is a string."""
    require_instance(name, value, str, "a string")


def plain_string(text: str) -> str:
    """Return a string as an exact `str`, because a member of a `class X(str, Enum)` formats as its name.

    A value of another type is returned unchanged, for the caller to reject.
    """
    return str.__str__(text) if isinstance(text, str) else text


def require_iterable(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument can be iterated."""
    require_instance(name, value, Iterable, "a list")


def require_number(name: str, value: object, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument is a number, or is None and `optional`."""
    if value is not None or not optional:
        require_instance(name, value, Real, "a number")


def require_page_size(value: object) -> None:
    """Raise `TypeError` or `ValueError` unless the argument `page_size` is a positive integer or None."""
    if value is None:
        return
    if isinstance(value, bool) or not isinstance(value, int):
        raise wrong_type("page_size", value, "a positive integer or None")
    if value < 1:
        raise ValueError(f"page_size must be at least 1, or None for the default, not {value}")


def require_optional_bool(name: str, value: object) -> None:
    """Raise TypeError unless a value is True, False or None. A string such as "false" would count as consent."""
    if value is not None and not isinstance(value, bool):
        raise wrong_type(name, value, "True or False")


class DurationTypeError(TypeError, ValueError):
    """A duration has the wrong type. It is a ValueError too, so that one `except` catches every invalid duration."""


def as_seconds(value: float | timedelta, what: str) -> float:
    """Convert a duration to seconds. `what` names the argument in the error message.

    Raises:
        DurationTypeError: The value is neither a number nor a timedelta. Booleans are rejected too, because `True`
            would silently mean one second.
        ValueError: The number is not finite.
    """
    if isinstance(value, bool) or not isinstance(value, int | float | timedelta):
        raise DurationTypeError(f"{what} must be a finite number of seconds or a timedelta, not {type(value).__name__}")
    number = total_seconds(value)
    if not abs(number) <= sys.float_info.max:  # also true of NaN, and of an int that is too large for a float
        raise ValueError(f"{what} must be a finite number of seconds or a timedelta, not {number!r:.30}")
    return number


def as_optional_seconds(value: float | timedelta | None, what: str) -> float | None:
    """Like `as_seconds`, but None stays None."""
    return None if value is None else as_seconds(value, what)


def total_seconds(value: float | timedelta) -> float:
    """Convert a timedelta and leave any other value unchecked, for an attrs converter, which lacks the field's name."""
    return value.total_seconds() if isinstance(value, timedelta) else value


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
