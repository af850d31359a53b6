"""`checks.of_type`, which checks that a field has the JSON type that a typed decoder requires."""

import json
import re
from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from typing import Literal

from informer._codec.fields import ValueValidator
from informer._core.invalid.problems import JsonType, are_plain
from informer.checks import _formats as formats
from informer.checks._field_checks import FieldCheck, as_words

type TypeName = Literal[
    "string", "integer", "number", "boolean", "array", "object", "base64", "enum",
    "int8", "int16", "int32", "uint8", "uint16", "uint32", "uint64",
]  # fmt: skip

RANGES: Mapping[str, range] = {
    "integer": range(-(1 << 63), 1 << 63),
    **{f"int{bits}": range(-(1 << bits - 1), 1 << bits - 1) for bits in (8, 16, 32)},
    **{f"uint{bits}": range(1 << bits) for bits in (8, 16, 32, 64)},
}
_PLAIN: Mapping[JsonType, str] = {
    "string": "a string",
    "number": "a number",
    "boolean": "a boolean",
    "array": "a list",
    "object": "an object",
}
_INTEGER = re.compile(rb"-?[0-9]+")
_BASE64 = re.compile(r"[A-Za-z0-9+/]*={0,2}")
_LISTED = 10


def of_type(path: str, name: TypeName, *, nullable: bool = True, allow: Iterable[str] = ()) -> FieldCheck:
    """Return a check that a field has a type, by the rules of Go's JSON decoder: `"5"` and `5.5` are not integers.

    Args:
        path: The field path, such as `spec.replicas`. `[*]` selects every item of a list or value of a map.
        name: The type. It is `string`, `integer` (64 bits), `number`, `boolean`, `array` or `object`; a Go integer
            type such as `int32` or `uint16`; `base64` for a Go `[]byte`; or `enum`, which accepts only the strings
            in `allow`.
        nullable: Whether null is accepted, like an absent field.
        allow: Strings that are accepted in addition to the type.

    Raises:
        ValueError: The path is malformed, the type is unknown, or the type is `enum` and `allow` is empty.
        TypeError: `allow` is not a collection of strings.
    """
    words = as_words(allow)
    rule: ValueValidator
    json_type: JsonType
    if name in RANGES:
        limits = RANGES[name]
        expected = "an integer" if name == "integer" else f"an integer from {limits.start} to {limits.stop - 1}"
        rule, json_type = _rule_for(_integer_rule, name), "integer"
    elif name == "base64":
        rule, expected, json_type = _base64_rule, "a string in base64", "string"
    elif name == "enum":
        if not words:
            raise ValueError(
                f"the enum check of {path} requires the allowed values; pass allow=['A', 'B'], or on the command line"
                " add --allow A,B after the --check"
            )
        rule, json_type = _no_word_rule, "string"
        expected = f"one of {', '.join(map(json.dumps, words[:_LISTED]))}{', ...' * (len(words) > _LISTED)}"
        return FieldCheck(
            path, rule, expected, nullable, expected_types=(json_type,), allow=words, expected_is_plain=are_plain(words)
        )
    else:
        plain = next((one for one in _PLAIN if one == name), None)
        if plain is None:
            raise ValueError(f"{name!r} is not a known type; use one of {', '.join([*_PLAIN, *RANGES])}, base64, enum")
        rule, json_type = _rule_for(_plain_rule, _PLAIN[plain]), plain
        expected = "true or false" if plain == "boolean" else _PLAIN[plain]
    is_plain = json_type in {"integer", "number", "boolean"}  # then only the allowed words are valid strings
    return FieldCheck(path, rule, expected, nullable, expected_types=(json_type,), expected_is_plain=is_plain).allowing(
        words
    )


@cache
def _rule_for(rule: Callable[[str, bytes], str | None], type_name: str) -> ValueValidator:
    """Bind a rule to a type. Partials compare by identity, so the cache is what makes two such checks equal."""
    return partial(rule, type_name)


def _plain_rule(wanted: str, raw: bytes) -> str | None:
    found = formats.json_type(raw)
    return None if found == wanted else f"{found}, not {wanted}"


def _integer_rule(name: str, raw: bytes) -> str | None:
    if (found := formats.json_type(raw)) != "a number":
        return f"{found}, not an integer"
    if not _INTEGER.fullmatch(raw):
        return "not a whole number"
    fits = len(raw) <= 21 and int(raw) in RANGES[name]
    return None if fits else f"does not fit into {'int64' if name == 'integer' else name}"


def _base64_rule(raw: bytes) -> str | None:
    """Validate like Go's `base64.StdEncoding`, which requires padding and ignores line breaks."""
    text, wrong_type = formats.string_of(raw)
    text = text.replace("\n", "").replace("\r", "")
    return wrong_type or (None if len(text) % 4 == 0 and _BASE64.fullmatch(text) else "not base64")


def _no_word_rule(raw: bytes) -> str | None:
    return formats.string_of(raw)[1] or "not one of the allowed values"
