"""List items that come from the cache of an informer with `decode=`."""

import asyncio
from copy import deepcopy

import msgspec
import pytest
from attrs import define

from eviction import Drainer
from informer import KubeObject
from informer.resources import PODS
from tests.controller.managing import managing, named
from tests.eviction.drains.simulation import Simulation


@define
class Container:
    name: str
    image: str


@define
class Spec:
    containers: list[Container]


@define
class Pod:
    spec: Spec


def decode(obj):
    return msgspec.json.decode(obj.raw, type=Pod)


def upgraded(pod):
    pod = deepcopy(pod)
    pod.spec.containers[0].image = "web:2"
    return pod


@pytest.fixture
async def server():
    async with Simulation() as server:
        for name in "ab":
            container = {"name": "web", "image": "web:1", "args": ["--serve"]}
            server.create(PODS, named(f"shop/{name}") | {"spec": {"containers": [container]}})
        yield server


async def args_after(server, manager, write, image="web:2"):
    """Call `write(context, name)` for both pods, and return the `args` that they then have."""

    async def reconcile(context):
        for name in "ab":
            await write(context, name)

    manager.singleton(reconcile)
    await asyncio.sleep(5)
    containers = [server.get(PODS, name, namespace="shop")["spec"]["containers"][0] for name in "ab"]
    assert [container["image"] for container in containers] == [image] * 2
    return [container.get("args") for container in containers]


def patching(spec_of):
    return lambda context, name: context.patch_object(PODS, name, {"spec": spec_of(name)}, namespace="shop")


@pytest.mark.parametrize("caches_metadata", [False, True])
async def test_patch_of_decoded_items_is_refused(server, caplog, caches_metadata):
    """When patches have list items from a `decode` function, it should raise, and advise `edit`."""
    async with managing(server.api_client()) as manager:
        pods = manager.factory.informer(PODS, decode=decode).lister
        if caches_metadata:
            manager.factory.informer(PODS, namespace="shop", metadata_only=True)
        write = patching(lambda name: upgraded(pods[f"shop/{name}"]).spec)
        assert await args_after(server, manager, write, "web:1") == [["--serve"]] * 2
    assert "TypeError: the items of spec.containers would lose every field" in caplog.text
    assert "context.edit" in caplog.text


async def test_patch_of_a_stripped_kube_object_is_refused(server, caplog):
    """When `decode` returns a `KubeObject` without some fields of its items, it should refuse a patch of instances."""

    def strip(obj):
        body = obj.to_dict()
        body["spec"]["containers"][0].pop("args", None)
        return KubeObject.parse(msgspec.json.encode(body))

    async with managing(server.api_client()) as manager:
        pods = manager.factory.informer(PODS, decode=strip).lister
        write = patching(lambda name: upgraded(decode(pods[f"shop/{name}"])).spec)
        assert await args_after(server, manager, write, "web:1") == [["--serve"]] * 2
    assert "the items of spec.containers would lose every field" in caplog.text


@pytest.mark.parametrize(
    ("write", "args"),
    [
        (lambda context, name: context.edit(PODS, name, upgraded, namespace="shop", model=Pod), ["--serve"]),
        (patching(lambda _: {"containers": [{"name": "web", "image": "web:2"}]}), None),
    ],
)
async def test_edit_and_dicts_are_silent(server, caplog, write, args):
    """When an edit keeps the undeclared fields, or dicts replace the items deliberately, it should not warn."""
    async with managing(server.api_client()) as manager:
        manager.factory.informer(PODS, decode=decode)
        assert await args_after(server, manager, write) == [args] * 2
    assert caplog.messages == []


async def test_informer_of_a_drainer_causes_no_refusal(server, caplog):
    """When only a `Drainer` watches pods, it should not blame a `decode=` that the program never passed."""
    server.pod(*server.nodes(1))
    server.budget("web", 0)
    async with managing(server.api_client()) as manager:
        await Drainer(manager.factory, wake=lambda _: None).step("n0")
        await args_after(server, manager, patching(lambda _: Spec([Container("web", "web:2")])))
        assert PODS in [informer.resource for informer in manager.factory.informers]
    assert "decode=" not in caplog.text
