"""The released functions that write one object."""

import asyncio
from functools import partial

from informer.resources import (
    CONFIG_MAPS,
    DEPLOYMENTS,
    NODES,
)
from tests.released.manual.support import (
    WEBSITES,
    managing,
    named,
    scenario,
    stored,
    websites,
)


async def reconciled(server, reconcile, resource=WEBSITES):
    """Run a controller for a while, and return the resource's first object."""
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(resource), reconcile)
        await asyncio.sleep(5)
    return server.objects(resource)[0]


@scenario("writes/publish")
async def _(names):
    async with websites() as (server, _api):
        assert (await reconciled(server, names["publish"]))["status"]["domain"] == "a.test"
        assert stored(server, CONFIG_MAPS)["a"]["data"] == {"domain": "a.test"}


@scenario("writes/add_alias")
async def _(names):
    async with websites(aliases=["m"]) as (server, _api):
        assert (await reconciled(server, names["add_alias"]))["spec"]["aliases"] == ["m", "www"]


@scenario("writes/record_domain")
async def _(names):
    async with websites() as (server, _api):
        assert (await reconciled(server, names["record_domain"]))["status"] == {"domains": ["a.test"]}


@scenario("typed/set_image")
async def _(names):
    async def reconcile(website, context):
        await names["set_image"](context, website.name, "v2")

    web = {"name": "web", "image": "v1", "args": ["-v"]}
    async with websites(containers=[web]) as (server, _api):
        assert (await reconciled(server, reconcile))["spec"]["containers"] == [web | {"image": "v2"}]


@scenario("writes/release_node")
async def _(names):
    async def reconcile(node, context):
        await names["release_node"](context, node.name)

    async with websites() as (server, _api):
        server.create(NODES, named("node-1", labels={"example.test/cordoned": ""}) | {"spec": {"unschedulable": True}})
        assert not (await reconciled(server, reconcile, NODES)).get("spec")


@scenario("writes/remove_taint")
async def _(names):
    async with websites() as (server, _api):
        server.create(NODES, named("node-1") | {"spec": {"taints": [{"key": "ours"}, {"key": "theirs"}]}})
        node = await reconciled(server, partial(names["remove_taint"], key="ours"), NODES)
        assert node["spec"]["taints"] == [{"key": "theirs"}]


@scenario("writes/make_room")
async def _(names):
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        server.create(NODES, named("node-1"))
        server.create(DEPLOYMENTS, named("shop/web") | {"spec": {"replicas": 1}})
        manager.singleton(names["make_room"])
        await asyncio.sleep(5)
        assert stored(server, NODES)["node-1"]["spec"] == {"unschedulable": True}
        assert stored(server, DEPLOYMENTS)["web"]["spec"]["replicas"] == 3


@scenario("ownership/remove_entry")
async def _(names):
    async with websites() as (server, _api), managing(server.api_client()) as manager:
        server.create(WEBSITES, named("shop/b") | {"spec": {"domain": "b.test"}})
        controller = manager.controller(manager.factory.informer(WEBSITES), names["add_entry"])
        controller.finalizer("example.test/index", names["remove_entry"])
        await asyncio.sleep(5)
        assert stored(server, CONFIG_MAPS)["index"]["data"] == {"a": "a.test", "b": "b.test"}
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(5)
        assert stored(server, CONFIG_MAPS)["index"]["data"] == {"b": "b.test"}


@scenario("ownership/deploy")
async def _(names):
    async def reconcile(_website, context):
        await names["deploy"](context, deployments, named("web") | {"spec": {"paused": True}}, 3)

    async with websites() as (server, _api), managing(server.api_client()) as manager:
        deployments = manager.factory.informer(DEPLOYMENTS)
        manager.controller(manager.factory.informer(WEBSITES), reconcile).owns(deployments)
        await asyncio.sleep(5)
        server.patch(WEBSITES, "a", {"spec": {"domain": "b.test"}}, namespace="shop")
        await asyncio.sleep(5)
        assert stored(server, DEPLOYMENTS)["web"]["spec"] == {"paused": True, "replicas": 3}
