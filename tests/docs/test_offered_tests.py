"""The tests that the manual offers pass when a reader runs them with pytest. test_tutorial.py runs the tutorial's."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import DOCS, PAGES, ROOT, blocks, defined

pytestmark = pytest.mark.long

EXAMPLES = DOCS / "examples"


def offered_by(page: str) -> list[str]:
    return [text for text in blocks(page) if defined(text).startswith("test_")]


def run_pytest(directory: Path, *arguments: str, expect: pytest.ExitCode = pytest.ExitCode.OK) -> str:
    """Run pytest in a child process, check its exit code, and return its output."""
    # With -P, the current directory is not importable, just as with the `pytest` command.
    command = [sys.executable, "-P", "-m", "pytest", *arguments]
    environment = {"PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False, timeout=300
    )
    assert done.returncode == expect, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("name", sorted(file.name for file in EXAMPLES.glob("test_*.py")))
def test_example_passes_in_the_checkout(name: str) -> None:
    """When a reader runs an example's test file from the root of the checkout, it should pass."""
    run_pytest(ROOT, f"docs/examples/{name}")


@pytest.mark.parametrize("page", [page for page in PAGES if offered_by(page) and page != "tutorial"])
def test_page_passes_in_a_new_project(page: str, tmp_path: Path) -> None:
    """When a reader saves a page's tests beside the files that the page names, it should be enough to run `pytest`."""
    if page == "testing":
        pytest.importorskip("kubernetes")
        (tmp_path / "conftest.py").write_text(blocks(page)[0])
        shutil.copy(EXAMPLES / "tutorial.py", tmp_path)
    elif page == "throttle":
        (tmp_path / "drains.py").write_text(blocks(page)[0])
    for text in offered_by(page):
        (tmp_path / f"{defined(text)}.py").write_text(text)
    assert f" {len(offered_by(page))} passed" in run_pytest(tmp_path)


@pytest.mark.parametrize(
    ("original", "broken"),
    [
        pytest.param("throttle=throttle", "throttle=EvictionThrottle()", id="throttle"),
        pytest.param("drain(node, deadline)", "drain(node, Deadline())", id="deadline"),
    ],
)
def test_teardowns_test_notices_a_missing_part(original: str, broken: str, tmp_path: Path) -> None:
    """When teardown.py loses its throttle or its deadline, it should fail its own test by sending more evictions."""
    (tmp_path / "teardown.py").write_text((EXAMPLES / "teardown.py").read_text().replace(original, broken))
    shutil.copy(EXAMPLES / "test_teardown.py", tmp_path)
    assert "more items, first extra item: ('db-valid'" in run_pytest(tmp_path, expect=pytest.ExitCode.TESTS_FAILED)
