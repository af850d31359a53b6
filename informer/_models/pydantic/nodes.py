"""Summarize a pydantic class as a tree with one `Node` per position in the JSON.

pydantic's core schema is organized by validation step: a field may be wrapped in defaults, validators, references and
unions. Applying Go's rules and locating errors need a tree that is organized like the JSON. `NodeTree._node` builds it:

1. Unwrap the schema down to the types that a value can have, and note what the wrappers mean (`_branches`).
2. Merge those types into one node. For a union of classes, the node has the fields of all of them (`_add_fields`).
3. Recurse into fields and items. Nodes are shared, so a recursive class gives a cycle.

Merging can weaken the rule for a time, if another class has a `str` under the same key. Such a union also keeps the
node of each class (`Node.variants`).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cache, lru_cache
from typing import Any, Literal, NamedTuple
from uuid import UUID

from attrs import Factory, define

from informer._models.pydantic import declarations, times
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.attempts import Attempts, Member
from informer._models.pydantic.schemas import PydanticField, Schema
from informer._models.pydantic.spelling import SpellingCheck
from informer._models.reasons.expected import LIST, OBJECT, Expected, any_of, of_hint
from informer._models.reasons.limits import Declared, in_core_schema
from informer._models.values import leaves
from informer._models.values.pydantic_types import OWN_TYPE

# The following tables are keyed by the `type` of a core schema.
_SCALARS: Mapping[str, type] = {
    cls.__name__.lower(): cls for cls in (str, int, float, bool, bytes, date, datetime, time, timedelta, Decimal, UUID)
}
_CLASSES = {"model", "dataclass", "typed-dict"}
_ARRAYS = {"list", "set", "frozenset", "tuple", "generator", "deque"}
_MAPS = {"dict", "frozendict", "ordered-dict", "counter"}
_VALIDATORS_OF_INPUT = {"function-before", "function-wrap", "function-plain"}
_CONTENT_KEYS = {"json-or-python": "json_schema", "lax-or-strict": "lax_schema"}  # other wrappers use "schema"
# For the types to which pydantic coerces other values, such as "5" to an int: the JSON types that need no coercion.
_UNCOERCED: Mapping[str, tuple[type, ...]] = {
    "int": (int,),
    "float": (int, float),
    "bool": (bool,),
    "date": (str,),
    "datetime": (str,),
    "time": (str,),
}

_ANY: Schema = {"type": "any"}
_BY_POSITION: Schema = {"type": "by position"}
"""Stands for the content of a fixed tuple or an `AliasPath`, where the type of a value depends on its position.

Any value there may be coerced, so pydantic's strict mode is always consulted.
"""


class _Branch(NamedTuple):
    """One type that a value can have, with the configuration of the enclosing class."""

    schema: Schema
    config: Mapping[str, Any]


@define(eq=False)
class Node:
    """What a pydantic class expects at one position. For a union, it combines all the branches.

    Attributes:
        expected: Describes the valid values.
        is_union: pydantic inserts the name of a branch into the `loc` of errors at this position.
        nullable: Null is a valid value.
        allows_coercion: The class asks for conversions, with `strict=False` or a validator that gets the JSON value.
        has_validator: A validator of the user's gets the value.
        tolerates_errors: An invalid value does not fail the object, as with `OnErrorOmit` or a lazy `Iterable`.
        is_timedelta: pydantic parses the value as an ISO 8601 duration.
        forbids_unknown: The class has `extra="forbid"`.
        may_use_unknown: A union or the user's code, here or at an enclosing position, gets the undeclared keys.
        uncoerced_types: The JSON types that pydantic accepts without coercion. Empty if no value needs to be checked.
        leaf: The type of ours, such as `Duration`, if the value can have no other.
        time_rule: Which strings are valid times, if the value is a `date` or a `datetime`.
        key_time_rule: The same for the keys of a map.
        variants: The node of each class of a union, if one of them has a stricter rule for a time than this node.
        literals: The values that the type lists in a `Literal`.
        limits: The bounds, lengths and patterns that the class declares for the value.
        empty: The JSON that replaces null in a required list or map; see `Shape.empty`.
        fields: The node of each key of a class.
        item: The node of the items of a list, of the values of a map, or of the typed undeclared keys of a class.
        has_typed_extras: `item` stands only for undeclared keys, as typed by `extra_items` or `__pydantic_extra__`.
        drop_if_null: The keys that must be removed when they are null, so that pydantic applies their default.
        null_if_absent: The keys that have no default but accept None. They are added as null when they are absent.
        secret_keys: The keys whose values are never quoted.
        has_secret_extras: The values of the undeclared keys are never quoted either.
        spelling: Finds undeclared keys that resemble a declared one.
        set_item_readers: For each set whose items are not strings, a function that validates the JSON of one item.
        map_key_readers: The same for the keys of each map.
        attempts: How often pydantic validates the value and its members.
    """

    expected: Expected
    is_union: bool = False
    nullable: bool = False
    allows_coercion: bool = False
    has_validator: bool = False
    tolerates_errors: bool = False
    is_timedelta: bool = False
    forbids_unknown: bool = False
    may_use_unknown: bool = False
    uncoerced_types: tuple[type, ...] = ()
    leaf: leaves.LeafType | None = None
    time_rule: times.TimeRule | None = None
    key_time_rule: times.TimeRule | None = None
    variants: Sequence[Node] = ()
    literals: tuple[object, ...] = ()
    limits: list[Declared] = Factory(list)
    empty: bytes = b""
    fields: dict[str, Node] = Factory(dict)
    item: Node | None = None
    has_typed_extras: bool = False
    drop_if_null: set[str] = Factory(set)
    null_if_absent: set[str] = Factory(set)
    secret_keys: set[str] = Factory(set)
    has_secret_extras: bool = False
    spelling: SpellingCheck = Factory(SpellingCheck)
    set_item_readers: list[Callable[[bytes], object]] = Factory(list)
    map_key_readers: list[Callable[[bytes], object]] = Factory(list)
    attempts: Attempts = Factory(Attempts)

    @property
    def drops_unknown(self) -> bool:
        """Whether undeclared keys are removed before pydantic sees them, because it could only reject them."""
        return self.forbids_unknown and not self.may_use_unknown

    def keep_unknown(self) -> None:
        """Set `may_use_unknown` on this node and on all those below it."""
        pending = [self]
        for node in pending:
            if not node.may_use_unknown:
                node.may_use_unknown = True
                pending += [*node.fields.values(), *node.with_item()]

    def with_item(self) -> list[Node]:
        """Return this node, followed by the node of its items if it is a collection."""
        return [self, self.item] if self.item else [self]


@lru_cache(1024)
def tree_of(cls: Any) -> NodeTree:
    """Return the nodes of a class. All its readers share them, because a generated class takes seconds to analyse."""
    return NodeTree(cls)


class NodeTree:
    """All the nodes of one class. Iterating over it yields each node once.

    Attributes:
        root: The node of the class itself.
        is_recursive: A node contains itself.
    """

    def __init__(self, cls: type) -> None:
        self._schema = pydantic_schemas.adapter(cls).core_schema
        self._definitions = {schema["ref"]: schema for schema in pydantic_schemas.walk(self._schema) if "ref" in schema}
        self._nodes: dict[object, Node] = {}
        self._unions: list[tuple[Node, Sequence[_Branch]]] = []
        self._untagged: list[tuple[Node, Sequence[_Branch]]] = []
        self._readers_of_input: list[Node] = []
        self._incomplete: set[Node] = set()
        self.is_recursive = False
        self.root = self._node([_Branch(self._schema, {})])
        if self.is_recursive:
            for union, branches in [*self._untagged]:
                union.attempts.add_overlaps({id(one.schema): _nested_members(self._node([one])) for one in branches})
        while self._unions:  # only now are the nodes of a recursive class complete
            union, classes = self._unions.pop()
            variants = [self._node([branch]) for branch in classes]
            if any(_has_stricter_time(variant, union, set()) for variant in variants):
                union.variants = variants
                self._readers_of_input += variants
        for node in self._readers_of_input:
            node.keep_unknown()

    def __iter__(self) -> Iterator[Node]:
        return iter(self._nodes.values())

    def _node(self, alternatives: Sequence[_Branch]) -> Node:
        """Return the node for a position that has any of these schemas."""
        identity = frozenset((id(schema), repr(config)) for schema, config in alternatives)
        if identity in self._nodes:
            self.is_recursive |= self._nodes[identity] in self._incomplete
            return self._nodes[identity]
        node = Node(OBJECT)
        self._nodes[identity] = node  # before the recursion, which may come back to this node
        self._incomplete.add(node)

        branches: list[_Branch] = []
        for schema, config in alternatives:
            own_branches = [*self._branches(schema, config, node, frozenset())]
            branches += own_branches
            if node.attempts.branches > 1:
                self._untagged.append((node, own_branches))
        schemas = [branch.schema for branch in branches]
        kinds = {schema["type"] for schema in schemas}

        node.expected = any_of(map(_expected, schemas))
        node.literals = tuple(value for schema in schemas for value in schema.get("expected", ()))
        if not node.allows_coercion:
            node.leaf = leaves.find(_own_type(schemas[0])) if len(schemas) == 1 else None
            node.time_rule = times.rule_for(schemas)
            node.key_time_rule = self._key_time_rule(branches)
            node.is_timedelta = "timedelta" in kinds
            node.uncoerced_types = _uncoerced_types(schemas)
        if kinds & _ARRAYS:
            node.empty = b"[]"
        elif kinds & _MAPS:
            node.empty = b"{}"

        classes = [branch for branch in branches if branch.schema["type"] in _CLASSES]
        self._add_fields(node, classes, is_only_branch=len(branches) == 1)
        if len(classes) > 1 and not node.allows_coercion:
            self._unions.append((node, classes))
        items = [_Branch(item, config) for schema, config in branches for item in _item_schemas(schema)]
        extras = [_Branch(extra, config) for schema, config in classes if (extra := _extras_schema(schema))]
        node.has_typed_extras = bool(extras) and not items
        if items or extras:
            node.item = self._node([*items, *extras])
        for schema, config in branches:
            if schema["type"] in {"set", "frozenset"}:
                node.set_item_readers += self._unless_string(schema.get("items_schema", _ANY), config)
            elif schema["type"] in _MAPS and schema.get("keys_schema", _ANY)["type"] != "any":
                node.map_key_readers += self._unless_string(schema["keys_schema"], config)
        self._incomplete.remove(node)
        return node

    def _unless_string(self, schema: Schema, config: Mapping[str, Any]) -> list[Callable[[bytes], object]]:
        """Return a function that validates an entry of a set or a map. It coerces, because a key is always a string."""
        if schema["type"] == "str":
            return []
        validator = cache(lambda: pydantic_schemas.validator_of_part(schema, self._schema, config))
        return [lambda raw: validator().validate_json(raw, strict=False)]

    def _key_time_rule(self, branches: Sequence[_Branch]) -> times.TimeRule | None:
        keys = [_Branch(one.get("keys_schema", _ANY), config) for one, config in branches if one["type"] in _MAPS]
        return self._node(keys).time_rule if keys else None

    def _branches(self, schema: Schema, config: Any, node: Node, ancestors: frozenset[int]) -> Iterator[_Branch]:
        """Yield the types behind unions, validators and references, and record those wrappers in `node`."""
        config = schema.get("config", config)
        _note_schema(node, schema, config)
        if node.is_union or node.allows_coercion or pydantic_schemas.gives_input_to_user(schema):
            self._readers_of_input.append(node)
        wrapped = self._wrapped(schema)
        if not wrapped and schema["type"] != "none":  # None is recorded as `nullable` and is not a branch
            yield _Branch(schema, config)
        ancestors |= {id(schema)}
        for inner in wrapped:
            if id(inner) not in ancestors:  # a recursive alias may be one of its own branches
                for branch in self._branches(inner, config, node, ancestors):
                    if schema["type"] == "tagged-union":
                        node.attempts.groups[id(branch.schema)] = id(schema)
                    yield branch

    def _wrapped(self, schema: Schema) -> Sequence[Schema]:
        """Return the schemas to which `schema` passes the same JSON value."""
        kind = schema["type"]
        if kind == "tagged-union":
            return [*schema["choices"].values()]
        if kind == "union":  # a choice may come with a label
            return [choice[0] if isinstance(choice, tuple) else choice for choice in schema["choices"]]
        if kind == "definition-ref":
            return [self._definitions[schema["schema_ref"]]]
        if kind == "chain":
            return [schema["steps"][0]]  # later steps get the result of the first
        if _own_type(schema):
            return []  # its inner schema only serves pydantic's JSON schema
        if kind == "json":
            return []  # the value is a string, and the inner schema describes the JSON in that string
        if kind in _CLASSES and not schema.get("root_model"):
            return []
        content_key = _CONTENT_KEYS.get(kind, "schema")
        return [schema[content_key]] if content_key in schema else []

    def _add_fields(self, node: Node, classes: Sequence[_Branch], *, is_only_branch: bool) -> None:
        alternatives: dict[str, list[_Branch]] = {}
        direct_fields: list[tuple[str, PydanticField]] = []
        for schema, config in classes:
            if schema.get("extra_behavior", config.get("extra_fields_behavior")) == "forbid":
                node.forbids_unknown = True
            if declarations.is_secret(schema.get("cls", dict), "__pydantic_extra__"):
                node.has_secret_extras = True
            is_wrapped = node.has_validator and node.allows_coercion  # by a field's validator, or in mode "wrap"
            if is_wrapped or pydantic_schemas.has_validator_of_input(schema):
                node.spelling.may_be_renamed = True
            class_name = getattr(schema.get("cls"), "__name__", "TypedDict")
            fields = [*pydantic_schemas.fields(schema, config)]
            node.attempts.required_keys[id(schema)] = {str(field.read_at[0][0]) for field in fields if field.required}
            for field in fields:
                if config.get("hide_input_in_errors") or declarations.is_secret(schema.get("cls", dict), field.name):
                    node.secret_keys.update(str(path[0]) for path in field.read_at)
                for path in field.read_at:
                    key = str(path[0])
                    node.spelling.declare(key, class_name, field.name)
                    if len(path) == 1:
                        direct_fields.append((key, field))
                        value_schema = field.schema
                    else:
                        value_schema = self._start_of_alias_path(field, config)
                    alternatives.setdefault(key, []).append(_Branch(value_schema, config))

        for key, schemas in alternatives.items():
            node.fields[key] = self._node(schemas)
        for key, field in direct_fields:
            _add_null_rule(node, key, field, is_only_branch=is_only_branch)

    def _start_of_alias_path(self, field: PydanticField, config: Any) -> Schema:
        """Return a stand-in schema for the first step of an `AliasPath`, whose value only contains the attribute."""
        may_be_coerced = self._node([_Branch(field.schema, config)]).uncoerced_types
        return _BY_POSITION if may_be_coerced else _ANY


def _nested_members(node: Node) -> set[Member]:
    """Return the members that the node of one branch reads as an object or a list."""
    members: dict[Member, Node | None] = {0 if node.empty == b"[]" else None: node.item}
    members.update(node.fields.items())
    return {key for key, member in members.items() if member and (member.fields or member.item)}


def _has_stricter_time(own: Node, merged: Node, seen: set[tuple[Node, Node]]) -> bool:
    """Return whether a class has a rule for a time, at any depth, that the merged node of its union lacks."""
    if own is merged or (own, merged) in seen:
        return False
    seen.add((own, merged))
    if own.time_rule not in {None, merged.time_rule} or own.key_time_rule not in {None, merged.key_time_rule}:
        return True
    if own.item and merged.item and _has_stricter_time(own.item, merged.item, seen):
        return True
    return any(_has_stricter_time(node, merged.fields[key], seen) for key, node in own.fields.items())


def _own_type(schema: Schema) -> Any:
    """Return our class, such as `Duration`, if the schema belongs to one."""
    return schema.get("metadata", {}).get(OWN_TYPE)


def _note_schema(node: Node, schema: Schema, config: Mapping[str, Any]) -> None:
    """Record in `node` what one of its schemas says about null, unions, validators, limits and coercion."""
    kind = schema["type"]
    node.limits += in_core_schema(schema, config)
    if kind.startswith("function-") and not _own_type(schema):
        node.has_validator = True
        if kind in _VALIDATORS_OF_INPUT:
            node.allows_coercion = True
    # None is the default, which asks for nothing. pydantic itself sets False on a union with a discriminator.
    if schema.get("strict", config.get("strict")) is False and kind != "tagged-union":
        node.allows_coercion = True
    if kind == "generator" or schema.get("on_error", "raise") != "raise":
        node.tolerates_errors = True

    if kind in {"nullable", "none", "any", _BY_POSITION["type"]}:
        node.nullable = True
    if None in schema.get("expected", ()):  # Literal["a", None]
        node.nullable = True

    if kind == "tagged-union":
        node.is_union = True
    if kind == "union" and len(schema["choices"]) > 1:  # pydantic collapses a union with a single choice
        node.is_union = True
        node.attempts.branches = max(node.attempts.branches, len(schema["choices"]))


def _add_null_rule(node: Node, key: str, field: PydanticField, *, is_only_branch: bool) -> None:
    """Record what must be done so that null and absent mean the same for one field."""
    value = node.fields[key]
    if not field.required:
        if not _null_equals_default(field, value):
            node.drop_if_null.add(key)
        return
    if not value.nullable:
        return
    if not is_only_branch:
        return  # an added key could change which class of the union pydantic chooses
    if len(field.read_at) > 1:
        return  # a null under this alias would hide a value under another
    node.null_if_absent.add(key)


def _null_equals_default(field: PydanticField, value: Node) -> bool:
    """Return whether pydantic already reads null as the default, as for `size: int | None = None`."""
    if not value.nullable:
        return False
    if value.has_validator:
        return False  # it would run for null, but not for an absent field
    return field.schema.get("default", ...) is None


def _item_schemas(schema: Schema) -> Sequence[Schema]:
    """Return the schemas that an item of a collection can have. The list is empty for other types."""
    kind = schema["type"]
    if kind in _MAPS:
        return [schema.get("values_schema", _ANY)]
    if schema is _BY_POSITION:
        return [_BY_POSITION]
    if kind == "named-tuple":
        return [*(field["schema"] for field in schema["fields"]), _BY_POSITION]
    if kind not in _ARRAYS:
        return []
    items = schema.get("items_schema", _ANY)
    if isinstance(items, dict):
        return [items]
    # A tuple has a list of schemas: one for `tuple[int, ...]`, or one for each position.
    return [*items, _BY_POSITION] if len(items) > 1 else [*items]


def _extras_schema(schema: Schema) -> Schema | None:
    """Return the schema of the undeclared keys of a class, unless they may have any value."""
    while "schema" in schema:  # skip the class's validators
        schema = schema["schema"]
    extras: Schema = schema.get("extras_schema", _ANY)
    return None if extras == _ANY else extras


def _expected(schema: Schema) -> Expected:
    kind = schema["type"]
    if own_type := _own_type(schema):
        return of_hint(own_type)
    if kind in _CLASSES or kind in _MAPS:
        return OBJECT
    if kind in _ARRAYS:
        return LIST
    if kind == "literal":
        return of_hint(Literal[tuple(schema["expected"])])
    if kind == "enum":
        return of_hint(schema["cls"])
    return of_hint(_SCALARS.get(kind))


def _uncoerced_types(schemas: Sequence[Schema]) -> tuple[type, ...]:
    """Return the JSON types that one of these schemas accepts as they are, if pydantic could coerce other types."""
    if _BY_POSITION in schemas:
        return (type(None),)  # so every other value is suspected
    kinds = {schema.get("sub_type") or schema["type"] for schema in schemas}  # `sub_type` is the base of an enum
    if "any" in kinds:
        return ()
    types = {json_type for kind in kinds for json_type in _UNCOERCED.get(kind, ())}
    if types and "str" in kinds:  # in `int | str`, "5" stays a string
        types.add(str)
    return tuple(types)
