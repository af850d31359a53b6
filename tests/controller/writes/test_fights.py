"""Which field and which command the warning about a write fight names."""

import json

import pytest

from informer import KubeObject
from informer.controller._writes.record.fights import WriteFight, changed_fields, spec_revision
from tests.controller.operating import CONFIG_MAPS


def state(version, metadata=None, **content):
    metadata = {"name": "c", "resourceVersion": str(version)} | (metadata or {})
    return KubeObject.parse(json.dumps({"metadata": metadata, **content}).encode())


def test_spec_revision_follows_the_generation_or_the_content():
    """When `spec_revision` is used to detect changes to an object's desired state, it should return
    `metadata.generation`. For a ConfigMap, which has no generation, the result should change with the data but not the
    labels.
    """
    assert spec_revision(state(1, {"generation": 7}, spec={})) == 7
    before = spec_revision(state(1, data={"a": "b"}))
    assert spec_revision(state(2, {"labels": {"a": "b"}}, data={"a": "b"})) == before
    assert spec_revision(state(2, data={"a": "c"})) != before


def test_changed_field_paths_are_less_precise_if_only_metadata_was_cached():
    """When a write sets `data.a` but only the object's earlier metadata is known, `changed_fields` should report `data`
    as a whole, because there are no old values to compare with.
    """
    before = state(1, {"labels": {"a": "old"}}, kind="PartialObjectMetadata")
    body = {"metadata": {"labels": {"a": "new"}}, "data": {"a": "b"}}
    assert [*changed_fields(body, before, state(2, **body))] == [("metadata", "labels", "a"), ("data",)]


@pytest.mark.parametrize(
    ("body", "before", "after"),
    [({"a": None}, {"a": "b"}, None), ([1], [1, 2], [1])],
    ids=["the last key is removed", "a list gets shorter"],
)
def test_removed_map_or_resized_list_is_reported_as_a_whole(body, before, after):
    """When a write removes a map's last key or shortens a list, `changed_fields` should report the path of the map or
    list, and not of an item in it.
    """
    assert [*changed_fields({"data": body}, state(1, data=before), state(2, data=after))] == [("data",)]


def test_kubectl_command_omits_the_version_of_a_core_resource():
    """When a controller warns that another client keeps deleting a ConfigMap, the warning should suggest `kubectl get
    configmaps` and not `configmaps.v1`, because kubectl would take "v1" for an API group.
    """
    assert "kubectl get configmaps --field-selector" in WriteFight.deleted_again(CONFIG_MAPS, "shop/c").description
