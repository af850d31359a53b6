"""Tell pydantic how to read and write this library's types, such as `Duration` and `Metadata`.

Only pydantic's own hooks, such as `__get_pydantic_core_schema__`, lead here, so pydantic remains an optional dependency.
"""

from collections.abc import Callable, Mapping
from typing import Any

lazy import pydantic_core

OWN_TYPE = "kube_informer_type"
"""The key in a core schema's `metadata` that holds our class. It distinguishes our validators from the user's."""


def is_from_our_parser(error: Mapping[str, Any]) -> bool:
    """Return whether one of pydantic's errors comes from `convert`. That of a validator has the exception as context."""
    return error["type"] == "value_error" and "ctx" not in error


def schema(
    cls: type, convert: Callable[[Any], tuple[object, str | None]], write: Callable[[Any], object], written_as: str
) -> Any:
    """Return the pydantic core schema for one of our classes.

    Args:
        cls: The class.
        convert: Returns `(instance, None)` for any valid input, and otherwise `(None, reason)`.
        write: Converts an instance to a JSON value.
        written_as: The name of the `pydantic_core.core_schema` function that describes that JSON value.
    """
    core = pydantic_core.core_schema

    def validate(value: object, _inner: object) -> object:
        instance, reason = convert(value)
        if reason is None:
            return instance
        # pydantic would keep each ValueError with its traceback, which takes seconds for 300,000 invalid items.
        raise pydantic_core.PydanticCustomError("value_error", f"Value error, {reason}")

    def serialize(value: object, info: Any) -> object:
        return write(value) if info.mode_is_json() else value

    # A plain validator would be simpler, but pydantic cannot generate a JSON schema for one.
    return core.no_info_wrap_validator_function(
        validate,
        getattr(core, written_as)(),
        metadata={OWN_TYPE: cls},
        serialization=core.plain_serializer_function_ser_schema(serialize, info_arg=True),
    )


def unpruned_json_schema(**keywords: str) -> dict[str, Any]:
    """Return a JSON schema under which the API server stores a value unchanged, if the schema is used in a CRD.

    pydantic describes a dict with `additionalProperties: true`, under which the server empties each nested object. A
    list of the known fields would be no better for a selector, because pruning a misspelled field widens it.
    """
    return {**keywords, "x-kubernetes-preserve-unknown-fields": True}
