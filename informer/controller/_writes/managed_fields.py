"""Read `metadata.managedFields`, in which the API server records which field manager owns which fields.

The `fieldsV1` of an entry is a tree that mirrors the object. We call each key in that tree a *step*:

- `f:name` is the field `name` of a map or struct.
- `k:{"name":"web"}` is the list item that has these merge keys.
- `v:"text"` is the item with this value in a list of type `set`.
- `.` marks the parent itself as owned, in addition to its children.
"""

import hashlib
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Any

from informer._codec.raw_json import decode_json
from informer._core.errors import ContentNotKeptError
from informer._core.invalid.problems import path_text
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.redaction.quoting import MASK, may_quote_key

type Path = tuple[str | int, ...]
"""The field names and list indexes that lead to a value in an object."""
type FieldPath = tuple[str, ...]
"""The steps that lead to a field in `fieldsV1`."""
type Entry = dict[str, Any]
"""One item of `metadata.managedFields`."""

BEFORE_FIRST_APPLY = "before-first-apply"
"""The manager to which the server attributes all existing fields when an object without `managedFields` is applied."""
_MAX_NAME_BYTES = 128


def manager_name(*parts: str) -> str:
    """Join parts into the name of a field manager. A name above the server's limit is truncated and ends in a hash."""
    name = "/".join(parts).encode()
    if len(name) > _MAX_NAME_BYTES:
        suffix = b"-" + hashlib.sha256(name).hexdigest()[:16].encode()
        name = name[: _MAX_NAME_BYTES - len(suffix)] + suffix
    return name.decode(errors="ignore")


def is_partial(obj: KubeObject | QuarantinedObject) -> bool:
    """Return whether we have only an object's metadata, so that a missing field may still exist on the server.

    That is the case if its informer has `metadata_only=True`, or if it is quarantined and its content was not kept.
    """
    if isinstance(obj, KubeObject):
        return b"PartialObjectMetadata" in obj.raw and obj.get("kind") == "PartialObjectMetadata"
    try:
        return obj.to_dict().get("kind") == "PartialObjectMetadata"
    except ContentNotKeptError:
        return True


# ---------------------------------------------------------------------- entries


def entries(obj: KubeObject | Mapping[str, Any]) -> list[Entry]:
    """Return the entries of `managedFields`. The list is also empty if the informer strips them."""
    return obj["metadata"].get("managedFields") or []


def applied_fields(obj: KubeObject | Mapping[str, Any]) -> dict[str, Any]:
    """Return the `fieldsV1` that each field manager owns through a server-side apply to the main resource."""
    return {
        entry.get("manager", ""): entry.get("fieldsV1") or {}
        for entry in entries(obj)
        if entry.get("operation") == "Apply" and not entry.get("subresource")
    }


def fields_of(entry: Entry) -> set[FieldPath]:
    """Return the paths of all fields that an entry owns."""
    return set(_paths(entry.get("fieldsV1") or {}, ()))


def applied_paths(obj: KubeObject, *managers: str) -> set[FieldPath]:
    """Return the paths of the fields that any of the field managers has applied to the main resource."""
    applied = applied_fields(obj)  # once, because a shared object can have hundreds of managers
    return {path for manager in managers for path in _paths(applied.get(manager, {}), ())}


def _paths(fields: Mapping[str, Any], parent: FieldPath) -> Iterator[FieldPath]:
    for step, children in fields.items():
        if step == ".":
            yield parent
        elif children:
            yield from _paths(children, (*parent, step))
        else:
            yield (*parent, step)


def field_text(path: FieldPath) -> str:
    """Return the names in a path, for a message. It omits the keys of list items, which are values of the object."""
    return names_text(step.removeprefix("f:") for step in path if step.startswith("f:"))


def names_text(names: Iterable[str | int]) -> str:
    """Format a path for a message, without the keys of maps that may be secret."""
    return path_text(name if may_quote_key(str(name)) else MASK for name in names)


def with_fields(entry: Entry, paths: Collection[FieldPath]) -> Entry:
    """Return a copy of an entry that owns exactly these paths. This is the inverse of `fields_of`."""
    tree: dict[str, Any] = {}
    for path in sorted(paths, key=len, reverse=True):  # children first, so that we can tell which parents need a "."
        node = tree
        for step in path:
            node = node.setdefault(step, {})
        if node:
            node["."] = {}
    return entry | {"fieldsV1": tree}


def owner_uids(obj: KubeObject, managers: Collection[str]) -> set[str]:
    """Return the uids in those owner references that the given field managers own."""
    uids = set()
    for entry in entries(obj):
        if entry.get("manager") in managers:
            steps = (entry.get("fieldsV1") or {}).get("f:metadata", {}).get("f:ownerReferences", ())
            uids |= {_decode_step(step).get("uid") for step in steps if step.startswith("k:")}
    return uids


def managers_of(obj: KubeObject, path: Path) -> list[str]:
    """Return the sorted names of the field managers that own the field at a path, or any part of it."""
    tree = obj.to_dict()
    lookup = StepLookup()
    owning = (entry for entry in entries(tree) if _covers(entry.get("fieldsV1") or {}, tree, path, lookup))
    return sorted({entry.get("manager", "") for entry in owning})


def outlives_apply(obj: KubeObject, path: Path, manager: str) -> bool:
    """Return whether a field would stay if a field manager omitted it from its apply, because another entry owns it."""
    tree = obj.to_dict()
    lookup = StepLookup()
    others = (entry for entry in entries(tree) if (entry.get("manager"), entry.get("operation")) != (manager, "Apply"))
    return any(_covers(entry.get("fieldsV1") or {}, tree, path, lookup) for entry in others)


def _covers(fields: Mapping[str, Any], value: Any, path: Path, lookup: StepLookup) -> bool:
    """Return whether a `fieldsV1` subtree owns the field at a path below `value`, a part of it, or an atomic parent."""
    if not path or not fields:
        return True
    for step, children in fields.items():
        child = lookup.child(value, step)
        leads_there = child is value[path[0]] if isinstance(path[0], int) else step == f"f:{path[0]}"
        if leads_there:
            return _covers(children, child, path[1:], lookup)
    return False


# ---------------------------------------------------------------------- from steps to values


class StepLookup:
    """Follows steps through JSON values. It indexes each list once, so that many lookups in a long list stay cheap."""

    def __init__(self) -> None:
        self._indexes: dict[int, ListIndex] = {}  # by id() of the list, which the index keeps alive

    def child(self, value: Any, step: str) -> Any:
        """Return the part of a value that one step selects, or None if there is no such part."""
        if step.startswith("f:") and isinstance(value, dict):
            return value.get(step[2:])
        if not isinstance(value, list):
            return None
        if id(value) not in self._indexes:
            self._indexes[id(value)] = ListIndex(value)
        return self._indexes[id(value)].first(step)

    def has_field(self, value: Any, path: FieldPath) -> bool:
        """Return whether an object has a non-null value at a path."""
        for step in path:
            value = self.child(value, step)
        return value is not None


type _Positions = dict[Hashable, list[int]]

_MAX_KEY_SETS = 8
"""How many sets of merge keys count in one list. A real list has few, but whoever can write an object can forge steps."""


class ListIndex:
    """Finds the items of one list that `k:` and `v:` steps select, without scanning the list for each step."""

    def __init__(self, items: list[Any]) -> None:
        self._items = items
        self._by_value: _Positions | None = None
        # For each set of merge key names: the items grouped by which of those keys they have, then by their values.
        self._by_keys: dict[frozenset[str], dict[tuple[str, ...], _Positions]] = {}
        self._found: dict[str, list[list[int]]] = {}

    def first(self, step: str) -> Any:
        """Return the first item that a step selects, or None."""
        groups = self._groups(step)
        return self._items[min(positions[0] for positions in groups)] if groups else None

    def items_in(self, steps: Iterable[str]) -> list[tuple[str, Any]]:
        """Return each item that one of the steps selects, paired with that step, in the order of the list.

        If steps differ only in the values of keys that an item lacks, that item is paired with the last of them.
        """
        groups = {id(positions): (positions, step) for step in steps for positions in self._groups(step)}
        found = [(position, step) for positions, step in groups.values() for position in positions]
        found.sort(key=lambda pair: pair[0])
        return [(step, self._items[position]) for position, step in found]

    def _groups(self, step: str) -> list[list[int]]:
        """Return the positions that a step selects. They stay in the index's own lists, which many steps may share."""
        if step not in self._found:
            if step.startswith("k:"):
                groups = self._with_keys(_decode_step(step))
            elif step.startswith("v:"):
                groups = [self._with_value(_decode_step(step))]
            else:
                return []
            self._found[step] = [positions for positions in groups if positions]
        return self._found[step]

    def _with_value(self, value: Any) -> list[int]:
        if self._by_value is None:
            self._by_value = {}
            for position, item in enumerate(self._items):
                self._by_value.setdefault(_hashable(item), []).append(position)
        return self._by_value.get(_hashable(value), [])

    def _with_keys(self, keys: Mapping[str, Any]) -> list[list[int]]:
        """Return the positions of the items that match on every merge key that they have.

        An item may lack a merge key, because a body can omit a key that has a default, such as the protocol of a port.
        """
        names = frozenset(keys)
        if names not in self._by_keys and len(self._by_keys) < _MAX_KEY_SETS:
            self._by_keys[names] = self._group_by(names)
        return [
            positions.get(tuple(_hashable(keys[name]) for name in present), [])
            for present, positions in self._by_keys.get(names, {}).items()
        ]

    def _group_by(self, names: frozenset[str]) -> dict[tuple[str, ...], _Positions]:
        groups: dict[tuple[str, ...], _Positions] = {}
        for position, item in enumerate(self._items):
            if not isinstance(item, dict):
                continue
            present = tuple(sorted(names.intersection(item)))
            if present in groups or len(groups) < _MAX_KEY_SETS:
                values = tuple(_hashable(item[name]) for name in present)
                groups.setdefault(present, {}).setdefault(values, []).append(position)
        return groups


def _decode_step(step: str) -> Any:
    """Return the JSON value that follows `k:` or `v:`."""
    return decode_json(step[2:].encode())


def _hashable(value: Any) -> Hashable:
    """Return a hashable stand-in for a JSON value. Two stand-ins are equal exactly if the values are equal."""
    if isinstance(value, dict):
        return frozenset((name, _hashable(child)) for name, child in value.items())
    if isinstance(value, list):
        return tuple(map(_hashable, value))
    scalar: Hashable = value
    return scalar
