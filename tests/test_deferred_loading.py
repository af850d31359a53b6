"""Annotations and lazy imports are evaluated on first use, which must neither fail nor come too late."""

import annotationlib
import ast
import importlib
import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from typing import TypeAliasType

import pytest

from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.processes import CHILD_SECONDS
from tests.test_imports import ROOT, modules

CLEANUP_METHODS = {"__del__", "__exit__", "__aexit__", "close", "aclose", "stop"}


def library() -> dict[str, ast.Module]:
    return modules("informer") | modules("eviction")


def run(program: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", program, *map(str, arguments)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=CHILD_SECONDS)
    assert done.returncode == 0, done.stderr
    return done


@pytest.mark.long
def test_only_programs_of_users_turn_annotations_into_strings():
    """When a file imports from `__future__`, it should be a released program or a test of users' models."""
    files = [*ROOT.glob("*.py"), ROOT / "README.md", *ROOT.glob("docs/*.md")]
    files += [file for folder in ("informer", "eviction", "docs", "tests") for file in (ROOT / folder).rglob("*.py")]
    found = [file for file in files if re.search(rb"(?m)^from __future__", file.read_bytes())]
    assert {"/".join(file.relative_to(ROOT).parts[:2]) for file in found} == {"tests/released", "tests/models"}


@pytest.mark.long
def test_every_import_is_at_the_top_level():
    """When the library imports something, it should not do so in a function or under `TYPE_CHECKING`."""
    nested = [
        f"{module}:{node.lineno}"
        for module, tree in library().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.Import | ast.ImportFrom) and node not in tree.body
    ]
    assert nested == []


def test_every_annotation_can_be_evaluated():
    """When `inspect.signature`, `mock` or Sphinx evaluates an annotation or an alias of the library, it should succeed."""
    # The tests of the pytest plugin need to be the first to import it.
    for name in library().keys() - {"informer.testing.pytest_plugin"}:
        module = importlib.import_module(name.removesuffix(".__init__"))
        for value in [*vars(module).values()]:
            if isinstance(value, TypeAliasType):
                assert value.__value__ is not None
            members = [*vars(value).values()] if inspect.isclass(value) else []
            for one in (value, *(getattr(member, "fget", member) for member in members)):
                if (inspect.isclass(one) or inspect.isfunction(one)) and one.__module__ == module.__name__:
                    assert isinstance(annotationlib.get_annotations(one), dict)


def cleanup_code(function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[ast.AST]:
    """Yield what runs if the function cleans up, or if the garbage collector closes it while it is suspended."""
    if function.name in CLEANUP_METHODS:
        yield from function.body
    suspends = any(
        isinstance(node, ast.Await | ast.Yield | ast.AsyncWith | ast.AsyncFor) for node in ast.walk(function)
    )
    for node in ast.walk(function):
        if isinstance(node, ast.Try | ast.TryStar):
            yield from node.finalbody
        elif isinstance(node, ast.ExceptHandler) and suspends:
            catches_all = node.type is None or re.search("BaseException|GeneratorExit", ast.unparse(node.type))
            yield node if catches_all else node.type


@pytest.mark.long
def test_cleanup_code_is_never_the_first_to_use_a_lazy_import():
    """When clean-up code names a lazy import, the function should have used it before, because it may be too late."""
    offenders = []
    for module, tree in library().items():
        statements = [node for node in tree.body if getattr(node, "is_lazy", False)]
        lazy = {(alias.asname or alias.name).partition(".")[0] for node in statements for alias in node.names}
        for function in ast.walk(tree) if lazy else ():
            if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            cleanup = {node for part in cleanup_code(function) for node in ast.walk(part)}
            uses = [node for part in function.body for node in ast.walk(part) if getattr(node, "id", None) in lazy]
            first_uses = {node.id: node for node in sorted(uses, key=lambda node: -node.lineno)}
            offenders += [f"{module}.{function.name}: {name}" for name, node in first_uses.items() if node in cleanup]
    assert offenders == ["informer._client.http.single_request._read: api_errors"]  # its caller has used it


# Prints the library's imports from the first `atexit` function on. Later, an import fails, which stderr shows.
REPORT_LATE_IMPORTS = """
import atexit, builtins

def report(name, globals=None, *rest, original=builtins.__import__, **options):
    if (globals or {}).get("__name__", "").startswith(("informer", "eviction")):
        print("imported", name)
    return original(name, globals, *rest, **options)

atexit.register(setattr, builtins, "__import__", report)
"""
LEFT_RUNNING = """
import sys
from informer import blocking
from informer.resources import PODS

class Owner:
    def __init__(self):
        self.factory = blocking.InformerFactory(blocking.connect(sys.argv[1]))
        self.factory.start()
        self.factory.informer(PODS)
        self.factory.wait_for_sync(timeout=200)

    def __del__(self):
        self.factory.stop()

owner = Owner()
"""
ABANDONED_REQUEST = """
import asyncio, sys
from informer import ApiListerWatcher, ListOptions
from informer.resources import PODS

class Silent:
    async def call_api(self, *arguments, **options):
        sent.set()
        await asyncio.Event().wait()

loop, sent = asyncio.new_event_loop(), asyncio.Event()
task = loop.create_task(ApiListerWatcher(Silent(), PODS).list(ListOptions()))
loop.run_until_complete(asyncio.wait_for(sent.wait(), 200))
"""


@pytest.mark.long
@pytest.mark.parametrize("program", [LEFT_RUNNING, ABANDONED_REQUEST], ids=["running informer", "abandoned request"])
def test_nothing_is_imported_during_shutdown(program, tmp_path):
    """When a program exits without stopping its informer or its request, the clean-up should import nothing."""
    with FakeApiServer() as server:
        server.add_resource(PODS)
        done = run(program + REPORT_LATE_IMPORTS, server.kubeconfig(tmp_path / "kubeconfig"))
    assert done.stdout == ""
    assert not re.search("ImportError|ModuleNotFoundError|lazy import", done.stderr), done.stderr


@pytest.mark.long
def test_pytest_plugin_loads_no_client():
    """When pytest reads every name of the plugin to find its fixtures, it should not load kubernetes-asyncio."""
    program = """
import inspect, sys
from informer.testing import pytest_plugin
for _, value in inspect.getmembers(pytest_plugin, lambda value: hasattr(value, "__wrapped__")):
    inspect.signature(value)
print("kubernetes_asyncio" in sys.modules)
"""
    assert run(program).stdout == "False\n"
