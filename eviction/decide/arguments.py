"""Rejects an argument of the wrong type, as `informer.core.arguments` does, which this folder may not import."""

from __future__ import annotations


def require_member(name: str, value: object, member: str, expected: str, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument has a member of the expected type, or is None and `optional`."""
    if not (hasattr(value, member) or (value is None and optional)):
        raise TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def require_key(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument can be a key of the throttle."""
    if getattr(type(value), "__hash__", None) is None:
        raise TypeError(f"{name} must be hashable, such as the name of a node, not {type(value).__name__}")


def require_pods(pods: object) -> None:
    """Raise `TypeError` unless the argument `pods` can be iterated."""
    require_member("pods", pods, "__iter__", "a list of pods")


def require_flags(**flags: object) -> None:
    """Raise `TypeError` for a flag that is not True or False.

    Otherwise the string "false", read from an environment variable, would switch on an option such as `force`.
    """
    for name, flag in flags.items():
        if flag not in (True, False):
            raise TypeError(f"{name} must be True or False, not {flag!r}")


def require_clock(clock: object) -> None:
    """Raise `TypeError` unless the argument `clock` is a function."""
    require_member("clock", clock, "__call__", "a function such as time.monotonic")
