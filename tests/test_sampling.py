"""The sample that CI runs leaves out only what `tests/sampling.py` says."""

import os
import subprocess
import sys
from collections import Counter

import pytest

from tests.docs.pages import ROOT

TESTS = """
import pytest

cases = pytest.mark.parametrize("case", range(10))

@cases
def test_quick(case): ...

@cases
@pytest.mark.long
def test_long(case): ...

@cases
@pytest.mark.real
def test_real(case): ...

@cases
@pytest.mark.long
@pytest.mark.quick_cases(1)
def test_many(case): ...

missing = pytest.mark.skipif(True, reason="not installed")
old = pytest.param("1.20", marks=pytest.mark.old_server)

@pytest.mark.long
@pytest.mark.parametrize("case", [old, *(pytest.param(n, marks=missing) for n in range(3)), "old"])
def test_few(case): ...

@pytest.mark.long
@pytest.mark.exhaustive
def test_exhaustive(): ...
"""


def collect(directory, hash_seed):
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.sampling",
        "--collect-only",
        "-q",
        "--import-mode=importlib",
    ]
    environment = os.environ | {
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONHASHSEED": hash_seed,
    }
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=True)
    return [line for line in done.stdout.splitlines() if "::" in line]


@pytest.mark.long
def test_sample_keeps_every_quick_test_and_every_gate(tmp_path):
    """When the plugin is loaded, it should keep the same fifth of a slow test's cases in every process, all cases of
    quick tests, of gates and of tests with `quick_cases`, and no exhaustive test.
    """
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\nmarkers =\n  long\n  real\n  exhaustive\n  old_server\n  quick_cases\n"
    )
    for folder in ("other", "released"):
        (tmp_path / "tests" / folder).mkdir(parents=True)
        (tmp_path / "tests" / folder / "test_it.py").write_text(TESTS)

    sample = collect(tmp_path, hash_seed="1")

    def counts(folder):
        return Counter(line.partition("::")[2].partition("[")[0] for line in sample if folder in line)

    assert counts("other") == {"test_quick": 10, "test_long": 2, "test_real": 2, "test_many": 10, "test_few": 1}
    assert counts("released") == {"test_quick": 10, "test_long": 10, "test_real": 10, "test_many": 10, "test_few": 5}
    assert "tests/other/test_it.py::test_few[old]" in sample
    assert collect(tmp_path, hash_seed="2") == sample
