"""`informer._core.objects`: one object as immutable bytes."""

import copy
import gc
import itertools
import json
import operator
import pickle
import re
import traceback
from collections.abc import Callable, Mapping
from typing import Any

import msgspec
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from informer import Metadata
from informer._client.decoder import ItemDecoder
from informer._core.objects import KubeObject, ObjectMeta, content_digest, make_key, same_content
from informer._listerwatcher.protocol import Deleted, Item
from tests.support import WIDGETS

POD = {
    "metadata": {"name": "a", "namespace": "team-a", "uid": "u", "resourceVersion": "7", "labels": {"x": "y"}},
    "spec": {"containers": [{"name": "c"}], "none": None, "zero": 0},
}


def compact(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def test_parse_keeps_the_identity_and_the_bytes() -> None:
    """When `KubeObject.parse` reads JSON, it should expose the name, namespace, UID, resourceVersion and original
    bytes.
    """
    raw = json.dumps(POD).encode()
    obj = KubeObject.parse(raw)
    assert (obj.name, obj.namespace, obj.uid, obj.resource_version) == ("a", "team-a", "u", "7")
    assert obj.raw is raw
    assert obj.key == "team-a/a"
    assert KubeObject.parse(b'{"metadata":{"name":"node-1"}}').key == "node-1"


@pytest.mark.parametrize(
    "raw",
    [b"", b"null", b"[]", b"{}", b'{"metadata":{}}', b'{"metadata":{"name":""}}', b'{"metadata":{"name":42}}', b"{"],
)
def test_parse_rejects_input_without_a_name(raw: bytes) -> None:
    """When `KubeObject.parse` gets anything but a JSON object with `metadata.name`, it should raise ValueError."""
    with pytest.raises(ValueError, match="no Kubernetes object with a name"):
        KubeObject.parse(raw)


def test_each_read_returns_a_new_copy() -> None:
    """When code modifies the result of `obj["spec"]` or `obj.to_dict()`, the KubeObject should stay unchanged."""
    obj = KubeObject.parse(compact(POD))
    assert obj.to_dict() == POD
    obj.to_dict()["spec"]["zero"] = 1
    obj["spec"]["containers"].append("x")
    assert obj["spec"] == POD["spec"]
    assert obj.get("spec") == POD["spec"]
    assert obj.get("status") is None
    assert obj.get("status", 7) == 7
    with pytest.raises(KeyError, match="status"):
        obj["status"]


def test_reading_invalid_json_raises_value_error() -> None:
    """When the spec of a KubeObject is not valid JSON, `obj["spec"]` should raise ValueError, while `obj.metadata`
    should still work.
    """
    obj = KubeObject(b'{"metadata":{"name":"a","labels":{"x":"y"}},"spec":NaN}', "a")
    for read in (obj.to_dict, lambda: obj["spec"], lambda: obj.get("spec")):
        with pytest.raises(ValueError, match="not readable as JSON"):
            read()
    assert obj.metadata.labels == {"x": "y"}
    with pytest.raises(ValueError, match="team-a/a is no JSON object"):
        KubeObject(b"[]", "a", "team-a").to_dict()


def test_metadata_are_decoded_once() -> None:
    """When `KubeObject.metadata` is read twice, it should return the same instance."""
    obj = KubeObject.parse(compact(POD))
    assert isinstance(obj.metadata, ObjectMeta)
    assert obj.metadata is obj.metadata
    assert obj.metadata.labels == {"x": "y"}


def test_object_is_immutable() -> None:
    """When code assigns to an attribute of a KubeObject, such as `obj.name`, it should get AttributeError."""
    obj = KubeObject.parse(compact(POD))
    with pytest.raises(AttributeError):
        obj.name = "b"  # type: ignore[misc]


def test_objects_with_equal_bytes_are_equal() -> None:
    """When two KubeObjects have the same JSON bytes, they should be equal, even if only one has decoded its metadata."""
    one, other = KubeObject.parse(compact(POD)), KubeObject.parse(compact(POD))
    assert one.metadata.labels
    assert one == other
    assert hash(one) == hash(other)
    assert one != KubeObject.parse(compact(POD | {"spec": {}}))
    assert one != one.raw


def test_repr_shows_no_content() -> None:
    """When `repr()` is called on a `KubeObject` that contains a password, the result should show only the namespace,
    name, UID and resourceVersion.
    """
    obj = KubeObject.parse(compact(POD | {"data": {"password": "hunter2"}}))
    assert repr(obj) == "KubeObject('team-a/a', uid='u', resource_version='7')"


def test_gc_does_not_track_objects() -> None:
    """When a pod is stored as immutable JSON bytes (`KubeObject`), Python's cyclic garbage collector should not track
    it, even after its metadata is read. Otherwise a large cache would slow down garbage collection.
    """
    obj = KubeObject.parse(compact(POD))
    assert not gc.is_tracked(obj)
    assert obj.metadata.labels
    assert not gc.is_tracked(obj)


@pytest.mark.parametrize(("namespace", "name", "key"), [("n", "a", "n/a"), ("", "a", "a")])
def test_key_has_the_client_go_format(namespace: str, name: str, key: str) -> None:
    """When `make_key` builds an object's cache key, it should return `namespace/name` for a namespaced object and just
    `name` for a cluster-scoped one, as client-go does.
    """
    assert make_key(namespace, name) == key


# ---------------------------------------------------------------------- LIST and WATCH forms of one object

NAMES = st.text(alphabet="abcXYZ./-é\u2028", min_size=1, max_size=8)
BODIES = st.dictionaries(
    st.sampled_from(["metadata", "spec", "status", "kind", "apiVersion", "data"]),
    st.one_of(NAMES, st.integers(), st.dictionaries(NAMES, NAMES, max_size=2)),
    max_size=4,
)


def typed(kind: str, version: str, body: dict[str, Any]) -> bytes:
    return compact(
        {"kind": kind, "apiVersion": version} | {k: v for k, v in body.items() if k not in ("kind", "apiVersion")}
    )


def untyped(body: dict[str, Any]) -> bytes:
    return compact({k: v for k, v in body.items() if k not in ("kind", "apiVersion")})


@pytest.mark.long
@given(NAMES, NAMES, BODIES)
def test_list_and_watch_forms_have_the_same_content(kind: str, version: str, body: dict[str, Any]) -> None:
    """When an object arrives without kind and apiVersion in a LIST and with them in a watch, `same_content` and
    `content_digest` should treat the two as equal.
    """
    assume(set(body) - {"kind", "apiVersion"})
    one, other = typed(kind, version, body), untyped(body)
    assert same_content(one, other)
    assert same_content(other, one)
    assert content_digest(one) == content_digest(other) != 0


@pytest.mark.long
@given(BODIES, BODIES)
def test_comparing_raw_json_agrees_with_comparing_parsed_dicts(one: dict[str, Any], other: dict[str, Any]) -> None:
    """When `same_content` compares two JSON documents that have no kind or apiVersion, it should give the same result
    as `==` on the parsed dicts.
    """
    a, b = compact(one), compact(other)
    assert same_content(a, a)
    if not {"kind", "apiVersion"} & (one.keys() | other.keys()):
        assert same_content(a, b) == (one == other)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | NAMES,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=10,
)


def turned(value: Any) -> Any:
    """The same value with every order of members reversed."""
    if isinstance(value, dict):
        return {name: turned(value[name]) for name in reversed(value)}
    return [turned(part) for part in value] if isinstance(value, list) else value


@pytest.mark.long
@given(st.dictionaries(NAMES, JSON, max_size=4), st.booleans(), st.booleans(), st.booleans())
def test_reserialized_object_has_the_same_content(
    body: dict[str, Any], escaped: bool, indented: bool, types: bool
) -> None:
    """When a gateway rewrites an object's JSON with different field order, whitespace or escapes, or without kind and
    apiVersion, `same_content` should treat the result as equal to the original.
    """
    one = compact({"apiVersion": "v1", "kind": "Pod"} | body)
    other = turned(({"kind": "Pod", "apiVersion": "v1"} if types else {}) | body)
    text = json.dumps(other, ensure_ascii=escaped, indent=2 if indented else None).encode()
    assert same_content(one, text)
    assert same_content(text, one)


@pytest.mark.parametrize(("one", "other"), list(itertools.permutations(["1", "1.0", "true", '"1"', "null", "[1]"], 2)))
def test_different_json_types_are_different_content(one: str, other: str) -> None:
    """When a field is 1 in one object and 1.0, true or absent in another, `same_content` should return False, although
    `1 == 1.0 == True` in Python.
    """
    text = '{"metadata":{"name":"a"},"spec":{"x":%s}}'
    assert not same_content((text % one).encode(), (text % other).encode())
    assert not same_content((text % one).encode(), b'{"metadata":{"name":"a"},"spec":{}}')


@pytest.mark.long
@given(NAMES, NAMES, BODIES, BODIES)
def test_difference_between_a_listed_and_a_watched_object_is_detected(
    kind: str, version: str, one: dict[str, Any], other: dict[str, Any]
) -> None:
    """When the library compares an object from a watch event with a LIST item, it should detect a difference in any
    field other than kind and apiVersion, which LIST items may omit.
    """
    assume(json.loads(untyped(one)) != json.loads(untyped(other)))
    assert not same_content(typed(kind, version, one), untyped(other))
    assert content_digest(typed(kind, version, one)) != content_digest(untyped(other))


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        # Custom resources carry their type in both forms, in alphabetical order.
        (b'{"apiVersion":"v1","kind":"A","spec":1}', b'{"apiVersion":"v1","kind":"A","spec":1}', True),
        (b'{"apiVersion":"v1","kind":"A","spec":1}', b'{"spec":1}', True),
        (b'{"kind":"A","apiVersion":"v1","spec":1}', b'{"spec":1}', True),
        (b'{"kind":"A","apiVersion":"v1","spec":12}', b'{"spec":1}', False),
        (b'{"kind":"A","apiVersion":"v1","spec":1}', b'{"kind":"A","apiVersion":"v2","spec":1}', False),
        (b'{"kind":"A","apiVersion":"v1","spec":1}', b'{"kind":"AB","apiVersion":"v1","spec":1}', False),
        (b'{"spec":1}', b'{"spec": 1}', True),
        (b"{}", b"", False),
        (b"", b"", True),
    ],
)
def test_same_content_ignores_only_type_meta_and_formatting(one: bytes, other: bytes, same: bool) -> None:
    """When `same_content` compares the JSON of two Kubernetes objects, it should ignore only formatting and the absence
    of kind and apiVersion from one side. LIST items may omit those two fields.
    """
    assert same_content(one, other) is same
    assert same_content(other, one) is same


def test_attribute_error_suggests_item_access() -> None:
    """When a user mistakenly writes `obj.spec` on a `KubeObject`, the library's dict-like Kubernetes object, the
    AttributeError should suggest `obj['spec']`.
    """
    obj = KubeObject.parse(b'{"metadata": {"name": "a"}, "spec": {}}')
    with pytest.raises(AttributeError, match=r"no attribute 'spec'; a member of the object is read as obj\['spec'\]"):
        obj.spec  # type: ignore[attr-defined]  # noqa: B018 - the mistake
    assert not hasattr(obj, "spec")


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("labels", "obj.metadata.labels"),
        ("annotations", "obj.metadata.annotations"),
        ("finalizers", "obj.metadata.finalizers"),
        ("owner_references", "obj.metadata.owner_references"),
        ("ownerReferences", "obj.metadata.owner_references"),
        ("deletionTimestamp", "obj.metadata.deletion_timestamp"),
        ("resourceVersion", "obj.resource_version"),
        ("terminating", "obj.metadata.deletion_timestamp"),
        ("body", "obj.to_dict()"),
        ("api_version", "obj['apiVersion']"),
    ],
)
def test_attribute_error_suggests_the_equivalent(name: str, hint: str) -> None:
    """When code reads an attribute that `KubeObject` does not have, such as `labels`, the AttributeError should suggest
    a working equivalent, such as `obj.metadata.labels`.
    """
    obj = KubeObject.parse(b'{"apiVersion": "v1", "metadata": {"name": "a"}}')
    with pytest.raises(AttributeError, match=re.escape(f"no attribute {name!r}; read {hint}")):
        getattr(obj, name)
    eval(hint, {"obj": obj})


def test_meta_attribute_error_points_to_metadata() -> None:
    """When code reads `obj.meta`, as in kopf, the AttributeError should suggest `obj.metadata`, and say that name,
    namespace and uid are on the object itself.
    """
    obj = KubeObject.parse(b'{"metadata": {"name": "a"}}')
    with pytest.raises(
        AttributeError, match=r"read obj\.metadata .*; name, namespace and uid are on the object itself"
    ):
        obj.meta  # type: ignore[attr-defined]  # noqa: B018 - the mistake


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("resourceVersion", "obj.resource_version"),
        ("ownerReferences", "obj.metadata.owner_references"),
        ("deletionTimestamp", "obj.metadata.deletion_timestamp"),
        ("managed_fields", "obj['metadata']['managedFields']"),
        ("managedFields", "obj['metadata']['managedFields']"),
    ],
)
def test_metadata_attribute_error_suggests_the_equivalent(name: str, hint: str) -> None:
    """When a user reads a metadata attribute that the library's `KubeObject` lacks, such as
    `.metadata.ownerReferences`, the AttributeError should suggest a working equivalent, such as
    `.metadata.owner_references`.
    """
    obj = KubeObject.parse(b'{"metadata": {"name": "a", "managedFields": []}}')
    with pytest.raises(AttributeError, match=re.escape(f"ObjectMeta has no attribute {name!r}; read {hint}")):
        getattr(obj.metadata, name)
    assert not hasattr(obj.metadata, name)
    eval(hint, {"obj": obj})


@pytest.mark.parametrize("labels", [{"app": "web"}, 7], ids=["well-formed", "with malformed labels"])
def test_metadata_has_the_identity_of_the_object(labels: object) -> None:
    """When name, namespace, uid and resource_version are read from `obj.metadata`, they should have the object's
    values, even if its labels are malformed.
    """
    fields = {"name": "a", "namespace": "shop", "uid": "u", "resourceVersion": "7", "labels": labels}
    meta = KubeObject.parse(compact({"metadata": fields})).metadata
    assert (meta.name, meta.namespace, meta.uid, meta.resource_version) == ("a", "shop", "u", "7")


def test_metadata_equality_ignores_the_resource_version() -> None:
    """When an update changes only the resourceVersion, `old.metadata == new.metadata` should hold, because programs
    filter updates that way.
    """
    old, new, labelled = (
        KubeObject.parse(compact({"metadata": {"name": "a", "resourceVersion": version, "labels": labels}})).metadata
        for version, labels in [("1", {}), ("2", {}), ("2", {"app": "web"})]
    )
    assert (old == new, old != new) == (True, False)
    assert (new == labelled, new != labelled) == (False, True)
    assert (Metadata(name="a") == Metadata(name="b"), Metadata(name="a") != Metadata(name="b")) == (False, True)


def test_serialized_metadata_omits_name_namespace_uid_and_resource_version() -> None:
    """When `KubeObject.metadata` is serialized with msgspec, the result should omit the name, namespace, UID and
    resourceVersion. Metadata copied into a request for another object therefore does not identify the original.
    """
    meta = KubeObject.parse(compact({"metadata": {"name": "a", "uid": "u", "resourceVersion": "7"}})).metadata
    assert msgspec.to_builtins(meta).keys().isdisjoint({"name", "namespace", "uid", "resourceVersion"})


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_metadata_name_survives_copying_and_pickling(duplicate) -> None:
    """When a `KubeObject` or its metadata is copied or pickled, the copy should keep `metadata.name`."""
    obj = KubeObject.parse(compact({"metadata": {"name": "a", "labels": {"app": "web"}}}))
    assert (duplicate(obj.metadata).name, duplicate(obj.metadata)) == ("a", obj.metadata)
    assert duplicate(obj).metadata.name == "a"
    assert duplicate(Metadata(name="b")) == Metadata(name="b")


def test_equal_objects_are_not_unequal() -> None:
    """When two `KubeObject` instances are parsed from identical JSON, comparing them with `!=` should give False."""
    assert (KubeObject.parse(compact(POD)) != KubeObject.parse(compact(POD))) is False


def test_getattr_does_not_break_copying() -> None:
    """When `copy.copy` is called on a `KubeObject` or its metadata, the copy should equal the original. `KubeObject`
    defines `__getattr__`, which can easily break copying.
    """
    obj = KubeObject.parse(b'{"metadata": {"name": "a", "labels": {"x": "y"}}}')
    assert obj.metadata.labels == {"x": "y"}
    assert copy.copy(obj.metadata) == obj.metadata
    assert copy.copy(obj) == obj


SECRET = b'{"metadata":{"name":"s","labels":{"app":"web"},"annotations":{"last":"{\\"data\\":\\"hunter2\\"}"}},"data":{"p":"hunter2"}}'


@pytest.mark.parametrize("read", [False, True], ids=["unread", "its metadata was read"])
@pytest.mark.parametrize(
    "travel",
    [copy.copy, copy.deepcopy, lambda one: pickle.loads(pickle.dumps(one))],
    ids=["copy", "deepcopy", "pickle"],
)
def test_copies_and_pickles_are_equal(travel: Callable[[Any], Any], read: bool) -> None:
    """When a `KubeObject` is copied or pickled, the copy should equal the original. A copy of its read-only labels
    should be a plain, independent dict.
    """
    one = KubeObject.parse(SECRET)
    if read:
        assert one.metadata.labels == {"app": "web"}
    other = travel(one)
    assert (other, other.key, other.metadata) == (one, one.key, one.metadata)
    labels = travel(one.metadata.labels)
    assert type(labels) is dict
    labels["mine"] = "yes"
    assert one.metadata.labels == {"app": "web"}


@pytest.mark.parametrize("client", ["kubernetes_asyncio", "kubernetes.aio"])
async def test_clients_can_serialize_metadata_values(client: str) -> None:
    """When a `KubeObject`'s read-only labels, annotations and finalizers are put into a `V1ObjectMeta`, the
    `kubernetes_asyncio` and `kubernetes.aio` clients should serialize them as ordinary JSON maps and lists.
    """
    package = pytest.importorskip(f"{client}.client")
    meta = KubeObject.parse(SECRET).metadata
    async with package.ApiClient(package.Configuration(host="http://localhost")) as api:
        body = package.V1ObjectMeta(labels=meta.labels, annotations=meta.annotations, finalizers=meta.finalizers)
        sent = json.loads(json.dumps(api.sanitize_for_serialization(body)))
    assert sent == {"labels": {"app": "web"}, "annotations": dict(meta.annotations), "finalizers": []}


@pytest.mark.parametrize(
    "change",
    [
        lambda labels: labels.update(a="b"),
        lambda labels: labels.setdefault("a", "b"),
        lambda labels: labels.pop("app"),
        lambda labels: labels.popitem(),
        lambda labels: labels.clear(),
        lambda labels: operator.ior(labels, {"a": "b"}),
        lambda labels: operator.setitem(labels, "a", "b"),
        lambda labels: operator.delitem(labels, "app"),
    ],
)
def test_cached_labels_are_read_only(change: Callable[[Any], object]) -> None:
    """When code tries to modify a `KubeObject`'s labels in place, the attempt should raise TypeError, because all
    readers of the cache share those labels.
    """
    one = KubeObject.parse(SECRET)
    with pytest.raises(TypeError, match="change a copy"):
        change(one.metadata.labels)
    assert one.metadata.labels == {"app": "web"}


def test_object_reads_like_a_dict() -> None:
    """When a `KubeObject` is used with `in`, `len`, `items()` or a `match` statement, it should behave like the dict
    that `json.loads` returns for its JSON.
    """
    one = KubeObject.parse(SECRET)
    whole = json.loads(SECRET)
    assert isinstance(one, Mapping)
    assert "data" in one
    assert "spec" not in one
    assert 5 not in one
    assert dict(one) == {**one} == one.to_dict() == whole
    assert (list(one), len(one), one.get("spec", 1)) == (list(whole), 2, 1)
    assert (list(one.keys()), list(one.values()), dict(one.items())) == (list(whole), list(whole.values()), whole)
    assert KubeObject(b"", "broken"), "never false: what is left out by `if obj:` is lost"
    match one:
        case {"data": {"p": found}}:
            assert found == "hunter2"
        case _:
            pytest.fail("no match")


@pytest.mark.parametrize(
    "use",
    [
        lambda one: one["spec"],
        lambda one: KubeObject(one.raw[:-1], "s").to_dict(),
        lambda one: KubeObject(one.raw[:-1], "s")["data"],
        lambda one: list(KubeObject(one.raw[:-1], "s")),
        lambda one: one.metadata.labels.update(a="b"),
        lambda one: one.nothing,
    ],
)
def test_no_value_in_a_traceback_with_locals(use: Callable[[KubeObject], object]) -> None:
    """When reading a field of a Secret raises, no local variable in the traceback should show the Secret's data,
    because Rich and Sentry print local variables.
    """
    one = KubeObject.parse(SECRET)
    with pytest.raises(Exception) as caught:
        use(one)
    error: BaseException | None = caught.value
    while error is not None:
        shown = traceback.TracebackException.from_exception(error, capture_locals=True)
        assert "hunter2" not in "".join(shown.format())
        error = error.__context__


def test_sentry_and_devtools_show_only_the_repr() -> None:
    """When Sentry or devtools format a KubeObject for a Secret, they should get its repr, which omits the data."""
    one = KubeObject.parse(SECRET)
    assert one.__sentry_repr__() == "".join(one.__pretty__(fmt=repr, skip_exc=Exception)) == repr(one)
    assert "hunter2" not in repr(one)


def test_item_repr_hides_the_decoded_value() -> None:
    """When the wrapper of a listed or deleted object (`Item`, `Deleted`) is printed, it should show the object's type
    but not its content, which may be secret.
    """
    password = {"password": "hunter2"}
    for carrier in (Item("a/s", "u", "7", {}, password), Deleted("a/s", "u", "7", password)):
        assert "hunter2" not in repr(carrier)
        assert "<dict>" in repr(carrier)
    assert "hunter2" not in repr(Item("a/s", "u", "7", {}, password).__rich_repr__())


@pytest.mark.parametrize("member", ["labels", "annotations", "namespace", "uid", "resourceVersion", "managedFields"])
@pytest.mark.parametrize("value", ["null", "7", '{"a": null}', "nul", '"\\ud800"'])
def test_parse_accepts_what_an_informer_accepts(member: str, value: str) -> None:
    """When an object's JSON has a null or malformed metadata field, `KubeObject.parse` and the informer's decoder
    should agree: either both reject the object, or both return the same metadata.
    """
    raw = f'{{"metadata": {{"name": "a", "{member}": {value}}}}}'.encode()
    item = ItemDecoder(WIDGETS, 1 << 20, managed_fields=True).decode_tolerant(raw)
    if isinstance(item, Item):
        parsed = KubeObject.parse(raw)
        assert (parsed.key, parsed.uid, parsed.metadata) == (item.key, item.uid, item.object.metadata)
    else:
        with pytest.raises(ValueError, match="no Kubernetes object"):
            KubeObject.parse(raw)
