"""Checks that the gate in `test_programs.py` fails when it should."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).parent
PROGRAM = "degraded_mode/show_problems"
BREAK_THE_LIBRARY = "from informer.controller import Controller\n\ndel Controller.on_quarantined\n"


@pytest.mark.long
@pytest.mark.once
@pytest.mark.parametrize(
    ("is_broken", "is_listed", "summary"),
    [(True, False, "1 failed"), (False, True, "1 failed"), (True, True, "1 xfailed")],
)
def test_gate_passes_only_if_the_list_of_breaks_is_true(tmp_path, is_broken, is_listed, summary):
    """When a released program breaks and is not in `breaks.txt`, or is listed there and works, it should fail."""
    shutil.copy(HERE / "test_programs.py", tmp_path)
    (tmp_path / "breaks.txt").write_text(f"{PROGRAM}: its method was removed\n" if is_listed else "")
    (tmp_path / "conftest.py").write_text(BREAK_THE_LIBRARY if is_broken else "")
    test = f"{tmp_path / 'test_programs.py'}::test_released_program_still_works[{PROGRAM}]"
    command = [sys.executable, "-m", "pytest", "-q", "-c", "pyproject.toml", "-p", "tests.conftest", test]
    run = subprocess.run(command, cwd=HERE.parents[2], capture_output=True, text=True, check=False)
    assert summary in run.stdout.splitlines()[-1], run.stdout + run.stderr
    assert run.returncode == (0 if is_broken and is_listed else 1)
