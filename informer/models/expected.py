"""What a type hint asks of JSON: as types for a fix command, and in words."""

from __future__ import annotations

import enum
import json
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from typing import Any, Literal, NamedTuple, get_args, get_origin

from msgspec import Struct

from informer.checks import field_checks
from informer.core.problems import JsonType, Path, Problem
from informer.models.duration import Duration
from informer.models.quantity import Quantity


class Expected(NamedTuple):
    """The values that would be right. Both are empty if that is not known."""

    types: tuple[JsonType, ...]
    words: str

    def problem(self, raw: bytes, path: Path, reason: str) -> Problem:
        """Return the problem of another value; `raw` is empty if there is none."""
        value = raw.decode("utf-8", "backslashreplace")
        return Problem(path, value, reason, self.words, expected_is_constant=True, expected_types=self.types)


OBJECT = Expected(("object",), "an object")
LIST = Expected(("array",), "a list")
MISSING = "required and missing"
CHECKS = {
    Duration: field_checks.duration("value"),
    Quantity: field_checks.quantity("value"),
    datetime: field_checks.timestamp("value"),
}
_SCALARS: Mapping[object, Expected] = {
    str: Expected(("string",), "a string"),
    int: Expected(("integer",), "an integer"),
    float: Expected(("number",), "a number"),
    bool: Expected(("boolean",), "true or false"),
    **{hint: Expected(check.expected_types, check.expected) for hint, check in CHECKS.items()},
}


def of_hint(hint: Any) -> Expected:
    """Return what a hint expects that is no union and no model."""
    origin = get_origin(hint) or hint
    if origin is Literal:
        return _one_of(get_args(hint))
    if not isinstance(origin, type) or origin in {Any, object}:
        return Expected((), "")
    if issubclass(origin, enum.Enum):
        return _one_of([one.value for one in origin])
    if origin in _SCALARS:
        return _SCALARS[origin]
    if issubclass(origin, Struct) and not origin.__struct_config__.array_like:
        return OBJECT
    if issubclass(origin, Collection) and not issubclass(origin, str | bytes | bytearray):
        return OBJECT if issubclass(origin, Mapping) else LIST
    return Expected((), f"a value of type {origin.__name__}")


def any_of(branches: Iterable[Expected]) -> Expected:
    """Return what a union expects."""
    different = [*dict.fromkeys(branches)]
    types = dict.fromkeys(kind for one in different for kind in one.types)
    known = all(one.types for one in different)
    return Expected((*types,) if known else (), " or ".join(one.words for one in different if one.words))


def _one_of(values: Collection[object]) -> Expected:
    types = any_of(of_hint(type(value)) for value in values if value is not None).types
    listed = ", ".join(value if isinstance(value, str) else json.dumps(value, default=str) for value in values)
    return Expected(types, f"one of {listed}" if len(values) > 1 else listed)
