"""A type checker finds the mistakes of a program that uses the packages."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent


def mypy(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mypy", "--strict", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=600)


@pytest.mark.types
@pytest.mark.real_time
def test_mypy_reports_exactly_the_marked_mistakes(tmp_path: Path) -> None:
    """When the `type: ignore` comments are removed from tests/typing/refused.py, mypy should report errors on exactly
    those lines.
    """
    text = (ROOT / "tests/typing/refused.py").read_text()
    expected = [number for number, line in enumerate(text.splitlines(), 1) if "type: ignore[" in line]
    bare = tmp_path / "bare.py"
    bare.write_text(text.replace("# type: ignore[", "# was ["))
    done = mypy("--no-error-summary", str(bare))
    reported = {int(line.split(":")[1]) for line in done.stdout.splitlines() if ": error:" in line}
    assert sorted(reported) == expected
