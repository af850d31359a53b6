"""If the library is the first to import kubernetes-asyncio, the generated modules are loaded on first use."""

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.processes import CHILD_SECONDS

pytestmark = pytest.mark.long


def run(*arguments: str, options: tuple[str, ...] = ()) -> str:
    command = [sys.executable, "-P", *options, str(Path(__file__).with_name("first_import.py")), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=CHILD_SECONDS)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize(
    "program",
    [
        "connection_loads_no_generated_module",
        "configuration_error_loads_no_generated_module",
        "package_that_the_program_has_imported_is_unchanged",
        "late_api_class_watch_and_stream_work",
        "submodules_and_missing_names_behave_as_usual",
        "pickles_work",
        "cloudpickle_sends_a_function_that_uses_the_package",
        "patches_work",
        "threads_get_the_same_classes",
        "process_keeps_its_settings",
    ],
)
def test_first_import(program: str) -> None:
    """When a program uses kubernetes-asyncio beside the library, it should work, and load only what it uses."""
    run(program)


def test_all_imports_may_be_lazy() -> None:
    """When Python makes every import lazy, a late API class should still work."""
    run("late_api_class_watch_and_stream_work", options=("-X", "lazy_imports=all"))


@pytest.mark.skipif(
    not find_spec("kubernetes_asyncio.dynamic"), reason="this release of kubernetes-asyncio has no dynamic client"
)
def test_dynamic_client_works(tmp_path: Path) -> None:
    """When a program imports the dynamic client after the library has connected, it should read an object."""
    run("dynamic_client_works", str(tmp_path / "discovery.json"))


def test_packages_have_their_usual_names() -> None:
    """When a program uses a star import or `dir`, it should find the same names as without the library."""
    usual = run("print_names", "program first")
    assert "('V1Pod', 'kubernetes_asyncio.client.models.v1_pod')" in usual
    assert run("print_names", "library first") == usual


@pytest.mark.parametrize("module", ["kubernetes_asyncio.client.rest", "kubernetes_asyncio.watch"])
def test_failed_import_leaves_nothing_behind(module: str) -> None:
    """When Ctrl-C interrupts the import, no part of the package should remain, and the next attempt should work."""
    run("failed_import_leaves_nothing_behind", module)
