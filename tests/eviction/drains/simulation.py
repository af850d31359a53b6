"""A fake API server with the kubelets, workloads and disruption controller that a drain needs."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from attrs import define

from eviction.drains.cluster import NODES, PODS
from informer import Resource
from informer.testing import FakeApiServer, match, virtual
from informer.testing.eviction import BUDGETS, FakeEvictions, budget

EVICTION = match("create", PODS, subresource="eviction")
TOLERATES = [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}]
GRACE = 30
READY_AFTER = 2


@define
class _Behaviour:
    stops_after: float | None
    replace: Callable[[], object] | None


class Simulation(FakeApiServer):
    """An evicted pod terminates for a while, and two seconds after the eviction its budget has the headroom back.

    Attributes:
        evicted: Time, node and name of each pod that was evicted.
    """

    def __init__(self, budgets: Resource = BUDGETS) -> None:
        super().__init__([NODES, PODS, budgets], bookmark_period=None)
        self.evictions = FakeEvictions(self, budgets)
        self.evicted: list[tuple[float, str, str]] = []
        self.later = asyncio.get_running_loop().call_later
        self._began = asyncio.get_running_loop().time()
        self._behaviours: dict[str, _Behaviour] = {}
        self._numbers = itertools.count()
        self._allowed: dict[str, int] = {}
        self._unavailable: Counter[str] = Counter()

    @property
    def elapsed(self) -> float:
        return asyncio.get_running_loop().time() - self._began

    @property
    def refused(self) -> int:
        return sum(one.subresource == "eviction" and one.status != 201 for one in self.requests)

    def nodes(self, count: int) -> list[str]:
        names = [f"n{number}" for number in range(count)]
        kubelet = {
            "manager": "kubelet",
            "operation": "Update",
            "apiVersion": "v1",
            "fieldsV1": {"f:spec": {"f:providerID": {}}},
        }
        for name in names:
            self.create(NODES, {"metadata": {"name": name, "managedFields": [kubelet]}, "spec": {"providerID": name}})
        return names

    def report(self, node: str, ready: str) -> None:
        self.patch(NODES, node, {"status": {"conditions": [{"type": "Ready", "status": ready}]}})

    def cordoned(self, node: str) -> bool:
        return bool(self.get(NODES, node).get("spec", {}).get("unschedulable"))

    def pod(
        self,
        node: str,
        app: str = "web",
        *,
        owner: str = "ReplicaSet",
        stops_after: float | None = 0.5,
        comes_back: bool = False,
        **spec: Any,
    ) -> str:
        """Create a running pod, and return its name. The owner "Node" makes a static one."""
        name = f"{app}-{next(self._numbers)}"
        meta: dict[str, Any] = {"name": name, "labels": {"app": app}}
        if owner:
            meta["ownerReferences"] = [{"apiVersion": "v1", "kind": owner, "name": app, "uid": app, "controller": True}]
        if owner == "Node":
            meta["annotations"] = {"kubernetes.io/config.mirror": "hash"}
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        self.create(PODS, {"metadata": meta, "spec": {"nodeName": node, **spec}, "status": status})
        again = (lambda: self.pod(node, app, comes_back=True, **spec)) if comes_back else None
        self._behaviours[name] = _Behaviour(stops_after, again)
        return name

    def on(self, node: str) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.objects(PODS) if pod["spec"]["nodeName"] == node]

    def budget(self, app: str, max_unavailable: int) -> None:
        """Create or change the budget of an app."""
        if app not in self._allowed:
            self.create(self.evictions.budgets, budget(app, {"app": app}, allowed=max_unavailable, healthy=100))
        self._allowed[app] = max_unavailable
        self._count(app, 0)

    def _count(self, app: str, more_unavailable: int) -> None:
        self._unavailable[app] += more_unavailable
        if app in self._allowed:
            status = {"disruptionsAllowed": max(0, self._allowed[app] - self._unavailable[app])}
            self.patch(self.evictions.budgets, app, {"status": status})

    def delete(self, resource: Resource, name: str, *, namespace: str | None = None, **more: Any) -> None:
        if resource != PODS:
            self._allowed.pop(name, None)
            super().delete(resource, name, namespace=namespace, **more)
            return
        pod, behaviour = self.get(PODS, name), self._behaviours[name]
        meta = pod["metadata"]
        if "deletionTimestamp" in meta:
            return
        ends = virtual.now() + timedelta(seconds=GRACE)
        meta |= {"deletionTimestamp": f"{ends:%Y-%m-%dT%H:%M:%SZ}", "deletionGracePeriodSeconds": GRACE}
        self.store(pod)
        self.evicted.append((self.elapsed, pod["spec"]["nodeName"], name))
        self._count(meta["labels"]["app"], 1)
        self.later(READY_AFTER, self._count, meta["labels"]["app"], -1)
        if behaviour.stops_after is not None:
            self.later(behaviour.stops_after, self.remove, name)
        if behaviour.replace is not None:
            behaviour.replace()

    def remove(self, pod: str) -> None:
        super().delete(PODS, pod)

    def store(self, pod: dict[str, Any], damage: Callable[[bytes], bytes] = bytes) -> None:
        """Replace a pod, past the rules of the API."""

        def raw(version: str) -> bytes:
            pod["metadata"]["resourceVersion"] = version
            return damage(json.dumps(pod, separators=(",", ":")).encode())

        self.put_raw(PODS, pod["metadata"]["name"], raw)
