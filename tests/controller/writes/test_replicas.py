"""An apply does not stop pods only because its body lacks `replicas`.

`tests/real/test_other_reconciles_real.py` runs the same tests on a real server.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any
from unittest import mock

import pytest
import pytest_asyncio

from informer import ApiError, Resource
from informer._client.http import single_request
from informer.controller import Context
from informer.resources import DEPLOYMENTS, STATEFUL_SETS
from informer.testing import End, faults, match
from tests.controller.managing import managing
from tests.controller.operating import WEBSITES
from tests.controller.writes.racing import Scene
from tests.controller.writes.test_other_reconciles import NAME_ONLY, Stepped
from tests.sending import request


@pytest_asyncio.fixture
async def scene(server) -> AsyncIterator[Scene]:
    for resource in (DEPLOYMENTS, STATEFUL_SETS):
        server.add_resource(resource)
    async with server.api_client() as api:
        yield await Scene(api, WEBSITES, "shop").create_parents()


def workload(**spec: Any) -> dict[str, Any]:
    """Return a workload whose pods are never scheduled."""
    pod = {"containers": [{"name": "web", "image": "web"}], "nodeSelector": {"absent": "yes"}}
    template = {"metadata": {"labels": {"app": "c"}}, "spec": pod}
    return NAME_ONLY | {"spec": {"selector": {"matchLabels": {"app": "c"}}, "template": template, **spec}}


async def replicas(scene: Scene, resource: Resource = DEPLOYMENTS) -> int:
    return (await scene.get(resource))["spec"].get("replicas", 1)


@asynccontextmanager
async def deploying(scene: Scene, cache: Any, resource: Resource = DEPLOYMENTS) -> AsyncIterator[Stepped]:
    """Start an operator whose informer of workloads has these options, or that has no such informer."""
    async with managing(nullcontext(scene.api)) as manager:
        if cache is not None:
            await manager.factory.informer(resource, namespace=scene.namespace, **cache).wait_for_sync()
        yield Stepped(manager, scene, scene.parents, "parents")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("cache", [{}, {"managed_fields": False}, {"metadata_only": True}, None], ids=str)
@pytest.mark.parametrize("options", [{}, {"owned": False}, {"owned": False, "adopt": True}], ids=str)
async def test_omitted_replicas_stop_no_pod(scene: Scene, cache: Any, options: Any) -> None:
    """When a body stops setting `replicas`, it should raise, until a shared apply has set the present value."""
    await scene.apply("a", DEPLOYMENTS, workload(replicas=5), **options)
    async with deploying(scene, cache) as parents:
        for body in (workload(), workload(replicas=None)):
            with pytest.raises(ValueError, match="from 5 pods to one.* set replicas to 1.* with shared=True"):
                await parents.apply("a", DEPLOYMENTS, body, **options)
        await parents.apply("a", DEPLOYMENTS, NAME_ONLY | {"spec": {"replicas": 5}}, shared=True)
        await parents.apply("a", DEPLOYMENTS, workload(), **options)
    assert await replicas(scene) == 5


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("resource", [DEPLOYMENTS, STATEFUL_SETS], ids=str)
async def test_one_replica_can_be_asked_for(scene: Scene, resource: Resource) -> None:
    """When omitting `replicas` has raised, `replicas: 1` should scale the workload down."""
    async with deploying(scene, {}, resource) as parents:
        await parents.apply("a", resource, workload(replicas=3))
        with pytest.raises(ValueError, match="from 3 pods to one"):
            await parents.apply("a", resource, workload())
        await parents.apply("a", resource, workload(replicas=1))
    assert await replicas(scene, resource) == 1


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("applied", "scaled", "expected"), [(0, None, 1), (1, None, 1), (5, 7, 7)])
@pytest.mark.parametrize("cache", [{}, None], ids=["cached", "no cache"])
async def test_replicas_can_be_omitted(scene: Scene, cache: Any, applied: int, scaled: Any, expected: int) -> None:
    """When a workload has at most one pod, or an autoscaler has scaled it, a body should be able to omit `replicas`."""
    async with deploying(scene, cache) as parents:
        await parents.apply("a", DEPLOYMENTS, workload(replicas=applied))
        if scaled:
            await scene.scale(DEPLOYMENTS, scaled)
        await parents.apply("a", DEPLOYMENTS, workload())
    assert await replicas(scene) == expected


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("manager", ["user", "before-first-apply"])
async def test_taken_replicas_stop_no_pod(scene: Scene, manager: str) -> None:
    """When `take_fields_of` would remove `replicas`, it should raise, until a shared apply has set the present value."""
    await scene.create(DEPLOYMENTS, **workload(replicas=5))
    if manager == "before-first-apply":
        await scene.patch(DEPLOYMENTS, metadata={"managedFields": [{}]})
    async with deploying(scene, {}) as parents:
        with pytest.raises(ValueError, match="from 5 pods to one"):
            await parents.apply("a", DEPLOYMENTS, workload(), adopt=True, take_fields_of=[manager])
        await parents.apply("a", DEPLOYMENTS, NAME_ONLY | {"spec": {"replicas": 5}}, shared=True)
        await parents.apply("a", DEPLOYMENTS, workload(), adopt=True, take_fields_of=[manager])
    assert await replicas(scene) == 5


@pytest.mark.parametrize("options", [{}, {"owned": False, "adopt": True}], ids=str)
async def test_body_that_never_had_replicas_needs_no_read(scene: Scene, options: Any) -> None:
    """When a body without `replicas` is applied again and no informer has the workload, it should send one request."""
    async with scene.reconciling("a") as context:
        await context.apply(DEPLOYMENTS, workload(paused=True), **options)
        with mock.patch.object(single_request, "request", wraps=request) as sent:
            await context.apply(DEPLOYMENTS, workload(paused=True), **options)
    assert sent.call_count == 1


# ---------------------------------------------------------------------- shared applies

SHARED_CACHES = pytest.mark.parametrize(
    "cache", [{}, {"managed_fields": False}, {"metadata_only": True}, None], ids=str
)
PAUSED = NAME_ONLY | {"spec": {"paused": True}}


def scaled_to(count: int) -> dict[str, Any]:
    return NAME_ONLY | {"spec": {"replicas": count}}


async def create_with_shared_replicas(scene: Scene, count: int) -> None:
    """Create a Deployment whose `replicas` belong to the shared apply of the parent `a` alone."""
    async with deploying(scene, None) as parents:
        await parents.apply("a", DEPLOYMENTS, workload())
        await parents.apply("a", DEPLOYMENTS, scaled_to(count), shared=True)


@pytest.mark.quick_cases(1)
@SHARED_CACHES
@pytest.mark.parametrize("remedy", ["one replica", "autoscaler"])
async def test_shared_apply_stops_no_pod(scene: Scene, cache: Any, remedy: str) -> None:
    """When a shared apply stops setting `replicas`, it should raise, also after a start, and each remedy should work."""
    await create_with_shared_replicas(scene, 4)
    async with deploying(scene, cache) as parents:
        for count in (4, 5):
            for body in (PAUSED, NAME_ONLY):
                with pytest.raises(ValueError, match=f"from {count} pods to one.* set replicas to 1.* skip this apply"):
                    await parents.apply("a", DEPLOYMENTS, body, shared=True)
            await parents.apply("a", DEPLOYMENTS, scaled_to(5), shared=True)
        if remedy == "autoscaler":
            await scene.scale(DEPLOYMENTS, 7)
        else:
            await parents.apply("a", DEPLOYMENTS, scaled_to(1), shared=True)
        await parents.apply("a", DEPLOYMENTS, PAUSED, shared=True)
    assert await replicas(scene) == (7 if remedy == "autoscaler" else 1)


@pytest.mark.quick_cases(1)
@SHARED_CACHES
async def test_shared_apply_can_copy_replicas(scene: Scene, cache: Any) -> None:
    """When a shared apply omits `replicas` but sets other fields, its error should name a remedy that stores them."""
    await create_with_shared_replicas(scene, 4)

    async def pause(context: Context) -> None:
        with pytest.raises(ValueError, match=r"context.get\(\).* spec.replicas and metadata.resourceVersion"):
            await context.apply(DEPLOYMENTS, PAUSED, shared=True)
        live = await context.get(DEPLOYMENTS, "c")
        metadata = {"name": live.name, "resourceVersion": live.resource_version}
        spec = {"paused": True, "replicas": live["spec"]["replicas"]}
        await context.apply(DEPLOYMENTS, {"metadata": metadata, "spec": spec}, shared=True)

    async with deploying(scene, cache) as parents:
        # On a real server, the Deployment's controller may still be writing the status. A reconcile is then retried.
        for retries_left in reversed(range(20)):
            try:
                await parents.run("a", pause)
                break
            except ApiError as error:
                if error.status != 409 or not retries_left:
                    raise
    spec = (await scene.get(DEPLOYMENTS))["spec"]
    assert (spec["paused"], spec["replicas"]) == (True, 4)


@pytest.mark.quick_cases(1)
@SHARED_CACHES
async def test_suspended_workload_can_be_released(scene: Scene, cache: Any) -> None:
    """When a shared apply has scaled a workload to zero, it should be able to release the field."""
    await create_with_shared_replicas(scene, 0)
    async with deploying(scene, cache) as parents:
        await parents.apply("a", DEPLOYMENTS, NAME_ONLY, shared=True)
    assert await replicas(scene) == 1


async def test_common_replicas_can_be_released(scene: Scene) -> None:
    """When two parents have applied the same `replicas`, only the last release should raise."""
    await create_with_shared_replicas(scene, 5)
    async with deploying(scene, {}) as parents:
        await parents.apply("b", DEPLOYMENTS, scaled_to(5), shared=True)
        await parents.apply("a", DEPLOYMENTS, NAME_ONLY, shared=True)
        with pytest.raises(ValueError, match="from 5 pods to one"):
            await parents.apply("b", DEPLOYMENTS, NAME_ONLY, shared=True)
    assert await replicas(scene) == 5


@pytest.mark.quick_cases(1)
@SHARED_CACHES
async def test_concurrent_releases_stop_no_pod(scene: Scene, cache: Any) -> None:
    """When the two parents that have applied `replicas` release the field at once, one of them should raise."""
    await create_with_shared_replicas(scene, 5)
    async with deploying(scene, cache) as parents:
        await parents.apply("b", DEPLOYMENTS, scaled_to(5), shared=True)
        both = asyncio.Barrier(2)

        async def release(context: Context) -> None:
            await both.wait()
            await context.apply(DEPLOYMENTS, NAME_ONLY, shared=True)

        results = await asyncio.gather(parents.run("a", release), parents.run("b", release), return_exceptions=True)
    assert await replicas(scene) == 5
    assert {type(result) for result in results} == {ValueError, type(None)}


async def test_finalizer_can_release_replicas(scene: Scene) -> None:
    """When a finalizer releases the `replicas` that its object has applied, it should not raise."""
    await scene.apply("b", DEPLOYMENTS, workload())
    applied, released = asyncio.Event(), asyncio.Event()

    async def scale(parent: Any, context: Context) -> None:
        if parent.name == "a":
            await context.apply(DEPLOYMENTS, scaled_to(5), shared=True, adopt=True)
            applied.set()

    async def release(_: Any, context: Context) -> None:
        await context.apply(DEPLOYMENTS, NAME_ONLY, shared=True)
        released.set()

    async with managing(nullcontext(scene.api)) as manager:
        parents = manager.factory.informer(scene.parents, namespace=scene.namespace, field_selector="metadata.name=a")
        manager.controller(parents, scale).finalizer("example.test/replicas", release)
        await asyncio.wait_for(applied.wait(), 60)
        await scene.delete(scene.parents, "a")
        await asyncio.wait_for(released.wait(), 60)
    assert await replicas(scene) == 1


@pytest.mark.quick_cases(1)
@SHARED_CACHES
async def test_shared_apply_without_replicas_needs_at_most_one_read(scene: Scene, cache: Any) -> None:
    """When shared applies never set `replicas`, only the first after a start should cost one more request."""
    await scene.create(DEPLOYMENTS, **workload(replicas=5))
    requests = []
    async with deploying(scene, cache) as parents:
        for number in range(4):
            body = {"metadata": {"name": "c", "annotations": {"example.test/round": str(number)}}}
            with mock.patch.object(single_request, "request", wraps=request) as sent:
                await parents.apply("a", DEPLOYMENTS, body, shared=True)
            requests.append(sent.call_count)
    assert requests == [1 if cache in ({}, {"metadata_only": True}) else 2, 1, 1, 1]


@pytest.mark.parametrize(
    ("without", "options"),
    [(PAUSED, {"shared": True}), (workload(), {"owned": False, "adopt": True})],
    ids=["shared", "plain"],
)
async def test_replicas_of_a_lost_response_are_kept(server, scene: Scene, without: Any, options: Any) -> None:
    """When an apply that set `replicas` has lost its response, a body that omits the field again should raise."""
    await scene.apply("a", DEPLOYMENTS, workload())
    async with deploying(scene, None) as parents:
        await parents.apply("a", DEPLOYMENTS, without, **options)
        server.faults.add(match("patch", DEPLOYMENTS), faults.Cut(after_lines=0, then=End.RESET))
        with pytest.raises(ApiError):
            await parents.apply("a", DEPLOYMENTS, without | {"spec": without["spec"] | {"replicas": 5}}, **options)
        with pytest.raises(ValueError, match="from 5 pods to one"):
            await parents.apply("a", DEPLOYMENTS, without, **options)
    assert await replicas(scene) == 5
