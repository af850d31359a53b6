"""Writes in rare situations: after a failed request, with several caches, and while the object changes or goes."""

from __future__ import annotations

import asyncio

import pytest

from informer import ApiError, Resource, checks
from informer.controller import RetryError
from informer.controller.failures import DeletedError
from informer.testing import faults, match
from tests.controller.operating import (
    CONFIG_MAPS,
    SECRETS,
    WEBSITES,
    config_map,
    once,
    operating,
    owning,
    reference,
    website,
)
from tests.controller.writes.stepping import BROKEN, stepping, touch, warnings
from tests.controller.writes.test_moving_in import is_take, made_by_old, taking

UNCHANGED = {"data": {"a": "b"}}


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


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


# ---------------------------------------------------------------------- what a cache proves


@pytest.mark.usefixtures("child")
@pytest.mark.parametrize(("status", "expected"), [(400, "patch 400"), (500, "patch 500, patch")])
async def test_the_cache_after_a_failed_write(server, status, expected):
    """When a write fails, the cache should still prove a no-op only if the server has certainly stored nothing."""
    server.faults.add(match("patch", CONFIG_MAPS), faults.status_answer(status, "Failed", "no"))
    async with stepping(server, owning()) as step:
        assert await step.sends(after_a_failure(UNCHANGED)) == expected


@pytest.mark.usefixtures("child")
async def test_a_read_after_an_unknown_outcome(server):
    """When the object is read after a write with an unknown outcome, that state should prove a no-op again."""
    server.faults.add(match("patch", CONFIG_MAPS), BROKEN)
    async with stepping(server, owning()) as step:
        assert await step.sends(after_a_failure({"metadata": {"finalizers": None}})) == "patch 500, peek"


@pytest.mark.usefixtures("child")
async def test_writes_that_the_cache_has_seen(server):
    """When the cache has seen a patch or a deletion, the process should keep no record of it as unseen."""

    # With a finalizer, the response to the deletion is the object, which has a resourceVersion.
    server.patch(CONFIG_MAPS, "c", {"metadata": {"finalizers": ["a.test/f"]}}, namespace="shop")

    async def unseen(context):
        return dict(context._reconcile.writer.unseen)

    async with stepping(server, owning()) as step:
        await step(patching({"data": {"a": "changed"}}))
        assert await step(unseen) == {}
        await step(lambda context: context.delete(CONFIG_MAPS, "c"))
        assert await step(unseen) == {}


async def test_data_that_mentions_partial_metadata(server):
    """When an object's data merely contains the word PartialObjectMetadata, it should still prove a no-op."""
    data = {"data": {"kind": "PartialObjectMetadata"}}
    server.create(CONFIG_MAPS, config_map(namespace="shop") | data)
    async with stepping(server, owning()) as step:
        assert await step.sends(patching(data)) == ""


@pytest.mark.usefixtures("child")
async def test_the_first_informer_watches_other_namespaces(server):
    """When only the second informer covers the object's namespace, its cache should prove a no-op."""

    def setup(manager, _):
        for namespace in (["other", "third"], "shop"):
            manager.factory.informer(CONFIG_MAPS, namespace=namespace)

    async with stepping(server, setup) as step:
        assert await step.sends(patching(UNCHANGED)) == ""


async def test_the_same_plural_in_another_group(server):
    """When another API group has the same plural and an object of the same name, its cache should prove nothing."""
    others = Resource("other.test", "v1", "websites", kind="Website")
    server.add_resource(others)
    server.create(others, website(domain="other"))
    async with stepping(server) as step:
        await step(lambda context: context.patch_object(others, "a", {"spec": {"domain": "a.test"}}))
    assert server.objects(others)[0]["spec"] == {"domain": "a.test"}


@pytest.mark.parametrize("meanwhile", ["touched", "changed", "recreated"])
async def test_the_cache_moves_on_while_an_owner_is_read(server, site, meanwhile):
    """When the cache changes after a patch was planned, the patch should be skipped only if it is still a no-op there."""
    server.add_resource(SECRETS)
    gone = {"apiVersion": "v1", "kind": "Secret", "name": "gone", "uid": "1"}
    stored = config_map(namespace="shop", ownerReferences=[reference(site)])
    server.create(CONFIG_MAPS, stored)

    async def interfere(_exchange, proceed):
        if meanwhile == "touched":
            touch(server)
        elif meanwhile == "changed":
            server.patch(CONFIG_MAPS, "c", {"data": {"a": "theirs"}}, namespace="shop")
        else:
            server.delete(CONFIG_MAPS, "c", namespace="shop")
            server.create(CONFIG_MAPS, stored)
        await asyncio.sleep(1)
        await proceed()

    server.faults.add(match("get", SECRETS), interfere)
    act = patching({"metadata": {"ownerReferences": [reference(site), gone]}} | UNCHANGED)
    async with stepping(server, owning()) as step:
        if meanwhile == "recreated":
            with pytest.raises(ApiError, match="created again"):
                await step(act)
        else:
            await step(act)
    assert ("patch" in step.requests) == (meanwhile != "touched")
    assert server.objects(CONFIG_MAPS)[0]["data"] == UNCHANGED["data"]


async def test_an_object_that_was_restored_from_a_backup(server):
    """When an object returns with our managedFields and a new uid, our apply to its predecessor should prove nothing."""

    def act(context):
        # The server ignores `generation`, so only the record of an earlier apply can prove this one a no-op.
        return context.apply(CONFIG_MAPS, config_map(generation=7), owned=False)

    async with stepping(server, owning()) as step:
        assert [await step.sends(act) for _ in range(2)] == ["apply", ""]
        (backup,) = server.objects(CONFIG_MAPS)
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        managed_fields = backup["metadata"]["managedFields"]
        restored = server.create(CONFIG_MAPS, config_map(namespace="shop", managedFields=managed_fields))
        assert restored["metadata"]["managedFields"] == managed_fields
        assert await step.sends(act) == "apply"


# ---------------------------------------------------------------------- arguments and owners


async def test_none_for_take_fields_of(server):
    """When an optional setting passes None as take_fields_of, the apply should take nothing."""
    async with stepping(server) as step:
        assert (
            await step.sends(lambda context: context.apply(CONFIG_MAPS, config_map(), take_fields_of=None)) == "apply!"
        )


async def test_giving_up_shared_fields_with_a_typed_body(server):
    """When a shared apply has only apiVersion, kind and a name, it should not create the object."""
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}}
    await once(server, lambda _, context: context.apply(CONFIG_MAPS, body, shared=True))
    assert server.objects(CONFIG_MAPS) == []


async def test_an_owner_from_a_cache_of_metadata(server):
    """When the controller caches only metadata, the owner reference should have the owner's real kind."""
    server.add_resource(SECRETS)
    server.create(SECRETS, {"metadata": {"name": "s", "namespace": "shop"}})

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, config_map())

    def setup(manager, _):
        manager.controller(manager.factory.informer(SECRETS, metadata_only=True), reconcile, name="secrets")

    async with stepping(server, setup):
        await asyncio.sleep(1)
    assert [one["kind"] for one in server.objects(CONFIG_MAPS)[0]["metadata"]["ownerReferences"]] == ["Secret"]


# ---------------------------------------------------------------------- deletion and cancellation


@pytest.mark.usefixtures("child")
async def test_adopting_for_a_deleted_object(server):
    """When the reconciled object is gone before it adopts a child, the error should be one that is not logged."""

    async def act(_, context):
        server.delete(WEBSITES, "a", namespace="shop")
        await context.apply(CONFIG_MAPS, config_map(), adopt=True)

    with pytest.raises(DeletedError, match="its owner Website a is gone"):
        await once(server, act)


async def test_a_deletion_after_fields_were_taken(server):
    """When an apply fails and its object is gone, there should be nothing to give back, and the error be the apply's."""
    await made_by_old(server)

    async def delete_and_fail(exchange, proceed):
        server.delete(CONFIG_MAPS, "c", namespace="shop")
        await BROKEN(exchange, proceed)

    def follows_the_take(request):
        return "force" in request.query and any(map(is_take, server.requests))

    server.faults.add(match("patch", when=follows_the_take), delete_and_fail)
    with pytest.raises(ApiError, match="broken"):
        await once(server, taking("old", adopt=True))


async def test_a_repeated_patch_of_a_quarantined_secret(server):
    """When a finalizer repeats a patch of an object whose content was not kept, the patch should not need that content."""
    server.add_resource(SECRETS)
    metadata = {"name": "s", "namespace": "shop", "finalizers": ["a.test/f"]}
    server.create(SECRETS, {"metadata": metadata, "type": "no duration"})
    server.delete(SECRETS, "s", namespace="shop")
    outcomes = []

    async def finalize(_, context):
        outcomes.append("started")
        await context.patch({"metadata": {"labels": {"a": "ours"}}})
        outcomes.append("patched")
        if len(outcomes) == 2:
            server.patch(SECRETS, "s", {"metadata": {"labels": None}}, namespace="shop")
            raise RetryError("not yet")

    def setup(manager, _):
        secrets = manager.factory.informer(SECRETS, checks=[checks.duration("type")])
        manager.controller(secrets, lambda *_: asyncio.sleep(0), name="secrets").finalizer("a.test/f", finalize)

    async with stepping(server, setup):
        await asyncio.sleep(10)
    assert (outcomes, server.objects(SECRETS)) == (["started", "patched"] * 2, [])


async def test_a_write_that_is_cancelled(server, caplog):
    """When a write in flight is cancelled, as after the loss of the Lease, asyncio should have nothing to log."""
    outcomes = []

    async def reconcile(_, context):
        if not outcomes:
            write = asyncio.ensure_future(context.patch({"spec": {"size": 1}}))
            await asyncio.sleep(1)
            context._reconcile.calls.cancel()
            await asyncio.wait([write])
            outcomes.append(write.cancelled())

    async def slow(_exchange, proceed):
        await asyncio.sleep(2)
        await proceed()

    server.faults.add(match("patch", WEBSITES), slow)
    async with operating(server, reconcile):
        await asyncio.sleep(5)
    assert (outcomes, warnings(caplog)) == ([True], [])
