"""How the API server prunes and defaults an object with a structural schema.

`checks.schema` does both before it validates an object. The fake API server uses the same search for unknown fields.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from typing import Any

from attrs import frozen

from informer._core.problems import Path
from informer._core.structural_schema import EMBEDDED, OBJECT_MEMBERS, PRESERVE, Schema


@frozen
class UnknownField:
    """A field that the API server would prune.

    Attributes:
        parent: The map that contains the field.
        parent_schema: The schema of that map.
        steps: The field's path, which ends with its key in `parent`.
        inside_preserved: Whether a map above the field preserves unknown fields.
    """

    parent: dict[str, Any]
    parent_schema: Schema
    steps: Path
    inside_preserved: bool

    @property
    def key(self) -> str:
        return str(self.steps[-1])


def prune_and_default(value: Any, schema: Schema) -> None:
    """Prune and default an object in place, as the API server does before it validates the object."""
    for field in unknown_fields(value, schema):
        del field.parent[field.key]
    _default(value, schema)


def unknown_fields(
    value: object, schema: Schema, object_members: Mapping[str, Schema] = OBJECT_MEMBERS
) -> list[UnknownField]:
    """Return the undeclared fields of a value. A value of the wrong type is skipped, because validation reports it.

    `object_members` has the schemas of the fields that every embedded resource has.
    """

    def in_value(value: object, schema: Schema, steps: Path, *, inside_preserved: bool) -> Iterator[UnknownField]:
        items = schema.get("items") if schema else {}  # an empty schema declares no field at any depth
        if isinstance(value, list) and isinstance(items, Mapping):
            if schema.get(PRESERVE):  # on a list, this keyword applies to the items
                items = {**items, PRESERVE: True}
            for index, item in enumerate(value):
                yield from in_value(item, items, (*steps, index), inside_preserved=inside_preserved)
        elif isinstance(value, dict) and (schema.get("type") or "object") == "object":
            yield from in_map(value, schema, steps, inside_preserved=inside_preserved or bool(schema.get(PRESERVE)))

    def in_map(value: dict[str, Any], schema: Schema, steps: Path, *, inside_preserved: bool) -> Iterator[UnknownField]:
        properties = schema.get("properties") or {}
        others = schema.get("additionalProperties")
        if not isinstance(properties, Mapping):
            return  # the fake server stores a malformed CRD, which a real one would reject
        for key, member in value.items():
            path = (*steps, key)
            if schema.get(EMBEDDED) and key in object_members:
                yield from in_value(member, object_members[key], path, inside_preserved=False)
            elif key in properties or others is not None:
                declared = properties.get(key, others)
                # `additionalProperties: true` allows any key, but declares no field inside the values.
                inner = declared if isinstance(declared, Mapping) else {}
                yield from in_value(member, inner, path, inside_preserved=inside_preserved)
            elif not schema.get(PRESERVE):
                yield UnknownField(value, schema, path, inside_preserved)

    return list(in_value(value, schema, (), inside_preserved=False))


def _default(value: Any, schema: Schema) -> None:
    """Give absent values and forbidden nulls their defaults, and remove the other forbidden nulls from maps.

    The server does that before it validates, so an object with a null field can have fewer than `minProperties`.
    """
    if isinstance(value, dict):
        properties, others = schema.get("properties", {}), schema.get("additionalProperties")
        for name, member in properties.items():
            if name not in value and member.get("default") is not None:
                value[name] = copy.deepcopy(member["default"])
        for name in list(value):
            member = properties.get(name, others)
            if isinstance(member, Mapping):
                value[name] = _defaulted(value[name], member)
                if value[name] is None and not member.get("nullable"):
                    del value[name]
    elif isinstance(value, list) and isinstance(schema.get("items"), Mapping):
        value[:] = [_defaulted(item, schema["items"]) for item in value]


def _defaulted(value: Any, schema: Schema) -> Any:
    if value is None and not schema.get("nullable"):
        value = copy.deepcopy(schema.get("default"))
    _default(value, schema)
    return value
