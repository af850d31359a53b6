"""How a reconcile sets back a field that has changed since it was read."""

import asyncio

import pytest
from attrs import evolve

import eviction
from informer import ApiError
from informer.controller import Condition
from informer.resources import POD_DISRUPTION_BUDGETS, PODS
from tests.controller.operating import NODES, WEBSITES, website
from tests.controller.writes.concurrent_edits import INITIAL, site_model
from tests.models.reading import REQUIRED, make
from tests.models.writing import reconciled, run

Site = site_model("attrs")
Node = make("attrs", spec=(make("attrs", unschedulable=(bool, False)), REQUIRED))
READY = Condition("Ready", True, "Published")


def other_client(server, **patch):
    return server.patch(WEBSITES, "a", patch, namespace="shop")


def setting(**fields):
    return lambda obj: evolve(obj, spec=evolve(obj.spec, **fields))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("way", ["uncordon", "edit"])
async def test_after_a_drain(server, way):
    """When a reconcile has drained a node, `uncordon` and `edit` should undo the cordon."""
    for resource in (NODES, PODS, POD_DISRUPTION_BUDGETS):
        server.add_resource(resource)
    server.create(NODES, {"metadata": {"name": "n"}, "spec": {}})

    async def act(_, context):
        async with server.api_client() as api:
            await eviction.drain(api, "n", timeout=30)
            await asyncio.sleep(1)
            if way == "uncordon":
                await eviction.uncordon(api, "n")
            else:
                await context.edit(NODES, "n", setting(unschedulable=False), model=Node)

    server.create(WEBSITES, website())
    await run(server, Site, act, {NODES: Node})
    assert not server.get(NODES, "n")["spec"].get("unschedulable")


@pytest.mark.parametrize("way", ["wrote", "edit"])
async def test_after_a_write_with_another_client(server, way):
    """When the cache lacks a write with the program's own client, `wrote` and a dict, or `edit`, should undo it."""

    async def act(_, context):
        with server.drop_events():
            response = other_client(server, spec={"size": 2})
            if way == "wrote":
                context.wrote(WEBSITES, response)
                await context.patch({"spec": {"size": 1}})
            else:
                await context.edit(WEBSITES, "a", setting(size=1), model=Site)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["size"] == 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("way", "ports"), [("exact", [1, 2]), ("version", [1, 2, 3]), ("edit", [1, 2, 3])])
async def test_precondition_from_a_fresh_read(server, way, ports):
    """When a list is built from a fresh read, that read's version or `edit` should write it, whereas `exact` conflicts."""

    async def act(_, context):
        other_client(server, spec={"ports": [1, 2]})
        await context.patch_status({}, READY)
        fresh = await context.get(WEBSITES, "a")
        patch = {"spec": {"ports": [*fresh["spec"]["ports"], 3]}}
        if way == "exact":
            with pytest.raises(ApiError, match="409"):
                await context.patch(patch, exact=True)
        elif way == "version":
            await context.patch(patch | {"metadata": {"resourceVersion": fresh.resource_version}})
        else:
            await context.edit(WEBSITES, "a", lambda site: setting(ports=[*site.spec.ports, 3])(site), model=Site)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["ports"] == ports


@pytest.mark.parametrize("way", ["instance", "dict"])
async def test_clearing_a_condition_that_was_just_set(server, way):
    """When a reconcile has just set a condition, a dict should clear it, unlike an instance with `replace=True`."""

    async def act(site, context):
        await context.patch_status({}, READY)
        if way == "instance":
            await context.patch_status(evolve(site.status, conditions=None), replace=True)
        else:
            await context.patch_status({"conditions": None})

    assert ("conditions" in (await reconciled(server, Site, INITIAL, act, INITIAL))["status"]) == (way == "instance")
