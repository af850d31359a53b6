"""The attribute of an attrs class that has a converter: which value that converter is given."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from copy import copy
from typing import Any

import msgspec
from attrs import define

from informer.core.problems import Path, Problem
from informer.models.shapes import Shape


@define(eq=False)
class Converted(Shape):
    """A converter that does not say what it takes. `tuple` wants the attribute's type, and `int` what JSON has, so it is asked.

    Attributes:
        declared: The shape of the attribute's type; None if only the converter can make one.
        has_bytes: That shape decodes base64, as the converter may want to. It then gets the text first.
    """

    declared: Shape | None
    converter: Callable[[Any], object]
    has_bytes: bool

    @property
    def nullable(self) -> bool:  # noqa: D102
        return self.declared is not None and self.declared.nullable

    @property
    def empty(self) -> bytes:  # noqa: D102
        return self.declared.empty if self.declared else b""

    def read(self, raw: bytes, path: Path, problems: list[Problem]) -> Any:  # noqa: D102
        if self.declared is None or (self.has_bytes and _holds_bytes(self._result(json.loads(raw)))):
            return json.loads(raw)
        refused: list[Problem] = []
        value = self.declared.read(raw, path, refused)
        if not refused and self._result(copy(value)) is not _RAISED:
            return value
        result = self._result(json.loads(raw))
        if result is not _RAISED and (not refused or _is_converted(raw, result)):
            return json.loads(raw)
        problems += refused
        return value  # if there are none, the constructor raises the converter's error

    def _result(self, value: object) -> object:
        try:
            return self.converter(value)
        except Exception:  # noqa: BLE001 - the program's own code
            return _RAISED


_RAISED = object()


def _is_converted(raw: bytes, result: object) -> bool:
    """False if the converter has only passed on a value, or the parts of one, that the attribute's type has refused."""
    given = json.loads(raw)
    with suppress(TypeError):
        plain = msgspec.to_builtins(result)
        if isinstance(plain, list | tuple):  # a `list` of a text has its letters
            return plain == [given] or _texts(plain) != _texts(given)
        if isinstance(plain, dict):
            return _texts([plain]) != _texts([given])
    return type(result) is not type(given) or result != given


def _texts(values: Iterable[object]) -> set[str]:
    return {json.dumps(value, sort_keys=True) for value in values}


def _holds_bytes(value: object) -> bool:
    if isinstance(value, str | bytes | bytearray) or not isinstance(value, Collection):
        return isinstance(value, bytes | bytearray)
    return any(map(_holds_bytes, value.values() if isinstance(value, Mapping) else value))
