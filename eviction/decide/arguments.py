"""Rejects an argument of the wrong type, as `informer.core.arguments` does, which this folder may not import."""

from __future__ import annotations


def require_method(name: str, value: object, method: str, expected: str, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument has a method of the expected type, or is None and `optional`.

    This does not ask for a class, so that mocks and duck types pass.
    """
    if value is None and optional:
        return
    if getattr(value, method, None) is None:
        raise TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def require_key(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument can be a key of the throttle."""
    if getattr(type(value), "__hash__", None) is None:
        raise TypeError(f"{name} must be hashable, such as the name of a node, not {type(value).__name__}")


def require_clock(clock: object) -> None:
    """Raise `TypeError` unless the argument `clock` is a function."""
    require_method("clock", clock, "__call__", "a function such as time.monotonic")
