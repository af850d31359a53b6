"""An apply does not stop pods only because its body lacks `replicas`.

`tests/real/test_other_reconciles_real.py` runs the same tests on a real server.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any
from unittest import mock

import pytest
import pytest_asyncio

from informer import Resource
from informer._client.http import single_request
from informer.resources import DEPLOYMENTS, STATEFUL_SETS
from tests.controller.managing import managing
from tests.controller.operating import WEBSITES
from tests.controller.writes.test_other_reconciles import NAME_ONLY, Stepped
from tests.controller.writes.test_races import Scene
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


@pytest.mark.parametrize("resource", [DEPLOYMENTS, STATEFUL_SETS], ids=str)
async def test_one_replica_can_be_asked_for(scene: Scene, resource: Resource) -> None:
    """When omitting `replicas` has raised, `replicas: 1` should scale the workload down."""
    async with deploying(scene, {}, resource) as parents:
        await parents.apply("a", resource, workload(replicas=3))
        with pytest.raises(ValueError, match="from 3 pods to one"):
            await parents.apply("a", resource, workload())
        await parents.apply("a", resource, workload(replicas=1))
    assert await replicas(scene, resource) == 1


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
