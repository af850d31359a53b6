"""What `adopt`, `shared`, `get_or_create`, `replace` and `unselected` mean."""

import asyncio

import pytest

from informer.controller import Condition
from tests.released.shop_operator import CONFIG_MAPS, EVENTS, SHOPS


def shop(name, **metadata):
    return {"metadata": {"name": name, **metadata}, "spec": {"domain": f"{name}.example"}}


def owners(obj):
    return [one["name"] for one in obj["metadata"].get("ownerReferences", ())]


@pytest.fixture(params=["cached", "not cached"])
def run(request, start):
    """Runs a reconcile function for five seconds, with and without a cache of what it writes. Returns its ValueErrors."""

    async def run(reconcile):
        errors = []

        async def catching(obj, context):
            try:
                await reconcile(obj, context)
            except ValueError as error:
                errors.append(error)

        manager = await start()
        controller = manager.controller(manager.factory.informer(SHOPS), catching)
        if request.param == "cached":
            controller.owns(manager.factory.informer(CONFIG_MAPS))
        await asyncio.sleep(5)
        return errors

    return run


def publish(**options):
    async def reconcile(obj, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": obj.name}, "data": obj["spec"]}, **options)

    return reconcile


async def test_adopt_false(server, run):
    """When `adopt` is False, a person's object should stay unchanged with a ValueError, and a missing one be created."""
    made = server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"domain": "old.example"}})
    for name in "ab":
        server.create(SHOPS, shop(name))
    assert await run(publish(adopt=False))
    assert server.get(CONFIG_MAPS, "a") == made
    assert owners(server.get(CONFIG_MAPS, "b")) == ["b"]


async def test_adopt_true(server, run):
    """When `adopt` is True, a person's object should be taken over without an Event."""
    server.create(CONFIG_MAPS, {"metadata": {"name": "a"}, "data": {"domain": "old.example", "chart": "1"}})
    server.create(SHOPS, shop("a"))
    assert not await run(publish(adopt=True))
    taken = server.get(CONFIG_MAPS, "a")
    assert (taken["data"], owners(taken)) == ({"domain": "a.example", "chart": "1"}, ["a"])
    assert server.objects(EVENTS) == []


async def test_object_of_another_controller(server, run):
    """When an object has another controller, it should stay unchanged with a ValueError, even if `adopt` is True."""
    other = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "other", "controller": True}
    made = server.create(CONFIG_MAPS, {"metadata": {"name": "a", "ownerReferences": [other]}})
    server.create(SHOPS, shop("a"))
    assert await run(publish(adopt=True))
    assert server.get(CONFIG_MAPS, "a") == made


async def test_shares(server, run):
    """When objects apply shares of one table, each should replace and take back only its own, and none should own it."""

    async def route(obj, context):
        share = {"data": {obj["spec"]["domain"]: obj.name}} if obj["spec"] else {}
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "routes"}, **share}, shared=True)

    for name in "abc":
        server.create(SHOPS, shop(name))
    assert not await run(route)
    server.patch(SHOPS, "a", {"spec": {"domain": "new.example"}})
    server.patch(SHOPS, "b", {"spec": {"domain": None}})
    await asyncio.sleep(5)
    routes = server.get(CONFIG_MAPS, "routes")
    assert (routes["data"], owners(routes)) == ({"new.example": "a", "c.example": "c"}, [])


async def test_empty_share(server, run):
    """When a share is taken back from an object that is not there, it should create nothing."""

    async def withdraw(_shop, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "routes"}}, shared=True)
        await context.patch_status({"withdrawn": True})

    server.create(SHOPS, shop("a"))
    await run(withdraw)
    assert server.get(SHOPS, "a")["status"] == {"withdrawn": True}
    assert server.objects(CONFIG_MAPS) == []


async def test_get_or_create(server, run):
    """When each run generates other data, the first should stay and be owned, and a person's should be used as it is."""
    seen = {"a": [], "b": []}

    async def identify(obj, context):
        body = {"metadata": {"name": obj.name}, "data": {"id": f"run {len(seen[obj.name])}"}}
        seen[obj.name].append((await context.get_or_create(CONFIG_MAPS, body))["data"]["id"])

    made = server.create(CONFIG_MAPS, {"metadata": {"name": "b"}, "data": {"id": "by a person"}})
    for name in "ab":
        server.create(SHOPS, shop(name))
    assert not await run(identify)
    server.patch(SHOPS, "a", {"spec": {"domain": "new.example"}})
    await asyncio.sleep(5)
    assert len(seen["a"]) > 1
    assert (set(seen["a"]), set(seen["b"])) == ({"run 0"}, {"by a person"})
    assert owners(server.get(CONFIG_MAPS, "a")) == ["a"]
    assert server.get(CONFIG_MAPS, "b") == made


async def test_status_replaced(server, start):
    """When `replace` is True, a given member should have exactly that value, and other members and conditions should stay."""

    async def fill(_shop, context):
        await context.patch_status({}, Condition("Resolved", True, "Found"))
        await context.patch_status({"steps": {"dns": {"a": "done"}}}, Condition("Ready", True, "Open"), replace=True)

    server.create(SHOPS, {**shop("a"), "status": {"steps": {"dns": {"mx": "done"}, "tls": "done"}, "plan": "free"}})
    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), fill)
    await asyncio.sleep(5)
    status = server.get(SHOPS, "a")["status"]
    assert (status["steps"], status["plan"]) == ({"dns": {"a": "done"}}, "free")
    assert {one["type"] for one in status["conditions"]} == {"Resolved", "Ready"}


async def test_unselected(server, start):
    """When an object has left the selector and `unselected` is True, it should be cleaned up once it is deleted, not before."""
    cleaned = []

    async def idle(_shop, _context):
        pass

    async def clean_up(obj, _context):
        cleaned.append(obj.name)

    manager = await start()
    shops = manager.factory.informer(SHOPS, label_selector="colour=blue")
    manager.controller(shops, idle).finalizer("released.test/domain", clean_up, unselected=True)
    server.create(SHOPS, shop("a", labels={"colour": "blue"}))
    await asyncio.sleep(5)
    server.patch(SHOPS, "a", {"metadata": {"labels": {"colour": "green"}}})
    await asyncio.sleep(120)
    assert cleaned == []
    server.delete(SHOPS, "a")
    await asyncio.sleep(120)
    assert (cleaned, server.objects(SHOPS)) == (["a"], [])
