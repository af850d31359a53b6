"""Each piece of advice in the warning about a nested `Condition` leads to a condition that kubectl can read."""

from datetime import UTC, datetime

import pytest

from informer.controller import Condition
from tests.controller.writes.stepping import warnings
from tests.crds import crd
from tests.real.test_write_mistakes_real import new_resource
from tests.real.test_writes_real import Place, during_a_run

pytestmark = [pytest.mark.real, pytest.mark.one_client]

READY = Condition("Ready", True, "Published")
READY_DICT = {"type": "Ready", "status": "True", "reason": "Published", "lastTransitionTime": datetime.now(UTC)}


async def install(core, subresources):
    gadgets = new_resource()
    await core.install(crd(group=gadgets.group, subresources=subresources), gadgets)
    await core.discovered(gadgets)
    place = Place(core, await core.namespace())
    await place.create(gadgets, "own")
    return gadgets, place


async def is_seen(place, gadgets, name, wanted="condition=Ready"):
    wait = f"kubectl wait gadgets.{gadgets.group}/{name} -n {place.name} --for='{wanted}' --timeout=0"
    return "condition met" in await place.cluster.shell(f"{wait} || true")


def advice(caplog):
    (line,) = [line for line in warnings(caplog) if "nested Condition" in line]
    return line


async def test_advice_with_a_status_subresource(core, caplog):
    """When the condition becomes a separate argument, it should be seen on the reconciled object and on another."""
    gadgets, place = await install(core, ["status"])
    async with during_a_run(core.client, gadgets, place.name) as (context, _):
        await context.patch_status({"conditions": [READY]})
        assert not await is_seen(place, gadgets, "own")
        assert "patch_status({}, condition)" in advice(caplog)
        await context.patch_status({}, READY)
        assert await is_seen(place, gadgets, "own")

        await place.create(gadgets, "other")
        await context.patch_object(gadgets, "other", {"status": {"conditions": [READY]}}, subresource="status")
        assert not await is_seen(place, gadgets, "other")
        assert 'for another object, patch_object(…, {}, condition, subresource="status")' in advice(caplog)
        await context.patch_object(gadgets, "other", {}, READY, subresource="status")
        assert await is_seen(place, gadgets, "other")


@pytest.mark.parametrize("verb", ["patch", "patch_object", "json_patch", "apply"])
async def test_advice_without_a_status_subresource(core, caplog, verb):
    """When the CRD has no status subresource and the condition becomes a dict, it should be seen."""
    gadgets, place = await install(core, [])
    async with during_a_run(core.client, gadgets, place.name) as (context, _):
        name = "child" if verb == "apply" else "own"
        for condition in (READY, READY_DICT):
            status = {"conditions": [condition]}
            arguments = {
                "patch": [{"status": status}],
                "patch_object": [gadgets, name, {"status": status}],
                "json_patch": [gadgets, name, [{"op": "add", "path": "/status", "value": status}]],
                "apply": [gadgets, {"metadata": {"name": name}, "status": status}],
            }
            await getattr(context, verb)(*arguments[verb])
            assert await is_seen(place, gadgets, name) == (condition is READY_DICT)
    assert "Without that subresource, or outside status.conditions, write the whole list as dicts" in advice(caplog)


async def test_advice_for_another_list(core, caplog):
    """When a condition outside `status.conditions` becomes a dict, it should be seen there."""
    gadgets, place = await install(core, ["status"])
    wanted = "jsonpath={.status.route.conditions[0].status}=True"
    async with during_a_run(core.client, gadgets, place.name) as (context, _):
        for condition in (READY, READY_DICT):
            await context.patch_status({"route": {"conditions": [condition]}})
            assert await is_seen(place, gadgets, "own", wanted) == (condition is READY_DICT)
    assert "status.route.conditions[0]" in advice(caplog)
