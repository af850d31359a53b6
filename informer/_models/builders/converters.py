"""The shape of an attrs attribute whose converter has no type hint on its argument.

Such a converter may want either of two inputs. `converter=lambda time: time.astimezone(UTC)` wants a value of the
attribute's type, but `converter=datetime.fromisoformat` wants the JSON string. `Converted.read` finds out by trying:

1. If the attribute's type cannot be read from JSON, or the converter decodes base64 itself, pass the JSON value.
2. Read the value as the attribute's type, and pass the result if the converter accepts it.
3. Otherwise pass the JSON value if the converter accepts that, unless it would merely let an invalid value through.

The constructor runs the converter again on the chosen input, so the results of these trials are discarded.
"""

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from copy import copy
from typing import Any

import msgspec
from attrs import define

from informer._core.invalid.problems import Path
from informer._models.reasons.expected import LazyProblem
from informer._models.shapes.base import Shape

_RAISED = sentinel("_RAISED")


@define(eq=False)
class Converted(Shape):
    """An attribute with a converter whose input type is unknown.

    Attributes:
        declared: The shape of the attribute's type. None if only the converter can create that type.
        converter: The user's function.
        has_bytes: The attribute's type contains `bytes`, which `declared` would decode from base64.
        is_constrained: The attribute's type has a `msgspec.Meta`, which also applies to a value that the converter repairs.
    """

    declared: Shape | None
    converter: Callable[[Any], object]
    has_bytes: bool
    is_constrained: bool

    @property
    def nullable(self) -> bool:
        return self.declared is not None and self.declared.nullable

    @property
    def empty(self) -> bytes:
        return self.declared.empty if self.declared else b""

    @property
    def literals(self) -> tuple[object, ...]:
        return self.declared.literals if self.declared else ()

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        # The JSON is decoded afresh for each use, and `value` is copied, because a converter may mutate its input.
        if self.declared is None or self._decodes_base64(raw):
            return json.loads(raw)

        type_problems: list[LazyProblem] = []
        value = self.declared.read(raw, path, type_problems)
        if type_problems:
            if self._repairs(raw):
                return json.loads(raw)
            problems += type_problems
            return None

        if self._try(copy(value)) is not _RAISED:
            return value
        if self._try(json.loads(raw)) is not _RAISED:
            return json.loads(raw)
        return value  # the converter rejects both, so the constructor will raise its error

    def _decodes_base64(self, raw: bytes) -> bool:
        """Return whether the converter makes bytes from the JSON value, which must then not be decoded twice."""
        return self.has_bytes and _contains_bytes(self._try(json.loads(raw)))

    def _repairs(self, raw: bytes) -> bool:
        """Return whether the converter really converts a value that the attribute's type rejects, as `int` does "5"."""
        result = self._try(json.loads(raw))
        if result is _RAISED or not _differs(json.loads(raw), result):
            return False
        return not self.is_constrained or self._is_valid(result)

    def _is_valid(self, result: object) -> bool:
        assert self.declared is not None
        problems: list[LazyProblem] = []
        self.declared.read(msgspec.json.encode(result, enc_hook=str), (), problems)
        return not problems

    def _try(self, value: object) -> object:
        try:
            return self.converter(value)
        except Exception:  # noqa: BLE001 - the user's converter may raise anything
            return _RAISED


def _differs(given: Any, result: object) -> bool:
    """Return False if a converter only passed its input on, or moved the input's items into another container."""
    with suppress(TypeError):  # the result has no JSON form, or the input is not iterable
        plain = msgspec.to_builtins(result)
        if isinstance(plain, list | tuple):
            if plain == [given]:
                return True  # it wrapped a single value in a list
            return _as_json(plain) != _as_json(given)  # `tuple("12")` only splits the string, so it repairs nothing
        if isinstance(plain, dict):
            return _as_json([plain]) != _as_json([given])
    return type(result) is not type(given) or result != given


def _as_json(values: Iterable[object]) -> set[str]:
    return {json.dumps(value, sort_keys=True) for value in values}


def _contains_bytes(value: object) -> bool:
    if isinstance(value, bytes | bytearray):
        return True
    if isinstance(value, Mapping):
        return any(map(_contains_bytes, value.values()))
    if isinstance(value, Collection) and not isinstance(value, str):
        return any(map(_contains_bytes, value))
    return False
