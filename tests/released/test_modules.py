"""Every module path of 823b52f, with the names that it defined: a line of `modules-823b52f.txt` each."""

import importlib
import subprocess
import sys
from pathlib import Path

import pytest

LINES = [line.split() for line in Path(__file__).with_name("modules-823b52f.txt").read_text().splitlines()]


@pytest.mark.parametrize("line", LINES, ids=[line[0] for line in LINES])
def test_names(line):
    """When a program imports a module by its released path, it should find the names that were there."""
    module = importlib.import_module(line[0])
    assert [name for name in line[1:] if not hasattr(module, name)] == []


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
    subprocess.run([sys.executable, "-Werror", "-c", program], cwd=Path(__file__).parents[2], check=True, timeout=60)


def test_patching(monkeypatch):
    """When a program's test patches a constant under its old path, the library should see the new value."""
    monkeypatch.setattr("informer.timeouts.REQUEST", 7.0)
    assert importlib.import_module("informer.listerwatcher.timeouts").REQUEST == 7.0
