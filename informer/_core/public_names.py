"""Makes tracebacks name an exception by the package from which users import it."""

from collections.abc import Mapping
from types import LazyImportType
from typing import Any


def publish_exceptions(package: Mapping[str, Any]) -> None:
    """Set `__module__` of each exception that a package exports. `package` is its `globals()`.

    Other classes keep their module, because `inspect` and `typing` need it to find their source and annotations.
    """
    for exported in map(package.get, package["__all__"]):
        value = exported.resolve() if isinstance(exported, LazyImportType) else exported  # with `-X lazy_imports=all`
        if isinstance(value, type) and issubclass(value, BaseException):
            value.__module__ = package["__name__"]
