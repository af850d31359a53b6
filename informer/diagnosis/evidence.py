"""Decides whether the values at a place are bad, possible or good.

Go says little, so a good value may fit an error as well as the bad one. A value is bad only if two questions have a sure answer.

1. If the error is about this resource, is it about this field? A whole trail says so. Other signs give a point each, and two are needed.
2. Is the error about this resource? The line or the user says so. Otherwise the object must show it by more than likeness.

A place is judged without regard to the others, or the next best would be accused once the bad one is fixed.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto

from attrs import frozen

from informer.checks.by_name import CheckOption
from informer.checks.crd_schema import INT_OR_STRING, Schema, types_of
from informer.checks.value_types import RANGES
from informer.codec.fields import Steps
from informer.core.problems import path_text
from informer.core.resource import Resource
from informer.diagnosis import conventions
from informer.diagnosis.clues import TEXT_FAULTS, Clues
from informer.diagnosis.findings import Finding, Verdict
from informer.diagnosis.peers import WORD, Peers
from informer.diagnosis.suspects import (
    Stance,
    SuspectField,
    Suspects,
    Trail,
    schema_of,
    text_stance,
    type_of,
    values_at,
)

_SURE = 2
_LONG_TRAIL = 4  # so many names are not those of another kind by chance
_INSTANT = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}.[0-9]{2}:(?!00:00)[0-9]{2}:[0-9]{2}.*")


class About(Enum):
    """How the kind in an error agrees with a resource."""

    THIS_KIND = auto()  # the line or the user names it
    THIS_NAME = auto()  # several projects have a kind of that name, or the version is another
    ANY_KIND = auto()
    ANOTHER_KIND = auto()


@frozen
class Evidence:
    """Everything that speaks for or against the values that fit one error.

    Attributes:
        suspects: the error and the schema.
        sample: some objects of the resource.
    """

    suspects: Suspects
    resource: Resource
    about: About
    sample: Sequence[bytes]

    def judge(self, place: SuspectField, examples: Sequence[bytes], values: Collection[bytes]) -> Finding:
        """The finding for a place, given some of the objects that have a suspect there, and those values."""
        clues, schema = self.suspects.clues, schema_of(self.suspects.schema, place.steps)
        if clues.fault == "required":
            option = _option("required", place.steps)
            return Finding(self._of_missing(place), place.steps, option, None, types_of(schema))
        peers = Peers.at(place.steps, self.suspects, self.sample, examples[0] if examples else b"{}")
        case = _Case(clues, self.resource.kind, place, schema, peers, values, self._is_quoted(examples, values))
        verdict = case.verdict()
        if verdict is Verdict.BAD and not case.quoted and self._skips_a_struct(place, examples):
            verdict = Verdict.FIELD_IN_DOUBT
        if verdict is Verdict.BAD and not self._is_this_kind(case):
            verdict = Verdict.KIND_IN_DOUBT
        option = self._option(place.steps, schema, peers) if verdict is not Verdict.GOOD else None
        finds_again = option is not None and all(option.check.judge(value) for value in values)
        types = ("string",) if clues.of_text else types_of(schema)
        return Finding(verdict, place.steps, option if finds_again else None, self.suspects.check, types)

    def _is_this_kind(self, case: _Case) -> bool:
        """True when the error is about this resource, or the value is wrong by its own CRD whoever has logged the error."""
        clues, place = case.clues, case.place
        if self.about in {About.THIS_KIND, About.ANOTHER_KIND}:
            return self.about is About.THIS_KIND
        if case.breaks_its_crd() or (case.is_instant() and conventions.name_shows(clues.fault, place.steps)):
            return True
        from_top = place.trail in {Trail.EXACT, Trail.LOOSE} and not clues.guess
        whole_trail = from_top and place.stance is not Stance.ASKS and case.peers_agree()
        if self.about is About.THIS_NAME:
            return case.quoted or whole_trail
        # A lenient program takes a number for a string in a pod's template, but no list for an object.
        shape = not {clues.found, clues.fault}.isdisjoint({"array", "object"})
        long_trail = whole_trail and len(clues.trail) >= _LONG_TRAIL
        return long_trail and (shape or not (conventions.is_shared(clues.trail) or case.may_be_either()))

    def _skips_a_struct(self, place: SuspectField, examples: Sequence[bytes]) -> bool:
        """True when the path has a name that the trail lacks, and that is no key of a map."""
        if place.trail is not Trail.LOOSE or place.stance is Stance.REFUSES or self.suspects.clues.guess:
            return False
        way = place.steps if conventions.is_any_field(place.steps) else place.steps[:-1]
        keys = [n for n, step in enumerate(way) if step is None]
        return not all(self._is_collection(place.steps[:n], examples) for n in keys)

    def _is_collection(self, steps: Steps, examples: Sequence[bytes]) -> bool:
        """True for a list or a map, whose keys Go leaves out of a trail; false for what looks like a struct."""
        if schema_of(self.suspects.schema, (*steps, None)):
            return True
        types = {type_of(found.raw) for raw in examples for found in values_at(raw, (*steps, None))}
        return len(steps) > 1 and len(types - {"null"}) == 1

    def _is_quoted(self, objects: Iterable[bytes], values: Iterable[bytes]) -> bool:
        """True when jsoniter's excerpt is from one of the objects, and it has stopped in one of the values."""
        if self.suspects.clues.near is None:
            return False
        before, after = (part.encode(errors="replace") for part in self.suspects.clues.near)
        rest = before[-1:] + after
        return any(before + after in raw for raw in objects) and any(
            rest.startswith(value[: len(rest)])
            or before.endswith(value[-len(before) :])
            or (value[:1] not in b"{[" and before[-4:] in value)
            for value in values
        )

    def _of_missing(self, place: SuspectField) -> Verdict:
        """A field that the schema does not require can only be missed where most objects have it."""
        if place.stance is Stance.REFUSES:
            return Verdict.KIND_IN_DOUBT if self.about is About.ANOTHER_KIND else Verdict.BAD
        if place.trail is Trail.EXACT:
            # This is not certain: the field may have a default in the program, and only an explicit null be rejected.
            return Verdict.FIELD_IN_DOUBT
        there = [bool(found.raw) for raw in self.sample for found in values_at(raw, place.steps, absent=True)]
        return Verdict.FIELD_IN_DOUBT if 2 * sum(there) >= len(there) or len(there) == 1 else Verdict.GOOD

    def _option(self, steps: Steps, schema: Schema, peers: Peers) -> CheckOption | None:
        clues = self.suspects.clues
        if clues.found == "null":  # every check but `required` lets it pass, and absent may be right
            return None
        if clues.fault == "enum":
            return _option(
                "enum", steps, clues.words or [word for word in schema.get("enum", ()) if word != clues.value]
            )
        if clues.fault in TEXT_FAULTS:
            # Words that the program is likely to take: the schema names them, or other objects have them.
            named = WORD.findall(f"{schema.get('pattern', '')} {schema.get('enum', '')}")
            words = {word for word in named if text_stance(schema, word) is Stance.ASKS}
            words |= (
                peers.words if clues.exact_value and clues.fault != "base64" and not self.resource.sensitive else set()
            )
            return _option(clues.fault, steps, sorted(words - {clues.value}))
        if clues.fault == "int32" and clues.found != "string" and (schema.get(INT_OR_STRING) or peers.types["string"]):
            return _option("int-or-string", steps)  # Go names the type of its number
        usual = [*types_of(schema)[:1], *(name for name, _ in peers.types.most_common(1))]
        return _option(clues.fault or next((name for name in usual if name != clues.found), ""), steps)


@frozen
class _Case:
    """The signs for the values at one place, supposing that the error is about their resource.

    Attributes:
        schema: of the place.
        quoted: jsoniter's excerpt shows one of the values.
    """

    clues: Clues
    kind: str
    place: SuspectField
    schema: Schema
    peers: Peers
    values: Collection[bytes]
    quoted: bool

    def verdict(self) -> Verdict:
        """Any but `KIND_IN_DOUBT`."""
        clues, place = self.clues, self.place
        if not (clues.fault or clues.found):  # every value fits
            return Verdict.FIELD_IN_DOUBT
        if place.trail is Trail.EXACT:
            # A lone `status` or `spec` may be the last name of any trail.
            if len(clues.trail) > 1 or clues.complete or clues.guess or clues.struct in {self.kind, f"{self.kind}List"}:
                return Verdict.BAD
            return Verdict.GOOD if self.peers.usual or place.stance is Stance.ASKS else Verdict.FIELD_IN_DOUBT
        by_schema = (place.stance is Stance.REFUSES) + self._schema_agrees()
        usual = self.peers.usual and not self.is_instant()
        of_type = not clues.of_text or any(type_of(value) != "string" for value in self.values)
        if of_type and not self.quoted and clues.fault != "absent" and not by_schema:
            nullable = clues.found == "null" and self._has_wanted_type()
            if (usual or place.stance is Stance.ASKS) and not nullable:
                return Verdict.GOOD
        points = (
            by_schema
            + self._by_name()
            + self.peers_agree()
            - usual
            + (place.trail is Trail.LOOSE or (place.trail is Trail.END and self._end_is_meant()))
            + clues.exact_value
            + self.is_instant()
            + self.quoted
        )
        if place.stance is Stance.ASKS:
            return Verdict.FIELD_IN_DOUBT if points >= _SURE or clues.found == "null" else Verdict.GOOD
        if self._is_lone_null() or (points >= _SURE and (self.quoted or not self._has_innocent_reading())):
            return Verdict.BAD
        specific = place.trail is not Trail.NONE or clues.value is not None
        return Verdict.FIELD_IN_DOUBT if points > 0 or (specific and not usual) else Verdict.GOOD

    def _has_innocent_reading(self) -> bool:
        """True when a good value would show the same signs, however many they are."""
        clues, steps = self.clues, self.place.steps
        if self.place.stance is Stance.REFUSES:
            return False
        if clues.guess and not clues.exact_value:  # one name of jsoniter, which any struct may have
            return not conventions.name_shows(clues.fault, steps)
        if self.place.trail is Trail.END and not (clues.exact_value or self._end_is_meant()):
            return True
        if clues.of_text and any(type_of(value) != "string" for value in self.values):
            return not (self.peers.right or conventions.name_shows(clues.fault, steps))
        if (
            clues.fault == "duration"
            and "description" in self.schema
            and not (self._schema_agrees() or self._by_name())
        ):
            return True  # it is documented as something else, whatever the other objects have there
        in_named_map = self.place.trail is Trail.LOOSE and steps[-1] is None
        return (self.may_be_either() and not in_named_map) or (
            clues.fault == "duration" and conventions.has_own_units(self.schema)
        )

    def _end_is_meant(self) -> bool:
        """True when a trail that fits only the end of the path may be for it all the same.

        Go before 1.13 names just the field and its struct, and a type with its own decoder begins a new trail.
        """
        clues, names = self.clues, [*filter(None, self.place.steps)]
        if len(clues.trail) > 1:
            return clues.trail[0] not in {"spec", "status"}
        if len(names) == 2 and names[0] in {"spec", "status"}:
            return clues.struct == f"{self.kind}{names[0].title()}"
        return len(names) > 1 and conventions.is_type_of(clues.struct, names[-2])

    def may_be_either(self) -> bool:
        """True when the error is about a string for a number or the reverse, and the field may take both."""
        confused = self.clues.fault in {"string", "number", *RANGES} and self.clues.found in {"", "string", "number"}
        return confused and all(conventions.may_be_text_or_number(self.place.steps, value) for value in self.values)

    def breaks_its_crd(self) -> bool:
        """True when the schema refuses the value, or its description names a parser that does."""
        clues = self.clues
        described = (
            clues.exact_value and clues.found == "string" and conventions.names_the_parser(clues.fault, self.schema)
        )
        return self.place.stance is Stance.REFUSES or (described and self._is_refused())

    def is_instant(self) -> bool:
        """True when the value is a time to the second, which no other field has by chance."""
        return (
            self.clues.fault == "timestamp"
            and self.clues.exact_value
            and bool(_INSTANT.fullmatch(str(self.clues.value)))
        )

    def peers_agree(self) -> bool:
        """True when most objects have the wanted sort of value here."""
        peers = self.peers
        if self.clues.of_text and self.clues.exact_value:
            return peers.right > peers.other
        return peers.right >= max(1, peers.alike + peers.other)

    def _is_refused(self) -> bool:
        """False for protobuf's refusal of `5m`, which is a duration for Go."""
        return all(CheckOption.of(self.clues.fault, "spec").check.judge(value) for value in self.values)

    def _is_lone_null(self) -> bool:
        """True for a null where nothing is optional: in a list, among labels, or in a field that all other objects fill."""
        if self.clues.found != "null":
            return False
        filled = self.place.steps[-1] is None or (self.peers.right > 1 and not self.peers.lacking)
        return (filled and self.peers_agree()) or conventions.name_suggests(self.clues.fault, self.place.steps)

    def _has_wanted_type(self) -> bool:
        return ("integer" if self.clues.fault in RANGES else self.clues.fault) in types_of(self.schema)

    def _schema_agrees(self) -> bool:
        """True when the schema describes the field as what the decoder wants."""
        fault = self.clues.fault
        if fault in TEXT_FAULTS - {"enum"}:
            return conventions.schema_suggests(fault, self.schema)
        narrow = fault in RANGES and self.schema.get("format") == fault
        return narrow or (self.place.stance is Stance.REFUSES and (fault in {"", "enum"} or self._has_wanted_type()))

    def _by_name(self) -> int:
        clues, steps = self.clues, self.place.steps
        names = ["", "", *filter(None, steps)]
        if clues.fault == "enum":  # the type `Alert_Level` is that of a field `level`
            return bool(names[-1]) and clues.wanted.lower().endswith(names[-1].lower())
        if clues.fault == "absent":
            return bool(names[-2]) and clues.struct.lower().endswith(names[-2].lower().removesuffix("s"))
        return conventions.name_suggests(clues.fault, steps) + conventions.name_shows(clues.fault, steps)


def _option(kind: str, steps: Steps, words: Iterable[object] = ()) -> CheckOption | None:
    """The `--check` of a place; None when there is no such kind, or a command line cannot carry its path or words."""
    allow = [word for word in words if isinstance(word, str)]
    try:
        option = CheckOption.of(kind, path_text(steps), allow)
    except (KeyError, ValueError):
        return None
    printable = all(word.isascii() and word.isprintable() and "\\" not in word for word in allow)
    return option if printable and option.check.steps == steps else None
