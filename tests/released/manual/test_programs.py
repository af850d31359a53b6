"""Runs the programs of the released manual against today's library."""

import ast
import logging
from pathlib import Path

import pytest

from tests.released.manual.scenarios import evictions, informers, operators, scripts, unit_tests, writes  # noqa: F401
from tests.released.manual.support import PROGRAMS, SCENARIOS, load

HERE = Path(__file__).parent
BREAKS = dict(line.split(": ", 1) for line in (HERE / "breaks.txt").read_text().splitlines())


def marks(name):
    broken = [pytest.mark.xfail(reason=BREAKS[name])] if name in BREAKS else []
    return [*broken, *getattr(SCENARIOS[name], "pytestmark", ())]


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("name", [pytest.param(name, marks=marks(name)) for name in sorted(SCENARIOS)])
async def test_released_program_still_works(name, monkeypatch, tmp_path, caplog):
    """When a program of the released manual runs unchanged, it should have the result that the manual describes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(logging, "basicConfig", lambda **_: None)
    with load(name) as names:
        await SCENARIOS[name](names)
    assert [record.getMessage() for record in caplog.records if record.name == "informer.handlers"] == []


def test_every_program_has_a_scenario():
    """When a program is stored, it should have a scenario, and so should each listed break."""
    stored = {file.relative_to(PROGRAMS).with_suffix("").as_posix() for file in PROGRAMS.rglob("*.py")}
    assert stored == set(SCENARIOS) >= set(BREAKS)


def test_scenarios_import_only_public_names():
    """When a scenario imports a name from the library, the released API reference should list that name."""
    references = HERE.parent.glob("reference-*.txt")
    public = {line.split()[0] for reference in references for line in reference.read_text().splitlines()}
    modules = {name.rpartition(".")[0] for name in public}
    imported = {
        f"{node.module}.{alias.name}"
        for file in [HERE / "support.py", *HERE.glob("scenarios/*.py")]
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.ImportFrom) and node.module.partition(".")[0] in {"informer", "eviction"}
        for alias in node.names
    }
    assert imported - public - modules == set()
