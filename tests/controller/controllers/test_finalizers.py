"""A controller's finalizer on an object that other clients write too."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from tests.controller.managing import Calls, managing, named
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, website

pytestmark = pytest.mark.coarse_too

NAME = "example.test/dns"


async def test_removed_finalizer_is_restored_despite_the_update_filter(server):
    """When another client removes the controller's finalizer, the controller should restore it, even if configured to
    reconcile only on spec changes. Deleting the object should then run the finalizer's cleanup function.
    """
    server.create(WEBSITES, website())
    clean_up = AsyncMock(return_value=None)
    async with operating(
        server, Calls(), lambda _, controller: controller.finalizer(NAME, clean_up), changed=lambda site: site["spec"]
    ):
        await asyncio.sleep(1)
        server.patch(WEBSITES, "a", {"metadata": {"finalizers": None}}, namespace="shop")
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert (clean_up.call_count, len(server.objects(WEBSITES))) == (1, 0)


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("metadata_only", [False, True])
@pytest.mark.parametrize("resource", [WEBSITES, CONFIG_MAPS], ids=str)
async def test_finalizer_is_removed_from_a_busy_object(server, resource, metadata_only):
    """When another client keeps causing conflicts by relabelling a terminating object, the controller should still
    manage to remove its own finalizer, and should leave other finalizers in place.
    """
    server.create(resource, config_map(namespace="shop", finalizers=[NAME, "example.test/other"]))
    server.delete(resource, "c", namespace="shop")
    cleanups = []

    async def clean_up(obj, _context):
        cleanups.append(obj)
        server.patch(resource, "c", {"metadata": {"labels": {"beat": str(len(cleanups))}}}, namespace="shop")
        await asyncio.sleep(1)

    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(resource, metadata_only=metadata_only)
        manager.controller(informer, Calls()).finalizer(NAME, clean_up)
        await asyncio.sleep(10)
    assert (len(cleanups), server.objects(resource)[0]["metadata"]["finalizers"]) == (2, ["example.test/other"])


@pytest.mark.quick_cases(1)
async def test_cleanup_sees_the_last_spec(server):
    """When a terminating object's spec changes while a finalizer's cleanup function runs, the controller should repeat
    the cleanup with the new spec, and remove the finalizer once the spec stops changing.
    """
    server.create(WEBSITES, website(size=0))
    sizes = []

    async def clean_up(site, _context):
        sizes.append(site["spec"]["size"])
        edit = {"spec": {"size": min(len(sizes), 3)}, "status": {"beat": len(sizes)}}
        server.patch(WEBSITES, "a", edit, namespace="shop")
        await asyncio.sleep(1)

    async with operating(server, Calls(), lambda _, controller: controller.finalizer(NAME, clean_up)):
        await asyncio.sleep(1)
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(10)
    assert (sizes, len(server.objects(WEBSITES))) == ([0, 1, 2, 3], 0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("remover", "expected"), [("the reconcile", []), ("another client", [NAME])])
async def test_finalizer_is_restored_only_if_another_client_removed_it(server, remover, expected):
    """When another client removes the controller's finalizer during a reconcile, the controller should restore the
    finalizer, even if configured to reconcile only on spec changes. A finalizer that the reconcile function itself
    removed should stay removed.
    """
    server.create(WEBSITES, website())
    removals = [{"metadata": {"finalizers": None}}]

    async def reconcile(_, context):
        if removals and remover == "the reconcile":
            await context.patch(removals.pop())
        elif removals:
            server.patch(WEBSITES, "a", removals.pop(), namespace="shop")
        await asyncio.sleep(1)

    async with operating(
        server, reconcile, lambda _, controller: controller.finalizer(NAME, Calls()), changed=lambda site: site["spec"]
    ):
        await asyncio.sleep(5)
    assert server.objects(WEBSITES)[0]["metadata"].get("finalizers", []) == expected


async def test_late_finalizer_covers_existing_objects(server):
    """When a finalizer is registered on a running controller, it should clean up both an object that is deleted later
    and one that is already terminating.
    """
    server.create(CONFIG_MAPS, named("shop/live"))
    server.create(CONFIG_MAPS, named("shop/terminating", finalizers=[NAME]))
    server.delete(CONFIG_MAPS, "terminating", namespace="shop")
    cleanups = Calls()
    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(CONFIG_MAPS), Calls())
        await asyncio.sleep(10)
        controller.finalizer(NAME, cleanups)
        await asyncio.sleep(1)
        server.delete(CONFIG_MAPS, "live", namespace="shop")
        await asyncio.sleep(1)
    assert (cleanups, len(server.objects(CONFIG_MAPS))) == (["shop/terminating", "shop/live"], 0)
