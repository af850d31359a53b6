"""`names-db9f6fc.txt` has each public name at the path where that release defined it. Pickles use these paths."""

import subprocess
import sys
from pathlib import Path

PRINT_MISSING = """
import importlib, pathlib
for line in pathlib.Path("tests/released/names-db9f6fc.txt").read_text().splitlines():
    path, *names = line.split()
    module = importlib.import_module(path)
    print(*(f"{path}.{name}" for name in names if not hasattr(module, name)))
"""


def test_names():
    """When a program imports a name from the module that defined it, it should find it there."""
    command = [sys.executable, "-Werror", "-c", PRINT_MISSING]
    assert subprocess.check_output(command, cwd=Path(__file__).parents[2], text=True, timeout=120).split() == []
