"""How the API server prunes and defaults an object with a structural schema.

`Layout` has the rules. `prune_and_default` applies them for `checks.schema`, and `unknown_fields` lists what they would
prune for the fake API server.
"""

import json
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, Final

from attrs import define, frozen

from informer._core.invalid.problems import Path
from informer._core.structural_schema import EMBEDDED, OBJECT_MEMBERS, PRESERVE, Schema
from informer.checks._work_limit import Work

_STEPS_PER_DEFAULT = 10


@define(eq=False)
class Layout:
    """Which fields the API server keeps in a value, and which it fills in.

    The parts are computed on first use, because the schema of a built-in kind can be recursive.

    Attributes:
        schema: The value's schema.
        keeps_null: Whether the value may be null. Otherwise a null gets the default, or is removed from its map.
        prunes: Whether unknown fields are pruned at all, at any depth.
    """

    schema: Schema
    keeps_null: bool = False
    prunes: bool = True

    @cached_property
    def members(self) -> "Mapping[str, Layout]":  # noqa: UP037 - attrs evaluates it before the class exists
        """The layouts of the declared fields of a map."""
        if not self._describes_a_map():
            return {}
        properties = self.schema.get("properties") or {}
        members = {name: _layout(part, prunes=self.prunes) for name, part in properties.items()}
        if self.schema.get(EMBEDDED):  # These fields need no declaration, and the schema does not prune them.
            members |= {name: _layout(properties.get(name), prunes=False) for name in OBJECT_MEMBERS}
        return members

    @cached_property
    def others(self) -> "Layout | None":  # noqa: UP037 - attrs evaluates it before the class exists
        """The layout of the other fields of a map, or None if they are pruned."""
        if not self._describes_a_map():
            return _UNTOUCHED  # Validation reports the wrong type.
        if (others := self.schema.get("additionalProperties")) is not None:
            return _layout(others, prunes=self.prunes)
        return None if self.prunes and not self.schema.get(PRESERVE) else _UNTOUCHED

    @cached_property
    def items(self) -> "Layout":  # noqa: UP037 - attrs evaluates it before the class exists
        """The layout of the items of a list."""
        if not self.schema:
            return self  # An empty schema declares no field at any depth.
        items = self.schema.get("items")
        if not isinstance(items, Mapping):
            return _UNTOUCHED
        # On a list, the keyword that preserves unknown fields applies to the items.
        return _layout({**items, PRESERVE: True} if self.schema.get(PRESERVE) else items, prunes=self.prunes)

    @cached_property
    def default(self) -> Any:
        """The default with the defaults of its own fields, or None. Objects share it, so it must not be changed."""
        if self.schema.get("default") is None:
            return None
        value = json.loads(json.dumps(self.schema["default"], default=str))  # A YAML parser may use its own classes.
        prune_and_default(value, self, Work())
        return value

    @cached_property
    def defaults(self) -> Mapping[str, Any]:
        """The values of the fields that a map gets if it lacks them."""
        return {name: member.default for name, member in self.members.items() if member.default is not None}

    def _describes_a_map(self) -> bool:
        # The fake server also stores a CRD whose `properties` are malformed, which a real one would reject.
        is_well_formed = isinstance(self.schema.get("properties") or {}, Mapping)
        return is_well_formed and (self.schema.get("type") or "object") == "object"


_UNTOUCHED: Final = Layout({}, keeps_null=True, prunes=False)


def _layout(schema: object, *, prunes: bool) -> Layout:
    if isinstance(schema, Mapping):
        return Layout(schema, bool(schema.get("nullable")), prunes)
    # `additionalProperties: true` allows any key and any value, but declares no field inside the values.
    return Layout({}, keeps_null=True) if prunes else _UNTOUCHED


def prune_and_default(value: Any, layout: Layout, work: Work) -> None:
    """Prune and default a value in place, as the API server does before it validates an object.

    Raises:
        OverBudgetError: The value needs too many defaults.
    """
    if layout is _UNTOUCHED:
        return
    if type(value) is dict:
        members, others = layout.members, layout.others
        removed = []
        for name, member in value.items():
            inner = members.get(name, others)
            if inner is None:
                removed.append(name)
            elif type(member) is dict or type(member) is list:
                prune_and_default(member, inner, work)
            elif member is None and not inner.keeps_null:
                value[name] = inner.default
                if inner.default is None:
                    removed.append(name)
        for name in removed:
            del value[name]
        if layout.defaults:
            work.spend(_STEPS_PER_DEFAULT * len(layout.defaults))
            for name, default in layout.defaults.items():
                value.setdefault(name, default)
    elif type(value) is list:
        inner = layout.items
        for index, item in enumerate(value):
            if type(item) is dict or type(item) is list:
                prune_and_default(item, inner, work)
            elif item is None and not inner.keeps_null:
                value[index] = inner.default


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


def unknown_fields(value: object, schema: Schema, object_members: Mapping[str, Schema]) -> list[UnknownField]:
    """Return the fields of a value that the API server would prune.

    `object_members` has the schemas of the fields that every embedded resource has.
    """

    def search(value: object, layout: Layout, steps: Path, *, inside_preserved: bool) -> Iterator[UnknownField]:
        if layout is _UNTOUCHED:
            return
        if isinstance(value, list):
            for index, item in enumerate(value):
                yield from search(item, layout.items, (*steps, index), inside_preserved=inside_preserved)
        elif isinstance(value, dict):
            inside_preserved = inside_preserved or bool(layout.schema.get(PRESERVE))
            for key, member in value.items():
                path = (*steps, key)
                if layout.schema.get(EMBEDDED) and key in object_members:
                    yield from search(member, Layout(object_members[key]), path, inside_preserved=False)
                elif inner := layout.members.get(key, layout.others):
                    yield from search(member, inner, path, inside_preserved=inside_preserved)
                else:
                    yield UnknownField(value, layout.schema, path, inside_preserved)

    return list(search(value, Layout(schema), (), inside_preserved=False))
