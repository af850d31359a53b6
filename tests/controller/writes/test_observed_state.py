"""Which known state of an object proves that a write is a no-op."""

import asyncio

import pytest

from informer import ApiError
from informer.testing import faults, match
from tests.controller.operating import (
    CONFIG_MAPS,
    WEBSITES,
    config_map,
    owning,
    website,
)
from tests.controller.writes.stepping import BROKEN, stepping


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def test_incomplete_object_from_the_caller_does_not_cause_a_skipped_patch(server):
    """When a reconcile calls the API directly and records the result with `Context.wrote`, a later patch should be sent
    even if that result makes it look like a no-op. The result may be missing fields.
    """

    async def act(context):
        response = server.patch(WEBSITES, "a", {"spec": {"size": 1}}, namespace="shop")
        context.wrote(WEBSITES, response | {"spec": {}})
        await context.patch({"spec": {"size": None}})

    async with stepping(server) as step:
        assert await step.sends(act) == "patch! 409, list, patch!"


async def test_out_of_order_responses_do_not_cause_a_skipped_write(server):
    """When a field is set to "1" and then "2", but the library learns of those writes in reverse order, a patch back to
    "1" should not be skipped as a no-op.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop"))

    async def act(context):
        older = server.patch(CONFIG_MAPS, "c", {"data": {"a": "1"}}, namespace="shop")
        await asyncio.sleep(1)
        with server.drop_events():
            context.wrote(CONFIG_MAPS, server.patch(CONFIG_MAPS, "c", {"data": {"a": "2"}}, namespace="shop"))
        context.wrote(CONFIG_MAPS, older)
        await context.patch_object(CONFIG_MAPS, "c", {"data": {"a": "1"}})

    async with stepping(server, owning()) as step:
        assert await step.sends(act) == "patch"


UNCHANGED = {"data": {"a": "b"}}


@pytest.fixture
def child(server):
    return server.create(CONFIG_MAPS, config_map(namespace="shop"))


def patching(patch):
    return lambda context: context.patch_object(CONFIG_MAPS, "c", patch)


def after_a_failure(patch):
    async def act(context):
        with pytest.raises(ApiError):
            await patching({"data": {"a": "changed"}})(context)
        await patching(patch)(context)

    return act


@pytest.mark.usefixtures("child")
@pytest.mark.parametrize(("status", "expected"), [(400, "patch 400"), (500, "patch 500, patch")])
async def test_noop_patch_is_skipped_after_a_400_but_sent_after_a_500(server, status, expected):
    """When a patch fails with 500, `Context.patch_object` should send the next patch even if the cache shows it as a
    no-op, because the failed write may have been stored. After a 400, the no-op patch should be skipped.
    """
    server.faults.add(match("patch", CONFIG_MAPS), faults.status_answer(status, "Failed", "no"))
    async with stepping(server, owning()) as step:
        assert await step.sends(after_a_failure(UNCHANGED)) == expected


@pytest.mark.usefixtures("child")
async def test_noop_patch_after_a_500_is_skipped_once_the_object_is_reread(server):
    """When a patch gets a 500, which leaves the object's state uncertain, `Context.patch_object` should skip a second,
    different patch if rereading the object shows that patch to be a no-op.
    """
    server.faults.add(match("patch", CONFIG_MAPS), BROKEN)
    async with stepping(server, owning()) as step:
        assert await step.sends(after_a_failure({"metadata": {"finalizers": None}})) == "patch 500, peek"


@pytest.mark.usefixtures("child")
async def test_writes_are_forgotten_once_the_cache_sees_them(server):
    """When a controller patches or deletes an object and its informer receives the resulting watch event, the
    controller should stop tracking that write as pending.
    """

    # With a finalizer, the response to the deletion is the object, which has a resourceVersion.
    server.patch(CONFIG_MAPS, "c", {"metadata": {"finalizers": ["a.test/f"]}}, namespace="shop")

    async def unseen(context):
        return dict(context._reconcile.writer.unseen)

    async with stepping(server, owning()) as step:
        await step(patching({"data": {"a": "changed"}}))
        assert await step(unseen) == {}
        await step(lambda context: context.delete(CONFIG_MAPS, "c", foreign=True))
        assert await step(unseen) == {}


async def test_noop_patch_is_skipped_even_if_data_says_partial_object_metadata(server):
    """When a cached ConfigMap's data happens to contain `kind: PartialObjectMetadata`, `Context.patch_object` should
    not mistake the ConfigMap for a metadata-only object, and should still skip a no-op patch.
    """
    data = {"data": {"kind": "PartialObjectMetadata"}}
    server.create(CONFIG_MAPS, config_map(namespace="shop") | data)
    async with stepping(server, owning()) as step:
        assert await step.sends(patching(data)) == ""


@pytest.mark.parametrize("is_ours", [False, True])
async def test_delete_spares_a_reconciled_object_that_another_client_recreated(server, is_ours):
    """When another client deletes and recreates the object being reconciled, `Context.delete` of that name should leave
    the new object alone. If the reconcile itself recreated the object, the call should delete it.
    """

    async def act(context):
        server.delete(WEBSITES, "a", namespace="shop")
        if is_ours:
            await context.create(WEBSITES, website(), owned=False)
        else:
            server.create(WEBSITES, website())
        await asyncio.sleep(1)
        await context.delete(WEBSITES, "a")

    async with stepping(server) as step:
        await step(act)
    assert len(server.objects(WEBSITES)) == (0 if is_ours else 1)
