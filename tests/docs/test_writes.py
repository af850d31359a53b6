"""Run the examples of writes.md, and check that they do what the page says."""

import asyncio
import json

import pytest
import pytest_asyncio

from informer import ApiError, KubeObject
from informer.resources import DEPLOYMENTS
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, once, operating, owners, website
from tests.docs.pages import page, program, tables


@pytest_asyncio.fixture
async def server():
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, NODES, DEPLOYMENTS]) as server:
        server.create(WEBSITES, website())
        yield server


async def test_publish_creates_an_owned_config_map_and_a_status(server):
    """When `publish` from docs/writes.md reconciles a Website custom resource, it should create a ConfigMap owned by
    the Website and set the Website's status.
    """
    await once(server, program("writes", "publish")["publish"])
    assert owners(server.get(CONFIG_MAPS, "a", namespace="shop")) == ["a"]
    assert server.objects(WEBSITES)[0]["status"]["domain"] == "a.test"


async def test_add_alias_keeps_a_concurrently_added_item(server):
    """When a user adds an item to `spec.aliases` while `add_alias` from docs/writes.md is adding another, the list
    should end up with both items.
    """

    async def reconcile(obj, context):
        if "aliases" not in obj["spec"]:
            server.patch(WEBSITES, "a", {"spec": {"aliases": ["mine"]}}, namespace="shop")
        await program("writes", "add_alias")["add_alias"](obj, context)

    async with operating(server, reconcile):
        await asyncio.sleep(2)
    assert server.objects(WEBSITES)[0]["spec"]["aliases"] == ["mine", "www"]


async def test_patch_object_neither_creates_nor_adopts(server):
    """When `context.patch_object` labels a missing Deployment, it should raise a 404 instead of creating it. On an
    existing Deployment, it should add the label but no ownerReference.
    """

    async def label(_website, context):
        await context.patch_object(DEPLOYMENTS, "web", {"metadata": {"labels": {"example.test/website": "a"}}})

    with pytest.raises(ApiError) as raised:
        await once(server, label)
    assert (raised.value.status, server.objects(DEPLOYMENTS)) == (404, [])

    server.create(DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}}})
    await once(server, label)
    (deployment,) = server.objects(DEPLOYMENTS)
    assert deployment["metadata"]["labels"] == {"app": "web", "example.test/website": "a"}
    assert "ownerReferences" not in deployment["metadata"]


async def test_deleted_website_removes_only_its_own_shared_key(server):
    """When a Website custom resource is deleted, the example finalizer in docs/writes.md should remove that
    Website's entry from a shared ConfigMap and keep the entries of other Websites.
    """
    server.create(WEBSITES, website("b"))
    names = program("writes", "remove_entry")

    def add_finalizer(_manager, controller):
        controller.finalizer("example.test/f", names["remove_entry"])

    async with operating(server, names["add_entry"], add_finalizer):
        await asyncio.sleep(1)
        assert server.get(CONFIG_MAPS, "index", namespace="shop")["data"] == {"a": "a.test", "b": "b.test"}
        server.delete(WEBSITES, "a", namespace="shop")
        await asyncio.sleep(1)
    assert server.get(CONFIG_MAPS, "index", namespace="shop")["data"] == {"b": "b.test"}


@pytest.mark.parametrize(("call", "ports"), tables(page("writes"))["Status"])
async def test_status_patches_give_the_documented_results(server, call, ports):
    """When each `patch_status` call in the table of docs/writes.md runs, `status.ports` should get the value that the
    table shows.
    """

    async def reconcile(_website, context):
        await context.patch_status({"ports": {"http": 80}})
        await eval(call.strip("`"), {"patch_status": context.patch_status})

    await once(server, reconcile)
    assert server.objects(WEBSITES)[0]["status"]["ports"] == json.loads(ports.strip("`"))


async def test_remove_taint_raises_if_the_taints_have_changed(server):
    """When a Node's taints have changed since it was read, `remove_taint` from docs/writes.md should raise instead of
    removing the wrong taint.
    """
    a, b, c = ({"key": key, "effect": "NoSchedule"} for key in "abc")
    stale = KubeObject.parse(
        json.dumps(server.create(NODES, {"metadata": {"name": "n"}, "spec": {"taints": [a, b, c]}})).encode()
    )
    remove_taint = program("writes", "remove_taint")["remove_taint"]
    await once(server, lambda _, context: remove_taint(stale, context, "a"))
    with pytest.raises(ApiError, match=r"422.*operations\[0\]"):
        await once(server, lambda _, context: remove_taint(stale, context, "b"))
    assert server.objects(NODES)[0]["spec"]["taints"] == [b, c]


async def test_set_image_keeps_the_rest_of_the_list(server):
    """When `set_image` from docs/models.md runs, it should keep undeclared fields and the other containers."""
    web, sidecar = {"name": "web", "image": "v1", "args": ["-v"]}, {"name": "sidecar"}
    server.patch(WEBSITES, "a", {"spec": {"containers": [web, sidecar]}}, namespace="shop")
    await once(server, lambda _, context: program("models", "set_image")["set_image"](context, "a", "v2"))
    assert server.objects(WEBSITES)[0]["spec"]["containers"] == [web | {"image": "v2"}, sidecar]
