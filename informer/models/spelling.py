"""Compare the name of a Python attribute with the keys of a JSON object."""

from __future__ import annotations

import logging
from collections.abc import Iterable

_log = logging.getLogger("informer.models")


def fold(name: str) -> str:
    """Remove case and underscores from a name, so that `pod_ip`, `podIp` and `podIP` compare equal."""
    return name.replace("_", "").lower()


def nearest_first(key: str, spellings: Iterable[str]) -> list[str]:
    """Sort other spellings of `key` by precedence, for an object that has several of them.

    The spelling with the fewest differing characters wins: for `podIp`, `podIP` comes before `PODIP`.
    """

    def distance(spelling: str) -> tuple[int, str]:
        differing_characters = sum(map(str.__ne__, spelling, key))
        return differing_characters, spelling

    return sorted(spellings, key=distance)


def warn_of_missed_key(class_name: str, attribute: str, key: str, found_key: str) -> None:
    """Warn that a class which names its keys explicitly does not read a key that is only spelled differently."""
    _log.warning(
        "%s.%s reads the key %r, but an object has %r, whose value is lost. To fix it, name that key:"
        " msgspec.field(name=%r), pydantic.Field(alias=%r), or metadata={'json': %r}",
        *(class_name, attribute, key, found_key, found_key, found_key, found_key),
    )


def warn_of_timedelta(attribute: str) -> None:
    """Warn that msgspec or pydantic will not read Go's duration format into a plain `timedelta`."""
    _log.warning(
        "%s is a timedelta, which its library reads as ISO 8601 (PT10M). For Go's 10m, declare it as informer.Duration",
        attribute,
    )
