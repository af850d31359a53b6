"""Property tests take the same examples each time: see conftest.py."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.processes import CHILD_SECONDS

PROGRAM = """
import sys
import tests.conftest
import hypothesis
from hypothesis import strategies as st

if sys.argv[1:]:
    sys.path.insert(0, sys.argv[1])
    import of_somebody_else

@hypothesis.settings(database=None, max_examples=100)
@hypothesis.given(st.lists(st.integers()), st.text())
def drawn(numbers, text):
    print(numbers, ascii(text))

drawn()
"""


def examples(program: Path, *arguments: str) -> str:
    here = Path(__file__).parent.parent
    environment = {name: value for name, value in os.environ.items() if name != "INFORMER_FAULT_EXAMPLES"}
    environment["PYTHONPATH"] = str(here)
    return subprocess.run(
        [sys.executable, str(program), *arguments],
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=CHILD_SECONDS,
        check=True,
    ).stdout


@pytest.mark.long
def test_unrelated_imports_do_not_change_hypothesis_inputs(tmp_path: Path) -> None:
    """When an unrelated module is imported, this suite's property tests should get the same inputs as before. By
    default Hypothesis draws inputs from constants in imported modules, so conftest.py turns that off.
    """
    program = tmp_path / "program.py"
    program.write_text(PROGRAM)
    (tmp_path / "of_somebody_else.py").write_text(f"NUMBERS = {list(range(1_000_003, 1_009_999, 77))}")
    alone = examples(program)
    assert alone.count("\n") >= 50
    assert examples(program, str(tmp_path)) == alone
