"""Leaf types: Python classes for values that Kubernetes stores as formatted strings, such as `10m` or `500Mi`.

A leaf type is declared once, with the `leaf_type` decorator. Every path that reads or writes values looks it up here:

- An attribute, a list item or a map value is read by `shapes.Leaf`.
- A map key is read by `shapes.LeafKeyedMap`, and `canonical_forms` finds its stored form again for a write.
- An item of a fixed tuple is decoded by msgspec, which calls `decode_hook`.
- A pydantic class reads and writes the value with the core schema that the decorator adds to the class.
- The encoder of writes asks `is_leaf`, and sends `str(value)`.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from contextvars import ContextVar
from datetime import timedelta
from functools import lru_cache
from typing import Any, Protocol, Self

import msgspec

from informer._codec.raw_json import decode_json
from informer._core.invalid.problems import JsonType
from informer._models.values import pydantic_types
from informer.checks._field_checks import FieldCheck

_MAX_CACHED_BYTES = 64
_MAX_CACHED_VALUES = 1024
_PLAIN_STRING = re.compile(rb'"[\w.+-]*+"')
_PLAIN_STRING_OR_NUMBER = re.compile(rb'"[\w.+-]*+"|-?[0-9][\w.+-]*+')


class LeafValue(Protocol):
    """The methods that a leaf class implements, in addition to a `__str__` that returns its stored form."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the content of a JSON string or the literal of a JSON number. Raise ValueError if it is invalid."""

    @classmethod
    def _from_python(cls, value: object) -> Self:
        """Convert a value that pydantic received, from JSON or in a constructor. Raise ValueError if it is invalid."""


class LeafType:
    """The declaration of one leaf type.

    Attributes:
        cls: The class of the values.
        check: Decides which JSON values are valid, and describes them for error messages. Its path is not used.
        json_types: The JSON types that a valid value can have.
    """

    def __init__(self, cls: type[LeafValue], check: FieldCheck, json_types: tuple[JsonType, ...]) -> None:
        self.cls = cls
        self.check = check
        self.json_types = json_types
        self._is_plain = (_PLAIN_STRING_OR_NUMBER if "number" in json_types else _PLAIN_STRING).fullmatch
        # Most objects repeat the same few values, and parsing one takes about 5 µs.
        self._read_cached = lru_cache(_MAX_CACHED_VALUES)(self._read)
        self._convert_cached = lru_cache(_MAX_CACHED_VALUES, typed=True)(self._convert)

    def read(self, raw: bytes) -> tuple[object, str | None]:
        """Return `(value, None)` for valid JSON, and otherwise `(None, reason)`."""
        return self._read_cached(raw) if len(raw) < _MAX_CACHED_BYTES else self._read(raw)

    def from_json_value(self, decoded: object) -> object:
        """Return the value for an already decoded JSON string or number, or raise ValueError with the reason."""
        value, reason = self.read(msgspec.json.encode(decoded))
        if reason:
            raise ValueError(reason)
        return value

    def convert(self, value: object) -> tuple[object, str | None]:
        """Like `read`, but for a value that pydantic has received."""
        if type(value) is int or (type(value) is str and len(value) < _MAX_CACHED_BYTES):
            return self._convert_cached(value)
        return self._convert(value)

    def _convert(self, value: object) -> tuple[object, str | None]:
        try:
            return self.cls._from_python(value), None
        except ValueError as error:
            return None, str(error)

    def _read(self, raw: bytes) -> tuple[object, str | None]:
        if self._is_plain(raw):
            try:
                return self.cls.parse(raw.strip(b'"').decode()), None  # the rule would parse it a second time
            except ValueError:
                pass  # the rule has the reason
        reason = self.check.rule(raw)
        if reason:
            return None, reason
        # A number is passed on as its literal, because a float would round it.
        text = decode_json(raw) if raw.startswith(b'"') else raw.decode()
        return self.cls.parse(text), None


_declared: dict[object, LeafType] = {}
# This is not passed as pydantic's own `context=`, because that would reach the user's serializers.
_keeps_json_types = ContextVar("keeps_json_types", default=False)


def serializing(*, keeps_json_types: bool) -> AbstractContextManager[object]:
    """Choose how pydantic writes a value that a leaf type cannot parse, such as the 5 of `Duration | int`.

    A class that reads the result again, and would reject "5", needs the number. Any other gets a string, as a
    ConfigMap's `data` requires.
    """
    return _keeps_json_types.set(keeps_json_types)


def leaf_type[LeafClass: type[LeafValue]](
    check: FieldCheck, json_types: tuple[JsonType, ...] = ("string",)
) -> Callable[[LeafClass], LeafClass]:
    """Declare the decorated class as a leaf type. Its instances must be immutable, because objects share them.

    Args:
        check: The check that accepts exactly the JSON values that the class can parse.
        json_types: The JSON types of those values.
    """

    def pydantic_schema(cls: Any, _source: object, _handler: object) -> Any:
        def write(value: object) -> object:
            # pydantic validates neither defaults nor assignments, so the value may be None or a plain timedelta.
            if isinstance(value, timedelta) and issubclass(cls, timedelta):
                value = read(value)
            if _keeps_json_types.get() and isinstance(value, int | float | list | dict):
                try:
                    read(str(value))
                except ValueError:
                    return value  # in a union, pydantic also sends us the values of the later types
            return None if value is None else str(value)

        read = cls._from_python
        leaf = find(cls) or LeafType(cls, check, json_types)  # a subclass needs a cache of its own instances
        return pydantic_types.schema(cls, convert=leaf.convert, write=write, written_as="str_schema")

    def declare(cls: LeafClass) -> LeafClass:
        _declared[cls] = LeafType(cls, check, json_types)
        cls.__get_pydantic_core_schema__ = classmethod(pydantic_schema)  # type: ignore[attr-defined]
        return cls

    return declare


def find(hint: object) -> LeafType | None:
    """Return the declaration of a leaf class, or None for any other type hint."""
    return _declared.get(hint) if isinstance(hint, type) else None


def is_leaf(value: object) -> bool:
    """Return whether a value is an instance of a leaf class, or of a subclass of one."""
    return any(base in _declared for base in type(value).__mro__)


def decode_hook(cls: type, decoded: object) -> object:
    """Convert a JSON value to a leaf class on behalf of msgspec. This is the `dec_hook` of our decoders."""
    return _declared[cls].from_json_value(decoded)


def canonical_forms(text: str) -> Iterator[str]:
    """Yield how each leaf type that can parse a string would write it back. For `10m`, one form is `10m0s`."""
    for leaf in _declared.values():
        with suppress(ValueError):
            yield str(leaf.from_json_value(text))
