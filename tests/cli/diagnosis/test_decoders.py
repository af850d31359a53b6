"""Extracting clues (kind, field path and value) from logged decode errors of Go, Jackson and serde."""

import io
import json
import random
import textwrap
import tracemalloc

import pytest

from informer._cli.diagnosis import decoders
from informer._cli.diagnosis.clues import Clues
from informer._cli.diagnosis.log import MAX_ERRORS, MAX_LINE, Log

LIST = "failed to list *v1.Shop: "
SHOP = {"kind": "Shop", "version": "v1"}
ITER = "v1.ShopList.Items: []v1.Shop: v1.Shop.Spec: v1.ShopSpec.Other: Size: "
SIZE = {"trail": ("Size",), **SHOP}
CHAIN = ' (through reference chain: a.ShopList["items"]->java.util.ArrayList[0]->a.Shop["spec"]->a.ShopSpec["size"])'
JAVA = {"trail": ("spec", "size"), "complete": True, "kind": "Shop"}
GO = "json: cannot unmarshal "

ERRORS: list[tuple[str, Clues]] = [
    (LIST + 'time: unknown unit "d" in duration "2d"', Clues("duration", "string", "2d", **SHOP)),
    ("time: unknown unit d in duration 2d", Clues("duration", "string", "2d")),
    ('time: missing unit in duration "30"', Clues("duration", "string", "30")),
    ('time: invalid duration ""', Clues("duration", "string", "")),
    (r'time: invalid duration "a \"b\" \xc3\xa9"', Clues("duration", "string", 'a "b" é')),
    ('parsing time "today" as "2006-01-02T15:04:05Z07:00": cannot parse', Clues("timestamp", "string", "today")),
    ('parsing time ""today"" as ""2006-01-02T15:04:05Z07:00""', Clues("timestamp", "string", "today")),
    (r'parsing time "\"today\"" as "\"2006-01-02T15:04:05Z07:00\""', Clues("timestamp", "string", "today")),
    (LIST + "quantities must match the regular expression '^([+-]?[0-9.]+)$'", Clues("quantity", **SHOP)),
    ("unable to parse numeric part of quantity", Clues("quantity", "string")),
    ("unable to parse quantity's suffix", Clues("quantity", "string")),
    ("illegal base64 data at input byte 4", Clues("base64", "string")),
    ('not a valid duration string: "1.5h"', Clues("", "string", "1.5h")),
    (GO + "string into Go struct field Shelf.items.spec.shelves.size of type int32", Clues("int32", "string", trail=("spec", "shelves", "size"))),
    (GO + "number 1.5 into Go struct field .spec.size of type int64", Clues("integer", "number", "1.5", trail=("spec", "size"))),
    (GO + "object into Go struct field ShopSpec.spec.Common.tags of type []string", Clues("array", "object", trail=("spec", "Common", "tags"))),
    (GO + "array into Go struct field ShopSpec.owner of type v1.Owner", Clues("", "array", trail=("owner",))),
    (GO + "bool into Go value of type map[string]string", Clues("object", "boolean")),
    ('json: unknown field "colour"', Clues("absent", trail=("colour",))),
    ('strict decoding error: unknown field "spec.shelves[0].colour"', Clues("absent", trail=("spec", "shelves", "colour"))),
    ("shop.test/v1, Kind=Shop: cannot restore slice from string", Clues("array", "string", group="shop.test", **SHOP)),
    ("cannot convert int64 to string", Clues("string", "number")),
    ("unrecognized type: int32", Clues("int32")),
    (ITER + 'ReadString: expects " or n, but found 5, error found in #10 byte', Clues("string", "number", **SIZE)),
    (ITER + 'ReadBool: expect t or f, but found ", error found in', Clues("boolean", "string", **SIZE)),
    (ITER + "ReadMapCB: expect { or n, but found [, error", Clues("object", "array", **SIZE)),
    (ITER + "[]string: decode slice: expect [ or n, but found {, error", Clues("array", "object", **SIZE)),
    (ITER + "readUint32: overflow, error found", Clues("int32", "number", **SIZE)),
    (ITER + "readUint64: unexpected character: \ufffd, error found", Clues("integer", **SIZE)),
    (ITER + "readUint32: unexpected character: ?, error found in #10 byte of ...|abcdefghi-1|...", Clues("uint32", "number", **SIZE)),
    ("v1.Shop: Spec: v1.ShopSpec: Size: ReadBool: expect t or f, but found 1", Clues("boolean", "number", **SIZE)),
    (ITER + "[]v1.Shelf: decode slice: expect [ or n, but", Clues("array", **SIZE)),
    (ITER + "assertInteger: can not decode float as int", Clues("integer", "number", **SIZE)),
    (ITER + "readNumberAsString: invalid number", Clues("number", **SIZE)),
    (ITER + 'unmarshalerDecoder: time: invalid duration "x", error', Clues("duration", "string", "x", **SIZE)),
    ('proto:\xa0(line 1:9): invalid google.protobuf.Duration value "5m"', Clues("duration", "string", "5m")),
    ('proto: (line 1:9): invalid google.protobuf.Timestamp value "now"', Clues("timestamp", "string", "now")),
    (r'unknown value "\"Big\"" for enum shop.v1.Shop_Size', Clues("enum", "string", "Big")),
    ('proto: (line 1:9): invalid value for enum type: "Big"', Clues("enum", "string", "Big")),
    ("proto: (line 1:9): invalid value for string field host: 80", Clues("string", "number", "80", trail=("host",))),
    ('proto: (line 1:2): unknown field "colour"', Clues("absent", trail=("colour",))),
    ('unknown field "colour" in shop.v1.Shelf', Clues("absent", trail=("colour",))),
    ("proto: syntax error (line 1:9): unexpected token [", Clues("", "array")),
    ('Cannot deserialize value of type `a.Size` from String "big": not one of the values accepted for Enum class: [S, L]' + CHAIN, Clues("enum", "string", "big", words=("S", "L"), **JAVA)),
    ('Cannot deserialize value of type `int` from String "big": not a valid `int` value' + CHAIN, Clues("int32", "string", "big", **JAVA)),
    ("Can not deserialize instance of java.util.ArrayList out of VALUE_STRING token" + CHAIN, Clues("array", "string", **JAVA)),
    ("Cannot deserialize value of type `java.lang.String` from Object value (token `JsonToken.START_OBJECT`)\n at [Source: UNKNOWN]" + CHAIN, Clues("string", "object", **JAVA)),
    ("Cannot deserialize value of type `java.util.LinkedHashMap<java.lang.String,java.lang.Object>` from Array value (token `JsonToken.START_ARRAY`)" + CHAIN, Clues("object", "array", **JAVA)),
    ("no String-argument constructor/factory method to deserialize from String value ('big')" + CHAIN, Clues("object", "string", "big", **JAVA)),
    ("Numeric value (4294967296) out of range of int (-2147483648 - 2147483647)" + CHAIN, Clues("int32", "number", "4294967296", **JAVA)),
    ('Unrecognized field "size" (class a.ShopSpec), not marked as ignorable' + CHAIN, Clues("absent", **JAVA)),
    ("Missing required creator property 'size' (index 0)" + CHAIN, Clues("required", **JAVA)),
    ("Instantiation of [simple type, class a.ShopSpec] value failed for JSON property size due to missing (therefore NULL) value for creator parameter size" + CHAIN, Clues("required", "null", **JAVA)),
    ("Could not resolve subtype of [simple type, class a.ShopSpec]: missing type id property 'size'" + CHAIN, Clues("required", "null", **JAVA)),
    ("Could not resolve type id 'big' as a subtype of `a.Size`: known type ids = [s, l] (for POJO property)", Clues("enum", "string", "big", words=("s", "l"))),
    ("problem: No enum constant a.Size.big" + CHAIN, Clues("enum", "string", "big", **JAVA)),
    ("Cannot construct instance of `a.Size`, problem: too large" + CHAIN, Clues(**JAVA)),
    ("missing field `size` at line 1 column 9", Clues("required", trail=("size",))),
    ("unknown field `colour`, expected `size`", Clues("absent", trail=("colour",))),
    ("unknown variant `big`, expected one of `S`, `M`, `L` at line 1 column 9", Clues("enum", "string", "big", words=("S", "M", "L"))),
    ('invalid type: string "5", expected u16 at line 1 column 9', Clues("uint16", "string", "5")),
    ("spec.shelves[0].size: invalid value: integer `-1`, expected u8", Clues("uint8", "number", "-1", trail=("spec", "shelves", "size"))),
    ("invalid type: map, expected a sequence at line 1", Clues("array", "object")),
]  # fmt: skip

FORMS = {
    "bare": lambda text: text,
    "klog": lambda text: f'E0131 12:00:00.000001 1 reflector.go:200] "Failed to watch" err={json.dumps(text)} n=1',
    "logfmt": lambda text: f'time="2030-01-31T12:00:00Z" level=error error={json.dumps(text)}',
    "json": lambda text: json.dumps({"level": "error", "error": text}).replace(">", "\\u003e"),
    "twice": lambda text: json.dumps({"log": f"level=error error={json.dumps(text)}\n"}),
    "colours": lambda text: f"\x1b[31mERROR\x1b[0m {text}",
}


def errors_in(text: str) -> list[Clues]:
    return Log.read(io.BytesIO(text.encode())).errors


@pytest.mark.quick_cases(12)
@pytest.mark.parametrize(("text", "clues"), ERRORS, ids=range(len(ERRORS)))
def test_decode_error_is_parsed_the_same_in_every_log_format(text: str, clues: Clues) -> None:
    """When a controller logs the same decode error as plain text, klog, logfmt or JSON, parsing each log should give
    the same Kubernetes kind, field path and invalid value.
    """
    assert {name: errors_in(form(text)) for name, form in FORMS.items()} == {name: [clues] for name in FORMS}


def test_every_pattern_has_an_example() -> None:
    """When `decoders.PATTERNS` has a regular expression for recognizing a decode error in a log, that expression should
    match at least one of the sample messages in `ERRORS`.
    """
    left = [row.pattern for row, pattern in decoders.PATTERNS if not any(pattern.search(text) for text, _ in ERRORS)]
    assert left == []


@pytest.mark.quick_cases(6)
@pytest.mark.parametrize(("text", "clues"), ERRORS, ids=range(len(ERRORS)))
def test_wrapped_or_truncated_log_line_is_not_misread(text: str, clues: Clues) -> None:
    """When the library parses a decode error from a controller's log, line wrapping should not change which invalid
    value and field path it extracts. A truncated line may yield less, but nothing wrong.
    """
    line = FORMS["klog"](text)
    for width, frame in ((61, "{}\n"), (80, "{}\n"), (70, "│ {:70} │\n")):
        assert errors_in("".join(frame.format(line[n : n + width]) for n in range(0, len(line), width))) == [clues]
    if " " not in (clues.value or ""):
        assert errors_in(textwrap.fill(text, 50, break_long_words=False, break_on_hyphens=False)) == [clues]
    for end in range(60, len(line), 5):
        for cut in errors_in(line[:end]):
            assert cut.value is None or (cut.value in str(clues.value) if cut.partial else cut.value == clues.value), (
                end
            )
            assert set(cut.trail) <= set(clues.trail), end


def test_repeated_errors_are_reported_once() -> None:
    """When a controller's log repeats two decode errors many times among unrelated lines, parsing that log should
    return each error only once.
    """
    first, second = LIST + 'time: invalid duration "soon"', "unable to parse quantity's suffix"
    lines = ["failed to list *v1.Pod: forbidden", first[:-3], first, 'Warning: unknown field "spec.a"', "a line"]
    log = "".join(f"E0131 12:00:{n % 60:02}.{n} 1 a.go:{n}] {line}\n" for n, line in enumerate([*lines, second] * 50))
    assert errors_in(log) == [Clues("duration", "string", "soon", **SHOP), Clues("quantity", "string")]
    assert errors_in(f"{first}\n{second}\n") == errors_in(log)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_encoding_line_endings_and_colours_are_ignored(encoding: str, end: str) -> None:
    """When the library searches a controller's log for decode errors, it should find them despite UTF-16 encoding, CR
    or CRLF line endings, and terminal colour codes.
    """
    lines = [f'{LIST}time: invalid duration "{value}"' for value in ("bientôt", "soon")]
    text = end.join(["\ufeff", *["a line \U0001f600"] * 8000, *lines, ""])
    for word in ("invalid", "Shop"):
        text = text.replace(word, f"\x1b[01;31m\x1b[K{word}\x1b[m\x1b[K")
    expected = [Clues("duration", "string", value, **SHOP) for value in ("bientôt", "soon")]
    assert Log.read(io.BytesIO(text.encode(encoding))).errors == expected


def test_values_that_resemble_timestamps_are_not_deduplicated() -> None:
    """When a controller's log has "invalid duration" errors for `00:10:00.0` and `00:20:00.0`, parsing that log should
    return two errors. They must not be mistaken for one error logged at two different times.
    """
    values = ["00:10:00.0", "00:20:00.0"]
    log = "".join(f'time: invalid duration "{value}"\n' for value in values)
    assert [clues.value for clues in errors_in(log)] == values


@pytest.mark.long
def test_oversized_log_is_read_in_bounded_memory() -> None:
    """When the library searches a huge controller log for decode errors, it should bound its memory use by skipping
    overlong lines and capping the number of errors, and report that it did so.
    """
    lines = [b"time: invalid duration " + b"x" * size + b"\n" for size in (MAX_LINE, 8 * MAX_LINE)]
    lines += [b"no beginning of a record " * 40 + b"\n"] * 5000
    lines += [b'time: invalid duration "%d"\n' % number for number in range(2 * MAX_ERRORS)]
    stream = io.BytesIO(b"".join(lines))
    tracemalloc.start()
    try:
        log = Log.read(stream)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (log.skipped, len(log.errors), log.more) == (2, MAX_ERRORS, True)
    assert peak < 6 * MAX_LINE


def test_errors_in_a_garbled_log_are_described_in_printable_ascii() -> None:
    """When the library searches a controller's log for decode errors and meets invalid UTF-8 or terminal escape
    sequences, it should not crash, and should describe its findings in printable ASCII.
    """
    chance = random.Random(1)
    pieces = [piece.encode() for text, _ in ERRORS for piece in (text, *text.split(" "))]
    pieces += [b"\\", b'"', b"\n", b"\xff", b"\x1b[2J", b"\\ud800", b"(", b"["] * 20
    for _ in range(1000):
        text = b" ".join(chance.choices(pieces, k=8))
        for clues in Log.read(io.BytesIO(text[: chance.randrange(len(text) + 1)])).errors:
            assert str(clues).isascii()
            assert str(clues).isprintable()
