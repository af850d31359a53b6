"""Leader election between processes on a real server, with a leader that is killed, paused or disconnected."""

import asyncio
import itertools
import signal
import sys
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Literal
from urllib.parse import quote, urlsplit

import pytest
import yaml
from attrs import Factory, define
from kubernetes_asyncio.client import ApiException

from informer.controller import LeaderElector
from tests.controller.operating import LEASES
from tests.controller.test_names import NO_FIELD_MANAGER, NO_LEASE, VALID
from tests.real.clusters import GIVE_UP_SECONDS, Cluster

pytestmark = pytest.mark.real

LEASE_DURATION, RENEW_DEADLINE, RETRY_PERIOD = 6, 4.0, 0.5

PROGRAM = """
import asyncio, importlib, sys, time
from informer.controller import LeaderElector

async def main(package, kubeconfig, namespace, name, log):
    api = await importlib.import_module(f"{package}.config").new_client_from_config(kubeconfig, persist_config=False)
    async with api:
        elector = LeaderElector(
            api, "operator", namespace=namespace, identity=name, lease_duration=%d, renew_deadline=%g, retry_period=%g
        )
        async with elector.lead() as leadership:
            with open(log, "a", buffering=1) as file:
                while True:
                    asked = time.monotonic()
                    leadership.check()
                    file.write(f"{asked} {name}\\n")
                    await asyncio.sleep(0.01)

asyncio.run(main(*sys.argv[1:]))
""" % (LEASE_DURATION, RENEW_DEADLINE, RETRY_PERIOD)  # noqa: UP031 - the program has braces of its own


@define(eq=False)
class Candidate:
    """A process, and its own way to the API server, which can go silent."""

    name: str
    process: asyncio.subprocess.Process
    listener: asyncio.Server
    open: asyncio.Event
    pipes: set[asyncio.Task[None]] = Factory(set)

    def send(self, what: signal.Signals) -> None:
        """Unless it has ended: a slow server may have cost it the lead already."""
        with suppress(ProcessLookupError):
            self.process.send_signal(what)

    async def end(self) -> None:
        self.send(signal.SIGKILL)
        await self.process.wait()
        self.listener.close()
        for pipe in self.pipes:
            pipe.cancel()
        await asyncio.gather(*self.pipes, return_exceptions=True)
        self.listener.abort_clients()
        await self.listener.wait_closed()


@define(eq=False)
class Election:
    """Starts candidates, and knows from the log which one works."""

    cluster: Cluster
    package: str
    namespace: str
    directory: Path
    names: itertools.count[int] = Factory(itertools.count)
    candidates: dict[str, Candidate] = Factory(dict)

    @property
    def log(self) -> Path:
        return self.directory / "log"

    async def start(self) -> Candidate:
        name = f"candidate-{next(self.names)}"
        config = yaml.safe_load(self.cluster.kubeconfig.read_text())
        server = urlsplit(config["clusters"][0]["cluster"]["server"])
        is_open, pipes = asyncio.Event(), set[asyncio.Task[None]]()
        is_open.set()

        async def pipe(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                while data := await reader.read(65536):
                    await is_open.wait()
                    writer.write(data)
            writer.close()

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            there, back = await asyncio.open_connection(server.hostname, server.port)
            with closing(back):
                await asyncio.gather(pipe(reader, back), pipe(there, writer))

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            pipes.add(task := asyncio.create_task(relay(reader, writer)))
            task.add_done_callback(lambda _: writer.close())

        listener = await asyncio.start_server(accept, "127.0.0.1", 0)
        port = listener.sockets[0].getsockname()[1]
        config["clusters"][0]["cluster"]["server"] = f"{server.scheme}://{server.hostname}:{port}"
        kubeconfig = self.directory / f"{name}.kubeconfig"
        kubeconfig.write_text(yaml.safe_dump(config))
        arguments = (self.package, str(kubeconfig), self.namespace, name, str(self.log))
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", PROGRAM, *arguments, stderr=asyncio.subprocess.DEVNULL
        )
        self.candidates[name] = Candidate(name, process, listener, is_open, pipes)
        return self.candidates[name]

    def leaders(self) -> list[str]:
        """Who has led, each as often as another one has in between.

        What counts is when they asked if they lead: a process may be stopped between that and its write, and write later.
        """
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        asked = sorted((float(when), name) for when, name in map(str.split, lines))
        return [name for name, _ in itertools.groupby(name for _, name in asked)]

    async def leader_after(self, former: Candidate | None) -> Candidate:
        """The next one that works. There are always two: one that has ended is replaced, as a Deployment does."""
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while not (leaders := self.leaders()) or (former is not None and leaders[-1] == former.name):
                running = [one for one in self.candidates.values() if one.process.returncode is None]
                if len(running) < 2:
                    await self.start()
                await asyncio.sleep(0.05)
        return self.candidates[leaders[-1]]


@pytest.fixture
async def election(core: Cluster, package: str, tmp_path: Path) -> AsyncIterator[Election]:
    made = Election(core, package, await core.namespace(), tmp_path)
    try:
        yield made
    finally:
        for candidate in made.candidates.values():
            await candidate.end()


@asynccontextmanager
async def trouble(candidate: Candidate, kind: Literal["killed", "stopped", "silent"]) -> AsyncIterator[None]:
    match kind:
        case "killed":
            candidate.send(signal.SIGKILL)
            yield
        case "stopped":
            candidate.send(signal.SIGSTOP)
            yield
            candidate.send(signal.SIGCONT)
        case "silent":
            candidate.open.clear()
            yield
            candidate.open.set()


async def test_failed_leader_never_writes_after_its_successor(election: Election) -> None:
    """When the leader is killed, paused or silently disconnected, another replica should take over, and the old leader
    should never write after its successor.
    """
    leader = await election.leader_after(None)
    for kind in ("stopped", "silent", "killed"):
        async with trouble(leader, kind):
            successor = await election.leader_after(leader)
            await asyncio.sleep(0.5)
        async with asyncio.timeout(GIVE_UP_SECONDS):
            assert await leader.process.wait() != 0
        leader = successor
    leaders = election.leaders()
    assert len(leaders) >= 4
    assert len(leaders) == len(set(leaders)), "one led again"


BLOCKED_LEADER = f"""
import importlib, sys, time
from informer import connect
from informer.controller import LeaderElector
from informer.controller._leaderelection import stand_in

async def main(kubeconfig, namespace):
    stand_in.PATIENCE_IN_LEASES = 1  # or the test would take over two minutes
    async with connect(kubeconfig=kubeconfig) as api, LeaderElector(api, "operator", namespace=namespace).lead():
        print("leading", flush=True)
        time.sleep({GIVE_UP_SECONDS})

importlib.import_module(sys.argv[1]).run(main(*sys.argv[2:]))
"""


@pytest.mark.one_client
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
async def test_blocked_leader_ends_before_its_standby_takes_over(core: Cluster, loop: str) -> None:
    """When a leader blocks a real event loop, its process should have exited by the time that a standby leads."""
    namespace = await core.namespace()
    command = (sys.executable, "-c", BLOCKED_LEADER, loop, str(core.kubeconfig), namespace)
    leader = await asyncio.create_subprocess_exec(*command, stdout=PIPE, stderr=PIPE)
    try:
        async with asyncio.timeout(GIVE_UP_SECONDS):
            assert await leader.stdout.readline() == b"leading\n"
            async with LeaderElector(core.client, "operator", namespace=namespace).lead():
                assert leader.returncode == 1
    finally:
        with suppress(ProcessLookupError):
            leader.kill()
        _, errors = await leader.communicate()
    assert b"this process ends" in errors


@pytest.mark.one_client
async def test_name_validation_matches_the_server(core: Cluster) -> None:
    """When `Manager` accepts or rejects a name for a Lease or a field manager, the server should do the same."""
    path = LEASES.path(await core.namespace())

    async def create(name: str, manager: str) -> None:
        await core.request("POST", f"{path}?dryRun=All&fieldManager={quote(manager)}", {"metadata": {"name": name}})

    for name in VALID:
        await create(name, name)
    for name in NO_LEASE:
        await create("a" * 253, name)
        with pytest.raises(ApiException, match="metadata.name"):
            await create(name, "a")
    for name in NO_FIELD_MANAGER:
        with pytest.raises(ApiException, match="fieldManager"):
            await create("a", name)
