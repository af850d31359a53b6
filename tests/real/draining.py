"""Nodes and workloads to drain on a real control plane. A taint keeps other pods off the nodes, a selector keeps these on them."""

import asyncio
import base64
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import aiohttp
from aiohttp import web
from attrs import define, field
from kubernetes_asyncio.client import ApiException

from eviction._drains.objects import NODES, PODS
from informer import Resource
from informer._core.concurrency.tasks import TaskGroup
from informer.testing.eviction import BUDGETS
from tests.real.clusters import Cluster, wait_until

REPLICA_SETS = Resource("apps", "v1", "replicasets", kind="ReplicaSet")
_CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
_WEBHOOKS = Resource(
    "admissionregistration.k8s.io",
    "v1",
    "mutatingwebhookconfigurations",
    kind="MutatingWebhookConfiguration",
    namespaced=False,
)
_POOL = "kube-informer.test/pool"
_ATTACHED_BY_CONTROLLER = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}


class Sent(NamedTuple):
    method: str
    path: str
    query: Mapping[str, str]
    status: int

    @property
    def is_eviction(self) -> bool:
        return self.path.endswith("/eviction")


def record(api: Any) -> list[Sent]:
    """Return a list that grows with each answer to a client of kubernetes-asyncio."""
    sent: list[Sent] = []

    async def answered(_session: Any, _context: Any, request: Any) -> None:
        sent.append(Sent(request.method, request.url.path, request.url.query, request.response.status))

    trace = aiohttp.TraceConfig()
    trace.on_request_end.append(answered)
    trace.freeze()
    api.rest_client.pool_manager.trace_configs.append(trace)
    return sent


@define
class Pool:
    """The nodes and the namespace of one test."""

    cluster: Cluster
    namespace: str
    _count: int = field(default=0, init=False)

    async def nodes(self, count: int, **labels: str) -> list[str]:
        """Create nodes, and return once the scheduler may use them."""
        names = [f"{self.namespace}-{self._count + number}" for number in range(count)]
        self._count += count
        taint = {"key": _POOL, "value": self.namespace, "effect": "NoSchedule"}
        for name in names:
            meta = {
                "name": name,
                "annotations": _ATTACHED_BY_CONTROLLER,
                "labels": {_POOL: self.namespace, "kubernetes.io/hostname": name, **labels},
            }
            await self.cluster.own(NODES, {"metadata": meta, "spec": {"taints": [taint]}})
        await self.schedulable(names)
        return names

    async def schedulable(self, names: list[str]) -> None:
        async def untainted() -> bool:
            found = await self.cluster.request("GET", f"{NODES.path()}?labelSelector={_POOL}={self.namespace}")
            return all(len(one["spec"]["taints"]) == 1 for one in found["items"] if one["metadata"]["name"] in names)

        await wait_until(untainted)

    def template(self, app: str, *, ready_after: object = 0, stops_after: object = 0, **spec: Any) -> dict[str, Any]:
        annotations = {"realapi/ready-after": str(ready_after), "realapi/stops-after": str(stops_after)}
        spec["nodeSelector"] = {_POOL: self.namespace, **spec.get("nodeSelector", {})}
        spec["tolerations"] = [{"key": _POOL, "value": self.namespace}, *spec.get("tolerations", ())]
        spec["containers"] = [{"name": "c", "image": "example.test/none"}]
        return {"metadata": {"labels": {"app": app}, "annotations": annotations}, "spec": spec}

    async def app(self, app: str, replicas: int, **options: Any) -> None:
        """Create a ReplicaSet, and return once its pods are ready."""
        spec = {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": app}},
            "template": self.template(app, **options),
        }
        await self.cluster.create(REPLICA_SETS, {"metadata": {"name": app, "namespace": self.namespace}, "spec": spec})
        await self.status(REPLICA_SETS, app, readyReplicas=replicas)

    async def machine(self, app: str, node: str) -> None:
        """Create a pod as KubeVirt does for a virtual machine: with a budget of its own that wants it to stay."""
        pod = self.template(app, nodeName=node)
        owner = await self.cluster.create(_CONFIG_MAPS, {"metadata": {"name": app, "namespace": self.namespace}})
        reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": app, "uid": owner["metadata"]["uid"]}
        meta = {"name": app, "namespace": self.namespace}
        pod["metadata"] |= meta | {"ownerReferences": [reference | {"controller": True}]}
        await self.cluster.create(PODS, pod)
        await self.status(PODS, app, phase="Running")
        spec = {"minAvailable": 1, "selector": {"matchLabels": {"app": app}}}
        await self.cluster.create(BUDGETS, {"metadata": meta, "spec": spec})
        await self.status(BUDGETS, app, observedGeneration=1, currentHealthy=1)

    @asynccontextmanager
    async def webhook(self, admit: Callable[[str], Awaitable[Mapping[str, Any] | None]]) -> AsyncIterator[None]:
        """Have the API server call a function with the pod's name for each eviction here. It returns a part of the response."""

        async def review(request: web.Request) -> web.Response:
            body = await request.json()
            asked = body.pop("request")
            answer = {"allowed": False, "status": {"message": "ready"}} if asked["name"] == "probe" else None
            if answer is None and not asked.get("dryRun"):
                answer = await admit(asked["name"])
            return web.json_response(body | {"response": {"uid": asked["uid"], "allowed": True, **(answer or {})}})

        async def is_called() -> bool:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "probe"}}
            try:
                await self.cluster.request("POST", f"{PODS.path(self.namespace, 'probe')}/eviction", eviction)
            except ApiException as error:
                return "denied the request" in error.reason
            return False

        pki, app = self.cluster.kubeconfig.with_name("pki"), web.Application()
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        tls.load_cert_chain(pki / "server.crt", pki / "server.key")
        app.router.add_post("/", review)
        runner = web.AppRunner(app, shutdown_timeout=1)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
            hook = {
                "name": "evictions.kube-informer.test",
                "admissionReviewVersions": ["v1"],
                "sideEffects": "NoneOnDryRun",
                "clientConfig": {
                    "url": f"https://127.0.0.1:{runner.addresses[0][1]}/",
                    "caBundle": base64.b64encode((pki / "ca.crt").read_bytes()).decode(),
                },
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": self.namespace}},
                "rules": [
                    {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/eviction"]}
                ],
            }
            await self.cluster.own(_WEBHOOKS, {"metadata": {"name": self.namespace}, "webhooks": [hook]})
            await wait_until(is_called)
            yield
        finally:
            await runner.cleanup()

    @asynccontextmanager
    async def migrations(self, seconds: float) -> AsyncIterator[list[str]]:
        """Let a pod finish some seconds after its first eviction request. Yields the names of all that were asked."""
        asked: list[str] = []

        async def migrate(pod: str) -> None:
            await asyncio.sleep(seconds)
            status = {"phase": "Succeeded", "conditions": [{"type": "Ready", "status": "False"}]}
            await self.cluster.patch(PODS, pod, {"status": status}, namespace=self.namespace, subresource="status")

        async def admit(pod: str) -> None:
            if pod not in asked:
                tasks.create_task(migrate(pod))
            asked.append(pod)

        async with TaskGroup() as tasks, self.webhook(admit):
            yield asked

    async def budget(self, app: str, max_unavailable: int) -> None:
        """Create a budget, and return once the controller has computed it."""
        spec = {"maxUnavailable": max_unavailable, "selector": {"matchLabels": {"app": app}}}
        await self.cluster.create(BUDGETS, {"metadata": {"name": app, "namespace": self.namespace}, "spec": spec})
        await self.status(BUDGETS, app, observedGeneration=1, disruptionsAllowed=max_unavailable)

    async def allow(self, app: str, max_unavailable: int) -> None:
        await self.cluster.patch(BUDGETS, app, {"spec": {"maxUnavailable": max_unavailable}}, namespace=self.namespace)

    async def status(self, resource: Resource, name: str, **wanted: object) -> None:
        """Wait for these fields of an object's status."""

        async def reached() -> bool:
            await asyncio.sleep(0.1)
            found = await self.cluster.get(resource, name, namespace=self.namespace)
            return wanted.items() <= found["status"].items()

        await wait_until(reached)

    async def pods(self, *nodes: str) -> dict[str, str]:
        """Return the pods on these nodes: `namespace/name`, and the node."""
        found = await self.cluster.request("GET", PODS.path(self.namespace))
        placed = {f"{self.namespace}/{pod['metadata']['name']}": pod["spec"].get("nodeName") for pod in found["items"]}
        return {key: node for key, node in placed.items() if node in nodes}

    async def cordoned(self, node: str) -> bool:
        return bool((await self.cluster.get(NODES, node))["spec"].get("unschedulable"))
