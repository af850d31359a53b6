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


def test_type_hints_of_generic_classes_can_be_evaluated():
    """When a tool calls `get_type_hints` on a public generic class or its methods, it should resolve every name.

    With `from __future__ import annotations`, a method's annotations cannot see the type parameters of its class.
    """
    classes = [one for _, one, _ in reference() if isinstance(one, type) and getattr(one, "__parameters__", ())]
    assert len(classes) > 10
    for cls in classes:
        typing.get_type_hints(cls)
        for name, member in vars(cls).items():
            function = member.fget if isinstance(member, property) else member
            if inspect.isfunction(function) and (name == "__init__" or not name.startswith("_")):
                typing.get_type_hints(function)
