"""Tell from a cached object's `managedFields` whether a server-side apply would be a no-op. If in doubt, it would not.

There are two independent proofs:

- `fingerprint` and `is_unchanged` compare our fields with the response to our last apply. This works for values that
  the server normalizes (a cpu of 0.5 is stored as "500m"), but the fingerprint is lost when the process restarts.
- `matches_body` compares our fields with the body itself. This works after a restart, but not for normalized values.
"""

from collections.abc import Mapping
from typing import Any

from informer._codec.json_equality import canonical_json, same_json
from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import ListIndex, applied_fields, entries

type Fingerprint = tuple[int, ...]


def fingerprint(obj: KubeObject, manager: str) -> Fingerprint | None:
    """Return hashes of the fields that a field manager owns and of their values, or None without `managedFields`.

    The values are needed because the same field manager may apply a different value, from the reconcile of another
    object or from another shard. The set of owned fields would not show that.
    """
    tree = obj.to_dict()
    all_entries = entries(tree)
    if not all_entries:
        return None
    owned = applied_fields(tree).get(manager)
    others = [fields for entry in all_entries if (fields := entry.get("fieldsV1")) and fields is not owned]
    values = []
    map_hashes = []
    for path, value, others_own_children in _leaves(owned, others, tree) if owned else ():
        is_map = value is None or isinstance(value, dict)
        values.append((path, None if is_map else value))
        # A map that is a leaf is either atomic, like a selector, or was applied empty. Its content matters only in the
        # first case. `managedFields` tell the two apart only once another manager owns a key in the map.
        if is_map and not others_own_children:
            map_hashes.append(hash(canonical_json([path, value or None])))
    return (hash(canonical_json([owned, values])), *map_hashes)


def is_unchanged(obj: KubeObject, manager: str, since: Fingerprint | None) -> bool:
    """Return whether a field manager still owns the same fields, with the same values, as when `since` was taken."""
    if since is None:
        return False
    now = fingerprint(obj, manager)
    # A subset is enough: the hash of a map that we applied empty disappears once another manager adds a key to it.
    return now is not None and set(now) <= set(since)


def _leaves(owned: Mapping[str, Any], others: list[Any], tree: Any) -> list[tuple[str, Any, bool]]:
    """Return the path and value of each leaf in a manager's `fieldsV1`, and whether another owns a field below it.

    `others` has the `fieldsV1` of the other entries.
    """
    leaves = []
    pending = [("", owned, others, tree)]
    for path, steps, theirs, value in pending:  # the list grows meanwhile
        if isinstance(value, list):
            index = ListIndex(value)
            found = [step for step, _ in index.items_in(steps)]
            leaves.append((path, len(found), False))  # a step may select several items, but is visited only once
            children = [(step, index.first(step)) for step in dict.fromkeys(found)]
        else:
            fields = value if isinstance(value, dict) else {}
            children = [(step, fields.get(step[2:]) if step[:2] == "f:" else None) for step in sorted(steps)]
        for step, child in children:
            below = theirs and [one[step] for one in theirs if step in one]
            if steps[step]:
                pending.append((f"{path}/{step}", steps[step], below, child))
            else:
                leaves.append((f"{path}/{step}", child, any(below)))
    return leaves


def matches_body(obj: KubeObject, manager: str, api_version: str, body: Mapping[str, Any]) -> bool:
    """Return whether an apply of a body would change neither a value nor the ownership of a field.

    That is the case if the field manager owns exactly the fields in the body, they have the body's values, and list
    items are in the body's order.
    """
    tree = obj.to_dict()
    owned: dict[str, Any] = {}
    others = []
    for entry in entries(tree):
        is_our_apply = (entry.get("manager"), entry.get("operation")) == (manager, "Apply")
        if not is_our_apply or entry.get("subresource"):
            others.append(entry.get("fieldsV1") or {})
        elif entry.get("apiVersion") == api_version:
            owned = entry.get("fieldsV1") or {}
        else:
            return False  # our last apply used another API version, in which the fields may have other names

    given = _ownable_fields(body)
    if owned:
        return _matches(owned, others, tree, given)
    # We own nothing, so only an empty body is a no-op. Without any entry, the informer may have stripped ours.
    return bool(others) and not given


def _ownable_fields(body: Mapping[str, Any]) -> dict[str, Any]:
    """Return a body without the fields that identify the object, which never appear in `managedFields`."""
    given = {name: value for name, value in body.items() if name not in {"apiVersion", "kind", "metadata"}}
    metadata = {name: value for name, value in body["metadata"].items() if name not in {"name", "namespace"}}
    if metadata:
        given["metadata"] = metadata
    return given


def _matches(owned: Mapping[str, Any], others: list[Any], stored: Any, given: Any) -> bool:
    """Compare the stored and the given value at one path. `owned` and `others` are the `fieldsV1` subtrees there."""
    steps = owned.keys() - {"."}
    if not steps:
        # The value is a scalar, is atomic, or was applied empty. In the last case, other managers may have filled it.
        if any(theirs.keys() - {"."} for theirs in others):
            return False
        return same_json(stored, given)

    if isinstance(stored, dict) and isinstance(given, dict):
        if steps != {f"f:{name}" for name in given}:
            return False
        children = [(f"f:{name}", stored.get(name), value) for name, value in given.items()]
    elif isinstance(stored, list) and isinstance(given, list):
        owned_items = ListIndex(stored).items_in(owned)
        if not len(owned_items) == len(given) == len(steps):
            return False
        children = [(step, item, value) for (step, item), value in zip(owned_items, given, strict=True)]
    else:
        return False
    return all(
        _matches(owned[step], [theirs[step] for theirs in others if step in theirs], stored_child, given_child)
        for step, stored_child, given_child in children
    )
