"""Reads `metadata.managedFields`, where the server notes which field manager has set which fields.

An entry's `fieldsV1` is a tree like the object's: `f:name` is a member of a map, `k:{"name":"web"}` the item of a list with these keys.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping
from typing import Any, TypeAlias

from informer.codec.raw_json import decode_json
from informer.controller.writes.merge_patch import encode
from informer.core.errors import ContentNotKeptError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject

Path: TypeAlias = tuple[str | int, ...]
FieldPath: TypeAlias = tuple[str, ...]
"""The steps of `fieldsV1` that lead to a field."""
Entry: TypeAlias = dict[str, Any]
Fingerprint: TypeAlias = tuple[int, ...]

_NAME_BYTES = 128


def manager_name(*parts: str) -> str:
    """Join the parts to the name of a field manager. One that the server would find too long ends in a hash."""
    name = "/".join(parts).encode()
    if len(name) > _NAME_BYTES:
        suffix = b"-" + hashlib.sha256(name).hexdigest()[:16].encode()
        name = name[: _NAME_BYTES - len(suffix)] + suffix
    return name.decode(errors="ignore")


def is_partial(obj: KubeObject | QuarantinedObject) -> bool:
    """True when what it lacks may exist: its informer has `metadata_only`, or it cannot be read and its content was not kept."""
    if isinstance(obj, KubeObject):
        return b"PartialObjectMetadata" in obj.raw and obj.get("kind") == "PartialObjectMetadata"
    try:
        return obj.to_dict().get("kind") == "PartialObjectMetadata"
    except ContentNotKeptError:
        return True


def entries(obj: KubeObject | Mapping[str, Any]) -> list[Entry]:
    """Return all entries; none if the informer leaves them out."""
    return obj["metadata"].get("managedFields") or []


def applied(obj: KubeObject | Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that each manager has applied and still holds."""
    return {
        entry.get("manager", ""): entry.get("fieldsV1") or {}
        for entry in entries(obj)
        if entry.get("operation") == "Apply" and not entry.get("subresource")
    }


def fields_of(entry: Entry) -> set[FieldPath]:
    """Return the fields of an entry."""
    return set(_paths(entry.get("fieldsV1") or {}, ()))


def _paths(fields: Mapping[str, Any], above: FieldPath) -> Iterator[FieldPath]:
    for step, inner in fields.items():
        if step == ".":  # the field itself, beside its children
            yield above
        else:
            yield from _paths(inner, (*above, step)) if inner else [(*above, step)]


def with_fields(entry: Entry, paths: Collection[FieldPath]) -> Entry:
    """Return an entry with these fields in the place of its own."""
    tree: dict[str, Any] = {}
    for path in sorted(paths, key=len, reverse=True):
        node = tree
        for step in path:
            node = node.setdefault(step, {})
        if node:
            node["."] = {}
    return entry | {"fieldsV1": tree}


def has_field(value: Any, path: FieldPath) -> bool:
    """True when an object has a value at a path."""
    for step in path:
        value = child(value, step)
    return value is not None


def owner_uids(obj: KubeObject, managers: Collection[str]) -> set[str]:
    """Return the uids in the owner references that these managers hold."""
    held = (entry.get("fieldsV1") or {} for entry in entries(obj) if entry.get("manager") in managers)
    steps = (step for fields in held for step in fields.get("f:metadata", {}).get("f:ownerReferences", ()))
    return {decode_json(step[2:].encode()).get("uid") for step in steps if step.startswith("k:")}


def fingerprint(obj: KubeObject, manager: str) -> Fingerprint | None:
    """Return hashes of the fields that a manager holds and of their values; None without `managedFields`.

    The fields alone miss a new value that was applied under the same name, by the run for another object or by another shard.
    """
    tree = obj.to_dict()
    if not entries(tree):
        return None
    fields = applied(tree).get(manager)
    all_fields = [entry.get("fieldsV1") or {} for entry in entries(tree)]
    values, maps = [], []
    for path, value, is_filled in _leaves(fields, all_fields, tree, "") if fields else ():
        is_map = value is None or isinstance(value, dict)
        values.append((path, None if is_map else value))
        # A map is held as a whole, like a selector, or was applied empty. Only members of another manager tell the two apart.
        if is_map and not is_filled:
            maps.append(hash(encode([path, value or None])))
    return (hash(encode([fields, values])), *maps)


def is_unchanged(obj: KubeObject, manager: str, since: Fingerprint | None) -> bool:
    """True when a manager holds the same fields with the same values. Others may have filled a map that it applied empty."""
    if since is None or (now := fingerprint(obj, manager)) is None:
        return False
    return set(now) <= set(since)  # the hash of a map drops out once another manager holds a member of it


def _leaves(fields: Mapping[str, Any], all_fields: list[Any], value: Any, path: str) -> Iterator[tuple[str, Any, bool]]:
    """Yield each field of a manager that has none below it: its path, its value, and whether another manager has one there.

    `fields` is the manager's part of `fieldsV1` at this path, and `all_fields` has that part of every manager.
    """
    if not fields:
        yield path, value, any(all_fields)
        return
    for step in [step for step, _ in _held_items(fields, value)] if isinstance(value, list) else sorted(fields):
        below = [one[step] for one in all_fields if step in one]
        yield from _leaves(fields[step], below, child(value, step), f"{path}/{step}")


def holds_exactly(obj: KubeObject, manager: str, api_version: str, body: Mapping[str, Any]) -> bool:
    """True when an object shows that an apply would change nothing, not even who holds a field. False in doubt.

    That is so if the manager holds exactly the fields of the body, and they have its values, with its items in its order.
    """
    tree = obj.to_dict()
    own: dict[str, Any] = {}
    others = []
    for entry in entries(tree):
        if (entry.get("manager"), entry.get("operation")) != (manager, "Apply") or entry.get("subresource"):
            others.append(entry.get("fieldsV1") or {})
        elif entry.get("apiVersion") == api_version:
            own = entry.get("fieldsV1") or {}
        else:
            return False
    given = {name: value for name, value in body.items() if name not in {"apiVersion", "kind", "metadata"}}
    if metadata := {name: value for name, value in body["metadata"].items() if name not in {"name", "namespace"}}:
        given["metadata"] = metadata
    return _holds(own, others, tree, given) if own else bool(others) and not given


def _holds(fields: Mapping[str, Any], others: list[Any], stored: Any, given: Any) -> bool:
    """Compare one place. `others` are the fields that other managers hold there."""
    steps = fields.keys() - {"."}
    if not steps:
        # It is held as a whole, or was applied empty. In the second case, other managers may have filled it.
        return encode(stored) == encode(given) and not any(theirs.keys() - {"."} for theirs in others)
    if isinstance(stored, dict) and isinstance(given, dict) and steps == {f"f:{name}" for name in given}:
        parts = [(f"f:{name}", stored.get(name), value) for name, value in given.items()]
    elif isinstance(stored, list) and isinstance(given, list):
        held = _held_items(fields, stored)
        if not len(held) == len(given) == len(steps):
            return False
        parts = [(step, item, value) for (step, item), value in zip(held, given, strict=True)]
    else:
        return False
    return all(
        _holds(fields[step], [theirs[step] for theirs in others if step in theirs], part, value)
        for step, part, value in parts
    )


def _held_items(fields: Mapping[str, Any], items: list[Any]) -> list[tuple[str, Any]]:
    """Return the items of a list that a manager holds, in the list's order, each with its step."""
    keys = {step: decode_json(step[2:].encode()) for step in fields if step.startswith(("k:", "v:"))}
    return [(step, item) for item in items for step, key in keys.items() if _is_item(step, key, item)]


def _is_item(step: str, key: Any, item: Any) -> bool:
    if step.startswith("v:"):
        return bool(item == key)
    # A body may leave out a key that has a default, such as the protocol of a port.
    return isinstance(item, dict) and all(item.get(name, value) == value for name, value in key.items())


def child(value: Any, step: str) -> Any:
    """Return the part of a value that one step of `fieldsV1` names; None if it has none."""
    if step.startswith("f:") and isinstance(value, dict):
        return value.get(step[2:])
    if step.startswith(("k:", "v:")) and isinstance(value, list):
        key = decode_json(step[2:].encode())
        return next((item for item in value if _is_item(step, key, item)), None)
    return None


def managers_of(obj: KubeObject, path: Path) -> list[str]:
    """Return the managers that hold a field or a part of it."""
    tree = obj.to_dict()
    return sorted({one.get("manager", "") for one in entries(obj) if _covers(one.get("fieldsV1") or {}, tree, path)})


def _covers(fields: Mapping[str, Any], value: Any, path: Path) -> bool:
    if not path or not fields:
        return True
    for step, inner in fields.items():
        part = child(value, step)
        if part is value[path[0]] if isinstance(path[0], int) else step == f"f:{path[0]}":
            return _covers(inner, part, path[1:])
    return False
