"""Patches that are based on a read which another client's edit has outdated."""

import asyncio

import pytest
from attrs import Factory, define, evolve

from informer import ApiError, Metadata
from informer.controller import Condition
from tests.controller.operating import WEBSITES
from tests.models.writing import reconciled

READY = Condition("Ready", True, "Published")


@define
class Counts:
    size: int = 0
    weight: int = 0
    limit: int | None = None


@define
class Site:
    metadata: Metadata
    status: Counts = Factory(Counts)


@define
class NestedStatus:
    counts: Counts = Factory(Counts)


@define
class NestedSite:
    status: NestedStatus = Factory(NestedStatus)


@define
class OptionalSite:
    status: Counts | None = None


def edit_status(server, **status) -> None:
    server.patch(WEBSITES, "a", {"status": status}, namespace="shop")


async def test_status_patch_writes_only_what_changed_since_the_last_get(server):
    """When a reconcile rereads its object with `Context.get` and changes one field in a copy of the status,
    `Context.patch_status` should write only that field, so that another client's concurrent edit survives.
    """

    async def act(_, context):
        edit_status(server, size=5, weight=5)
        fresh = await context.get(WEBSITES, "a", model=Site)
        edit_status(server, weight=6)
        await context.patch_status(evolve(fresh.status, size=1))

    assert (await reconciled(server, Site, {}, act, {"size": 1}))["status"] == {"size": 1, "weight": 6}


@pytest.mark.parametrize(("model", "edit"), [(Site, {"limit": 7, "weight": 7}), (OptionalSite, {"limit": 7})])
async def test_default_of_none_does_not_remove_another_clients_status_field(server, model, edit):
    """When a reconcile reads an object without a status and another client then sets `status.limit`, patching the
    status with an attrs instance whose `limit` defaults to None should keep that client's value.
    """

    async def act(site, context):
        edit_status(server, size=7, **edit)
        await context.patch_status(evolve(site.status or Counts(), size=2))

    assert (await reconciled(server, model, {}, act))["status"] == {"size": 2, "weight": 0} | edit


@pytest.mark.parametrize("stored", [None, {"phase": "New"}])
async def test_setting_a_nested_status_field_keeps_another_clients_fields(server, stored):
    """When a reconcile sets `status.counts.size` on an object that had no `status.counts`, `patch_status` should keep
    the fields that another client has meanwhile added there. The model class's defaults must not overwrite them.
    """

    async def act(site, context):
        edit_status(server, counts={"limit": 7, "weight": 7})
        site.status.counts.size = 2
        await context.patch_status(site.status)

    found = await reconciled(server, NestedSite, {}, act, stored)
    assert found["status"]["counts"] == {"size": 2, "weight": 7, "limit": 7}


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("delay", [0, 1])
@pytest.mark.parametrize("conditions", [(), (READY,)])
@pytest.mark.parametrize("status", [{"size": 8}, Counts(size=8)])
async def test_status_patch_with_a_stale_version_conflicts(server, status, conditions, delay):
    """When a status patch carries a resourceVersion and another client has changed the object since that version,
    `Context.patch_object` should raise a 409 error and keep the other client's status.
    """

    async def act(site, context):
        edit_status(server, size=7)
        await asyncio.sleep(delay)
        patch = {"metadata": {"resourceVersion": site.metadata.resource_version}, "status": status}
        with pytest.raises(ApiError, match="409"):
            await context.patch_object(WEBSITES, "a", patch, *conditions, subresource="status")

    assert (await reconciled(server, Site, {}, act, {"size": 1}))["status"] == {"size": 7}


async def test_two_status_patches_in_one_reconcile_can_share_a_resource_version(server):
    """When one reconcile passes the same resourceVersion in two consecutive status patches, both `Context.patch_object`
    calls should succeed. The library advances the precondition past the reconcile's own writes, so only other clients
    cause a conflict.
    """

    async def act(site, context):
        metadata = {"resourceVersion": site.metadata.resource_version, "uid": site.metadata.uid}
        for size in (2, 3):
            patch = {"metadata": metadata, "status": {"size": size}}
            await context.patch_object(WEBSITES, "a", patch, subresource="status")

    assert (await reconciled(server, Site, {}, act))["status"] == {"size": 3}


@pytest.mark.parametrize(("part", "subresource"), [("spec", ""), ("status", "status")])
async def test_patch_with_another_uid_conflicts(server, part, subresource):
    """When `Context.patch_object` is given a patch whose `metadata.uid` differs from the target object's UID, it should
    raise a 409 error and leave the object unchanged.
    """

    async def act(_, context):
        patch = {"metadata": {"uid": "other"}, part: {"size": 9}}
        with pytest.raises(ApiError, match="409"):
            await context.patch_object(WEBSITES, "a", patch, subresource=subresource)

    assert (await reconciled(server, Site, {"size": 1}, act, {"size": 1}))[part] == {"size": 1}
