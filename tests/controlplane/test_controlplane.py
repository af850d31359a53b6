"""Starting and cleaning up the test control plane, with stubs in place of etcd and the API server."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import controlplane
from tests.processes import CHILD_SECONDS

pytestmark = pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is not installed")

_ETCD = """
import http.server, sys
if "--version" in sys.argv:
    sys.exit(print("etcd Version: 3.6.0"))
port = next(one for one in sys.argv if one.startswith("--listen-client-urls")).rpartition(":")[2]
class Healthy(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", int(port)), Healthy).serve_forever()
"""


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """KUBERNETES_BIN, with an etcd that is healthy and other programs that exit."""
    directory = tmp_path / "programs"
    directory.mkdir()
    for name in ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl"):
        # A shebang cannot name an interpreter whose path has a space.
        command = shlex.join([sys.executable, "-c", _ETCD if name == "etcd" else "exit('unknown flag')"])
        (directory / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (directory / name).chmod(0o755)
    monkeypatch.setenv("KUBERNETES_BIN", str(directory))
    return directory


def test_missing_program_error_says_what_to_install(
    tmp_path: Path, programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a control plane binary and micromamba are both missing, the error should say in one line what to install."""
    (programs / "etcd").unlink()
    (programs / "openssl").symlink_to(shutil.which("openssl"))
    monkeypatch.setenv("PATH", str(programs))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    with pytest.raises(
        controlplane.MissingProgramError, match=r"^no control plane: install micromamba, or put etcd on"
    ):
        controlplane.find_programs()


@pytest.mark.long
@pytest.mark.usefixtures("programs")
def test_failed_start_shows_the_log_and_stops_etcd(tmp_path: Path) -> None:
    """When the API server exits during startup, the test control plane should show the server's log and stop etcd."""
    with pytest.raises(RuntimeError, match="apiserver has exited; its log ends with:\nunknown flag"):
        controlplane.start(tmp_path)
    assert (tmp_path / "etcd.pid").exists()
    assert not controlplane._runs(tmp_path, "etcd")


@pytest.mark.long
def test_killed_test_run_leaves_no_etcd_process_or_data_behind() -> None:
    """When a test run starts a temporary etcd (here a stub) and is then killed with SIGKILL, the etcd process should be
    stopped and its data directory deleted.
    """
    program = """
import os
from tests import controlplane
with controlplane.scratch_directory() as directory:
    controlplane._spawn(directory, "etcd", "sleep", "120")
    os.link(directory / "etcd.log", f"{directory}.log")
    print(directory, flush=True)
    os.kill(os.getpid(), 9)
"""
    # It returns when the last one who has the pipe is gone: the one who cleans up.
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        timeout=CHILD_SECONDS,
        check=False,
    )
    directory = Path(os.fsdecode(done.stdout.strip()))
    runs = controlplane._runs(directory.parent, directory.name)
    Path(f"{directory}.log").unlink()
    assert not runs
    assert not directory.exists()
