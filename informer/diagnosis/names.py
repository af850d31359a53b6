"""The names in an error's own words: of the fields on the way, and of the type that was wanted."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from informer.checks.value_types import RANGES
from informer.codec.fields import Steps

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
    """The kind of check for a type of Go or protobuf; empty for one of the program's own."""
    name = name.lstrip("*").rstrip(".")
    name = name[: name.index("]")] if name.count("]") > name.count("[") else name  # the end of a list of errors
    return name if name in RANGES else _fault(_GO_TYPES, name)


def java_type(name: str) -> str:
    """As `go_type`, for Java."""
    return _fault(_JAVA_TYPES, name)


def rust_type(name: str) -> str:
    """As `go_type`, for what serde says it has expected."""
    return _fault(_RUST_TYPES, name)


def dotted(text: str) -> Steps:
    """The names in `spec.ports[0].name`."""
    return tuple(name for name in re.sub(r"\[[0-9]*\]", "", text).split(".") if name and not name.isdigit())


def go_fields(text: str, *, cut: bool = False) -> dict[str, Any]:
    """The clues in `PoolSpec.items.spec.size`: the innermost struct, and the trail from the list or the object."""
    struct, _, rest = text.partition(".")
    trail = dotted(rest)
    from_list = trail[:1] == ("items",) and (len(trail) > 1 or cut)
    return {"trail": trail[from_list:], "struct": struct}
