"""A patch that restores list items which have vanished during a server-side apply."""

import asyncio
import itertools

import pytest

from informer import ApiError, KubeObject
from informer.resources import DEPLOYMENTS
from tests.controller.operating import WEBSITES, once, owning, website
from tests.controller.writes.stepping import before_writes, stepping

MINE = "example.test/mine"
THEIRS = "example.test/theirs"


def finalizers(server):
    return server.get(WEBSITES, "a", namespace="shop")["metadata"].get("finalizers", [])


def set_finalizers(server, *names):
    server.patch(WEBSITES, "a", {"metadata": {"finalizers": [*names]}}, namespace="shop")


def apply_finalizers(context, *names):
    return context.apply(WEBSITES, {"metadata": {"name": "a", "finalizers": [*names]}})


def patch_finalizers(context, *names):
    return context.patch({"metadata": {"finalizers": [*names]}})


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("applied", [[MINE], [], None])
async def test_removal_just_before_an_apply_is_not_undone(server, applied):
    """When another client removes its finalizer just before an apply, a patch that is built from the first read should
    fail with 409, and its retry should succeed.
    """
    server.create(WEBSITES, website())
    set_finalizers(server, THEIRS)

    async def act(context):
        await context.apply(WEBSITES, {"metadata": {"name": "a", "finalizers": applied}})
        await patch_finalizers(context, *sorted({*context.object.metadata.finalizers, MINE}))

    async with stepping(server) as step:
        before_writes(server, lambda: set_finalizers(server))
        with pytest.raises(ApiError, match="409.*would undo"):
            await step(act)
        await step(act)
    assert finalizers(server) == [MINE]


async def test_finalizer_that_an_apply_has_removed_is_restored(server):
    """When an apply removes the finalizer that an earlier reconcile has applied, a patch should restore it."""
    server.create(WEBSITES, website())
    set_finalizers(server, THEIRS)

    async def act(context):
        await apply_finalizers(context)
        assert finalizers(server) == [THEIRS]
        await patch_finalizers(context, THEIRS, MINE)

    async with stepping(server) as step:
        await step(lambda context: apply_finalizers(context, MINE))
        await step(act)
    assert finalizers(server) == [THEIRS, MINE]


def deployment(*containers):
    return {"metadata": {"name": "web"}, "spec": {"template": {"spec": {"containers": [*containers]}}}}


WEB = {"name": "web", "image": "web:1", "args": ["-v"]}
SIDECAR = {"name": "sidecar", "image": "sidecar:1"}


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("managed_fields", [True, False])
@pytest.mark.parametrize("change", ["removed item", "changed item", "list in an item"])
async def test_keyed_list_is_rolled_back_after_an_apply(server, change, managed_fields):
    """When each reconcile applies containers, changes them in a second apply and then patches them back, it should meet
    no conflict, even if the informer strips managedFields.
    """
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    changed = [WEB] if change == "removed item" else [WEB | {"args": ["-q"]}, SIDECAR]

    async def act(context):
        await context.apply(DEPLOYMENTS, deployment(WEB, SIDECAR), adopt=True, owned=False)
        await context.apply(DEPLOYMENTS, deployment(*changed), adopt=True, owned=False)
        if change == "list in an item":
            operation = {"op": "replace", "path": "/spec/template/spec/containers/0/args", "value": ["-v"]}
            await context.json_patch(DEPLOYMENTS, "web", [operation])
        else:
            await context.patch_object(DEPLOYMENTS, "web", deployment(WEB, SIDECAR))

    async with stepping(server, owning(DEPLOYMENTS, managed_fields=managed_fields)) as step:
        await step(act)
        await step(act)
    assert server.get(DEPLOYMENTS, "web", namespace="shop")["spec"]["template"]["spec"]["containers"] == [WEB, SIDECAR]


async def test_rollback_needs_no_managed_fields(server):
    """When an informer strips managedFields, a patch should still restore what an apply has removed."""
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    informers = []

    async def act(context):
        informers[0].lister.get("shop/web")
        await context.apply(DEPLOYMENTS, deployment(WEB), adopt=True, owned=False)
        await context.patch_object(DEPLOYMENTS, "web", deployment(WEB, SIDECAR))

    def setup(manager, _controller):
        informers.append(manager.factory.informer(DEPLOYMENTS, managed_fields=False))

    async with stepping(server, setup) as step:
        await step(lambda context: context.apply(DEPLOYMENTS, deployment(WEB, SIDECAR), owned=False))
        await step(act)
    assert server.get(DEPLOYMENTS, "web", namespace="shop")["spec"]["template"]["spec"]["containers"] == [WEB, SIDECAR]


async def test_atomic_list_that_an_apply_has_emptied_is_restored(server):
    """When an apply empties an atomic list that another manager owned, a patch should restore its items."""
    server.create(WEBSITES, website(items=["old"]))

    async def act(_, context):
        await context.apply(WEBSITES, website(items=[]), adopt=True)
        await context.patch({"spec": {"items": ["old"]}})

    await once(server, act)
    assert server.get(WEBSITES, "a", namespace="shop")["spec"]["items"] == ["old"]


@pytest.mark.parametrize("cache", [{"decode": lambda obj: KubeObject.parse(obj.raw)}, {"metadata_only": True}])
async def test_rollback_converges_if_the_cache_lacks_fields_of_a_busy_object(server, cache):
    """When the status changes between each read and the apply, and the cache may lack fields, the retry of a rollback
    should succeed.
    """
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    server.create(DEPLOYMENTS, deployment(WEB) | {"metadata": {"name": "web", "namespace": "shop"}})
    rounds = itertools.count()

    async def act(context):
        number = next(rounds)
        await context.get(DEPLOYMENTS, "web")
        server.patch(DEPLOYMENTS, "web", {"status": {"replicas": number}}, namespace="shop")
        await asyncio.sleep(1)
        await context.apply(DEPLOYMENTS, deployment(SIDECAR | {"image": f"sidecar:{number}"}), shared=True, adopt=True)
        await context.patch_object(DEPLOYMENTS, "web", deployment(WEB))

    async with stepping(server, lambda manager, _: manager.factory.informer(DEPLOYMENTS, **cache)) as step:
        for _ in range(3):
            try:
                await step(act)
            except ApiError:
                await step(act)
    assert server.get(DEPLOYMENTS, "web", namespace="shop")["spec"]["template"]["spec"]["containers"] == [WEB]


async def test_retry_after_a_conflict_does_not_apply_to_a_recreated_object(server):
    """When the object is recreated during the retry, before the cache shows that, a shared apply should write nothing."""
    server.add_resource(DEPLOYMENTS)
    server.create(WEBSITES, website())
    body = deployment(WEB) | {"metadata": {"name": "web", "namespace": "shop"}}
    server.create(DEPLOYMENTS, body)

    async def conflict(context):
        await context.get(DEPLOYMENTS, "web")
        server.patch(DEPLOYMENTS, "web", deployment(WEB, SIDECAR), namespace="shop")
        await context.patch_object(DEPLOYMENTS, "web", deployment(WEB | {"image": "web:2"}))

    async def retry(context):
        with server.drop_events():
            server.delete(DEPLOYMENTS, "web", namespace="shop")
            server.create(DEPLOYMENTS, body)
        await context.apply(DEPLOYMENTS, deployment(SIDECAR), shared=True, adopt=True)

    async with stepping(server, lambda manager, _: manager.factory.informer(DEPLOYMENTS, metadata_only=True)) as step:
        with pytest.raises(ApiError, match="409.*would undo"):
            await step(conflict)
        with pytest.raises(ApiError, match="409"):
            await step(retry)
    assert server.get(DEPLOYMENTS, "web", namespace="shop")["spec"]["template"]["spec"]["containers"] == [WEB]
