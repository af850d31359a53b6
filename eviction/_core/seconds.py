"""The rule for every duration argument: a finite number of seconds, or a timedelta.

`informer._core.arguments` has the same rule, because neither package may import the other here.
"""

import sys
from datetime import timedelta
from typing import Any


class DurationTypeError(TypeError, ValueError):
    """A duration has the wrong type. It is a ValueError too, so that one `except` catches every invalid duration."""


def seconds(value: Any, what: str) -> float:
    """Convert a duration to seconds. `what` names the argument in the error message.

    Raises:
        DurationTypeError: The value is neither a number nor a timedelta. Booleans are rejected too, because `True`
            would silently mean one second.
        ValueError: The number is not finite.
    """
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise DurationTypeError(f"{what} must be a finite number of seconds or a timedelta, not {type(value).__name__}")
    if not abs(value) <= sys.float_info.max:  # also true of NaN, and of an int that is too large for a float
        raise ValueError(f"{what} must be a finite number of seconds or a timedelta, not {value!r:.30}")
    return float(value)


def at_least(limit: float, value: Any, what: str) -> float:
    """Convert a duration to seconds, and check that it is not below `limit`.

    Raises:
        ValueError: The value is neither a finite number nor a timedelta, or it is below `limit`.
    """
    number = seconds(value, what)
    if number < limit:
        raise ValueError(f"{what} must be at least {limit:g}, not {value!r}")
    return number
