"""Events about invalid objects on a real API server, and how `kubectl describe` shows them."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from informer import Resource, checks
from informer.controller import Manager
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, may_read

pytestmark = pytest.mark.real

EVENTS = Resource("", "v1", "events", kind="Event")
CLASSES = Resource("scheduling.k8s.io", "v1", "priorityclasses", kind="PriorityClass", namespaced=False)


@pytest.fixture(autouse=True)
def _look_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """A manager looks for bad objects every ten seconds, which shows nothing here."""
    monkeypatch.setattr("informer.controller._writes.events._LOOK_EVERY", 0.5)


async def _events(cluster: Cluster, namespace: str, count: int, *, uid: str = "") -> list[dict[str, Any]]:
    path = EVENTS.path(namespace) + (f"?fieldSelector=involvedObject.uid={uid}" if uid else "")
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while True:
            found: list[dict[str, Any]] = (await cluster.request("GET", path))["items"]
            if sum(event["count"] for event in found) >= count:
                return found
            await asyncio.sleep(0.1)


@asynccontextmanager
async def _operator(api: Any, resource: Resource, path: str, **scope: Any) -> AsyncIterator[None]:
    """A manager that has no controller and one informer, with a check of this path."""
    manager = Manager("widgets", api=api, leader_election=False, port=None, handle_signals=False)
    async with asyncio.timeout(GIVE_UP_SECONDS):
        await manager.start()
        manager.factory.informer(resource, checks=[checks.duration(path)], **scope)
        await manager.factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        yield
        await manager.stop()


async def test_kubectl_describe_shows_why_an_object_is_invalid(core: Cluster) -> None:
    """When an operator finds an invalid object, `kubectl describe` should show a Warning Event with the reason.
    Restarting the operator should increment that Event's count instead of creating another Event.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    metadata = {"name": "bad", "namespace": namespace}
    await core.create(widgets, {"metadata": metadata, "spec": {"timeout": "1"}})
    await core.create(widgets, {"metadata": {**metadata, "name": "good"}, "spec": {"timeout": "10m"}})
    for starts in (1, 2):
        async with _operator(core.client, widgets, "spec.timeout", namespace=namespace):
            (event,) = await _events(core, namespace, starts)
        assert event["count"] == starts
    kind = f"{widgets.plural}.{widgets.version}.{widgets.group}"
    await core.discovered(widgets)
    text = await core.kubectl("describe", kind, "bad", "-n", namespace)
    (line,) = [line for line in text.splitlines() if "Unreadable" in line]
    assert line.split()[:2] == ["Warning", "Unreadable"]
    assert "(x2 over" in line
    assert "widgets" in line
    assert "spec.timeout is invalid: not a duration: missing unit (expected: a duration such as 10m)" in line
    assert f"kubectl patch {kind} bad -n {namespace}" in line
    assert "Unreadable" not in await core.kubectl("describe", kind, "good", "-n", namespace)


async def test_kubectl_describe_finds_the_event_of_a_cluster_scoped_object(core: Cluster) -> None:
    """When an operator records an Event about an invalid cluster-scoped object, `kubectl describe` should show the
    Event.
    """
    name = f"informer-test-{uuid.uuid4().hex[:10]}"
    metadata = {"name": name, "labels": {"informer-test": "1"}}
    made = await core.create(CLASSES, {"metadata": metadata, "value": 1})
    try:
        async with _operator(core.client, CLASSES, "metadata.labels.informer-test", label_selector="informer-test"):
            await _events(core, "default", 1, uid=made["metadata"]["uid"])
        (line,) = [
            line
            for line in (await core.kubectl("describe", "priorityclass", name)).splitlines()
            if "Unreadable" in line
        ]
        assert "metadata.labels" in line
    finally:
        await core.delete(CLASSES, name)


async def test_missing_permission_for_events_is_logged_once(core: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    """When an operator is forbidden to create Events, it should log the 403 once and name the missing RBAC permission."""
    widgets, namespace = await core.widgets(), await core.namespace()
    await core.create(widgets, {"metadata": {"name": "bad", "namespace": namespace}, "spec": {"timeout": "1"}})
    viewer = await core.api_client(kubeconfig=await core.account(may_read(widgets)))
    async with _operator(viewer, widgets, "spec.timeout", namespace=namespace):
        while "informer.events" not in {record.name for record in caplog.records}:  # noqa: ASYNC110 - a log tells nobody
            await asyncio.sleep(0.1)
    (record,) = [record for record in caplog.records if record.name == "informer.events"]
    assert 'cannot create resource "events"' in record.getMessage()
