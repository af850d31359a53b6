"""Only what the manual shows looks public. tests/docs/test_pages.py compares the names and members with the reference."""

import importlib
import inspect
import pickle
import pkgutil
import re
import traceback
import typing

from tests.docs.pages import page
from tests.docs.test_pages import reference


def public_modules(name):
    """Import only the packages, because the tests of the pytest plugin need to be the first to import that."""
    yield name
    for child in pkgutil.iter_modules(importlib.import_module(name).__path__):
        if not child.name.startswith("_"):
            path = f"{name}.{child.name}"
            yield from public_modules(path) if child.ispkg else [path]


def test_only_documented_modules_have_no_underscore():
    """When a module's path has no underscore, the API reference should show that module, and the reverse."""
    shown = set(re.findall(r"From `(.*)`:", page("reference")))
    without_a_table = {"informer.resources", "informer.testing.pytest_plugin"}
    assert {*public_modules("informer"), *public_modules("eviction")} == shown | without_a_table


def test_tracebacks_show_the_public_name_of_an_exception():
    """When a traceback shows a public exception, it should give the name by which a program imports it."""
    errors = {name: one for name, one, _ in reference() if isinstance(one, type) and issubclass(one, Exception)}
    assert len(errors) > 20
    for name, error in errors.items():
        assert re.match(rf"{name}\b", traceback.format_exception_only(error.__new__(error))[0])
        assert pickle.loads(pickle.dumps(error)) is error


def annotated_parts(value):
    """Yield a public function, or a class with its constructor, its special methods and its public members."""
    if inspect.isroutine(value) or inspect.isclass(value):
        yield value
    for name in dir(value) if inspect.isclass(value) else ():
        member = inspect.getattr_static(value, name, None)
        for attribute in ("fget", "func", "__func__"):  # of a property, a cached property and a class method
            member = getattr(member, attribute, member)
        if inspect.isfunction(member) and (name.endswith("__") or not name.startswith("_")):
            yield from (member, *typing.get_overloads(member))


def test_type_hints_of_every_public_name_can_be_evaluated():
    """When a tool calls `get_type_hints` on a public function, class or member, it should resolve every name."""
    parts = [part for _, value, _ in reference() for part in annotated_parts(value)]
    assert len(parts) > 500
    for part in parts:
        hints = typing.get_type_hints(part)
        assert not re.search("ForwardRef|lazy_import", repr(hints)), part
