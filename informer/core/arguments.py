"""Describes a wrong argument in an error message, without revealing an object that was passed by mistake."""

from __future__ import annotations

_SCALARS = (str, int, float, type, type(None))


def describe_argument(value: object) -> str:
    """Return the repr of a scalar or of a flat list of scalars, and only the type of any other value.

    A dict, a model or raw JSON may be a Secret that was passed in place of its name or version, and errors get logged.
    """
    parts = value if isinstance(value, list | tuple | set) else [value]
    if all(isinstance(part, _SCALARS) for part in parts):
        return f"{value!r:.200}"
    return type(value).__name__
