"""Decides whether the values in a suspect field are invalid, possibly invalid or valid.

Go's errors say little, so a valid value may match an error as well as the invalid one does. A value is reported as
invalid only if strong evidence answers both of these questions with yes:

1. If the error is about this resource, is it about this field (`_Case.verdict`)? A complete field path usually
   settles that. Otherwise each sign, such as the field's name or its schema, is worth a point. Two points suffice,
   unless a valid value could show the same signs. A null where none belongs needs no points.
2. Is the error about this resource (`Evidence._is_this_kind`)? The log or the user can settle that. Otherwise the
   object needs stronger evidence than a matching value.

Each field is judged independently. If fields were ranked, the runner-up would be blamed once the real one is fixed.
"""

import json
import re
from collections.abc import Collection, Iterable, Sequence
from enum import Enum, auto

from attrs import evolve, frozen

from informer._cli.diagnosis import conventions
from informer._cli.diagnosis.clues import TEXT_FAULTS, Clues
from informer._cli.diagnosis.findings import Finding, Verdict
from informer._cli.diagnosis.peers import WORD, Peers
from informer._cli.diagnosis.suspects import (
    Stance,
    SuspectField,
    Suspects,
    Trail,
    schema_of,
    text_stance,
    type_of,
    values_at,
)
from informer._codec.fields import Steps
from informer._core.invalid.problems import path_text
from informer._core.resource import Resource
from informer._core.structural_schema import INT_OR_STRING, Schema
from informer.checks._by_name import CheckOption
from informer.checks._crd_schema import types_of
from informer.checks._field_checks import parsed
from informer.checks._value_types import RANGES

_SURE = 2
_LONG_TRAIL = 4  # A field path of this length is unlikely to match another kind by coincidence.
_INSTANT = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}.[0-9]{2}:(?!00:00)[0-9]{2}:[0-9]{2}.*")


class About(Enum):
    """How well the kind in an error matches a resource."""

    THIS_KIND = auto()  # The log or the user names this resource.
    THIS_NAME = auto()  # The name matches, but several API groups have it or the version differs.
    ANY_KIND = auto()  # Nothing links the error to this resource, and the error itself names no kind.
    ANOTHER_KIND = auto()  # The error names a different kind.


@frozen
class Evidence:
    """The evidence for and against the values that match one error in one resource.

    Attributes:
        suspects: The error's clues and the resource's schema.
        sample: The JSON of a sample of the resource's objects.
    """

    suspects: Suspects
    resource: Resource
    about: About
    sample: Sequence[bytes]

    def judge(self, place: SuspectField, examples: Sequence[bytes], values: Collection[bytes]) -> Finding:
        """Return the finding for a field, given some objects that have a suspect value there, and those values."""
        clues, schema = self.suspects.clues, schema_of(self.suspects.schema, place.steps)
        if clues.fault == "required":
            option = _option("required", place.steps)
            return Finding(self._of_missing(place), place.steps, option, None, types_of(schema))
        peers = Peers.at(place.steps, self.suspects, self.sample, examples[0] if examples else b"{}")
        case = _Case(clues, self.resource.kind, place, schema, peers, values, self._is_quoted(examples, values))
        verdict = case.verdict()
        is_in_struct = bool(examples) and case.spans_a_struct()
        if is_in_struct:
            # A check of the whole struct would reject the strings in its other fields, or allow them as special words.
            place = SuspectField(self.suspects.shared_path(place.steps, examples), Trail.NONE, place.stance)
            peers = Peers.at(place.steps, self.suspects, self.sample, examples[0])
            verdict = case.verdict_in_struct(evolve(case, place=place, peers=peers))
        if verdict is Verdict.BAD and not case.quoted and self._skips_a_struct(case.place, examples):
            verdict = Verdict.FIELD_IN_DOUBT
        if verdict is Verdict.BAD and self._fits_several_fields(case, examples):
            verdict = Verdict.FIELD_IN_DOUBT
        if verdict is Verdict.BAD and not self._is_this_kind(case):
            verdict = Verdict.KIND_IN_DOUBT
        option = self._option(place.steps, schema, peers) if verdict is not Verdict.GOOD else None
        if is_in_struct and self._mixes_fields(place.steps, examples[0], peers):
            option = None
        finds_again = option is not None and all(parsed(option.check).judge(value) for value in values)
        types = ("string",) if clues.of_text else types_of(schema)
        return Finding(verdict, place.steps, option if finds_again else None, self.suspects.check, types, is_in_struct)

    def _mixes_fields(self, steps: Steps, example: bytes, peers: Peers) -> bool:
        """Return whether a final `[*]` still covers other strings, as it does if two fields of a struct are invalid."""
        if steps[-1] is not None or schema_of(self.suspects.schema, steps):
            return False
        has_names = any(isinstance(found.path[-1], str) for found in values_at(example, steps))
        return has_names and bool(peers.other or peers.words)

    def _is_this_kind(self, case: _Case) -> bool:
        """Return whether the error can be attributed to this resource.

        If neither the log nor the user settles the kind, this takes strong evidence, such as a value that violates
        the resource's own CRD or a long field path that matches.
        """
        clues, place = case.clues, case.place
        if self.about in {About.THIS_KIND, About.ANOTHER_KIND}:
            return self.about is About.THIS_KIND
        if case.breaks_its_crd() or (case.is_instant() and conventions.name_shows(clues.fault, place.steps)):
            return True
        from_top = place.trail in {Trail.EXACT, Trail.LOOSE} and not clues.guess
        whole_trail = from_top and place.stance is not Stance.ASKS and case.peers_agree()
        if self.about is About.THIS_NAME:
            return case.quoted or whole_trail
        # Many kinds have a pod template, and a lenient controller may accept a number for a string in it. No controller
        # accepts a list for an object.
        shape = not {clues.found, clues.fault}.isdisjoint({"array", "object"})
        long_trail = whole_trail and len(clues.trail) >= _LONG_TRAIL
        return long_trail and (shape or not (conventions.is_shared(clues.trail) or case.may_be_either()))

    def _fits_several_fields(self, case: _Case, examples: Sequence[bytes]) -> bool:
        """Return whether the error names only `spec` or `status`, and several fields there have the value that it quotes.

        The result is False for a field that other evidence singles out.
        """
        clues, place = case.clues, case.place
        names = [str(name).lower() for name in clues.trail]  # jsoniter prints Go's names, such as `Spec`.
        if names not in (["spec"], ["status"]) or not clues.exact_value:
            return False
        if case.schema and not conventions.is_any_field(place.steps):
            return False  # The CRD declares this field, so the controller reads it.
        if case.quoted or place.trail is Trail.EXACT or place.stance is Stance.REFUSES:
            return False  # The error's excerpt or the schema singles out this field.
        matches = [match for raw in {*examples, *self.sample} for match in self.suspects.find(raw)]
        return len({_field_of(suspect.steps, found.path) for suspect, found in matches}) > 1

    def _skips_a_struct(self, place: SuspectField, examples: Sequence[bytes]) -> bool:
        """Return whether the path has a segment that the error's path lacks and that is not a map key or list index."""
        if place.trail is not Trail.LOOSE or place.stance is Stance.REFUSES or self.suspects.clues.guess:
            return False
        way = place.steps if conventions.is_any_field(place.steps) else place.steps[:-1]
        keys = [n for n, step in enumerate(way) if step is None]
        return not all(self._is_collection(place.steps[:n], examples) for n in keys)

    def _is_collection(self, steps: Steps, examples: Sequence[bytes]) -> bool:
        """Return whether a field looks like a list or a map, whose keys Go omits from errors, and not like a struct."""
        if schema_of(self.suspects.schema, (*steps, None)):
            return True
        types = {type_of(found.raw) for raw in examples for found in values_at(raw, (*steps, None))}
        return len(steps) > 1 and len(types - {"null"}) == 1

    def _is_quoted(self, objects: Iterable[bytes], values: Iterable[bytes]) -> bool:
        """Return whether the excerpt in a jsoniter error occurs in one of the objects and points at one of the values."""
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
        """Return the verdict on a missing field.

        Without support from the schema or a complete path, the field is only a candidate if at least half of the
        objects have it.
        """
        if place.stance is Stance.REFUSES:
            return Verdict.KIND_IN_DOUBT if self.about is About.ANOTHER_KIND else Verdict.BAD
        if place.trail is Trail.EXACT:
            # This is not certain: the field may have a default in the program, and only an explicit null be rejected.
            return Verdict.FIELD_IN_DOUBT
        there = [bool(found.raw) for raw in self.sample for found in values_at(raw, place.steps, absent=True)]
        return Verdict.FIELD_IN_DOUBT if 2 * sum(there) >= len(there) or len(there) == 1 else Verdict.GOOD

    def _option(self, steps: Steps, schema: Schema, peers: Peers) -> CheckOption | None:
        clues = self.suspects.clues
        # Only `required` rejects null, but it would also reject an absent field, which may be valid.
        if clues.found == "null":
            return None
        if clues.fault == "enum":
            return _option(
                "enum", steps, clues.words or [word for word in schema.get("enum", ()) if word != clues.value]
            )
        if clues.fault in TEXT_FAULTS:
            # Allow the special words that the controller probably accepts, because the schema names them or other
            # objects use them.
            named = WORD.findall(f"{schema.get('pattern', '')} {schema.get('enum', '')}")
            words = {word for word in named if text_stance(schema, word) is Stance.ASKS}
            words |= self._special_defaults(steps)
            words |= (
                peers.words if clues.exact_value and clues.fault != "base64" and not self.resource.sensitive else set()
            )
            return _option(clues.fault, steps, sorted(words - {clues.value}))
        if clues.fault == "int32" and clues.found != "string" and (schema.get(INT_OR_STRING) or peers.types["string"]):
            return _option("int-or-string", steps)  # For an IntOrString, Go's error names its integer type.
        usual = [*types_of(schema)[:1], *(name for name, _ in peers.types.most_common(1))]
        return _option(clues.fault or next((name for name in usual if name != clues.found), ""), steps)

    def _special_defaults(self, steps: Steps) -> set[str]:
        """Return a field's default strings that the check would reject, although the error is not about them.

        The API server sets a default before admission, so a policy must accept it. It can be part of a parent's default.
        """
        suspects = self.suspects
        strings = []
        for depth in range(len(steps) + 1):
            default = schema_of(suspects.schema, steps[:depth]).get("default")
            wrapped = json.dumps({"default": default}).encode()  # so that the path is never empty
            found = values_at(wrapped, ("default", *steps[depth:]))
            strings += [one.raw for one in found if type_of(one.raw) == "string"]
        rejected = [raw for raw in strings if suspects.check and parsed(suspects.check).judge(raw)]
        return {json.loads(raw) for raw in rejected if not suspects.fits(raw)}


@frozen
class _Case:
    """The signs for and against one suspect field, assuming that the error is about its resource.

    Attributes:
        schema: The field's schema.
        quoted: Whether the excerpt in a jsoniter error shows one of the values.
    """

    clues: Clues
    kind: str
    place: SuspectField
    schema: Schema
    peers: Peers
    values: Collection[bytes]
    quoted: bool

    def verdict(self) -> Verdict:
        """Return the verdict on the field. It is never `KIND_IN_DOUBT`, because `Evidence` judges the kind."""
        clues, place = self.clues, self.place
        if not (clues.fault or clues.found):  # The error says nothing about the value, so any value matches.
            return Verdict.FIELD_IN_DOUBT
        if place.trail is Trail.EXACT:
            # A path that is just `spec` or `status` is not conclusive, because it may be the end of a longer path.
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

    def spans_a_struct(self) -> bool:
        """Return whether a final `[*]` seems to stand for the fields of a struct, and not for the keys of a map.

        Go's error omits both if the struct has a custom decoder. Only errors about a string's format are considered.
        """
        if not (self.clues.of_text and self.clues.trail) or self.place.steps[-1] is not None:
            return False
        if self.place.trail is Trail.EXACT:  # The schema or the error shows that it is a map or a list.
            return False
        if conventions.is_any_field(self.place.steps) and not self.clues.exact_value:
            return False  # Almost any string in the object matches, so the report must keep saying that.
        if self.place.trail is Trail.NONE:  # The error omits several names.
            return True
        # All values of a map have one format, so other strings would be the exception there.
        return self.peers.other >= max(2, self.peers.right)

    def verdict_in_struct(self, field: _Case) -> Verdict:
        """Return the verdict on one field of this struct, which is never milder than the verdict on the whole struct.

        The struct's other strings can make an invalid value look normal. The field alone confirms that value only if
        the error quotes it, and other objects show that the field has the expected format.
        """
        struct_verdict = self.verdict()
        field_verdict = field.verdict()
        if not self.clues.exact_value or field_verdict is Verdict.GOOD:
            return struct_verdict
        # If the error names only `spec`, an unrelated field can have the same string in another format, such as `1d`.
        may_confirm = field_verdict is Verdict.BAD and not conventions.is_any_field(self.place.steps)
        if may_confirm and field.peers.right and not field.peers.other:
            return Verdict.BAD
        return Verdict.FIELD_IN_DOUBT if struct_verdict is Verdict.GOOD else struct_verdict

    def _has_innocent_reading(self) -> bool:
        """Return whether a valid value could show the same signs, in which case no number of points is conclusive."""
        clues, steps = self.clues, self.place.steps
        if self.place.stance is Stance.REFUSES:
            return False
        if clues.guess and not clues.exact_value:  # jsoniter gave one reliable name, which any struct may have.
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
            return True  # Its description is not that of a duration, whatever values other objects have.
        in_named_map = self.place.trail is Trail.LOOSE and steps[-1] is None
        return (self.may_be_either() and not in_named_map) or (
            clues.fault == "duration" and conventions.has_own_units(self.schema)
        )

    def _end_is_meant(self) -> bool:
        """Return whether the error can be about this field although its path only matches the end of the field's path.

        Before 1.13, Go names only the field and its struct. In any version, a type with a custom decoder starts a
        new path.
        """
        clues, names = self.clues, [*filter(None, self.place.steps)]
        if len(clues.trail) > 1:
            return clues.trail[0] not in {"spec", "status"}
        if len(names) == 2 and names[0] in {"spec", "status"}:
            return clues.struct == f"{self.kind}{names[0].title()}"
        return len(names) > 1 and conventions.is_type_of(clues.struct, names[-2])

    def may_be_either(self) -> bool:
        """Return whether the error confuses a string and a number in a field that often accepts both, like `port`."""
        confused = self.clues.fault in {"string", "number", *RANGES} and self.clues.found in {"", "string", "number"}
        return confused and all(conventions.may_be_text_or_number(self.place.steps, value) for value in self.values)

    def breaks_its_crd(self) -> bool:
        """Return whether the schema rejects the value, or the field's description names a parser that rejects it."""
        clues = self.clues
        described = (
            clues.exact_value and clues.found == "string" and conventions.names_the_parser(clues.fault, self.schema)
        )
        return self.place.stance is Stance.REFUSES or (described and self._is_refused())

    def is_instant(self) -> bool:
        """Return whether the value is a timestamp so precise that no other field would have it by coincidence."""
        return (
            self.clues.fault == "timestamp"
            and self.clues.exact_value
            and bool(_INSTANT.fullmatch(str(self.clues.value)))
        )

    def peers_agree(self) -> bool:
        """Return whether values that the decoder would accept prevail in this field among the sampled objects.

        There must be at least one object with an accepted value, and at least as many as have a rejected value. If
        the error quotes the whole string, objects with that string are not counted, and a tie is not enough.
        """
        peers = self.peers
        if self.clues.of_text and self.clues.exact_value:
            return peers.right > peers.other
        return peers.right >= max(1, peers.alike + peers.other)

    def _is_refused(self) -> bool:
        """Return whether this library's check for the expected type rejects the values too.

        It may not, because decoders differ: protobuf rejects the duration `5m`, but Go's `time` package accepts it.
        """
        return all(parsed(CheckOption.of(self.clues.fault, "spec").check).judge(value) for value in self.values)

    def _is_lone_null(self) -> bool:
        """Return whether the value is a null where none belongs: in a list, a label or a field that all others set."""
        if self.clues.found != "null":
            return False
        filled = self.place.steps[-1] is None or (self.peers.right > 1 and not self.peers.lacking)
        return (filled and self.peers_agree()) or conventions.name_suggests(self.clues.fault, self.place.steps)

    def _has_wanted_type(self) -> bool:
        return ("integer" if self.clues.fault in RANGES else self.clues.fault) in types_of(self.schema)

    def _schema_agrees(self) -> bool:
        """Return whether the schema describes the field as the type that the decoder expected."""
        fault = self.clues.fault
        if fault in TEXT_FAULTS - {"enum"}:
            return conventions.schema_suggests(fault, self.schema)
        narrow = fault in RANGES and self.schema.get("format") == fault
        return narrow or (self.place.stance is Stance.REFUSES and (fault in {"", "enum"} or self._has_wanted_type()))

    def _by_name(self) -> int:
        clues, steps = self.clues, self.place.steps
        names = ["", "", *filter(None, steps)]
        if clues.fault == "enum":  # An enum type `Alert_Level` suggests a field `level`.
            return bool(names[-1]) and clues.wanted.lower().endswith(names[-1].lower())
        if clues.fault == "absent":
            return bool(names[-2]) and clues.struct.lower().endswith(names[-2].lower().removesuffix("s"))
        return conventions.name_suggests(clues.fault, steps) + conventions.name_shows(clues.fault, steps)


def _field_of(steps: Steps, path: conventions.Names) -> Steps:
    """Return the field to which the value at `path` belongs, given the `steps` of its `SuspectField`.

    All items of a list belong to one field, and so do all values of a map.
    """
    names = [name for name in path if isinstance(name, str)]
    if conventions.is_any_field(steps):  # All of `spec` or `status` is undeclared, so any part may be a struct.
        return tuple(names)
    last = max(position for position, name in enumerate(path) if isinstance(name, str))
    if isinstance(path[last - 1], int):  # An item of a list is nearly always a struct.
        return tuple(names)
    return (*names[:-1], steps[last])  # That step is None for a key that the schema does not declare.


def _option(kind: str, steps: Steps, words: Iterable[object] = ()) -> CheckOption | None:
    """Return the `--check` for a field, or None if the kind is unknown or the option cannot be written as arguments."""
    allow = [word for word in words if isinstance(word, str)]
    try:
        option = CheckOption.of(kind, path_text(steps), allow)
    except KeyError, ValueError:
        return None
    printable = all(word.isascii() and word.isprintable() and "\\" not in word for word in allow)
    return option if printable and parsed(option.check).steps == steps else None
