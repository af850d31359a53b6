"""A pydantic class as a shape: pydantic reads it, and Go's rules for null, unknown keys and numbers are added around that.

Most objects need none of those rules. A `_Guard` finds that out in one pass of msgspec, and pydantic gets their text as it
is. That takes half of the time of `_Preparation`, which goes down the text in Python.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import is_dataclass
from functools import lru_cache
from typing import Any, Self, TypeAlias, Union, get_origin

import msgspec
from attrs import Factory, define
from msgspec import Raw

from informer.codec import fields
from informer.core.problems import Path, Problem
from informer.models import decode_errors, pydantic_schemas
from informer.models.classes import camel
from informer.models.expected import MISSING, OBJECT, Expected
from informer.models.members import fold
from informer.models.pydantic_places import Place, Places
from informer.models.shapes import MOST_PROBLEMS, MOST_SKIPPED, NAMEABLE, RAW_NULL, Shape, warn_of_spelling

_log = logging.getLogger("informer.models")

_FORBIDDEN = {"extra_forbidden", "unexpected_keyword_argument"}
_MOST_CONVERTED = 3 * MOST_PROBLEMS  # each is compared with each error
_members = msgspec.json.Decoder(dict[str, Raw]).decode
_elements = msgspec.json.Decoder(list[Raw]).decode
_Error: TypeAlias = Mapping[str, Any]
# Errors of pydantic, each with what is left of its location.
_Errors: TypeAlias = Sequence[tuple[Path, _Error]]


def is_pydantic(cls: object) -> bool:
    """True for a model or a dataclass of pydantic 2."""
    return pydantic_schemas.is_model(cls) or pydantic_schemas.is_dataclass(cls)


def keeps_own_rules(cls: Any) -> bool:
    """True for a class that pydantic reads and writes. Its dataclass is one like any other, until it uses more of pydantic."""
    return pydantic_schemas.is_model(cls) or (pydantic_schemas.is_dataclass(cls) and _uses_pydantic(cls))


@lru_cache(1024)
def _uses_pydantic(cls: Any) -> bool:
    """An alias counts. So do validators and unions of classes, unless a `node_name` or a timedelta relies on our rules."""
    try:
        classes, places = pydantic_schemas.classes_in(cls), Places(cls)
    except Exception:  # noqa: BLE001 - a hint that pydantic cannot resolve, which is reported as in any dataclass
        return False
    if any(map(_has_alias, classes[cls])):
        return True
    unnamed = [found for one, found in classes.items() if is_dataclass(one) and not any(map(_has_alias, found))]
    if any(camel(one.name) != one.name for found in unnamed for one in found):
        return False
    below = [one for place in places.root.members.values() for one in _with_items(place)]
    uses = any(one["type"] in {"function-before", "function-wrap"} for one in _around(cls))
    uses |= any(one.is_validated or one.converts or (one.is_union and bool(one.members)) for one in below)
    return uses and not any(place.is_timedelta for place in places)


def _has_alias(field: pydantic_schemas.Field) -> bool:
    return field.alias is not None or field.read_at != [(field.name,)]


def _around(cls: Any) -> Iterator[pydantic_schemas.Schema]:
    schema = pydantic_schemas.adapter(cls).core_schema
    while "schema" in schema:
        yield (schema := schema["schema"])


def _with_items(place: Place) -> Iterator[Place]:
    yield from (place, place.each) if place.each else (place,)


def warn_of_timedelta(attribute: str) -> None:
    """Say that msgspec and pydantic have a spelling of their own."""
    _log.warning(
        "%s is a timedelta, which its library reads as ISO 8601 (PT10M). For Go's 10m, declare it as informer.Duration",
        attribute,
    )


@define(eq=False)
class _Guard:
    """Tells the objects that need no preparation. It refuses unknown keys, until it has learned that they are no near miss.

    To make it anew takes 30 ms for a generated model of 150 classes, so that waits until its refusals have doubled.
    """

    root: Place
    _skipped: dict[Place, set[str]] = Factory(dict)
    _decode: Callable[[bytes], object] | None = None
    _is_behind: bool = False
    _refusals: int = 0

    def passes(self, raw: bytes) -> bool:
        if self._decode is None or (self._is_behind and self._refusals.bit_count() <= 1):
            self._decode, self._is_behind = msgspec.json.Decoder(self._type(self.root, {})).decode, False
        try:
            self._decode(raw)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            self._refusals += 1
            return False
        return True

    def skip(self, place: Place, key: str) -> None:
        skipped = self._skipped.setdefault(place, set())
        if key not in skipped and len(skipped) < MOST_SKIPPED and NAMEABLE.fullmatch(key):
            skipped.add(key)
            self._is_behind = True

    def _type(self, place: Place, done: dict[Place, Any]) -> Any:
        """Return a type that takes no null. Values that it takes wrongly, pydantic refuses."""
        if place not in done:
            done[place] = None  # a class that contains itself: what is there needs a closer look
            done[place] = self._of_parts(place, done) or Union[place.exact or (str, int, float, bool, list, dict)]  # noqa: UP007
        return done[place]

    def _of_parts(self, place: Place, done: dict[Place, Any]) -> Any:
        def of(part: Place, *, takes_null: bool) -> Any:
            hint = self._type(part, done)
            return hint | None if takes_null and hint is not None else hint

        if place.each and not place.members:
            item = of(place.each, takes_null=place.each.nullable)
            return list[item] | dict[str, item]  # type: ignore[valid-type]
        if not place.members:
            return None
        if place.each or not all(map(NAMEABLE.fullmatch, place.members)):
            return type(None)
        hints = {
            key: of(one, takes_null=one.nullable and key not in place.optional) for key, one in place.members.items()
        }
        hints |= dict.fromkeys(self._skipped.get(place, ()), Raw)
        return msgspec.defstruct(
            "Guard",
            [(f"f{n}", hints[key], *(() if key in place.fillers else (None,))) for n, key in enumerate(hints)],
            rename={f"f{n}": key for n, key in enumerate(hints)},
            forbid_unknown_fields=True,
            kw_only=True,
            gc=False,
        )


@define(eq=False)
class _Preparation:
    """Brings one JSON text to Go's rules.

    Attributes:
        forbidden: Unknown keys that the class has refused.
        converted: The values that pydantic may convert although the class does not ask for it.
    """

    guard: _Guard
    forbidden: AbstractSet[object] = frozenset()
    converted: dict[Path, object] = Factory(dict)

    def text(self, place: Place, raw: Raw, path: Path) -> Raw:
        """Return the text of one value; mostly the same one."""
        opening = bytes(memoryview(raw)[:1])
        if opening == b"[" and place.each:
            found: Any = _elements(raw)
            kept: Any = [self.text(place.each, item, (*path, n)) for n, item in enumerate(found)]
        elif opening == b"{" and (place.each or place.members or place.forbids_unknown):
            found = _members(raw)
            kept = self._members(place, found, path)
        else:
            is_checked = place.exact and len(self.converted) < _MOST_CONVERTED
            if is_checked and type(value := json.loads(bytes(raw))) not in place.exact:
                self.converted[path] = value
            return raw
        return raw if kept == found else Raw(msgspec.json.encode(kept))

    def _members(self, place: Place, found: Mapping[str, Raw], path: Path) -> dict[str, Raw]:
        kept = dict.fromkeys(place.fillers, RAW_NULL)
        for key, value in found.items():
            member = place.members.get(key, place.each)
            if member is None:
                if (meant := place.alike.pop(fold(key), None)) is not None:
                    warn_of_spelling(*place.attributes[meant], meant, key)
                self.guard.skip(place, key)
                kept |= {} if place.forbids_unknown and key in self.forbidden else {key: value}
            elif value != RAW_NULL:
                kept[key] = self.text(member, value, (*path, key))
            elif key in place.members and key not in place.optional:
                kept[key] = Raw(member.empty) if member.empty and not member.nullable else value
            elif key not in place.members and member.nullable:
                kept[key] = value
        return kept


@define(eq=False)
class Pydantic(Shape):
    """An object that a model or a dataclass of pydantic reads."""

    cls: Any
    place: Place
    _validate: Callable[..., Any]
    _guard: _Guard

    @classmethod
    def of(cls, hint: Any) -> Self:
        """Return the shape of a class, which may have type arguments.

        Raises:
            TypeError: One of its hints cannot be resolved.
        """
        model = get_origin(hint) or hint
        try:
            if pydantic_schemas.is_model(model):
                model.model_rebuild()
            places = Places(hint)
        except Exception as error:  # noqa: BLE001 - pydantic's own, which cannot be imported here
            declared = getattr(model, "model_fields", {})
            names = [name for name, info in declared.items() if "ForwardRef" in repr(info.annotation)]
            where = ".".join([model.__name__, *names[:1]])
            raise TypeError(f"the type of {where} cannot be resolved: {str(error).splitlines()[0]}") from None
        below = (
            (place, key, one) for place in places for key in place.members for one in _with_items(place.members[key])
        )
        for name in dict.fromkeys(place.attributes[key] for place, key, one in below if one.is_timedelta):
            warn_of_timedelta(".".join(name))
        validate = getattr(model, "model_validate_json", None) or pydantic_schemas.adapter(hint).validate_json
        return cls(places.root.expected, hint, places.root, validate, _Guard(places.root))

    @property
    def empty(self) -> bytes:  # noqa: D102
        return self.place.empty

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        try:
            if self._guard.passes(raw):
                with suppress(ValueError):
                    return self._validate(raw)
            value, errors = self._read_closely(raw)
        except (MemoryError, RecursionError):
            raise
        except Exception as error:  # noqa: BLE001 - a bug of a validator
            problems.append(OBJECT.problem(raw if path else b"", path, decode_errors.describe_bug(error)))
            return None
        located = [(error["loc"], error) for error in errors[:MOST_PROBLEMS]]
        problems += dict.fromkeys(_locate(self.place, located, raw, path))
        return value

    def _read_closely(self, raw: bytes) -> tuple[Any, list[_Error]]:
        preparation = _Preparation(self._guard)
        text = bytes(preparation.text(self.place, Raw(raw), ()))
        value, errors = self._attempt(text)
        # Not before it has refused them: its validator may rename them, and its union may choose by them.
        if forbidden := {one["loc"][-1] for one in errors if one["type"] in _FORBIDDEN}:
            text = bytes(_Preparation(self._guard, forbidden).text(self.place, Raw(raw), ()))
            value, errors = self._attempt(text)
        if preparation.converted:  # strict mode tells which of them have reached pydantic's conversions
            known, refused = {one["loc"] for one in errors}, self._attempt(text, strict=True)[1][:_MOST_CONVERTED]
            errors += [one for one in refused if one["loc"] not in known and _is_about(one, preparation.converted)]
            order = {one["loc"]: n for n, one in enumerate(refused)}
            errors.sort(key=lambda one: order.get(one["loc"], len(order)))
        return value, errors

    def _attempt(self, text: bytes, *, strict: bool | None = None) -> tuple[Any, list[_Error]]:
        try:
            return self._validate(text, strict=strict), []
        except ValueError as error:
            return None, error.errors()  # type: ignore[attr-defined]  # pydantic turns each ValueError into its own


def _is_about(error: _Error, values: Mapping[Path, object]) -> bool:
    """True if an error refuses one of these values as it is in the object. Its location also has the names of branches."""
    given = error["input"]
    paths = (path for path, value in values.items() if type(value) is type(given) and value == given)
    return any(_is_within(path, error["loc"]) for path in paths)


def _is_within(path: Path, location: Path) -> bool:
    steps = iter(location)
    return all(step in steps for step in path)


def _locate(place: Place, errors: _Errors, raw: bytes, path: Path) -> Iterator[Problem]:
    """Yield the problems that errors at or below a place stand for."""
    if place.is_union and (branches := _by_first_step(errors)):
        # Each branch has its errors. Meant is one that has taken the value's type, and has found the least.
        errors = min(branches.values(), key=lambda one: (not any(rest for rest, _ in one), len(one)))
    here = [error for rest, error in errors if not rest]
    parts: Mapping[Any, bytes] = {}
    if len(here) < len(errors) and raw[:1] in {b"{", b"["}:
        parts = fields.object_members(raw) if raw.startswith(b"{") else dict(enumerate(fields.list_elements(raw)))
    for step, below in _by_first_step(errors).items():
        member = place.members.get(str(step)) or place.each or Place(Expected((), ""))
        if below[0][1]["type"] == "missing" and not below[0][0] and raw.startswith(b"{"):
            yield member.expected.problem(parts.get(step, b""), (*path, step), MISSING)
        elif step in parts:
            yield from _locate(member, below, parts[step], (*path, step))
        else:  # a validator has put it there
            here.append(below[0][1])
    if here:
        reason = MISSING if raw == b"null" and isinstance(path[-1], str) else here[0]["msg"]
        yield place.expected.problem(raw if path else b"", path, reason.removeprefix("Value error, "))


def _by_first_step(errors: _Errors) -> Mapping[str | int, _Errors]:
    groups: dict[str | int, list[tuple[Path, _Error]]] = {}
    for location, error in errors:
        if location:
            groups.setdefault(location[0], []).append((location[1:], error))
    return groups
