"""Decide which classes of a union may read an object, by the values of their `Literal` attributes, called tags.

Trying the classes in order is not enough. In `Mine | Other`, where `Other` accepts any `className`, an invalid `Mine`
would be served as an `Other`. So a class *claims* an object that has one of its tags, and only the classes with that tag
may read the object (`Selector`).

Not every `Literal` identifies a class. In `ByPort | ByName`, `protocol: TCP` is no reason to rule out `ByName`. A class is
therefore exempt from a claim if it does not declare that key, and requires a key that the claiming class lacks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache

import msgspec
from attrs import Factory, define, field, frozen
from msgspec import Raw


def _as_json(values: Iterable[object]) -> frozenset[bytes]:
    """Encode the values of a `Literal`. Unlike in Python, `1` and `true` then differ. Null counts as absent."""
    return frozenset(msgspec.json.encode(value, enc_hook=str) for value in values if value is not None)


@frozen
class Tag:
    """A `Literal` attribute.

    Attributes:
        key: Its folded JSON key.
        values: The JSON of each value of the `Literal`.
        find: Returns the attribute's JSON in an object, under any key that the class reads, or None.
    """

    key: str
    values: frozenset[bytes] = field(converter=_as_json)
    find: Callable[[Mapping[str, Raw]], bytes | None]

    def is_in(self, found: Mapping[str, Raw]) -> bool:
        """Return whether an object has one of the values."""
        stored = self.find(found)
        if stored is not None and b"\\" in stored:  # Go escapes more characters than msgspec does
            with suppress(msgspec.MsgspecError, UnicodeDecodeError):
                stored = msgspec.json.encode(msgspec.json.decode(stored, type=str))
        return stored in self.values


@frozen
class Outline:
    """What tells one branch of a union from the others. The keys are folded, and a map has none."""

    keys: frozenset[str] = Factory(frozenset)
    required_keys: frozenset[str] = Factory(frozenset)
    tags: Sequence[Tag] = ()


@define
class Selector:
    """Chooses among the branches of one union, which have these outlines."""

    outlines: Sequence[Outline]
    _tags: list[tuple[int, Tag]] = field(init=False)
    # The objects of a resource repeat a few combinations of tags.
    _eligible: Callable[[tuple[tuple[int, str], ...]], Sequence[int]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._tags = [(n, tag) for n, outline in enumerate(self.outlines) for tag in outline.tags]
        self._eligible = lru_cache(64)(self._eligible_under)

    @property
    def has_tags(self) -> bool:
        """Whether any branch can claim an object."""
        return bool(self._tags)

    def eligible(self, found: Mapping[str, Raw]) -> Sequence[int]:
        """Return the indexes of the branches that may read an object."""
        return self._eligible(tuple([(n, tag.key) for n, tag in self._tags if tag.is_in(found)]))

    def _eligible_under(self, claims: tuple[tuple[int, str], ...]) -> Sequence[int]:
        """Return the branches that no claim rules out. A claim is the index of a branch and the key of its tag."""
        allowed = [
            n
            for n, outline in enumerate(self.outlines)
            if all((n, key) in claims or _is_exempt(outline, self.outlines[claimant], key) for claimant, key in claims)
        ]
        # If classes claim the object by different keys, they can rule each other out. Then each of them gets a try.
        return allowed or sorted({claimant for claimant, _ in claims})


def _is_exempt(outline: Outline, claimant: Outline, key: str) -> bool:
    return key not in outline.keys and bool(outline.required_keys - claimant.keys)
