"""Decides whether the values at a place are bad, possible or good.

Go says little, so a good value may fit an error as well as the bad one. No single sign is trusted but a whole trail in a known kind:
each gives a point, and two make a value bad if they single out its place. A place is judged without regard to the others, or the
next best would be accused once the bad one is fixed.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto

from attrs import Factory, define, evolve, frozen

from informer.checks import formats
from informer.checks.crd_schema import INT_OR_STRING, Schema, types_of
from informer.checks.value_types import RANGES
from informer.cli.checks import UNKNOWN_FIELD, CheckOption
from informer.cli.diagnosis.clues import TEXT_FAULTS
from informer.cli.diagnosis.suspects import Place, Stance, Suspects, Trail, schema_of, text_stance, type_of
from informer.codec import fields
from informer.codec.fields import Found, Steps
from informer.core.problems import JsonType, Problem, path_text

_BAD = 2
_LONG_TRAIL = 4  # so many names are not those of another kind by chance
_WORD = re.compile(r"[A-Za-z]{2,30}")
_STRING_MAPS = {"annotations", "labels", "matchLabels", "nodeSelector"}
# For each fault of a text: the names of such fields, what a schema says of them, and the values that show one.
_NAMES = {
    "duration": r"(?i:ttl|timeout|interval|duration|period|delay|after|before|window|maxage|expiry|deadline|frequency)$",
    "quantity": r"(?i:cpu|memory|storage|size|sizelimit|capacity|limits|requests)$",
    "timestamp": r"(?i:time|timestamp|date|until|since)$|At$",
    "base64": r"(?i:data|bundle|certificate)$",
}
_FORMATS = {"duration": "duration", "timestamp": "date-time", "base64": "byte"}
_DESCRIPTIONS = {
    "duration": r"time\.Duration|ParseDuration|Go(?:lang)? duration",
    "quantity": r"resource\.Quantity",
    "timestamp": r"RFC ?3339",
    "base64": r"(?i:base64)",
}
_TELLING = {"duration": rb'".*[smh]"', "quantity": rb'"[0-9.]+[A-Za-z]+"', "base64": rb'"[^"]{16}.*'}


class Verdict(Enum):
    """The result for a place."""

    GOOD = auto()
    POSSIBLE = auto()
    BAD = auto()


@define
class _Peers:
    """The values that a sample of objects has at a place.

    Attributes:
        right: how many objects have a value of the wanted sort.
        alike: how many have one that fits the error.
        other: how many have one that is neither, and no mere word.
        words: such as `Never`, in a field of durations.
        types: of the values that do not fit the error.
    """

    right: int = 0
    alike: int = 0
    other: int = 0
    words: set[str] = Factory(set)
    types: Counter[str] = Factory(Counter)


@frozen
class Finding:
    """The verdict on a place, the `--check` that finds its fault again if there is one, and the types of a right value."""

    verdict: Verdict
    option: CheckOption | None
    types: tuple[JsonType, ...]

    def problem(self, found: Found) -> Problem:
        """The problem of one value at this place."""
        value = found.raw.decode("utf-8", "backslashreplace")
        check = self.option.check if self.option else None
        reason = "missing" if not found.raw else (check and check.judge(found.raw)) or "the program refuses it"
        problem = Problem(found.path, value, reason, expected_types=self.types)
        if check is not None:
            types = check.expected_types or problem.expected_types
            problem = evolve(problem, expected=check.expected, expected_is_constant=True, expected_types=types)
        if self.verdict is not Verdict.BAD:
            return evolve(problem, no_command="the error does not show that this is the value")
        if self.option and self.option.kind == "absent":
            return evolve(problem, no_command=UNKNOWN_FIELD)
        return problem


@frozen
class Evidence:
    """Everything that speaks for or against the values that fit one error.

    Attributes:
        suspects: the error and the schema.
        sample: some objects of the resource.
        kind_known: the error is about this resource.
        sensitive: no value of an object may be shown.
    """

    suspects: Suspects
    sample: Sequence[bytes]
    kind_known: bool
    sensitive: bool

    def judge(self, place: Place, examples: Sequence[bytes], values: Collection[bytes]) -> Finding:
        """The finding for a place, given some of the objects that have a suspect there, and those values."""
        schema = schema_of(self.suspects.schema, place.steps)
        if self.suspects.clues.fault == "required":
            verdict = Verdict.BAD if place.stance is Stance.REFUSES else self._usually_there(place.steps)
            return Finding(verdict, _option("required", place.steps), types_of(schema))
        peers = self._peers(place, examples)
        verdict = self._verdict(place, schema, peers, quoted=self._is_quoted(examples, values))
        option = self._option(place.steps, schema, peers) if verdict is not Verdict.GOOD else None
        finds_again = option is not None and all(option.check.judge(value) for value in values)
        types = ("string",) if self.suspects.clues.of_text else types_of(schema)
        return Finding(verdict, option if finds_again else None, types)

    def _verdict(self, place: Place, schema: Schema, peers: _Peers, *, quoted: bool) -> Verdict:
        clues = self.suspects.clues
        if not (clues.fault or clues.found):  # every value fits
            return Verdict.POSSIBLE
        long_trail = len(clues.trail) >= _LONG_TRAIL and place.stance is not Stance.ASKS
        if place.trail is Trail.EXACT and (self.kind_known or long_trail):
            return Verdict.BAD
        if place.stance is Stance.ASKS and not clues.of_text:
            return Verdict.GOOD
        by_schema = (place.stance is Stance.REFUSES) + self._schema_agrees(place, schema)
        usual = not peers.right and peers.alike + peers.other > 1
        if usual and not by_schema and not clues.of_text and clues.fault != "absent":
            return Verdict.GOOD
        by_name = self._name_agrees(place.steps)
        points = (
            by_schema
            + by_name
            + self._peers_agree(peers)
            - usual
            + (place.trail in {Trail.LOOSE, Trail.EXACT} or (place.trail is Trail.END and self._only_one(place.steps)))
            + (self.kind_known and clues.exact_value)
            + quoted
        )
        if place.stance is Stance.ASKS:
            return Verdict.POSSIBLE if points >= _BAD else Verdict.GOOD
        if points >= _BAD and (quoted or self._singles_out(place, by_schema, by_name)):
            return Verdict.BAD
        specific = place.trail is not Trail.NONE or clues.value is not None
        return Verdict.POSSIBLE if points > 0 or (specific and not usual) else Verdict.GOOD

    def _singles_out(self, place: Place, by_schema: int, by_name: int) -> bool:
        """False when all signs would be the same for a good value in another field or kind, however many they are."""
        clues = self.suspects.clues
        if clues.guess and not clues.exact_value:  # one name of jsoniter, which any struct may have
            return place.stance is Stance.REFUSES or by_name >= _BAD
        if self.kind_known or place.trail is not Trail.NONE or by_schema >= _BAD:
            return True
        # Another program may take `1w` for its timeout. Only the name of an enum comes from the error.
        return clues.value is not None and bool(by_schema or (by_name and clues.fault == "enum"))

    def _is_quoted(self, objects: Iterable[bytes], values: Iterable[bytes]) -> bool:
        """True when jsoniter's excerpt is from one of the objects, and it has stopped in one of the values."""
        if self.suspects.clues.near is None:
            return False
        before, after = (part.encode(errors="replace") for part in self.suspects.clues.near)
        rest = before[-1:] + after
        return any(before + after in raw for raw in objects) and any(
            rest.startswith(value[: len(rest)]) or before.endswith(value[-len(before) :]) or before[-4:] in value
            for value in values
        )

    def _schema_agrees(self, place: Place, schema: Schema) -> bool:
        """True when the schema describes the field as what the decoder wants."""
        fault = self.suspects.clues.fault
        if fault in _DESCRIPTIONS:
            words = f"{_DESCRIPTIONS[fault]}|(?i:{fault})" if self.kind_known else _DESCRIPTIONS[fault]
            return bool(
                schema.get("format", "") == _FORMATS.get(fault)
                or re.search(words, str(schema.get("description", "")))
                or (fault == "quantity" and schema.get(INT_OR_STRING) and "KMGTPE" in schema.get("pattern", ""))
            )
        wanted = {"integer"} if fault in RANGES else {fault}
        narrow = fault in RANGES and schema.get("format") == fault
        return narrow or (place.stance is Stance.REFUSES and (fault in {"", "enum"} or wanted <= {*types_of(schema)}))

    def _name_agrees(self, steps: Steps) -> int:
        clues = self.suspects.clues
        names = ["", "", *(step for step in steps if step is not None)]
        holder = names[-1] if steps[-1] is None else names[-2]
        if clues.fault == "quantity" and holder in {"limits", "requests"} and "resources" in names[-3:]:
            return _BAD if self.kind_known else 1
        if clues.fault in _NAMES:
            return bool(re.search(_NAMES[clues.fault], names[-1]))
        if clues.fault in {"enum", "absent"}:  # the type `Alert_Level` is that of a field `level`
            name = names[-1] if clues.fault == "enum" else names[-2].removesuffix("s")
            return bool(name) and clues.owner.lower().endswith(name.lower())
        return clues.fault == "string" and holder in _STRING_MAPS

    def _peers_agree(self, peers: _Peers) -> bool:
        clues = self.suspects.clues
        if not (clues.of_text and clues.exact_value):
            return peers.right >= max(1, peers.alike + peers.other)
        return peers.right > peers.other if self.kind_known else peers.right > 1 and not peers.other

    def _only_one(self, steps: Steps) -> bool:
        """True when the objects have the trail's last name nowhere else than on this path."""
        if self.suspects.clues.trail[0] in {"spec", "status"} or not self.kind_known:
            return False
        places = {place for raw in self.sample for place in self.suspects.places_of_name(raw)}
        return all(place == steps[: len(place)] for place in places)

    def _usually_there(self, steps: Steps) -> Verdict:
        """A field that the schema does not require can only be missed where most objects have it."""
        there = [bool(found.raw) for raw in self.sample for found in values_at(raw, steps, absent=True)]
        return Verdict.POSSIBLE if 2 * sum(there) >= len(there) or len(there) == 1 else Verdict.GOOD

    def _peers(self, place: Place, examples: Sequence[bytes]) -> _Peers:
        peers = _Peers()
        # `[*]` stands for keys and indexes, and a list says nothing about the members of an object in its place.
        ends = {type(found.path[-1]) for raw in examples[:1] for found in values_at(raw, place.steps)}
        for raw in dict.fromkeys([*self.sample, *examples[:1]]):
            values = [found.raw for found in values_at(raw, place.steps) if type(found.path[-1]) in ends or not ends]
            sorts = {self._sort(value, peers) for value in values if value != b"null"}
            # What passes for a map may be a struct, whose other members say nothing about this one.
            peers.right += "right" in sorts and not ("alike" in sorts and place.steps[-1] is None and str in ends)
            peers.alike += "alike" in sorts
            peers.other += "other" in sorts
        return peers

    def _sort(self, raw: bytes, peers: _Peers) -> str:
        """The attribute of `_Peers` that counts a value; empty for one that shows nothing."""
        clues, check = self.suspects.clues, self.suspects.check
        if self.suspects.fits(raw):
            return "alike"
        peers.types[type_of(raw)] += 1
        text = formats.string_of(raw)[0]
        if check is None:
            right = text in clues.words if clues.of_text else type_of(raw) != clues.found
            return "right" if right else "other" if clues.words else ""
        if check.judge(raw) is None:
            return "right" if re.fullmatch(_TELLING.get(clues.fault, b".*"), raw, re.DOTALL) else ""
        if _WORD.fullmatch(text):
            peers.words.add(text)
            return ""
        return "other"

    def _option(self, steps: Steps, schema: Schema, peers: _Peers) -> CheckOption | None:
        clues = self.suspects.clues
        if clues.fault == "enum":
            return _option(
                "enum", steps, clues.words or [word for word in schema.get("enum", ()) if word != clues.value]
            )
        if clues.fault in TEXT_FAULTS:
            # Words that the program is likely to take: the schema names them, or other objects have them.
            named = _WORD.findall(f"{schema.get('pattern', '')} {schema.get('enum', '')}")
            words = {word for word in named if text_stance(schema, word) is Stance.ASKS}
            words |= peers.words if clues.exact_value and clues.fault != "base64" and not self.sensitive else set()
            return _option(clues.fault, steps, sorted(words - {clues.value}))
        if clues.fault == "int32" and clues.found != "string" and (schema.get(INT_OR_STRING) or peers.types["string"]):
            return _option("int-or-string", steps)  # Go names the type of its number
        usual = [*types_of(schema)[:1], *(name for name, _ in peers.types.most_common(1))]
        return _option(clues.fault or next((name for name in usual if name != clues.found), ""), steps)


def values_at(raw: bytes, steps: Steps, *, absent: bool = False) -> Sequence[Found]:
    """The values at a path; none in what cannot be read."""
    try:
        return [found for found in fields.find(raw, steps, absent=absent) if not found.wanted]
    except ValueError:
        return ()


def _option(kind: str, steps: Steps, words: Iterable[object] = ()) -> CheckOption | None:
    """The `--check` of a place; None when there is no such kind, or a command line cannot carry its path or words."""
    allow = [word for word in words if isinstance(word, str)]
    try:
        option = CheckOption.of(kind, path_text(steps), allow)
    except (KeyError, ValueError):
        return None
    printable = all(word.isascii() and word.isprintable() and "\\" not in word for word in allow)
    return option if printable and option.check.steps == steps else None
