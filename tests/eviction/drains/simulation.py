"""A fake API server with the kubelets, workloads, webhooks and controllers that a drain needs."""

import asyncio
import hashlib
import itertools
import json
from collections import Counter
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any

from attrs import define

from eviction._drains.objects import NODES, PODS
from eviction._drains.send.volumes import ATTACHMENTS, CLAIMS, VOLUMES
from informer import Resource
from informer.testing import FakeApiServer, StatusError, SubresourceCall, match
from informer.testing import _virtual as virtual
from informer.testing.eviction import BUDGETS, FakeEvictions, budget

EVICTION = match("create", PODS, subresource="eviction")
TOLERATES = [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists", "effect": "NoSchedule"}]
GRACE = 30
READY_AFTER = 2
DELETED_AFTER = 14
MIGRATED_AFTER = 3


@define
class _Behaviour:
    stops_after: float | None
    replace: Callable[[], object] | None
    app: str
    grace: int
    webhook: str
    detach: Callable[[], object] | None


def _is_stateful(pod: dict[str, Any]) -> bool:
    """A StatefulSet replaces a pod only once it is gone."""
    return any(owner["kind"] == "StatefulSet" for owner in pod["metadata"].get("ownerReferences", ()))


class _Webhooks(FakeEvictions):
    server: Simulation

    async def __call__(self, call: SubresourceCall) -> tuple[int, Any]:
        self.server.graces[call.name] = call.body["deleteOptions"].get("gracePeriodSeconds")
        if call.request.query.get("dryRun") or self.server.admit(call.name):
            return await super().__call__(call)
        return 201, {"kind": "Status", "apiVersion": "v1", "status": "Success", "code": 201}


class Simulation(FakeApiServer):
    """An evicted pod terminates for a while, and two seconds after the eviction its budget has the headroom back.

    Attributes:
        evicted: Time, node and name of each pod that was evicted.
        asked: Time and name for each eviction that reached the webhooks.
        removed: When each pod was gone.
        graces: The grace period that the last eviction of each pod asked for.
        attached: The node of each volume that is not detached yet.
    """

    def __init__(self, budgets: Resource = BUDGETS) -> None:
        super().__init__([NODES, PODS, budgets, ATTACHMENTS, CLAIMS, VOLUMES], bookmark_period=None)
        self.evictions = _Webhooks(self, budgets)
        self.asked: list[tuple[float, str]] = []
        self.removed: dict[str, float] = {}
        self.graces: dict[str, int | None] = {}
        self.attached: dict[str, str] = {}
        self.evicted: list[tuple[float, str, str]] = []
        self.later = asyncio.get_running_loop().call_later
        self._began = asyncio.get_running_loop().time()
        self._behaviours: dict[str, _Behaviour] = {}
        self._numbers = itertools.count()
        self._replaced_after: dict[str, float | None] = {}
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
        moves_to: tuple[str, float | None] | None = None,
        grace: int = GRACE,
        webhook: str = "",
        detaches_after: float | None = None,
        **spec: Any,
    ) -> str:
        """Create a running pod, and return its name. The owner "Node" makes a static one.

        With `detaches_after` it has a volume of its own name. `moves_to` is the node of its replacement, and when that
        is ready. For `webhook`, see `admit`.
        """
        name = f"{app}-{next(self._numbers)}"
        meta: dict[str, Any] = {"name": name, "labels": {"app": app}}
        if owner:
            meta["ownerReferences"] = [{"apiVersion": "v1", "kind": owner, "name": app, "uid": app, "controller": True}]
        if owner == "Node":
            meta["annotations"] = {"kubernetes.io/config.mirror": "hash"}
        detach = None
        if detaches_after is not None:
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
            detach = self.attach(node, name, detaches_after)
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        defaults = {"nodeName": node, "dnsPolicy": "ClusterFirst"}
        self.create(PODS, {"metadata": meta, "spec": defaults | spec, "status": status})
        again = (lambda: self.pod(node, app, owner=owner, comes_back=True, **spec)) if comes_back else None
        if moves_to is not None:
            again = partial(self._replace, *moves_to, app, owner, spec)
        self._behaviours[name] = _Behaviour(stops_after, again, app, grace, webhook, detach)
        return name

    def _replace(self, node: str, ready_after: float | None, app: str, owner: str, spec: dict[str, Any]) -> None:
        """Create a replacement. Without a node, it is one that the scheduler finds no place for."""
        name = self.pod(node, app, owner=owner, **spec)
        starting = {"type": "Ready" if node else "PodScheduled", "status": "False"}
        self.patch(PODS, name, {"status": {"conditions": [starting]}})
        if ready_after is not None:
            self.later(
                ready_after, self.patch, PODS, name, {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
            )

    def ready(self, app: str) -> int:
        """Return the number of an app's pods that serve."""
        return sum(
            pod["metadata"]["labels"] == {"app": app}
            and "deletionTimestamp" not in pod["metadata"]
            and {"type": "Ready", "status": "True", "lastProbeTime": None} in pod["status"]["conditions"]
            for pod in self.objects(PODS)
        )

    def attach(self, node: str, volume: str, detaches_after: float) -> Callable[[], object]:
        """Attach a volume, and return the function that begins to detach it. It leaves the node's status at once then."""
        name = "csi-" + hashlib.sha256(f"{volume}disk.test{node}".encode()).hexdigest()
        entry = {"name": f"kubernetes.io/csi/disk.test^{volume}"}
        csi = {"driver": "disk.test", "volumeHandle": volume}
        self.create(VOLUMES, {"metadata": {"name": volume}, "spec": {"csi": csi}})
        self.create(CLAIMS, {"metadata": {"name": volume}, "spec": {"volumeName": volume}})
        spec = {"nodeName": node, "source": {"persistentVolumeName": volume}}
        self.create(ATTACHMENTS, {"metadata": {"name": name}, "spec": spec})
        self.attached[volume] = node

        def report(*more: object) -> None:
            others = [one for one in self.get(NODES, node).get("status", {}).get("volumesAttached", ()) if one != entry]
            self.patch(NODES, node, {"status": {"volumesAttached": [*others, *more]}})

        def detach() -> None:
            report()
            self.later(detaches_after, lambda: (self.delete(ATTACHMENTS, name), self.attached.pop(volume)))

        report(entry)
        return partial(self.later, 0.25, detach)

    def admit(self, name: str) -> bool:
        """Act as the pod's webhook, and return whether the eviction goes on to the budgets.

        "takes over" orphans the pod, accepts, and deletes it later; "takes over and denies" refuses instead; "swallows" accepts
        the first request and does nothing. "migrates" lets the pod finish soon; "migrates and denies" refuses until then.
        """
        first = name not in (asked for _, asked in self.asked)
        self.asked.append((self.elapsed, name))
        webhook = self._behaviours[name].webhook if name in self._behaviours else ""
        if not webhook or name not in [pod["metadata"]["name"] for pod in self.objects(PODS)]:
            return True
        if self.get(PODS, name)["status"]["phase"] != "Running":
            return True
        if first and webhook.startswith("takes over"):
            self.edit(name, labels={}, ownerReferences=[])
            self.later(DELETED_AFTER, self.delete, PODS, name)
        elif first and webhook.startswith("migrates"):
            self.later(MIGRATED_AFTER, self.edit, name, "Succeeded")
        if webhook.endswith("denies"):
            raise StatusError(429, "", 'admission webhook "pods.example.test" denied the request: later')
        return webhook == "migrates" or (webhook == "swallows" and not first)

    def edit(self, name: str, phase: str = "", **metadata: Any) -> None:
        """Change a pod, if it is still there."""
        for pod in self.objects(PODS):
            if pod["metadata"]["name"] == name:
                pod["metadata"] |= metadata
                pod["status"]["phase"] = phase or pod["status"]["phase"]
                self.store(pod)

    def on(self, node: str) -> list[str]:
        return [pod["metadata"]["name"] for pod in self.objects(PODS) if pod["spec"]["nodeName"] == node]

    def budget(self, app: str, max_unavailable: int, *, replaced_after: float | None = READY_AFTER) -> None:
        """Create or change the budget of an app."""
        self._replaced_after[app] = replaced_after
        if app not in self._allowed:
            made = budget(app, {"app": app}, allowed=max_unavailable, healthy=100, expected=100)
            self.create(self.evictions.budgets, made)
            # Stands for the healthy pods on other nodes.
            owner = {"apiVersion": "v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": True}
            meta = {"name": f"{app}-elsewhere", "labels": {"app": app}, "ownerReferences": [owner]}
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
            self.create(PODS, {"metadata": meta, "spec": {"nodeName": "elsewhere"}, "status": status})
        self._allowed[app] = max_unavailable
        self._count(app, 0)

    def _count(self, app: str, more_unavailable: int) -> None:
        self._unavailable[app] += more_unavailable
        if app in self._allowed:
            allowed = self._allowed[app]
            status = {"disruptionsAllowed": max(0, allowed - self._unavailable[app]), "desiredHealthy": 100 - allowed}
            self.patch(self.evictions.budgets, app, {"status": status})

    def delete(self, resource: Resource, name: str, *, namespace: str | None = None, **more: Any) -> None:
        if resource != PODS:
            self._allowed.pop(name, None)
            super().delete(resource, name, namespace=namespace, **more)
            return
        pod, behaviour = self.get(PODS, name), self._behaviours[name]
        meta = pod["metadata"]
        grace, again = self.graces.get(name) or behaviour.grace, "deletionTimestamp" in meta
        if again and grace >= meta["deletionGracePeriodSeconds"]:
            return
        ends = virtual.now() + timedelta(seconds=grace)
        meta |= {"deletionTimestamp": f"{ends:%Y-%m-%dT%H:%M:%SZ}", "deletionGracePeriodSeconds": grace}
        self.store(pod)
        if again:  # the kubelet keeps the grace period with which it began (kubernetes#83916)
            return
        self.evicted.append((self.elapsed, pod["spec"]["nodeName"], name))
        self._count(behaviour.app, 1)
        if (seconds := self._replaced_after.get(behaviour.app, READY_AFTER)) is not None:
            self.later(seconds, self._count, behaviour.app, -1)
        if behaviour.stops_after is not None:
            self.later(behaviour.stops_after, self.remove, name)
        if behaviour.replace is not None and not _is_stateful(pod):
            behaviour.replace()

    def remove(self, pod: str) -> None:
        stateful = _is_stateful(self.get(PODS, pod))
        super().delete(PODS, pod)
        if stateful and (replace := self._behaviours[pod].replace):
            self.later(0.1, replace)
        self.removed[pod] = self.elapsed
        if detach := self._behaviours[pod].detach:
            detach()

    def store(self, pod: dict[str, Any], damage: Callable[[bytes], bytes] = bytes) -> None:
        """Replace a pod, past the rules of the API."""

        def raw(version: str) -> bytes:
            pod["metadata"]["resourceVersion"] = version
            return damage(json.dumps(pod, separators=(",", ":")).encode())

        self.put_raw(PODS, pod["metadata"]["name"], raw)
