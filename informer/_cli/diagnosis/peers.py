"""Compares a suspect value with the values that other objects of the resource have in the same field."""

import re
from collections import Counter
from collections.abc import Sequence

from attrs import Factory, define

from informer._cli.diagnosis import conventions
from informer._cli.diagnosis.suspects import Suspects, type_of, values_at
from informer._codec.fields import Steps
from informer.checks import _formats as formats
from informer.checks._field_checks import parsed

WORD = re.compile(r"[A-Za-z]{2,30}")


@define
class Peers:
    """Statistics about one field across a sample of objects.

    Attributes:
        right: The number of objects with a value that the decoder would accept.
        alike: The number of objects with a value that matches the error.
        other: The number of objects with any other value, apart from a single word.
        lacking: The number of objects that have the field's parent but not the field.
        words: The single words that occur instead of the expected format, such as `Never` in a duration field.
        types: The JSON types of the values that do not match the error.
    """

    right: int = 0
    alike: int = 0
    other: int = 0
    lacking: int = 0
    words: set[str] = Factory(set)
    types: Counter[str] = Factory(Counter)

    @classmethod
    def at(cls, steps: Steps, suspects: Suspects, sample: Sequence[bytes], example: bytes) -> Peers:
        """Collect the statistics for a field path. `example` is an object that has a suspect value there."""
        peers = cls()
        # `[*]` matches both map keys and list indexes. Only compare containers of the same type as in the example.
        ends = {type(found.path[-1]) for found in values_at(example, steps)}
        for raw in dict.fromkeys([*sample, example]):
            values = [one.raw for one in values_at(raw, steps, absent=True) if type(one.path[-1]) in ends or not ends]
            sorts = {peers._sort(value, steps, suspects) for value in values}
            # What looks like a map may be a struct, whose other fields say nothing about the type of the suspect one.
            in_struct = "alike" in sorts and steps[-1] is None and str in ends and suspects.clues.found != "null"
            peers.right += "right" in sorts and not in_struct
            peers.alike += "alike" in sorts
            peers.other += "other" in sorts
            peers.lacking += "lacking" in sorts
        return peers

    @property
    def usual(self) -> bool:
        """Whether several objects have a value that the decoder would reject, and none has an accepted value.

        Such values are then probably normal for this field, and the error is about another field.
        """
        return not self.right and self.alike + self.other > 1

    def _sort(self, raw: bytes, steps: Steps, suspects: Suspects) -> str:
        """Classify a value. Return the name of the counter that it belongs to, or "" if it is no evidence either way."""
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
        if parsed(check).judge(raw) is None:
            return "right" if conventions.shows_the_type(clues.fault, steps, raw) else ""
        if WORD.fullmatch(text):
            self.words.add(text)
            return ""
        return "other"
