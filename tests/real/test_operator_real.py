"""Operator processes on a real server, under termination, pauses, an outage, and invalid or failing objects.

They have only the RBAC permissions of the role that the fake server generates.
"""

import asyncio
import itertools
import signal
import sys
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml
from attrs import Factory, define

from informer import ApiListerWatcher, Resource, SharedInformer
from informer.testing import FakeApiServer
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, wait_until
from tests.real.servers import OwnServer, own_server
from tests.real.website_operator import CONFIG_MAPS

pytestmark = [pytest.mark.real, pytest.mark.one_client]

LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
EVENTS = Resource("", "v1", "events", kind="Event")
ROOT = Path(__file__).parents[2]
OBJECTS: dict[str, dict[str, str]] = {
    "good": {},
    "unreadable": {"timeout": "1"},
    "raises": {"trouble": "raises"},
    "hangs": {"trouble": "hangs"},
}


@define(eq=False)
class Operators:
    """Starts replicas, and knows from the ConfigMaps which runs of theirs have written."""

    package: str
    widgets: Resource
    namespace: str
    runs: list[tuple[float, str]] = Factory(list)
    processes: dict[str, asyncio.subprocess.Process] = Factory(dict)

    async def start(self, kubeconfig: Path) -> asyncio.subprocess.Process:
        name = f"replica-{len(self.processes)}"
        arguments = (self.package, str(kubeconfig), self.widgets.group, self.namespace, name)
        self.processes[name] = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "tests.real.website_operator", *arguments, cwd=ROOT
        )
        return self.processes[name]

    async def replace(self, kubeconfig: Path) -> None:
        """Have two replicas, as a Deployment does: one that has lost the lead ends."""
        while sum(process.returncode is None for process in self.processes.values()) < 2:
            await self.start(kubeconfig)

    def see(self, config_map: Any) -> None:
        self.runs.append((float(config_map["data"]["begun"]), config_map["data"]["writer"]))

    async def leader(
        self, kubeconfig: Path, *, after: asyncio.subprocess.Process | None = None
    ) -> asyncio.subprocess.Process:
        """The one whose run begins next, and is not this one."""
        now = time.monotonic()
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while True:
                await self.replace(kubeconfig)
                begun, name = max(self.runs, default=(0.0, ""))
                if begun > now and self.processes[name] is not after:
                    return self.processes[name]
                await asyncio.sleep(0.05)

    def leaders(self) -> list[str]:
        """Who has led, each as often as another one has in between.

        What counts is when their runs began: a process may be stopped while it sends a write, and send the rest later.
        """
        return [name for name, _ in itertools.groupby(name for _, name in sorted(self.runs))]

    async def end(self) -> None:
        for process in self.processes.values():
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()


@pytest.fixture
def server() -> Iterator[OwnServer]:
    with own_server("cluster") as made:
        yield made


@pytest.fixture
async def core(server: OwnServer, package: str) -> AsyncIterator[Cluster]:
    async with server.cluster(package) as made:
        yield made


@pytest.fixture
async def operators(core: Cluster, package: str) -> AsyncIterator[Operators]:
    made = Operators(package, await core.widgets(), await core.namespace())
    try:
        yield made
    finally:
        await made.end()


async def role_of(operators: Operators, directory: Path) -> dict[str, Any]:
    """The role that the operator needs, by what it asks of a fake server in a few seconds."""
    async with FakeApiServer([operators.widgets, CONFIG_MAPS, LEASES, EVENTS]) as server:
        kubeconfig = server.kubeconfig(directory / "fake")
        for _ in range(2):  # the second one finds the Lease and the Event of the first
            await work_once(server, operators, kubeconfig)
        role: dict[str, Any] = yaml.safe_load(server.role("widgets"))
    return role


async def work_once(server: FakeApiServer, operators: Operators, kubeconfig: Path) -> None:
    """An operator starts, publishes a widget, says so twice, cleans up after it, and ends."""
    widgets, namespace = operators.widgets, operators.namespace

    def reports() -> int:
        return sum(event["count"] for event in server.objects(EVENTS))

    before = reports()
    server.create(widgets, {"metadata": {"name": "good", "namespace": namespace}, "spec": {}})
    process = await operators.start(kubeconfig)
    await server.wait_until(lambda: reports() > before + 1)
    server.delete(widgets, "good", namespace=namespace)
    await server.wait_until(lambda: not server.objects(widgets))
    process.terminate()
    assert await process.wait() == 0


def send(process: asyncio.subprocess.Process, what: signal.Signals) -> None:
    """Unless it has ended: a slow server may have cost it the lead already."""
    with suppress(ProcessLookupError):
        process.send_signal(what)


async def test_operator_fails_over_without_overlapping_leaders(
    server: OwnServer, core: Cluster, operators: Operators, tmp_path: Path
) -> None:
    """When an operator's leader is terminated, paused or killed, another replica should become the leader, and the old
    leader should never write after the new one. The operator should also have a leader again after an API server
    restart.
    """
    widgets, namespace = operators.widgets, operators.namespace
    account = await core.account(*(await role_of(operators, tmp_path))["rules"])
    for name, spec in OBJECTS.items():
        await core.create(widgets, {"metadata": {"name": name, "namespace": namespace}, "spec": spec})
    config_maps = SharedInformer(ApiListerWatcher(core.client, CONFIG_MAPS, namespace=namespace))
    config_maps.add_handler(on_add=operators.see, on_update=lambda _, new: operators.see(new))

    async with config_maps:
        leader = await operators.leader(account)
        leader.terminate()
        successor = await operators.leader(account, after=leader)
        assert await leader.wait() == 0
        leader = successor

        send(leader, signal.SIGSTOP)
        successor = await operators.leader(account, after=leader)
        send(leader, signal.SIGCONT)
        assert await leader.wait() != 0
        leader = successor

        send(leader, signal.SIGKILL)
        await operators.leader(account, after=leader)

        async with server.api.down():
            pass
        await operators.leader(account)

        names = {one["metadata"]["name"] for one in (await core.request("GET", CONFIG_MAPS.path(namespace)))["items"]}
        assert names & OBJECTS.keys() == {"good"}
        events = (await core.request("GET", EVENTS.path(namespace)))["items"]
        assert {(one["involvedObject"]["name"], one["reason"]) for one in events} == {
            ("good", "Published"),
            ("unreadable", "Unreadable"),
        }
        for name in OBJECTS:  # also those that cannot be read, or whose function hangs
            await core.delete(widgets, name, namespace=namespace)

        async def gone() -> bool:
            await operators.replace(account)
            return not (await core.request("GET", widgets.path(namespace)))["items"]

        await wait_until(gone)
    leaders = operators.leaders()
    assert len(leaders) == len(set(leaders)) >= 4, "one led again after its successor"
