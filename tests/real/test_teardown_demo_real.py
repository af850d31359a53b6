"""The commands in the docstring of teardown.py. They create the NodePool CRD, so they need their own control plane."""

import asyncio
import os
import re
import shlex
import sys
import textwrap
from collections.abc import Iterator

import pytest

from tests.docs.pages import ROOT, load
from tests.real.clusters import GIVE_UP_SECONDS
from tests.real.servers import OwnServer, own_server

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[OwnServer]:
    """Take the place of the docstring's first and last block, which start and remove the control plane."""
    with own_server("cluster") as server:
        monkeypatch.chdir(ROOT)
        monkeypatch.setenv("KUBECONFIG", str(server.directory / "kubeconfig"))
        monkeypatch.setenv("PATH", str(server.directory / "bin"), prepend=os.pathsep)
        yield server


async def test_commands_lead_to_the_output_on_the_page(server: OwnServer) -> None:
    """When a user runs the docstring's commands, it should print the docstring's output and cordon only the valid pool's nodes.
    If the CRD already exists, the commands should stop at the first one.
    """
    blocks = re.findall(r"(?:^    .*\n)+", load("examples/teardown.py")["__doc__"], re.MULTILINE)
    _start, create, run, shown, _stop = map(textwrap.dedent, blocks)
    async with server.cluster() as cluster:
        await cluster.shell(create)
        _python, *arguments = shlex.split(run)
        process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stderr=asyncio.subprocess.PIPE)
        try:
            async with asyncio.timeout(GIVE_UP_SECONDS):
                for expected in shown.splitlines():
                    line = (await process.stderr.readline()).decode().rstrip()
                    assert re.fullmatch(re.escape(expected).replace("…", ".*"), line), line
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()
        cordoned = await cluster.kubectl("get", "nodes", "--field-selector=spec.unschedulable=true", "-o", "name")
        assert cordoned.split() == ["node/demo-node-3", "node/demo-node-4"]

        (error,) = (await cluster.shell(f"! ({create}) 2>&1")).splitlines()
        assert "AlreadyExists" in error
