"""Describe the values that a type hint accepts: in words for error messages, and as JSON types for fix commands."""

import enum
import json
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import Any, Literal, NamedTuple, get_args, get_origin

from msgspec import Struct

from informer._core.invalid.problems import A_TIME, ChoiceProblem, JsonType, Path, Problem, are_plain
from informer._models.reasons.limits import Limit
from informer._models.values import leaves

type LazyProblem = Callable[[], Problem]
"""Builds a problem if it is to be reported. That costs 20 µs, and the failing branches of a union are never reported."""


class Expected(NamedTuple):
    """The valid values at one position of an object.

    Attributes:
        types: Their JSON types. Empty if the types are not known.
        words: A phrase such as "an integer". Empty if nothing is known.
        is_plain: They are strings that need no escaping, so a fix command can be short.
    """

    types: tuple[JsonType, ...]
    words: str
    is_plain: bool = False

    def problem(self, raw: bytes, path: Path, reason: str) -> Problem:
        """Return the problem for the invalid JSON value `raw`, which is empty if the field is missing."""
        if raw.startswith((b"{", b"[")) and self.has_type_of(raw):
            return self.rule_problem(raw, path, reason)  # the owner of an object is not helped by "expected: an object"
        return self._problem(Problem, raw, path, reason)

    def rule_problem(self, raw: bytes, path: Path, reason: str, limit: Limit | None = None) -> Problem:
        """Return the problem for a value that has the right type. It states the violated limit, if any, and no type."""
        if limit is None:
            return self._replace(words="")._problem(Problem, raw, path, reason)
        # Without types, a fix command would guess from the words that the new value is a string.
        expected = Expected(self.types or _json_types(raw), limit.words, self.is_plain or limit.is_plain)
        return expected._problem(ChoiceProblem if limit.has_choices else Problem, raw, path, reason)

    def has_type_of(self, raw: bytes) -> bool:
        """Return whether some valid values are known to have the same JSON type as `raw`."""
        return any(json_type in self.types for json_type in _json_types(raw))

    def _problem(self, cls: type[Problem], raw: bytes, path: Path, reason: str) -> Problem:
        return cls(
            path,
            raw.decode("utf-8", "backslashreplace"),
            reason,
            self.words,
            expected_is_constant=True,
            expected_types=self.types,
            expected_is_plain=self.is_plain,
        )

    def lazy_problem(self, raw: bytes, path: Path, reason: str) -> LazyProblem:
        """Return a function that calls `problem` with these arguments."""
        return partial(self.problem, raw, path, reason)


UNSPECIFIED = Expected((), "")
OBJECT = Expected(("object",), "an object")
LIST = Expected(("array",), "a list")
MISSING = "required and missing"

_SCALARS: Mapping[object, Expected] = {
    str: Expected(("string",), "a string"),
    int: Expected(("integer",), "an integer"),
    float: Expected(("number",), "a number"),
    bool: Expected(("boolean",), "true or false"),
    datetime: Expected(("string",), A_TIME, is_plain=True),
}
_TYPES_BY_FIRST_BYTE: Mapping[bytes, JsonType] = {
    b'"': "string",
    b"{": "object",
    b"[": "array",
    b"t": "boolean",
    b"f": "boolean",
}


def _json_types(raw: bytes) -> tuple[JsonType, ...]:
    """Return the types that a JSON value has. An integer is also a number, and null has none."""
    if raw[:1] in _TYPES_BY_FIRST_BYTE:
        return (_TYPES_BY_FIRST_BYTE[raw[:1]],)
    if raw.removeprefix(b"-").isdigit():
        return ("integer", "number")
    return ("number",) if raw[-1:].isdigit() else ()


def object_problem(raw: bytes, path: Path, reason: str) -> Problem:
    """Return the problem for a JSON object that is invalid as a whole. The root object is too large to be quoted."""
    return OBJECT.problem(raw, path, reason) if path else OBJECT.rule_problem(b"", path, reason)


def of_hint(hint: Any) -> Expected:
    """Describe a type hint that is neither a union nor a model class."""
    origin = get_origin(hint) or hint
    if origin is Literal:
        return _one_of(get_args(hint))
    if not isinstance(origin, type) or origin in {Any, object}:
        return UNSPECIFIED
    if leaf := leaves.find(origin):
        return Expected(leaf.check.expected_types, leaf.check.expected, leaf.check.expected_is_plain)
    if issubclass(origin, enum.Enum):
        return _one_of([member.value for member in origin])
    if origin in _SCALARS:
        return _SCALARS[origin]
    if issubclass(origin, Struct) and not origin.__struct_config__.array_like:
        return OBJECT
    if issubclass(origin, Mapping):
        return OBJECT
    if issubclass(origin, Collection) and not issubclass(origin, str | bytes | bytearray):
        return LIST
    return Expected((), f"a value of type {origin.__name__}")


def any_of(branches: Iterable[Expected]) -> Expected:
    """Describe a union. Its JSON types are known only if those of every branch are."""
    distinct = [*dict.fromkeys(branches)]
    words = " or ".join(branch.words for branch in distinct if branch.words)
    if not all(branch.types for branch in distinct):
        return Expected((), words)
    types = dict.fromkeys(json_type for branch in distinct for json_type in branch.types)
    return Expected((*types,), words, is_plain=all(branch.is_plain for branch in distinct))


def _one_of(values: Collection[object]) -> Expected:
    """Describe the values of a `Literal` or an enum."""
    not_null = [value for value in values if value is not None]
    types = any_of(of_hint(type(value)) for value in not_null).types
    listed = ", ".join(value if isinstance(value, str) else json.dumps(value, default=str) for value in values)
    return Expected(types, f"one of {listed}" if len(values) > 1 else listed, is_plain=are_plain(not_null))
