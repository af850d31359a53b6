"""What `managedFields` prove about an apply, on objects that only a real server would produce."""

from __future__ import annotations

import json

import pytest

from informer import KubeObject
from informer.controller.writes.managed_fields import managers_of
from informer.controller.writes.noop.server_side_apply import fingerprint, is_unchanged, matches_body


def entry(manager, fields, **more):
    return {"manager": manager, "operation": "Apply", "apiVersion": "v1", "fieldsV1": fields} | more


def obj(*entries, **content):
    return KubeObject.parse(json.dumps({"metadata": {"name": "a", "managedFields": entries}, **content}).encode())


def test_a_fingerprint():
    """When only our status entry or nothing changes, the fingerprint should match. Another value should not."""
    ours = entry("ours", {"f:size": {}})
    before = fingerprint(obj(ours, size=1), "ours")
    status = entry("ours", {"f:status": {}}, subresource="status")
    assert is_unchanged(obj(ours, size=1), "ours", before)
    assert is_unchanged(obj(ours, status, size=1, status=2), "ours", before)
    assert not is_unchanged(obj(ours, size=2), "ours", before)


@pytest.mark.parametrize(("theirs", "expected"), [({"f:other": {}}, True), ({"f:map": {"f:key": {}}}, False)])
def test_a_map_that_another_manager_shares(theirs, expected):
    """When another manager owns a key in a map that we own as a leaf, equal values should not count as proof."""
    stored = obj(entry("ours", {"f:map": {}}), entry("theirs", theirs), map={"key": 1}, other=1)
    assert matches_body(stored, "ours", "v1", {"metadata": {"name": "a"}, "map": {"key": 1}}) is expected


def test_the_manager_of_a_list_item():
    """When managers own different items of a list, only the manager of the item in question should be named."""
    first, second = (entry(name, {"f:items": {f'k:{{"name":"{name}"}}': {}}}) for name in "ab")
    assert managers_of(obj(first, second, items=[{"name": "a"}, {"name": "b"}]), ("items", 1)) == ["b"]
