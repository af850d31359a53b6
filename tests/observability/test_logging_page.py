"""The section about logging in metrics.md is true: it has every logger of the code, and every field that a record is given."""

import ast
import logging
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from informer import DegradedListerWatcher, SharedInformer, checks
from informer._core.logs import LOGGERS
from informer._core.resource import Resource
from informer.testing import FakeListerWatcher

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "metrics.md").read_text()
SOURCES = [
    path
    for package in ("informer", "eviction")
    for path in sorted((ROOT / package).rglob("*.py"))
    if not {"testing", "_cli"} & set(path.parts)
]
# A value that a user chooses; the module that logs with it does not know the name.
GIVEN = {"quarantine_log.py": "informer.degraded"}


def table(title: str) -> list[list[str]]:
    """The cells of the table that begins with this column."""
    lines = PAGE[PAGE.index(f"| {title} |") :].split("\n\n")[0].splitlines()[2:]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]


def documented_fields() -> dict[str, set[str]]:
    """Each field of the page, with the loggers that set it."""
    rows = [[re.findall(r"`([\w.]+)`", cell) for cell in row] for row in table("Field")]
    return {name: set(row[1]) for row in rows for name in row[0]}


def literal(node: ast.expr | None) -> str | None:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def loggers(path: Path) -> Iterator[str]:
    """Names in `getLogger("…")`, `getLogger(__name__)` and `logger: str = "…"`."""
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "getLogger":
            (argument,) = node.args
            if isinstance(argument, ast.Name) and argument.id == "__name__":
                yield ".".join(path.relative_to(ROOT).with_suffix("").parts)
            elif name := literal(argument):
                yield name
        elif isinstance(node, ast.arguments):
            for argument, default in zip(node.kwonlyargs, node.kw_defaults, strict=True):
                if argument.arg == "logger" and (name := literal(default)):
                    yield name


def fields(path: Path) -> Iterator[str]:
    """The keys of every `extra=`, given in place or by a function of the module."""
    tree = ast.parse(path.read_text())
    functions = {node.name: node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}
    for node in ast.walk(tree):
        for keyword in node.keywords if isinstance(node, ast.Call) else ():
            if keyword.arg != "extra":
                continue
            value: ast.AST = keyword.value
            if isinstance(value, ast.Name) and value.id == "extra":
                continue  # handed on; the caller names the fields
            if isinstance(value, ast.Call):
                assert isinstance(value.func, ast.Name), f"{path.name}: {ast.unparse(value)}"
                value = functions[value.func.id]
            found = [key for part in ast.walk(value) if isinstance(part, ast.Dict) for key in part.keys]
            assert found, f"{path.name}: {ast.unparse(keyword.value)}"
            yield from filter(None, map(literal, found))


@pytest.mark.long
def test_page_lists_exactly_the_librarys_loggers() -> None:
    """When the logging guide is compared with the source code, it should list exactly the loggers that the library
    uses.
    """
    assert [row[0].strip("`") for row in table("Logger")] != []
    assert {row[0].strip("`") for row in table("Logger")} == {name for path in SOURCES for name in loggers(path)}
    assert {row[0].strip("`") for row in table("Logger")} == set(LOGGERS)


@pytest.mark.long
def test_page_lists_every_log_field_with_its_loggers() -> None:
    """When the library adds a structured field to its log records, the logging guide should list that field and the
    loggers that set it.
    """
    given: dict[str, set[str]] = {"api_server": set()}  # by a filter, to all
    for path in SOURCES:
        names = set(fields(path))
        if names:
            (logger,) = set(loggers(path)) or {GIVEN[path.name]}
            for name in names:
                given.setdefault(name, set()).add(logger)
    assert documented_fields() == given


def test_log_fields_do_not_collide_with_log_record_attributes() -> None:
    """When the library adds a field to a log record, it should not use a name that `logging` reserves."""
    own = set(vars(logging.makeLogRecord({}))) | {"message", "asctime"}
    assert own.isdisjoint(documented_fields())


@pytest.mark.parametrize("word", ["first", "reminder", "recovered"])
async def test_quarantine_event_has_the_documented_values(word: str, caplog: pytest.LogCaptureFixture) -> None:
    """When an object fails validation for several minutes and is then fixed, the informer should log records whose
    `quarantine_event` field is `first`, `reminder` and `recovered`. The logging guide should list each value.
    """
    source = FakeListerWatcher(Resource("example.test", "v1", "widgets", kind="Widget"))
    source.create("a", {"timeout": "1"})
    import asyncio

    async with SharedInformer(DegradedListerWatcher(source, checks=[checks.duration("spec.timeout")])) as informer:
        await informer.wait_for_sync()
        await asyncio.sleep(400)
        source.update("a", {"timeout": "1m"})
        await asyncio.sleep(1)
    words = [getattr(record, "quarantine_event", None) for record in caplog.records]
    assert word in words
    assert f"`{word}`" in PAGE
