"""The README is true: its programs run, its log line is what is logged, its links and commands exist."""

import logging
import re
from pathlib import Path
from typing import Any

import pytest

from informer import Resource
from informer.testing import FakeApiServer

ROOT = Path(__file__).parent.parent
README = (ROOT / "README.md").read_text()
NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")


def blocks(language: str, text: str = README) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


PROGRAMS = blocks("python")


def program(name: str) -> dict[str, Any]:
    """The names that the block with this function defines."""
    (text,) = [text for text in PROGRAMS if f"def {name}(" in text]
    namespace: dict[str, Any] = {"__name__": "readme"}
    exec(compile(text, f"README.md: {name}", "exec", dont_inherit=True), namespace)
    return namespace


async def test_example_quarantines_pools_and_logs_the_documented_line(
    caplog: pytest.LogCaptureFixture,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    """When the README's example program finds a NodePool with a malformed duration, the program should report that
    NodePool as invalid and log exactly the error line that the README shows.
    """
    async with FakeApiServer([NODEPOOLS]) as server:
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "config")))
        for name, timeout in (("pool-a", "1"), ("pool-b", "10m"), ("pool-c", "10m")):
            metadata = {"name": name, "namespace": "clusters"}
            server.create(NODEPOOLS, {"metadata": metadata, "spec": {"nodeDrainTimeout": timeout}})
        with caplog.at_level(logging.ERROR, logger="informer"):
            await program("main")["main"]()
    assert capsys.readouterr().out.splitlines() == ["valid: ['pool-c']", "quarantined: ['pool-a', 'pool-b']"]
    invalid, known_bad = sorted({f"{record.levelname} {record.getMessage()}" for record in caplog.records})
    assert [invalid] == [text.strip() for text in blocks("text")]
    assert known_bad.startswith("ERROR NodePool clusters/pool-b cannot be read and is withheld: its key is among")


async def test_example_checks_both_durations(capsys, monkeypatch, tmp_path):
    """When a NodePool has `nodeVolumeDetachTimeout: "1d"`, the README's example program should quarantine it."""
    async with FakeApiServer([NODEPOOLS]) as server:
        monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(tmp_path / "config")))
        for name, timeout in (("day", "1d"), ("hours", "24h")):
            spec = {"nodeDrainTimeout": "10m", "nodeVolumeDetachTimeout": timeout}
            server.create(NODEPOOLS, {"metadata": {"name": name, "namespace": "clusters"}, "spec": spec})
        await program("main")["main"]()
    assert capsys.readouterr().out.splitlines() == ["valid: ['hours']", "quarantined: ['day']"]


def test_degraded_mode_page_quotes_the_readmes_log_line() -> None:
    """When docs/degraded-mode.md and the README both show the error that is logged for an invalid object, the two pages
    should show the same text.
    """
    assert blocks("text", (ROOT / "docs" / "degraded-mode.md").read_text())[0] == blocks("text")[0]


def test_commands_are_single_lines_and_match_ci() -> None:
    """When the README gives the shell commands for the demo and for the tests, each should be one line, and CI should
    run the same test command.
    """
    demo, tests = blocks("sh")
    assert demo.rstrip("\n").endswith(".venv/bin/python -m informer demo")
    for command in (demo, tests):
        assert command.count("\n") == 1
        assert command.startswith("python3 -m venv .venv && .venv/bin/pip install -c tests/constraints.txt ")
    assert tests.strip() in (ROOT / ".ci" / "run").read_text()
    assert tests.strip() in (ROOT / ".github/workflows/ci.yml").read_text()
