"""Real API servers that belong to the tests alone, which may therefore kill them, set back their etcd and change their flags."""

import asyncio
import base64
import json
import os
import shlex
import shutil
import signal
import subprocess
import uuid
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from attrs import define, evolve, frozen

from informer import ApiListerWatcher, ListOptions, Resource
from tests import controlplane
from tests.conftest import USER_ENVIRONMENT
from tests.real.clusters import GIVE_UP_SECONDS, NONE_NAMED, Cluster, cluster_of, kubeconfigs, shared_files

OBJECTS_PER_WRITE = 100
"""etcd takes 128 operations in one transaction."""


@frozen
class RealApi:
    """How one server is started. `flags`: further ones, for the next start."""

    directory: Path
    kind: str
    port: int
    flags: str = ""
    controllers: bool = True

    async def compact(self) -> None:
        """Forget every version but the newest, so that old watches and continue tokens get 410."""
        newest = await asyncio.to_thread(self.etcd, "range", {"key": _coded("\0")})
        await asyncio.to_thread(self.etcd, "compaction", {"revision": newest["header"]["revision"], "physical": True})

    def etcd(self, verb: str, body: dict[str, Any]) -> Any:
        """The answer to a request of etcd's key-value API."""
        url = f"http://127.0.0.1:{self.port + 1}/v3/kv/{verb}"
        with urlopen(url, data=json.dumps(body).encode(), timeout=GIVE_UP_SECONDS) as answer:
            return json.load(answer)

    def kill(self) -> None:
        """API server and etcd at once, as when the machine dies. Told to stop, they would wait ten seconds for open watches."""
        if self.kind == "cluster":
            controlplane.stop(self.directory, ["apiserver", "etcd"])
            return
        for process in ("apiserver", "etcd"):
            file = self.directory / f"{process}.pid"
            if file.exists():
                with suppress(ProcessLookupError):
                    os.kill(int(file.read_text()), signal.SIGKILL)
                file.unlink()  # the script asks whether the process is there, and nobody may have reaped it yet

    async def start(self) -> None:
        """Start again on the same ports, with the same data."""
        if self.kind == "cluster":
            flags = shlex.split(self.flags)
            await asyncio.to_thread(
                controlplane.start, self.directory, port=self.port, flags=flags, controllers=self.controllers
            )
            return
        try:
            await self._run_script()
        except AssertionError:  # it gives up after a minute, which may not be enough
            await self._run_script()

    @asynccontextmanager
    async def down(self) -> AsyncIterator[None]:
        """There is no server inside the block, and it runs again after it."""
        self.kill()
        try:
            yield
        finally:
            await self.start()

    async def _run_script(self) -> None:
        settings = {"API_PORT": str(self.port), "ETCD_PORT": str(self.port + 1), "SERVER_FLAGS": self.flags}
        command = [str(shared_files() / "realapi" / "realapi"), "start", self.kind, str(self.directory)]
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
        keys = [_plain(one["key"]) for one in self.api.etcd("range", {**everything, "keys_only": True})["kvs"]]
        (key,) = [one for one in keys if f"/{path}/" in one]
        value = _plain(self.api.etcd("range", {"key": _coded(key)})["kvs"][0]["value"])
        puts = []
        for number in range(1, count):
            other = value.replace(uid, str(uuid.uuid4())).replace('"w0000"', f'"w{number:04}"')
            puts.append({"request_put": {"key": _coded(key.replace("w0000", f"w{number:04}")), "value": _coded(other)}})
        for start in range(0, len(puts), OBJECTS_PER_WRITE):
            self.api.etcd("txn", {"success": puts[start : start + OBJECTS_PER_WRITE]})


def _coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _plain(text: str) -> str:
    return base64.b64decode(text).decode()


@contextmanager
def own_server(kind: str, flags: str = "", *, controllers: bool = True) -> Iterator[OwnServer]:
    """A running server, for a synchronous fixture; its processes and its data are gone afterwards.

    Args:
        kind: "cluster" (1.34). Only where the version matters, since they need ../shared: "core" (1.20) or "crd" (1.36, custom
            resources only).
        flags: for the API server.
        controllers: whether a "cluster" has more than its API server.
    """
    if kind != "cluster":
        shared_files()
    elif not (kubeconfigs() or os.environ.get("INFORMER_TEST_SHARED")):
        pytest.skip(NONE_NAMED)  # a plain `pytest` downloads and starts nothing
    else:
        try:
            controlplane.find_programs(USER_ENVIRONMENT)  # a download needs the authorities that the tests hide
        except controlplane.MissingProgramError as error:
            pytest.skip(str(error))
    with controlplane.reserved_ports() as port, controlplane.scratch_directory() as directory:
        server = OwnServer(RealApi(directory, kind, port, flags, controllers))
        try:
            asyncio.run(server.start())
            yield server
        finally:
            server.kill()
