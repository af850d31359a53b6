"""Finds the values of an object that fit the clues of an error, and says how firmly the error and the schema point at each."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw

from informer.checks import formats, openapi_formats, patterns
from informer.checks.by_name import KINDS
from informer.checks.crd_schema import Schema, re2_pattern, schema_at, types_of
from informer.codec import fields
from informer.codec.fields import Found, Steps
from informer.codec.raw_json import DECODE_ERRORS
from informer.core.problems import Path
from informer.diagnosis import conventions
from informer.diagnosis.clues import Clues

_TYPES = {b'"': "string", b"{": "object", b"[": "array", b"t": "boolean", b"f": "boolean", b"n": "null"}
_OPENINGS = {"string": b'"', "number": b"-0123456789", "boolean": b"tf", "null": b"n"}
_DECODED: Mapping[str, Set[type]] = {
    "string": {str}, "number": {int, Raw}, "boolean": {bool}, "null": {type(None)}, "array": {list}, "object": {dict},
}  # fmt: skip
_CONTAINERS = {dict, list}
_decode = msgspec.json.Decoder(float_hook=Raw).decode  # a fraction keeps its digits
_encode = msgspec.json.encode
_CHECKED_BY_THE_SERVER = {"apiVersion", "kind", "metadata"}
_FREE_TEXT = {
    "annotations",
    "args",
    "command",
    "description",
    "env",
    "labels",
    "matchLabels",
    "message",
    "nodeSelector",
}
_NO_SCALARS = {"", "array", "object"}


class Trail(Enum):
    """How a path agrees with the trail of an error."""

    NONE = auto()  # the error has none, or it tells nothing about this value
    END = auto()  # the path has the trail's names, below others
    LOOSE = auto()  # from the top, but the error may as well mean a value above or below
    EXACT = auto()


class Stance(Enum):
    """The schema's answer to a value."""

    SILENT = auto()
    ASKS = auto()
    REFUSES = auto()


class SuspectField(NamedTuple):
    """The values at one path, in any object, about which error and schema say the same. None in `steps` is `[*]`."""

    steps: Steps
    trail: Trail
    stance: Stance


def type_of(raw: bytes) -> str:
    """The JSON type of a text, as `Clues.found` names it."""
    return _TYPES.get(raw[:1], "number")


def members(raw: bytes) -> Sequence[tuple[str | int, bytes]]:
    """The members or items of a JSON text; none for a scalar, or for what cannot be read."""
    try:
        if raw.startswith(b"{"):
            return [*fields.object_members(raw).items()]
        return [*enumerate(fields.list_elements(raw))] if raw.startswith(b"[") else ()
    except ValueError:
        return ()


def values_at(raw: bytes, steps: Steps, *, absent: bool = False) -> Sequence[Found]:
    """The values at a path; none in what cannot be read."""
    try:
        return [found for found in fields.find(raw, steps, absent=absent) if not found.wanted]
    except ValueError:
        return ()


def schema_of(schema: Schema, steps: Steps) -> Schema:
    """The part of a schema for a path with `[*]`."""
    for step in steps:
        schema = schema_at(schema, [(0 if "items" in schema else "") if step is None else step])
    return schema


class Suspects:
    """The search for one error in the objects of one resource.

    Attributes:
        clues: of the error.
        schema: of the resource; empty when it is not known.
        check: the rule that the error is about; None when it has none that is known.
    """

    def __init__(self, clues: Clues, schema: Schema) -> None:
        self.clues, self.schema = clues, schema
        self.check = None
        if clues.fault not in {"", "enum", "required", "absent"}:
            self.check = KINDS[clues.fault]("spec")
        self._last = next((name.lower() for name in reversed(clues.trail) if name is not None), "")
        self._name = _plain(self._last)
        self._value = _plain(clues.value or "") if clues.found != "number" or str(clues.value).isdigit() else b""
        whole_value = clues.exact_value and self._value == str(clues.value).encode(errors="replace")
        if whole_value and clues.found == "string" and not self._value.isdigit():
            self._value = b'"' + self._value + b'"'
        # Most objects have the field, with another type. They are not opened, which saves two thirds of the time.
        openings = re.escape(b"{[" + b"".join(_OPENINGS.get(one, b"") for one in clues.types or _OPENINGS))
        name = re.escape(self._name)
        whole = self._name == self._last.encode(errors="replace")
        self._field = re.compile(rb'%b(?<="%b)"\s*:\s*[%b]' % (name, name, openings) if whole else name)
        self._way = tuple(filter(None, clues.trail))[:-1] if clues.trail[:1] in {("spec",), ("status",)} else ()
        self._sorts = {sort for one in clues.types or _DECODED for sort in _DECODED[one]}
        self._align = lru_cache(4096)(self._aligned)
        self._stance = lru_cache(4096)(self._schema_says)

    def is_peer(self, raw: bytes) -> bool:
        """False for an object that surely lacks the field."""
        return self._name in raw.lower() if self._name else True

    def find(self, raw: bytes) -> Iterator[tuple[SuspectField, Found]]:
        """The values in an object that fit."""
        if self._value not in raw or (self._last and not self._field.search(raw.lower())):
            return
        with suppress(RecursionError):  # of an object that no decoder would read
            for path, value in self._below_the_name(raw):
                if type(value) in self._sorts and (type(value) is str or self._may_be_meant(path)):
                    text = _encode(value)
                    if self.fits(text) and (place := self._place(path, text)):
                        yield place, Found(path, text)

    def _may_be_meant(self, path: Path) -> bool:
        """False for most values that are no strings, if the fault is one of text: every list and map is "no quantity"."""
        fault = self.clues.fault
        if not self.clues.of_text or self._last:
            return True
        by_name = isinstance(path[-1], str) and conventions.name_suggests(fault, path)
        return by_name or conventions.schema_suggests(fault, schema_at(self.schema, path))

    def places_of_name(self, raw: bytes) -> Iterator[Steps]:
        """The paths at which an object has a field with the last name of the trail."""
        for path, _ in self._below_the_name(raw):
            if str(path[-1]).lower() == self._last:
                yield (*self._general(path[:-1], ()), str(path[-1]))

    def _below_the_name(self, raw: bytes) -> Iterator[tuple[Path, Any]]:
        """The decoded values at and below the trail's last name; all of them when there is no trail."""
        last, tops = self._last, {}
        for top, text in members(raw):
            if top not in _CHECKED_BY_THE_SERVER and (str(top).lower() == last or self.is_peer(text)):
                with suppress(*DECODE_ERRORS):
                    tops[top] = _decode(text)
        todo: list[tuple[Path, Any, bool, Steps]] = [((), tops, not last, self._way)]
        for path, holder, inside, way in todo:
            if way and type(holder) is dict and way[0] in holder:  # a struct on the trail: the rest of it is not meant
                todo.append(((*path, str(way[0])), holder[way[0]], inside, way[1:]))
            elif type(holder) in _CONTAINERS:
                for key, value in holder.items() if type(holder) is dict else enumerate(holder):
                    named = inside or (type(key) is str and key.lower() == last)
                    if named:
                        yield (*path, key), value
                    if type(value) in _CONTAINERS:
                        todo.append(((*path, key), value, named, way))

    def fits(self, raw: bytes) -> bool:
        """True when a value is what the error says."""
        clues = self.clues
        if clues.types and type_of(raw) not in clues.types:
            return False
        if raw == b"null":  # no check refuses it, nor does a type's own decoder
            return clues.found == "null" or not (clues.found or self.check)
        if clues.value is not None:
            text = formats.string_of(raw)[0] if raw.startswith(b'"') else raw.decode(errors="replace")
            if not clues.partial:
                return text == clues.value or (clues.found == "number" and _same_number(text, clues.value))
            if clues.value not in text:
                return False
        return self.check is None or self.check.judge(raw) is not None

    def _place(self, path: Path, raw: bytes) -> SuspectField | None:
        aligned = self._align(tuple(0 if isinstance(part, int) else part for part in path))
        if aligned is None:
            return None
        steps, trail = aligned
        stance = self._stance(steps, raw[:1] if raw[:1] in b"{[" else raw[:1000])
        return SuspectField(
            steps, Trail.LOOSE if trail is Trail.EXACT and self._may_hold_it(raw, stance) else trail, stance
        )

    def _may_hold_it(self, raw: bytes, stance: Stance) -> bool:
        """True for a list or map that may be a good one of the wanted values: Go names it for a bad item, too."""
        if raw[:1] not in b"{[" or self.clues.complete or self.clues.fault == "absent":
            return False
        if stance is Stance.ASKS or self.check is None or self.clues.fault not in _NO_SCALARS:
            return True
        return all(self.fits(member) or self.check.judge(member) is None for _, member in members(raw)[:3])

    def _aligned(self, path: Path) -> tuple[Steps, Trail] | None:
        """The place of a path and how it agrees with the trail; None when it does not."""
        clues = self.clues
        if not clues.trail:
            free = (clues.of_text or clues.found == "string") and not _FREE_TEXT.isdisjoint(path)
            return None if free else (self._general(path, ()), Trail.NONE)
        if clues.complete:
            steps = tuple(None if isinstance(part, int) else part for part in path)
            if steps[-len(clues.trail) :] != clues.trail:
                return None
            return steps, Trail.EXACT if steps == clues.trail else Trail.END
        named = _positions(path, clues.guess)
        if (
            any(isinstance(part, str) and n not in named for n, part in enumerate(path[: max(named, default=0)]))
            or not named
        ):
            named = _positions(path, clues.trail)
        if not named or (clues.fault == "absent" and named[-1] < len(path) - 1):
            return None
        # The keys that the trail leaves out must be those of maps.
        left_out = [n for n in range(named[0], len(path)) if n not in named and isinstance(path[n], str)]
        parents = {n: schema_at(self.schema, path[:n]) for n in left_out}
        declared = [n for n in left_out if path[n] in parents[n].get("properties", {})]
        if declared and declared[0] < named[-1]:
            return None
        steps = self._general(path, [n for n in left_out if n not in declared])
        keys_below = sum(n > named[-1] for n in left_out)
        if keys_below > 1:  # far more likely a struct than a map of maps
            return steps, Trail.NONE
        if named[-1] < len(path) - 1 and clues.fault in _NO_SCALARS:
            # The items of a good list fit "a string where a list belongs".
            return steps, Trail.NONE if named[0] or keys_below else Trail.LOOSE
        if named[0]:
            return steps, Trail.END
        maps = all(isinstance(parents[n].get("additionalProperties"), Mapping) for n in left_out)
        # A name of jsoniter that the path lacks may be an embedded struct, or the way to another field.
        whole = len(named) >= len(clues.guess) - (clues.guess[:1] == ("Items",))
        return steps, Trail.EXACT if maps and whole and not declared else Trail.LOOSE

    def _general(self, path: Path, keys: Sequence[int]) -> Steps:
        """The path with `[*]` for list indexes, for the keys of the schema's maps, and at the given positions."""
        steps: list[str | None] = []
        schema = self.schema
        for number, part in enumerate(path):
            in_map = isinstance(schema.get("additionalProperties"), Mapping)
            steps.append(None if isinstance(part, int) or in_map or number in keys else part)
            schema = schema_at(schema, [part])
        return tuple(steps)

    def _schema_says(self, steps: Steps, raw: bytes) -> Stance:
        schema, found = schema_of(self.schema, steps), type_of(raw)
        types = {"number" if name == "integer" else name for name in types_of(schema)}
        if self.clues.fault == "absent" or not types:
            return Stance.SILENT
        if found == "null" and schema.get("nullable"):
            return Stance.ASKS
        if found not in types:
            return Stance.REFUSES
        if found == "number" and self.clues.found == "number" and "int" in self.clues.fault:
            # A number is right, and this one is too large or has a fraction.
            with suppress(ValueError):
                if openapi_formats.problem(schema.get("format", ""), json.loads(raw), "integer"):
                    return Stance.REFUSES
            return Stance.ASKS if schema.get("format") == "int64" or schema.get("type") == "number" else Stance.SILENT
        return (
            text_stance(schema, formats.string_of(raw)[0]) if self.clues.of_text and found == "string" else Stance.ASKS
        )


def text_stance(schema: Schema, text: str) -> Stance:
    """The schema's answer to a string. A pattern that only lacks its anchors has not asked for it."""
    if "enum" in schema:
        return Stance.ASKS if text in schema["enum"] else Stance.REFUSES
    if openapi_formats.problem(schema.get("format", ""), text, "string"):
        return Stance.REFUSES
    with suppress(KeyError, ValueError):
        if not patterns.found(re2_pattern(schema["pattern"]), text):
            return Stance.REFUSES
        if patterns.found(re2_pattern(f"^(?:{schema['pattern']})$"), text):
            return Stance.ASKS
    return Stance.SILENT


def _positions(path: Path, trail: Steps) -> Sequence[int]:
    """Where the names of a trail stand in a path; empty unless all do. A name in upper case may be an embedded struct."""
    positions: list[int] = []
    end = len(path)
    for name in map(str, reversed(trail)):
        found = next((n for n in reversed(range(end)) if str(path[n]).lower() == name.lower()), None)
        if found is not None:
            positions.insert(0, end := found)
        elif not (positions and name[:1].isupper()):
            return ()
    return positions


def _plain(text: str) -> bytes:
    """The longest piece of a text that every JSON encoder writes as it is."""
    return str(max(re.findall(r"[A-Za-z0-9 _.:+%-]*", text), key=len)).encode()


def _same_number(one: str, other: str) -> bool:
    try:
        return not (one.isdigit() and other.isdigit()) and float(one) == float(other)
    except ValueError:
        return False
