"""Writes that are outdated, rejected or ambiguous. Most also run on the fake server, here or in the quick tests."""

import uuid

import pytest

from informer import ApiError, Resource
from informer.resources import CONFIG_MAPS, DEPLOYMENTS, SECRETS
from informer.testing import FakeApiServer
from tests.controller.writes import guessed_keys, ignored_fields
from tests.crds import crd
from tests.models.reading import REQUIRED, make
from tests.real.clusters import CRDS
from tests.real.writing import OWNERS, Place, during_a_run
from tests.sending import request

pytestmark = [pytest.mark.real, pytest.mark.one_client]

ROLES = Resource("rbac.authorization.k8s.io", "v1", "roles", kind="Role")
on_both_servers = pytest.mark.parametrize("context", ["real", "fake"], indirect=True)


@pytest.fixture
async def context(request, core):
    """Yield the context of a running reconcile, by default on the real server."""
    if getattr(request, "param", "real") == "real":
        place = Place(core, await core.namespace())
        await place.create(OWNERS, "a", spec={})
        async with during_a_run(core.client, OWNERS, place.name) as (context, _):
            yield context
    else:
        async with (
            FakeApiServer([OWNERS, ROLES, CONFIG_MAPS, SECRETS, CRDS], install_crds=True) as server,
            server.api_client() as api,
        ):
            server.create(OWNERS, {"metadata": {"name": "a"}, "spec": {}})
            async with during_a_run(api, OWNERS, "default") as (context, _):
                yield context


def new_resource():
    return Resource(f"g{uuid.uuid4().hex[:10]}.kube-informer.test", "v1", "gadgets", kind="Gadget")


@on_both_servers
@pytest.mark.parametrize(("resource", "name"), [(SECRETS, "s"), (ROLES, "UID in precondition")], ids=["secret", "UID"])
async def test_delete_with_a_version(context, resource, name):
    """When a delete has a version, it should spare a changed or recreated object, and accept a missing one."""
    body = {"metadata": {"name": name}}
    first = await context.create(resource, body)
    changed = await context.patch_object(resource, name, {"metadata": {"labels": {"a": "b"}}})
    with pytest.raises(ApiError) as raised:
        await context.delete(resource, name, resource_version=first.resource_version)
    assert (raised.value.status, raised.value.reason) == (409, "Conflict")
    assert await context.get(resource, name)

    for _ in range(2):
        await context.delete(resource, name, resource_version=changed.resource_version)
        assert await context.get(resource, name) is None

    await context.create(resource, body)
    await context.delete(resource, name, uid=first.uid, resource_version=changed.resource_version)
    with pytest.raises(ApiError, match="ResourceVersion in"):
        await context.delete(resource, name, resource_version=changed.resource_version)
    assert await context.get(resource, name)


@on_both_servers
@pytest.mark.parametrize("resource", [CONFIG_MAPS, SECRETS], ids=str)
async def test_unknown_field_in_a_large_object(context, resource):
    """When an edit adds an unknown field, it should raise the same short error, whatever the object's size."""
    for size in (8, 35_000, 1_000_000):
        await context.create(resource, {"metadata": {"name": f"c{size}"}, "data": {"a": "aHVudGVy" * (size // 8)}})
        with pytest.raises(ApiError, match="not shown" if resource is SECRETS else 'unknown field "typo"') as raised:
            await context.edit(resource, f"c{size}", lambda obj: obj | {"typo": 1})
        assert (raised.value.status, raised.value.reason) == (422, "Invalid")
        assert len(str(raised.value)) < 1500
        assert resource is CONFIG_MAPS or "aHVudGVy" not in f"{raised.value} {raised.value.causes}"


@on_both_servers
async def test_status_without_the_subresource(context):
    """When a CRD has no status subresource, an edit should change the status only without `subresource=`."""
    gadgets = new_resource()
    installed = await context.apply(CRDS, crd(group=gadgets.group, subresources=()), owned=False)
    status = {"status": {"size": 1}}
    try:
        body = {"apiVersion": gadgets.api_version, "kind": gadgets.kind, "metadata": {"name": "g"}}
        await context.create(await context.resource_for(body), body)
        with pytest.raises(ApiError, match=r"patch_object.* without subresource="):
            await context.edit(gadgets, "g", lambda obj: obj | status, subresource="status")
        assert (await context.edit(gadgets, "g", lambda obj: obj | {"status": {"size": 2}}))["status"] == {"size": 2}
        assert (await context.patch_object(gadgets, "g", status))["status"] == {"size": 1}
    finally:
        await context.delete(CRDS, installed.name)


async def test_new_mount_inherits_no_sub_path(core, context):
    """When an edit with a partial model replaces one of a volume's two mounts, it should raise and store nothing."""
    mount = make("attrs", name=(str, REQUIRED), mount_path=(str, REQUIRED))
    model = make("attrs", spec=(make("attrs", mounts=(list[mount], REQUIRED)), REQUIRED))
    widgets = await core.widgets()
    mounts = [{"name": "config", "mountPath": f"/{file}", "subPath": file} for file in "ab"]
    await context.create(widgets, {"metadata": {"name": "w"}, "spec": {"mounts": mounts}})

    def change(widget):
        widget.spec.mounts[-1] = mount(name="tls", mount_path="/tls")
        return widget

    with pytest.raises(ValueError, match="must keep subPath,"):
        await context.edit(widgets, "w", change, model=model)
    assert (await context.get(widgets, "w"))["spec"]["mounts"] == mounts


@pytest.mark.parametrize(
    "check", [ignored_fields.check_status_in_a_patch, ignored_fields.check_labels_in_a_status_patch]
)
async def test_ignored_change_is_refused(core, context, check):
    """When a patch changes a field that its endpoint ignores, it should raise, unless it only carries that field along."""
    await check(context, await core.widgets())


async def test_built_in_kind_has_its_own_rule(context):
    """When a status patch of a built-in kind changes metadata, it should raise only if that kind ignores the change."""
    await ignored_fields.check_metadata_of_a_deployment(context, DEPLOYMENTS)


async def test_guessed_key_of_a_built_in_kind(core, context):
    """When a built-in kind spells a key differently from the library's guess, each write should raise, unlike a dict's."""
    await guessed_keys.check_built_in_kind(context, await core.widgets())


async def test_guessed_key_of_a_custom_resource(core, context):
    """When a CRD spells a key differently from the library's guess, each write should raise, unlike a dict's."""
    resource = new_resource()
    await core.install(crd(group=resource.group, schema=guessed_keys.SCHEMA), resource)
    await guessed_keys.check_custom_resource(context, resource, await core.widgets())


@on_both_servers
async def test_secret_that_is_not_base64(context):
    """When a Secret's data is not base64, a create should get 400, a patch 422 and an apply 500."""
    await context.create(SECRETS, {"metadata": {"name": "s"}})
    data = {"data": {"a": "hello!"}}
    for status, write in (
        (400, lambda: context.create(SECRETS, {"metadata": {"name": "new"}} | data)),
        (422, lambda: context.patch_object(SECRETS, "s", data)),
        (500, lambda: context.apply(SECRETS, {"metadata": {"name": "s"}} | data)),
    ):
        with pytest.raises(ApiError) as raised:
            await write()
        assert raised.value.status == status


async def test_rejected_sensitive_custom_resource_is_not_quoted(core):
    """When a rejection quotes a plain value, it should be hidden for a sensitive resource, in an object, and as a token."""
    resource = Resource(f"g{uuid.uuid4().hex[:10]}.test", "v1", "gadgets", kind="Gadget")
    strict = {"type": "string", "pattern": "^ok$"}
    definition = crd(group=resource.group)
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"] = {
        "token": strict,
        "data": {"type": "object", "additionalProperties": strict},
        "keys": {"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"},
    }
    await core.install(definition, resource)
    head = {"apiVersion": resource.api_version, "metadata": {"name": "a"}}
    as_apply = {"content_type": "application/apply-patch+yaml", "query": {"fieldManager": "test"}}
    writes = [("POST", resource.path("default"), {**head, "other": "hunter2"}, {})]
    for fields in ({"token": "hunter2"}, {"data": {"a b": "hunter2"}}, {"keys": ["hunter2"] * 2}):
        body = {**head, "kind": "Gadget", **fields}
        writes += [
            ("POST", resource.path("default"), body, {}),
            ("PATCH", resource.path("default", "a"), body, as_apply),
        ]
    for method, path, body, options in writes:
        for sensitive in (False, True):
            with pytest.raises(ApiError) as caught:
                await request(core.client, method, path, body=body, timeout=30, sensitive=sensitive, **options)
            is_hidden = sensitive or "token" in body or "kind" not in body  # without a kind, it quotes the object
            assert ("hunter2" in repr(vars(caught.value))) is not is_hidden, (method, body)
