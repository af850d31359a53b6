"""The names in an error: of the kind, of the fields on the way, and of the type that was wanted."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from attrs import evolve

from informer.checks.value_types import RANGES
from informer.cli.diagnosis.clues import Clues
from informer.codec.fields import Steps

_TOP = {"spec", "status", "metadata"}
_VERSION = r"v[0-9]{1,3}(?:(?:alpha|beta)[0-9]{1,3})?"
_KINDS = [
    re.compile(pattern)
    for pattern in (
        rf"(?<![a-z0-9.-])(?P<group>[a-z0-9.-]{{0,253}}+)/(?P<version>{_VERSION}),\s?(?:Kind|Resource)=(?P<kind>\w{{1,63}})",
        rf"(?:list|watch|watch\s?of|type\W{{1,3}})\s?\*(?:(?P<version>{_VERSION})|\w{{1,63}})\.(?P<kind>[A-Z]\w{{0,62}})(?![\w\n])",
        rf"\b(?P<version>{_VERSION})\.(?P<kind>[A-Z]\w{{0,62}}?)(?:List)?(?:\.|: )(?:Items|Spec|Status|\w{{4,6}}Meta):",
        rf'\b(?P<kind>[A-Z]\w{{0,62}}) in version "(?P<version>{_VERSION})" cannot be handled',
        rf"object\.ref=(?P<kind>[A-Z]\w{{0,62}})\.(?P<version>{_VERSION})\.",
        r'controller\.name="(?P<kind>[a-z0-9]{1,63})\.',
    )
]
_NO_KINDS = {"Unstructured", "PartialObjectMetadata"}
_CONTROLLER = re.compile(r"(?:controllerKind|reconciler kind)\W{1,4}(\w{1,63})")
_CHAIN = re.compile(r"reference\s*chain:?")
_LINK = re.compile(
    r'\s*(?:[\w$]{1,100}\.){0,30}([\w$]{1,100})(?:\[\])?\[(?:"([^"\n]{0,300})"|([0-9]{1,9}))\]\s*(->|\))?'
)
_SERDE_PATH = re.compile(r"\b(?:items\[[0-9]+\]\.)?((?:spec|status)(?:\.[\w/-]+|\[[0-9]+\])*): $")
# `v1.Pool.Spec: v1.PoolSpec.Size:`, or before 2018 `v1.Pool: Spec: v1.PoolSpec: Size:`.
_JSONITER_START = re.compile(r"\b\w{1,63}\.[A-Z]\w{0,99}(?:\.[A-Z]\w{0,99}:|:\s(?:Items|Spec|Status):)")
_GO_FIELD = r"(?!Read[A-Z])[A-Z]\w{0,99}"
# In each struct jsoniter first lists the fields that it has tried after the error, and then the right one.
_JSONITER_NAME = re.compile(rf"(?:\.[A-Z]\w{{0,99}}\.|:\s{{1,9}})({_GO_FIELD})(?=:)(?!:\s{{1,9}}{_GO_FIELD}:)")
_JSONITER_NEAR = re.compile(r"#10 byte of \.\.\.\|([^\n]{10})([^\n]{1,10}?)\|\.\.\.")
_REACH = 2000  # characters before the error in which its trail can stand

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
    return {"trail": trail[from_list:], "owner": struct}


def with_place(clues: Clues, text: str, start: int) -> Clues:
    """The clues of an error that begins at `start`, with the kind and the trail that the text around it names."""
    before = text[max(0, start - _REACH) : start]
    if chain := _CHAIN.search(text, start):
        clues = _with_chain(clues, text[chain.end() : chain.end() + 10 * _REACH])
    elif not clues.trail and (first := _JSONITER_START.search(before)):
        fields = tuple(_JSONITER_NAME.findall(before, first.start()))
        near = _JSONITER_NEAR.search(text, start)
        clues = evolve(clues, trail=fields[-1:], guess=fields, near=near and (near[1], near[2]))
    elif path := _SERDE_PATH.search(before[-300:]):
        clues = evolve(clues, trail=(*dotted(path[1]), *clues.trail))
    for pattern in () if clues.kind else _KINDS:
        if (named := pattern.search(text)) and named["kind"] not in _NO_KINDS:
            parts = named.groupdict("")
            return evolve(clues, kind=parts["kind"], version=parts.get("version", ""), group=parts.get("group", ""))
    controller = _CONTROLLER.search(text)
    return evolve(clues, owner=controller[1]) if controller and not clues.owner else clues


def _with_chain(clues: Clues, text: str) -> Clues:
    """Jackson's `Kafka["spec"]->KafkaSpec["brokers"]->java.util.ArrayList[0]`, which may begin with a list or an event."""
    links: list[re.Match[str]] = []
    while link := _LINK.match(text, links[-1].end() if links else 0):
        links.append(link)
    complete = bool(links) and links[-1][4] == ")"
    while links and (links[0][2] in {"items", "object"} or links[0][2] is None):
        del links[0]
    trail = tuple(link[2] for link in links)
    if clues.fault in {"required", "absent"} and trail[-1:] != clues.trail:
        trail += clues.trail
    kind = links[0][1] if links and trail[0] in _TOP else ""
    return evolve(clues, trail=trail if complete else tuple(filter(None, trail)), complete=complete, kind=kind)
