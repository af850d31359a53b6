"""Parses the field paths in decoding errors, and maps their Go, Java and Rust type names to kinds of check."""

import re
from collections.abc import Sequence
from typing import Any

from informer._codec.fields import Steps
from informer.checks._value_types import RANGES

_GO_TYPES: Sequence[tuple[str, str]] = (
    (r"\[\](?:uint8|byte)|bytes", "base64"),
    (r"\[.*|slice", "array"),
    (r"map(?:\[.*)?|struct", "object"),
    (r"string", "string"),
    (r"bool", "boolean"),
    (r"float(?:32|64)?|double", "number"),
    (r"int|int64|time\.Duration", "integer"),
    (r"uint", "uint64"),
    (r"enum", "enum"),
    (r"intstr\.IntOrString", "int-or-string"),
)
_JAVA_TYPES: Sequence[tuple[str, str]] = (
    (r"java\.util\.\w*(?:List|Set|Collection)\b.*|\[L.*|.*\[\]", "array"),
    (r"java\.util\.\w*Map\b.*", "object"),
    (r"java\.lang\.String", "string"),
    (r"boolean|java\.lang\.Boolean", "boolean"),
    (r"int|java\.lang\.Integer", "int32"),
    (r"long|java\.lang\.Long", "integer"),
    (r"double|float|java\.lang\.(?:Double|Float)", "number"),
)
_RUST_TYPES: Sequence[tuple[str, str]] = (
    (r"a (?:borrowed )?string\b.*", "string"),
    (r"a boolean\b.*", "boolean"),
    (r"a sequence\b.*", "array"),
    (r"(?:a map|struct|internally tagged)\b.*", "object"),
    (r"(?:i64|isize)\b.*", "integer"),
    (r"usize\b.*", "uint64"),
    (r"f(?:32|64)\b.*", "number"),
    (r"IntOrString\b.*", "int-or-string"),
    *((rf"{name[0]}{name.partition('int')[2]}\b.*", name) for name in RANGES if name != "integer"),
)


def _fault(table: Sequence[tuple[str, str]], name: str) -> str:
    return next((fault for pattern, fault in table if re.fullmatch(pattern, name)), "")


def go_type(name: str) -> str:
    """Return the kind of check for a Go or protobuf type, or "" for a type that the controller defines."""
    name = name.lstrip("*").rstrip(".")
    # Drop the bracket that closes an aggregated list of errors.
    name = name[: name.index("]")] if name.count("]") > name.count("[") else name
    return name if name in RANGES else _fault(_GO_TYPES, name)


def java_type(name: str) -> str:
    """Return the kind of check for a Java type, or "" for a type that the controller defines."""
    return _fault(_JAVA_TYPES, name)


def rust_type(name: str) -> str:
    """Return the kind of check for serde's description of the expected type, or "" if it is not recognized."""
    return _fault(_RUST_TYPES, name)


def dotted(text: str) -> Steps:
    """Return the field names of a path such as `spec.ports[0].name`, without list indexes."""
    return tuple(name for name in re.sub(r"\[[0-9]*\]", "", text).split(".") if name and not name.isdigit())


def go_fields(text: str, *, cut: bool = False) -> dict[str, Any]:
    """Split Go's `PoolSpec.items.spec.size` into the innermost struct and the field path, without a leading `items`."""
    struct, _, rest = text.partition(".")
    trail = dotted(rest)
    from_list = trail[:1] == ("items",) and (len(trail) > 1 or cut)
    return {"trail": trail[from_list:], "struct": struct}
