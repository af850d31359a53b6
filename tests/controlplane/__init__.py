"""A Kubernetes control plane on the loopback interface, as plain processes, with `kubelet.py` in the place of machines.

All of its state is in one directory: `kubeconfig`, `bin/kubectl`, `pki/`, the data in `etcd/`, and a `.log` and a `.pid` file for
each process. Only the standard library is used, so that the noxfile can import this.
"""

import fcntl
import os
import random
import re
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from tests.controlplane.credentials import create_pki, write_kubeconfig
from tests.controlplane.programs import MissingProgramError, find_programs

__all__ = [
    "MissingProgramError",
    "find_programs",
    "reserved_ports",
    "running",
    "scratch_directory",
    "start",
    "start_apiserver",
    "stop",
]

PROCESSES = ("kubelet", "scheduler", "controllers", "second-apiserver", "apiserver", "etcd")
START_SECONDS = 180
"""For each process. It takes a few, unless the machine is busy."""


@contextmanager
def running() -> Iterator[Path]:
    """The kubeconfig of a new control plane, which is gone afterwards."""
    with scratch_directory() as directory:
        yield start(directory)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """A directory for `start`. Its processes and data are gone after the block, even if this process is killed inside it."""
    directory = tempfile.mkdtemp(prefix="informer-test-")
    # `read` returns when the pipe closes, however that comes about.
    script = 'read _; "$0" -m tests.controlplane stop "$1"; rm -rf "$1"'
    command = ["sh", "-c", script, sys.executable, directory]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], stdin=subprocess.PIPE, start_new_session=True):
        yield Path(directory)


@contextmanager
def reserved_ports() -> Iterator[int]:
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


def start(directory: Path, *, port: int | None = None, flags: Sequence[str] = (), controllers: bool = True) -> Path:
    """Start what does not run yet, and return the kubeconfig once all is ready. After a failure, nothing runs.

    Args:
        directory: data and credentials of an earlier start are kept.
        port: of the API server; etcd takes the next two. Default: those in use, else free ones.
        flags: further ones for the API server.
        controllers: whether to start controller manager, scheduler and kubelet.
    """
    directory, programs = directory.resolve(), find_programs()
    (directory / "bin").mkdir(parents=True, exist_ok=True)
    (directory / "bin/kubectl").unlink(missing_ok=True)
    (directory / "bin/kubectl").symlink_to(programs["kubectl"])
    with ExitStack() as stack:
        if port is None and any(_runs(directory, name) for name in PROCESSES):
            port = int((directory / "etcd.port").read_text()) - 1
        port = port or stack.enter_context(reserved_ports())
        try:
            _start(directory, programs, port, flags, controllers)
        except BaseException:
            stop(directory)
            raise
    return directory / "kubeconfig"


def stop(directory: Path, names: Sequence[str] = PROCESSES) -> None:
    """Kill the processes, as when the machine dies: told to stop, they would wait for open watches. The data stays."""
    killed = [name for name in names if (directory / f"{name}.pid").exists() and _runs(directory, name)]
    for name in killed:
        with suppress(ProcessLookupError):
            os.kill(int((directory / f"{name}.pid").read_text()), signal.SIGKILL)
    while any(_runs(directory, name) for name in killed):
        time.sleep(0.01)


def _start(directory: Path, programs: dict[str, Path], port: int, flags: Sequence[str], controllers: bool) -> None:
    pki, kubeconfig = directory / "pki", directory / "kubeconfig"
    url, etcd, peer = f"https://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}", f"http://127.0.0.1:{port + 2}"
    create_pki(pki)
    write_kubeconfig(kubeconfig, url, pki)
    (directory / "etcd.port").write_text(f"{port + 1}\n")
    _spawn(
        directory,
        "etcd",
        programs["etcd"],
        f"--data-dir={directory}/etcd",
        "--unsafe-no-fsync",
        f"--quota-backend-bytes={4 << 30}",
        f"--listen-client-urls={etcd}",
        f"--advertise-client-urls={etcd}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    )
    _wait(directory, "etcd", f"{etcd}/health")
    start_apiserver(directory, "apiserver", port=port, etcd_port=port + 1, flags=flags)
    if not controllers:
        return
    common = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0")
    common += ("--kube-api-qps=200", "--kube-api-burst=400")
    _spawn(directory, "scheduler", programs["kube-scheduler"], *common)
    _spawn(directory, "kubelet", sys.executable, Path(__file__).with_name("kubelet.py"), url, pki)
    _spawn(
        directory,
        "controllers",
        programs["kube-controller-manager"],
        *common,
        f"--service-account-private-key-file={pki}/sa.key",
        f"--root-ca-file={pki}/ca.crt",
        "--node-monitor-grace-period=24h",  # the kubelet sends no heartbeats
        f"--flex-volume-plugin-dir={directory}/plugins",
    )
    _wait(directory, "controllers", f"{url}/api/v1/namespaces/default/serviceaccounts/default")


def start_apiserver(directory: Path, name: str, *, port: int, etcd_port: int, flags: Sequence[str] = ()) -> None:
    """Start `apiserver`, or `second-apiserver` beside it with the same credentials, and return once it is ready."""
    pki, programs = directory / "pki", find_programs()
    _spawn(
        directory,
        name,
        programs["kube-apiserver"],
        f"--etcd-servers=http://127.0.0.1:{etcd_port}",
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        f"--secure-port={port}",
        "--endpoint-reconciler-type=none",
        f"--tls-cert-file={pki}/server.crt",
        f"--tls-private-key-file={pki}/server.key",
        f"--client-ca-file={pki}/ca.crt",
        f"--token-auth-file={pki}/tokens.csv",
        "--authorization-mode=RBAC",
        "--disable-admission-plugins=ServiceAccount",
        "--service-account-issuer=https://kubernetes.default.svc",
        f"--service-account-key-file={pki}/sa.key",
        f"--service-account-signing-key-file={pki}/sa.key",
        "--service-cluster-ip-range=10.0.0.0/24",
        # Left on with an older etcd, streaming lists make every watch from version 0 fail too.
        *(() if _reports_progress(programs["etcd"]) else ("--feature-gates=WatchList=false",)),
        *flags,
    )
    _wait(directory, name, f"https://127.0.0.1:{port}/readyz")


def _reports_progress(etcd: Path) -> bool:
    """Whether Kubernetes trusts this etcd's progress notifications."""
    said = subprocess.run([etcd, "--version"], capture_output=True, text=True, check=True).stdout
    version = tuple(map(int, re.findall(r"\d+", said)[:3]))
    return (3, 4, 31) <= version < (3, 5) or version >= (3, 5, 13)


def _spawn(directory: Path, name: str, *command: str | Path) -> None:
    if _runs(directory, name):
        return
    (directory / f"{name}.pid").unlink(missing_ok=True)
    with (directory / f"{name}.log").open("w") as log:
        fcntl.flock(log, fcntl.LOCK_EX)
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        (directory / f"{name}.pid").write_text(f"{process.pid}\n")
    threading.Thread(target=process.wait, daemon=True).start()


def _runs(directory: Path, name: str) -> bool:
    """A process holds the lock of its log for as long as it lives. Its pid alone may be that of a later one."""
    try:
        with (directory / f"{name}.log").open() as log:
            fcntl.flock(log, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        pass
    return False


def _wait(directory: Path, name: str, url: str) -> None:
    tls = ssl.create_default_context(cafile=directory / "pki/ca.crt")
    tls.load_cert_chain(directory / "pki/admin.crt", directory / "pki/admin.key")
    opener, deadline = build_opener(ProxyHandler({}), HTTPSHandler(context=tls)), time.monotonic() + START_SECONDS
    while _runs(directory, name) and time.monotonic() < deadline:
        try:
            opener.open(url, timeout=10).close()
        except HTTPError as error:
            error.close()
        except OSError, HTTPException:
            pass
        else:
            return
        time.sleep(0.1)
    what = f"is not ready after {START_SECONDS} s" if _runs(directory, name) else "has exited"
    log = (directory / f"{name}.log").read_text(errors="replace").splitlines()
    raise RuntimeError("\n".join([f"{name} {what}; its log ends with:", *log[-20:]]))
