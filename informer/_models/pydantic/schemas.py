"""Inspect a pydantic class through its core schema, without importing pydantic unless the program uses it.

The core schema is the tree of dicts from which pydantic builds its validator. Unlike the class's annotations, it has
every hint, alias and setting already resolved. Each dict has a `type`, and wrappers keep their content in `schema`.
"""

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

lazy import pydantic
lazy import pydantic_core

from informer._core.invalid.problems import Path
from informer._models.values.pydantic_types import OWN_TYPE

type Schema = Mapping[str, Any]

_USER_DATA = {"default", "metadata", "expected", "config"}  # entries whose content may look like a schema but is none
_FIELD_LISTS = {"model-fields", "dataclass-args", "typed-dict"}


class PydanticField(NamedTuple):
    """One attribute of a pydantic class.

    Attributes:
        name: The name of the attribute.
        schema: The schema of its value, including its default.
        read_at: The paths at which pydantic looks for the value, in order. Only an `AliasPath` has several steps.
        alias: The key under which pydantic writes the value, if the class names one.
        required: The attribute has no default.
        is_excluded: The attribute has `exclude=True`, so it is never written.
    """

    name: str
    schema: Schema
    read_at: Sequence[Path]
    alias: str | None
    required: bool
    is_excluded: bool

    @property
    def has_default_value(self) -> bool:
        """Whether the attribute has a default other than None."""
        return self.schema["type"] == "default" and self.schema.get("default", ...) is not None


def is_model(cls: object) -> bool:
    """Return whether `cls` is a `BaseModel` of pydantic 2."""
    return isinstance(cls, type) and hasattr(cls, "model_validate_json")


def is_dataclass(cls: object) -> bool:
    """Return whether `cls` itself, and not just a base of it, was decorated with `pydantic.dataclasses.dataclass`."""
    return isinstance(cls, type) and dataclasses.is_dataclass(cls) and "__pydantic_validator__" in vars(cls)


@lru_cache(1024)
def adapter(cls: Any) -> Any:
    """Return pydantic's `TypeAdapter` for a class."""
    type_adapter = pydantic.TypeAdapter(cls)
    type_adapter.rebuild(raise_errors=False)  # with `defer_build=True`, the core schema is still a placeholder
    return type_adapter


def walk(schema: Any) -> Iterator[Schema]:
    """Yield a schema and every schema nested in it."""
    pending = [schema]  # with recursion, each schema would pass through one generator for each level above it
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            # Other dicts map names to schemas, and one of those names may be "type" or "default".
            if isinstance(value.get("type"), str):
                yield value
                pending += [entry for key, entry in reversed(value.items()) if key not in _USER_DATA]
            else:
                pending += reversed(value.values())
        elif isinstance(value, list | tuple):
            pending += reversed(value)


def is_users_function(function: object) -> bool:
    """Return whether a function, such as a serializer, belongs to the program and not to pydantic or this library."""
    return function is not None and not str(getattr(function, "__module__", "")).startswith(("pydantic.", "informer."))


def has_validator_of_input(schema: Schema) -> bool:
    """Return whether the schema of a class wraps a `model_validator` that gets the JSON object before its fields do."""
    while "schema" in schema:
        schema = schema["schema"]
        if schema["type"] in {"function-before", "function-wrap"}:
            return True
    return False


def gives_input_to_user(schema: Schema) -> bool:
    """Return whether the user's code in a class gets the JSON object before its fields do."""
    if is_users_function(getattr(schema.get("cls"), "model_validate_json", None)):
        return True
    return bool(schema.get("custom_init")) or has_validator_of_input(schema)


def fields(schema: Schema, config: Mapping[str, Any]) -> Iterator[PydanticField]:
    """Yield the attributes in the schema of a class. A `RootModel` has none."""
    while "schema" in schema and schema["type"] not in _FIELD_LISTS:  # skip the class's validators
        if schema.get("root_model"):
            return
        schema = schema["schema"]

    declared = schema.get("fields", {})
    if not isinstance(declared, dict):  # a dataclass has a list
        declared = {field["name"]: field for field in declared}
    for name, field in declared.items():
        read_at = _read_at(name, field, config)
        alias = field.get("serialization_alias")
        is_excluded = bool(field.get("serialization_exclude"))
        yield PydanticField(name, field["schema"], read_at, alias, _is_required(field), is_excluded)


def _is_required(field: Schema) -> bool:
    if field["schema"]["type"] == "default":
        return False
    # A TypedDict sets `required`, and a dataclass sets `init`.
    return bool(field.get("required", True) and field.get("init", True))


def _read_at(name: str, field: Schema, config: Mapping[str, Any]) -> list[Path]:
    """Return the paths at which pydantic looks for an attribute."""
    alias = field.get("validation_alias")
    if alias is None or not config.get("validate_by_alias", True):
        return [(name,)]

    paths: list[Path]
    if isinstance(alias, str):
        paths = [(alias,)]
    elif all(isinstance(choice, list) for choice in alias):  # AliasChoices
        paths = [tuple(choice) for choice in alias]
    else:  # AliasPath
        paths = [tuple(alias)]
    if config.get("validate_by_name"):
        paths.append((name,))
    return [*dict.fromkeys(paths)]


@lru_cache(1024)
def classes_in(cls: type) -> Mapping[type, Sequence[PydanticField]]:
    """Return the attributes of a class, and of each model and dataclass nested in it."""
    return {
        schema["cls"]: [*fields(schema, schema.get("config", {}))]
        for schema in walk(adapter(cls).core_schema)
        if schema["type"] in {"model", "dataclass"}
    }


@lru_cache(1024)
def default_validator(cls: Any, name: str) -> Any:
    """Return the validator with which `validate_default=True` converts the default of a model's attribute, if any."""
    root = adapter(cls).core_schema
    model = next(schema for schema in walk(root) if schema["type"] == "model" and schema["cls"] is cls)
    config = model.get("config", {})
    field = next(field for field in fields(model, config) if field.name == name)
    if not field.schema.get("validate_default", config.get("validate_default")):
        return None
    if _has_validator_function(field.schema):
        return None  # it may fill in a value that is meant to be written, such as today's date
    return validator_of_part(field.schema, root, config)


def validator_of_part(schema: Schema, root: Schema, config: Any) -> Any:
    """Return a validator for a schema that is nested in the core schema `root`."""
    standalone = {"type": "definitions", "schema": schema, "definitions": root.get("definitions", [])}
    return pydantic_core.SchemaValidator(standalone, config)


def _has_validator_function(schema: Schema) -> bool:
    """Return whether an attribute's value is passed to a function, other than the parser of one of our own types."""
    if schema["type"].startswith("function-"):
        return OWN_TYPE not in schema.get("metadata", {})
    return "schema" in schema and _has_validator_function(schema["schema"])
