import json
from typing import Any

import pytest

from informer._codec import metadata
from informer._codec.metadata import Head, ObjectMeta, OwnerReference

HEADS = [
    (
        b'{"name":"a","namespace":"n","uid":"u","resourceVersion":"7","labels":{"x":"y"}}',
        Head("a", "n", "u", "7", {"x": "y"}),
    ),
    (b'{"name":"a"}', Head("a")),
    (b'{"name":"a","namespace":null}', Head("a")),
    (b'{"name":"a","labels":null}', Head("a")),
    (b'{"name":"a","labels":{"x":1,"y":"z"}}', Head("a", labels={"y": "z"})),
    (b'{"name":"a","uid":7,"resourceVersion":null}', Head("a")),
    (b'{"name":42}', Head()),
    (b'{"name":null}', Head()),
    # Under the bare name it would be another object.
    (b'{"name":"a","namespace":42,"resourceVersion":"7"}', Head(resource_version="7")),
    (b'{"name":"a","namespace":"\xff","resourceVersion":"7"}', Head(resource_version="7")),
    (b'{"name":"a\xff","resourceVersion":"7"}', Head(resource_version="7")),
    (b'{"name":"\\ud800","resourceVersion":"7"}', Head(resource_version="7")),
    # A broken neighbour in the metadata does not take the name along.
    (b'{"name":"a","resourceVersion":"7","annotations":{"x":"\\ud800"}}', Head("a", resource_version="7")),
    (b'{"annotations":{"x":"\xff"},"name":"a"}', Head("a")),
    (b'{"generation":NaN,"name":"a"}', Head("a")),
    (b'{"generation":' + b"9" * 5000 + b',"name":"a"}', Head("a")),
    (b"null", Head()),
    (b"[]", Head()),
    (b'"name"', Head()),
]


@pytest.mark.parametrize(("meta", "head"), HEADS)
def test_tolerant_reader_recovers_the_valid_identity_fields(meta: bytes, head: Head) -> None:
    """When an object's metadata is partly malformed, `read_head_tolerant` should still return the intact fields. For
    example, an annotation with invalid UTF-8 should not prevent reading the object's name.
    """
    assert metadata.read_head_tolerant(b'{"metadata":' + meta + b',"spec":NaN}') == head


@pytest.mark.parametrize(("meta", "head"), HEADS)
def test_fast_reader_agrees_with_the_tolerant_reader(meta: bytes, head: Head) -> None:
    """When the fast metadata parser `read_head` accepts an object, it should return the same name, UID and other fields
    as the slower, error-tolerant parser `read_head_tolerant`.
    """
    fast = metadata.read_head(b'{"metadata":' + meta + b"}")
    assert fast is None or fast == head


@pytest.mark.parametrize("raw", [b"", b"null", b"7", b"[]", b"{}", b'{"metadata":', b"NaN", b'{"spec":{}}'])
def test_missing_metadata_reads_as_empty(raw: bytes) -> None:
    """When the JSON has no metadata, `read_metadata` and the other metadata readers should return empty results."""
    assert metadata.read_head(raw) is None
    assert metadata.read_head_tolerant(raw) == Head()
    assert metadata.read_metadata(raw) == ObjectMeta()


META: dict[str, Any] = {
    "generation": 3,
    "creationTimestamp": "2026-01-01T00:00:00Z",
    "deletionTimestamp": "2026-01-02T00:00:00Z",
    "labels": {"a": "b"},
    "annotations": {"c": "d"},
    "finalizers": ["x/y"],
    "ownerReferences": [{"kind": "K", "name": "n", "uid": "u", "controller": True, "apiVersion": "v1"}],
}
PARSED_META = ObjectMeta(
    3,
    META["creationTimestamp"],
    META["deletionTimestamp"],
    {"a": "b"},
    {"c": "d"},
    ("x/y",),
    (OwnerReference("K", "n", "u", controller=True),),
)


def _as_tuples(meta: ObjectMeta) -> tuple[Any, ...]:
    return (
        meta.generation,
        meta.creation_timestamp,
        meta.deletion_timestamp,
        meta.labels,
        meta.annotations,
        tuple(meta.finalizers),
        tuple(meta.owner_references),
    )


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({}, {}),
        ({"labels": None}, {"labels": {}}),
        ({"annotations": [1]}, {"annotations": {}}),
        ({"annotations": {"c": "d", "e": 1}}, {}),
        ({"finalizers": None}, {"finalizers": ()}),
        ({"finalizers": ["x/y", 1]}, {}),
        ({"generation": "3"}, {"generation": 0}),
        ({"generation": True}, {"generation": 0}),
        ({"creationTimestamp": None}, {"creation_timestamp": None}),
        ({"deletionTimestamp": 7}, {"deletion_timestamp": None}),
        ({"ownerReferences": {}}, {"owner_references": ()}),
        ({"ownerReferences": [7, {"kind": 1, "controller": "yes"}]}, {"owner_references": (OwnerReference(),)}),
        ({"ownerReferences": [{"kind": "K", "name": "n", "uid": "u", "controller": True}]}, {}),
    ],
    ids=lambda value: json.dumps(value, default=str),
)
def test_metadata_field_of_the_wrong_type_reads_as_empty(change: dict[str, Any], expected: dict[str, Any]) -> None:
    """When a metadata field has the wrong type, such as `generation: "3"`, `read_metadata` should return the zero value
    for that field and still read the others.
    """
    raw = json.dumps({"metadata": META | change}).encode()
    fields = dict(zip(ObjectMeta.__struct_fields__, _as_tuples(PARSED_META), strict=True)) | expected
    assert _as_tuples(metadata.read_metadata(raw)) == tuple(fields.values())


def test_invalid_annotation_does_not_affect_other_metadata() -> None:
    """When an annotation has an invalid Unicode escape, `read_metadata` should drop the annotations but keep the
    finalizers and labels.
    """
    raw = b'{"metadata":{"annotations":{"a":"\\ud800"},"finalizers":["x"],"labels":{"a":"b"},"generation":2}}'
    meta = metadata.read_metadata(raw)
    assert (list(meta.finalizers), meta.labels, meta.annotations, meta.generation) == (["x"], {"a": "b"}, {}, 2)
