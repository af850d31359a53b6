"""Remove from a release's tests everything that depends on the library's internals.

Internals may change between releases, so a test that uses one says nothing about users' programs.

1. `Library` reads from the release's API reference which names it offered.
2. `Suite` finds the top-level names of a test module that depend on anything else: directly, through
   another name, through a helper module, or through a fixture.
3. `Suite.prune` blanks the statements that define those names. The remaining lines keep their numbers.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from importlib.util import resolve_name
from itertools import accumulate
from pathlib import Path

PACKAGES = ("informer", "eviction")


def parse(root: Path, *packages: str) -> dict[str, tuple[Path, ast.Module]]:
    """Return the file and the syntax tree of each module, by the module's name."""
    files = [file for package in packages for file in sorted((root / package).rglob("*.py"))]
    names = [".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__") for file in files]
    return {name: (file, ast.parse(file.read_text())) for name, file in zip(names, files, strict=True)}


def defined_by(statement: ast.stmt) -> set[str]:
    """Return the names that a top-level statement defines or fills, other than by importing them."""
    if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        return {statement.name}
    stored = [node for node in ast.walk(statement) if isinstance(getattr(node, "ctx", None), ast.Store)]
    return {node.id for target in stored for node in ast.walk(target) if isinstance(node, ast.Name)}


def is_test(statement: ast.stmt) -> bool:
    return getattr(statement, "name", "").startswith("test_")


def bound_by(alias: ast.alias) -> str:
    """Return the name under which an import is known."""
    return alias.asname or alias.name.partition(".")[0]


class Library:
    """The names that a release offered: those of its API reference, in each module that exported or defined them."""

    def __init__(self, root: Path, scaffolding: Iterable[str]) -> None:
        reference = "".join(file.read_text() for file in (root / "docs/reference").glob("*.md"))
        first_cells = " ".join(re.findall(r"^\| ([^|]+)\|", reference, re.MULTILINE))
        offered = {*re.findall(r"`(?:\w+\.)*(\w+)`", first_cells), "__version__"}
        self._public = {*PACKAGES, *re.findall(r"`((?:informer|eviction)\.[a-z_.]+)`", reference), *scaffolding}
        self.private_members = set()
        for module, (_, tree) in parse(root, *PACKAGES).items():
            for statement in tree.body:
                names = defined_by(statement)
                if names == {"__all__"}:
                    names = set(ast.literal_eval(statement.value))
                self._public |= {f"{module}.{name}" for name in names & offered}
            attributes = {node.attr for node in ast.walk(tree) if isinstance(node, ast.Attribute)}
            self.private_members |= {name for name in attributes if name.startswith("_") and not name.endswith("__")}

    def is_private(self, path: str) -> bool:
        """Return whether a dotted path leads into the library, and was not offered."""
        return path.partition(".")[0] in PACKAGES and path not in self._public


class Suite:
    """The test modules and their helpers in the checkout of a release."""

    def __init__(self, root: Path, scaffolding: Iterable[str] = ()) -> None:
        """`scaffolding` has the dotted paths of internals that are to count as public."""
        self._library = Library(root, scaffolding)
        self._modules = parse(root, "tests")
        self.private_names: dict[str, set[str]] = {module: set() for module in self._modules}
        while sum(map(self._find_more, self._modules)):
            pass

    def prune(self) -> tuple[int, int]:
        """Rewrite the files. Return how many test functions are kept, and how many there were."""
        kept = total = 0
        for module, (file, tree) in self._modules.items():
            lines = file.read_text().split("\n")
            for statement in tree.body:
                is_private = self._uses_internals(statement, module)
                if is_private:
                    first = min(node.lineno for node in [statement, *getattr(statement, "decorator_list", [])])
                    lines[first - 1 : statement.end_lineno] = [""] * (statement.end_lineno - first + 1)
                    lines[first - 1] = self._public_part(statement, module)
                if is_test(statement):
                    total += 1
                    kept += not is_private
            file.write_text("\n".join(lines))
        return kept, total

    def _find_more(self, module: str) -> int:
        """Add the names that depend on the private names found so far. Return how many are new."""
        private = self.private_names[module]
        before = len(private)
        for statement in self._modules[module][1].body:
            if is_test(statement):  # nothing depends on a test, and tests are most of the code
                continue
            if isinstance(statement, ast.Import | ast.ImportFrom):
                private |= self._private_imports(statement, module)
            elif not private.issuperset(names := defined_by(statement)) and self._uses_internals(statement, module):
                private |= names
        return len(private) - before

    def _is_private_fixture(self, name: str, module: str) -> bool:
        folders = accumulate(module.split(".")[:-1], "{}.{}".format)
        places = [module, *(f"{folder}.conftest" for folder in folders)]
        return any(name in self.private_names.get(place, ()) for place in places)

    def _private_imports(self, statement: ast.Import | ast.ImportFrom, module: str) -> set[str]:
        prefix = ""
        if isinstance(statement, ast.ImportFrom):
            is_package = self._modules[module][0].name == "__init__.py"
            package = module if is_package else module.rpartition(".")[0]
            prefix = resolve_name("." * statement.level + (statement.module or ""), package) + "."
        return {bound_by(alias) for alias in statement.names if self._is_private(prefix + alias.name)}

    def _is_private(self, path: str) -> bool:
        if path in self._modules:  # a whole helper module, of which any name may be used
            return bool(self.private_names[path])
        helper, _, name = path.rpartition(".")
        return name in self.private_names.get(helper, ()) or self._library.is_private(path)

    def _uses_internals(self, statement: ast.stmt, module: str) -> bool:
        return any(self._is_private_use(node, module) for node in ast.walk(statement))

    def _is_private_use(self, node: ast.AST, module: str) -> bool:
        match node:
            case ast.Import() | ast.ImportFrom():
                return bool(self._private_imports(node, module))
            case ast.Name(id=name):
                return name in self.private_names[module]
            case ast.arg(arg=name):
                return self._is_private_fixture(name, module)
            case ast.Call(func=ast.Attribute(attr="usefixtures"), args=names):
                return any(self._is_private_fixture(ast.literal_eval(name), module) for name in names)
            case ast.Attribute(value=ast.Name(id="self")):
                return False
            case ast.Attribute(attr=name):
                return name in self._library.private_members
            case ast.Call(func=ast.Attribute(attr="setattr"), args=[ast.Constant(value=str(path)), *_]):
                return self._library.is_private(path)
        return False

    def _public_part(self, statement: ast.stmt, module: str) -> str:
        """Return what is left of a statement: the public names of an import, and nothing of anything else."""
        if not isinstance(statement, ast.ImportFrom):
            return ""
        names = [alias for alias in statement.names if bound_by(alias) not in self.private_names[module]]
        return ast.unparse(ast.ImportFrom(statement.module, names, statement.level)) if names else ""
