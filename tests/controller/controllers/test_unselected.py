"""Objects that leave a controller's selection with its finalizer on them."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from informer import ApiListerWatcher, KubeObject, QuarantinedObject, Resource, Shard, SharedInformer, checks
from informer.controller import Context, RetryError
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import WEBSITES

FINALIZER = "example.test/dns"
PODS = Resource("", "v1", "pods", kind="Pod")


@asynccontextmanager
async def finalizing(
    server: FakeApiServer, finalize: Any, *, unselected: bool = True, **selection: Any
) -> AsyncIterator[SharedInformer[KubeObject]]:
    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(WEBSITES, label_selector="ours", **selection)
        manager.controller(informer, Calls()).finalizer(FINALIZER, finalize, unselected=unselected)
        await asyncio.sleep(2)
        yield informer


def create(server: FakeApiServer, name: str = "w") -> None:
    server.create(WEBSITES, named(f"a/{name}", labels={"ours": "yes"}))


def label(server: FakeApiServer, value: str | None, name: str = "w", **more: Any) -> None:
    server.patch(WEBSITES, name, {"metadata": {"labels": {"ours": value}, **more}}, namespace="a")


@pytest.mark.parametrize("selector", [{"label_selector": "ours"}, {"field_selector": "status.phase=Running"}])
async def test_finalizer_with_a_selector_requires_a_choice(server: FakeApiServer, selector: Any) -> None:
    """When an object can stop matching the informer's selector, `finalizer` should raise unless it has `unselected=`."""
    server.add_resource(PODS)
    async with managing(server.api_client()) as manager:
        controller = manager.controller(manager.factory.informer(PODS, **selector), Calls())
        with pytest.raises(TypeError, match="unselected=True .* or unselected=False"):
            controller.finalizer(FINALIZER, Calls())
        controller.finalizer(FINALIZER, Calls(), unselected=False)


async def test_informer_that_was_assembled_by_hand_cannot_finalize_unselected_objects(server: FakeApiServer) -> None:
    """When an informer with a selector was assembled by hand, `finalizer` should accept only `unselected=False`."""
    async with managing(server.api_client()) as manager:
        async with SharedInformer(ApiListerWatcher(manager.api, WEBSITES, label_selector="ours")) as informer:
            controller = manager.controller(informer, Calls())
            with pytest.raises(TypeError, match="requires unselected="):
                controller.finalizer(FINALIZER, Calls())
            with pytest.raises(ValueError, match="from manager.factory"):
                controller.finalizer(FINALIZER, Calls(), unselected=True)
            controller.finalizer(FINALIZER, Calls(), unselected=False)


async def test_object_that_leaves_the_selector_is_left_to_another_installation(server: FakeApiServer) -> None:
    """When a finalizer has `unselected=False`, it should neither read nor finalize an object that has left the selector."""
    for name in ("w", "deleted"):
        create(server, name)
    calls = Calls()
    async with finalizing(server, calls, unselected=False):
        label(server, None)
        server.delete(WEBSITES, "deleted", namespace="a")
        await asyncio.sleep(5)
        server.delete(WEBSITES, "w", namespace="a")
        await asyncio.sleep(60)
    assert (calls, len(server._list_requests(WEBSITES))) == (["a/deleted"], 1)
    assert server.get(WEBSITES, "w", namespace="a")["metadata"]["finalizers"] == [FINALIZER]

    async with managing(server.api_client()) as other:
        theirs = other.factory.informer(WEBSITES, label_selector="!ours")
        other.controller(theirs, Calls()).finalizer(FINALIZER, calls, unselected=False)
        await asyncio.sleep(5)
    assert (calls, server.objects(WEBSITES)) == (["a/deleted", "a/w"], [])


async def test_object_outside_the_selector_is_watched_only_until_it_is_finalized(server: FakeApiServer) -> None:
    """When a controller is configured to finalize objects even after they stop matching its label selector, it should
    keep watching such an object until it is deleted, and then close that watch.
    """
    create(server)
    create(server, "plain")
    calls = Calls()
    async with finalizing(server, calls):
        server.delete(WEBSITES, "plain", namespace="a")
        await asyncio.sleep(100)
        assert (len(server._list_requests(WEBSITES)), len(server._open_watches(WEBSITES))) == (2, 1)
        label(server, None)
        await asyncio.sleep(100)
        assert (calls, server.open_watches(WEBSITES)) == (["a/plain"], 2)
        server.delete(WEBSITES, "w", namespace="a")
        await asyncio.sleep(2)
        assert (calls, server.objects(WEBSITES), server.open_watches(WEBSITES)) == (["a/plain", "a/w"], [], 1)


@pytest.mark.long
async def test_objects_deleted_before_startup_are_finalized(server: FakeApiServer) -> None:
    """When a controller is configured to finalize objects even outside its label selector, it should also finalize
    those that were already terminating before it started.
    """
    for name, timeout in (("good", "1m"), ("bad", "1")):
        server.create(WEBSITES, named(f"a/{name}", finalizers=[FINALIZER]) | {"spec": {"timeout": timeout}})
        server.delete(WEBSITES, name, namespace="a")
    got: list[str] = []

    async def finalize(obj: Any, context: Context) -> None:
        got.append("withheld" if isinstance(obj, QuarantinedObject) else obj["spec"]["timeout"])
        if obj.name == "good" and context.failures < 6:
            await context.patch({"metadata": {"annotations": {"attempt": str(context.failures)}}})
            raise RetryError("not yet")

    async with finalizing(server, finalize, checks=[checks.duration("spec.timeout")]):
        assert len(server.objects(WEBSITES)) == 1
        await asyncio.sleep(120)
    assert (sorted(got), server.objects(WEBSITES)) == (["1m"] * 7 + ["withheld"], [])


@pytest.mark.parametrize("namespace", ["a", ["a", "b"]], ids=str)
async def test_other_shards_and_namespaces_are_not_finalized(server: FakeApiServer, namespace: Any) -> None:
    """When a controller is configured to finalize objects even outside its label selector, it should still leave alone
    objects in unwatched namespaces and objects assigned to another replica of the operator.
    """
    shard, calls = Shard(0, 2), Calls()
    keys = [f"{where}/w{number}" for where in "abcd" for number in range(12)]
    uids = {key: server.create(WEBSITES, named(key, finalizers=[FINALIZER]))["metadata"]["uid"] for key in keys}
    async with finalizing(server, calls, namespace=namespace, shard=shard) as informer:
        if namespace != "a":
            await informer.remove_namespace("b")
            await informer.add_namespace("c")
        for key in keys:
            server.delete(WEBSITES, key[2:], namespace=key[0])
        await asyncio.sleep(30)
    assert sorted(calls) == sorted(
        key for key in keys if key[0] in ("a" if namespace == "a" else "ac") and shard.has(uids[key])
    )


async def test_pod_outside_the_field_selector_is_finalized_only_on_its_own_node(server: FakeApiServer) -> None:
    """When a controller selects one node's Running pods and is configured to finalize non-matching pods too, it should
    finalize that node's pods in any phase, but never another node's pods.
    """
    server.add_resource(PODS)
    for node in ("here", "there"):
        server.create(PODS, named(f"a/{node}", finalizers=[FINALIZER]) | {"spec": {"nodeName": node}})
        server.delete(PODS, node, namespace="a")
    calls = Calls()
    async with managing(server.api_client()) as manager:
        pods = manager.factory.informer(PODS, field_selector="status.phase=Running,spec.nodeName=here")
        manager.controller(pods, Calls()).finalizer(FINALIZER, calls, unselected=True)
        await asyncio.sleep(5)
    assert calls == ["a/here"]


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize("seed", range(8))
async def test_exactly_the_deleted_objects_are_finalized_under_random_faults(server: FakeApiServer, seed: int) -> None:
    """When objects randomly enter and leave a controller's label selector on an unreliable API server, a finalizer
    configured to ignore the selector should run for every deleted object and for no other.
    """
    rng, calls, deleted = random.Random(seed), Calls(), set()
    for name in "uvwxyz":
        create(server, name)
    async with finalizing(server, calls):
        for _ in range(30):
            name = rng.choice([one["metadata"]["name"] for one in server.objects(WEBSITES)] or [""])
            match name and rng.choice(["on", "off", "off", "delete", "expire", "fail", "slow"]):
                case "on" | "off" as step:
                    label(server, "yes" if step == "on" else None, name)
                case "delete":
                    server.delete(WEBSITES, name, namespace="a")
                    deleted.add(f"a/{name}")
                case "expire":
                    server.expire_watches(WEBSITES)
                case "fail":
                    server.faults.add(match("list", WEBSITES), faults.status_answer(500, "InternalError", "no"))
                case "slow":
                    server.faults.add(match(rng.choice(["list", "patch", "watch"]), WEBSITES), faults.Delay(3))
            await asyncio.sleep(rng.choice([0, 0, 0.01, 1, 20]))
        await asyncio.sleep(600)
    assert {*calls} == deleted
    assert len(server.objects(WEBSITES)) == 6 - len(deleted)


async def test_invalid_object_is_finalized_after_it_leaves_the_label_selector(server: FakeApiServer) -> None:
    """When a finalizer is configured to also clean up objects that have left the controller's label selector, it should
    do so even for an object that never passed the informer's validation.
    """
    server.create(WEBSITES, named("a/w", labels={"ours": "yes"}, finalizers=[FINALIZER]) | {"spec": {"timeout": "1"}})
    finalized = Calls()
    deleted: list[KubeObject] = []
    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(WEBSITES, label_selector="ours", checks=[checks.duration("spec.timeout")])
        controller = manager.controller(informer, Calls()).on_deleted(deleted.append)
        controller.finalizer(FINALIZER, finalized, unselected=True)
        await asyncio.sleep(5)
        label(server, None)
        await asyncio.sleep(5)
        server.delete(WEBSITES, "w", namespace="a")
        await asyncio.sleep(5)
    assert (finalized, deleted, server.objects(WEBSITES)) == (["a/w"], [], [])


async def test_list_without_the_selectors_uses_the_page_size(server: FakeApiServer) -> None:
    """When the informer has a `page_size`, the list that looks for unselected objects should use it too."""
    async with managing(server.api_client(), page_size=7) as manager:
        informer = manager.factory.informer(WEBSITES, label_selector="ours")
        manager.controller(informer, Calls()).finalizer(FINALIZER, Calls(), unselected=True)
        await asyncio.sleep(2)
    assert [request.query["limit"] for request in server._list_requests(WEBSITES)] == ["7", "7"]
