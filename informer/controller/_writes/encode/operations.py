"""Encode and validate the operations of a JSON Patch, and find the fields that they touch."""

from collections.abc import Mapping, Sequence
from typing import Any

from attrs import frozen

from informer._codec.json_patch import Operation, Steps, steps_of
from informer._core.invalid.problems import Path
from informer._core.resource import Resource
from informer.controller._writes.encode.body import encode_values, reject_read_classes
from informer.controller._writes.encode.instance_patch import InstanceBody
from informer.controller._writes.reconcile_writer import ReconcileWriter

# The members that each operation needs besides `op`. The server would take a missing or misspelled `value` for null.
_MEMBERS = {
    "add": ("path", "value"),
    "remove": ("path",),
    "replace": ("path", "value"),
    "move": ("path", "from"),
    "copy": ("path", "from"),
    "test": ("path", "value"),
}


@frozen
class Operations:
    """A valid JSON Patch.

    Attributes:
        items: The operations, with only JSON types in them.
        written: The paths at which the operations set or remove a value.
        mentioned: All paths in the operations, including those that are only read.
        guessed_keys: The paths in the object of the keys that the library has derived from attributes' names.
    """

    items: Sequence[Operation]
    written: Sequence[Steps]
    mentioned: Sequence[Steps]
    guessed_keys: Sequence[Path] = ()

    @property
    def without_tests(self) -> list[Operation]:
        """The operations that change something."""
        return [one for one in self.items if one["op"] != "test"]

    @property
    def has_tests(self) -> bool:
        """Whether there is a `test` operation."""
        return any(one["op"] == "test" for one in self.items)

    def may_write(self, field: Steps) -> bool:
        """Return whether an operation writes a field, a part of it, or something that contains it."""
        return any(overlap(path, field) for path in self.written)

    def may_depend_on(self, field: Steps) -> bool:
        """Return whether an operation reads or writes a field, a part of it, or something that contains it."""
        return any(overlap(path, field) for path in self.mentioned)


def encode_operations(reconcile: ReconcileWriter, resource: Resource, given: object) -> Operations:
    """Return a validated deep copy of the caller's operations.

    Raises:
        TypeError: They are not a list of dicts, a value has no JSON form, or an instance of a class that the resource is
            read into would replace a stored value.
        ValueError: An operation is unknown or incomplete, or a path is not a JSON pointer.
    """
    if not isinstance(given, Sequence) or isinstance(given, str | bytes):
        raise TypeError(
            f"json_patch() takes a list of operations, not a {type(given).__name__}."
            " For a merge patch, call context.patch_object()"
        )
    for number, operation in enumerate(given):
        _validate(f"operations[{number}]", operation)
    encoded = encode_values(reconcile, resource, {"operations": list(given)})
    items = encoded["operations"]
    guessed_keys: Sequence[Path] = ()
    if isinstance(encoded, InstanceBody):
        reject_read_classes(reconcile, resource, _replacing_values(given))
        guessed_keys = _paths_in_object(items, encoded.guessed_keys)

    written = [steps_of(one["path"]) for one in items if one["op"] != "test"]
    written += [steps_of(one["from"]) for one in items if one["op"] == "move"]
    read = [steps_of(one["path"]) for one in items if one["op"] == "test"]
    read += [steps_of(one["from"]) for one in items if one["op"] == "copy"]
    return Operations(items, written, mentioned=written + read, guessed_keys=guessed_keys)


def _paths_in_object(operations: Sequence[Operation], paths: Sequence[Path]) -> list[Steps]:
    """Translate paths such as `operations[0].value.podIp` to the places where the operations put those fields."""
    found = [
        (*steps_of(operations[int(number)]["path"]), *map(str, inside))
        for _, number, _, *inside in paths
        if operations[int(number)]["op"] != "test"
    ]
    for operation in operations:
        if operation["op"] in {"move", "copy"}:
            source = steps_of(operation["from"])
            target = steps_of(operation["path"])
            found += [target + path[len(source) :] for path in found if path[: len(source)] == source]
    return found


def _replacing_values(operations: Sequence[Operation]) -> list[Any]:
    """Return the values that may take the place of a stored one. That excludes items that only extend a list."""
    shortened = {one["path"].rpartition("/")[0] for one in operations if one["op"] == "remove"}

    def extends_list(operation: Operation) -> bool:
        parent, _, last = operation["path"].rpartition("/")
        return operation["op"] == "add" and (last == "-" or last.isdecimal()) and parent not in shortened

    return [one["value"] for one in operations if one["op"] in {"add", "replace"} and not extends_list(one)]


def _validate(name: str, operation: Any) -> None:
    if not isinstance(operation, Mapping):
        raise TypeError(f'{name} must be a dict such as {{"op": "add", …}}, not a {type(operation).__name__}')
    op = operation.get("op")
    if not isinstance(op, str) or op not in _MEMBERS:
        raise ValueError(f'{name} needs an "op" that is one of {", ".join(_MEMBERS)}')
    for member in _MEMBERS[op]:
        if member not in operation:
            raise ValueError(f'{name} lacks "{member}", which the operation "{op}" needs')
        if member != "value" and not _is_pointer(operation[member]):
            raise ValueError(
                f'"{member}" of {name} must be a JSON pointer such as "/spec/ports/0", not {operation[member]!r:.100}'
            )


def _is_pointer(value: object) -> bool:
    return isinstance(value, str) and value[:1] in {"", "/"}


def overlap(one: Steps, other: Steps) -> bool:
    """Return whether two paths are equal, or one lies within the other."""
    return one[: len(other)] == other[: len(one)]
