"""Recognizes the errors of Go's decoders, Jackson and serde. `ROWS` has one entry for each type of error.

Log text is only matched against patterns and never becomes part of one. Every repetition in a pattern is bounded, so
even a malicious line takes linear time.
"""

import json
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, pairwise
from typing import Any, NamedTuple

from attrs import evolve

from informer._cli.diagnosis import context, names
from informer._cli.diagnosis.clues import Clues
from informer.checks._value_types import RANGES

_LAYERS = 4  # Levels of quoting to try. klog inside JSON inside a container runtime's JSON has three.
_ESCAPE = re.compile(
    r"(?P<json>(?:\\u[0-9a-fA-F]{4})+)|(?P<octets>(?:\\x[0-9a-f]{2})+)"
    r"""|\\(?:U|u\{)(?P<code>(?<=U)[0-9a-fA-F]{8}|(?<=\{)[0-9a-fA-F]{1,6}\})|\\(?P<letter>[nrt"'/\\])"""
)
_END = re.compile(r'[",)\]\\]| ?\(|\s*$')  # What may follow an error whose last word is unquoted.

# A quoted value, whose end may be truncated. Before 1.15, Go printed some values without quotes.
_QUOTED = r'"(?P<value>(?:[^"\\\n]|\\.){0,500})(?P<end>")?'
_VALUE = rf'(?:{_QUOTED}|(?P<bare>[^\s"\\,)\[\]]{{1,100}}))?'
_NAME = r"(?P<name>[^\"'`\\\n]{1,300})"
_JAVA = r"(?:instance of|value of type) `?(?P<java>[\w.$\[;]{1,300}?(?:<[^`\n]{0,500}>)?(?:\[\])?)`? "


class Row(NamedTuple):
    """One type of decoding error.

    Attributes:
        keyword: A substring of every such error, used as a fast prefilter.
        pattern: A regular expression whose named groups `_clues` interprets. A space matches any whitespace or none,
            because the line may have been wrapped there.
        given: The clues that follow from the type of error alone.
    """

    keyword: str
    pattern: str
    given: Clues = Clues()


_DURATION, _TIMESTAMP, _ENUM = (Clues(fault, "string") for fault in ("duration", "timestamp", "enum"))
_TEXT = Clues(found="string")

_GO: Sequence[Row] = (
    # Go: types that parse a string.
    Row("time: unknown unit", rf'time: unknown unit "?(?P<piece>[^\s"\\]{{1,50}})?"?(?: in duration {_VALUE})?', _DURATION),
    Row("time: missing unit", rf"time: missing unit(?: in duration {_VALUE})?", _DURATION),
    Row("time: invalid duration", rf"time: invalid duration {_VALUE}", _DURATION),
    Row("parsing time", r'parsing time "(?:\\?")(?P<bare>[^"\\\n]{0,100})\\?""', _TIMESTAMP),
    Row("parsing time", rf'parsing time (?:{_QUOTED}(?= (?:as|:))|")', _TIMESTAMP),
    Row("quantities must match", "quantities must match", Clues("quantity")),
    Row("of quantity", "unable to parse numeric part of quantity", Clues("quantity", "string")),
    Row("parse quantity", r"unable to parse quantity\\?'s suffix", Clues("quantity", "string")),
    Row("illegal base64", "illegal base64 data", Clues("base64", "string")),
    Row("duration string", rf"not a valid duration string: {_QUOTED}", _TEXT),
    # Go: encoding/json, and the converter of unstructured objects.
    Row(
        "cannot unmarshal",
        r"cannot unmarshal (?:JSON )?(?P<found>string|number|bool|array|object)(?:ean)?(?: (?P<number>-?[0-9][0-9.eE+-]{0,400}))?"
        r"(?: into Go (?:struct field (?P<fields>[\w.$/\[\]*-]{1,2000}?)|value) of type (?P<go>[\w.*\[\]]{1,300})"
        r"| into Go struct field (?P<cut>[\w.$/\[\]*-]{1,2000})\.)?",
    ),
    Row("unknown field", rf'(?:json:|strict decoding error:) unknown field "{_NAME}"', Clues("absent")),
    Row("cannot restore", r"cannot restore (?P<go>slice|map|struct) from:? (?P<found>\w{1,20})"),
    Row("cannot convert", r"cannot convert (?P<found>int64|float64|string|bool) to (?P<go>[\w.]{1,100})"),
    Row("unrecognized type", r"unrecognized type: (?P<go>string|bool|u?int[0-9]{0,2}|float[0-9]{2})\b"),
    # Go: jsoniter.
    Row("ReadString", r'ReadString: expects \\?" or n(?:, but found (?P<opening>\S))?', Clues("string")),
    Row("ReadBool", r"ReadBool: expect t or f(?:, but found (?P<opening>\S))?", Clues("boolean")),
    Row("expect { or n", r"expect \{ or n(?:, but found (?P<opening>\S))?", Clues("object")),
    Row("expect [ or n", r"expect \[ or n(?:, but found (?P<opening>\S))?", Clues("array")),
    Row(": overflow", r"(?:readU|ReadI|ReadUi)i?nt(?P<bits>8|16|32|64): overflow", Clues(found="number")),
    Row("unexpected character", r"readUint(?P<bits>32|64): unexpected character(?:[^|]{0,50}#10 byte of \.\.\.\|[^\\]{9}(?P<stop>[^\\]))?"),
    Row("float as int", "can not decode float as int", Clues("integer", "number")),
    Row("invalid number", "readNumberAsString: invalid number", Clues("number")),
    # Go: protobuf's JSON.
    Row("google.protobuf.", rf"invalid google\.protobuf\.Duration value {_QUOTED}", _DURATION),
    Row("google.protobuf.", rf"invalid google\.protobuf\.Timestamp value {_QUOTED}", _TIMESTAMP),
    Row("for enum", r'unknown value "(?:\\?")?(?P<bare>[^"\\\n]{0,200})(?:\\?")?" for enum (?P<wanted>[\w.]{0,200})', _ENUM),
    Row("invalid value for", r"invalid value for (?P<go>\w{1,10}) (?:type|field (?P<name>\w{1,200})): " + rf"(?:{_QUOTED}|(?P<literal>[\w.+-]{{1,100}}|[\[{{]))"),
    Row("unknown field", rf'\(line [0-9:]{{1,20}}\): unknown field "{_NAME}"', Clues("absent")),
    Row("unknown field", rf'unknown field "{_NAME}" in (?P<struct>\w{{1,50}}\.[\w.]{{1,200}})', Clues("absent")),
    Row("unexpected token", rf"\(line [0-9:]{{1,20}}\): unexpected token (?:{_QUOTED}|(?P<literal>[\w.+-]{{1,100}}|[\[{{]))"),
)  # fmt: skip
_JACKSON: Sequence[Row] = (
    Row("deserialize", rf"deserialize {_JAVA}from String {_QUOTED}: (?:value )?not one of [^\[\n]{{0,100}}(?:\[(?P<words>[^\]]{{1,2000}})\])?", _ENUM),
    Row("deserialize", rf"deserialize {_JAVA}from String {_QUOTED}", _TEXT),
    Row("deserialize", rf"deserialize {_JAVA}(?:out of|from [\w -]{{1,30}}\(token `JsonToken\.) (?P<found>START_[A-Z]{{5,6}}|VALUE_[A-Z_]{{4,12}})"),
    Row("to deserialize from", r"to deserialize from (?P<found>String|Number|boolean) value \('?(?P<bare>[^\n]{0,500}?)'?\)", Clues("object")),
    Row("out of range of", r"Numeric value \((?P<number>-?[0-9]{1,400})\) out of range of (?P<java>int|long)", Clues(found="number")),
    Row("Unrecognized field", rf'Unrecognized field "{_NAME}"(?: \(class (?P<struct>[\w.$]{{1,300}})\))?', Clues("absent")),
    Row("creator property", rf"Missing required creator property '{_NAME}'", Clues("required")),
    Row("for JSON property", r"value failed for JSON property (?P<name>[\w$./-]{1,300}?) due to missing", Clues("required", "null")),
    Row("missing type id property", rf"missing type id property '{_NAME}'", Clues("required", "null")),
    Row("resolve type id", r"resolve type id '(?P<bare>[^'\n]{0,200})'(?:[^=\n]{0,400}known type ids = \[(?P<words>[^\]]{1,2000})\])?", Clues("enum", "string")),
    Row("No enum constant", r"No enum constant (?P<wanted>[\w.$]{1,300})\.(?P<bare>[\w-]{1,200})(?=\s+\S|[\\\"])", _ENUM),
    Row("reference chain", "through reference chain"),
)  # fmt: skip
_SERDE: Sequence[Row] = (
    Row("missing field", rf"missing field `{_NAME}`", Clues("required")),
    Row("unknown field", rf"unknown field `{_NAME}`", Clues("absent")),
    Row("unknown variant", r"unknown variant `(?P<bare>[^`\n]{0,200})`(?:, expected (?:one of )?(?P<words>`[^`]{1,100}`(?:(?:,| or) `[^`]{1,100}`){0,100})(?= at |[\"')\]]))?", _ENUM),
    Row(
        "invalid",
        rf"invalid (?:type|value): (?P<found>string|integer|floating point|boolean|map|sequence|null|unit value)"
        rf"(?: {_QUOTED}| `(?P<literal>[^`\n]{{1,400}})`)?(?:, expected (?P<rust>[\w -]{{1,100}}))?",
    ),
)  # fmt: skip

ROWS = (*_GO, *_JACKSON, *_SERDE)

PATTERNS = [(row, re.compile(re.sub(r"(?<!\\w) (?!-\])", r"\\s{0,40}", row.pattern))) for row in ROWS]
# These two keywords also occur inside other errors, so the log reader looks for longer forms of them.
_NARROWER = {"invalid": ("invalidtype:", "invalidvalue:"), "deserialize": ("deserializeinstance", "deserializevalue")}


def _keywords(rows: Sequence[Row]) -> frozenset[str]:
    return frozenset(word for row in rows for word in _NARROWER.get(row.keyword, [row.keyword.replace(" ", "")]))


KEYWORDS, JACKSON_KEYWORDS = _keywords(ROWS), _keywords(_JACKSON)
"""The keywords with whitespace removed. Text that contains none of them cannot match any of the rows."""

_FOUND: Mapping[str, str] = {
    **dict.fromkeys(("string", "String", "VALUE_STRING", '"'), "string"),
    **dict.fromkeys(("number", "Number", "integer", "floatingpoint", "int64", "float64", *"-0123456789"), "number"),
    **dict.fromkeys(("VALUE_NUMBER_INT", "VALUE_NUMBER_FLOAT"), "number"),
    **dict.fromkeys(("bool", "boolean", "VALUE_TRUE", "VALUE_FALSE", "t", "f"), "boolean"),
    **dict.fromkeys(("array", "slice", "sequence", "START_ARRAY", "["), "array"),
    **dict.fromkeys(("object", "map", "START_OBJECT", "{"), "object"),
    **dict.fromkeys(("null", "unitvalue", "VALUE_NULL"), "null"),
}


def read(record: str) -> Clues | None:
    """Return the clues in one log record, however it is quoted or wrapped, or None if it has no known error."""
    lines = [line for line in re.split(r"\r*\n", record) if line.strip()]
    readings = [[*_layers(text, joined=len(lines) > 1)] for text in _unwrapped(lines)]
    best = [max(layers, key=_knowledge) for layers in readings if layers]
    best = [clues for clues in best if not any(_runs_on(clues, other, lines) for other in best)]
    if not best:
        return None
    # The kind may only be recognizable at another level of quoting than the value, or in the error's line on its own.
    alone = (_layers(line, joined=False) for line in lines if len(lines) > 1)
    clues = max(best, key=_knowledge)
    words: set[str] = set()
    for other in chain.from_iterable(chain(readings, alone)):
        if other.kind or other.controller:
            named = evolve(clues, kind=other.kind, version=other.version, group=other.group)
            return evolve(named, controller=other.controller, mentions=())
        words.update(*other.mentions)
    return evolve(clues, mentions=(frozenset(words),) if words else ())


def _unwrapped(lines: Sequence[str]) -> Iterable[str]:
    """Return the possible ways to join wrapped lines, the most likely first.

    A terminal breaks a full line at any character, whereas an editor breaks it at a space.
    """
    width = max(map(len, lines), default=0)
    bare = [line.strip() for line in lines]
    by_width = [line if len(last) == width else f" {line.lstrip()}" for last, line in pairwise(lines)]
    return dict.fromkeys(["".join([*lines[:1], *by_width]).strip(), " ".join(bare), "".join(bare)])


def _runs_on(clues: Clues, shorter: Clues, lines: Sequence[str]) -> bool:
    """Return whether joining lines has glued the start of an unrelated line to the last word of the error."""
    if _knowledge(clues) > _knowledge(shorter):
        return False
    for word, start in ((clues.value, shorter.value), (clues.wanted, shorter.wanted)):
        if word and start and word != start and word.startswith(start) and not shorter.partial:
            rest = word.removeprefix(start)
            return any(line.startswith(rest) and not _END.match(line, len(rest)) for line in lines)
    return False


def _layers(text: str, *, joined: bool) -> Iterator[Clues]:
    """Yield the clues found in the text as it is, and again after removing each level of escaping."""
    for _ in range(_LAYERS):
        if clues := _first_error(text, joined=joined):
            yield clues
        if (clues and clues.partial) or text == (text := _unescaped(text)):
            return


def _knowledge(clues: Clues) -> tuple[int, ...]:
    told = (clues.fault, clues.found, clues.words, clues.near, clues.struct)
    return (clues.exact_value, clues.complete, 0 if clues.complete else len(clues.trail), *map(bool, told))


def _unescaped(text: str) -> str:
    def characters(escape: re.Match[str]) -> str:
        if escape["json"]:
            return str(json.loads(f'"{escape["json"]}"'))
        if escape["octets"]:
            return bytes.fromhex(escape["octets"].replace("\\x", "")).decode("utf-8", "replace")
        if escape["code"]:
            return chr(min(int(escape["code"].rstrip("}"), 16), sys.maxunicode))
        return {"n": "\n", "r": "\r", "t": "\t"}.get(escape["letter"], escape["letter"])

    return _ESCAPE.sub(characters, text)


def _first_error(text: str, *, joined: bool) -> Clues | None:
    flat = "".join(text.split())
    for row, pattern in PATTERNS:
        if row.keyword.replace(" ", "") in flat and (match := pattern.search(text)):
            clues = _clues(row.given, {name: part for name, part in match.groupdict().items() if part is not None})
            clues = context.with_chain(clues, text, match.start()) if row in _JACKSON else clues
            return context.with_context(clues, text, match.start(), joined=joined)
    return None


def _clues(given: Clues, groups: Mapping[str, str]) -> Clues:
    for name, part in groups.items():
        if name in _GROUPS:
            given = evolve(given, **_GROUPS[name](part))
    if "value" in groups:
        given = evolve(given, found="string", value=_unescaped(groups["value"]), partial="end" not in groups)
    if groups.get("stop") == "-":  # jsoniter stopped at a minus sign, so the type is unsigned.
        given = evolve(given, fault=f"uint{groups['bits']}")
    # The JSON type is right, so the controller rejects the string's contents.
    if given.found == given.fault == "string":
        given = evolve(given, fault="")
    return given


def _literal(text: str) -> dict[str, Any]:
    found = "null" if text == "null" else _FOUND.get(text[0], "")
    return {"found": found, "value": text if found in {"number", "boolean"} else None}


def _wanted(fault: str, name: str) -> dict[str, Any]:
    """Return the fault for a standard type. For a custom type, keep its name, which may resemble the field's name."""
    return {"fault": fault} if fault else {"wanted": name}


def _words(text: str) -> dict[str, Any]:
    return {"words": tuple(re.findall(r"`([^`]*)`", text) or [word.strip() for word in text.split(",")])}


# Converts each named group of a pattern to attributes of `Clues`. If two groups set the same attribute, the one that
# comes later in the pattern wins.
_GROUPS: Mapping[str, Callable[[str], dict[str, Any]]] = {
    "found": lambda text: {"found": _FOUND.get("".join(text.split()), "")},
    "opening": lambda text: {"found": _FOUND.get(text, "")},
    "piece": lambda text: {"value": text, "partial": True},
    "bare": lambda text: {"value": text, "partial": False},
    "number": lambda text: {"value": text},
    "literal": _literal,
    "name": lambda text: {"trail": names.dotted(text) if re.match(r"(spec|status)\.", text) else (text,)},
    "fields": names.go_fields,
    "cut": lambda text: names.go_fields(text, cut=True),
    "words": _words,
    "struct": lambda text: {"struct": text},
    "wanted": lambda text: {"wanted": text},
    "bits": lambda text: {"fault": f"int{text}" if f"int{text}" in RANGES else "integer"},
    "stop": lambda text: {"found": _FOUND.get(text, "")},
    "go": lambda text: _wanted(names.go_type(text), text),
    "java": lambda text: _wanted(names.java_type(text), text),
    "rust": lambda text: _wanted(names.rust_type(text), text),
}
