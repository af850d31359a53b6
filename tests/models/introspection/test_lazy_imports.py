"""Models in a module whose imports are lazy."""

import subprocess
import sys
import types

import pytest

from informer._models.read.reader import Reader
from tests.models.reading import THINGS, named, read

HEADER = """
import dataclasses
from typing import Annotated, ClassVar, Optional

import attrs
import msgspec

lazy from datetime import date
lazy from string import digits
lazy from not_installed import Frame, frame
"""

each_kind = pytest.mark.parametrize(
    "definition",
    [
        "@attrs.define\nclass Window:",
        "@attrs.define(slots=False)\nclass Window:",
        "@dataclasses.dataclass\nclass Window:",
        "class Window(msgspec.Struct):",
    ],
    ids=["attrs", "attrs without slots", "dataclass", "msgspec"],
)


@pytest.fixture
def define(monkeypatch):
    """Define `Window` in a new module, because an import stays lazy only until its first use."""

    def define(definition, *lines, future=""):
        module = types.ModuleType("lazy_models")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(future + HEADER + "\n    ".join((definition, *lines)), vars(module))
        return module.Window

    return define


@each_kind
@pytest.mark.parametrize("future", ["", "from __future__ import annotations"], ids=["deferred", "strings"])
def test_attribute_may_have_the_name_of_a_lazily_imported_type(define, definition, future):
    """When an attribute hides a lazily imported type, it should read that type, and import no optional package."""
    window = define(definition, "date: Optional[date] = None", "def table(self) -> Frame: ...", future=future)
    assert read(window, {"date": "2030-01-31"}).date.isoformat() == "2030-01-31"
    assert named(window, {"date": "x"}) == [("date", '"x"')]


def test_class_variable_may_need_a_missing_import(define):
    """When only a ClassVar needs an import that fails, it should still find the type that an attribute hides."""
    window = define("@attrs.define\nclass Window:", "cached: ClassVar[Frame]", "date: Optional[date] = None")
    if len(window.__attrs_attrs__) == 2:
        pytest.skip("attrs 26 is not installed, and older releases take this ClassVar for a field")
    assert read(window, {"date": "2030-01-31"}).date.isoformat() == "2030-01-31"


@each_kind
def test_attribute_with_the_name_of_a_missing_import_is_refused(define, definition):
    """When an attribute hides its type, which cannot be imported, it should refuse the model instead of the objects."""
    with pytest.raises(TypeError, match=r"Window\.frame cannot be resolved: .*not_installed"):
        Reader(define(definition, "frame: Optional[frame] = None"), THINGS)


def test_constant_of_the_class_takes_precedence_over_a_lazy_import(define):
    """When a lazy import that is no type has the name of the class's constant, it should use the constant."""
    lines = ("digits: ClassVar = 2", "code: Annotated[str, msgspec.Meta(max_length=digits)]")
    assert [path for path, _ in named(define("@attrs.define\nclass Window:", *lines), {"code": "123"})] == ["code"]


@pytest.mark.long
def test_exceptions_keep_their_public_names_if_all_imports_are_lazy():
    """When Python runs with `-X lazy_imports=all`, it should name each exception by the package that exports it."""
    program = """
import eviction, informer, informer.controller, informer.testing
for package in (eviction, informer, informer.controller, informer.testing):
    for value in (getattr(package, name) for name in package.__all__):
        if isinstance(value, type) and issubclass(value, BaseException):
            print(value.__module__)
"""
    command = [sys.executable, "-X", "lazy_imports=all", "-c", program]
    modules = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert {*modules} == {"eviction", "informer", "informer.controller", "informer.testing"}
