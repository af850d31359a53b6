"""`informer._codec.brackets`: finding where items begin and end by brackets alone."""

import json
import tracemalloc
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from informer._codec import brackets
from informer._codec.brackets import ScanError, elements, members

TEXT = st.text(alphabet=st.one_of(st.sampled_from('{}[],:"\\ \n\u2028é'), st.characters(exclude_categories=["Cs"])))
VALUES = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(), st.floats(allow_nan=False, allow_infinity=False), TEXT),
    lambda inner: st.one_of(st.lists(inner, max_size=4), st.dictionaries(TEXT, inner, max_size=4)),
    max_leaves=12,
)
SPACE = st.text(alphabet=" \t\r\n", max_size=3)


@st.composite
def written(draw: st.DrawFn, value: Any) -> str:
    """The JSON text of a value with white space wherever it is allowed, and either way of escaping."""

    def space() -> str:
        return draw(SPACE)

    if isinstance(value, dict):
        inner = ",".join(
            f"{space()}{draw(written(name))}{space()}:{space()}{draw(written(one))}{space()}"
            for name, one in value.items()
        )
        return "{" + (inner or space()) + "}"
    if isinstance(value, list):
        return "[" + (",".join(f"{space()}{draw(written(one))}{space()}" for one in value) or space()) + "]"
    return json.dumps(value, ensure_ascii=draw(st.booleans()))


@pytest.mark.long
@given(st.data(), st.dictionaries(TEXT, VALUES, max_size=5), SPACE)
def test_splitting_a_json_object_preserves_every_field(data: st.DataObject, value: dict[str, Any], around: str) -> None:
    """When the function `members()` splits a random JSON object into fields without decoding their values, every field
    should keep its name and value.
    """
    text = around + data.draw(written(value)) + around
    assert {name: json.loads(bytes(raw)) for name, raw in members(text.encode()).items()} == value


@pytest.mark.long
@given(st.data(), st.lists(VALUES, max_size=5), SPACE)
def test_list_elements_agree_with_a_json_parser(data: st.DataObject, value: list[Any], around: str) -> None:
    """When `elements` splits a valid JSON array into raw items, they should decode to the original values."""
    text = around + data.draw(written(value)) + around
    assert [json.loads(bytes(raw)) for raw in elements(text.encode())] == value


@given(st.binary(max_size=60) | st.text(alphabet='{}[],:"\\a1 ', max_size=30).map(str.encode))
def test_arbitrary_bytes_raise_only_scan_error(data: bytes) -> None:
    """When the JSON splitters `members` and `elements` get arbitrary bytes, they should raise nothing but ScanError."""
    for look in (members, elements):
        try:
            look(data)
        except ScanError as error:
            assert str(error)


@pytest.mark.parametrize("make", [bytes, bytearray, memoryview])
def test_array_is_split_alike_from_bytes_bytearray_and_memoryview(make: Any) -> None:
    """When the function `elements()` splits a JSON array into its items, the result should be the same for bytes, a
    bytearray and a memoryview.
    """
    assert [bytes(one) for one in elements(make(b'[1, {"a": [2]}, "]"]'))] == [b"1", b'{"a": [2]}', b'"]"']


HOSTILE = {
    "NaN": b"NaN",
    "an infinite number": b"1e400",
    "a lone surrogate": b'"\\ud800"',
    "invalid UTF-8": b'"\xff\xfe"',
    "a line break in a string": b'"a\nb"',
    "a NUL": b'"\x00"',
    "an unknown escape": b'"\\q"',
    "brackets in a string": b'"}]{["',
    "a quote in a string": b'"\\"}"',
    "a backslash at the end": b'"\\\\"',
    "deep nesting": b"[" * 100_000 + b"]" * 100_000,
    "mixed deep nesting": b'{"a":[' * 50_000 + b"]}" * 50_000,
    "garbage words": b"undefined",
}


@pytest.mark.quick_cases(10)
@pytest.mark.parametrize("value", HOSTILE.values(), ids=HOSTILE)
def test_invalid_value_does_not_affect_its_neighbours(value: bytes) -> None:
    """When one value in a JSON array or object is malformed, the splitters `elements` and `members` should still return
    the raw bytes of every value.
    """
    assert [bytes(one) for one in elements(b"[1," + value + b",3]")] == [b"1", value, b"3"]
    found = members(b'{"a":1,"b":' + value + b',"c":3}')
    assert {name: bytes(one) for name, one in found.items()} == {"a": b"1", "b": value, "c": b"3"}


@pytest.mark.parametrize(
    ("look", "data"),
    [
        (elements, b""),
        (elements, b"  "),
        (elements, b"{}"),
        (elements, b"1"),
        (elements, b"["),
        (elements, b"[1"),
        (elements, b"[1]]"),
        (elements, b"[1] x"),
        (elements, b"[[1]"),
        (elements, b"[(1})]"),
        (elements, b'["abc]'),
        (elements, b'["abc\\"]'),
        (members, b"[]"),
        (members, b"{"),
        (members, b'{"a"}'),
        (members, b'{"a" 1}'),
        (members, b"{a:1}"),
        (members, b"{1:1}"),
        (members, b'{"a":1,,"b":2}'),
        (members, b'{"a":1]'),
        (members, b'{"a'),
    ],
)
def test_malformed_container_is_rejected(look: Any, data: bytes) -> None:
    """When the JSON splitters `elements` (for arrays) and `members` (for objects) get unbalanced brackets or another
    JSON type, they should raise ScanError.
    """
    with pytest.raises(ScanError):
        look(data)


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b'{"a":1,"a":2}', {"a": b"2"}),
        (b'{"\\u006eame":"x"}', {"name": b'"x"'}),
        (b'{"na\\/me":1}', {"na/me": b"1"}),
        (b'{"\\q":1}', {"\\q": b"1"}),
        (b'{"\xff":1,"name":2}', {"\ufffd": b"1", "name": b"2"}),
        (b'{"a"' + b" " * 500 + b":\t1}", {"a": b"1"}),
        (b'{"a":}', {"a": b""}),
    ],
)
def test_field_names_are_unescaped_and_the_last_duplicate_wins(data: bytes, expected: dict[str, bytes]) -> None:
    """When the `members()` function splits a JSON object into its fields, it should unescape the field names and keep
    the last value of a duplicated field.
    """
    assert {name: bytes(raw) for name, raw in members(data).items()} == expected


@pytest.mark.parametrize("closed", [True, False])
def test_long_string_needs_bounded_memory(closed: bool) -> None:
    """When `elements` splits a JSON array that holds a string with a million escapes, it should allocate less than
    three times the size of the input.
    """
    data = b'["' + b"\\n" * 1_000_000 + (b'"]' if closed else b"")
    tracemalloc.start()
    try:  # quadratic work would take hours
        if closed:
            assert len(elements(data)) == 1
        else:
            with pytest.raises(ScanError):
                elements(data)
        assert tracemalloc.get_traced_memory()[1] < 3 * len(data)
    finally:
        tracemalloc.stop()


def test_elements_are_views_of_the_input() -> None:
    """When `elements` splits a JSON array, it should return memoryviews of the input instead of copies."""
    page = bytearray(b'[{"a":1},{"b":2}]')
    first, _ = elements(page)
    page[2:5] = b'"z"'
    assert bytes(first) == b'{"z":1}'
    assert isinstance(brackets.members(first)["z"], memoryview)


def depth_of(value: object) -> int:
    inside = [*value.values()] if isinstance(value, dict) else value
    return 1 + max(map(depth_of, inside), default=0) if isinstance(inside, list) else 0


TRICKY = st.text('{}[]"\\', max_size=4)


@given(
    st.recursive(TRICKY, lambda one: st.lists(one, max_size=2) | st.dictionaries(TRICKY, one, max_size=2), max_leaves=8)
)
def test_depth_ignores_brackets_in_strings(value: object) -> None:
    """When JSON strings contain brackets, quotes and backslashes, `deeper_than` should not count them as nesting."""
    text, depth = json.dumps([value]).encode(), depth_of([value])
    assert brackets.deeper_than(depth - 1, text)
    assert not brackets.deeper_than(depth, text)


def scanned_end(data, stops):
    """Where the scanner finds the end of the first element, if the data arrives up to each of these offsets in turn."""
    scanner = brackets.Scanner()
    return next((scanner.at for stop in stops if scanner.find_end(data, stop)), None)


@pytest.mark.long
@given(VALUES.flatmap(written), st.sampled_from([b"]", b',{"next":"]"}]']))
@example(r'{"a":["}],","\"]","\\",{"\u005d\\\"":"[{é"}]}', b"]")
@example(r'"\\\",]"', b"]")
def test_scanner_finds_the_same_end_wherever_a_chunk_stops(text, rest):
    """When a chunk stops at any byte of an element, even inside a string or an escape, the scanner should find the
    element's end.
    """
    element = text.encode()
    data = bytearray(element + rest)
    for stop in range(len(data)):
        assert scanned_end(data, [stop, len(data)]) == len(element), stop
    for size in (1, 2, 3, 7):
        assert scanned_end(data, range(size, len(data) + size, size)) == len(element), size


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("unit", [b"\\n", b'","'], ids=["escapes", "strings"])
@pytest.mark.parametrize("first_stop", [0, 1_000_001])
def test_scanner_needs_constant_memory(unit, first_stop):
    """When an element has a million escapes or strings, the scanner should keep no backtracking state for them."""
    data = bytearray(b'["' + unit * 1_000_000 + b'"],')
    tracemalloc.start()
    try:
        assert scanned_end(data, [first_stop, len(data)]) == len(data) - 1
        assert tracemalloc.get_traced_memory()[1] < 500_000
    finally:
        tracemalloc.stop()
