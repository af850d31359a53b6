"""Rejects an argument of the wrong type, as `informer._core.arguments` does, which this folder may not import."""

import inspect
from collections.abc import Iterable
from typing import Final

LIST_THE_PODS: Final = (
    "so the node could look empty; pass list(pods), and create that list before anything else reads them"
)


def require_instance(name: str, value: object, cls: type, expected: str, *, optional: bool = False) -> None:
    """Raise `TypeError` unless the argument is an instance of the class, or is None and `optional`."""
    if not (isinstance(value, cls) or (value is None and optional)):
        raise TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def require_pods(pods: object) -> None:
    """Raise `TypeError` unless the argument `pods` can be iterated, and `ValueError` if it is a used generator."""
    require_instance("pods", pods, Iterable, "a list of pods")
    if inspect.isgenerator(pods) and inspect.getgeneratorstate(pods) != inspect.GEN_CREATED:
        raise ValueError(f"pods is a partly read or exhausted generator, {LIST_THE_PODS}")


def require_flags(**flags: object) -> None:
    """Raise `TypeError` for a flag that is not True or False.

    Otherwise the string "false", read from an environment variable, would switch on an option such as `force`.
    """
    for name, flag in flags.items():
        if flag not in (True, False):
            raise TypeError(f"{name} must be True or False, not {flag!r}")


def require_clock(clock: object) -> None:
    """Raise `TypeError` unless the argument `clock` is a function."""
    if not callable(clock):
        raise TypeError(f"clock must be a function such as time.monotonic, not {type(clock).__name__}")
