"""Decide which classes of a union may read an object, by the values of their `Literal` attributes, called tags.

Trying the classes in order is not enough. In `Mine | Other`, where `Other` accepts any `className`, an invalid `Mine`
would be served as an `Other`. So a class *claims* an object that has one of its tags, and only the classes with that tag
may read the object (`eligible`).

Not every `Literal` identifies a class. In `ByPort | ByName`, `protocol: TCP` is no reason to rule out `ByName`. A class is
therefore exempt from a claim if it does not declare that key, and requires a key that the claiming class lacks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from enum import Enum
from typing import NamedTuple

import msgspec
from attrs import Factory, frozen
from msgspec import Raw


class Tag(NamedTuple):
    """A `Literal` attribute.

    Attributes:
        key: Its folded JSON key.
        values: The values of the `Literal`.
        find: Returns the attribute's JSON in an object, under any key that the class reads, or None.
    """

    key: str
    values: Collection[object]
    find: Callable[[Mapping[str, Raw]], bytes | None]

    def is_in(self, found: Mapping[str, Raw]) -> bool:
        """Return whether an object has one of the values. Null counts as absent."""
        try:
            stored = msgspec.json.decode(self.find(found) or b"null", type=str | int | bool)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return False
        values = (value.value if isinstance(value, Enum) else value for value in self.values)
        return any(type(value) is type(stored) and value == stored for value in values)  # 1 == True in Python


@frozen
class Outline:
    """What tells one branch of a union from the others. The keys are folded, and a map has none."""

    keys: frozenset[str] = Factory(frozenset)
    required_keys: frozenset[str] = Factory(frozenset)
    tags: Sequence[Tag] = ()


def eligible(outlines: Sequence[Outline], found: Mapping[str, Raw]) -> list[int]:
    """Return the indexes of the branches that may read an object."""
    matched = [{tag.key for tag in outline.tags if tag.is_in(found)} for outline in outlines]
    claims = [(outline, key) for outline, keys in zip(outlines, matched, strict=True) for key in keys]
    allowed = [
        n
        for n, outline in enumerate(outlines)
        if all(key in matched[n] or _is_exempt(outline, claimant, key) for claimant, key in claims)
    ]
    # If classes claim the object by different keys, they can rule each other out. Then each of them gets a try.
    return allowed or [n for n, keys in enumerate(matched) if keys]


def _is_exempt(outline: Outline, claimant: Outline, key: str) -> bool:
    return key not in outline.keys and bool(outline.required_keys - claimant.keys)
