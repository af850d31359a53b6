"""`Members`: an instance as JSON, with the facts about its keys that a write needs."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any


def fold(name: str) -> str:
    """Return what is left of a name without case and underscores."""
    return name.replace("_", "").lower()


def nearest_first(key: str, spellings: Iterable[str]) -> list[str]:
    """Return other spellings of a key in the order in which they count: `podIP` is nearer to `podIp` than `PODIP` is."""
    return sorted(spellings, key=lambda one: (sum(map(str.__ne__, one, key)), one))


class Members(dict[str, Any]):
    """The JSON members of one instance.

    Attributes:
        instance: The instance itself.
        unset: The keys that the author has not set. Only pydantic records that.
        empty_defaults: The keys whose value is None or empty, like their default.
        left_out: The keys that the class has and does not write for this instance.
        guessed: The name of the attribute, for each key that is only its camelCase.
        aliases: For a key, the others under which the class reads the same attribute.
    """

    def __init__(self, instance: object, members: Mapping[str, Any] | Iterable[tuple[str, Any]] = ()) -> None:
        super().__init__(members)
        self.instance = instance
        self.unset: set[str] = set()
        self.empty_defaults: set[str] = set()
        self.left_out: Collection[str] = ()
        self.guessed: dict[str, str] = {}
        self.aliases: dict[str, Sequence[str]] = {}

    def key_in(self, stored: Mapping[str, Any], key: str) -> str | None:
        """Return the spelling that one object has for a key; None if it has none."""
        if stored.get(key) is not None:
            return key
        others = self.aliases.get(key, ())
        if key in self.guessed:
            others = nearest_first(key, (one for one in stored if one not in self and fold(one) == fold(key)))
        return next((one for one in others if stored.get(one) is not None), key if key in stored else None)
