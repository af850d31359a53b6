"""Tests share their helpers through support modules, whose names do not begin with `test_`."""

import ast
import re
from pathlib import Path

TESTS = Path(__file__).parent
_MAY_IMPORT_A_TEST_MODULE = re.compile(r"^\s*(from|import) .*\btest_", re.MULTILINE)


def borrowed_modules(source):
    """Yield the test modules from which some code imports a helper. Importing a test, to run it again, is allowed."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names if ".test_" in alias.name)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            if ".test_" not in module:
                yield from (f"{module}.{alias.name}" for alias in node.names if alias.name.startswith("test_"))
            elif not all(alias.name.startswith("test_") for alias in node.names):
                yield module


def borrowings():
    sources = {file.relative_to(TESTS).as_posix(): file.read_text() for file in TESTS.rglob("*.py")}
    return {
        f"{name} {module}"
        for name, source in sources.items()
        if _MAY_IMPORT_A_TEST_MODULE.search(source)
        for module in borrowed_modules(source)
    }


def test_no_new_helper_is_imported_from_a_test_module():
    """When a file imports a helper from a test module, `borrowed-helpers.txt` should list that, and nothing else."""
    listed = (TESTS / "borrowed-helpers.txt").read_text().splitlines()
    assert borrowings() == {line for line in listed if not line.startswith("#")}


def test_every_form_of_import_is_found():
    """When code imports helpers and tests in each way, it should report the modules of the helpers only."""
    lines = ["from .test_a import x", "from tests import test_b", "import tests.test_c", "from .test_d import test_it"]
    assert [*borrowed_modules("\n".join(lines))] == [".test_a", "tests.test_b", "tests.test_c"]
