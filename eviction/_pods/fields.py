"""Read the fields of a pod or a PodDisruptionBudget, whether it is a dict, a model or an informer's object."""

import re
from collections.abc import Mapping
from enum import Enum
from functools import cache
from types import SimpleNamespace
from typing import Any, Final

_CAMEL: Final = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")


def read(holder: Any, *path: str) -> Any:
    """Return the value at a path of camelCase field names, or None if a field on the path is missing or `UNSET`.

    `holder` may be a dict, an informer's object, or a client's model, whose attributes are in snake_case.
    """
    for name in path:
        holder = _step(holder, name)
        if holder is None or _is_msgspec_unset(holder):
            return None
    return holder


def as_string(value: Any) -> str:
    """Return the string that a value or an enum member has in JSON, or an empty string if it has another type."""
    if isinstance(value, str):  # A member of a `StrEnum` is kept, because callers can compare it with `is`.
        return value
    return value.value if isinstance(value, Enum) and isinstance(value.value, str) else ""


def none_if_missing(value: Any) -> Any:
    """Return None in place of a sentinel such as pydantic's truthy `MISSING`, and any other value as it is.

    `read` must not do this for every field, because an attribute that lacks its alias is `MISSING` too. If that were
    `owner_references`, then `force=True` would select a DaemonSet's pod.
    """
    return None if type(value).__name__ in {"Sentinel", "sentinel"} else value  # typing_extensions has used both names


def declares(holder: Any, name: str) -> bool:
    """Return whether a model has an attribute for a field, whatever its value is."""
    return hasattr(holder, name) or hasattr(holder, _snake_case(name))


def holds(holder: Any, name: str) -> bool:
    """Return whether a dict, or an object such as a `SimpleNamespace`, has an entry for a field, even if it is None."""
    entries = holder if isinstance(holder, Mapping) else attribute(holder, "__dict__") or ()
    return name in entries


def has_fixed_fields(holder: Any) -> bool:
    """Return whether an object's class decides which fields it has. A dict and its like omit the unset fields instead."""
    if holder is None or isinstance(holder, SimpleNamespace):
        return False
    if isinstance(holder, tuple):  # A `NamedTuple` has `__getitem__` too.
        return True
    if hasattr(type(holder), "__getitem__"):
        return False
    # pydantic defines `__getattr__` for every model, but keeps undeclared fields only with `extra="allow"`.
    if hasattr(type(holder), "model_extra"):
        return holder.model_extra is None
    return not hasattr(type(holder), "__getattr__")


def lacks(holder: Any, name: str) -> bool:
    """Return whether an object's class omits a field, so that the field looks absent whatever the JSON had."""
    return has_fixed_fields(holder) and not declares(holder, name)


def is_unset(holder: Any, name: str) -> bool:
    """Return whether a model has `msgspec.UNSET` in a field."""
    return _is_msgspec_unset(_step(holder, name))


def hides(holder: Any, name: str) -> bool:
    """Return whether a Struct has `UNSET` in a field for every object, because msgspec looks for the wrong key.

    msgspec reads `empty_dir` from exactly that key, unless the Struct renames it, for example with `rename="camel"`.
    """
    return _is_struct(holder) and is_unset(holder, name) and name not in holder.__struct_encode_fields__


def may_hide(holder: Any, name: str) -> bool:
    """Return whether a field is `UNSET` although the object's JSON may have had it."""
    if _is_struct(holder):
        return hides(holder, name)
    # `model=` finds the key of a snake_case attribute and msgspec does not, and either may have read this instance.
    return is_unset(holder, name) and not hasattr(holder, name)


def _is_struct(holder: Any) -> bool:
    return hasattr(type(holder), "__struct_encode_fields__")


def _is_msgspec_unset(value: Any) -> bool:
    return type(value).__name__ == "UnsetType"  # by name, so another library's `UnsetType` counts as absent too


def unwrap(holder: Any) -> Any:
    """Return the dict inside an object of pykube-ng, which has no `spec` or `status`, and any other object as it is."""
    content = attribute(holder, "obj")
    is_hidden = isinstance(content, dict) and read(holder, "spec") is None and read(holder, "status") is None
    return content if is_hidden else holder


def identity(holder: Any) -> tuple[str, str, str]:
    """Return an object's namespace, name and uid, with an empty string for each that is missing.

    Each value is read from `metadata`, or else from an attribute of the object itself.
    """
    return tuple(
        as_string(read(holder, "metadata", name)) or as_string(read(holder, name))
        for name in ("namespace", "name", "uid")
    )  # type: ignore[return-value]  # always three strings


@cache  # The names are constants of this package, and each pod needs dozens of them.
def _snake_case(name: str) -> str:
    return _CAMEL.sub("_", name).lower()


def _step(holder: Any, name: str) -> Any:
    snake = _snake_case(name)
    # An informer's object is a Mapping too, but its attributes are tried first because they are already decoded.
    if type(holder) is dict or (isinstance(holder, Mapping) and attribute(holder, "metadata") is None):
        return holder.get(name, holder.get(snake))
    for spelling in (name, snake):
        if (value := attribute(holder, spelling)) is not None and not callable(value):
            return value
    if hasattr(type(holder), "__getitem__"):
        try:
            return holder[name]
        except KeyError, TypeError:
            return None
    return None


def attribute(holder: Any, name: str) -> Any:
    """Return the attribute with exactly this name, or None if there is none."""
    try:
        return getattr(holder, name, None)
    except KeyError:  # from a `__getattr__` that looks up a dict's keys
        return None
