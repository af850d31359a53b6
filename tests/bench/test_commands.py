"""The benchmark of the commands reports the figures of the command alone, and only of one that did its work."""

import io
import sys

import pytest

from tests.bench import commands

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks run only on Linux")


@pytest.mark.long
def test_peak_memory_is_that_of_the_command_alone() -> None:
    """When a large process measures a command, the peak should count the command's memory and not its parent's."""
    ballast = b"x" * 100_000_000
    small, large = (commands.to_the_end([sys.executable, "-S", "-c", f"b'x' * {size}"]) for size in (1, 50_000_000))
    assert small["megabytes"] < 50 < large["megabytes"] < len(ballast) / 1e6


def test_failed_command_has_no_figures() -> None:
    """When a measured command fails, it should raise with the command's error, instead of reporting a fast run."""
    with pytest.raises(RuntimeError, match="exited with 2: no cluster"):
        commands.to_the_end(["sh", "-c", "echo no cluster >&2; exit 2"])


def test_watch_that_ends_early_has_no_figures() -> None:
    """When a measured watch ends before it has printed every change, it should raise."""
    with pytest.raises(RuntimeError, match="1 lines with 'MODIFIED'"):
        commands.read_lines(io.BytesIO(b"ADDED a\nMODIFIED a\n"), b"MODIFIED", 2)


def test_table_shows_medians_beside_the_peer() -> None:
    """When a row has several runs, each cell should show our median and then kubectl's."""
    ours = [{"seconds": value, "cpu_seconds": value / 2, "megabytes": 60} for value in (1, 9, 2)]
    row = {"row": "a", "ours": ours, "kubectl": [{"seconds": 4, "cpu_seconds": 3, "megabytes": 300}]}
    [table] = commands.page_tables({"reads": {"machine": "here", "runs": 3, "rows": [row]}}).values()
    assert table.endswith("| a | 2.00 / 4.00 | 1.00 / 3.00 | 60 / 300 |\n\nMedians of 3 runs; here.")
