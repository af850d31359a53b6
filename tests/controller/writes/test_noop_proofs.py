"""What `managedFields` prove about an apply, on objects that only a real server would produce."""

import json

import pytest

from informer import KubeObject
from informer.controller._writes.managed_fields import StepLookup, manager_name, managers_of
from informer.controller._writes.noop.server_side_apply import fingerprint, is_unchanged, matches_body


def entry(manager, fields, **more):
    return {"manager": manager, "operation": "Apply", "apiVersion": "v1", "fieldsV1": fields} | more


def obj(*entries, **content):
    return KubeObject.parse(json.dumps({"metadata": {"name": "a", "managedFields": entries}, **content}).encode())


def test_changed_applied_value_is_drift_but_a_status_write_is_not():
    """When only an object's status has changed since an operator's server-side apply, the drift check `is_unchanged`
    should return True. If an applied field has a new value, the check should return False.
    """
    ours = entry("ours", {"f:size": {}})
    before = fingerprint(obj(ours, size=1), "ours")
    status = entry("ours", {"f:status": {}}, subresource="status")
    assert is_unchanged(obj(ours, size=1), "ours", before)
    assert is_unchanged(obj(ours, status, size=1, status=2), "ours", before)
    assert not is_unchanged(obj(ours, size=2), "ours", before)


@pytest.mark.parametrize(("theirs", "expected"), [({"f:other": {}}, True), ({"f:map": {"f:key": {}}}, False)])
def test_apply_is_not_a_noop_if_another_manager_owns_an_applied_map_key(theirs, expected):
    """When an operator applies a map key that already has the desired value but belongs only to another field manager,
    the apply should not count as a no-op. It would change the key's ownership.
    """
    stored = obj(entry("ours", {"f:map": {}}), entry("theirs", theirs), map={"key": 1}, other=1)
    assert matches_body(stored, "ours", "v1", {"metadata": {"name": "a"}, "map": {"key": 1}}) is expected


def test_only_the_manager_of_the_given_list_item_is_named():
    """When two field managers each own one item of a list, `managers_of` for the second item should return only that
    item's manager.
    """
    first, second = (entry(name, {"f:items": {f'k:{{"name":"{name}"}}': {}}}) for name in "ab")
    assert managers_of(obj(first, second, items=[{"name": "a"}, {"name": "b"}]), ("items", 1)) == ["b"]


def test_removal_of_an_applied_zero_counts_as_drift():
    """When an operator has applied `replicas: 0` and the field later disappears from the object, the drift check
    `is_unchanged` should return False.
    """
    ours = entry("ours", {"f:replicas": {}})
    assert not is_unchanged(obj(ours), "ours", fingerprint(obj(ours, replicas=0), "ours"))


def test_missing_owned_map_counts_as_changed():
    """When an operator has applied `data.a` and the object's whole `data` map later disappears, the library's drift
    detection should report a change instead of crashing.
    """
    ours = entry("ours", {"f:data": {"f:a": {}}})
    assert not is_unchanged(obj(ours), "ours", fingerprint(obj(ours, data={"a": "b"}), "ours"))
    assert not StepLookup().has_field({}, ("f:data", "f:a"))


def test_empty_key_of_another_manager_is_ignored():
    """When another field manager edits its own map entry whose key is the empty string, the library should not mistake
    that for drift in the operator's entries of the same map.
    """
    entries = entry("ours", {"f:map": {".": {}, "f:a": {}}}), entry("theirs", {"f:map": {"f:": {}}})
    before = fingerprint(obj(*entries, map={"a": 1, "": 1}), "ours")
    assert is_unchanged(obj(*entries, map={"a": 1, "": 2}), "ours", before)


def test_null_for_an_owned_map_is_not_a_noop():
    """When an operator owns `data.a` and its next manifest has `data: None`, the check for no-op applies should report
    that the manifest differs from the stored object.
    """
    stored = obj(entry("ours", {"f:data": {"f:a": {}}}), data={"a": "b"})
    assert not matches_body(stored, "ours", "v1", {"metadata": {"name": "a"}, "data": None})


def test_manager_name_of_128_bytes_is_not_shortened():
    """When a field manager's name is exactly 128 bytes long, which is the server's limit, `manager_name` should not
    shorten it.
    """
    assert manager_name("a" * 63, "b" * 64) == "a" * 63 + "/" + "b" * 64
