"""Keep an apply from replacing a list or a map that another field manager owns as a whole, such as a Node's taints.

Server-side apply replaces such an *atomic* value instead of merging it. Including the other items in the body is no
remedy, because the applier then owns them too, and a later apply without them removes them.

`at_risk` finds the values that a body may replace. Only the server knows which fields of an item are defaults, and
whether a map is atomic or was merely applied empty, so `require_kept` compares them with the result of a dry run.
"""

from collections.abc import Callable, Mapping
from functools import reduce
from typing import Any

from informer._codec.json_equality import canonical_json, same_json
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import DeletedError, LeftUnchanged
from informer.controller._writes import managed_fields
from informer.controller._writes.managed_fields import Entry, FieldPath
from informer.controller._writes.noop.merge_patch import leaves
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request


def may_be_in(body: Mapping[str, Any]) -> bool:
    """Return whether a body sets a list, a null or a nested map outside `metadata`, in which nothing is atomic."""
    fields = ((path, value) for path, value in leaves(body) if path[0] != "metadata")
    return any(path[2:] or isinstance(value, list | dict | None) for path, value in fields)


async def with_managers(reconcile: ReconcileWriter, resource: Resource, known: KubeObject) -> KubeObject:
    """Return a state of an object that has all of its fields and their managers. That is `known`, if it has them."""
    if managed_fields.entries(known) and reconcile.observed.is_whole(resource, known):
        return known
    # An object may have no `managedFields` at all. The server then assigns its fields to `before-first-apply` in the
    # first apply, so the dry run of an empty apply shows more than any other read.
    writer = reconcile.writer
    metadata = {"name": known.name, "uid": known.uid}
    body = {"apiVersion": resource.api_version, "kind": await writer.kind_of(resource), "metadata": metadata}
    manager = managed_fields.manager_name(writer.name, "dry run")
    live = await writer.dry_run(resource, known.key, Request.apply(body, manager, force=False))
    if live is None:
        raise DeletedError(f"{resource} {known.key} not found", status=404, reason="NotFound")
    return live


def at_risk(stored: KubeObject, body: Mapping[str, Any], is_protected: Callable[[Entry], bool]) -> dict[FieldPath, str]:
    """Return the path and the field manager of each atomic value of a protected entry that a body may replace."""
    content = stored.to_dict()
    lookup = managed_fields.StepLookup()
    owned = [(entry, managed_fields.fields_of(entry)) for entry in managed_fields.entries(content)]
    owned_in_parts = {path[:end] for _, paths in owned for path in paths for end in range(len(path))}
    found = {}
    for entry, paths in owned:
        if entry.get("subresource") or not is_protected(entry):
            continue
        for path in sorted(paths - owned_in_parts):
            parent = reduce(lookup.child, path[:-1], body)
            name = path[-1][2:]
            is_in_body = isinstance(parent, dict) and name in parent
            if is_in_body and _is_replaced(reduce(lookup.child, path, content), parent[name]):
                found[path] = entry.get("manager", "")
    return found


def require_kept(
    resource: Resource, stored: KubeObject, result: KubeObject, managers: Mapping[FieldPath, str], *, may_add: bool
) -> None:
    """Raise ValueError if an apply would replace one of the values that `at_risk` has found.

    Args:
        resource: The resource of the object.
        stored: The object before the apply.
        result: The result of a dry run of the apply.
        managers: What `at_risk` has returned.
        may_add: The apply may change a list as long as it keeps all items.
    """
    lookup = managed_fields.StepLookup()
    states: tuple[Any, Any] = (stored.to_dict(), result.to_dict())
    is_lost = _loses_a_part if may_add else _is_replaced
    for path, manager in managers.items():
        before, after = (reduce(lookup.child, path, state) for state in states)
        if is_lost(before, after):
            raise LeftUnchanged(resource, stored.key, "has a list or map that someone else has set").error(
                f"this apply would replace {managed_fields.field_text(path)} of {resource} {stored.key},"
                f" a {'list' if isinstance(before, list) else 'map'} that the field manager {manager!r} owns as a whole."
                " Change it with context.edit(), or pass adopt=True to replace it"
            )


def _is_replaced(before: Any, after: Any) -> bool:
    """Return whether a list that has items changes in any way, or a map loses a key or an item at any depth."""
    if before and isinstance(before, list):
        return not same_json(before, after)
    return _loses_a_part(before, after)


def _loses_a_part(before: Any, after: Any) -> bool:
    return not _parts(before) <= _parts(after)


def _parts(value: Any) -> set[object]:
    """Return the items of a list, or the keys of a map together with the parts of their values."""
    if isinstance(value, list):
        return set(map(canonical_json, value))
    if isinstance(value, dict):
        return {*value, *((key, part) for key, child in value.items() for part in _parts(child))}
    return set()
