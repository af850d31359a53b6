"""A person keeps one of the operator's own objects from being deleted, by handing it over.

`tests/real/test_silent_losses_real.py` runs the tests that take a `scene` on a real server.
"""

import asyncio
import json
from contextlib import nullcontext
from typing import Any

import pytest
import pytest_asyncio

from informer import KubeObject
from informer.controller import Context
from tests.controller.managing import managing
from tests.controller.operating import CACHES, CONFIG_MAPS, WEBSITES, config_map, lag_watches, owning, website
from tests.controller.writes.racing import Scene
from tests.controller.writes.stepping import stepping, warnings
from tests.controller.writes.test_cleanups import HAND_OVER, deleting, finalize
from tests.controller.writes.test_other_reconciles import Stepped


@pytest_asyncio.fixture
async def scene(server):
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


async def survives(scene: Scene, value: str, *, owned: bool = False, listed: bool = False, **options: Any) -> bool:
    """Apply a ConfigMap, annotate it as a person, delete it, and return whether it still exists."""
    await scene.apply("a", CONFIG_MAPS, config_map(), owned=owned)
    uid = (await scene.get(CONFIG_MAPS))["metadata"]["uid"]
    await scene.patch(CONFIG_MAPS, metadata={"annotations": {HAND_OVER: value.format(uid=uid)}})

    async def delete(context: Context) -> bool:
        if listed:
            children.lister.list()
        await context.delete(CONFIG_MAPS, "c", **options | ({"uid": uid} if "uid" in options else {}))
        return await context.get(CONFIG_MAPS, "c") is not None

    async with managing(nullcontext(scene.api)) as manager:
        children = manager.factory.informer(CONFIG_MAPS, namespace=scene.namespace)
        await children.wait_for_sync()
        return await Stepped(manager, scene, scene.parents, "parents").run("a", delete)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("foreign", [None, False])
@pytest.mark.parametrize(
    ("value", "stays"), [("nobody", True), ("other/{uid}", True), ("test/{uid}", False), ("other/a-copy", False)]
)
async def test_object_that_is_handed_away_stays(scene: Scene, value: str, stays: bool, foreign: Any) -> None:
    """When a person has handed this very object to nobody or to another operator, a delete should leave it."""
    assert await survives(scene, value, foreign=foreign) == stays


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    "how",
    [
        {"owned": True},
        {"listed": True},
        {"listed": True, "foreign": False},
        {"uid": True},
        {"uid": True, "foreign": False},
        {"foreign": True},
    ],
    ids=str,
)
async def test_tenant_cannot_exempt_a_chosen_object(scene: Scene, how: Any) -> None:
    """When the object is a dependent, is listed, or has `uid=` or `foreign=True`, it should be deleted regardless."""
    assert not await survives(scene, "nobody", **how)


async def test_copied_annotation_keeps_nothing(scene: Scene) -> None:
    """When the operator itself has copied the annotation from a parent, it should still delete its object."""
    async with scene.reconciling("a") as context:
        await context.apply(CONFIG_MAPS, config_map(annotations={HAND_OVER: "nobody"}), owned=False)
        await context.delete(CONFIG_MAPS, "c")
        assert await context.get(CONFIG_MAPS, "c") is None


# ---------------------------------------------------------------------- caches


def applying(context: Context) -> Any:
    return context.apply(CONFIG_MAPS, config_map(), owned=False)


def hand_to_nobody(server) -> None:
    server.patch(CONFIG_MAPS, "c", {"metadata": {"annotations": {HAND_OVER: "nobody"}}}, namespace="shop")


def without_annotations(stored: KubeObject) -> KubeObject:
    obj = stored.to_dict()
    obj["metadata"].pop("annotations", None)
    return KubeObject.parse(json.dumps(obj).encode())


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("is_stale", [False, True])
@pytest.mark.parametrize("setup", [*CACHES.values(), owning(decode=without_annotations)], ids=[*CACHES, "decoded"])
async def test_hand_over_counts_before_a_cache_shows_it(server, setup, is_stale):
    """When a cache is stale or incomplete, an object that was handed away should stay nevertheless."""
    server.create(WEBSITES, website())
    lag_watches(server, CONFIG_MAPS, 3 if is_stale else 0)
    async with stepping(server, setup) as step:
        await step(applying)
        await step(lambda _: asyncio.sleep(10))
        hand_to_nobody(server)
        await step(deleting())
    assert len(server.objects(CONFIG_MAPS)) == 1


async def test_object_that_nobody_keeps_is_deleted_with_one_request(server):
    """When a cache has the current state of an unowned object, its deletion should need no read."""
    server.create(WEBSITES, website())
    async with stepping(server, owning()) as step:
        await step(applying)
        assert await step.sends(deleting()) == "delete"
    assert server.objects(CONFIG_MAPS) == []


async def test_temporary_object_is_deleted_without_a_read(server):
    """When a reconcile deletes an object that it has just created, it should need no read, even after a change."""
    server.create(WEBSITES, website())

    async def use_and_delete(context: Context) -> None:
        await context.create(CONFIG_MAPS, config_map(), owned=False)
        server.patch(CONFIG_MAPS, "c", {"data": {"result": "1"}}, namespace="shop")
        await context.delete(CONFIG_MAPS, "c")

    async with stepping(server) as step:
        assert await step.sends(use_and_delete) == "create, delete"
    assert server.objects(CONFIG_MAPS) == []


async def test_finalizer_finishes_beside_a_kept_object(server, caplog):
    """When a cleanup leaves its own object because a person keeps it, it should finish without a warning."""
    server.create(WEBSITES, website())
    async with stepping(server) as step:
        await step(applying)
    hand_to_nobody(server)
    await finalize(server, deleting())
    assert (len(server.objects(CONFIG_MAPS)), server.objects(WEBSITES), warnings(caplog)) == (1, [], [])
