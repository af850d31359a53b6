"""Translates a check into a CEL expression, with which the API server can reject an invalid object on write.

For a duration or timestamp, the expression first matches a regular expression. It then calls CEL's parser, which is
Go's, for the remaining cases such as a duration of 300 years or February 30. The parser alone would not do, because
it raises an error for invalid input. Validation ratcheting lets an already invalid object be updated if a rule is
false, but not if the rule raises an error (observed on Kubernetes 1.36).
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from informer._core.structural_schema import INT_OR_STRING
from informer.checks._value_types import RANGES

_DURATION = r"r'^[-+]?(0|(([0-9]+([.][0-9]*)?|[.][0-9]+)([nu\x{b5}\x{3bc}m]?s|m|h))+)$'"
_TIMESTAMP = r"r'^[0-9]{4}(-[0-9]{2}){2}T[0-9]{2}(:[0-9]{2}){2}([.][0-9]{1,9})?(Z|[-+][0-9]{2}:[0-9]{2})$'"
_LETTER = r"[A-Za-z0-9+/][\r\n]*"
_BASE64 = rf"r'^[\r\n]*(({_LETTER}){{4}})*(({_LETTER}){{2}}(=[\r\n]*){{2}}|({_LETTER}){{3}}=[\r\n]*)?$'"
# The checks that only test a JSON type, and the CEL types that each accepts.
_TYPES = {"string": ["string"], "number": ["int", "double"], "boolean": ["bool"], "array": ["list"], "object": ["map"]}
# Each function that a rule may call, and the first minor version of Kubernetes that offers it to the rules of a CRD.
_FIRST_MINOR_VERSION = 25
FUNCTIONS = {
    **dict.fromkeys(("all", "duration", "dyn", "has", "matches", "timestamp", "type"), _FIRST_MINOR_VERSION),
    "isQuantity": 29,
}
# A CRD's validation rules receive fields with these formats as parsed values instead of strings.
_NO_STRINGS = {"byte", "date", "date-time", "duration"}
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_ESCAPES = {".": "__dot__", "-": "__dash__", "/": "__slash__"}
_KEYWORD = re.compile(
    "true|false|null|in|as|break|const|continue|else|for|function|if|import|let|loop|package|namespace|return|var|void|while"
)


class NoRuleError(ValueError):
    """A check cannot be expressed in CEL. The message says why."""


def expression(
    base: str,
    schema: Mapping[str, Any] | None,
    steps: Sequence[str | None],
    kind: str,
    *,
    typed: bool = False,
    allow: Sequence[str] = (),
) -> str:
    """Return a CEL condition that is true if every value at a field path passes a check.

    Absent and null values pass, except that the kind `required` rejects both and the kind `absent` rejects null.

    Args:
        base: The CEL expression for the value at which the path starts.
        schema: The schema of that value, or None if it is undeclared.
        steps: The field path. None stands for every item of a list or value of a map.
        kind: The name of the check, a key of `KINDS`.
        typed: True for a rule in a CRD, which can only refer to declared fields. False for an admission policy.
        allow: Strings that are accepted as well.

    Raises:
        NoRuleError: CEL cannot refer to the field, or the schema declares a type that contradicts the check.
    """
    if not steps:
        if typed and (schema or {}).get("format") in _NO_STRINGS:
            raise NoRuleError("its format hides the text from the rules of a CRD, so only the policy can have a rule")
        return _leaf(base, schema, kind, allow)
    step, rest = steps[0], steps[1:]

    def below(value: str, inner: Mapping[str, Any] | None) -> str:
        return _unless_null(value, inner, expression(value, inner, rest, kind, typed=typed, allow=allow))

    if step is None:
        taken = re.findall(r"i[0-9]+", base)
        variable = next(name for number in count(len(taken)) if (name := f"i{number}") not in taken)
        inner, shapes = _each(schema, typed=typed)
        items = {"list": variable, "map": f"{base}[{variable}]"}
        each = [f"{base}.all({variable}, {below(items[shape], inner)})" for shape in shapes]
        return each[0] if len(each) == 1 else f"(type({base}) == list ? {each[0]} : {each[1]})"
    inner, guard, member = _member(base, schema, step, typed=typed)
    if typed and inner is None:
        raise NoRuleError(f"the schema does not declare {step}, so only the policy can have a rule for it")
    if kind == "absent" and not rest:
        return guard
    if kind == "required" and not rest:
        return f"(!({guard}) && dyn({member}) != null)" if inner is None or inner.get("nullable") else f"!({guard})"
    return f"({guard} || {below(member, inner)})"


def needed_version(rules: Iterable[str]) -> str:
    """Return the oldest Kubernetes version that accepts all of these rules in a CRD."""
    minors = [minor for rule in rules for function, minor in FUNCTIONS.items() if f"{function}(" in rule]
    return f"1.{max(minors, default=_FIRST_MINOR_VERSION)}"


def descend(
    schema: Mapping[str, Any], steps: Sequence[str | None]
) -> tuple[Sequence[str], Mapping[str, Any], Sequence[str | None]]:
    """Follow a field path down to the deepest node of the schema to which a rule can be attached.

    Returns:
        The keys that lead to that node in the schema document, the node, and the rest of the field path.
    """
    way: list[str] = []
    rest = list(steps)
    while rest:
        step = rest[0]
        if step is not None and step in (schema.get("properties") or {}):
            way += ["properties", step]
        elif step is None and isinstance(schema.get("items"), Mapping):
            way.append("items")
        elif step is None and isinstance(schema.get("additionalProperties"), Mapping):
            way.append("additionalProperties")
        else:
            break
        schema = _below(schema, step)
        del rest[0]
    return way, schema, rest


def _below(schema: Mapping[str, Any], step: str | None) -> Mapping[str, Any]:
    found = schema["properties"][step] if step is not None else schema.get("items") or schema["additionalProperties"]
    return found if isinstance(found, Mapping) else {}


def _each(schema: Mapping[str, Any] | None, *, typed: bool) -> tuple[Mapping[str, Any] | None, Sequence[str]]:
    """Return the schema of the values that `[*]` selects, and their container: `list`, `map`, or both if undeclared."""
    if schema is not None and isinstance(schema.get("items"), Mapping):
        return schema["items"], ["list"]
    if schema is not None and isinstance(schema.get("additionalProperties"), Mapping):
        return schema["additionalProperties"], ["map"]
    if not typed and (schema is None or schema.get("x-kubernetes-preserve-unknown-fields")):
        return None, ["list", "map"]
    raise NoRuleError("the schema does not say whether [*] stands for a list or a map there")


def _member(
    base: str, schema: Mapping[str, Any] | None, name: str, *, typed: bool
) -> tuple[Mapping[str, Any] | None, str, str]:
    properties = (schema or {}).get("properties") or {}
    if name not in properties and isinstance((schema or {}).get("additionalProperties"), Mapping):
        present, value = _by_key(base, name)
        return (schema or {})["additionalProperties"], f"!({present})", value
    if (schema or {}).get("type") == "array":
        raise NoRuleError(f"the schema has a list before {name}: write [*].{name} for its items")
    declared = properties.get(name)
    if declared is None and schema is not None and not schema.get("x-kubernetes-preserve-unknown-fields"):
        raise NoRuleError(f"the schema has no field {name}: the server drops it")
    if typed:
        return declared, f"!has({base}.{escape(name)})", f"{base}.{escape(name)}"
    present, value = untyped_member(base, name)
    return declared, f"!{present}" if present.startswith("has(") else f"!({present})", value


def untyped_member(base: str, name: str) -> tuple[str, str]:
    """Return the CEL expressions that test for a field and that read it in a ValidatingAdmissionPolicy.

    A policy sees objects as plain maps, so escaped names do not work: `has(object.spec.a__dash__b)` is never true
    (kubernetes#118230).

    Raises:
        NoRuleError: The name cannot be written in CEL.
    """
    if _IDENTIFIER.fullmatch(name) and not _KEYWORD.fullmatch(name):
        return f"has({base}.{name})", f"{base}.{name}"
    return _by_key(base, name)


def _by_key(base: str, name: str) -> tuple[str, str]:
    key = _string(name)
    return f"{key} in {base}", f"{base}[{key}]"


def escape(name: str) -> str:
    """Escape a field name for a CRD's rule, as described under "Validation rules" in the Kubernetes documentation.

    Raises:
        NoRuleError: The name cannot be written in CEL.
    """
    if _KEYWORD.fullmatch(name):
        return f"__{name}__"
    escaped = "".join(_ESCAPES.get(character, character) for character in name.replace("__", "__underscores__"))
    if not _IDENTIFIER.fullmatch(escaped):
        raise NoRuleError(f"CEL cannot name the field {name!r}")
    return escaped


def _string(text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace("'", "\\'")
    if not escaped.isascii() or not escaped.isprintable():
        raise NoRuleError(f"CEL cannot name the key {text!r}")
    return f"'{escaped}'"


def _unless_null(value: str, schema: Mapping[str, Any] | None, condition: str) -> str:
    """Extend a condition to accept null. A non-nullable field needs no test, because its null is pruned first."""
    nullable = schema is None or schema.get("nullable")
    return f"(dyn({value}) == null || {condition})" if nullable else condition


def _leaf(value: str, schema: Mapping[str, Any] | None, kind: str, allow: Sequence[str]) -> str:
    """Return the condition for the value itself. It branches on the runtime type unless the schema declares one type."""
    text, number, other = _conditions(value, kind)
    if allow and text != "true":
        words = f"{value} in [{', '.join(map(_string, allow))}]"
        text = words if text == "false" else f"({words} || {text})"
    declared = INT_OR_STRING if schema and schema.get(INT_OR_STRING) else str((schema or {}).get("type") or "")
    match declared:
        case _ if kind == "required" or (declared == kind and kind in _TYPES):
            return "true"
        case "string" if text != "false":
            return text
        case "integer" if number != "false":
            return number
        case "number" if kind == "quantity":
            return "true"
        case "" | "x-kubernetes-int-or-string":
            return f"(type({value}) == string ? ({text}) : ({number if declared else other}))"
    raise NoRuleError(f"the schema says {declared}, which no {kind} is")


def _conditions(value: str, kind: str) -> tuple[str, str, str]:
    """Return three conditions for a kind of check: for a string, for an integer, and for any value but a string."""
    match kind:
        case "duration":
            return f"{value}.matches({_DURATION}) && duration({value}) == duration({value})", "false", "false"
        case "timestamp":
            return f"{value}.matches({_TIMESTAMP}) && timestamp({value}) == timestamp({value})", "false", "false"
        case "quantity":
            return f"isQuantity({value})", "true", f"(type({value}) == int || type({value}) == double)"
        case "base64":
            return f"{value}.matches({_BASE64})", "false", "false"
        case "enum" | "required":
            return "false", "false", "false"
        case _ if kind in _TYPES:
            other = " || ".join(f"type({value}) == {name}" for name in _TYPES[kind])
            return str(kind == "string").lower(), str(kind == "number").lower(), other
        case _ if limits := RANGES.get("int32" if kind == "int-or-string" else kind):
            top = min(limits.stop, 1 << 63) - 1  # Integers in CEL and in the API server are signed 64-bit.
            number = "true" if kind == "integer" else f"{value} >= {limits.start} && {value} <= {top}"
            return str(kind == "int-or-string").lower(), number, f"type({value}) == int && {number}"
    raise NoRuleError(f"no rule is known for {kind}")
