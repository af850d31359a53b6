"""`FakeApiServer.role` on a real server: with that role alone, the program that the fake has seen does its work."""

import json
from typing import Any

import pytest
import yaml
from kubernetes_asyncio.client import ApiClient, ApiException

from informer import InformerFactory, Resource
from informer.testing import FakeApiServer
from tests.real.clusters import GIVE_UP_SECONDS, MERGE, Cluster

pytestmark = [pytest.mark.real, pytest.mark.one_client]

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
EVENTS = Resource("", "v1", "events", kind="Event")


async def send(client: ApiClient, method: str, path: str, body: Any = None, kind: str = "application/json") -> Any:
    headers = {"Accept": "application/json", "Content-Type": kind}
    answer = await client.call_api(
        path, method, header_params=headers, body=body, auth_settings=["BearerToken"], _preload_content=False
    )
    text = await answer.read()
    if answer.status >= 300:
        raise ApiException(status=answer.status, reason=text.decode())
    return json.loads(text)


async def operate(client: ApiClient, widgets: Resource, namespace: str) -> None:
    """A small operator's day: a lease, a watched resource with a status, an object of its own by apply, an event."""
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "leader"}, "spec": {}}
    await send(client, "PUT", LEASES.path(namespace, "leader"), lease)
    async with InformerFactory(client) as factory:
        informer = factory.informer(widgets)
        await factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        (widget,) = informer.lister.list()
        status = {"status": {"ready": True}}
        answer = await send(client, "PATCH", f"{widgets.path(namespace, widget.name)}/status", status, MERGE)
        await informer.wait_for_version(answer["metadata"]["resourceVersion"], timeout=GIVE_UP_SECONDS)
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "made"}, "data": {"a": "b"}}
    path = CONFIG_MAPS.path(namespace, "made")
    await send(client, "PATCH", f"{path}?fieldManager=operator", config, "application/apply-patch+yaml")
    event = {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": "done"},
        "involvedObject": {"kind": "Widget", "namespace": namespace, "name": widget.name},
        "reason": "Done",
    }
    await send(client, "POST", EVENTS.path(namespace), event)
    await send(client, "DELETE", path)
    await send(client, "DELETE", LEASES.path(namespace, "leader"))


async def test_generated_role_is_sufficient_on_a_real_server(core: Cluster) -> None:
    """When `FakeApiServer.role` generates RBAC rules from an operator's requests, the same operator should work on a
    real server with only those rules.
    """
    widgets, namespace = await core.widgets(), await core.namespace()
    made = {"metadata": {"name": "w", "namespace": namespace}, "spec": {}}
    async with FakeApiServer([widgets, CONFIG_MAPS, LEASES, EVENTS]) as server, server.api_client() as client:
        server.create(widgets, made)
        await operate(client, widgets, namespace)
        role = yaml.safe_load(server.role("operator"))
    await core.create(widgets, made)
    with pytest.raises(ApiException, match="forbidden"):
        await operate(await core.api_client(kubeconfig=await core.account()), widgets, namespace)
    await operate(await core.api_client(kubeconfig=await core.account(*role["rules"])), widgets, namespace)
