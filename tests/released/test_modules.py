"""What a release offered is still there.

`names.txt` has the public names at each path where a release exported or defined them, and `members.txt` what their classes showed.
"""

import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.members import members

PRINT_MISSING = """
import importlib, pathlib
for line in pathlib.Path("tests/released/names.txt").read_text().splitlines():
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
        "import informer.controller.conditions, informer.factory; informer.controller.conditions, informer.factory",
        "import informer; assert informer.resource.Resource is informer.Resource; informer.errors.ApiError",
        "from informer.controller import conditions, Condition; assert conditions.Condition is Condition",
        r"import pickle; pickle.loads(b'cinformer.problems\nQuarantinedObject\n.')",
    ],
)
def test_first_import(program):
    """When an old path is the first thing that a process uses, in any spelling, it should work without a warning."""
    run(program)


def test_members():
    """When a released class showed a member, it should still have it, whether or not the reference offers it."""
    missing = []
    for line in Path(__file__).with_name("members.txt").read_text().splitlines():
        path, *names = line.split()
        missing += [f"{path}.{name}" for name in set(names) - members(pkgutil.resolve_name(path))]
    assert missing == []
