"""Real API servers that belong to the tests alone, which may therefore kill them, set back their etcd and change their flags."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import uuid
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from attrs import define, evolve, frozen

from informer import ApiListerWatcher, ListOptions, Resource
from tests.real.clusters import GIVE_UP_SECONDS, Cluster, cluster_of, shared_files

OBJECTS_PER_WRITE = 100
"""etcd takes 128 operations in one transaction."""


@frozen
class RealApi:
    """The start script of one server. `flags`: further ones, for the next start."""

    script: Path
    directory: Path
    kind: str
    port: int
    flags: str = ""
    controllers: bool = True

    async def compact(self) -> None:
        """Forget every version but the newest, so that old watches and continue tokens get 410."""
        await self._run("compact")

    def kill(self, *others: str) -> None:
        """API server and etcd at once, as when the machine dies. Told to stop, they would wait ten seconds for open watches."""
        for process in (*others, "apiserver", "etcd"):
            file = self.directory / f"{process}.pid"
            if file.exists():
                with suppress(ProcessLookupError):
                    os.kill(int(file.read_text()), signal.SIGKILL)
                file.unlink()  # the script asks whether the process is there, and nobody may have reaped it yet

    async def start(self) -> None:
        """Start again on the same ports, with the same data. The script gives up after a minute, which may not be enough."""
        try:
            await self._run("start", self.kind)
        except AssertionError:
            await self._run("start", self.kind)

    @asynccontextmanager
    async def down(self) -> AsyncIterator[None]:
        """There is no server inside the block, and it runs again after it."""
        self.kill()
        try:
            yield
        finally:
            await self.start()

    async def _run(self, *verb: str) -> None:
        settings = {
            "API_PORT": str(self.port),
            "ETCD_PORT": str(self.port + 1),
            "CONTROLLERS": "on" if self.controllers else "off",
        }
        if self.flags:
            settings["SERVER_FLAGS"] = self.flags
        command = [str(self.script), *verb, str(self.directory)]
        done = await asyncio.to_thread(
            subprocess.run,
            command,
            env={**os.environ, **settings},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=GIVE_UP_SECONDS,
            check=False,
        )
        assert done.returncode == 0, f"{' '.join(command)} failed: {done.stderr}"


@define(eq=False)
class OwnServer:
    """An API server and its etcd, in a directory of their own."""

    api: RealApi

    @property
    def directory(self) -> Path:
        return self.api.directory

    async def start(self, flags: str | None = None) -> None:
        """With these flags instead of those it had."""
        if flags is not None:
            self.api = evolve(self.api, flags=flags)
        await self.api.start()

    def kill(self) -> None:
        self.api.kill()

    @contextmanager
    def _frozen(self) -> Iterator[None]:
        process = int((self.directory / "etcd.pid").read_text())
        os.kill(process, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(process, signal.SIGCONT)

    def back_up(self) -> Path:
        """A copy of etcd's data directory, as a snapshot of the disk takes it."""
        copy = self.directory / "etcd.copy"
        with self._frozen():
            shutil.copytree(self.directory / "etcd", copy)
        return copy

    def restore(self, copy: Path) -> None:
        """Put the copy in the place of etcd's data; the server must be down."""
        shutil.rmtree(self.directory / "etcd")
        copy.rename(self.directory / "etcd")

    @asynccontextmanager
    async def cluster(self, package: str = "kubernetes_asyncio") -> AsyncIterator[Cluster]:
        """As the fixtures have it. What is made stays: the server goes with it."""
        file = self.directory / "kubeconfig"
        async with cluster_of(file, core=self.api.kind != "crd", package=package) as made:
            try:
                yield made
            finally:
                made._made.clear()

    async def fill(self, cluster: Cluster, resource: Resource, namespace: str, count: int) -> None:
        """So many objects `w0000` …, written into etcd by the hundred: over HTTP they would take longer than the tests."""
        first = {"metadata": {"name": "w0000", "namespace": namespace}, "spec": {"n": 0}}
        made = await cluster.create(resource, first)
        await asyncio.to_thread(self._copy, made["metadata"]["uid"], f"{resource.group}/{resource.plural}", count)
        # Objects of one transaction share a version, which the API server never does: a LIST in their middle would lie.
        source = ApiListerWatcher(cluster.client, resource)
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while len((await source.list(ListOptions(resource_version="0", limit=None))).items) < count:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.05)

    def _copy(self, uid: str, path: str, count: int) -> None:
        everything = {"key": _coded("\0"), "range_end": _coded("\0")}
        keys = [_plain(one["key"]) for one in self._etcd("range", {**everything, "keys_only": True})["kvs"]]
        (key,) = [one for one in keys if f"/{path}/" in one]
        value = _plain(self._etcd("range", {"key": _coded(key)})["kvs"][0]["value"])
        puts = []
        for number in range(1, count):
            other = value.replace(uid, str(uuid.uuid4())).replace('"w0000"', f'"w{number:04}"')
            puts.append({"request_put": {"key": _coded(key.replace("w0000", f"w{number:04}")), "value": _coded(other)}})
        for start in range(0, len(puts), OBJECTS_PER_WRITE):
            self._etcd("txn", {"success": puts[start : start + OBJECTS_PER_WRITE]})

    def _etcd(self, verb: str, body: dict[str, Any]) -> Any:
        port = (self.directory / "etcd.port").read_text().strip()
        url = f"http://127.0.0.1:{port}/v3/kv/{verb}"
        with urlopen(url, data=json.dumps(body).encode(), timeout=GIVE_UP_SECONDS) as answer:
            return json.load(answer)


def _coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _plain(text: str) -> str:
    return base64.b64decode(text).decode()


@contextmanager
def _reserved_ports() -> Iterator[int]:
    """The first of three free ports, below those of outgoing connections.

    A fourth stays bound, so that a parallel test does not take the three while their server is down.
    """
    while True:
        port = random.randrange(20000, 30000, 4)
        with socket.socket() as reservation:
            try:
                reservation.bind(("127.0.0.1", port + 3))
                for number in range(3):
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", port + number))
            except OSError:
                continue
            yield port
            return


@contextmanager
def own_server(kind: str, flags: str = "", *, controllers: bool = True) -> Iterator[OwnServer]:
    """A running server, for a synchronous fixture; its processes and its data are gone afterwards.

    Args:
        kind: "cluster" (1.34), "core" (1.20) or "crd" (custom resources only).
        flags: for the API server.
        controllers: whether a "cluster" has more than its API server.
    """
    script = shared_files() / "realapi" / "realapi"
    with (
        _reserved_ports() as port,
        tempfile.TemporaryDirectory(prefix="informer-test-", ignore_cleanup_errors=True) as directory,
    ):
        server = OwnServer(RealApi(script, Path(directory), kind, port, flags, controllers))
        try:
            asyncio.run(server.start())
            yield server
        finally:
            server.api.kill("kubelet", "scheduler", "controllers")
