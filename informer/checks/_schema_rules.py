"""Compiles a structural schema into rules that judge a value as the API server does.

1. `Compiler.rules` turns each keyword of a schema into a `Rule`, and files it under the JSON classes that it can reject.
   A string in a field that has only `type: string` therefore has no rule to pass.
2. `violations` applies the rules for a value's class. The rules of `properties`, `items` and `anyOf` apply the rules of
   their own schemas in turn. All of them are lazy, so the search ends when the caller stops reading.

`$ref` and `uniqueItems` are absent because the API server rejects them in a CRD.
"""

__lazy_modules__ = ["informer.checks._patterns"]  # it is slow to import, and few programs need it

import json
import math
import operator
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence, Sized
from functools import cache, partial
from types import NoneType
from typing import Any, NamedTuple

from informer._core.invalid.problems import JsonType, Path
from informer._core.redaction.constant_reasons import constant
from informer._core.structural_schema import EMBEDDED, INT_OR_STRING, Schema
from informer.checks import _openapi_formats as openapi_formats
from informer.checks._patterns import compiled
from informer.checks._work_limit import Work

_CEL_RULES = "x-kubernetes-validations"


class Violation(NamedTuple):
    """A value that breaks a rule.

    Attributes:
        reason: Why the value is invalid.
        expected: A description of a valid value, which depends only on the schema.
        path: The value's path, starting at the value that the rule was applied to.
        is_missing: Whether there is no value to show.
        types: The JSON types of a valid value, if the schema of its field does not declare them.
    """

    reason: str
    expected: str = ""
    path: Path = ()
    is_missing: bool = False
    types: tuple[JsonType, ...] = ()

    def below(self, step: str | int) -> Violation:
        """Return the violation with a path that starts one level higher."""
        return Violation(self.reason, self.expected, (step, *self.path), self.is_missing, self.types)


type Rule = Callable[[Any, Work], Iterable[Violation]]
type Rules = Mapping[type, Sequence[Rule]]
type _ClassRules = Iterator[tuple[Container[type], Rule]]  # each rule with the classes that it applies to

_CLASSES: Mapping[type, str] = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "a boolean",
    list: "a list",
    dict: "an object",
    NoneType: "null",
}
_NOT_NULL = [cls for cls in _CLASSES if cls is not NoneType]
_NUMBERS = (int, float)
_NO_RULES: Rules = dict.fromkeys(_CLASSES, ())
_TYPES: Mapping[str, tuple[tuple[type, ...], str]] = {
    "array": ((list,), "a list"),
    "boolean": ((bool,), "a boolean"),
    "integer": (_NUMBERS, "an integer"),
    "number": (_NUMBERS, "a number"),
    "object": ((dict,), "an object"),
    "string": ((str,), "a string"),
}
_SIZES: Mapping[str, tuple[type, Callable[[int, float], bool], str, str]] = {
    "maxItems": (list, operator.le, constant("too many items"), "at most {} items"),
    "maxLength": (str, operator.le, constant("too long"), "at most {} characters"),
    "maxProperties": (dict, operator.le, constant("too many members"), "at most {} members"),
    "minItems": (list, operator.ge, constant("too few items"), "at least {} items"),
    "minLength": (str, operator.ge, constant("too short"), "at least {} characters"),
    "minProperties": (dict, operator.ge, constant("too few members"), "at least {} members"),
}
_SHAPES: Mapping[str, tuple[Any, str]] = {
    "properties": (Mapping, "an object"),
    **dict.fromkeys(("allOf", "anyOf", "enum", "oneOf", "required", _CEL_RULES), (list | tuple, "a list")),
    **dict.fromkeys(("format", "pattern", "type"), (str, "a string")),
    **dict.fromkeys((*_SIZES, "maximum", "minimum", "multipleOf"), (int | float, "a number")),
}
_TOO_LARGE = constant("too large")
_TOO_SMALL = constant("too small")
_NOT_A_MULTIPLE = constant("not a multiple")
_OTHER_MEMBERS = constant("has members that are not allowed")
_FITS_NOT = constant("fits the schema of not")
_FITS_NONE = constant("fits no schema of anyOf")
_FITS_NOT_ONE = constant("does not fit exactly one schema of oneOf")
_KIND = re.compile(r"[A-Za-z]([-A-Za-z0-9]*[A-Za-z0-9])?")

# The estimated costs, in the steps of `Work`.
_STEPS_PER_RULE = 3
_STEPS_PER_FORMAT = 40
_STEPS_PER_CHARACTER = 3


def violations(rules: Rules, value: Any, work: Work) -> Iterator[Violation]:
    """Yield the violations of a JSON value.

    Raises:
        OverBudgetError: The search is too much work.
    """
    for rule in rules[type(value)]:
        yield from rule(value, work)


def require_shapes(schema: Schema, where: str) -> None:
    """Reject a schema keyword whose value has the wrong type. Otherwise valid objects would be reported as invalid."""
    for word, (types, expected) in _SHAPES.items():
        if word in schema and not isinstance(schema[word], types):
            raise ValueError(f"the keyword {word!r} of the schema at {where or 'its root'} must be {expected}")


class Compiler:
    """Compiles a structural schema, and records the constraints that it has to leave out.

    Attributes:
        unjudged: A description of each constraint that was left out.
    """

    def __init__(self) -> None:
        self.unjudged: list[str] = []

    def rules(self, schema: Any, where: str = "") -> Rules:
        """Return the rules for the field at path `where`.

        Raises:
            ValueError: The schema is malformed. The message gives the path.
        """
        if not isinstance(schema, Mapping):
            text = f"the schema at {where or 'its root'} must be a mapping, not {type(schema).__name__}"
            raise ValueError(text)  # noqa: TRY004 - a fault of the document, not of an argument
        require_shapes(schema, where)
        schema = self._supported(schema, where)
        found = [pair for keywords in _KEYWORDS for pair in keywords(schema)]
        found += [*self._of_parts(schema, where), *self._of_branches(schema, where)]
        return {cls: tuple(rule for classes, rule in found if cls in classes) for cls in _CLASSES}

    def _supported(self, schema: Schema, where: str) -> Schema:
        """Return a schema without the constraints that cannot be judged."""
        supported = dict(schema)
        if count := len(schema.get(_CEL_RULES, ())):
            self.unjudged.append(f"{where or 'the root'}: {count} CEL rule{'s' * (count > 1)} ({_CEL_RULES})")
        if "pattern" in schema:
            try:
                compiled(schema["pattern"])
            except ValueError as error:
                self.unjudged.append(f"{where}: pattern {supported.pop('pattern')!r}: {error}")
        if schema.get("format") in openapi_formats.UNJUDGED:
            self.unjudged.append(f"{where}: format {supported.pop('format')!r}")
        if schema.get(INT_OR_STRING):
            supported.pop("type", None)
        return supported

    def _of_parts(self, schema: Schema, where: str) -> _ClassRules:
        properties, others = schema.get("properties", {}), schema.get("additionalProperties")
        members = {name: self.rules(part, f"{where}.{name}".strip(".")) for name, part in properties.items()}
        if "items" in schema:
            yield (list,), _each_item(self.rules(schema["items"], f"{where}[*]"))
        if isinstance(others, Mapping):
            yield (dict,), _each_member(members, self.rules(others, f"{where}[*]"))
        elif members:
            yield (dict,), _each_member(members, _NO_RULES)
        if others is False:
            yield (dict,), _rule(lambda value: value.keys() <= members.keys(), _OTHER_MEMBERS)

    def _of_branches(self, schema: Schema, where: str) -> _ClassRules:
        # The API server checks a null only against `type` and `enum`, and drops an empty list of branches.
        if "not" in schema:
            yield _NOT_NULL, _counting([self.rules(schema["not"], where)], lambda fits: not any(fits), _FITS_NOT)
        for part in schema.get("allOf", ()):
            yield _NOT_NULL, _all_of(self.rules(part, where))
        if branches := [self.rules(part, where) for part in schema.get("anyOf", ())]:
            yield _NOT_NULL, _counting(branches, any, _FITS_NONE)
        if branches := [self.rules(part, where) for part in schema.get("oneOf", ())]:
            yield _NOT_NULL, _counting(branches, lambda fits: sum(fits) == 1, _FITS_NOT_ONE)


# ---------------------------------------------------------------- rules that apply other rules


def _steps(rules: Rules) -> int:
    """Return the most that it costs to call these rules for one value. A rule with a loop counts its own steps."""
    return 1 + _STEPS_PER_RULE * max(map(len, rules.values()))


# The next two rules repeat the loop of `violations`, because a generator for each scalar would triple their cost.


def _each_member(members: Mapping[str, Rules], others: Rules) -> Rule:
    steps = max(map(_steps, [*members.values(), others]))

    def each_member(value: dict[str, Any], work: Work) -> Iterator[Violation]:
        work.spend(_STEPS_PER_RULE + steps * len(value))
        for name, member in value.items():
            for rule in members.get(name, others)[type(member)]:
                for violation in rule(member, work):
                    yield violation.below(name)

    return each_member


def _each_item(rules: Rules) -> Rule:
    steps = _steps(rules)

    def each_item(value: list[Any], work: Work) -> Iterator[Violation]:
        work.spend(_STEPS_PER_RULE + steps * len(value))
        for index, item in enumerate(value):
            for rule in rules[type(item)]:
                for violation in rule(item, work):
                    yield violation.below(index)

    return each_item


def _all_of(rules: Rules) -> Rule:
    steps = _steps(rules)

    def all_of(value: Any, work: Work) -> Iterator[Violation]:
        work.spend(steps)
        return violations(rules, value, work)

    return all_of


def _counting(branches: Sequence[Rules], accepts: Callable[[Iterator[bool]], bool], reason: str) -> Rule:
    """Return a rule that depends on which branches a value fits. The search in a branch ends at its first violation."""
    failure = (Violation(reason),)
    steps = _STEPS_PER_RULE + max(map(_steps, branches))

    def fits(rules: Rules, value: Any, work: Work) -> bool:
        work.spend(steps)
        for rule in rules[type(value)]:
            for _ in rule(value, work):
                return False
        return True

    return lambda value, work: () if accepts(fits(rules, value, work) for rules in branches) else failure


# ---------------------------------------------------------------- rules for one value


def _rule(accepts: Callable[[Any], object], reason: str, expected: str = "") -> Rule:
    failure = (Violation(reason, expected),)
    return lambda value, _: () if accepts(value) else failure


def _type(schema: Schema) -> _ClassRules:
    classes: tuple[type, ...]
    if schema.get(INT_OR_STRING):
        classes, complaint, expected = (str, *_NUMBERS), "neither an integer nor a string", "integer or string"
    elif expected := schema.get("type", ""):
        classes, phrase = _TYPES.get(expected, ((), f"a {expected}"))
        complaint = f"not {phrase}"
    else:
        return
    for cls, name in _CLASSES.items():
        if cls is NoneType and schema.get("nullable"):
            continue
        if cls not in classes:
            yield (cls,), _shared_rule(_never, f"{name}, {complaint}", expected)
        elif cls in _NUMBERS and expected != "number":
            yield (cls,), _shared_rule(_is_int64, f"{name}, {complaint}", expected)


_shared_rule = cache(_rule)  # Every field has six rules for its type, and a CRD can have 10,000 fields.


def _never(_: object) -> bool:
    return False


def _is_int64(number: float) -> bool:
    return number.is_integer() and -(1 << 63) <= number < 1 << 63  # The API server accepts 1.0 as 1.


def _enum(schema: Schema) -> _ClassRules:
    if not schema.get("enum"):  # The API server drops an empty list when it stores the CRD.
        return
    values = [one for one in schema["enum"] if one is not None]  # It rejects null even if it is listed.
    identities = {repr(_ordered(one)) for one in values}
    listed = f"one of {', '.join(map(json.dumps, values[:10]))}{', …' * (len(values) > 10)}"
    failure = (Violation("not one of the allowed values", listed if values else "no value"),)
    yield _CLASSES, lambda value, work: () if _identity(value, work) in identities else failure


def _format(schema: Schema) -> _ClassRules:
    name, declared_type = schema.get("format", ""), schema.get("type", "")

    def has_format(value: str | float, work: Work) -> Iterable[Violation]:
        work.spend(_STEPS_PER_FORMAT + _STEPS_PER_CHARACTER * len(value) if isinstance(value, str) else _STEPS_PER_RULE)
        reason = openapi_formats.problem(name, value, declared_type)
        return (Violation(reason, f"the format {name}"),) if reason else ()

    if openapi_formats.is_judged(name):  # Istio's CRDs have `format: string` on most fields, which must cost no work.
        yield (str, *_NUMBERS), has_format


def _bounds(schema: Schema) -> _ClassRules:
    if (most := schema.get("maximum")) is not None:
        is_above = operator.gt if schema.get("exclusiveMaximum") else operator.ge
        yield _NUMBERS, _rule(partial(is_above, most), _TOO_LARGE, f"a number up to {most}")
    if (least := schema.get("minimum")) is not None:
        is_below = operator.lt if schema.get("exclusiveMinimum") else operator.le
        yield _NUMBERS, _rule(partial(is_below, least), _TOO_SMALL, f"a number from {least}")


def _sizes(schema: Schema) -> _ClassRules:
    for word, (cls, is_within, reason, expected) in _SIZES.items():
        if word in schema:
            yield (cls,), _rule(partial(_has_size, is_within, schema[word]), reason, expected.format(schema[word]))


def _has_size(is_within: Callable[[int, float], bool], limit: float, value: Sized) -> bool:
    return is_within(len(value), limit)


def _multiple_of(schema: Schema) -> _ClassRules:
    if (factor := schema.get("multipleOf")) is not None:
        yield _NUMBERS, _rule(partial(_is_multiple, factor), _NOT_A_MULTIPLE, f"a multiple of {factor}")


def _is_multiple(factor: float, number: float) -> bool:
    # The API server stores 5.0 as 5, so an integer may have been validated as a float, or with a truncated factor.
    if isinstance(number, int) and factor >= 1:
        if number % int(factor) == 0:
            return True
        if factor.is_integer():
            return False
    tolerance = 1e-9 * abs(number)  # for rounding errors, so that 19.99 is a multiple of 0.01
    return abs(factor) <= tolerance or abs(math.remainder(number, factor)) <= tolerance  # `remainder` is slow for 1e308


def _pattern(schema: Schema) -> _ClassRules:
    if "pattern" in schema:
        pattern = compiled(schema["pattern"])
        failure = (Violation("does not match the pattern", f"a match of {schema['pattern']}"),)
        yield (str,), lambda value, work: () if pattern.is_in(value, work) else failure


def _required(schema: Schema) -> _ClassRules:
    failures = {
        name: Violation("required, and missing", path=(name,), is_missing=True) for name in schema.get("required", ())
    }

    def has_required(value: dict[str, Any], work: Work) -> Iterable[Violation]:
        work.spend(len(failures))
        return [failure for name, failure in failures.items() if name not in value]

    if failures:
        yield (dict,), has_required


def _embedded(schema: Schema) -> _ClassRules:
    if schema.get(EMBEDDED):
        yield (dict,), _is_resource


def _is_resource(value: dict[str, Any], _: Work) -> Iterator[Violation]:
    for name in ("apiVersion", "kind"):
        text = value.get(name)
        if text is None:
            reason = "required of an embedded resource, and missing"
            yield Violation(reason, path=(name,), is_missing=True, types=("string",))
        elif not isinstance(text, str) or not text or (name == "kind" and not _KIND.fullmatch(text)):
            yield Violation("not usable for an embedded resource", path=(name,), types=("string",))
    metadata = value.get("metadata")
    if metadata is not None and not isinstance(metadata, dict):
        yield Violation(f"{_CLASSES[type(metadata)]}, not an object", path=("metadata",))


def _list_type(schema: Schema) -> _ClassRules:
    kind, keys = schema.get("x-kubernetes-list-type"), schema.get("x-kubernetes-list-map-keys", ())
    reason = f"the same {'keys' if kind == 'map' else 'item'} twice"

    def has_no_duplicate(value: list[Any], work: Work) -> Iterator[Violation]:
        work.spend(len(value))
        seen: set[str] = set()
        for index, item in enumerate(value):
            if kind == "map" and not isinstance(item, dict):
                continue  # The `items` keyword reports the wrong type.
            identity = _identity([*map(item.get, keys)] if kind == "map" else item, work)
            if identity in seen:
                yield Violation(reason, path=(index,))
            seen.add(identity)

    if kind in {"set", "map"}:
        yield (list,), has_no_duplicate


def _identity(value: Any, work: Work) -> str:
    """Return a string that is the same for equal JSON. Unlike with integers, nobody can choose colliding hashes."""
    identity = repr(_ordered(value))
    work.spend(_STEPS_PER_RULE + len(identity))
    return identity


def _ordered(value: Any) -> Any:
    """Normalize a value so that equal JSON has an equal `repr`. Keys are sorted, 1.0 becomes 1, and True stays True."""
    if isinstance(value, dict):
        return {name: _ordered(value[name]) for name in sorted(value)}
    if isinstance(value, list):
        return [_ordered(item) for item in value]
    # Go writes a number from 1e21 on with an exponent, so it never equals an integer, and hundreds of digits are slow.
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) < 1e21 else value


# The problems of one field are reported in this order.
_KEYWORDS = (_enum, _format, _bounds, _sizes, _multiple_of, _pattern, _required, _type, _embedded, _list_type)
