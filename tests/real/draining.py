"""Nodes and workloads to drain on a real control plane. A taint keeps other pods off the nodes, a selector keeps these on them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, NamedTuple

import aiohttp
from attrs import define, field

from eviction.drains.cluster import NODES, PODS
from informer import Resource
from informer.testing.eviction import BUDGETS
from tests.real.clusters import Cluster, wait_until

REPLICA_SETS = Resource("apps", "v1", "replicasets", kind="ReplicaSet")
_POOL = "kube-informer.test/pool"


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
            meta = {"name": name, "labels": {_POOL: self.namespace, "kubernetes.io/hostname": name, **labels}}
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

    async def budget(self, app: str, max_unavailable: int) -> None:
        """Create a budget, and return once the controller has computed it."""
        spec = {"maxUnavailable": max_unavailable, "selector": {"matchLabels": {"app": app}}}
        await self.cluster.create(BUDGETS, {"metadata": {"name": app, "namespace": self.namespace}, "spec": spec})
        await self.status(BUDGETS, app, observedGeneration=1, disruptionsAllowed=max_unavailable)

    async def allow(self, app: str, max_unavailable: int) -> None:
        await self.cluster.patch(BUDGETS, app, {"spec": {"maxUnavailable": max_unavailable}}, namespace=self.namespace)

    async def status(self, resource: Resource, name: str, **wanted: int) -> None:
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
