"""Validate duration arguments, which may be a finite number of seconds or a timedelta."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any


def seconds(value: Any, what: str) -> float:
    """Convert a duration to seconds. `what` names the argument in the error message.

    Raises:
        ValueError: The value is neither a finite number nor a timedelta. Booleans are rejected too, because `True`
            would silently mean one second.
    """
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not _finite(value):
        raise ValueError(f"{what} must be a finite number of seconds or a timedelta, not {value!r}")
    return float(value)


def _finite(value: float) -> bool:
    try:
        return math.isfinite(value)
    except OverflowError:  # an int too large for a float
        return False


def at_least(limit: float, value: Any, what: str) -> float:
    """Convert a duration to seconds, and check that it is not below `limit`.

    Raises:
        ValueError: The value is neither a finite number nor a timedelta, or it is below `limit`.
    """
    number = seconds(value, what)
    if number < limit:
        raise ValueError(f"{what} must be at least {limit:g}, not {value!r}")
    return number
