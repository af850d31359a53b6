"""The namespace and the two nodes of one test, and the operations that need real machines."""

import asyncio
import json
import os
import shlex
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

import pytest
import yaml
from attrs import frozen

from informer import Resource
from informer.resources import NODES, PODS
from tests.processes import finished
from tests.real.clusters import GIVE_UP_SECONDS, Cluster

PREFIX = "INFORMER_TEST_NODES_"
KILLED = 137
"""The exit code of a container that was ended by SIGKILL."""
PROGRAMS = {"kubectl": ["kubectl"], "kube-informer": [sys.executable, "-m", "informer"]}

Object = dict[str, Any]


class Outcome(NamedTuple):
    """How a command ended."""

    code: int | None
    stdout: str
    stderr: str


async def eventually[T](ask: Callable[[], Awaitable[T]]) -> T:
    """Poll a function until it returns a true value, and return that value."""
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while not (value := await ask()):  # noqa: ASYNC110 - the other side is another process
            await asyncio.sleep(0.5)
    return value


def is_ready(obj: Object) -> bool:
    """Return whether a pod or a node has the condition Ready."""
    conditions = obj["status"].get("conditions", [])
    return any((condition["type"], condition["status"]) == ("Ready", "True") for condition in conditions)


async def terminations(events: list[Object], pod: Object) -> dict[str, Object]:
    """Wait until a `Scene.recording` shows a pod's deletion, and return the `terminated` state of each container."""

    async def deleted() -> list[Object]:
        gone = [event["object"] for event in events if event["type"] == "DELETED"]
        return [last["status"] for last in gone if last["metadata"]["uid"] == pod["metadata"]["uid"]]

    (status,) = await eventually(deleted)
    containers = [*status.get("initContainerStatuses", []), *status["containerStatuses"]]
    return {container["name"]: container["state"]["terminated"] for container in containers}


async def usable_nodes(cluster: Cluster) -> list[str]:
    """Return the names of the nodes that are ready and accept any pod."""
    nodes = (await cluster.request("GET", NODES.path()))["items"]
    return [node["metadata"]["name"] for node in nodes if is_ready(node) and not node["spec"].get("taints")]


def supplied_command(name: str, node: str) -> str:
    """Return the contributor's command for a node, or skip the test if its environment variable is not set."""
    template = os.environ.get(PREFIX + name) or pytest.skip(f"{PREFIX}{name} is not set")
    return template.replace("{node}", shlex.quote(node))


@frozen
class Scene:
    """The part of the cluster that one test uses."""

    cluster: Cluster
    namespace: str
    nodes: list[str]
    image: str

    async def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """Run kubectl in the namespace and return its output. The command must succeed."""
        return await self.cluster.kubectl("--namespace", self.namespace, *arguments, stdin=stdin)

    async def create(self, resource: Resource, name: str, **fields: Any) -> Object:
        """Create an object in the namespace."""
        return await self.cluster.create(resource, {"metadata": {"name": name, "namespace": self.namespace}, **fields})

    async def install(self, objects: list[Object]) -> None:
        """Create the objects of a manifest, except its Namespace. They must already name the scene's namespace."""
        for obj in objects:
            group, _, version = obj["apiVersion"].rpartition("/")
            namespaced = "namespace" in obj["metadata"]
            resource = Resource(group, version, f"{obj['kind'].lower()}s", kind=obj["kind"], namespaced=namespaced)
            if obj["kind"] != "Namespace":
                await (self.cluster.create if namespaced else self.cluster.own)(resource, obj)

    async def pods(self, app: str = "") -> list[Object]:
        """Return the pods in the namespace: all of them, or those with this `app` label."""
        query = f"?labelSelector=app={app}" if app else ""
        return (await self.cluster.request("GET", PODS.path(self.namespace) + query))["items"]

    async def ready_pods(self, app: str, count: int = 1) -> list[Object]:
        """Wait until an app has exactly this many pods and all are ready, and return them."""

        async def complete() -> list[Object]:
            pods = await self.pods(app)
            return pods if len(pods) == count and all(map(is_ready, pods)) else []

        return await eventually(complete)

    async def wait_for_log(self, pod: Object, line: str) -> None:
        """Wait until the first container of a running pod has printed a line."""

        async def printed() -> bool:
            return line in await self.kubectl("logs", pod["metadata"]["name"])

        await eventually(printed)

    async def drain(self, program: str, *arguments: str) -> Outcome:
        """Run the `drain` command of kubectl or kube-informer. It evicts only pods with the label `scene=NAMESPACE`."""
        command = [*PROGRAMS[program], "drain", f"--kubeconfig={self.cluster.kubeconfig}", *arguments]
        process = await asyncio.create_subprocess_exec(
            *command, f"--pod-selector=scene={self.namespace}", stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        stdout, stderr = await finished(process, GIVE_UP_SECONDS)
        return Outcome(process.returncode, stdout.decode(), stderr.decode())

    @asynccontextmanager
    async def recording(self, resource: Resource) -> AsyncIterator[list[Object]]:
        """Watch a resource in the namespace during the block, and yield a list that grows by each event.

        Only a watch shows the final status of a pod, because the kubelet deletes the pod right after reporting it.
        """
        path = resource.path(self.namespace)
        start = (await self.cluster.request("GET", path))["metadata"]["resourceVersion"]
        command = ["kubectl", f"--kubeconfig={self.cluster.kubeconfig}", "get", "--raw"]
        watch = await asyncio.create_subprocess_exec(
            *command, f"{path}?watch=1&resourceVersion={start}", stdout=subprocess.PIPE
        )
        events: list[Object] = []

        async def read() -> None:
            while (line := await watch.stdout.readline()).endswith(b"\n"):
                events.append(json.loads(line))

        reading = asyncio.create_task(read())
        try:
            yield events
        finally:
            watch.kill()
            await reading
            await watch.wait()

    @asynccontextmanager
    async def powered_off(self, node: str) -> AsyncIterator[None]:
        """Cut the power of a node during the block."""
        power_off, power_on = supplied_command("POWER_OFF", node), supplied_command("POWER_ON", node)
        await self.cluster.shell(power_off)
        try:
            yield
        finally:
            await self.cluster.shell(power_on)

    @asynccontextmanager
    async def static_pod(self, node: str, pod: Object) -> AsyncIterator[None]:
        """Keep the manifest of a pod in a node's static pod directory during the block."""
        in_manifests, file = supplied_command("IN_MANIFESTS", node), f"{self.namespace}.yaml"
        await self.cluster.shell(f"{in_manifests} tee {file}", stdin=yaml.safe_dump(pod))
        try:
            yield
        finally:
            await self.cluster.shell(f"{in_manifests} rm {file}")

    async def clean_up(self) -> None:
        """Remove the pods and wait until both nodes are usable again, so that the next test starts on idle nodes."""

        async def restored() -> bool:
            return not await self.pods() and set(self.nodes) <= set(await usable_nodes(self.cluster))

        await self.kubectl("delete", "deployments,replicasets,jobs,pods", "--all", "--grace-period=1", "--wait=false")
        await self.kubectl("uncordon", *self.nodes)
        await eventually(restored)
