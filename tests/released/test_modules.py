"""Every module path of 823b52f, with the names that it defined: a line of `modules-823b52f.txt` each."""

import importlib
import subprocess
import sys
from pathlib import Path

import pytest

PRINT_MISSING = """
import importlib, pathlib
for line in pathlib.Path("tests/released/modules-823b52f.txt").read_text().splitlines():
    path, *names = line.split()
    module = importlib.import_module(path)
    print(*(f"{path}.{name}" for name in names if not hasattr(module, name)))
"""


def run(program):
    """In a process of its own: other tests need some modules to be not imported yet."""
    command = [sys.executable, "-Werror", "-c", program]
    return subprocess.check_output(command, cwd=Path(__file__).parents[2], text=True, timeout=120)


def test_names():
    """When a program imports a module by its released path, it should find the names that were there."""
    assert run(PRINT_MISSING).split() == []


@pytest.mark.parametrize(
    "program",
    [
        "from informer.objects import KubeObject; import informer; assert KubeObject is informer.KubeObject",
        "import informer.controller.lease, informer.client.transport; informer.controller.lease, informer.client.transport",
        "import informer; assert informer.resource.Resource is informer.Resource; informer.errors.ApiError",
        "from informer.controller import conditions, Condition; assert conditions.Condition is Condition",
        r"import pickle; pickle.loads(b'cinformer.problems\nQuarantinedObject\n.')",
    ],
)
def test_first_import(program):
    """When an old path is the first thing that a process uses, in any spelling, it should work without a warning."""
    run(program)


def test_patching(monkeypatch):
    """When a program's test patches a constant under its old path, the library should see the new value."""
    monkeypatch.setattr("informer.timeouts.REQUEST", 7.0)
    assert importlib.import_module("informer.listerwatcher.timeouts").REQUEST == 7.0
