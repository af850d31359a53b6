"""Writes of which an API server would ignore a part. The fake server and a real one run the same checks."""

import pytest

from informer import ApiError

STATUS = {"status": {"size": 2}}
LABELS = {"metadata": {"labels": {"a": "b"}}}


def adding(path, value):
    return [{"op": "add", "path": path, "value": value}]


async def check_status_in_a_patch(context, resource):
    """The resource has the status subresource."""
    await context.create(resource, {"metadata": {"name": "s"}, "spec": {"size": 1}} | STATUS, owned=False)
    before = await context.patch_object(
        resource, "s", {"status": {"size": 1, "sizes": [{"a": 1}]}}, subresource="status"
    )
    for write in (
        lambda: context.patch_object(resource, "s", STATUS),
        lambda: context.patch_object(resource, "s", {"status": None, "spec": {"size": 2}}),
        lambda: context.patch_object(resource, "s", before.to_dict() | STATUS),
        lambda: context.json_patch(resource, "s", adding("/status/size", 2)),
        lambda: context.json_patch(resource, "s", adding("/status/new/size", 2)),
        lambda: context.json_patch(resource, "s", [{"op": "remove", "path": "/status/sizes/0/a"}]),
    ):
        with pytest.raises(ValueError, match=r'would ignore the status.*patch_status\(\).*subresource="status"'):
            await write()
    assert (await context.get(resource, "s")).resource_version == before.resource_version

    copied = await context.patch_object(resource, "s", before.to_dict() | {"spec": {"size": 2}})
    assert copied["spec"] == {"size": 2}
    test = {"op": "test", "path": "/status/size", "value": 1}
    assert (await context.json_patch(resource, "s", [test, *adding("/spec/size", 3)]))["spec"] == {"size": 3}
    await context.patch_object(resource, "s", STATUS, subresource="status")
    with pytest.raises(ApiError, match="409"):
        await context.patch_object(resource, "s", copied.to_dict() | {"spec": {"size": 4}})


async def check_labels_in_a_status_patch(context, resource):
    """The resource is a custom one with the status subresource."""
    before = await context.create(resource, {"metadata": {"name": "l", "labels": {"c": "d"}}, "spec": {}}, owned=False)
    for write in (
        lambda: context.patch_object(resource, "l", LABELS | STATUS, subresource="status"),
        lambda: context.patch_object(
            resource, "l", {"metadata": {"labels": {"c": None}}} | STATUS, subresource="status"
        ),
        lambda: context.json_patch(resource, "l", adding("/metadata/labels/a", "b"), subresource="status"),
    ):
        with pytest.raises(ValueError, match=r"would ignore metadata\.labels; .* without subresource="):
            await write()
    assert (await context.get(resource, "l")).resource_version == before.resource_version
    copy = {"metadata": {"name": "l", "labels": {"c": "d"}}} | STATUS
    assert (await context.patch_object(resource, "l", copy, subresource="status"))["status"] == STATUS["status"]


async def check_metadata_of_a_deployment(context, deployments):
    """Through its status, a Deployment accepts annotations, but no labels."""
    template = LABELS | {"spec": {"containers": [{"name": "c", "image": "none"}]}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    await context.create(deployments, {"metadata": {"name": "d"}, "spec": spec}, owned=False)
    for subresource, part in (("status", {"status": {}}), ("scale", {"spec": {"replicas": 0}})):
        with pytest.raises(ValueError, match=r"would ignore metadata\.labels"):
            await context.patch_object(deployments, "d", LABELS | part, subresource=subresource)
    patch = {"metadata": {"annotations": {"a": "b"}}, "status": {}}
    assert (await context.patch_object(deployments, "d", patch, subresource="status")).metadata.annotations["a"] == "b"
