"""The programs of the page on writes do what it says."""

from __future__ import annotations

import asyncio

import pytest_asyncio

from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, once, operating, owners, website
from tests.docs.pages import program

DEPLOYMENTS = program("writes", "make_room")["DEPLOYMENTS"]


@pytest_asyncio.fixture
async def server():
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, NODES, DEPLOYMENTS]) as server:
        server.create(WEBSITES, website())
        yield server


async def test_publish(server):
    """When the first program runs, the Website should own a ConfigMap and have a status."""
    await once(server, program("writes", "publish")["publish"])
    assert owners(server.get(CONFIG_MAPS, "a", namespace="shop")) == ["a"]
    assert server.objects(WEBSITES)[0]["status"]["url"] == "https://a.test"


async def test_add_alias(server):
    """When a person edits the list during a run, both items should be there in the end."""

    async def reconcile(obj, context):
        if "aliases" not in obj["spec"]:
            server.patch(WEBSITES, "a", {"spec": {"aliases": ["mine"]}}, namespace="shop")
        await program("writes", "add_alias")["add_alias"](obj, context)

    async with operating(server, reconcile):
        await asyncio.sleep(2)
    assert server.objects(WEBSITES)[0]["spec"]["aliases"] == ["mine", "www"]


async def test_make_room(server):
    """When other objects are patched, the node should be cordoned and the Deployment scaled."""
    server.create(NODES, {"metadata": {"name": "node-1"}})
    server.create(DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "shop"}, "spec": {"replicas": 1}})
    await once(server, lambda _, context: program("writes", "make_room")["make_room"](context))
    assert [server.objects(one)[0]["spec"] for one in (NODES, DEPLOYMENTS)] == [
        {"unschedulable": True},
        {"replicas": 3},
    ]


async def test_routes_and_shares(server):
    """When one of two Websites is deleted, its route and its share should go, and the other's stay."""
    server.create(WEBSITES, website("b"))
    names = program("writes", "remove_route") | program("writes", "leave")

    def both(first, second):
        async def call(obj, context):
            await names[first](obj, context)
            await names[second](obj, context)

        return call

    finalize = both("remove_route", "leave")
    async with operating(server, both("add_route", "enter"), lambda _, one: one.finalizer("example.test/f", finalize)):
        await asyncio.sleep(1)
        assert len(server.objects(CONFIG_MAPS)) == 3
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    found = {
        (one["metadata"]["namespace"], one["metadata"]["name"]): one["data"] for one in server.objects(CONFIG_MAPS)
    }
    assert found == {("gateway", "shop.b"): {"domain": "b.test"}, ("shop", "index"): {"b": "b.test"}}
