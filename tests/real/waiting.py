"""What the tests of waits on a real control plane share: workloads on simulated nodes, and a kubectl that is waiting."""

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from attrs import define, field

from informer import wait_for
from informer.resources import DAEMON_SETS, JOBS, PODS, SERVICE_ACCOUNTS
from tests.processes import within
from tests.real.clusters import GIVE_UP_SECONDS, cluster_of, wait_until
from tests.real.draining import Pool

PATIENCE_SECONDS = 2
"""How long a waiter is given to end by mistake. A slow machine can only hide such a mistake, and never fail a test."""


@define(eq=False)
class Kubectl:
    """A running kubectl, whose log shows each response that it receives."""

    process: asyncio.subprocess.Process
    log: str = ""

    async def has_logged(self, text: str) -> None:
        while text not in self.log:
            line = await self.process.stdout.readline()
            assert line, f"kubectl has ended without logging {text!r}:\n{self.log[-2000:]}"
            self.log += line.decode()

    async def ends(self, code: int, text: str) -> None:
        self.log += (await self.process.stdout.read()).decode()
        assert (await self.process.wait(), text in self.log) == (code, True), self.log[-2000:]

    async def keeps_waiting(self) -> None:
        await asyncio.sleep(PATIENCE_SECONDS)
        assert self.process.returncode is None, self.log + (await self.process.stdout.read()).decode()


@define(eq=False)
class Stage:
    """A namespace with nodes of its own. The processes and tasks that it starts end with it."""

    pool: Pool
    _cache: str
    _stack: AsyncExitStack = field(repr=False)

    @property
    def cluster(self):
        return self.pool.cluster

    @property
    def namespace(self) -> str:
        return self.pool.namespace

    # ------------------------------------------------------------------ objects

    async def create(self, resource, name, **parts):
        return await self.cluster.create(resource, {"metadata": {"name": name, "namespace": self.namespace}, **parts})

    async def patch(self, resource, name, patch, subresource=""):
        return await self.cluster.patch(resource, name, patch, namespace=self.namespace, subresource=subresource)

    async def delete(self, resource, name, query="propagationPolicy=Background") -> None:
        await self.cluster.request("DELETE", f"{resource.path(self.namespace, name)}?{query}")

    async def pod(self, name, **options) -> None:
        template = self.pool.template(name, restartPolicy="Never", **options)
        template["metadata"] |= {"name": name, "namespace": self.namespace}
        await self.cluster.create(PODS, template)

    async def pods(self, selector: str):
        return (await self.cluster.request("GET", f"{PODS.path(self.namespace)}?labelSelector={selector}"))["items"]

    async def workload(self, resource, name, *, ready_after=0, **spec):
        if resource is not DAEMON_SETS:
            spec = {"replicas": 1, **spec}
        template = self.pool.template(name, ready_after=ready_after)
        return await self.create(
            resource, name, spec={"selector": {"matchLabels": {"app": name}}, "template": template, **spec}
        )

    async def update(self, resource, name, version, *, ready_after=0, **spec):
        """Change the image, and whether the new pods become ready."""
        template = {
            "metadata": {"annotations": {"realapi/ready-after": str(ready_after)}},
            "spec": {"containers": [{"name": "c", "image": f"example.test/{version}"}]},
        }
        return await self.patch(resource, name, {"spec": {"template": template, **spec}})

    async def job(self, name, **spec):
        template = self.pool.template(name, restartPolicy="Never")
        return await self.create(JOBS, name, spec={"backoffLimit": 0, "template": template, **spec})

    async def finish(self, job, phase="Succeeded") -> None:
        """Report the end of a Job's pod, as its kubelet would. The Job controller does the rest."""
        selector = f"batch.kubernetes.io/controller-uid={job['metadata']['uid']}"

        async def running() -> bool:
            return [pod["status"]["phase"] for pod in await self.pods(selector)] == ["Running"]

        await wait_until(running)
        (pod,) = await self.pods(selector)
        await self.patch(PODS, pod["metadata"]["name"], {"status": {"phase": phase}}, "status")

    # ------------------------------------------------------------------ waiters

    async def wait(self, resource, name, condition, *, api=None, **arguments):
        arguments = {"namespace": self.namespace, "timeout": GIVE_UP_SECONDS, **arguments}
        return await wait_for(api or self.cluster.client, resource, name, condition, **arguments)

    async def begin(self, resource, name, condition, **arguments) -> asyncio.Task:
        """Start a wait, and return once it has seen the object."""
        seen = asyncio.Event()

        def noting(obj):
            seen.set()
            return condition(obj)

        task = self.spawn(self.wait(resource, name, noting, **arguments))
        task.add_done_callback(lambda _: seen.set())
        await seen.wait()
        return task

    def spawn(self, coroutine) -> asyncio.Task:
        task = asyncio.create_task(coroutine)
        self._stack.push_async_callback(asyncio.gather, task, return_exceptions=True)
        self._stack.callback(task.cancel)
        return task

    async def kubectl(self, command: str, *, kubeconfig: Path | None = None, until: str = "") -> Kubectl:
        """Start `kubectl wait` or `kubectl rollout status`, and return once it has logged the text `until`."""
        process = await asyncio.create_subprocess_exec(
            *["kubectl", *command.split(), "--namespace", self.namespace, "--timeout=1h", "-v=6"],
            env={**os.environ, "KUBECONFIG": str(kubeconfig or self.cluster.kubeconfig), "KUBECACHEDIR": self._cache},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        await self._stack.enter_async_context(within(process, None))
        started = Kubectl(process)
        await started.has_logged(until)
        return started

    async def watching(self, command: str, *, kubeconfig: Path | None = None) -> Kubectl:
        """Start kubectl, and return once the server has responded to its watch."""
        return await self.kubectl(command, kubeconfig=kubeconfig, until="watch=true")


@asynccontextmanager
async def staged(kubeconfig: Path, *, nodes: int) -> AsyncIterator[Stage]:
    async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster, AsyncExitStack() as stack:
        pool = Pool(cluster, await cluster.namespace())
        stage = Stage(pool, stack.enter_context(tempfile.TemporaryDirectory()), stack)
        await pool.nodes(nodes)
        await stage.wait(SERVICE_ACCOUNTS, "default", bool, wait_for_creation=True)  # pods are rejected until then
        await (await stage.kubectl("wait --for=create serviceaccount/default")).ends(0, "")  # fills the discovery cache
        yield stage
