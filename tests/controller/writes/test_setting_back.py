"""Patches that cannot tell what the caller means: their warning, and the replacements in docs/upgrading.md."""

from __future__ import annotations

import asyncio

import pytest
from attrs import evolve

import eviction
from informer import ApiError
from informer.controller import Condition
from informer.resources import POD_DISRUPTION_BUDGETS, PODS
from tests.controller.operating import CONFIG_MAPS, NODES, WEBSITES, once, website
from tests.controller.writes.concurrent_edits import INITIAL, site_model
from tests.controller.writes.test_instances import replaced, warnings
from tests.models.reading import REQUIRED, each_library, make
from tests.models.writing import reconciled, run

Site = site_model("attrs")
Node = make("attrs", spec=(make("attrs", unschedulable=(bool, False)), REQUIRED))
READY = Condition("Ready", True, "Published")


def other_client(server, **patch):
    return server.patch(WEBSITES, "a", patch, namespace="shop")


def setting(**fields):
    return lambda obj: evolve(obj, spec=evolve(obj.spec, **fields))


@each_library
@pytest.mark.parametrize("part", ["spec", "status"])
async def test_warning_names_the_unsent_field_once(server, library, part, caplog):
    """When patches leave out a field whose newer value is in the cache, one warning should name it."""

    async def act(site, context):
        other_client(server, **{part: {"size": 2}})
        await asyncio.sleep(1)
        for weight in (2, 3):
            changed = replaced(getattr(site, part), weight=weight)
            await (context.patch({"spec": changed}) if part == "spec" else context.patch_status(changed))

    stored = (await reconciled(server, site_model(library), INITIAL, act, INITIAL))[part]
    assert (stored["size"], stored["weight"]) == (2, 3)
    (warning,) = warnings(caplog)
    assert f"{part}.size is not sent" in warning
    assert "ignore this warning" in warning


@pytest.mark.parametrize("shown_by", ["response", "edit"])
async def test_warning_while_the_cache_lags(server, shown_by, caplog):
    """When only a request of the reconcile has shown the newer value, the patch should still warn."""

    async def act(site, context):
        with server.drop_events():
            if shown_by == "edit":
                await context.edit(WEBSITES, "a", setting(size=2), model=Site)
            else:
                other_client(server, spec={"size": 2})
                await context.patch_status({}, READY)
            await context.patch({"spec": site.spec})

    await reconciled(server, Site, INITIAL, act)
    assert "spec.size is not sent" in warnings(caplog)[0]


@each_library
async def test_no_warning_for_ordinary_patches(server, library, caplog):
    """When only conditions, metadata, undeclared fields and sent fields have changed, patches should not warn."""

    async def act(site, context):
        other_client(server, metadata={"labels": {"a": "b"}}, spec={"undeclared": 1, "size": 2})
        await context.patch_status({}, READY)
        await context.patch_status(replaced(site.status, size=3))
        await context.patch({"spec": replaced(site.spec, size=3)})
        await context.patch({"spec": site.spec})

    await reconciled(server, site_model(library), INITIAL, act, INITIAL)
    assert warnings(caplog) == []


@pytest.mark.parametrize("way", ["instance", "uncordon", "edit"])
async def test_after_a_drain(server, way):
    """When a reconcile has drained a node, `uncordon` and `edit` should undo the cordon, unlike an earlier instance."""
    for resource in (NODES, PODS, POD_DISRUPTION_BUDGETS):
        server.add_resource(resource)
    server.create(NODES, {"metadata": {"name": "n"}, "spec": {}})

    async def act(_, context):
        node = await context.get(NODES, "n", model=Node)
        async with server.api_client() as api:
            await eviction.drain(api, "n", timeout=30)
            await asyncio.sleep(1)
            if way == "instance":
                await context.patch_object(NODES, "n", {"spec": evolve(node.spec, unschedulable=False)})
            elif way == "uncordon":
                await eviction.uncordon(api, "n")
            else:
                await context.edit(NODES, "n", setting(unschedulable=False), model=Node)

    server.create(WEBSITES, website())
    await run(server, Site, act, {NODES: Node})
    assert server.get(NODES, "n")["spec"].get("unschedulable", False) == (way == "instance")


@pytest.mark.parametrize(("way", "size"), [("instance", 2), ("wrote", 1), ("edit", 1)])
async def test_after_a_write_with_another_client(server, way, size):
    """When the cache lacks a write with the program's own client, `wrote` and a dict, or `edit`, should undo it."""

    async def act(site, context):
        with server.drop_events():
            response = other_client(server, spec={"size": 2})
            if way == "instance":
                await context.patch_status({}, READY)
                await context.patch({"spec": site.spec})
            elif way == "wrote":
                context.wrote(WEBSITES, response)
                await context.patch({"spec": {"size": 1}})
            else:
                await context.edit(WEBSITES, "a", setting(size=1), model=Site)

    assert (await reconciled(server, Site, INITIAL, act))["spec"]["size"] == size


@pytest.mark.parametrize(("way", "weight"), [("instance", 2), ("dict", 3), ("edit", 3)])
async def test_copy_of_a_second_get(server, way, weight):
    """When a field changes before and after a second read, a dict or `edit` should keep its value, unlike a copy."""

    async def act(_, context):
        other_client(server, spec={"weight": 2})
        await context.patch_status({}, READY)
        fresh = await context.get(WEBSITES, "a", model=Site)
        other_client(server, spec={"weight": 3})
        if way == "edit":
            await context.edit(WEBSITES, "a", setting(size=5), model=Site)
        else:
            await context.patch({"spec": evolve(fresh.spec, size=5) if way == "instance" else {"size": 5}})

    spec = (await reconciled(server, Site, INITIAL, act))["spec"]
    assert (spec["size"], spec["weight"]) == (5, weight)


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


async def test_warning_does_not_change_later_keys(server, caplog):
    """When a newer state is read only for the warning, its spelling of a key should not reach a later write."""
    spec = make("attrs", pod_cidr=(str, ""))
    server.add_resource(NODES)
    server.create(NODES, {"metadata": {"name": "n"}, "spec": {}})
    server.create(WEBSITES, website())

    async def act(_, context):
        node = await context.get(NODES, "n", model=make("attrs", spec=(spec, REQUIRED)))
        server.patch(NODES, "n", {"spec": {"podCIDR": "a"}})
        await context.get(NODES, "n")
        await context.patch_object(NODES, "n", {"spec": node.spec})
        return await context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": spec(pod_cidr="b")})

    assert (await once(server, act))["data"] == {"podCidr": "b"}
    assert "is not sent" in caplog.text
