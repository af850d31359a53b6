"""Rejects an argument of the wrong type, as `informer.core.arguments` does, which this folder may not import."""

from __future__ import annotations


def require_member(
    name: str, value: object, member: str | tuple[str, ...], expected: str, *, optional: bool = False
) -> None:
    """Raise `TypeError` unless the argument has a member of the expected type, or is None and `optional`.

    This does not ask for a class, so that mocks and duck types pass. A test double may have only the members
    that one code path uses, so if the paths differ, pass a tuple with a member for each. One of them is enough.
    """
    if value is None and optional:
        return
    members = (member,) if isinstance(member, str) else member
    if not any(hasattr(value, one) for one in members):
        raise TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def require_key(name: str, value: object) -> None:
    """Raise `TypeError` unless the argument can be a key of the throttle."""
    if getattr(type(value), "__hash__", None) is None:
        raise TypeError(f"{name} must be hashable, such as the name of a node, not {type(value).__name__}")


def require_pods(pods: object) -> None:
    """Raise `TypeError` unless the argument `pods` can be iterated."""
    require_member("pods", pods, ("__iter__", "__getitem__"), "a list of pods")


def require_clock(clock: object) -> None:
    """Raise `TypeError` unless the argument `clock` is a function."""
    require_member("clock", clock, "__call__", "a function such as time.monotonic")
