"""Writes with a key that the library guesses wrongly. The fake server and a real one run the same checks."""

import pytest

from informer import ApiError, Resource
from tests.models.reading import REQUIRED, make

POD_TEMPLATES = Resource("", "v1", "podtemplates", kind="PodTemplate")
_PART = {"type": "object", "properties": {"hostPID": {"type": "boolean"}, "size": {"type": "integer"}}}
SCHEMA = {"type": "object", "properties": {"spec": _PART, "status": _PART}}

Part = make("dataclass", host_pid=(bool, False))


async def _read_with_a_model(context, resource):
    """Make the keys of `Part` camelCase. A patch takes no class of its own resource's model, so this is another one."""
    await context.get(resource, "none", model=make("dataclass", spec=(Part, REQUIRED)))


async def _check_rejected(status, write):
    with pytest.raises(ApiError, match=r'unknown field "[\w.]+\.hostPid"|\.hostPid: field not declared') as raised:
        await write
    assert raised.value.status == status


async def _check_each_write(context, resource, stored, field, value):
    new = {"metadata": {"name": "new"}, field: value}
    await _check_rejected(400, context.create(resource, new))
    await _check_rejected(500, context.get_or_create(resource, new))
    await _check_rejected(500, context.apply(resource, new))
    await _check_rejected(500, context.apply(resource, {"metadata": {"name": "t"}, field: value}))
    await _check_rejected(422, context.patch_object(resource, "t", {field: value}))
    await _check_rejected(422, context.json_patch(resource, "t", [{"op": "add", "path": f"/{field}", "value": value}]))
    await _check_rejected(422, context.edit(resource, "t", lambda obj: obj | {field: value}))
    assert await context.get(resource, "new") is None
    assert (await context.get(resource, "t")).resource_version == stored.resource_version


async def check_built_in_kind(context, other_resource):
    await _read_with_a_model(context, other_resource)
    template = {"spec": {"containers": [{"name": "c", "image": "none"}]}, "unknown": 1}
    stored = await context.create(POD_TEMPLATES, {"metadata": {"name": "t"}, "template": template})
    assert "unknown" not in stored["template"]
    await _check_each_write(context, POD_TEMPLATES, stored, "template", {"spec": Part(host_pid=True)})


async def check_custom_resource(context, resource, other_resource):
    """The resource has `SCHEMA` and the status subresource."""
    await _read_with_a_model(context, other_resource)
    stored = await context.create(resource, {"metadata": {"name": "t"}, "spec": {"size": 1, "unknown": 1}})
    assert stored["spec"] == {"size": 1}
    status = {"status": Part(host_pid=True)}
    await _check_rejected(422, context.patch_object(resource, "t", status, subresource="status"))
    await _check_each_write(context, resource, stored, "spec", Part(host_pid=True))
