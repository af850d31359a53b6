"""What the other objects of a resource have at the place of a suspect value."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from attrs import Factory, define

from informer.checks import formats
from informer.codec.fields import Steps
from informer.diagnosis import conventions
from informer.diagnosis.suspects import Suspects, type_of, values_at

WORD = re.compile(r"[A-Za-z]{2,30}")


@define
class Peers:
    """The values that a sample of objects has at a place.

    Attributes:
        right: how many objects have a value of the wanted sort.
        alike: how many have one that fits the error.
        other: how many have one that is neither, and no mere word.
        lacking: how many have the field's parent without the field.
        words: such as `Never`, in a field of durations.
        types: of the values that do not fit the error.
    """

    right: int = 0
    alike: int = 0
    other: int = 0
    lacking: int = 0
    words: set[str] = Factory(set)
    types: Counter[str] = Factory(Counter)

    @classmethod
    def at(cls, steps: Steps, suspects: Suspects, sample: Sequence[bytes], example: bytes) -> Peers:
        """Count them. `example` is an object with a suspect there."""
        peers = cls()
        # `[*]` stands for keys and indexes, and a list says nothing about the members of an object in its place.
        ends = {type(found.path[-1]) for found in values_at(example, steps)}
        for raw in dict.fromkeys([*sample, example]):
            values = [one.raw for one in values_at(raw, steps, absent=True) if type(one.path[-1]) in ends or not ends]
            sorts = {peers._sort(value, steps, suspects) for value in values}
            # What passes for a map may be a struct, whose other members say nothing about this one.
            in_struct = "alike" in sorts and steps[-1] is None and str in ends and suspects.clues.found != "null"
            peers.right += "right" in sorts and not in_struct
            peers.alike += "alike" in sorts
            peers.other += "other" in sorts
            peers.lacking += "lacking" in sorts
        return peers

    @property
    def usual(self) -> bool:
        """Several objects have such a value, and none has the wanted sort: that is how this field is."""
        return not self.right and self.alike + self.other > 1

    def _sort(self, raw: bytes, steps: Steps, suspects: Suspects) -> str:
        """The attribute that counts a value; empty for one that shows nothing."""
        clues, check = suspects.clues, suspects.check
        if not raw or (raw == b"null" and clues.found != "null"):
            return "lacking"
        if suspects.fits(raw):
            return "alike"
        self.types[type_of(raw)] += 1
        text = formats.string_of(raw)[0]
        if check is None:
            right = text in clues.words if clues.of_text else type_of(raw) != clues.found
            return "right" if right else "other" if clues.words else ""
        if check.judge(raw) is None:
            return "right" if conventions.shows_the_type(clues.fault, steps, raw) else ""
        if WORD.fullmatch(text):
            self.words.add(text)
            return ""
        return "other"
