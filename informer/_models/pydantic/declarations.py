"""Find what the attributes in a pydantic class declare that its core schema does not record."""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

from informer._models.introspection import classes, declarations
from informer._models.introspection.declarations import UnenforcedError
from informer._models.pydantic import schemas as pydantic_schemas
from informer._models.pydantic.schemas import PydanticField


@lru_cache(1024)
def refuse_unenforced(hint: Any) -> None:
    """Raise `UnenforcedError` if a class that pydantic reads has a declaration that pydantic ignores."""
    for schema in pydantic_schemas.walk(pydantic_schemas.adapter(hint).core_schema):
        cls = schema.get("cls")
        if cls is None or schema["type"] not in {"model", "dataclass", "typed-dict"}:
            continue
        if schema["type"] == "typed-dict" and schema.get("extra_behavior") != "allow" and classes.has_extra_items(cls):
            raise UnenforcedError(
                cls.__name__, "extra_items only in a generic base", "repeat extra_items in the subclass"
            )
        if schema.get("root_model"):
            _refuse_msgspec_constraints(cls, "root")
        for field in pydantic_schemas.fields(schema, schema.get("config", {})):
            _refuse_msgspec_constraints(cls, field.name)
            _refuse_named_key(cls, field)
            declarations.refuse_field_specifier(f"{cls.__name__}.{field.name}", field.schema.get("default"))


def _refuse_msgspec_constraints(cls: type, name: str) -> None:
    if any(declarations.is_msgspec_constraint(part) for hint in _hints(cls, name) for part in declarations.parts(hint)):
        raise UnenforcedError(
            f"{cls.__name__}.{name}",
            "msgspec.Meta inside a pydantic class",
            "use pydantic.Field, as in Annotated[int, Field(gt=0)]",
        )


def _refuse_named_key(cls: type, field: PydanticField) -> None:
    declared = _dataclass_field(cls, field.name)
    key = declared.metadata.get("json") if declared else None
    if key is not None and (key,) not in field.read_at:
        raise UnenforcedError(
            f"{cls.__name__}.{field.name}",
            "metadata['json'] inside a pydantic class",
            f"use pydantic.Field(alias={key!r})",
        )


def is_secret(cls: type, name: str) -> bool:
    """Return whether an attribute has `repr=False`, or a type such as `SecretStr`."""
    for field in (_pydantic_field(cls, name), _dataclass_field(cls, name)):
        if field is not None and not field.repr:
            return True
    for hint in _hints(cls, name):
        roots = [part for part in declarations.parts(hint) if getattr(part, "__pydantic_root_model__", False)]
        root_hints = [root_hint for root in roots for root_hint in _hints(root, "root")]
        if any(map(declarations.is_secret, (hint, *root_hints))):
            return True
    return False


def _hints(cls: type, name: str) -> Iterator[Any]:
    """Yield the type of an attribute, and the metadata that pydantic has split from it."""
    field = _pydantic_field(cls, name)
    if field is not None:
        yield field.annotation
        yield from field.metadata
        return
    with suppress(TypeError):  # pydantic also resolves the local names of the function that defines the class
        yield classes.hint_and_owner(cls, name, {})[0]


def _pydantic_field(cls: type, name: str) -> Any:
    return getattr(cls, "__pydantic_fields__", {}).get(name)


def _dataclass_field(cls: type, name: str) -> dataclasses.Field[Any] | None:
    return getattr(cls, "__dataclass_fields__", {}).get(name)
