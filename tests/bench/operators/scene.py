"""An API server without controllers, with Websites, and an operator's process on it. Linux only, for `/proc`."""

import asyncio
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import yaml
from attrs import frozen

from informer import Resource
from tests import controlplane
from tests.processes import within
from tests.real.clusters import Cluster, cluster_of

ROOT = Path(__file__).parents[3]
WEBSITES = Resource("example.test", "v1", "websites", kind="Website")
GIVE_UP_SECONDS = 3600
QUIET_SECONDS = 2


@asynccontextmanager
async def new_server() -> AsyncIterator[Cluster]:
    with controlplane.scratch_directory() as directory:
        kubeconfig = controlplane.start(directory, controllers=False)
        async with cluster_of(kubeconfig, core=True, package="kubernetes_asyncio") as cluster:
            crd = yaml.safe_load((ROOT / "docs/examples/websites.crd.yaml").read_text())
            # Not by `install`: deleting the objects afterwards would take longer than the measurement.
            await cluster.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
            await cluster.served(WEBSITES)
            await cluster.discovered(WEBSITES)
            yield cluster


async def for_each(numbers: range, call: Callable[[str], Awaitable[object]]) -> None:
    """Call a function with the name of each Website, eight at a time."""
    left = iter(numbers)

    async def work() -> None:
        for number in left:
            await call(f"site-{number}")

    await asyncio.gather(*(work() for _ in range(8)))


async def create_websites(cluster: Cluster, numbers: range, namespace: str = "default") -> None:
    def create(name: str) -> Awaitable[object]:
        head = {"apiVersion": WEBSITES.api_version, "kind": WEBSITES.kind, "metadata": {"name": name}}
        return cluster.request("POST", WEBSITES.path(namespace), head | {"spec": {"domain": f"{name}.example"}})

    await for_each(numbers, create)


async def requests(cluster: Cluster) -> int:
    """Return the server's own count of the requests for Websites and their children, watches aside."""
    lines = re.findall(r"^apiserver_request_total\{(.*)\} (\S+)$", await cluster.metrics(), re.MULTILINE)
    ours = re.compile(r'resource="(websites|configmaps|deployments|services)".*verb="(?!WATCH)')
    return sum(int(float(count)) for labels, count in lines if ours.search(labels))


@frozen
class Operator:
    process: asyncio.subprocess.Process

    def _proc(self, name: str) -> str:
        return Path(f"/proc/{self.process.pid}/{name}").read_text()

    @property
    def cpu_seconds(self) -> float:
        return sum(map(int, self._proc("stat").rpartition(")")[2].split()[11:13])) / os.sysconf("SC_CLK_TCK")

    @property
    def peak_megabytes(self) -> float:
        return int(re.findall(r"VmHWM:\s*(\d+)", self._proc("status"))[0]) * 1024 / 1e6

    async def handled_all(self) -> None:
        if not await self.process.stdout.readline():
            raise RuntimeError("the operator has ended before it handled all objects")

    async def rests(self, seconds: float = QUIET_SECONDS) -> None:
        before = -1.0
        while self.cpu_seconds - before > 0.02:
            before = self.cpu_seconds
            await asyncio.sleep(seconds)


def environment(cluster: Cluster, checkout: Path) -> dict[str, str]:
    """Return the environment for a program on the library in a checkout, with cached bytecode as in a good image."""
    return os.environ | {
        "KUBECONFIG": str(cluster.kubeconfig),
        "PYTHONPATH": str(checkout),
        "PYTHONDONTWRITEBYTECODE": "",
        "PYTHONPYCACHEPREFIX": str(ROOT / "build/bench/bytecode"),
        "PYTHONHASHSEED": "0",
    }


@asynccontextmanager
async def running(
    cluster: Cluster,
    program: str,
    objects: int | str,
    scene: str,
    checkout: Path = ROOT,
    *options: str,
    namespace: str = "default",
    under: Sequence[str] = (),
) -> AsyncIterator[Operator]:
    """Run `with_informer` or `with_kopf` on the library in a checkout, and `under` a command such as valgrind."""
    variables = environment(cluster, checkout) | {"WEBSITES_NAMESPACE": namespace}
    command = [*under, sys.executable, Path(__file__).with_name(f"{program}.py"), str(objects), scene, *options]
    process = await asyncio.create_subprocess_exec(*command, env=variables, stdout=subprocess.PIPE)
    async with within(process, GIVE_UP_SECONDS):
        yield Operator(process)
