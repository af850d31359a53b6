"""Finds the values in an object that match an error's clues, and rates each against the error's path and the schema."""

import json
import re
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw

from informer._cli.diagnosis import conventions
from informer._cli.diagnosis.clues import Clues
from informer._codec import fields
from informer._codec.field_search import Found, find
from informer._codec.fields import Steps
from informer._codec.raw_json import DECODE_ERRORS
from informer._core.invalid.problems import Path
from informer._core.redaction.quoting import may_quote_key
from informer._core.structural_schema import Schema
from informer._core.work_budget import OverBudgetError
from informer.checks import _formats as formats
from informer.checks import _openapi_formats as openapi_formats
from informer.checks import _patterns as patterns
from informer.checks._by_name import KINDS
from informer.checks._crd_schema import schema_at, types_of
from informer.checks._field_checks import parsed

_TYPES = {b'"': "string", b"{": "object", b"[": "array", b"t": "boolean", b"f": "boolean", b"n": "null"}
_OPENINGS = {"string": b'"', "number": b"-0123456789", "boolean": b"tf", "null": b"n"}
_DECODED: Mapping[str, Set[type]] = {
    "string": {str}, "number": {int, Raw}, "boolean": {bool}, "null": {type(None)}, "array": {list}, "object": {dict},
}  # fmt: skip
_CONTAINERS = {dict, list}
_decode = msgspec.json.Decoder(float_hook=Raw).decode  # Keep floats exactly as written.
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
    """How well a field's path matches the path in an error."""

    NONE = auto()  # The error has no path, or its path says nothing about this value.
    END = auto()  # The error's path matches only the end of the field's path.
    LOOSE = auto()  # It matches from the root, but the error could also mean a parent or a child of this value.
    EXACT = auto()  # It matches the field's whole path.


class Stance(Enum):
    """What the schema says about a value: nothing (`SILENT`), that it is expected (`ASKS`), or that it is invalid."""

    SILENT = auto()
    ASKS = auto()
    REFUSES = auto()


class SuspectField(NamedTuple):
    """A field path whose values match an error, across all objects. None in `steps` stands for `[*]`.

    `trail` is how well the path matches the error's path, and `stance` is what the schema says about the values.
    Values at the same path are judged separately if they differ in either.
    """

    steps: Steps
    trail: Trail
    stance: Stance


def type_of(raw: bytes) -> str:
    """Return the type of undecoded JSON, named as in `Clues.found`."""
    return _TYPES.get(raw[:1], "number")


def members(raw: bytes) -> Sequence[tuple[str | int, bytes]]:
    """Return the fields of a JSON object or the items of a list. A scalar or invalid JSON has none."""
    try:
        if raw.startswith(b"{"):
            return [*fields.object_members(raw).items()]
        return [*enumerate(fields.list_elements(raw))] if raw.startswith(b"[") else ()
    except ValueError:
        return ()


def values_at(raw: bytes, steps: Steps, *, absent: bool = False) -> Sequence[Found]:
    """Return the values at a field path, or nothing if the JSON is invalid."""
    try:
        return [found for found in find(raw, steps, absent=absent) if not found.wanted]
    except ValueError:
        return ()


def schema_of(schema: Schema, steps: Steps) -> Schema:
    """Return the part of a schema that describes a field path, which may contain `[*]`."""
    for step in steps:
        schema = schema_at(schema, [(0 if "items" in schema else "") if step is None else step])
    return schema


class Suspects:
    """Finds the values that match one error in the objects of one resource.

    `apiVersion`, `kind` and `metadata` are not searched, because the API server validates them.

    Attributes:
        clues: The clues from the error.
        schema: The resource's schema, or empty if it is unknown.
        check: The check for the type that the decoder expected, used only to judge single values. It is None if that
            type is unknown or an enum, or if the error is about a missing or unknown field.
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
        # Most objects have the field with a different type. A regular expression filters them out without decoding,
        # which saves two thirds of the time.
        openings = re.escape(b"{[" + b"".join(_OPENINGS.get(one, b"") for one in clues.types or _OPENINGS))
        name = re.escape(self._name)
        whole = self._name == self._last.encode(errors="replace")
        self._field = re.compile(rb'%b(?<="%b)"\s*:\s*[%b]' % (name, name, openings) if whole else name)
        self._way = tuple(filter(None, clues.trail))[:-1] if clues.trail[:1] in {("spec",), ("status",)} else ()
        self._sorts = {sort for one in clues.types or _DECODED for sort in _DECODED[one]}
        self._align = lru_cache(4096)(self._aligned)
        self._stance = lru_cache(4096)(self._schema_says)

    def is_peer(self, raw: bytes) -> bool:
        """Return whether an object may have the field, using a fast substring test."""
        return self._name in raw.lower() if self._name else True

    def find(self, raw: bytes) -> Iterator[tuple[SuspectField, Found]]:
        """Yield the values in an object that match the error."""
        if self._value not in raw or (self._last and not self._field.search(raw.lower())):
            return
        with suppress(RecursionError):  # The object may be nested too deeply to decode.
            for path, value in self._below_the_name(raw):
                if type(value) in self._sorts and (type(value) is str or self._may_be_meant(path)):
                    text = _encode(value)
                    if self.fits(text) and (place := self._place(path, text)):
                        yield place, Found(path, text)

    def _may_be_meant(self, path: Path) -> bool:
        """Return whether a value that is not a string is a plausible cause of the error.

        Every list and map is "not a quantity". If such an error has no path, the field's name or schema must
        therefore suggest the format.
        """
        fault = self.clues.fault
        if not self.clues.of_text or self._last:
            return True
        by_name = isinstance(path[-1], str) and conventions.name_suggests(fault, path)
        return by_name or conventions.schema_suggests(fault, schema_at(self.schema, path))

    def places_of_name(self, raw: bytes) -> Iterator[Steps]:
        """Yield the paths at which an object has a field with the last name of the error's path."""
        for path, _ in self._below_the_name(raw):
            if str(path[-1]).lower() == self._last:
                yield (*self._general(path[:-1], ()), str(path[-1]))

    def shared_path(self, steps: Steps, objects: Sequence[bytes]) -> Steps:
        """Replace each trailing `[*]` with the name that all matching values have there, if they agree.

        List indexes, and the keys of maps that the schema declares, remain `[*]`.
        """
        paths = {self._general(one.path, ()) for raw in objects for one in values_at(raw, steps) if self.fits(one.raw)}
        shared = [*steps]
        for position in reversed(range(len(steps))):
            if steps[position] is not None:
                break
            names = {path[position] for path in paths}
            shared[position] = names.pop() if len(names) == 1 else None
        return tuple(shared)

    def _below_the_name(self, raw: bytes) -> Iterator[tuple[Path, Any]]:
        """Yield the decoded values at and below the last name of the error's path, or all values if it has no path."""
        last, tops = self._last, {}
        for top, text in members(raw):
            if top not in _CHECKED_BY_THE_SERVER and (str(top).lower() == last or self.is_peer(text)):
                with suppress(*DECODE_ERRORS):
                    tops[top] = _decode(text)
        todo: list[tuple[Path, Any, bool, Steps]] = [((), tops, not last, self._way)]
        for path, holder, inside, way in todo:
            # This struct is on the error's path, so skip its other fields.
            if way and type(holder) is dict and way[0] in holder:
                todo.append(((*path, str(way[0])), holder[way[0]], inside, way[1:]))
            elif type(holder) in _CONTAINERS:
                for key, value in holder.items() if type(holder) is dict else enumerate(holder):
                    named = inside or (type(key) is str and key.lower() == last)
                    if named:
                        yield (*path, key), value
                    if type(value) in _CONTAINERS:
                        todo.append(((*path, key), value, named, way))

    def fits(self, raw: bytes) -> bool:
        """Return whether a value has the type, the contents and the fault that the error describes."""
        clues = self.clues
        if clues.types and type_of(raw) not in clues.types:
            return False
        # Checks and custom decoders accept null, so it only matches an error that names null or gives no details.
        if raw == b"null":
            return clues.found == "null" or not (clues.found or self.check)
        if clues.value is not None:
            text = formats.string_of(raw)[0] if raw.startswith(b'"') else raw.decode(errors="replace")
            if not clues.partial:
                return text == clues.value or (clues.found == "number" and _same_number(text, clues.value))
            if clues.value not in text:
                return False
        return self.check is None or parsed(self.check).judge(raw) is not None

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
        """Return whether a list or map may itself be valid, and merely contain the invalid value.

        Go's error has the same field path in both cases.
        """
        if raw[:1] not in b"{[" or self.clues.complete or self.clues.fault == "absent":
            return False
        if stance is Stance.ASKS or self.check is None or self.clues.fault not in _NO_SCALARS:
            return True
        return all(self.fits(member) or parsed(self.check).judge(member) is None for _, member in members(raw)[:3])

    def _aligned(self, path: Path) -> tuple[Steps, Trail] | None:
        """Return the path with wildcards and how well it matches the error's path, or None if it does not match."""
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
        # A segment that the error's path omits must be a map key, not a struct field that the schema declares.
        left_out = [n for n in range(named[0], len(path)) if n not in named and isinstance(path[n], str)]
        parents = {n: schema_at(self.schema, path[:n]) for n in left_out}
        declared = [n for n in left_out if path[n] in parents[n].get("properties", {})]
        if any(n < named[-1] and not conventions.declares_map_keys(parents[n]) for n in declared):
            return None
        steps = self._general(path, [n for n in left_out if n not in declared])
        keys_below = sum(n > named[-1] for n in left_out)
        if keys_below > 1:  # Two omitted keys are far more likely to be struct fields than a map of maps.
            return steps, Trail.NONE
        if named[-1] < len(path) - 1 and clues.fault in _NO_SCALARS:
            # The items of a valid list of strings also match "found a string, expected a list", so this is weak
            # evidence.
            return steps, Trail.NONE if named[0] or keys_below else Trail.LOOSE
        if named[0]:
            return steps, Trail.END
        maps = all(isinstance(parents[n].get("additionalProperties"), Mapping) for n in left_out)
        # If the path lacks one of jsoniter's names, that may be an embedded struct, or the error may be about another
        # field.
        whole = len(named) >= len(clues.guess) - (clues.guess[:1] == ("Items",))
        return steps, Trail.EXACT if maps and whole and not declared else Trail.LOOSE

    def _general(self, path: Path, keys: Sequence[int]) -> Steps:
        """Replace list indexes, the keys of maps that the schema declares, and the positions `keys` with `[*]`.

        The result is printed, so a key that may not be quoted, such as a URL, is replaced too.
        """
        steps: list[str | None] = []
        schema = self.schema
        for number, part in enumerate(path):
            in_map = isinstance(schema.get("additionalProperties"), Mapping)
            steps.append(None if isinstance(part, int) or in_map or number in keys or not may_quote_key(part) else part)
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
            # A number is the right JSON type, so this one must be out of range or have a fraction.
            with suppress(ValueError):
                if openapi_formats.problem(schema.get("format", ""), json.loads(raw), "integer"):
                    return Stance.REFUSES
            return Stance.ASKS if schema.get("format") == "int64" or schema.get("type") == "number" else Stance.SILENT
        return (
            text_stance(schema, formats.string_of(raw)[0]) if self.clues.of_text and found == "string" else Stance.ASKS
        )


def text_stance(schema: Schema, text: str) -> Stance:
    """Return what the schema says about a string.

    The string is expected (`ASKS`) only if the schema's enum lists it or its pattern matches the whole string.
    """
    if "enum" in schema:
        return Stance.ASKS if text in schema["enum"] else Stance.REFUSES
    if openapi_formats.problem(schema.get("format", ""), text, "string"):
        return Stance.REFUSES
    with suppress(KeyError, ValueError, OverBudgetError):
        if not patterns.compiled(schema["pattern"]).is_in(text):
            return Stance.REFUSES
        if patterns.compiled(f"^(?:{schema['pattern']})$").is_in(text):
            return Stance.ASKS
    return Stance.SILENT


def _positions(path: Path, trail: Steps) -> Sequence[int]:
    """Return the position in `path` of each name in `trail`, or nothing if a name is missing.

    A capitalized name other than the last may be missing, because it may be an embedded Go struct.
    """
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
    """Return the longest part of a string that no JSON encoder escapes, for a substring search in raw JSON."""
    return str(max(re.findall(r"[A-Za-z0-9 _.:+%-]*", text), key=len)).encode()


def _same_number(one: str, other: str) -> bool:
    try:
        return not (one.isdigit() and other.isdigit()) and float(one) == float(other)
    except ValueError:
        return False
