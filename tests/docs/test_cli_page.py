"""Runs the commands of docs/cli.md verbatim against an in-process API server."""

import asyncio
import json
import os
import re
import shlex
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import pytest
import yaml
from attrs import frozen

from informer._cli.main import execute
from informer._cli.parser import parse
from informer.testing import FakeApiServer
from informer.testing.eviction import NODES
from tests.cli.conftest import CRDS, NODEPOOLS, nodepools_crd
from tests.docs.pages import ROOT, blocks, page, tables
from tests.eviction.drains.simulation import Simulation
from tests.processes import finished, within

pytestmark = pytest.mark.real_time

SCAN, GATE, _, RULES, WATCH, DRAIN, DRAIN_GATE = blocks("cli", "sh")
SCANNED, _, WATCHED, STILL_ATTACHED = blocks("cli", "text")
CRD = nodepools_crd(nodeDrainTimeout={"type": "string", "pattern": "[a-z]$"})


@frozen
class Shell:
    """A shell in which `python` is this one, and the cluster is the fake one.

    What is of the shell or of the process is run by `run`; what only has to be true of the command, by `command` in this process.
    """

    server: FakeApiServer
    directory: Path
    environment: Mapping[str, str]
    output: pytest.CaptureFixture[str]

    async def command(self, line: str) -> tuple[int, str]:
        """One simple command; its exit code and output."""
        python, m, module, *arguments = shlex.split(line.replace("\\\n", ""))
        assert (python, m, module) == ("python", "-m", "informer")
        self.output.readouterr()
        code = await execute(parse(arguments))
        return code, self.output.readouterr().out

    async def start(self, text: str) -> asyncio.subprocess.Process:
        pipes = {"stdout": asyncio.subprocess.PIPE, "stderr": asyncio.subprocess.PIPE}
        return await asyncio.create_subprocess_exec(
            "sh", "-c", text, cwd=self.directory, env=self.environment, start_new_session=True, **pipes
        )

    async def run(self, text: str) -> tuple[int | None, str, str]:
        process = await self.start(text)
        out, err = await finished(process)
        return process.returncode, out.decode(), err.decode()


@pytest.fixture
async def shell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> AsyncIterator[Shell]:
    """The page's 60 pools, of which pool-a is bad."""
    async with FakeApiServer([NODEPOOLS, CRDS]) as server:
        server.create(CRDS, CRD)
        for number in range(60):
            name, timeout = ("pool-a", "1") if number == 0 else (f"pool-{number}", "10m")
            metadata = {"name": name, "namespace": "clusters"}
            server.create(NODEPOOLS, {"metadata": metadata, "spec": {"nodeDrainTimeout": timeout}})
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        kubeconfig = str(server.kubeconfig(tmp_path / "kubeconfig"))
        environment = {"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(tmp_path), "KUBECONFIG": kubeconfig}
        monkeypatch.setenv("KUBECONFIG", kubeconfig)
        yield Shell(server, tmp_path, environment, capsys)


@pytest.mark.long
async def test_scan_prints_the_documented_output(shell: Shell) -> None:
    """When one of 60 NodePools is invalid, `kube-informer scan` should print the output shown in docs/cli.md and exit
    with 1.
    """
    code, out, err = await shell.run(SCAN)
    assert (code, out) == (1, SCANNED)
    assert err == f"looking at the whole cluster of {shell.server.url} (context fake)\n"


async def test_scan_exit_codes_match_the_table(shell: Shell) -> None:
    """When a scan finds nothing, finds an invalid object or cannot run, it should exit with the documented code."""
    codes = {row[0]: row[1] for row in tables(page("cli"))["Scan"]}
    assert (await shell.command(SCAN))[0] == 1
    assert codes["1"].startswith("Invalid objects were found")
    assert (await shell.command(f"{SCAN.strip()} --context nowhere"))[0] == 2
    assert codes["2"].startswith("The scan could not run")
    shell.server.patch(NODEPOOLS, "pool-a", {"spec": {"nodeDrainTimeout": "1h"}}, namespace="clusters")
    assert (await shell.command(SCAN))[0] == 0
    assert codes["0"].startswith("No invalid object")


@pytest.mark.long
async def test_ci_script_fails_and_writes_a_report_if_an_object_is_invalid(shell: Shell) -> None:
    """When the CI script in docs/cli.md finds an invalid object, it should write report.json and exit with 1 before any
    later command runs.
    """
    (shell.directory / "new").mkdir()
    (shell.directory / "new" / "nodepools.crd.yaml").write_text(json.dumps(CRD))
    code, out, _ = await shell.run(f"{GATE.strip()}; echo went on")
    assert (code, out) == (1, "")
    report = json.loads((shell.directory / "report.json").read_text())
    assert "pool-a" in json.dumps(report)
    shell.server.patch(NODEPOOLS, "pool-a", {"spec": {"nodeDrainTimeout": "1h"}}, namespace="clusters")
    assert (await shell.run(f"{GATE.strip()}; echo went on"))[:2] == (0, "went on\n")


@pytest.mark.long
async def test_watch_prints_the_documented_output(shell: Shell) -> None:
    """When an invalid NodePool is corrected while `kube-informer watch` runs, the command should print the lines shown
    in docs/cli.md. Timestamps, patch bodies and line order are not compared.
    """
    process = await shell.start(f"exec {WATCH.strip()}")
    assert process.stdout is not None
    async with within(process):
        said = [(await process.stdout.readline()).decode() for _ in range(4)]
        shell.server.patch(NODEPOOLS, "pool-a", {"spec": {"nodeDrainTimeout": "1h"}}, namespace="clusters")
        said.append((await process.stdout.readline()).decode())
        process.terminate()
        await process.communicate()

    def timeless(text: str) -> list[str]:
        text = re.sub(r"^\d\d:\d\d:\d\d", "00:00:00", text, flags=re.MULTILINE)
        return [re.sub(r" -p '.*", "", line) for line in text.splitlines()]

    shown = timeless(WATCHED)[:5]
    assert sorted(timeless("".join(said))) == sorted(shown)


async def test_printed_rules_contain_a_policy_and_its_binding(shell: Shell) -> None:
    """When a user runs `python -m informer scan --print-rules` as in docs/cli.md to generate admission rules against
    invalid values, the output should include a ValidatingAdmissionPolicy and its binding.
    """
    code, out = await shell.command(RULES)
    assert code == 0
    kinds = [part.get("kind") for part in yaml.safe_load_all(out) if part]
    assert "ValidatingAdmissionPolicy" in kinds
    assert "ValidatingAdmissionPolicyBinding" in kinds


def test_every_documented_command_exists(capsys: pytest.CaptureFixture[str]) -> None:
    """When docs/cli.md lists a subcommand, running that subcommand with `--help` should succeed."""
    for row in tables(page("cli"))["The command line"]:
        with pytest.raises(SystemExit) as end:
            parse([row[0].strip("`").split()[0], "--help"])
        assert end.value.code == 0
    assert "usage" in capsys.readouterr().out


def members(heading: str) -> set[str]:
    """The names in the first column of a table."""
    return {name for row in tables(page("cli"))[heading] for name in re.findall(r"`(\w+)`", row[0])}


async def test_scan_report_has_the_documented_fields(shell: Shell) -> None:
    """When `kube-informer scan` runs with `-o json`, its output should have exactly the top-level fields that
    docs/cli.md lists.
    """
    _, out = await shell.command(f"{SCAN.strip()} -o json")
    assert json.loads(out).keys() == members("The report as JSON")


async def test_drain_prints_the_documented_warning_and_fields(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """When the `kube-informer drain` examples in docs/cli.md run on a node whose volume stays attached, they should
    print the documented warning and JSON fields.
    """
    async with Simulation() as server:
        for node in ("node-1", "node-2"):
            server.create(NODES, {"metadata": {"name": node}})
        server.attach("node-1", "pvc-7f3a", 0)
        more = [f"--kubeconfig={server.kubeconfig(tmp_path / 'config')}", "--volume-timeout=1ms", "-ojson"]
        for line in (DRAIN_GATE.partition("||")[0], DRAIN):
            capsys.readouterr()
            assert await execute(parse([*line.split()[1:], *more])) == 0
    out, err = capsys.readouterr()
    assert (STILL_ATTACHED in err, json.loads(out)["nodes"][0].keys()) == (True, members("The result as JSON"))
