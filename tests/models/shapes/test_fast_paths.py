"""Ordinary objects stay on the fast paths, and what a reader remembers about keys is bounded."""

from typing import Any

import msgspec
import pytest

from informer import Duration, Metadata
from informer._models.builders import class_shape
from informer._models.pydantic import input as pydantic_input
from informer._models.read.reader import Reader
from informer._models.shapes.fast_path import MAX_IGNORED_KEYS
from tests.models.reading import REQUIRED, THINGS, each_library, make, thing


def count_calls(monkeypatch, owner: Any, name: str) -> list[None]:
    calls, original = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *a, **k: calls.append(None) or original(*a, **k))
    return calls


@pytest.fixture
def is_fast(monkeypatch):
    """Return a function that reads an object, and tells whether no slow path ran for it."""
    slow = [
        count_calls(monkeypatch, class_shape.ClassShape, "read"),
        count_calls(monkeypatch, pydantic_input.Normalizer, "normalize"),
    ]

    def check(reader: Reader, value: Any) -> bool:
        before = sum(map(len, slow))
        reader.read(thing(value))
        return sum(map(len, slow)) == before

    return check


@each_library
def test_object_with_known_keys_takes_the_fast_path(library, is_fast):
    """When the same object is decoded into a typed class three times, the decoder should use its slow path only the
    first time, to learn the JSON field names.
    """
    item = make(library, size=(int, 0), wait=(Duration | None, None), pointer=(int | None, REQUIRED))
    model = make(
        library,
        metadata=(Metadata, REQUIRED),
        items=(list[item | None], REQUIRED),
        by_name=(dict[str, item], REQUIRED),
        either=(int | str, 0),
        pair=(tuple[str, ...], ()),
        wait=(Duration, Duration()),
        note=(str | None, None),
    )
    value = {
        "metadata": {"name": "a", "managedFields": []},
        "items": [{"wait": "1s", "pointer": None, "other": 1}, {"wait": None, "pointer": 1}, None],
        "byName": {"a": {"size": 1, "pointer": 1, "other": 1}},
        "either": "5%",
        "pair": ["a"],
        "note": None,
        "status": {},
    }
    reader = Reader(model, THINGS)
    assert [is_fast(reader, value) for _ in range(3)] == [False, True, True]


def test_duration_in_a_tuple_takes_the_fast_path(is_fast):
    """When a model class has a `tuple[Duration, int]` field, objects should be decoded by fast, generated code instead
    of the slow fallback.
    """
    assert is_fast(Reader(make("attrs", it=(tuple[Duration, int], REQUIRED)), THINGS), {"it": ["1s", 1]})


def test_fast_decoding_prefers_the_plain_camel_case_name(is_fast):
    """When objects spell the Python attribute `pod_ip` first as `podIP` and later as `podIp`, the decoder should switch
    its fast path to the plain camelCase `podIp`. That path handles only one spelling per attribute.
    """
    reader = Reader(make("attrs", pod_ip=(str, "")), THINGS)
    keys = ["podIP", "podIP", "pod_ip", "podIP", "podIp", "podIp", "podIP"]
    assert [is_fast(reader, {key: "a"}) for key in keys] == [False, True, False, True, False, True, False]


def test_decoder_caches_at_most_four_json_names_per_attribute():
    """When objects use many JSON names for one attribute (`pod_ip`, `pod__ip` and so on), the decoder should cache only
    four of those names, so that its memory use stays bounded.
    """
    model = make("attrs", pod_ip=(str, ""))
    reader = Reader(model, THINGS)
    for n in range(1, 20):
        reader.read(thing({f"pod{'_' * n}ip": "a"}))
    assert len(reader.spellings(model, "pod_ip")) == 4
    assert reader.spellings(model, "other") == reader.spellings(Metadata, "pod_ip") == set()


@pytest.mark.parametrize("library", ["attrs", "pydantic"])
@pytest.mark.parametrize(
    ("keys", "fast"),
    [
        ([f"key{n}" for n in range(MAX_IGNORED_KEYS)], True),
        ([f"key{n}" for n in range(MAX_IGNORED_KEYS + 1)], False),
        (['a"b'], False),
    ],
)
def test_decoder_remembers_a_limited_number_of_unknown_field_names(library, keys, fast, is_fast):
    """When the decoder meets unknown JSON fields, it remembers their names to decode later objects faster. To bound
    memory, an object with more than `MAX_IGNORED_KEYS` unknown fields should not get this speedup.
    """
    reader = Reader(make(library, size=(int, 0)), THINGS)
    assert [is_fast(reader, dict.fromkeys(keys, 1)) for _ in range(2)] == [False, fast]


def test_pydantic_decoder_is_not_rebuilt_for_every_new_field_name(monkeypatch):
    """When 30 objects are decoded into a pydantic model and each has a different unknown field, the library should
    rebuild its optimized decoder only twice, not once per object.
    """
    reader = Reader(make("pydantic", size=(int, 0)), THINGS)
    generated = count_calls(monkeypatch, msgspec, "defstruct")
    for _ in range(10):
        reader.read(thing({"size": None}))
    assert len(generated) == 1
    for n in range(30):
        reader.read(thing({f"key{n}": 1}))
    assert len(generated) == 3  # after 16 and 32 failures


def test_decoding_code_is_not_regenerated_for_known_field_names(monkeypatch):
    """When five objects with the same field names are decoded into a model class, only the first object should cause
    decoding code to be generated.
    """
    reader = Reader(make("attrs", size=(int, 0)), THINGS)
    generated = count_calls(monkeypatch, msgspec, "defstruct")
    for _ in range(5):
        reader.read(thing({"size": 1, "other": 1}))
    assert len(generated) == 2  # before and after `other` was learned


def test_client_class_is_decoded_fast_from_the_first_object(is_fast):
    """When JSON is decoded into a Kubernetes client class such as V1Toleration, even the first object should take the
    decoder's fast path, without falling back to slower field-by-field decoding.
    """
    from kubernetes_asyncio.client import V1Toleration

    assert is_fast(Reader(V1Toleration, THINGS), {"key": "a", "newer": 1})
