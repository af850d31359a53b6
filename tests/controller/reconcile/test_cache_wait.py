"""Which writes the next reconcile waits for while a watch lags."""

import asyncio

import pytest
from kubernetes_asyncio.client import CoreV1Api

from eviction import Requeue
from informer import Resource
from informer.testing import match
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


@pytest.mark.quick_cases(1)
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
async def test_next_reconcile_waits_only_for_a_pod_that_the_informer_will_see(server, options, expected):
    """When a reconcile creates a pod while the watch lags, the next reconcile should wait for the pod to be cached only
    if the pod matches the informer's field selector, label selector and namespaces.
    """
    server.add_resource(PODS)
    assert await seconds_waited(server, PODS, lambda context: context.create(PODS, POD), **options) == expected


async def test_reconcile_does_not_wait_for_a_cache_filtered_by_a_computed_field(server):
    """When a reconcile creates a Job, the next reconcile normally waits until the Job is cached. It should not wait if
    the informer filters on the server-computed field `status.successful`, because the Job may never match.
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
async def test_next_reconcile_waits_for_a_deletion_in_a_cache_without_metadata(server, finalizers):
    """When a reconcile deletes an object, the next reconcile should wait until the informer has seen the deletion, even
    if the informer is configured to cache only the names of objects.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop", finalizers=finalizers))

    async def delete(context):
        await context.delete(CONFIG_MAPS, "c", namespace="shop", foreign=True)

    assert await seconds_waited(server, CONFIG_MAPS, delete, decode=lambda obj: obj.name) == LAG


@pytest.mark.quick_cases(1)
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
async def test_next_reconcile_waits_for_a_v1pod_whose_metadata_matches_the_selector(server, options, expected):
    """When a reconcile creates a pod through `CoreV1Api` and reports it with `Context.wrote`, the next reconcile should
    wait until the pod is cached, provided that an informer selects the pod by name or label.
    """
    server.add_resource(PODS)

    async def create(context):
        async with server.api_client() as api:
            context.wrote(PODS, await CoreV1Api(api).create_namespaced_pod("shop", POD))

    assert await seconds_waited(server, PODS, create, **options) == expected


@pytest.mark.parametrize("blocks", [[11], [5.5, 5.5]], ids=str)
async def test_time_in_which_the_loop_is_blocked_does_not_end_the_wait(server, blocks, caplog):
    """When the event loop is blocked for longer than the wait for the caches lasts, before the event of a write to a
    large object has been read, the next reconcile should still see that write.
    """
    server.create(CONFIG_MAPS, config_map(namespace="shop") | {"data": {"large": "x" * 300_000}})
    loop, seen = asyncio.get_running_loop(), []

    async def block_before_the_event(data, send):
        if b'"written"' in data:
            await asyncio.sleep(0.01)  # The reconcile has ended by now.
            for seconds in blocks:
                loop._jump(seconds)
                await asyncio.sleep(0)
        await send(data)

    async def fault(exchange, proceed):
        exchange._filters.append(block_before_the_event)
        await proceed()

    async def reconcile(obj, context):
        seen.append("written" in obj["data"])
        await context.patch({"data": {"written": "yes"}})
        return Requeue.NOW if len(seen) == 1 else None

    server.faults.add(match("watch", CONFIG_MAPS), fault, times=None)
    async with managing(server.api_client()) as manager:
        manager.controller(manager.factory.informer(CONFIG_MAPS), reconcile)
        await asyncio.sleep(30)
    assert seen[:2] == [False, True]
    assert "have not seen" not in caplog.text
