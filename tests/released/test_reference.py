"""Each `reference-VERSION.txt` has the names of that release's API reference, with the members that it offered."""

import importlib
from pathlib import Path

import pytest

from tests.members import members


@pytest.mark.parametrize("file", sorted(Path(__file__).parent.glob("reference-*.txt")), ids=lambda file: file.stem)
def test_reference(file):
    """When a release's reference offered a name or a member, it should still exist at that import path."""
    missing = []
    for path, *offered in map(str.split, file.read_text().splitlines()):
        module, _, name = path.rpartition(".")
        value = getattr(importlib.import_module(module), name)
        if isinstance(value, type):
            missing += [f"{path}.{member}" for member in set(offered) - members(value)]
    assert missing == []
