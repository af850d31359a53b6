"""A check as a CEL expression: what the API server itself can refuse when an object is written.

The regular expressions decide nearly everything, and CEL's own parsers, which are Go's, the rest (a duration of 300 years, the
30th of February). The parsers alone would not do: what they cannot read is an error, and a rule that ends in an error also
refuses edits of an object that was bad before, which a rule that is false does not (seen on Kubernetes 1.36).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from informer.checks.crd_schema import INT_OR_STRING
from informer.checks.value_types import RANGES

_DURATION = r"r'^[-+]?(0|(([0-9]+([.][0-9]*)?|[.][0-9]+)([nu\x{b5}\x{3bc}m]?s|m|h))+)$'"
_TIMESTAMP = r"r'^[0-9]{4}(-[0-9]{2}){2}T[0-9]{2}(:[0-9]{2}){2}([.][0-9]{1,9})?(Z|[-+][0-9]{2}:[0-9]{2})$'"
_LETTER = r"[A-Za-z0-9+/][\r\n]*"
_BASE64 = rf"r'^[\r\n]*(({_LETTER}){{4}})*(({_LETTER}){{2}}(=[\r\n]*){{2}}|({_LETTER}){{3}}=[\r\n]*)?$'"
# The type in a schema that is all a check asks for, and CEL's names of it.
_TYPES = {"string": ["string"], "number": ["int", "double"], "boolean": ["bool"], "array": ["list"], "object": ["map"]}
_NO_STRINGS = {"byte", "date", "date-time", "duration"}  # formats whose values a CRD's rules get as other types
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_ESCAPES = {".": "__dot__", "-": "__dash__", "/": "__slash__"}
_KEYWORD = re.compile(
    "true|false|null|in|as|break|const|continue|else|for|function|if|import|let|loop|package|namespace|return|var|void|while"
)


class NoRuleError(ValueError):
    """No expression can be written for a check; the message says why."""


def expression(
    base: str,
    schema: Mapping[str, Any] | None,
    steps: Sequence[str | None],
    kind: str,
    *,
    typed: bool = False,
    allow: Sequence[str] = (),
) -> str:
    """The condition that holds when everything at a path is good, absent or null.

    Args:
        base: CEL for the value that the steps start from.
        schema: of that value; None when it is not declared.
        steps: the way to the field; None is every item of a list, or every value of a map.
        kind: of the check, one of `checks.KINDS`.
        typed: only declared fields can be named, as inside a CRD; a policy sees all.
        allow: strings that are good as well.

    Raises:
        NoRuleError: CEL cannot get there, or the schema says that the field is something else.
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
    """The oldest Kubernetes that takes all of these rules in a CRD."""
    return "1.29" if any("isQuantity(" in rule for rule in rules) else "1.25"


def descend(
    schema: Mapping[str, Any], steps: Sequence[str | None]
) -> tuple[Sequence[str], Mapping[str, Any], Sequence[str | None]]:
    """Follow a path down the schema as far as a rule can stand there.

    Returns:
        the way through the schema document, the schema at its end, and the steps that are left for the rule itself.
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
    """The schema of what `[*]` stands for, and whether that is in a list or a map; both where the schema does not say."""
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
    """How a policy asks for a field, and how it names it. It sees objects as plain maps, and so knows no escaped names
    (kubernetes#118230): `has(object.spec.a__dash__b)` would never be true.

    Raises:
        NoRuleError: it cannot be written.
    """
    if _IDENTIFIER.fullmatch(name) and not _KEYWORD.fullmatch(name):
        return f"has({base}.{name})", f"{base}.{name}"
    return _by_key(base, name)


def _by_key(base: str, name: str) -> tuple[str, str]:
    key = _string(name)
    return f"{key} in {base}", f"{base}[{key}]"


def escape(name: str) -> str:
    """The name of a field as CEL writes it (Kubernetes documentation, "Validation rules", on escaping).

    Raises:
        NoRuleError: it cannot be written.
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
    """The condition, where null is good. A null that the schema does not allow is dropped before any rule is asked."""
    nullable = schema is None or schema.get("nullable")
    return f"(dyn({value}) == null || {condition})" if nullable else condition


def _leaf(value: str, schema: Mapping[str, Any] | None, kind: str, allow: Sequence[str]) -> str:
    """The condition for the field itself: as text, as a number, or as either where the schema leaves that open."""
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
    """The conditions of a kind of check for a string, for an integer, and for anything that is no string."""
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
            top = min(limits.stop, 1 << 63) - 1  # CEL's int has 64 bits, and so has the server's
            number = "true" if kind == "integer" else f"{value} >= {limits.start} && {value} <= {top}"
            return str(kind == "int-or-string").lower(), number, f"type({value}) == int && {number}"
    raise NoRuleError(f"no rule is known for {kind}")
