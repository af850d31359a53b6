"""Find the declared bound, length, pattern or choice that a value violates, and describe it to the object's owner.

Each class library has one function: `of_msgspec`, `of_attrs` and `of_pydantic`. The limit is always taken from the class.
An exception can carry one too, but a validator may have computed that from another field of the object.
"""

import enum
import json
import operator
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from itertools import chain, islice
from typing import Any, NamedTuple

import attrs
import msgspec
from msgspec import Raw

from informer._core.invalid.problems import Path, are_plain
from informer._core.redaction.quoting import may_quote
from informer._models.values.duration import Duration

type Declared = tuple[str, Any]
"""The name of a limit, as msgspec, pydantic and annotated_types spell it, and its value."""

_WORDS = {
    "gt": "more than {}",
    "ge": "at least {}",
    "lt": "less than {}",
    "le": "at most {}",
    "multiple_of": "a multiple of {}",
    "min_length": "a length of at least {}",
    "max_length": "a length of at most {}",
    "pattern": "a match of {}",
    "max_digits": "at most {} digits",
    "decimal_places": "at most {} decimal places",
}


class Limit(NamedTuple):
    """A limit that a value violates.

    Attributes:
        words: A phrase such as "at least 0".
        has_choices: The phrase lists valid values, if only in a pattern. They must not be published for a secret field.
        is_plain: The valid values are strings that need no escaping.
    """

    words: str
    has_choices: bool = False
    is_plain: bool = False

    def for_each(self, part: str) -> Limit:
        """Return the limit of a list or map, given that of its items, keys or values."""
        return Limit(f"{self.words} for each {part}", self.has_choices)


def _limit(name: str, value: object) -> Limit:
    text = _text(value)
    return Limit(_WORDS[name].format(text), has_choices=name == "pattern" and "|" in text)


def _text(value: object) -> str:
    """Write a value of the class as the owner would write it in a manifest."""
    match value:
        case enum.Enum():
            return _text(value.value)
        case re.Pattern():
            return str(value.pattern)
        case timedelta():
            return str(Duration.of(value))
        case date() | time():
            return value.isoformat().replace("+00:00", "Z")
        case bool():
            return json.dumps(value)
        case float():
            return str(value).removesuffix(".0")
        case _:
            return str(value)


# ---------------------------------------------------------------------- msgspec

_IS_MET: Mapping[str, Callable[[Any, Any], object]] = {
    "gt": operator.gt,
    "ge": operator.ge,
    "lt": operator.lt,
    "le": operator.le,
    "multiple_of": lambda value, step: value % step == 0,
    "min_length": lambda value, length: len(value) >= length,
    "max_length": lambda value, length: len(value) <= length,
    "pattern": lambda value, pattern: re.search(pattern, value),
}
_WITHOUT_LIMITS: Mapping[type, Any] = {
    msgspec.inspect.IntType: int,
    msgspec.inspect.FloatType: float,
    msgspec.inspect.StrType: str,
    msgspec.inspect.BytesType: bytes,
    msgspec.inspect.ByteArrayType: bytearray,
    msgspec.inspect.ListType: list[Raw],
    msgspec.inspect.DictType: dict[str, Raw],
}


def of_msgspec(hint: Any, raw: bytes) -> Limit | None:
    """Return a limit of the `msgspec.Meta` in a hint that the JSON `raw` violates, although it has the right type."""
    if isinstance(hint, type):
        return None  # it has no `Meta`, and inspecting a type is slow
    info = _without_description(msgspec.inspect.type_info(hint))
    if type(info) not in _WITHOUT_LIMITS:
        return None
    try:
        value = msgspec.json.decode(raw, type=_WITHOUT_LIMITS[type(info)])
    except msgspec.MsgspecError, UnicodeDecodeError:
        return None
    if limit := _violated_meta(info, [value]):
        return limit
    key_info = _without_description(getattr(info, "key_type", None))
    if isinstance(key_info, msgspec.inspect.StrType) and (limit := _violated_meta(key_info, value)):
        return limit.for_each("key")
    return None


def _without_description(info: Any) -> Any:
    return info.type if isinstance(info, msgspec.inspect.Metadata) else info


def _violated_meta(info: msgspec.inspect.Type, values: Iterable[object]) -> Limit | None:
    for name, is_met in _IS_MET.items():
        declared = getattr(info, name, None)
        if declared is not None and not all(is_met(value, declared) for value in values):
            return _limit(name, declared)
    return None


# ---------------------------------------------------------------------- attrs

_COMPARISONS = {">": "gt", ">=": "ge", "<": "lt", "<=": "le"}
_MAX_CHOICES = 10
type _Attribute = attrs.Attribute  # generic only for type checkers: `attrs.Attribute[Any]` fails at run time
_CHOICE_TYPES = (str, int, float, Decimal, timedelta, enum.Enum)


def of_attrs(field: _Attribute, argument: object, path: Path) -> Limit | None:
    """Return a limit of an attribute's validators that the constructor's argument for it violates.

    The validators of attrs itself are run again. Their classes are private, so if attrs changes them, nothing is found.
    """
    with suppress(Exception):  # the converter may be what has rejected the argument
        converter: Any = field.converter
        return _violated(field.validator, field, [converter(argument) if converter else argument], path)
    return None


def _violated(validator: Any, field: _Attribute, values: list[Any], path: Path) -> Limit | None:
    """Walk through the validators that combine others, and return the first limit that one of the values violates."""
    if not type(validator).__module__.startswith("attr."):
        return None

    def check(inner: object, values: list[Any] = values) -> Limit | None:
        return _violated(inner, field, values, path)

    def check_each(part: str, inner: object, containers: Iterable[Any]) -> Limit | None:
        limit = _violated(inner, field, [*chain.from_iterable(containers)], (*path, 0))
        return limit and limit.for_each(part)

    match type(validator).__name__:
        case "_AndValidator":
            return _first(map(check, validator._validators))
        case "_OrValidator":
            rejected = [*islice((value for value in values if _rejects(validator, field, [value])), 1)]
            return _any_of(check(inner, rejected) for inner in validator.validators)
        case "_OptionalValidator":
            return check(validator.validator, [value for value in values if value is not None])
        case "_DeepIterable":
            return check(validator.iterable_validator) or check_each("item", validator.member_validator, values)
        case "_DeepMapping":
            return (
                check(validator.mapping_validator)
                or check_each("key", validator.key_validator, values)
                or check_each("value", validator.value_validator, (value.values() for value in values))
            )
    return _declared_by(validator, path) if _rejects(validator, field, values) else None


def _rejects(validator: Any, field: _Attribute, values: Iterable[object]) -> bool:
    try:
        for value in values:
            validator(None, field, value)
    except ValueError:
        return True
    except TypeError:
        return False  # the limit does not apply to a value of this type
    return False


def _first(limits: Iterable[Limit | None]) -> Limit | None:
    return next(filter(None, limits), None)


def _any_of(alternatives: Iterable[Limit | None]) -> Limit | None:
    limits = []
    for limit in alternatives:
        if limit is None:
            return None  # this one is met, or cannot be described
        limits.append(limit)
    return Limit(" or ".join(limit.words for limit in limits), any(limit.has_choices for limit in limits))


def _declared_by(validator: Any, path: Path) -> Limit | None:
    if hasattr(validator, "bound"):
        return _limit(_COMPARISONS[validator.compare_op], validator.bound)
    if hasattr(validator, "options"):
        return _choices(validator.options, path)
    return _first(_limit(name, getattr(validator, name)) for name in _WORDS if hasattr(validator, name))


def _choices(options: object, path: Path) -> Limit | None:
    """Describe the options of `in_`, unless they may be private. attrs has copied a list, dict or set to a tuple."""
    if isinstance(options, range) and options.step == 1:
        return Limit(f"from {options.start} to {options.stop - 1}")
    if not isinstance(options, tuple | frozenset | enum.EnumType):
        return None  # a live container, such as a lister, may hold the names of other tenants' objects
    values = [option for option in options if option is not None]
    if not values or not all(isinstance(value, _CHOICE_TYPES) for value in values):
        return None
    values.sort(key=_text)
    with suppress(TypeError):  # enum members and mixed types cannot be compared
        values = sorted(values)
    choices = [*map(_text, values)]
    if not all(may_quote(choice, path) for choice in choices):
        return None  # if one looks like a token, the others may be tokens too
    listed = ", ".join(choices[:_MAX_CHOICES]) + (", ..." if len(choices) > _MAX_CHOICES else "")
    return Limit(f"one of {listed}", has_choices=True, is_plain=are_plain(values))


# ---------------------------------------------------------------------- pydantic


def in_core_schema(schema: Mapping[str, Any], config: Mapping[str, Any]) -> Iterator[Declared]:
    """Yield the limits that one of pydantic's schemas declares, without those of the schema that it wraps."""
    for step in schema.get("steps", ())[1:]:  # a pattern that follows a validator
        yield from in_core_schema(step.get("schema", step), config)
    # A limit that follows a validator or a type such as `Duration` is the argument of a function.
    function = schema["function"]["function"] if schema["type"] == "function-after" else None
    is_pydantics = getattr(getattr(function, "func", None), "__module__", "").startswith("pydantic.")
    declared = getattr(function, "keywords", {}) if is_pydantics else schema
    for name in _WORDS:
        if name in declared:
            yield name, declared[name]
        elif schema["type"] == "str" and config.get(f"str_{name}") is not None:
            yield name, config[f"str_{name}"]


def of_pydantic(declared: Iterable[Declared], error: Mapping[str, Any]) -> Limit | None:
    """Return the one of a field's declared limits that an entry of `ValidationError.errors()` is about."""
    context = error.get("ctx", {})
    return _first(_limit(name, value) for name, value in declared if name in context and _is_same(value, context[name]))


def _is_same(declared: object, in_error: object) -> bool:
    if in_error in (declared, repr(declared), _text(declared)):
        return True
    # pydantic has its own wording for the limits of its time types, such as `1 minute`.
    return isinstance(declared, date | time | timedelta) and isinstance(in_error, str) and in_error[:1].isdigit()
