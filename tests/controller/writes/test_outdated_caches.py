"""No write is skipped on the evidence of a cache that this process knows to be outdated."""

import asyncio
from contextlib import suppress
from threading import Thread

import pytest

import eviction
from informer import ApiError
from informer._client.adapters.api_client import find_api_client
from informer._client.announcements import Announcement, announce
from informer.testing import FakeApiServer, match
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, config_map, owning, website
from tests.controller.writes.stepping import BROKEN, stepping

UNCORDON = {"spec": {"unschedulable": None}}


@pytest.fixture(autouse=True)
def objects(server):
    server.add_resource(NODES)
    server.create(NODES, {"metadata": {"name": "n"}, "spec": {}})
    server.create(WEBSITES, website(paused=False))


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize("how", ["same client", "another client", "another thread", "lost response", "another Manager"])
async def test_patch_after_a_cordon_is_sent(server, how):
    """When this process has cordoned a Node and the cache lags, a patch that uncordons it should be sent."""

    async def stored_but_failed(exchange, proceed):
        server.patch(NODES, "n", {"spec": {"unschedulable": True}})
        await BROKEN(exchange, proceed)

    async with stepping(server, owning(NODES)) as step, stepping(server) as other, server.api_client() as api:
        await asyncio.sleep(1)
        with server.drop_events():
            if how == "lost response":
                server.faults.add(match("patch", NODES), stored_but_failed)
            if how == "another Manager":
                await other(lambda context: context.patch_object(NODES, "n", {"spec": {"unschedulable": True}}))
            elif how == "another thread":
                node = server.patch(NODES, "n", {"spec": {"unschedulable": True}})["metadata"]
                thread = Thread(
                    target=announce,
                    args=(find_api_client(api), Announcement(NODES, "n", node["uid"], node["resourceVersion"])),
                )
                thread.start()
                thread.join()
            else:
                with suppress(ApiError):
                    await eviction.cordon(step.manager.api if how == "same client" else api, "n")
            assert server.get(NODES, "n")["spec"] == {"unschedulable": True}
            await step(lambda context: context.patch_object(NODES, "n", UNCORDON))
    assert not server.get(NODES, "n").get("spec")


async def test_noop_is_skipped_once_the_cache_has_the_cordon(server):
    """When the cache has seen a cordon, or the cordon was in another cluster, a no-op should cost no request."""
    async with (
        stepping(server, owning(NODES)) as step,
        FakeApiServer([NODES]) as other,
        other.api_client() as other_api,
    ):
        await asyncio.sleep(1)
        other.resource_version = "1000"
        other.create(NODES, {"metadata": {"name": "n"}})
        await eviction.cordon(other_api, "n")
        assert await step.sends(lambda context: context.patch_object(NODES, "n", UNCORDON)) == ""
        await eviction.cordon(step.manager.api, "n")
        cordon = {"spec": {"unschedulable": True}}
        assert await step.sends(lambda context: context.patch_object(NODES, "n", cordon)) == ""


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("in_same_reconcile", [True, False])
@pytest.mark.parametrize("resource", [WEBSITES, NODES])
async def test_patch_that_sets_back_what_get_has_shown_is_sent(server, resource, in_same_reconcile):
    """When `Context.get` has shown a value that the cache lacks, a patch back to the cached value should be sent."""
    name, namespace = ("a", "shop") if resource is WEBSITES else ("n", None)
    server.patch(resource, name, {"spec": {"unschedulable": False}}, namespace=namespace)

    async def read(context):
        with server.drop_events():
            server.patch(resource, name, {"spec": {"unschedulable": True}}, namespace=namespace)
        assert (await context.get(resource, name))["spec"]["unschedulable"]

    async def resume(context):
        if in_same_reconcile:
            await read(context)
        await context.patch_object(resource, name, {"spec": {"unschedulable": False}})

    async with stepping(server, owning(NODES)) as step:
        if not in_same_reconcile:
            await step(read)
        await step(resume)
    assert server.get(resource, name, namespace=namespace)["spec"]["unschedulable"] is False


@pytest.mark.parametrize("verb", ["apply", "get_or_create"])
async def test_object_that_get_has_found_missing_is_created(server, verb):
    """When `Context.get` has returned None for an object that is still cached, the next write should create it."""

    async def restore(context):
        with server.drop_events():
            server.delete(CONFIG_MAPS, "c", namespace="shop")
        assert await context.get(CONFIG_MAPS, "c") is None
        await getattr(context, verb)(CONFIG_MAPS, config_map())

    async with stepping(server, owning()) as step:
        await step(lambda context: getattr(context, verb)(CONFIG_MAPS, config_map()))
        await step(restore)
    assert len(server.objects(CONFIG_MAPS)) == 1
