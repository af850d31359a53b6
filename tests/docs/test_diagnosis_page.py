"""Runs the documented `scan --error` commands verbatim."""

from __future__ import annotations

import json

import pytest

from informer import Resource
from informer._diagnosis.log import MAX_ERRORS
from tests.docs.pages import ROOT, blocks, page, tables
from tests.docs.test_cli_page import Shell, members, shell

__all__ = ["shell"]

pytestmark = pytest.mark.real_time


async def test_commands_print_the_documented_output(shell: Shell) -> None:
    """When the `kube-informer scan --error` commands in docs/cli.md are run, they should print the output shown
    there. With `-o json`, the output should have the fields that docs/cli.md lists.
    """
    prometheuses = Resource("monitoring.coreos.com", "v1", "prometheuses", kind="Prometheus")
    shell.server.add_resource(prometheuses)
    metadata = {"name": "main", "namespace": "metrics"}
    shell.server.create(prometheuses, {"metadata": metadata, "spec": {"scrapeInterval": "1w"}})
    commands = [line.strip().replace("kube-informer", "python -m informer") for line in blocks("cli", "sh")[6:]]
    assert [await shell.command(line) for line in commands] == [*zip((1, 0), blocks("cli", "text")[3:], strict=True)]

    report = json.loads((await shell.command(f"{commands[0]} -o json"))[1])
    scan = json.loads((await shell.command("python -m informer scan nodepools -A -o json"))[1])
    assert report.keys() - scan.keys() == members("The report of a search")
    assert f"more than {MAX_ERRORS} different errors" in page("cli")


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
        assert (code, out) == (1, blocks("cli", "text")[3])
