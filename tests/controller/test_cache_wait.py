"""Which writes the next reconcile waits for while a watch lags."""

from __future__ import annotations

import asyncio

import pytest
from kubernetes_asyncio.client import CoreV1Api

from eviction import Requeue
from informer import Resource
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, config_map, lag_watches

PODS = Resource("", "v1", "pods", kind="Pod")
JOBS = Resource("batch", "v1", "jobs", kind="Job")
POD = {
    "metadata": {"name": "p", "namespace": "shop", "labels": {"app": "web"}},
    "spec": {"nodeName": "n1", "containers": [{"name": "web", "image": "web"}]},
}
LAG = 2


async def seconds_waited(server, resource, write, **options):
    """Return the whole seconds between a reconcile that writes and the next one."""
    lag_watches(server, resource, LAG)
    starts = []

    async def reconcile(context):
        starts.append(asyncio.get_running_loop().time())
        if len(starts) > 1:
            return None
        await write(context)
        return Requeue.NOW

    async with managing(server.api_client()) as manager:
        manager.factory.informer(resource, **options)
        manager.singleton(reconcile)
        await asyncio.sleep(20)
    return round(starts[1] - starts[0])


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"field_selector": "spec.nodeName=n1"}, LAG),
        ({"field_selector": "status.phase!=Failed", "namespace": ["shop", "other"]}, LAG),
        ({"field_selector": "spec.nodeName=n1", "optional": True}, LAG),
        ({"field_selector": "spec.nodeName=n2"}, 0),
        ({"field_selector": "spec.nodeName=n1", "namespace": "other"}, 0),
        ({"field_selector": "spec.nodeName=n1", "label_selector": "app=db"}, 0),
        ({"field_selector": "spec.nodeName=n1", "label_selector": "app=db", "optional": True}, 0),
    ],
    ids=str,
)
async def test_create_is_awaited_if_the_field_selector_matches(server, options, expected):
    """When a reconcile creates a pod while the watch lags, the next reconcile should wait for the pod to be cached only
    if the pod matches the informer's field selector, label selector and namespaces.
    """
    server.add_resource(PODS)
    assert await seconds_waited(server, PODS, lambda context: context.create(PODS, POD), **options) == expected


async def test_computed_field_is_not_evaluated(server):
    """When an informer's field selector uses a field that the server computes, such as a Job's `status.successful`, the
    next reconcile should not wait for a newly created Job, which may never reach that cache.
    """
    server.add_resource(JOBS)
    job = {"metadata": POD["metadata"]}
    assert (
        await seconds_waited(
            server, JOBS, lambda context: context.create(JOBS, job), field_selector="status.successful!=0"
        )
        == 0
    )


@pytest.mark.parametrize("finalizers", [[], ["example.test/other"]], ids=["gone", "terminating"])
async def test_delete_is_awaited_with_decode(server, finalizers):
    """When a reconcile deletes an object whose informer caches only the result of a `decode` function, the next
    reconcile should wait until that informer has seen the deletion, and no longer.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop", finalizers=finalizers))

    async def delete(context):
        await context.delete(CONFIG_MAPS, "c", namespace="shop")

    assert await seconds_waited(server, CONFIG_MAPS, delete, decode=lambda obj: obj.name) == LAG


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"label_selector": "app=web"}, LAG),
        ({"label_selector": "!app"}, 0),
        ({"field_selector": "metadata.name=p"}, LAG),
        ({"field_selector": "spec.nodeName="}, 0),
    ],
    ids=str,
)
async def test_client_model_is_awaited_if_its_metadata_matches(server, options, expected):
    """When a reconcile creates a V1Pod with the Kubernetes client and reports it with `Context.wrote`, the next
    reconcile should wait for the pod to be cached only if its metadata proves that it matches the informer's selectors.
    """
    server.add_resource(PODS)

    async def create(context):
        async with server.api_client() as api:
            context.wrote(PODS, await CoreV1Api(api).create_namespaced_pod("shop", POD))

    assert await seconds_waited(server, PODS, create, **options) == expected
