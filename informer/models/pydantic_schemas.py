"""What pydantic has made of a class. Its core schema has the keys, types and validators, with all hints and settings resolved."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from importlib import import_module
from typing import Any, NamedTuple, TypeAlias

from informer.core.problems import Path

Schema: TypeAlias = Mapping[str, Any]

_DATA = {"default", "metadata", "expected", "config"}  # the members of a schema that may hold any value


class Field(NamedTuple):
    """One attribute of a class.

    Attributes:
        read_at: The places at which pydantic looks for it, in that order.
        alias: The key under which pydantic writes it, if the class names one.
    """

    name: str
    schema: Schema
    read_at: Sequence[Path]
    alias: str | None
    required: bool


def is_model(cls: object) -> bool:
    """True for a model of pydantic 2."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json")


def is_dataclass(cls: object) -> bool:
    """True for a dataclass that pydantic has made."""
    return isinstance(cls, type) and dataclasses.is_dataclass(cls) and "__pydantic_validator__" in vars(cls)


@lru_cache(1024)
def adapter(cls: Any) -> Any:
    """Return pydantic's `TypeAdapter` of a class."""
    return import_module("pydantic").TypeAdapter(cls)


def parts(schema: Any) -> Iterator[Schema]:
    """Yield a schema and all that are in it."""
    if isinstance(schema, dict):
        is_schema = isinstance(schema.get("type"), str)
        if is_schema:
            yield schema
        for key, member in schema.items():
            if not (is_schema and key in _DATA):
                yield from parts(member)
    elif isinstance(schema, list | tuple):
        for item in schema:
            yield from parts(item)


def fields(schema: Schema, config: Mapping[str, Any]) -> Iterator[Field]:
    """Yield the attributes in the schema of a class; none for a `RootModel`."""
    while "schema" in schema and schema["type"] not in {"model-fields", "dataclass-args", "typed-dict"}:
        if schema.get("root_model"):
            return
        schema = schema["schema"]
    declared = schema.get("fields", ())
    for name, field in declared.items() if isinstance(declared, dict) else ((one["name"], one) for one in declared):
        alias = field.get("validation_alias") if config.get("validate_by_alias", True) else None
        paths = [] if alias is None else [[alias]] if isinstance(alias, str) else alias
        read_at = [(*path,) for path in (paths if all(isinstance(one, list) for one in paths) else [paths])]
        if not read_at or config.get("validate_by_name") or config.get("populate_by_name"):
            read_at.append((name,))
        required = field["schema"]["type"] != "default" and field.get("required", True) and field.get("init", True)
        yield Field(name, field["schema"], [*dict.fromkeys(read_at)], field.get("serialization_alias"), required)


@lru_cache(1024)
def classes_in(cls: type) -> Mapping[type, Sequence[Field]]:
    """Return the attributes of a class, and of each model and dataclass in it."""
    found = (one for one in parts(adapter(cls).core_schema) if one["type"] in {"model", "dataclass"})
    return {one["cls"]: [*fields(one, one.get("config", {}))] for one in found}
