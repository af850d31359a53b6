"""Scenes for a drain: what they are, how a seed makes one, and how one is set on a real control plane."""

import asyncio
import json
import random
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Literal

from attrs import define, field, frozen
from kubernetes_asyncio.client import ApiException, CoreV1Api

from informer import Resource
from informer.testing.eviction import BUDGETS, NODES
from tests.real.clusters import Cluster, wait_until
from tests.real.draining import Pool
from tests.support import PODS

Object = dict[str, Any]

USUAL_FLAGS = ("--force", "--delete-emptydir-data", "--ignore-daemonsets")
_CONTROLLERS = {
    kind: Resource(group, "v1", f"{kind.lower()}s", kind=kind)
    for kind, group in {"ReplicaSet": "apps", "StatefulSet": "apps", "DaemonSet": "apps", "Job": "batch"}.items()
}
_RIGHTS_OF_KUBECTL = (
    {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get", "list", "patch"]},
    {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "delete"]},
    {"apiGroups": [""], "resources": ["pods/eviction"], "verbs": ["create"]},
    {"apiGroups": ["apps"], "resources": ["daemonsets"], "verbs": ["get"]},
)
_GRACE_SECONDS = {"slow": 3600, "stuck": 1}


@frozen
class App:
    """Some pods of one kind.

    Attributes:
        on: The node of each pod, by number. A DaemonSet is on all.
        budget: `one` lets one pod go at a time, `closed` none. `storage` is closed until the critical pods of the app's nodes have
            gone, as Longhorn's is. `twice` is two budgets.
        first: The state of the first pod. A `slow` one is terminating, and ends once its hour of grace is cut short. A `stuck` one
            is past its grace period, and never ends.
        tolerates: It tolerates a cordon, and its new pods prefer the node of its first one.
        late: It is created after the scene's earlier cordons.
    """

    kind: Literal["ReplicaSet", "StatefulSet", "DaemonSet", "Job", "bare", "static"] = "ReplicaSet"
    on: tuple[int, ...] = (0,)
    budget: Literal["", "one", "closed", "storage", "twice"] = ""
    first: Literal["ready", "unready", "finished", "slow", "stuck"] = "ready"
    critical: bool = False
    empty_dir: bool = False
    tolerates: bool = False
    late: bool = False


@frozen
class Scene:
    """Nodes to drain, what runs on them, and how the command is called. One more node takes the replacements.

    Attributes:
        apps: Their names are `app-0` and so on.
        cordoned: These nodes were cordoned earlier.
        flags: For both commands.
        own_flags: For ours alone.
        few_rights: The user has the rights that kubectl needs, and no others.
    """

    apps: tuple[App, ...]
    nodes: int = 1
    cordoned: tuple[int, ...] = ()
    flags: tuple[str, ...] = USUAL_FLAGS
    own_flags: tuple[str, ...] = ()
    few_rights: bool = False

    def app(self, name: str) -> App:
        return self.apps[int(name.removeprefix("app-"))]


def generate(seed: int) -> Scene:
    """Return the scene of a seed."""
    dice = random.Random(seed)

    def pick(**weights: int) -> Any:
        return dice.choices([*weights], [*weights.values()])[0]

    def some(chances: dict[str, float]) -> tuple[str, ...]:
        return tuple(flag for flag, chance in chances.items() if dice.random() < chance)

    def app() -> App:
        kind = pick(ReplicaSet=10, StatefulSet=3, DaemonSet=2, Job=1, bare=2, static=1)
        replicated, late = kind in ("ReplicaSet", "StatefulSet"), bool(cordoned) and dice.random() < 0.4
        if kind in ("DaemonSet", "static"):
            return App(kind, (dice.randrange(nodes),), critical=dice.random() < 0.5, empty_dir=dice.random() < 0.3)
        budget = pick(none=10, one=6, closed=1, storage=2, twice=1) if replicated else pick(none=6, closed=1)
        replicas = dice.choice([1, 2, 2, 3, 3]) if replicated else 1
        first, stride = dice.randrange(nodes), dice.choice([0, 1, 1, 1])  # on one node, or spread
        return App(
            kind,
            on=tuple((first + stride * number) % nodes for number in range(replicas)),
            budget="" if budget == "none" else budget,
            first=pick(ready=14, unready=2, slow=1, stuck=1, finished=0 if replicated else 5),
            critical=dice.random() < 0.2,
            empty_dir=dice.random() < 0.2,
            tolerates=late or dice.random() < 0.15,
            late=late,
        )

    nodes = dice.choice([1, 2, 2, 2, 3, 3])
    cordoned = tuple(node for node in range(nodes) if dice.random() < 0.3)
    apps = [app() for _ in range(dice.randint(2, 4))]
    apps += [App(on=one.on[:1], critical=True) for one in apps if one.budget == "storage"]
    flags = some(dict.fromkeys(USUAL_FLAGS, 0.85))
    flags += some({"--grace-period=20": 0.3, "--skip-wait-for-delete-timeout=1": 0.2, "--disable-eviction": 0.1})
    flags += some({"--pod-selector=app!=app-0": 0.1, dice.choice(["--dry-run=server", "--dry-run=client"]): 0.12})
    own_flags = some({"--parallel=2": 0.15, "--critical-last=false": 0.1})
    return Scene(tuple(apps), nodes, cordoned, flags, own_flags, few_rights=dice.random() < 0.25)


def app_of(pod: Object) -> str:
    return str(pod["metadata"]["labels"]["app"])


def is_ready(pod: Object) -> bool:
    """Return whether a Service would send requests to the pod."""
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


@define
class Stage:
    """A scene that is set, and what has happened to its pods since. Pods are kept by uid.

    A pod of a ReplicaSet ends when its replacement is ready. A command that waits for the one has thus waited for the other, however
    busy the machine is.

    Attributes:
        nodes: Those to drain.
        kubeconfig: That of the scene's user.
        before: The pods when the scene was set.
        pods: The pods now.
        outages: The apps that have lost their last ready pod at some time.
        arrived_in_time: The pods that had a node when the last pod of `before` went. A drain that waited for that one can know them.
    """

    scene: Scene
    pool: Pool
    nodes: list[str]
    kubeconfig: Path
    before: dict[str, Object]
    pods: dict[str, Object]
    outages: set[str] = field(factory=set)
    arrived_in_time: set[str] = field(factory=set)
    _ended: set[str] = field(factory=set)
    _were_ready: set[str] = field(factory=set)
    _credit: Counter[str] = field(
        factory=Counter
    )  # by app: replacements that became ready, less the pods ended for them
    _caught_up: asyncio.Event = field(factory=asyncio.Event)

    def removed(self) -> Counter[tuple[str, int]]:
        """Count the pods of `before` that are gone, by app and number of the node."""
        return self._count(pod for uid, pod in self.before.items() if uid not in self.pods)

    def asked_to_go(self) -> Counter[tuple[str, int]]:
        """As `removed`, with those that have begun to terminate."""
        going = {uid for uid, pod in self.pods.items() if "deletionTimestamp" in pod["metadata"]}
        began = (pod for uid, pod in self.before.items() if uid in going and "deletionTimestamp" not in pod["metadata"])
        return self.removed() + self._count(began)

    def _count(self, pods: Iterable[Object]) -> Counter[tuple[str, int]]:
        placed = ((app_of(pod), pod["spec"].get("nodeName")) for pod in pods)
        return Counter((app, self.nodes.index(node)) for app, node in placed if node in self.nodes)

    async def catch_up(self) -> None:
        """Return once all that has happened so far is known here."""
        marker = self.pool.template("marker", schedulerName="none")
        marker["metadata"] |= {"name": "marker", "namespace": self.pool.namespace}
        await self.pool.cluster.create(PODS, marker)
        await self._caught_up.wait()

    async def follow(self, version: str) -> None:
        """Record each change of a pod, and play the parts of kubelet and storage operator."""
        api = CoreV1Api(self.pool.cluster.client)
        while True:
            watch = {"watch": True, "resource_version": version, "timeout_seconds": 120, "_preload_content": False}
            async with await api.list_namespaced_pod(self.pool.namespace, **watch) as response:
                async for line in response.content:
                    event = json.loads(line)
                    version = event["object"]["metadata"]["resourceVersion"]
                    if app_of(event["object"]) == "marker":
                        self._caught_up.set()
                        return
                    self._record(event["object"], gone=event["type"] == "DELETED")
                    await self._end_pods()
                    await self._release_storage()

    def _record(self, pod: Object, *, gone: bool) -> None:
        uid, app = pod["metadata"]["uid"], app_of(pod)
        was_ready = uid in self.pods and is_ready(self.pods[uid])
        self.pods[uid] = pod
        if gone:
            del self.pods[uid]
            if uid in self.before:
                self.arrived_in_time = {key for key, one in self.pods.items() if "nodeName" in one["spec"]}
        elif is_ready(pod) and uid not in self.before and uid not in self._were_ready:
            self._were_ready.add(uid)
            self._credit[app] += 1
        if was_ready and not any(is_ready(one) for one in self.pods.values() if app_of(one) == app):
            self.outages.add(app)

    async def _end_pods(self) -> None:
        for uid, pod in self.pods.items():
            meta, app = pod["metadata"], app_of(pod)
            if "deletionTimestamp" not in meta or uid in self._ended:
                continue
            if uid in self.before and "deletionTimestamp" in self.before[uid]["metadata"]:
                if self.scene.app(app).first == "stuck" or meta["deletionGracePeriodSeconds"] == _GRACE_SECONDS["slow"]:
                    continue
            elif self.scene.app(app).kind == "ReplicaSet":
                if not self._credit[app]:
                    continue
                self._credit[app] -= 1
            self._ended.add(uid)
            at_once = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            try:
                await self.pool.cluster.request("DELETE", PODS.path(self.pool.namespace, meta["name"]), at_once)
            except ApiException as error:
                if error.status not in (404, 409):  # a finished pod goes by itself
                    raise

    async def _release_storage(self) -> None:
        apps, there = self.scene.apps, self._count(pod for uid, pod in self.before.items() if uid in self.pods)
        critical = {
            node
            for name, node in there
            if (one := self.scene.app(name)).critical and one.kind == "ReplicaSet" and not one.budget
        }
        for number, app in enumerate(apps):
            if app.budget == "storage" and app.on[0] not in critical and (name := f"app-{number}") not in self._ended:
                self._ended.add(name)
                await self.pool.cluster.delete(BUDGETS, name, namespace=self.pool.namespace)


@asynccontextmanager
async def staged(cluster: Cluster, scene: Scene) -> AsyncIterator[Stage]:
    """Set a scene on new nodes in a new namespace, and follow it."""
    pool = Pool(cluster, await cluster.namespace())
    *nodes, spare = await pool.nodes(scene.nodes + 1)

    async def create(*, late: bool) -> None:
        chosen = {f"app-{number}": app for number, app in enumerate(scene.apps) if app.late == late}
        await asyncio.gather(*(_Setter(pool, name, app, nodes, spare).create() for name, app in chosen.items()))

    await create(late=False)
    for node in scene.cordoned:
        await cluster.patch(NODES, nodes[node], {"spec": {"unschedulable": True}})
    await asyncio.sleep(1.1 if scene.cordoned else 0)  # timestamps have whole seconds
    await create(late=True)
    await asyncio.sleep(2.1 if any(app.first == "stuck" for app in scene.apps) else 0)  # a second past its grace
    kubeconfig = await cluster.account(*_RIGHTS_OF_KUBECTL) if scene.few_rights else cluster.kubeconfig
    listed = await cluster.request("GET", PODS.path(pool.namespace))
    pods = {pod["metadata"]["uid"]: pod for pod in listed["items"]}
    stage = Stage(scene, pool, nodes, kubeconfig, pods, dict(pods))
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(stage.follow(listed["metadata"]["resourceVersion"]))
        yield stage
        following.cancel()


@frozen
class _Setter:
    """Creates one app. Its first pods are bound from here, so that they are on the same nodes each time."""

    pool: Pool
    name: str
    app: App
    nodes: list[str]
    spare: str

    async def create(self) -> None:
        app, cluster, namespace = self.app, self.pool.cluster, self.pool.namespace
        meta, template = {"name": self.name, "namespace": namespace}, self._template()
        selector = {"matchLabels": {"app": self.name}}
        if app.kind == "DaemonSet":
            spec = {"selector": selector, "template": template}
            await cluster.create(_CONTROLLERS[app.kind], {"metadata": meta, "spec": spec})
            await self.pool.status(_CONTROLLERS[app.kind], self.name, numberReady=len(self.nodes) + 1)
            return
        if app.kind == "static":
            template["metadata"]["annotations"]["kubernetes.io/config.mirror"] = "hash"
            template["spec"]["nodeName"] = self.nodes[app.on[0]]
        template["spec"]["schedulerName"] = "none"
        replicated = app.kind in ("ReplicaSet", "StatefulSet")
        if app.kind in _CONTROLLERS:
            spec = {"template": template} | ({"replicas": len(app.on), "selector": selector} if replicated else {})
            if app.kind == "StatefulSet":
                spec |= {"podManagementPolicy": "Parallel", "updateStrategy": {"type": "OnDelete"}}
            await cluster.create(_CONTROLLERS[app.kind], {"metadata": meta, "spec": spec})
        else:
            await cluster.create(PODS, template | {"metadata": template["metadata"] | meta})
        first, *_ = await self._place([self.nodes[node] for node in app.on])
        await self._disturb(first)
        if replicated:
            starts_slowly = {"annotations": {"realapi/ready-after": "1"}}  # or an app would survive any order by luck
            scheduled = {"spec": {"template": {"metadata": starts_slowly, "spec": {"schedulerName": None}}}}
            await cluster.patch(_CONTROLLERS[app.kind], self.name, scheduled, namespace=namespace)
            await self.pool.status(_CONTROLLERS[app.kind], self.name, observedGeneration=2)
        await self._protect()

    def _template(self) -> Object:
        app, spec = self.app, dict[str, Any]()
        if app.critical:
            spec["priorityClassName"] = "system-cluster-critical"
        if app.empty_dir:
            spec["volumes"] = [{"name": "scratch", "emptyDir": {}}]
        if app.kind == "Job":
            spec["restartPolicy"] = "Never"
        if app.tolerates:
            home = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.nodes[app.on[0]]]}
            preferred = [{"weight": 100, "preference": {"matchExpressions": [home]}}]
            spec["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
            spec["tolerations"] = [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]
        return self.pool.template(self.name, stops_after="never", **spec)

    async def _pods(self) -> list[Object]:
        await asyncio.sleep(0.1)
        path = f"{PODS.path(self.pool.namespace)}?labelSelector=app={self.name}"
        return list((await self.pool.cluster.request("GET", path))["items"])

    async def _place(self, nodes: list[str], known: int = 0) -> list[str]:
        """Bind new pods to these nodes, and return their names once they are ready."""

        async def exist() -> bool:
            return len(await self._pods()) == known + len(nodes)

        async def ready() -> bool:
            return all(is_ready(pod) for pod in await self._pods() if pod["metadata"]["name"] in names)

        await wait_until(exist)
        new = [pod for pod in await self._pods() if self.app.kind == "static" or "nodeName" not in pod["spec"]]
        names = [pod["metadata"]["name"] for pod in new]
        for name, node in zip(names, nodes, strict=True):
            if self.app.kind != "static":
                binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": node}}
                await self.pool.cluster.request("POST", f"{PODS.path(self.pool.namespace, name)}/binding", binding)
        await wait_until(ready)
        return names

    async def _disturb(self, pod: str) -> None:
        """Bring the first pod into its state."""
        cluster, namespace, state = self.pool.cluster, self.pool.namespace, self.app.first
        if state in _GRACE_SECONDS:
            await cluster.request("DELETE", PODS.path(namespace, pod), {"gracePeriodSeconds": _GRACE_SECONDS[state]})
            if self.app.kind == "ReplicaSet":
                await self._place([self.spare], known=len(self.app.on))
        elif state != "ready":
            phase = "Succeeded" if state == "finished" else "Running"
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": "False"}]}
            await cluster.patch(PODS, pod, {"status": status}, namespace=namespace, subresource="status")

    async def _protect(self) -> None:
        app = self.app
        if not app.budget:
            return
        healthy = sum(map(is_ready, await self._pods()))
        limit = {"maxUnavailable": 1} if app.budget in ("one", "twice") else {"minAvailable": len(app.on)}
        for name in [self.name, f"{self.name}-again"][: 1 + (app.budget == "twice")]:
            spec = limit | {"selector": {"matchLabels": {"app": self.name}}}
            meta = {"name": name, "namespace": self.pool.namespace}
            await self.pool.cluster.create(BUDGETS, {"metadata": meta, "spec": spec})
            await self.pool.status(BUDGETS, name, observedGeneration=1, currentHealthy=healthy)
