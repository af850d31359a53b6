"""Decide which classes of a union may read an object, by the values of their `Literal` attributes, called tags.

Trying the classes in order is not enough. In `Mine | Other`, where `Other` accepts any `className`, an invalid `Mine`
would be served as an `Other`. So a class *claims* an object that has one of its tags, and only the classes with that tag
may read the object (`Selector`).

Not every `Literal` identifies a class. In `ByPort | ByName`, `protocol: TCP` is no reason to rule out `ByName`. A class is
therefore exempt from a claim if it does not declare that key, and requires a key that the claiming class lacks.
And if an object contradicts a class's `engine: Literal["postgres"]`, or lacks it although it is required, then it is not
of that class, so the class's `tier: Literal["small", "large"]` claims nothing.
"""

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
        is_exhaustive: The attribute accepts no other values, unlike `Literal["auto"] | int`.
    """

    key: str
    values: frozenset[bytes] = field(converter=_as_json)
    find: Callable[[Mapping[str, Raw]], bytes | None]
    is_exhaustive: bool

    @property
    def is_constant(self) -> bool:
        """Whether the attribute has only one valid value."""
        return self.is_exhaustive and len(self.values) == 1

    def matches(self, found: Mapping[str, Raw]) -> bool | None:
        """Return whether an object has one of the values, or None if it lacks the attribute."""
        stored = self.find(found)
        if stored is None or stored == b"null":
            return None
        if b"\\" in stored:  # Go escapes more characters than msgspec does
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
    _eligible: Callable[[tuple[bool | None, ...]], Sequence[int]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._tags = [(n, tag) for n, outline in enumerate(self.outlines) for tag in outline.tags]
        self._eligible = lru_cache(64)(self._eligible_under)

    @property
    def has_tags(self) -> bool:
        """Whether any branch can claim an object."""
        return bool(self._tags)

    def eligible(self, found: Mapping[str, Raw]) -> Sequence[int]:
        """Return the indexes of the branches that may read an object."""
        return self._eligible(tuple([tag.matches(found) for _, tag in self._tags]))

    def _eligible_under(self, matches: tuple[bool | None, ...]) -> Sequence[int]:
        """Return the branches that no claim rules out, given the result of `Tag.matches` for each tag."""
        results = [(n, tag, match) for (n, tag), match in zip(self._tags, matches, strict=True)]
        contradicted = {n for n, tag, match in results if _contradicts(self.outlines[n], tag, match)}
        claims = {(n, tag.key) for n, tag, match in results if match and (tag.is_constant or n not in contradicted)}
        allowed = [
            n
            for n, outline in enumerate(self.outlines)
            if all((n, key) in claims or _is_exempt(outline, self.outlines[claimant], key) for claimant, key in claims)
        ]
        # If classes claim the object by different keys, they can rule each other out. Then each of them gets a try.
        return allowed or sorted({claimant for claimant, _ in claims})


def _contradicts(outline: Outline, tag: Tag, match: bool | None) -> bool:
    """Return whether the result of `tag.matches` shows that an object was not meant for the class of the tag."""
    if not tag.is_constant:
        return False
    return tag.key in outline.required_keys if match is None else not match


def _is_exempt(outline: Outline, claimant: Outline, key: str) -> bool:
    return key not in outline.keys and bool(outline.required_keys - claimant.keys)
