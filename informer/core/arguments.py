"""Reports a wrong argument by its name, before it can fail inside the library.

An error never shows an object, because it may be a Secret that was passed by mistake.
"""

from __future__ import annotations

from datetime import timedelta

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


def require_member(name: str, value: object, member: str, expected: str) -> None:
    """Raise `TypeError` unless the argument has a member that the expected type has."""
    if not _has_member(value, member):
        raise wrong_type(name, value, expected)


def require_source(value: object) -> None:
    """Raise `TypeError` unless the argument `source` has the `resource` of a `ListerWatcher`."""
    if not _has_member(value, "resource"):
        raise TypeError(
            f"source must be a ListerWatcher, such as ApiListerWatcher(api, resource), not {type(value).__name__};"
            " a source needs a `resource` attribute as well as list() and watch()"
        )


def require_string(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument is a string."""
    require_member(name, value, "strip", "a string")


def require_iterable(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument can be iterated."""
    require_member(name, value, "__iter__", "a list")


def require_hashable(name: str, value: object, expected: str = "a string") -> None:
    """Raise `TypeError` unless the argument can be the key of a dict."""
    if getattr(type(value), "__hash__", None) is None:
        raise wrong_type(name, value, expected)


def require_number(name: str, value: object, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument is a number, or is None and `optional`."""
    if value is None and optional:
        return
    if not hasattr(value, "__float__"):
        raise wrong_type(name, value, "a number")


def require_seconds(name: str, value: object, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument is a number of seconds, or is None and `optional`."""
    if (value is None and optional) or hasattr(value, "__float__"):
        return
    if isinstance(value, timedelta):
        raise TypeError(f"{name} must be a number of seconds, not a timedelta; pass its total_seconds()")
    raise wrong_type(name, value, "a number of seconds")


def require_page_size(value: object) -> None:
    """Raise `TypeError` or `ValueError` unless the argument `page_size` is a positive integer or None."""
    if value is None:
        return
    if isinstance(value, bool) or not isinstance(value, int):
        raise wrong_type("page_size", value, "a positive integer or None")
    if value < 1:
        raise ValueError(f"page_size must be at least 1, or None for the default, not {value}")


def _has_member(value: object, member: str) -> bool:
    return hasattr(type(value), member) or hasattr(value, member)  # asking the class first runs no property


def require_optional_bool(name: str, value: object) -> None:
    """Raise TypeError unless a value is True, False or None. A string such as "false" would count as consent."""
    if value is not None and not isinstance(value, bool):
        raise wrong_type(name, value, "True or False")
