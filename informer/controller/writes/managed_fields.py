"""Reads `metadata.managedFields`, where the server notes which field manager has set which fields.

An entry's `fieldsV1` is a tree like the object's: `f:name` is a member of a map, `k:{"name":"web"}` the item of a list with these keys.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any, TypeAlias

from informer.codec.raw_json import decode_json
from informer.controller.writes.merge_patch import encode
from informer.core.errors import ContentNotKeptError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject

Path: TypeAlias = tuple[str | int, ...]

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


def entries(obj: KubeObject | Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return all entries; none if the informer leaves them out."""
    return obj["metadata"].get("managedFields") or []


def applied(obj: KubeObject | Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that each manager has applied and still holds."""
    return {
        entry.get("manager", ""): entry.get("fieldsV1") or {}
        for entry in entries(obj)
        if entry.get("operation") == "Apply" and not entry.get("subresource")
    }


def fingerprint(obj: KubeObject, manager: str, body: Mapping[str, Any]) -> tuple[int, int] | None:
    """Return a hash of the fields that a manager holds and one of their values; None without `managedFields`.

    The fields alone miss a new value that was applied under the same name, by the run for another object or by another shard.
    """
    tree = obj.to_dict()
    if not entries(tree):
        return None
    fields = applied(tree).get(manager)
    return hash(encode(fields)), hash(encode(fields and _values(fields, tree, body)))


def _values(fields: Mapping[str, Any], value: Any, body: Any) -> Any:
    if not fields:
        return None if body in (None, {}) else value  # other managers may fill a map that was applied empty
    return {step: _values(inner, child(value, step), child(body, step)) for step, inner in fields.items()}


def child(value: Any, step: str) -> Any:
    """Return the part of a value that one step of `fieldsV1` names; None if it has none."""
    if step.startswith("f:") and isinstance(value, dict):
        return value.get(step[2:])
    if step.startswith("k:") and isinstance(value, list):
        keys = decode_json(step[2:].encode())
        for item in value:
            # A body may leave out a key that has a default, such as the protocol of a port.
            if isinstance(item, dict) and all(item.get(name, key) == key for name, key in keys.items()):
                return item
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
