"""Reports a wrong argument by its name, before it can fail inside the library.

An error never shows an object, because it may be a Secret that was passed by mistake.
"""

from collections.abc import Iterable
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
