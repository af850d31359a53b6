"""Convert a pydantic instance to JSON for a write.

1. pydantic serializes the instance, so that its aliases and serializers apply (`_serialize`).
2. The asterisks that pydantic writes for a secret are replaced with the secret (`secrets`).
3. The instance and its JSON are walked together, to add what a write needs to know, such as which fields the caller
   set (`_Annotator`).

A custom serializer may reorder or filter a list, so step 3 pairs its items by their content (`pydantic_item_order`).
"""

import copy
import json
import math
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from datetime import datetime, timedelta
from enum import Enum
from functools import lru_cache, partial
from typing import Any, NamedTuple

from attrs import frozen

from informer._models import work
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.schemas import PydanticField
from informer._models.values.duration import Duration
from informer._models.values.metadata import Metadata
from informer._models.values.pydantic_types import OWN_TYPE
from informer._models.write.encoded import PLAIN_SCALARS, Dropped, EncodedDict, EncodedInstance
from informer._models.write.pydantic_item_order import Write, sources
from informer._models.write.pydantic_secrets import MASK, reveal_secrets

_MAY_HOLD_A_LIST = frozenset({"any", "definition-ref", "list", "tuple"})  # types of core schemas


class UnreadableByGo(NamedTuple):
    """A `timedelta` in a class of a model that reads it back, in a format that Go cannot parse.

    Attributes:
        text: The string that the class's library writes for it, such as `PT600S`.
    """

    text: str


def dump(instance: Any, *, exclude_none: bool, is_read: bool) -> Any:
    """Return the JSON value of an instance, with an `EncodedInstance` for it and for each instance nested in it.

    Values that pydantic cannot serialize as Kubernetes needs them are left for the controller's encoder.

    Args:
        instance: An instance of a pydantic model or dataclass.
        exclude_none: Leave out the fields that are None.
        is_read: The class is part of an informer's model. pydantic reads a `bytes` field as the base64 string itself,
            so such a class's bytes are already encoded. Those of other classes still need encoding.

    Raises:
        TypeError: A custom serializer would store asterisks in place of a secret.
    """
    cls: Any = type(instance)
    written = _serialize(instance, exclude_none=exclude_none, is_read=is_read)
    annotator = _Annotator(pydantic_schemas.classes_in(cls), exclude_none, is_read)
    return annotator.annotate(instance, written, _unchanged if _may_reorder(cls) else None)


def _serialize(instance: Any, *, exclude_none: bool, is_read: bool, **options: Any) -> Any:
    cls: Any = type(instance)
    if hasattr(instance, "model_dump"):
        dump_instance = instance.model_dump
    else:
        dump_instance = partial(pydantic_schemas.adapter(cls).dump_python, instance)
    dump_instance = partial(dump_instance, **options)
    # Only a round trip writes a `pydantic.Json` field as a string. It is not always on, because it drops
    # computed fields.
    write = partial(
        dump_instance, by_alias=True, exclude_none=exclude_none, round_trip=_has_json_field(cls), warnings=False
    )
    try:
        written = write(mode="json")
    except ValueError as error:
        if not any(cause in str(error) for cause in ("unknown type", "utf-8")):
            raise
        written = write(mode="python")  # it has a class of another library or binary data, which the encoder handles
    if MASK in repr(written):
        return reveal_secrets(instance, write(mode="python"), written, is_read=is_read)
    return written


@lru_cache(1024)
def _has_json_field(cls: type) -> bool:
    return any(schema["type"] == "json" for schema in pydantic_schemas.walk(pydantic_schemas.adapter(cls).core_schema))


@lru_cache(1024)
def _may_reorder(cls: type) -> bool:
    """Return whether the program's own code serializes a list in a class, or a value around one."""
    functions = [getattr(cls, "model_dump", None)]
    schemas = [*pydantic_schemas.walk(pydantic_schemas.adapter(cls).core_schema)]
    enums = {schema["ref"] for schema in schemas if schema["type"] == "enum" and "ref" in schema}
    for schema in schemas:
        below = pydantic_schemas.walk({**schema, "serialization": None})
        inside = (one for one in below if one.get("schema_ref") not in enums)
        if "serialization" in schema and any(one["type"] in _MAY_HOLD_A_LIST for one in inside):
            functions.append(schema["serialization"].get("function"))
    return any(map(pydantic_schemas.is_users_function, functions))


@lru_cache(1024)
def has_union_of_leaf_and_str(cls: type) -> bool:
    """Return whether a class has a union such as `Duration | int | str`, whose field in the CRD may need a string."""
    for schema in pydantic_schemas.walk(pydantic_schemas.adapter(cls).core_schema):
        if schema["type"] != "union":
            continue
        choices = [choice[0] if isinstance(choice, tuple) else choice for choice in schema["choices"]]  # drops tags
        has_leaf = any(OWN_TYPE in choice.get("metadata", ()) for choice in choices)
        if has_leaf and any(choice["type"] == "str" for choice in choices):
            return True
    return False


@frozen
class _Annotator:
    """Walks an instance together with its JSON. Where a custom serializer made them differ, the JSON is kept as it is.

    Attributes:
        classes: The attributes of each class that the instance's schema contains.
        exclude_none: See `dump`.
        is_read: See `dump`.
    """

    classes: Mapping[type, Sequence[PydanticField]]
    exclude_none: bool
    is_read: bool

    def annotate(self, value: Any, written: Any, write: Write | None) -> Any:
        """Return the annotated JSON of a value. `write` is None unless a custom serializer may reorder a list."""
        if type(value) in PLAIN_SCALARS:
            return written
        work.spend(30)
        if pydantic_schemas.is_model(type(value)) and type(value).__pydantic_root_model__:
            return self.annotate(value.root, written, write and partial(self._write, value, "root", None))
        match value, written:
            case Metadata(), dict():
                return value  # the encoder knows which of its empty fields to leave out
            case Mapping(), dict() if len(value) == len(written):
                # JSON mode has turned keys such as numbers and enum members into strings.
                by_string = {str(key.value if isinstance(key, Enum) else key): item for key, item in value.items()}
                fields = {
                    key: self.annotate(
                        value.get(key, by_string.get(key)), item, write and partial(_write_entry, write, key)
                    )
                    for key, item in written.items()
                }
                return EncodedDict(value, fields)
            case _, dict():
                return self._annotate_instance(value, written, write)
            case AbstractSet(), list():
                return _in_stable_order(written)
            case Sequence(), list() if write is None and len(value) == len(written):
                return [self.annotate(item, one, None) for item, one in zip(value, written, strict=True)]
            case Sequence(), list() if write and not isinstance(value, str | bytes):
                annotate = partial(self.annotate, write=lambda item: write([item])[0])
                return [*map(annotate, sources(value, written, write), written, strict=True)]
            case timedelta(), str() if written.startswith(("P", "-P")):  # ISO 8601
                return UnreadableByGo(written) if self.is_read and not isinstance(value, Duration) else value
            case datetime(), str() if value.utcoffset() is None and written == value.isoformat():
                return value  # which the encoder rejects
            case float(), None if not math.isfinite(value):
                return value  # likewise
            case bytes(), bytes() if value != written:
                return written.decode()  # `Base64Bytes` in Python mode, which must not be encoded a second time
            case bytes(), str() if not self.is_read and value == written.encode():
                return value  # plain `bytes`, which the encoder writes as base64
        return written

    def _write(self, instance: Any, name: str, key: str | None, value: Any) -> Any:
        """Return the JSON that an attribute would have with another value. The `key` of a `RootModel` is None."""
        changed = copy.copy(instance)
        object.__setattr__(changed, name, value)
        serialize = partial(_serialize, changed, exclude_none=self.exclude_none, is_read=self.is_read)
        if key is None:
            return serialize()
        with suppress(Exception):  # a model's serializer may need the other fields
            return serialize(include={name})[key]
        return serialize()[key]

    def _annotate_instance(self, instance: Any, written: dict[str, Any], write: Write | None) -> dict[str, Any]:
        cls: Any = type(instance)
        classes = self.classes
        if cls not in classes and pydantic_schemas.is_model(cls):  # a subclass, or the value of an `Any` field
            classes = {**pydantic_schemas.classes_in(cls), **classes}
            write = _unchanged if _may_reorder(cls) else write
        if cls not in classes:
            return written

        work.spend(80 + 20 * len(classes[cls]))
        encoded = EncodedInstance(instance, written)
        nested = _Annotator(classes, self.exclude_none, self.is_read)
        for field in classes[cls]:
            key = field.alias or field.name
            value = getattr(instance, field.name, None)
            if key not in written:
                if not (field.is_excluded or self.exclude_none):
                    _note_dropped(encoded, field, value)
                continue
            encoded[key] = nested.annotate(
                value, written[key], write and partial(self._write, instance, field.name, key)
            )
            if field.alias is None and (key,) not in field.read_at:
                key = _move_to_validation_alias(encoded, key, field)
            if (key,) in field.read_at:
                encoded.aliases[key] = [str(path[0]) for path in field.read_at if len(path) == 1]
            _note_if_default(encoded, key, field, value)
        return encoded


def _unchanged(value: Any) -> Any:
    return value


def _write_entry(write_map: Write, key: str, value: Any) -> Any:
    return write_map({key: value})[key]


def _in_stable_order(items: list[Any]) -> list[Any]:
    """Sort the items of a set. Their order differs between processes, so each restart would write the list again."""
    with suppress(TypeError):
        return sorted(items)
    return sorted(items, key=partial(json.dumps, default=str))


def _move_to_validation_alias(encoded: EncodedInstance, key: str, field: PydanticField) -> str:
    """Move a value to the path from which the class reads it. Return its new key, or the old one if it is now nested.

    pydantic writes a field that has only a `validation_alias` under the attribute's name, where it would not be read.
    """
    path = field.read_at[0]
    if not all(isinstance(step, str) for step in path):
        return key  # a single item of a list cannot be written
    value = encoded.pop(key)
    *parents, last = map(str, path)
    if not parents:
        encoded[last] = value
        return last
    if value is not None:  # None alone does not justify creating the parent objects
        parent: Any = encoded
        for step in parents:
            parent = parent.setdefault(step, {})
        parent[last] = value
    else:
        encoded.alias_parents.append(parents)
    return key


def _note_dropped(encoded: EncodedInstance, field: PydanticField, value: Any) -> None:
    """Record a field that `exclude_if`, a serializer or `MISSING` has kept out of the JSON."""
    path = (field.name,) if (field.name,) in field.read_at else field.read_at[0]
    if field.alias is None and len(path) > 1:
        return  # a nested `AliasPath` has no key in this object
    fields_set = getattr(encoded.instance, "model_fields_set", None)  # a dataclass does not record what was set
    is_set = None if fields_set is None else field.name in fields_set
    encoded.dropped[field.alias or str(path[0])] = Dropped(value, is_set)


def _note_if_default(encoded: EncodedInstance, key: str, field: PydanticField, value: Any) -> None:
    """Record a field that the caller has left at its default."""
    fields_set = getattr(encoded.instance, "model_fields_set", None)  # a dataclass does not record what was set
    if fields_set is not None and field.name in fields_set:
        return
    if not _is_default(value, type(encoded.instance), field):
        return  # for example, a default list to which the caller has appended
    if fields_set is not None:
        encoded.unset.add(key)
    if not value:
        encoded.empty_defaults.add(key)


def _is_default(value: Any, cls: Any, field: PydanticField) -> bool:
    schema = field.schema
    if schema["type"] != "default":
        return False
    if len(schema["schema"].get("expected", ())) == 1:
        return False  # a `Literal` with a single value is a tag, which must always be written
    with suppress(Exception):  # a factory may need arguments
        default = schema["default"] if "default" in schema else schema["default_factory"]()
        if value != default and pydantic_schemas.is_model(cls):
            validator = pydantic_schemas.default_validator(cls, field.name)
            default = validator.get_default_value().value if validator else default  # "10m" becomes a Duration
        return bool(value == default) and not _has_assignment(value, default)
    return False


def _has_assignment(value: Any, default: Any) -> bool:
    """Return whether the caller has set an attribute, at any depth, in a model that still equals the default."""
    if not pydantic_schemas.is_model(type(value)):
        return False
    if value.model_fields_set - default.model_fields_set:
        return True
    return any(_has_assignment(vars(value)[name], vars(default)[name]) for name in type(value).model_fields)
