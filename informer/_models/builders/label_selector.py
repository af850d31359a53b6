"""`LabelSelector`: a ready-made class for a field that is a `metav1.LabelSelector` in Go.

A selector is valid or invalid as a whole, by the rules of apimachinery's `ValidateLabelSelector`. Unlike a user's class,
it rejects unknown fields, because ignoring one would select more objects than its author meant.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

import msgspec
from attrs import define
from msgspec.structs import force_setattr

from informer._codec.raw_json import decode_json
from informer._core.arguments import plain_string
from informer._core.invalid.problems import Path
from informer._core.redaction.constant_reasons import constant
from informer._core.selectors import LabelMatcher, compile_label_selector, is_label_key, is_label_value
from informer._models.reasons.expected import LazyProblem
from informer._models.shapes.base import Shape
from informer._models.values.pydantic_types import schema, unpruned_json_schema

_BAD_FIELDS = constant(
    "not a label selector: it takes only matchLabels (a map of strings) and matchExpressions (a list of key, operator"
    " and values)"
)
_BAD_KEY = constant("not a label selector: a key is not a valid label key")
_BAD_VALUE = constant("not a label selector: a value is not a valid label value")
_BAD_OPERATOR = constant("not a label selector: an operator must be In, NotIn, Exists or DoesNotExist")
_BAD_COUNT = constant("not a label selector: In and NotIn require values, and Exists and DoesNotExist take none")

_SYNTAX = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}
_NO_LABELS: Mapping[str, str] = frozendict()


class Requirement(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One item of `matchExpressions`."""

    key: str
    operator: str
    values: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.operator not in _SYNTAX:
            raise ValueError(_BAD_OPERATOR)
        if bool(self.values) != (self.operator in {"In", "NotIn"}):
            raise ValueError(_BAD_COUNT)
        _require_label(self.key, *self.values)


class LabelSelector(
    msgspec.Struct, frozen=True, dict=True, omit_defaults=True, forbid_unknown_fields=True, rename="camel"
):
    """A label selector, for use as an attribute of a model: `selector: LabelSelector`.

    It is immutable, and works in attrs classes, dataclasses, msgspec Structs and pydantic models. An object is
    quarantined if its selector has an invalid key, value or operator, or is a plain map such as `{app: web}`.

    A lister takes it as `label_selector`, and `str()` returns kubectl's syntax. An empty selector matches everything.
    So does `label_selector=None`, so check an optional attribute for None before you pass it.

    To replace a stored selector, use `context.edit` or `context.apply`. A merge patch merges it with the old one.

    Attributes:
        match_labels: The labels that an object must have, as a read-only mapping.
        match_expressions: Further requirements, each with a `key`, an `operator` and `values`. The constructor also
            accepts dicts with those keys.

    Raises:
        ValueError: A key, a value or an operator is invalid.
    """

    match_labels: Mapping[str, str] = _NO_LABELS
    match_expressions: tuple[Requirement, ...] = ()

    def __post_init__(self) -> None:
        for key, value in self.match_labels.items():
            _require_label(key, value)
        # `omit_defaults` recognizes a default by its identity, and there is more than one empty frozendict.
        force_setattr(self, "match_labels", frozendict(self.match_labels) or _NO_LABELS)
        force_setattr(self, "match_expressions", msgspec.convert(self.match_expressions, tuple[Requirement, ...]))

    def matches(self, labels: Mapping[str, str] | None, /) -> bool:
        """Return whether the selector selects an object with these labels. None means no labels, as in `V1Pod`."""
        return self._matcher(labels or _NO_LABELS)

    @cached_property
    def _matcher(self) -> LabelMatcher:
        return compile_label_selector(str(self))

    def __str__(self) -> str:
        terms = ["=".join(label) for label in sorted(self.match_labels.items())]
        terms += [
            _SYNTAX[one.operator].format(plain_string(one.key), ",".join(one.values)) for one in self.match_expressions
        ]
        return ",".join(terms)

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: object, _handler: object) -> Any:
        return schema(cls, cls._convert, msgspec.to_builtins, "dict_schema")

    @classmethod
    def __get_pydantic_json_schema__(cls, _schema: object, _handler: object) -> dict[str, Any]:
        return unpruned_json_schema(type="object")

    @classmethod
    def _convert(cls, value: object) -> tuple[Self | None, str | None]:
        """Return `(selector, None)` for a valid JSON value, and otherwise `(None, reason)`. The reason quotes nothing."""
        fields = _without_nulls(value, "matchLabels", "matchExpressions")
        if isinstance(fields, dict) and isinstance(fields.get("matchExpressions"), list):
            fields["matchExpressions"] = [_without_nulls(one, "values") for one in fields["matchExpressions"]]
        try:
            return msgspec.convert(fields, cls), None
        except msgspec.ValidationError as error:  # its cause, if any, comes from `__post_init__`
            return None, str(error.__cause__ or _BAD_FIELDS)


@define(eq=False)
class SelectorShape(Shape):
    """A `LabelSelector` outside a pydantic class."""

    cls: type[LabelSelector]

    def read(self, raw: bytes, path: Path, problems: list[LazyProblem]) -> Any:
        try:
            selector, reason = self.cls._convert(decode_json(raw))
        except ValueError:  # such as a number that is out of range
            selector, reason = None, _BAD_FIELDS
        if reason:
            problems.append(self.expected.lazy_problem(raw, path, reason))
        return selector


def _require_label(key: str, *values: str) -> None:
    """Validate each part by itself, because a value such as `web,tier` would be parsed as two requirements."""
    if not is_label_key(key):
        raise ValueError(_BAD_KEY)
    if not all(map(is_label_value, values)):
        raise ValueError(_BAD_VALUE)


def _without_nulls(value: object, *optional_keys: str) -> Any:
    """Remove the optional fields that are null, which is how Go writes an empty map or list."""
    if not isinstance(value, dict):
        return value
    return {key: field for key, field in value.items() if field is not None or key not in optional_keys}
