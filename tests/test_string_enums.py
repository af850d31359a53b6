"""A member of a `class X(str, Enum)` counts as its value, although it formats as its name."""

import asyncio
from enum import Enum

import pytest

from eviction import PodRef, drain
from informer import IncompleteError, InformerFactory, LabelSelector, Resource, checks, wait_for_deletion
from informer.controller import Condition, Manager
from informer.resources import CONFIG_MAPS, EVENTS
from informer.testing import FakeApiServer
from tests.controller.operating import WEBSITES, config_map, once, operating, website
from tests.eviction.drains.observing import drainer_of
from tests.eviction.drains.simulation import Simulation


def member(value):
    return Enum("Names", {"MEMBER": value}, type=str).MEMBER


@pytest.fixture
async def shop():
    """A server with the website `shop/a` and the ConfigMap `shop/c`, which has the label `app=web`."""
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS]) as server:
        server.create(WEBSITES, website())
        server.create(CONFIG_MAPS, config_map(namespace="shop", labels={"app": "web"}))
        yield server


@pytest.mark.parametrize(
    "options",
    [
        {"label_selector": member("app=web")},
        {"field_selector": member("metadata.name=c")},
        {"namespace": member("shop")},
        {"namespace": [member("shop")]},
    ],
    ids=["labels", "fields", "namespace", "namespaces"],
)
async def test_informer_selects_by_value(shop, options):
    """When an informer's selection and a lookup are members, it should find the object."""
    async with shop.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(CONFIG_MAPS, **options)
        await informer.wait_for_sync()
        assert informer.lister.get(member("c"), namespace=member("shop")).key == "shop/c"
        assert "MEMBER" not in informer.name


async def test_quarantined_object_makes_its_namespace_incomplete(shop):
    """When a complete listing of a member's namespace omits a quarantined object, it should raise."""
    async with shop.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(CONFIG_MAPS, checks=[checks.known_bad({"shop/c"})])
        await informer.wait_for_sync()
        with pytest.raises(IncompleteError):
            informer.lister.list(namespace=member("shop"), require_complete=True)


async def test_existing_object_is_not_taken_for_deleted(shop):
    """When a wait for a deletion names an existing object with members, it should time out."""
    async with shop.api_client() as api:
        with pytest.raises(TimeoutError, match="shop/c still exists"):
            await wait_for_deletion(api, CONFIG_MAPS, member("c"), namespace=member("shop"), timeout=5)


def test_values_are_spelled_by_value():
    """When a resource, a selector or a pod is built from members, it should spell their values."""
    resource = Resource(member("apps"), member("v1"), member("deployments"), kind=member("Deployment"))
    assert (resource.path(), f"{resource.api_version} {resource.kind}") == (
        "/apis/apps/v1/deployments",
        "apps/v1 Deployment",
    )
    tier = {"key": member("tier"), "operator": member("In"), "values": [member("front")]}
    assert str(LabelSelector({member("app"): member("web")}, [tier])) == "app=web,tier in (front)"
    assert PodRef(name=member("p"), namespace=member("shop"), uid="u").key == "shop/p"


async def test_context_writes_by_value(shop):
    """When a reconcile names an object and a condition with members, it should write their values."""

    async def act(_, context):
        await context.patch_object(CONFIG_MAPS, member("c"), {"data": {"a": "new"}}, namespace=member("shop"))
        await context.patch_status({}, Condition(member("Ready"), member("True"), member("Served")))

    await once(shop, act)
    assert shop.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"a": "new"}
    (condition,) = shop.get(WEBSITES, "a", namespace="shop")["status"]["conditions"]
    assert (condition["type"], condition["status"], condition["reason"]) == ("Ready", "True", "Served")


async def test_added_key_is_spelled_by_value(shop):
    """When a member is added to a controller as a key, `context.key` should format as the member's value."""
    keys = []

    async def reconcile(_, context):
        keys.append(f"{context.key}")

    async with operating(shop, reconcile) as (_, controller):
        await asyncio.sleep(5)
        controller.add(member("shop/a"))
        await asyncio.sleep(5)
    assert keys == ["shop/a", "shop/a"]


async def apply_as(server, name, data, **options):
    """Run an operator that applies the ConfigMap `shop/child`, and return the stored object."""

    async def reconcile(_, context):
        await context.apply(CONFIG_MAPS, {"metadata": {"name": "child"}, "data": data}, **options)
        applied.set()

    applied = asyncio.Event()
    settings = {"leader_election": False, "port": None, "handle_signals": False}
    async with server.api_client() as api, Manager(name, api=api, **settings) as manager:
        manager.controller(manager.factory.informer(WEBSITES), reconcile)
        running = asyncio.create_task(manager.run())
        await asyncio.wait_for(applied.wait(), 60)
        await manager.stop()
        await running
    return server.get(CONFIG_MAPS, "child", namespace="shop")


async def test_field_manager_is_the_value(shop):
    """When a manager's name is a member, it should write as its value, and be able to take the fields of its name."""
    await apply_as(shop, "Names.MEMBER", {"kept": "1", "omitted": "1"})
    child = await apply_as(shop, member("websites"), {"kept": "2"}, take_fields_of=["Names.MEMBER"])
    assert child["data"] == {"kept": "2"}
    assert {entry["manager"] for entry in child["metadata"]["managedFields"]} == {"websites"}


async def step_until_drained(api, node):
    async with drainer_of(api) as drainer:
        for _ in range(60):
            progress = await drainer.step(node)
            await asyncio.sleep(1)
    assert progress.done


@pytest.mark.parametrize("run", [drain, step_until_drained])
async def test_drain_evicts_the_pods_of_the_value(run):
    """When a node is given as a member, it should be drained only after its pod has gone."""
    async with Simulation() as server, server.api_client() as api:
        pod = server.pod(*server.nodes(1))
        await run(api, member("n0"))
        assert [name for _, _, name in server.evicted] == [pod]
