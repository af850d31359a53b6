"""`informer._codec.raw_json`: bytes to items, without decoding them."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer._codec import metadata, raw_json
from informer._codec.metadata import Head
from informer._codec.raw_json import WireError

# Each stands as `spec` of one object. The second word: does a strict JSON reader refuse the bytes of the whole page for it?
HOSTILE = {
    "NaN": b"NaN",
    "Infinity": b"[-Infinity]",
    "1e400": b"1e400",
    "a lone surrogate": b'"\\ud800"',
    "half a surrogate pair": b'"\\udc00x"',
    "invalid UTF-8": b'"\xff\xfe"',
    "a truncated character": b'"\xe6\x97"',
    "a line break in a string": b'"a\nb"',
    "a NUL in a string": b'"a\x00b"',
    "a 5,000-digit number": b"9" * 5000,
    "a number with a leading zero": b"007",
    "100,000 lists deep": b"[" * 100_000 + b"]" * 100_000,
    "100,000 objects deep": b'{"a":' * 100_000 + b"1" + b"}" * 100_000,
    "a name twice": b'{"a":1,"a":2}',
    "a huge string": b'"' + b"x" * 2_000_000 + b'"',
    "an unknown escape": b'"\\q"',
    "an unknown word": b"undefined",
    "nothing": b"",
    "brackets in a string": b'"]}"',
    "null": b"null",
}
SPECS = pytest.mark.parametrize("spec", HOSTILE.values(), ids=HOSTILE)


def obj(name: str, spec: bytes = b"{}") -> bytes:
    return b'{"metadata":{"name":"%s","namespace":"team-a","uid":"u-%s","resourceVersion":"7"},"spec":%s}' % (
        name.encode(),
        name.encode(),
        spec,
    )


def page(*items: bytes) -> bytes:
    head = b'{"kind":"WidgetList","apiVersion":"example.test/v1","metadata":{"resourceVersion":"9","continue":"t"},"items":['
    return head + b",".join(items) + b"]}"


# ---------------------------------------------------------------------- lists


@pytest.mark.parametrize(
    ("body", "kind", "version", "token", "items"),
    [
        (page(), "WidgetList", "9", "t", []),
        (page(b'{"a": 1}', b"null", b"7"), "WidgetList", "9", "t", [b'{"a": 1}', b"null", b"7"]),
        (b'{"kind":"L","metadata":{"resourceVersion":"7"},"items":null}', "L", "7", "", []),
        (b'{"kind":"L","metadata":{"resourceVersion":"7"}}', "L", "7", "", None),
        (b'{"items":[]}', "", "", "", []),
        (b'{"kind":"L","metadata":null,"items":[]}', "L", "", "", []),
        (b'{"kind":"L","metadata":{"resourceVersion":null,"continue":null},"items":[]}', "L", "", "", []),
        (b'{"kind":"L","metadata":{"resourceVersion":7,"continue":1},"items":[1]}', "L", "", "", [b"1"]),
        (b'{"kind":7,"metadata":[],"items":[1]}', "", "", "", [b"1"]),
        (b'\n{ "items" : [ 1 , 2 ]\n, "kind" : "L" }\n', "L", "", "", [b"1", b"2"]),
        (b'{"kind":"L","items":[NaN,2],"metadata":{"resourceVersion":"7"}}', "L", "7", "", [b"NaN", b"2"]),
        (b'{"kind":"L","metadata":{"x":NaN},"items": null }', "L", "", "", []),
        (b'{"kind":"L","x":NaN}', "L", "", "", None),
    ],
)
def test_split_list_returns_list_metadata_and_raw_items(
    body: bytes, kind: str, version: str, token: str, items: list[bytes] | None
) -> None:
    """When `split_list` parses a LIST response, it should return the kind, resourceVersion and continue token, and each
    item as undecoded bytes.
    """
    for data in (body, bytearray(body)):
        got = raw_json.split_list(data)
        assert (got.kind, got.resource_version, got.continue_token) == (kind, version, token)
        assert (None if got.items is None else [bytes(one) for one in got.items]) == items


@pytest.mark.parametrize(
    "body",
    [b"", b"null", b"[]", b"[1]", b'"x"', b"<html></html>", b'{"items":[', b'{"items":[{]}', b'{"items":{}}', b"{}x"],
)
def test_malformed_list_response_is_rejected(body: bytes) -> None:
    """When a LIST response is truncated or malformed, for example an HTML page instead of JSON, `split_list` should
    raise WireError.
    """
    with pytest.raises(WireError, match="the answer is no JSON list"):
        raw_json.split_list(body)


@pytest.mark.quick_cases(11)
@SPECS
def test_malformed_item_does_not_affect_its_neighbours(spec: bytes) -> None:
    """When one item of a LIST response is malformed, `split_list` should still return the raw bytes of every item."""
    items = [obj("a"), obj("bad", spec), obj("c")]
    got = raw_json.split_list(page(*items)).items
    assert got is not None
    assert [bytes(one) for one in got] == items
    # It can be told apart by what it is called.
    assert metadata.read_head_tolerant(bytes(got[1])) == Head("bad", "team-a", "u-bad", "7")


ANY_VALUE = st.recursive(
    st.one_of(
        st.sampled_from([value for name, value in HOSTILE.items() if len(value) < 10_000 and name != "nothing"]),
        st.text(max_size=8).map(lambda text: json.dumps(text).encode()),
        st.integers().map(lambda number: str(number).encode()),
    ),
    lambda inner: st.one_of(
        st.lists(inner, max_size=3).map(lambda parts: b"[" + b" ,".join(parts) + b"]"),
        st.lists(inner, max_size=3).map(lambda parts: b"{" + b",\n".join(b'"k":' + part for part in parts) + b"}"),
    ),
    max_leaves=6,
)


@pytest.mark.long
@given(st.lists(ANY_VALUE, max_size=4), st.integers(0, 4))
def test_malformed_items_keep_their_positions(values: list[bytes], at: int) -> None:
    """When a LIST response contains malformed items, `split_list` should still return the bytes of every item in the
    original order.
    """
    values = [*values[:at], b'{"metadata":{"name":"good"}}', *values[at:]]
    got = raw_json.split_list(page(*values)).items
    assert got is not None
    assert [bytes(one) for one in got] == values


# ---------------------------------------------------------------------- events


@SPECS
def test_event_with_a_malformed_object_still_yields_its_type_and_bytes(spec: bytes) -> None:
    """When the object in a watch event is malformed, `split_event` should still return the event's type and the
    object's undecoded bytes.
    """
    kind, raw = raw_json.split_event(b'{"type":"MODIFIED","object":' + obj("bad", spec) + b"}")
    assert (kind, bytes(raw)) == ("MODIFIED", obj("bad", spec))


@pytest.mark.parametrize(
    ("line", "kind", "raw"),
    [
        (b'{"type":"ADDED","object":{}}', "ADDED", b"{}"),
        (b' {"object": {"a": 1} , "type": "ADDED"}\r', "ADDED", b'{"a": 1}'),
        (b'{"type":"SYNC","object":null,"more":1}', "SYNC", b"null"),
        (b'{"type":"ADDED","object":NaN}', "ADDED", b"NaN"),
    ],
)
def test_split_event_returns_the_type_and_the_object(line: bytes, kind: str, raw: bytes) -> None:
    """When `split_event` gets a line of a watch stream, it should return the event's type and the object's raw JSON."""
    got = raw_json.split_event(line)
    assert (got[0], bytes(got[1])) == (kind, raw)


OBJECT = b'{"metadata":{"name":"a"}}'


@pytest.mark.parametrize(
    ("line", "guess"),
    [
        (b'{"type":"MODIFIED","object":' + OBJECT + b"}", OBJECT),
        (b'{"type":"ADDED","object":' + OBJECT + b"}", OBJECT),
        (b'{"type":"DELETED","object":' + OBJECT + b"}", None),
        (b'{"type":"ADDED","object":' + OBJECT + b"}\r", None),
        (b'{"type": "ADDED","object":' + OBJECT + b"}", None),
        (b'{"object":' + OBJECT + b',"type":"ADDED"}', None),
        (b'{"type":"ADDED","object":null}', None),
    ],
)
def test_fast_event_parser_accepts_only_the_api_servers_exact_formatting(line: bytes, guess: bytes | None) -> None:
    """When `split_event_fast` parses a watch event, it should extract the object only from an ADDED or MODIFIED event
    in the API server's exact formatting. Even an extra space after a colon should make it return None.
    """
    around = b"}}\n" + line + b"}}\n"
    assert raw_json.split_event_fast(line, 0, len(line)) == guess
    assert raw_json.split_event_fast(around, 3, 3 + len(line)) == guess


PIECES = [
    b'{"type":"ADDED","object":',
    b'{"type":"MODIFIED","object":',
    OBJECT,
    b"{}",
    b"{",
    b"}",
    b"}}",
    b',"x":',
    b'"',
    b" ",
    b"1",
]


@given(st.sampled_from(PIECES[:2]), st.lists(st.sampled_from(PIECES), max_size=6))
def test_fast_and_general_event_parsers_extract_the_same_object(opening: bytes, pieces: list[bytes]) -> None:
    """When the optimized parser `split_event_fast` extracts a valid object from a random watch event, the
    general-purpose parser `split_event` should extract the same bytes.
    """
    line = b"".join((opening, *pieces))
    guess = raw_json.split_event_fast(line, 0, len(line))
    if guess is not None and metadata.read_head(guess) is not None:
        kind, raw = raw_json.split_event(line)
        assert (kind.encode() in opening, bytes(raw)) == (True, guess)


@pytest.mark.parametrize(
    "line",
    [
        b"{",
        b"<html>",
        b"{}",
        b'{"type":"ADDED"}',
        b'{"object":{}}',
        b'{"type":7,"object":{}}',
        b'{"type":"\xff","object":{}}',
        b'{"type":"ADDED","object":{"secret":"hunter2"',
        b'{"kind":"Status","code":500,"message":"x"}',
        b"[]",
    ],
)
def test_malformed_event_is_rejected_without_quoting_it(line: bytes) -> None:
    """When a line of a watch response is not a valid event, `split_event` should raise an error that does not quote the
    line, which could contain secrets.
    """
    with pytest.raises(WireError, match="a line of the watch") as caught:
        raw_json.split_event(line)
    assert "hunter2" not in str(caught.value)


# ---------------------------------------------------------------------- text, single members, Status


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("raw", "text", "strict"),
    [
        (b'{"a":"x"}', None, None),
        ('{"a":"日本語 \u2028 é"}'.encode(), None, None),
        (b'{"a":"\xff"}', "invalid UTF-8: byte 0xff at offset 6", None),
        (b'{"a":NaN}', None, "not valid JSON"),
        (b'{"a":"\\ud800"}', None, "not valid JSON"),
        (b"[" * 1_000_000 + b"]" * 1_000_000, None, "nested too deeply"),
    ],
    ids=["ASCII", "UTF-8", "invalid UTF-8", "NaN", "lone surrogate", "deep"],
)
def test_invalid_json_is_explained(raw: bytes, text: str | None, strict: str | None) -> None:
    """When `text_problem` gets invalid UTF-8 or `json_problem` gets invalid JSON, it should return an explanation, such
    as "invalid UTF-8: byte 0xff at offset 6".
    """
    assert raw_json.text_problem(raw) == text
    assert (raw_json.json_problem(raw) or "").startswith(strict or "")
    assert (raw_json.json_problem(raw) is None) == (strict is None)


@SPECS
def test_decoding_malformed_bytes_raises_only_value_error(spec: bytes) -> None:
    """When an object's spec contains troublesome data, such as invalid UTF-8 or 100,000 nested lists, `decode_json` and
    `decode_member` should either succeed or raise a ValueError with a short message.
    """
    raw = obj("bad", spec)
    for decode in (raw_json.decode_json, lambda one: raw_json.decode_member(one, "spec")):
        try:
            decode(raw)
        except ValueError as error:
            assert len(str(error)) < 300
    try:
        assert raw_json.decode_member(raw, "metadata")["name"] == "bad"
    except ValueError:
        assert raw_json.json_problem(raw)


def test_decode_member_decodes_only_that_field() -> None:
    """When `decode_member` reads one field of a JSON object, it should succeed even if another field cannot be decoded.
    An absent field should raise KeyError.
    """
    assert raw_json.decode_member(b'{"a":1e400,"b":[1]}', "b") == [1]
    with pytest.raises(KeyError):
        raw_json.decode_member(b"{}", "a")
    with pytest.raises(ValueError, match="not readable as JSON"):
        raw_json.decode_member(b"[]", "a")


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (
            {"kind": "Status", "message": "m", "reason": "Forbidden", "code": 403},
            raw_json.Status("m", "Forbidden", 403),
        ),
        (
            {
                "kind": "Status",
                "details": {"retryAfterSeconds": 5, "causes": [{"reason": "R", "message": "M", "x": 1}, 7]},
            },
            raw_json.Status(causes=({"reason": "R", "message": "M"},), retry_after=5.0),
        ),
        ({"kind": "Status", "message": None, "reason": 7, "code": "500", "details": None}, raw_json.Status()),
        ({"kind": "Status", "details": {"retryAfterSeconds": 0, "causes": {}}}, raw_json.Status()),
        ({"kind": "Status", "details": {"retryAfterSeconds": True}}, raw_json.Status()),
        ({"kind": "Pod", "message": "m"}, None),
        ([], None),
    ],
)
def test_read_status_returns_the_well_formed_fields(
    body: Any, expected: raw_json.Status | None, indent: int | None
) -> None:
    """When a response body is a metav1.Status, `read_status` should return its valid fields and skip malformed ones."""
    assert raw_json.read_status(json.dumps(body, indent=indent).encode()) == expected


@pytest.mark.parametrize("body", [b"", b"<html>", b"{", b"\xff", b"null"])
def test_non_object_body_is_not_a_status(body: bytes) -> None:
    """When a response body is not a JSON object, for example HTML, `read_status` should return None."""
    assert raw_json.read_status(body) is None


def test_excerpt_is_escaped_and_truncated() -> None:
    """When `excerpt` formats bytes for a message, it should escape unprintable bytes and end truncated input with an
    ellipsis.
    """
    assert raw_json.excerpt(b"a\nb\xff\x1b") == "'a\\nb\\xff\\x1b'"
    assert len(raw_json.excerpt(b"x" * 1000)) < 100
    assert raw_json.excerpt(memoryview(b"x" * 1000)).endswith("…")


def test_floats_at_the_ends_of_their_range() -> None:
    """When a float is near its limits, it should have the value that `json` reads, and beyond them it should be refused."""
    raw = b"[1e308, -1.7976931348623157e+308, 5e-324, 1e-400, 0.1, 1.0, 1E23]"
    assert repr(raw_json.decode_json(raw)) == repr(json.loads(raw))
    with pytest.raises(ValueError, match="Number out of range"):
        raw_json.decode_json(b"[-1e309]")
