"""Runs the documented `scan --error` commands verbatim."""

import json

import pytest

from tests.docs.pages import ROOT, blocks, page, tables
from tests.docs.test_cli_page import Shell, members, shell

__all__ = ["shell"]

pytestmark = pytest.mark.real_time


async def test_command_prints_the_documented_output(shell: Shell) -> None:
    """When the `kube-informer scan --error` command in docs/cli.md is run, it should print the output shown
    there. With `-o json`, the output should have the fields that docs/cli.md lists.
    """
    command = blocks("cli", "sh")[2].strip().replace("kube-informer", "python -m informer")
    assert await shell.command(command) == (1, blocks("cli", "text")[1])

    report = json.loads((await shell.command(f"{command} -o json"))[1])
    scan = json.loads((await shell.command("python -m informer scan nodepools -A -o json"))[1])
    assert report.keys() - scan.keys() == members("The report of a search")


def test_quoted_output_exists_in_the_source() -> None:
    """When docs/cli.md quotes a CLI message in its section "When nothing is found", that message should appear
    verbatim in informer/_cli/scan_error.py.
    """
    source = (ROOT / "informer" / "_cli" / "scan_error.py").read_text()
    assert [row[0] for row in tables(page("cli"))["When nothing is found"] if row[0].strip("`") not in source] == []


@pytest.mark.long
async def test_piped_log_produces_the_documented_output(shell: Shell) -> None:
    """When a controller's log with a decoding error is piped into `kube-informer scan`, as docs/cli.md and
    docs/on-call.md show, the output should equal the example in docs/cli.md.
    """
    (command,) = blocks("cli", "console")
    log = """echo 'failed to list *v1beta1.NodePool: time: missing unit in duration "1"'"""
    programs = f'kubectl() {{ {log}; }}\nalias kube-informer="python -m informer"\n'
    for line in (command.removeprefix("$ "), blocks("on-call", "sh")[0]):
        code, out, _ = await shell.run(programs + line)
        assert (code, out) == (1, blocks("cli", "text")[1])
