"""Tells pydantic how to read and write this library's types. Only pydantic calls it, so pydantic is no dependency."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

OWN_TYPE = "kube_informer_type"
"""The key under which the metadata of a schema names such a type."""


def text_schema(cls: type, read: Callable[[Any], object]) -> Any:
    """Return the schema of a value that is written as its `str`."""
    return schema(cls, read, str, "str_schema")


def schema(cls: type, read: Callable[[Any], object], write: Callable[[Any], object], written_as: str) -> Any:
    """Return a core schema. `written_as` names the schema of its JSON form."""
    core = import_module("pydantic_core").core_schema
    # Not a plain validator, of which pydantic can make no JSON schema.
    return core.no_info_wrap_validator_function(
        lambda value, _inner: read(value),
        getattr(core, written_as)(),
        metadata={OWN_TYPE: cls},
        serialization=core.plain_serializer_function_ser_schema(
            lambda value, info: write(value) if info.mode_is_json() else value, info_arg=True
        ),
    )
