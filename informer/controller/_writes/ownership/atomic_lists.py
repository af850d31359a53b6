"""Keep an apply from taking over a list that another field manager owns as a whole, such as a Node's taints.

Server-side apply replaces such an *atomic* list instead of merging it. Including the other items in the body is no
remedy, because the applier then owns them too, and a later apply without them removes them.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import reduce
from typing import Any

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import DeletedError
from informer.controller._writes import managed_fields
from informer.controller._writes.noop.merge_patch import is_noop, leaves
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request


def may_be_in(body: Mapping[str, Any]) -> bool:
    """Return whether a body sets a list or a null outside `metadata`, whose lists are never atomic."""
    return any(path[0] != "metadata" and isinstance(value, list | None) for path, value in leaves(body))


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


def require_none_taken(
    resource: Resource, stored: KubeObject, body: Mapping[str, Any], appliers: set[str], take_from: frozenset[str]
) -> None:
    """Raise ValueError if an apply would change an atomic list that has items and that another field manager owns.

    Args:
        resource: The resource of the object.
        stored: The object, with its `managedFields`.
        body: The body of the apply.
        appliers: The operator's field managers. Only their applies count, because an edit that adds one item makes its
            manager the owner of the other clients' items too.
        take_from: The field managers that the caller has named in `take_fields_of`.
    """
    content = stored.to_dict()
    lookup = managed_fields.StepLookup()
    owned = [(entry, managed_fields.fields_of(entry)) for entry in managed_fields.entries(content)]
    owned_in_parts = {path[:end] for _, paths in owned for path in paths for end in range(len(path))}
    for entry, paths in owned:
        manager = entry.get("manager", "")
        is_our_apply = manager in appliers and entry.get("operation") == "Apply"
        if is_our_apply or manager in take_from or entry.get("subresource"):
            continue
        for path in sorted(paths - owned_in_parts):
            parent = reduce(lookup.child, path[:-1], body)
            name = path[-1][2:]
            if not isinstance(parent, dict) or name not in parent:
                continue
            if _changes_list(reduce(lookup.child, path, content), parent[name]):
                field = ".".join(step[2:] for step in path if step.startswith("f:"))
                raise ValueError(
                    f"this apply would replace {field} of {resource} {stored.key}, a list that the field manager"
                    f" {manager!r} owns as a whole. Change it with context.edit(), or pass adopt=True to replace it"
                )


def _changes_list(stored: Any, sent: Any) -> bool:
    """Return whether a value differs from a stored list that has items, apart from the server's defaults in them."""
    if not stored or not isinstance(stored, list):
        return False
    return not (isinstance(sent, list) and len(sent) == len(stored) and all(map(is_noop, stored, sent)))
