"""`Replaced`: the fields that a patch discards as a whole, and the lists that some states of an object have in them.

The states are walked together with the patch. Looking each field up by its path would cost the depth of a map for every entry.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from attrs import Factory, frozen

from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import is_partial

type Field = tuple[Path, Sequence[Any]]
"""The path of a field, and its values: first in the patch, and then in each state. None stands for a missing field."""

_WITHOUT_CALLERS_LISTS = {("metadata", "labels"), ("metadata", "annotations"), ("metadata", "managedFields")}
"""The first two hold only strings. The server changes the third in every write, and an informer may strip it."""


@frozen(repr=False)  # Error trackers record the repr, and the values may be those of a Secret.
class Replaced:
    """What a patch discards without a guard of the caller's.

    Attributes:
        values: The new value at each path. None stands for a removed field.
        is_merged: A map in `values` is merged into the stored map, and so discards only the fields that it names.
        indexes: For each list in which a JSON Patch discards an item by its index, that index. None if the patch
            writes several items, because one operation may shift the index of another.
    """

    values: Mapping[Path, Any]
    is_merged: bool = False
    indexes: Mapping[Path, int | None] = Factory(dict)

    def shown_in(self, state: KubeObject) -> Replaced:
        """Return the part that a state shows. A metadata-only informer shows no other fields."""
        if not is_partial(state):
            return self
        values = {path: value for path, value in self.values.items() if path[:1] == ("metadata",)}
        indexes = {path: index for path, index in self.indexes.items() if path[:1] == ("metadata",)}
        return Replaced(values, self.is_merged, indexes)

    def fields_in(self, *contents: Any) -> Iterator[Field]:
        """Yield each discarded field that may hold a list, given the content of some states."""
        for path, new in self.values.items():
            values = [new, *(value_at(content, path) for content in contents)]
            yield from _walk(path, values, self._merged_names)

    def lists_in(self, *contents: Any) -> Iterator[Field]:
        """Yield the outermost lists in the discarded fields."""
        for path, values in self.fields_in(*contents):
            yield from _walk(path, values, _names_unless_list)

    def _merged_names(self, values: Sequence[Any]) -> Collection[str] | None:
        return values[0] if self.is_merged and isinstance(values[0], dict) else None


def _names_unless_list(values: Sequence[Any]) -> Collection[str] | None:
    if any(isinstance(value, list) for value in values):
        return None
    return {name: None for value in values if isinstance(value, dict) for name in value}


def _walk(
    root: Path, values: Sequence[Any], names_in: Callable[[Sequence[Any]], Collection[str] | None]
) -> Iterator[Field]:
    """Descend into the fields that `names_in` selects, and yield those for which it returns None."""
    pending: list[tuple[Path, Path, Sequence[Any]]] = [(root, (), values)]  # siblings share the path of their parent
    while pending:
        parent, last, values = pending.pop()
        path = parent + last
        if is_scalar(values[0]) or path[:2] in _WITHOUT_CALLERS_LISTS:
            continue
        names = names_in(values)
        if names is None:
            yield path, values
            continue
        for name in names:
            children = [one.get(name) if isinstance(one, dict) else None for one in values]
            pending.append((path, (name,), children))


def value_at(value: Any, path: Path) -> Any:
    """Return the value at a path, or None. The path of a JSON Patch may lead through a list."""
    for step in path:
        if isinstance(value, list):
            value = value[int(step)] if str(step).isdecimal() and int(step) < len(value) else None
        else:
            value = value.get(step) if isinstance(value, dict) else None
    return value


def is_scalar(value: Any) -> bool:
    """Return whether a value is a string, a number or a boolean."""
    return isinstance(value, str | int | float)
