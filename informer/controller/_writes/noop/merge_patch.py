"""Predict the effect of a JSON merge patch (RFC 7386) on a stored value."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from informer._codec.json_equality import same_json
from informer._core.invalid.problems import Path


def is_noop(stored: Any, patch: Any) -> bool:
    """Return whether a merge patch would leave the stored value unchanged."""
    if not isinstance(patch, dict):
        return same_json(patch, stored)
    if not isinstance(stored, dict):
        return False
    for name, value in patch.items():
        if value is None:  # null removes the field
            if name in stored:
                return False
        elif name not in stored or not is_noop(stored[name], value):
            return False
    return True


def is_copy(stored: Any, patch: Any) -> bool:
    """Return whether a patch only repeats a stored value, perhaps after a round trip through a client's class.

    Such a class drops nulls and unknown fields, also in list items, and writes UTC as `+00:00`.
    """
    if isinstance(patch, dict) and isinstance(stored, dict | None):
        return all(is_copy((stored or {}).get(name), value) for name, value in patch.items())
    if isinstance(patch, list) and isinstance(stored, list | None):
        return len(patch) == len(stored or ()) and all(map(is_copy, stored or (), patch, strict=True))
    if isinstance(patch, str) and isinstance(stored, str):
        return stored in (patch, patch.replace("+00:00", "Z"))
    return same_json(patch, stored)


def targeted_values(stored: Any, patch: Any) -> Any:
    """Return the stored value reduced to the fields that a patch mentions."""
    if isinstance(patch, dict) and isinstance(stored, dict):
        return {name: targeted_values(stored[name], value) for name, value in patch.items() if name in stored}
    return stored


def replacing(stored: Any, wanted: Any) -> Any:
    """Return the merge patch that turns `stored` into exactly `wanted`, by setting the surplus keys to null."""
    if isinstance(stored, Mapping) and isinstance(wanted, Mapping):
        return dict.fromkeys(stored) | {name: replacing(stored.get(name), value) for name, value in wanted.items()}
    return wanted


def difference(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, Any]:
    """Return the smallest merge patch that turns one object into another. Outside lists, a new null means absent."""
    patch: dict[str, Any] = {name: None for name in before if name not in after}
    for name, new in after.items():
        old = before.get(name)
        if not isinstance(new, dict):
            if not same_json(old, new):
                patch[name] = new
        elif not isinstance(old, dict):
            patch[name] = difference({}, new)
        elif inner := difference(old, new):
            patch[name] = inner
    return patch


def with_removals(
    patch: Mapping[str, Any],
    before: Mapping[str, Any],
    after: Mapping[str, Any],
    counts: Callable[[Path], bool],
    path: Path = (),
) -> dict[str, Any]:
    """Return a patch that also removes each field that only the first of two states has, if its path `counts`."""
    result = dict(patch)
    for name, value in before.items():
        if name not in after and counts((*path, name)):
            result[name] = None
        elif isinstance(value, dict) and isinstance(after.get(name), dict):
            inner = with_removals(patch.get(name) or {}, value, after[name], counts, (*path, name))
            if inner:
                result[name] = inner
    return result


def leaves(patch: Mapping[str, Any], path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and value of each field that a patch sets or removes. A list is one field, as is an empty map."""
    open_maps = [(path, iter(patch.items()))]  # nested generators would pass each field through every level
    while open_maps:
        parent, fields = open_maps[-1]
        for name, value in fields:
            if isinstance(value, dict) and value:
                open_maps.append(((*parent, name), iter(value.items())))
                break
            yield (*parent, name), value
        else:
            open_maps.pop()


def value_at(value: Any, path: Path) -> Any:
    """Return the value at a path through nested maps, or None if there is none."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def with_value(fields: Any, path: Path, value: Any) -> dict[str, Any]:
    """Return a copy of nested maps that has a value at a path. None removes the field."""
    return with_values(fields, {path: value})


def with_values(fields: Any, values: Mapping[Path, Any]) -> dict[str, Any]:
    """Return a copy of nested maps that has a value at each path, copying each map only once. None removes a field."""
    copied_ids: set[int] = set()

    def own_copy(original: Any) -> Any:
        if id(original) in copied_ids:
            return original
        copy = dict(original) if isinstance(original, dict) else {}
        copied_ids.add(id(copy))
        return copy

    result: dict[str, Any] = own_copy(fields)
    for (*parents, name), value in values.items():
        holder: dict[Any, Any] = result
        for parent in parents:
            if value is None and parent not in holder:
                break
            holder[parent] = own_copy(holder.get(parent))
            holder = holder[parent]
        else:
            if value is None:
                holder.pop(name, None)
            else:
                holder[name] = value
    return result
