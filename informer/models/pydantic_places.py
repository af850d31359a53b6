"""`Place`: what a pydantic class has at each place of an object, as far as our rules and messages need to know it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Literal, NamedTuple
from uuid import UUID

from attrs import Factory, define

from informer.models import pydantic_schemas
from informer.models.expected import LIST, OBJECT, Expected, any_of, of_hint
from informer.models.members import fold
from informer.models.pydantic_schemas import Field, Schema
from informer.models.pydantic_types import OWN_TYPE

_TYPES: Mapping[str, type] = {
    one.__name__.lower(): one for one in (str, int, float, bool, bytes, date, datetime, time, timedelta, Decimal, UUID)
}
_CLASSES = {"model", "dataclass", "typed-dict"}
_LISTS = {"list", "set", "frozenset", "tuple", "generator", "deque"}
_CONVERTERS = {"function-before", "function-wrap", "function-plain"}
_INNER = {"json-or-python": "json_schema", "lax-or-strict": "lax_schema"}
# The JSON values that pydantic takes for a type without converting them, where it also converts others.
_EXACT: Mapping[str, tuple[type, ...]] = {
    "int": (int,),
    "float": (int, float),
    "bool": (bool,),
    **dict.fromkeys(("date", "datetime", "time"), (str,)),
}
_ANY: Schema = {"type": "any"}
_BY_POSITION: Schema = {"type": "by position"}
"""Stands in for the inside of a tuple or an `AliasPath`, where only pydantic knows which type a value is to have."""


class _Branch(NamedTuple):
    """One type that a value may have, and the configuration of the class around it."""

    schema: Schema
    config: Mapping[str, Any]


@define(eq=False)
class Place:
    """One place. Of a union it has what any branch has.

    Attributes:
        is_union: The location of an error names a branch here.
        converts: The class asks for a conversion, by a validator that gets the JSON value or by `strict=False`.
        is_validated: Code of the program gets the value.
        exact: The JSON values that need no conversion; empty if pydantic would convert none.
        empty: What null stands for in a list or a map.
        members: By key.
        each: For the items of a list and the values of a map.
        optional: The keys for which null is absent, although pydantic would refuse it or take it for a value.
        fillers: The keys that have no default and may be None.
        attributes: The name of the class and of the attribute, by key.
        alike: By its folded form, each key of which there was no warning.
    """

    expected: Expected
    is_union: bool = False
    nullable: bool = False
    converts: bool = False
    is_validated: bool = False
    is_timedelta: bool = False
    forbids_unknown: bool = False
    exact: tuple[type, ...] = ()
    empty: bytes = b""
    members: dict[str, Place] = Factory(dict)
    each: Place | None = None
    optional: set[str] = Factory(set)
    fillers: set[str] = Factory(set)
    attributes: dict[str, tuple[str, str]] = Factory(dict)
    alike: dict[str, str] = Factory(dict)


class Places:
    """The places of one class.

    Attributes:
        root: That of its instances.
    """

    def __init__(self, cls: type) -> None:
        schema = pydantic_schemas.adapter(cls).core_schema
        self._definitions = {one["ref"]: one for one in pydantic_schemas.parts(schema) if "ref" in one}
        self._known: dict[object, Place] = {}
        self.root = self._of([_Branch(schema, {})])

    def __iter__(self) -> Iterator[Place]:
        return iter(self._known.values())

    def _of(self, schemas: Sequence[_Branch]) -> Place:
        identity = frozenset((id(one.schema), repr(one.config)) for one in schemas)
        if identity in self._known:
            return self._known[identity]
        place = self._known[identity] = Place(OBJECT)
        branches = [branch for one in schemas for branch in self._branches(*one, place, frozenset())]
        types = [one.schema["type"] for one in branches]
        place.expected = any_of(_expected(one.schema) for one in branches)
        place.is_timedelta = "timedelta" in types and not place.converts
        place.exact = () if place.converts else _exact([one.schema for one in branches])
        place.empty = b"[]" if _LISTS.intersection(types) else b"{}" if "dict" in types else b""
        self._add_members(place, [one for one in branches if one.schema["type"] in _CLASSES], alone=len(types) == 1)
        if items := [_Branch(item, one.config) for one in branches for item in _items(one.schema)]:
            place.each = self._of(items)
        return place

    def _branches(self, schema: Schema, config: Any, place: Place, seen: frozenset[int]) -> Iterator[_Branch]:
        """Yield the types behind unions, validators and references, and note at the place what was passed."""
        kind, config, seen = schema["type"], schema.get("config", config), seen | {id(schema)}
        is_own = OWN_TYPE in schema.get("metadata", ())
        place.converts |= (kind in _CONVERTERS and not is_own) or schema.get("strict", config.get("strict")) is False
        place.is_validated |= kind.startswith("function-") and not is_own
        place.nullable |= kind in {"nullable", "none", "any", _BY_POSITION["type"]} or None in schema.get(
            "expected", ()
        )
        inner: list[Any]
        if kind in {"union", "tagged-union"}:
            choices = schema["choices"].values() if kind == "tagged-union" else schema["choices"]
            inner = [one[0] if isinstance(one, tuple) else one for one in choices]
            place.is_union |= len(inner) > 1 or kind == "tagged-union"
        elif kind == "definition-ref":
            inner = [self._definitions[schema["schema_ref"]]]
        elif kind == "chain":
            inner = schema["steps"][:1]
        elif is_own or kind == "json" or (kind in _CLASSES and not schema.get("root_model")):
            inner = []
        else:
            inner = [schema[key]] if (key := _INNER.get(kind, "schema")) in schema else []
        if not inner and kind != "none":
            yield _Branch(schema, config)
        for one in inner:
            if id(one) not in seen:
                yield from self._branches(one, config, place, seen)

    def _behind(self, field: Field, config: Any) -> Schema:
        return _BY_POSITION if self._of([_Branch(field.schema, config)]).exact else _ANY

    def _add_members(self, place: Place, classes: Sequence[_Branch], *, alone: bool) -> None:
        below: dict[str, list[_Branch]] = {}
        fields: list[tuple[str, Field]] = []
        for schema, config in classes:
            place.forbids_unknown |= schema.get("extra_behavior", config.get("extra_fields_behavior")) == "forbid"
            for field in pydantic_schemas.fields(schema, config):
                for first, *deeper in field.read_at:
                    key = str(first)
                    below.setdefault(key, []).append(
                        _Branch(self._behind(field, config) if deeper else field.schema, config)
                    )
                    place.attributes[key] = (getattr(schema.get("cls"), "__name__", "TypedDict"), field.name)
                    place.alike |= {fold(key): key, fold(field.name): key}
                    fields += [] if deeper else [(key, field)]
        place.members |= {key: self._of(schemas) for key, schemas in below.items()}
        for key, field in fields:
            member = place.members[key]
            if field.required and member.nullable and alone and len(field.read_at) == 1:
                place.fillers.add(key)
            stays_none = member.nullable and not member.is_validated and field.schema.get("default", ...) is None
            if not (field.required or stays_none):
                place.optional.add(key)


def _items(schema: Schema) -> Sequence[Schema]:
    if schema["type"] == "dict":
        return [schema.get("values_schema", _ANY)]
    if schema is _BY_POSITION or schema["type"] in {"call", "named-tuple"}:
        return [_BY_POSITION]
    items = schema.get("items_schema", _ANY) if schema["type"] in _LISTS else []
    return [items] if isinstance(items, dict) else [*items, _BY_POSITION] if len(items) > 1 else items


def _expected(schema: Schema) -> Expected:
    kind = schema["type"]
    if own := schema.get("metadata", {}).get(OWN_TYPE):
        return of_hint(own)
    if kind in _CLASSES or kind == "dict":
        return OBJECT
    if kind == "literal":
        return of_hint(Literal[tuple(schema["expected"])])
    return LIST if kind in _LISTS else of_hint(schema["cls"] if kind == "enum" else _TYPES.get(kind))


def _exact(schemas: Sequence[Schema]) -> tuple[type, ...]:
    kinds = [schema.get("sub_type") or schema["type"] for schema in schemas]  # an enum has that
    if _BY_POSITION in schemas:
        return (type(None),)
    if "any" in kinds or not _EXACT.keys() & kinds:
        return ()
    exact = {one for kind in kinds for one in _EXACT.get(kind, ())}
    return (*exact, str) if "str" in kinds and str not in exact else (*exact,)
