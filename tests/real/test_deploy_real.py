"""A real API server accepts the manifest of docs/deploy.md, whose RBAC permissions are sufficient."""

import asyncio
import uuid
from pathlib import Path
from typing import Any

import pytest
import yaml

from eviction import EvictionThrottle, Requeue, evict_node, pods_to_evict
from informer import InformerFactory, Resource, SyncError, checks
from informer.controller import LeaderElector, Manager
from tests.clients import open_configured
from tests.docs.pages import blocks
from tests.real.clusters import GIVE_UP_SECONDS, NAMESPACES, Cluster

pytestmark = pytest.mark.real

PODS = Resource("", "v1", "pods", kind="Pod")
SECRETS = Resource("", "v1", "secrets", kind="Secret")
EVENTS = Resource("", "v1", "events", kind="Event")
BUDGETS = Resource("policy", "v1", "poddisruptionbudgets", kind="PodDisruptionBudget")
RBAC = "rbac.authorization.k8s.io"
KINDS = {
    "Namespace": NAMESPACES,
    "ServiceAccount": Resource("", "v1", "serviceaccounts", kind="ServiceAccount"),
    "ClusterRole": Resource(RBAC, "v1", "clusterroles", kind="ClusterRole", namespaced=False),
    "ClusterRoleBinding": Resource(RBAC, "v1", "clusterrolebindings", kind="ClusterRoleBinding", namespaced=False),
    "Deployment": Resource("apps", "v1", "deployments", kind="Deployment"),
}


async def log_in(cluster: Cluster, account: str, file: Path) -> Any:
    """A client with the token of the service account, as the program in the pod has it."""
    path = f"/api/v1/namespaces/{account}/serviceaccounts/{account}/token"
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": None}}
    token = (await cluster.request("POST", path, request))["status"]["token"]
    settings = yaml.safe_load(cluster.kubeconfig.read_text())
    settings["users"] = [{"name": entry["name"], "user": {"token": token}} for entry in settings["users"]]
    file.write_text(yaml.safe_dump(settings))  # noqa: ASYNC240 - a small one
    return await open_configured(cluster.package, str(file), None)


async def test_documented_manifest_grants_the_required_permissions(core: Cluster, tmp_path: Path) -> None:
    """When the manifest in docs/deploy.md is applied, its service account should be able to hold a Lease, watch
    and evict pods, and write Events, but not list Secrets.
    """
    manifest = blocks("deploy", "yaml")[0]
    account = f"operator-{uuid.uuid4().hex[:8]}"
    for obj in yaml.safe_load_all(manifest.replace("my-operator", account)):
        resource = KINDS[obj["kind"]]
        if obj["kind"] == "Deployment":  # its pods would land on the nodes of other tests
            await core.kubectl("apply", "--dry-run=server", "-f", "-", stdin=yaml.safe_dump(obj))
        else:
            await (core.create if resource.namespaced else core.own)(resource, obj)
        if obj["kind"] == "ClusterRole":
            rules = obj["rules"]
    labels = {"timeout": "1"}
    spec = {"containers": [{"name": "web", "image": "web"}], "schedulerName": "none", "serviceAccountName": account}
    pod = {"metadata": {"name": "web", "namespace": account, "labels": labels}, "spec": spec}
    await core.create(PODS, pod)

    await core.authorized(f"system:serviceaccount:{account}:{account}", rules[0])
    api = await log_in(core, account, tmp_path / "kubeconfig")
    async with api, asyncio.timeout(GIVE_UP_SECONDS):
        elector = LeaderElector(api, "operator", namespace=account)
        manager = Manager("operator", api=api, leader_election=elector, port=None, handle_signals=False)
        await manager.start()
        pods = manager.factory.informer(PODS, namespace=account)
        manager.factory.informer(BUDGETS)
        timeout = checks.duration("metadata.labels.timeout")
        strict = manager.factory.informer(PODS, namespace=account, label_selector="timeout", checks=[timeout])
        await manager.factory.wait_for_sync(timeout=GIVE_UP_SECONDS)
        while not (await core.request("GET", f"{EVENTS.path(account)}?fieldSelector=reason=Unreadable"))["items"]:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        result = await evict_node(
            api, "node-1", pods_to_evict(pods.lister.list(), force=True), throttle=EvictionThrottle()
        )
        assert (len(strict.lister), result.requeue, result.blocked) == (0, Requeue.after(1), {})
        await manager.stop()
        async with InformerFactory(api) as factory:
            factory.informer(SECRETS, namespace=account)
            with pytest.raises(SyncError, match="403 Forbidden"):
                await factory.wait_for_sync()
