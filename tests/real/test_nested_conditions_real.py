"""Each piece of advice in the error about a nested `Condition` leads to a condition that kubectl can read."""

from datetime import UTC, datetime

import pytest

from informer.controller import Condition
from tests.crds import crd
from tests.real.test_write_mistakes_real import new_resource
from tests.real.writing import Place, during_a_run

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


async def is_seen(place, gadgets, name):
    wait = f"kubectl wait gadgets.{gadgets.group}/{name} -n {place.name} --for=condition=Ready --timeout=0"
    return "condition met" in await place.cluster.shell(f"{wait} || true")


async def test_advice_with_a_status_subresource(core):
    """When the condition becomes a separate argument, it should be seen on the reconciled object and on another."""
    gadgets, place = await install(core, ["status"])
    async with during_a_run(core.client, gadgets, place.name) as (context, _):
        with pytest.raises(TypeError, match=r"patch_status\(\{\}, condition\), or patch_object"):
            await context.patch_status({"conditions": [READY]})
        assert not await is_seen(place, gadgets, "own")
        await context.patch_status({}, READY)
        assert await is_seen(place, gadgets, "own")

        await place.create(gadgets, "other")
        await context.patch_object(gadgets, "other", {}, READY, subresource="status")
        assert await is_seen(place, gadgets, "other")


async def test_advice_without_a_status_subresource(core):
    """When the CRD has no status subresource and the condition becomes a dict, it should be seen."""
    gadgets, place = await install(core, [])
    async with during_a_run(core.client, gadgets, place.name) as (context, _):
        with pytest.raises(TypeError, match="Without the status subresource.*write a dict"):
            await context.patch({"status": {"conditions": [READY]}})
        await context.patch({"status": {"conditions": [READY_DICT]}})
        assert await is_seen(place, gadgets, "own")
