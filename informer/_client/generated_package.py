"""Imports kubernetes-asyncio without its 900 generated API and model modules, each of which is then loaded on first use.

The library takes that package's names only from here. If the program has imported the package first, nothing changes.

1. `_import_package` puts a finder for each of the package's own directories into `sys.path_importer_cache`, runs an ordinary
   import, and removes the finders again. Python's import system thus does all locking, and no other package is affected.
2. Those finders use `_Loader`. It runs the three `__init__.py` files of `client` without their imports of generated classes.
   In other modules, it makes the imports in `_RARELY_USED` lazy.
3. `_DeferringPackage` imports such a class when it is asked for it.

A `lazy import` would not do for the classes. It leaves a proxy in the module's `__dict__`, from which `mock.patch` takes its spec.
"""

import re
import sys
from importlib import import_module
from importlib.machinery import (
    BYTECODE_SUFFIXES,
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    ModuleSpec,
    SourceFileLoader,
    SourcelessFileLoader,
)
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any

__all__ = ["client", "config"]

_PACKAGE = "kubernetes_asyncio"
_DEFERRING = (f"{_PACKAGE}.client", f"{_PACKAGE}.client.api", f"{_PACKAGE}.client.models")
# If a release writes these lines differently, they run as they are.
_GENERATED_IMPORT = re.compile(rf"^from ({_PACKAGE}\.client\.(?:api|models)\.\w+) import (\w+)$", re.MULTILINE)
# The package imports these at once, and they take longer than the rest of it. Sending a request needs none of them.
_RARELY_USED = frozenset({"dateutil.parser", "multiprocessing.pool", "pydoc", "urllib3", "urllib3.exceptions", "yaml"})


class _DeferringPackage(ModuleType):
    """A package that imports its generated classes and modules on first use."""

    __slots__ = ("_homes",)

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._homes: dict[str, str] = {}  # for each deferred name, the module that it is or that defines it

    def _run(self, source: str, filename: str) -> None:
        """Run the package's `__init__.py`, but only note its imports of generated classes."""
        for home, name in _GENERATED_IMPORT.findall(source):
            self._homes[name] = home
            parent, _, child = home.rpartition(".")
            if parent == self.__name__:
                self._homes[child] = home
        code = compile(_GENERATED_IMPORT.sub("", source), filename, "exec", dont_inherit=True)
        exec(code, super().__dict__)  # noqa: S102 - the package's own file

    def __getattr__(self, name: str) -> Any:
        if name not in self._homes:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}", name=name, obj=self)
        module = import_module(self._homes[name])
        if module.__name__ == f"{self.__name__}.{name}":
            return module
        value = getattr(module, name)
        # A value from another module is a mock, which must not outlive its patch.
        if getattr(value, "__module__", None) == module.__name__:
            setattr(self, name, value)
        return value

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the package by its name. cloudpickle does that for a module, but not for a subclass of its type."""
        return import_module, (self.__name__,)

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        """Load everything, because `dir`, `vars`, `mock.patch` and a star import expect to find it here."""
        for name in self._homes:
            getattr(self, name)
        return super().__dict__


class _Loader(SourceFileLoader):
    """Loads the modules that an import of the package runs."""

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return _DeferringPackage(spec.name) if spec.name in _DEFERRING else None

    def exec_module(self, module: ModuleType) -> None:
        if isinstance(module, _DeferringPackage):
            module._run(self.get_source(self.name) or "", self.path)
        else:
            vars(module)["__lazy_modules__"] = _RARELY_USED
            super().exec_module(module)


def _import_package() -> None:
    """Import the package with `_Loader`, unless it has been imported or needs another loader."""
    if _PACKAGE in sys.modules:
        return
    spec = find_spec(_PACKAGE)
    # A bundler or an import hook has its own way to load the package.
    if spec is None or type(spec.loader) is not SourceFileLoader or not spec.submodule_search_locations:
        return
    root = spec.submodule_search_locations[0]
    directories = [root, *(str(entry) for entry in Path(root).iterdir() if entry.is_dir())]
    loaders = (
        (ExtensionFileLoader, EXTENSION_SUFFIXES),
        (_Loader, SOURCE_SUFFIXES),
        (SourcelessFileLoader, BYTECODE_SUFFIXES),
    )
    try:
        sys.path_importer_cache.update({directory: FileFinder(directory, *loaders) for directory in directories})
        for name in _DEFERRING:
            import_module(name)
    except BaseException:
        # Python drops a package that has failed, but keeps its submodules, which the next attempt would not attach to it.
        for name in [*sys.modules]:
            if name.startswith(f"{_PACKAGE}.") and _PACKAGE not in sys.modules:
                sys.modules.pop(name, None)
        raise
    finally:
        for directory in directories:
            sys.path_importer_cache.pop(directory, None)


_import_package()

from kubernetes_asyncio import client, config  # noqa: E402
