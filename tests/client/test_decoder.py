"""Splitting a list response into items, and decoding each item."""

import json
import tracemalloc
from collections.abc import Sequence
from itertools import permutations
from typing import Any
from unittest import mock

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from informer import ApiError, KubeObject, Withheld
from informer._client.decoder import ItemDecoder
from informer._client.list_reader import ListReader
from informer._codec import brackets, raw_json
from informer._listerwatcher.protocol import Item, Page
from informer.testing import run
from tests.codec.test_raw_json import HOSTILE
from tests.support import WIDGETS

DECODER = ItemDecoder(WIDGETS, 1 << 20)


def custom(name: str, **members: Any) -> bytes:
    metadata = {"name": name, "namespace": "team-a", "resourceVersion": "7", "uid": f"u-{name}"}
    whole = {"apiVersion": "example.test/v1", "kind": "Widget", "metadata": metadata, **members}
    return json.dumps(whole, separators=(",", ":")).encode()


def builtin(name: str, **members: Any) -> bytes:
    return b'{"metadata":{' + custom(name, **members).partition(b'"metadata":{')[2]


BUILTIN = ("kind", "apiVersion", "metadata", "items")
CUSTOM = ("apiVersion", "items", "kind", "metadata")


def body(*items: bytes, after: bytes = b"\n", order: Sequence[str] = BUILTIN) -> bytearray:
    """A list with its members in this order: the API server has one for built-in kinds and one for custom resources."""
    members = {
        "kind": b'"WidgetList"',
        "apiVersion": b'"example.test/v1"',
        "metadata": b'{"resourceVersion":"9","continue":"t"}',
        "items": b"[" + b",".join(items) + b"]",
    }
    return bytearray(b"{" + b",".join(b'"%b":%b' % (name.encode(), members[name]) for name in order) + b"}" + after)


def read(text: bytes | bytearray, size: int = 1000) -> Page[KubeObject]:
    """The page in an answer that arrives in parts of this size."""
    parts = (bytes(text[at : at + size]) for at in range(0, len(text), size))
    items: list[Any] = []

    async def arrive() -> bytes:
        return next(parts, b"")

    return evolve(run(ListReader(arrive, DECODER, items.append).read()), items=items)


def texts(page: Page[KubeObject]) -> list[bytes | None]:
    return [item.object.raw if isinstance(item, Item) else item.entry.raw for item in page.items]


SIZES = st.sampled_from([1, 2, 7, 100, 100_000])
NESTED = {"spec": {"templates": [{"metadata": {"name": "x"}}, {"metadata": {"name": "y"}}]}}
MANAGED = {
    "managed": [{"apiVersion": "example.test/v1", "manager": "a"}, {"apiVersion": "example.test/v1", "kind": "b"}]
}


@pytest.mark.quick_cases(13)
@pytest.mark.parametrize(
    "items",
    [
        pytest.param([custom("a")], id="one"),
        pytest.param([custom("a"), custom("b", spec={"x": 1}), custom("c")], id="custom resources"),
        pytest.param([builtin("a"), builtin("b"), builtin("c")], id="a built-in kind"),
        pytest.param([custom("a", **MANAGED), custom("b", **MANAGED)], id="entries that begin as an item does"),
        pytest.param([custom("a", spec={"text": '},{"metadata":{'}), custom("b")], id="a seam inside a string"),
        pytest.param([builtin("a", status={"x": '"items":[{'}), builtin("b")], id="another list inside a string"),
    ],
)
@pytest.mark.parametrize("order", list(permutations(BUILTIN)), ids=" ".join)
def test_list_fields_may_come_in_any_order(items: list[bytes], order: Sequence[str]) -> None:
    """When the top-level fields of a LIST response come in any order, such as `items` before `metadata`, the streaming
    decoder should return the same items, resourceVersion and continue token.
    """
    page = read(body(*items, order=order))
    assert (texts(page), page.resource_version, page.continue_token) == (items, "9", "t")


@pytest.mark.parametrize(
    "form",
    [
        pytest.param(b'{"x":{"items":[{"metadata":{"name":"x"}}]},"items":[%b]}', id="another list first"),
        pytest.param(b'{"items":[%b],"x":[{},{"metadata":{"name":"x"}}]}', id="another list last"),
        pytest.param(b'{"x\\"items":[{"metadata":{"name":"x"}}],"items":[%b]}', id="a similar name"),
        pytest.param(b'{"\\u0069tems":[%b]}', id="an escaped name"),
        pytest.param(b"{" + b" " * 20_000 + b'"items":[%b]}', id="a long head"),
    ],
)
def test_only_the_top_level_items_are_read(form: bytes) -> None:
    """When a LIST response has other arrays that resemble its `items`, such as a nested `items` field, the streaming
    decoder should return only the objects in the top-level `items` array.
    """
    assert texts(read(form % builtin("a"))) == [builtin("a")]


@pytest.mark.parametrize("name", [b"items", b"\\u0069tems"])
def test_duplicate_items_field_is_rejected(name: bytes) -> None:
    """When a LIST response has two `items` fields, the streaming decoder should raise ApiError."""
    with pytest.raises(ApiError, match="two lists"):
        read(b'{"items":[%b],"%b":[]}' % (builtin("a"), name))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("order", [BUILTIN, CUSTOM])
def test_truncated_list_is_rejected(order: Sequence[str]) -> None:
    """When a LIST response is truncated at any byte, the decoder should raise ApiError."""
    text = body(builtin("a"), builtin("b", spec='\\"]}'), after=b"", order=order)
    for end in range(len(text)):
        with pytest.raises(ApiError, match="no JSON list"):
            read(text[:end])


@pytest.mark.parametrize(
    "items",
    [
        pytest.param([builtin("a", **NESTED), builtin("b", **NESTED)], id="a list inside that looks the same"),
        pytest.param([builtin("a"), custom("b")], id="an item that begins otherwise"),
        pytest.param([builtin("a"), b'{ "metadata":{"name":"b"}}', builtin("c")], id="white space in between"),
        pytest.param([builtin("a"), b"null", builtin("c")], id="an item that is no object"),
        pytest.param([builtin("a"), builtin("b"), b'{"metadata":{"name":"c"},"x":NaN}'], id="no JSON"),
    ],
)
def test_list_with_irregular_items_is_split_correctly(items: list[bytes]) -> None:
    """When a LIST response has irregular items, such as a `null` or an object with other objects nested inside, the
    streaming decoder should still split the response into the correct items.
    """
    text = body(*items)
    expected = [found for item in items if (found := DECODER.decode(item)) is not None]
    page = read(text)
    assert [item.key for item in page.items] == [item.key for item in expected]
    assert [type(item) for item in page.items] == [type(item) for item in expected]
    assert page.unidentifiable == len(items) - len(expected)


VALUES = [*(value for value in HOSTILE.values() if len(value) < 10_000), b"[" * 5_000 + b"]" * 5_000]
ITEM = st.sampled_from(
    [
        *(custom("a"), builtin("b"), builtin("c", **NESTED), custom("d", **MANAGED)),
        *(b"\n " + builtin("e"), builtin("f") + b"\n", builtin("g", spec='\\"]},' * 200)),
        *(b'{"metadata":{"name":"%d"},"spec":%s}' % (number, value) for number, value in enumerate(VALUES)),
        *(b"null", b"{}", b'{"metadata":{}}', b"[]", b'{"metadata":{"name":"x","labels":null}}'),
    ]
)


@pytest.mark.long
@given(st.lists(ITEM, max_size=5), st.sampled_from([b"", b"\n", b" ", b"\r\n"]), st.permutations(BUILTIN), SIZES)
def test_streamed_page_matches_a_full_parse(items: list[bytes], after: bytes, order: Sequence[str], size: int) -> None:
    """When a LIST response arrives in chunks of any size, the streaming decoder should give the same result as parsing
    the whole response at once.
    """
    text = body(*items, after=after, order=order)
    expected = [DECODER.decode(bytes(item)) for item in raw_json.split_list(text).items or ()]
    page = read(text, size)
    kept = [item for item in expected if item is not None]
    assert [(item.key, item.uid, item.resource_version) for item in page.items] == [
        (item.key, item.uid, item.resource_version) for item in kept
    ]
    assert [isinstance(item, Withheld) for item in page.items] == [isinstance(item, Withheld) for item in kept]
    assert page.unidentifiable == len(expected) - len(kept)
    assert (page.resource_version, page.continue_token) == ("9", "t")


@pytest.mark.long
@given(
    st.lists(st.sampled_from([custom("a"), b"{", b"}", b",", b"},", b'{"metadata":{', b"]}", b'"', b"1"]), max_size=8)
)
def test_streaming_and_non_streaming_parsers_reject_the_same_lists(parts: list[bytes]) -> None:
    """When the `items` array of a LIST response is filled with random JSON fragments, the streaming decoder should
    raise ApiError if and only if the non-streaming parser rejects the response.
    """
    text = body(b"".join(parts))
    try:
        expected = raw_json.split_list(text)
    except raw_json.WireError:
        with pytest.raises(ApiError, match="no JSON list"):
            read(text)
    else:
        assert len(read(text).items) + read(text).unidentifiable == len(expected.items or ())


def test_large_page_is_read_without_a_second_copy() -> None:
    """When the streaming decoder reads a 2 MB LIST response, its peak memory should stay below 1.2 times that size."""
    text = body(*(builtin(f"p{n}", spec={"filler": "x" * 10_000}) for n in range(200)))
    tracemalloc.start()
    try:
        page = read(text)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert len(page.items) == 200
    assert peak < 1.2 * len(text)


@pytest.mark.parametrize("style", ["compact", "a line each", "spaces", "indented"])
@pytest.mark.parametrize(
    "item",
    [custom("a"), custom("a", data=1), builtin("a", **NESTED)],
    ids=["spec", "a member before kind", "a list inside"],
)
def test_invalid_item_does_not_break_or_slow_the_rest_of_the_list(
    item: bytes, style: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When one of 100 items in a LIST response is invalid JSON, the decoder should mark only that item as invalid,
    without switching to a slower parser for the rest of the list.
    """
    scanner = mock.Mock(wraps=brackets.Scanner)
    monkeypatch.setattr(brackets, "Scanner", scanner)
    options: Any = {"spaces": {}, "indented": {"indent": 2}}.get(style, {"separators": (",", ":")})
    values = [json.loads(item) | {"z": float("nan") if number == 50 else 1} for number in range(100)]
    text = json.dumps({"items": values}, sort_keys=True, **options).encode()
    page = read(text.replace(b"1},", b"1}\n,") if style == "a line each" else text)
    assert [type(found) for found in page.items] == [*[Item] * 50, Withheld, *[Item] * 49]
    assert scanner.call_count <= 4


def test_items_that_begin_with_different_fields_are_split_efficiently(monkeypatch: pytest.MonkeyPatch) -> None:
    """When the 100 items of a LIST response begin with varying JSON fields, the decoder should still separate them
    correctly. It has a slower fallback parser, which it should need at most four times.
    """
    monkeypatch.setattr(brackets, "Scanner", scanner := mock.Mock(wraps=brackets.Scanner))
    items = [custom("a", **MANAGED), custom("b").replace(b'"kind"', b'"data":1,"kind"')] * 50
    assert texts(read(body(*items))) == items
    assert scanner.call_count <= 4


@pytest.mark.parametrize(("opening", "closing"), [(b"[", b"]"), (b'{"a":', b"}"), (b'["]\\"]\\\\",', b',"[["]')])
@pytest.mark.parametrize("depth", [raw_json.MAX_DEPTH, raw_json.MAX_DEPTH + 1, 5_000])
def test_object_nested_too_deeply_is_quarantined(opening: bytes, closing: bytes, depth: int) -> None:
    """When an object's JSON is nested more than 768 levels deep (`MAX_DEPTH`), the decoder should quarantine the
    object, that is, set it aside as invalid. An object at the limit should be decoded normally.
    """
    item = DECODER.decode(b'{"metadata":{"name":"a"},"spec":%b1%b}' % (opening * (depth - 1), closing * (depth - 1)))
    if depth > raw_json.MAX_DEPTH:
        assert isinstance(item, Withheld)
        assert "more than 768 levels" in item.entry.summary
    else:
        assert isinstance(item, Item)
        assert item.object.to_dict()["spec"]


@pytest.mark.parametrize("lists", [0, 1, 400])
@pytest.mark.parametrize("beyond", [0, 1])
@pytest.mark.parametrize(
    ("form", "around"),
    [(b'{"metadata":{"name":"a","managedFields":%b}}', 2), (b'{"metadata":{"name":"a","managedFields":0},"":%b}', 1)],
)
def test_object_is_invalid_one_level_beyond_the_nesting_limit(
    form: bytes, around: int, beyond: int, lists: int
) -> None:
    """When an object's JSON is nested exactly as deep as the decoder allows, the decoder should accept it. One more
    level should make the object invalid.
    """
    objects = raw_json.MAX_DEPTH + beyond - around - lists - 1
    deep = b"[" * lists + b'{"":' * objects + b"{}" + b"}" * objects + b"]" * lists
    assert isinstance(DECODER.decode(form % deep), Withheld if beyond else Item)


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 700), st.booleans()), min_size=3, max_size=30), st.integers(1, 9_000))
def test_list_items_of_mixed_sizes_do_not_need_the_slow_fallback_parser(
    shapes: list[tuple[int, bool]], size: int
) -> None:
    """When the items of a LIST response vary in size or contain nested lists, the decoder should separate them
    correctly without `brackets.Scanner`, its slow fallback for finding an item's end.
    """
    items = [
        builtin(f"{at}", a="x" * filler, **(NESTED if nested else {})) for at, (filler, nested) in enumerate(shapes)
    ]
    with mock.patch.object(brackets, "Scanner", wraps=brackets.Scanner) as scanner:
        assert [item.object.raw for item in read(body(*items), size).items] == items
    assert scanner.call_count == 0


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("spaces", [(",", ":"), (", ", ": ")], ids=["compact", "spaces"])
@pytest.mark.parametrize("first", ["a", "metadata", "z"])
@given(st.permutations(["name", "managedFields", "labels", "annotations", "uid"]), st.booleans())
def test_stripping_managed_fields_changes_nothing_else(
    spaces: tuple[str, str], first: str, order: list[str], others: bool
) -> None:
    """When the decoder is created with `managed_fields=False`, it should remove `metadata.managedFields` from an object
    and change nothing else.
    """
    managed = [{"manager": "a", "fieldsV1": {"f:x": {}}}]
    meta: dict[str, Any] = {
        "name": "a",
        "uid": "u",
        "managedFields": managed,
        "labels": {"managedFields": "x"},
        "annotations": {"a": '"managedFields":[]'},
    }
    whole = {"metadata": {name: meta[name] for name in order if others or name in {"name", "managedFields"}}}
    whole |= {"spec": {"metadata": {"managedFields": managed}}}
    whole = {first: whole.pop(first, 1), **whole}
    raw = json.dumps(whole, separators=spaces).encode()
    item = ItemDecoder(WIDGETS, 1 << 20, managed_fields=False).decode(raw)
    assert isinstance(item, Item)
    del whole["metadata"]["managedFields"]
    assert item.object.to_dict() == whole
    assert DECODER.decode(raw).object.raw == raw  # type: ignore[union-attr]  # an Item as well


def test_equal_labels_are_kept_once() -> None:
    """When two objects have equal labels, the decoder should give both the same labels mapping, to save memory."""
    one, two = (read(body(custom(name, metadata={"name": name, "labels": {"a": "b"}}))).items[0] for name in "xy")
    assert isinstance(one, Item)
    assert isinstance(two, Item)
    assert one.labels is two.labels
    assert one.labels == {"a": "b"}


def test_status_with_items_is_raised_as_an_error() -> None:
    """When the body of a LIST response is a Status with code 403 that also has an `items` field, the decoder should
    raise a 403 ApiError instead of returning the items.
    """
    text = bytearray(b'{"kind":"Status","code":403,"message":"no","items":[' + builtin("a") + b"]}")
    with pytest.raises(ApiError, match="no") as caught:
        read(text)
    assert caught.value.status == 403
