"""Validates names that the caller supplies, so that a mistake fails at once and not in every later request."""

import re
from collections.abc import Callable, Iterable

from informer._core.arguments import require_iterable, require_string

_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_SUBDOMAIN = re.compile(rf"{_LABEL}(\.{_LABEL})*")


def require_lease_name(name: str) -> None:
    """Raise ValueError unless this is a valid name for a Lease."""
    require_string("name", name)
    if len(name) > 253 or not _SUBDOMAIN.fullmatch(name):
        raise ValueError(
            "a Lease needs a name of at most 253 lower-case letters, digits, '-' and '.', with a letter or digit at both ends and"
            f" around each '.', not {name!r}; try {_suggest(name)!r}"
        )


def require_field_manager(name: str) -> None:
    """Raise ValueError unless this is a valid name for a field manager."""
    require_string("name", name)
    if not name.isprintable() or len(name.encode()) > 128:
        raise ValueError(
            "the operator's name is the field manager of its writes, so it must be at most 128 bytes of printable characters,"
            f" not {name!r}; try {_suggest(name)!r}"
        )


def name_set(argument: str, names: Iterable[str]) -> frozenset[str]:
    """Return an argument's names as a set. Raise TypeError for a single string, which would be split into letters."""
    require_iterable(argument, names)
    if isinstance(names, str):
        raise TypeError(f"{argument} must be a list of names, not a string; write {argument}=[{names!r}]")
    found = frozenset(names)
    if not all(isinstance(name, str) for name in found):
        raise TypeError(f"{argument} must be a list of names (strings), not {names!r}")
    return found


def _suggest(name: str) -> str:
    """Return a similar name that is valid for both a Lease and a field manager."""
    return re.sub("[^a-z0-9]+", "-", name.lower())[:63].strip("-") or "my-operator"


def function_name(function: Callable[..., object]) -> str:
    """Return the name of a function, of the one inside a `partial`, or of the class of a callable object."""
    function = getattr(function, "func", function)
    return getattr(function, "__name__", type(function).__name__)
