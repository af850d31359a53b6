"""On a real API server, no write loses another client's data under default settings."""

import asyncio
import uuid
from contextlib import nullcontext

import pytest

from informer import ApiError
from informer.resources import NODES
from tests.controller.managing import managing
from tests.controller.writes.second_client import VERBS, Interleaving
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]


async def test_second_clients_data_survives_every_verb(core: Cluster):
    """When a second client writes between any two requests of a reconcile, its objects, keys and list items should
    survive every call, and the items that it has removed should not come back.
    """
    widgets = await core.widgets()
    stored = set()
    for seed in range(3):
        interleaving = Interleaving(core.client, widgets, await core.namespace(), seed)
        await interleaving.play(30)
        assert interleaving.refused
        stored |= interleaving.stored.keys()
    assert stored == set(VERBS)


@pytest.mark.parametrize("managed_fields", ["cached", "stripped", "none"])
async def test_taints_of_others_survive(core: Cluster, managed_fields):
    """When another client taints the reconciled Node, a patch of the cached taints should get 409, an apply of a taint
    should raise, and so should a status patch with another uid. An edit should add the taint.
    """
    name = f"informer-test-{uuid.uuid4().hex[:10]}"
    theirs, mine = ({"key": f"example.test/{key}", "effect": "NoSchedule"} for key in ("theirs", "mine"))
    # The taint that a new Node gets can be removed at any moment, so another one keeps the list from disappearing.
    first = {"key": "informer.test/first", "effect": "NoSchedule"}
    await core.own(NODES, {"metadata": {"name": name}, "spec": {"taints": [first]}})
    if managed_fields == "none":
        await core.patch(NODES, name, {"metadata": {"managedFields": [{}]}})
    done = asyncio.get_running_loop().create_future()

    def tainting(node):
        node["spec"]["taints"].append(mine)
        return node

    async def act(node, context):
        await core.patch(NODES, name, [{"op": "add", "path": "/spec/taints/-", "value": theirs}])
        with pytest.raises(ApiError, match=r"409.*spec\.taints"):
            await context.patch({"spec": {"taints": [*node["spec"]["taints"], mine]}})
        with pytest.raises(ValueError, match=r"spec\.taints.*edit"):
            await context.apply(NODES, {"metadata": {"name": name}, "spec": {"taints": [mine]}})
        with pytest.raises(ApiError, match="409"):
            patch = {"metadata": {"name": name, "uid": "another"}, "status": {"phase": "Running"}}
            await context.patch_object(NODES, name, patch, subresource="status")
        return await context.edit(NODES, name, tainting)

    async def reconcile(node, context):
        if not done.done():
            done.set_result(await asyncio.gather(act(node, context), return_exceptions=True))

    async with managing(nullcontext(core.client)) as manager:
        selector = f"metadata.name={name}"
        nodes = manager.factory.informer(NODES, field_selector=selector, managed_fields=managed_fields != "stripped")
        manager.controller(nodes, reconcile)
        (result,) = await done
    if isinstance(result, BaseException):
        raise result
    assert [one for one in result["spec"]["taints"] if one["key"].startswith("example.test/")] == [theirs, mine]
