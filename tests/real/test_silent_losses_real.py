"""On a real API server, no object or status is lost to a recreated owner, a pruner, a cleanup or a long message."""

import asyncio
import json
from contextlib import nullcontext

import pytest

from informer import KubeObject, Resource
from informer.controller import Condition, Context
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS
from tests.controller.writes.racing import Scene
from tests.controller.writes.test_hand_over import (  # noqa: F401 - pytest runs them here with the `scene` below
    test_copied_annotation_keeps_nothing,
    test_object_that_is_handed_away_stays,
    test_tenant_cannot_exempt_a_chosen_object,
)
from tests.controller.writes.test_pruning import test_child_that_names_a_quarantined_parent_stays  # noqa: F401
from tests.real.clusters import Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]

BUDGETS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")


@pytest.fixture
async def scene(core: Cluster) -> Scene:
    return await Scene(core.client, await core.widgets(), await core.namespace()).create_parents()


async def test_recreated_owner_gets_children_of_its_own(core: Cluster) -> None:
    """When a replaced owner has counted its predecessor's child, it should create another once that is collected."""
    namespace = await core.namespace()
    accounts = Resource("", "v1", "serviceaccounts")  # a kind that the garbage collector already watches
    owner = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a", "namespace": namespace}}
    seen = asyncio.Queue[tuple[str, list[KubeObject]]]()
    # The finalizer stands in for a garbage collector that is slower than the operator.
    child = {"metadata": {"generateName": "c-", "labels": {"of": "a"}, "finalizers": ["example.test/slow"]}}

    async def reconcile(obj: KubeObject, context: Context) -> None:
        found = list(children.lister.list())
        if not found:
            await context.create(CONFIG_MAPS, child)
        seen.put_nowait((obj.uid, found))

    async def counted_child(uid: str, owner_uid: str) -> KubeObject:
        """Wait until a reconcile of one owner has counted the child of an owner."""
        async with asyncio.timeout(60):
            while True:
                reconciled, found = await seen.get()
                if reconciled == uid and [one.metadata.owner_references[0].uid for one in found] == [owner_uid]:
                    return found[0]

    async def release(one: KubeObject) -> None:
        patch = '--patch={"metadata": {"finalizers": null}}'
        await core.kubectl("patch", "configmap", one.name, "-n", namespace, "--type=merge", patch)

    async with managing(nullcontext(core.client)) as manager:
        children = manager.factory.informer(CONFIG_MAPS, namespace=namespace, label_selector="of=a")
        owners = manager.factory.informer(accounts, namespace=namespace, field_selector="metadata.name=a")
        manager.controller(owners, reconcile).owns(children)
        old = (await core.create(accounts, owner))["metadata"]["uid"]
        await counted_child(old, old)
        new = await core.kubectl("replace", "--force", "-f-", "-ojsonpath={.metadata.uid}", stdin=json.dumps(owner))
        await release(await counted_child(new[-len(old) :], old))
        await release(await counted_child(new[-len(old) :], new[-len(old) :]))


async def test_long_message_fits_into_a_built_in_condition(scene: Scene) -> None:
    """When a PDB's condition has a long message of two-byte characters, it should be cut to 32,768 bytes and stored."""
    await scene.create(BUDGETS, spec={"maxUnavailable": 1})
    condition = Condition("Checked", True, "Checked", "x" + "é" * 40_000)

    async def reconcile(_: KubeObject, context: Context) -> None:
        stored.put_nowait(await context.patch_status({}, condition))

    stored = asyncio.Queue[KubeObject]()
    async with managing(nullcontext(scene.api)) as manager:
        manager.controller(manager.factory.informer(BUDGETS, namespace=scene.namespace), reconcile)
        await asyncio.wait_for(stored.get(), 60)
    messages = {one["type"]: one["message"] for one in (await scene.get(BUDGETS))["status"]["conditions"]}
    assert messages["Checked"] == "x" + "é" * 16_383
