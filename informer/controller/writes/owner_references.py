"""Checks each owner reference before it is sent, because the garbage collector takes it as an order to delete.

The collector looks an owner up by kind and name, in the object's own namespace or in none, and compares the uid. It deletes the object
unless it finds at least one owner that is not being deleted in the foreground. For `--cascade=orphan` it removes the references and then
the owner's finalizer `orphan`; after that, nothing on the owner says that its dependents were to stay.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from enum import Enum
from functools import partial
from typing import Any, TypeAlias

from informer.controller.failures import DeletedError
from informer.controller.writes.history import Target
from informer.controller.writes.managed_fields import is_partial
from informer.controller.writes.run_writer import FOREGROUND, ORPHAN, RunWriter
from informer.core.errors import ApiError
from informer.core.objects import KubeObject, make_key
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource

_log = logging.getLogger("informer.controller")

Reference: TypeAlias = Mapping[str, Any]


class _Owner(Enum):
    ALIVE = "exists"
    FINALIZING = "is being deleted"
    CASCADING = "is being deleted with --cascade=orphan or foreground"
    ABSENT = "is gone, has another uid, or is in another namespace"
    UNKNOWN = (
        "was removed from its owners, and this operator cannot read whether it still exists; allow `get` on that kind"
    )
    OUT_OF_SCOPE = "is namespaced"


def references_of(obj: KubeObject | Mapping[str, Any] | None) -> list[Reference]:
    """Return the owner references of an object or a body."""
    return list((obj.get("metadata") or {}).get("ownerReferences") or ()) if obj else []


def identity(reference: Reference) -> tuple[str, str, str, str]:
    """Return group, kind, name and uid of an owner."""
    if not isinstance(reference, Mapping) or not all(map(reference.get, ("apiVersion", "kind", "name", "uid"))):
        raise ValueError(f"an owner reference is a dict with apiVersion, kind, name and uid, not {reference!r:.200}")
    return reference["apiVersion"].rpartition("/")[0], reference["kind"].lower(), reference["name"], reference["uid"]


async def own_reference(run: RunWriter) -> Reference:
    """Return the reference that makes the run's object the controller of another."""
    assert run.own
    resource, obj = run.own.resource, run.own.object
    kind = obj.get("kind") if isinstance(obj, KubeObject) and not is_partial(obj) else ""  # the Resource's may be wrong
    return {
        "apiVersion": resource.api_version,
        "kind": kind or await run.writer.kind_of(resource),
        "name": obj.name,
        "uid": obj.uid,
        "controller": True,
    }


def require_namespace_of_owner(resource: Resource, key: str, owner_key: str) -> None:
    """Raise ValueError if an owner has a namespace that is not the object's."""
    if owner_key.rpartition("/")[0] not in {"", key.rpartition("/")[0]}:
        raise ValueError(
            f"{resource} {key} cannot be owned by {owner_key}: an owner has the same namespace or none, or the cluster"
            " deletes what it owns; use owned=False and no such owner reference"
        )


async def safe_references(
    run: RunWriter,
    resource: Resource,
    key: str,
    wanted: Sequence[Reference],
    known: KubeObject | QuarantinedObject | None,
    *,
    keeps_owners: bool,
) -> list[Reference]:
    """Return the references that can be sent without losing the object.

    Args:
        run: The run that writes.
        resource: The resource of the object.
        key: Its key.
        wanted: The references in the body.
        known: Its state; None if the write can only create it.
        keeps_owners: The write carries the version of that state and removes no owner, which might be the last living one.
            Then the references that the object has already need no check.

    Raises:
        ApiError: 409, no owner is left. A finalizer writes without one instead, or it could never finish.
        ValueError: A reference is incomplete, or names a known owner where the collector will not find it.
    """
    if known and wanted:
        run.history.add_owners(known)
    unchanged = {*map(identity, references_of(known))} if keeps_owners and isinstance(known, KubeObject) else ()
    exists = known is not None
    safe, refusal = [], None
    for reference in wanted:
        kept = identity(reference) in unchanged
        own = reference["uid"] == run.uid
        match state := _Owner.ALIVE if kept else await _look_up(run, resource, key, reference, require_latest=exists):
            case _Owner.ALIVE:
                safe.append(reference)
            case _Owner.FINALIZING if not exists:
                safe.append(reference)
            case _Owner.UNKNOWN if not (known and run.history.has_lost_owner(known, reference["uid"])):
                safe.append(reference)
            case _Owner.OUT_OF_SCOPE:
                text = f"{resource} is cluster-scoped and cannot be owned by a {reference['kind']}, which {state.value}"
                run.writer.warn_once(f"{text}; that owner reference is left out. Delete the object in a finalizer")
            case _ if not run.finalizing or (own and state is _Owner.ABSENT):
                text = (
                    f"{resource} {key} is not written: its owner {reference['kind']} {reference['name']} {state.value}"
                )
                refusal = (DeletedError if own else ApiError)(text, status=409, reason="Conflict")
    if refusal and not safe:
        raise refusal
    return safe


async def _look_up(
    run: RunWriter, resource: Resource, key: str, reference: Reference, *, require_latest: bool
) -> _Owner:
    """Look for an owner where the collector will. A cache is good enough for an object that does not exist yet."""
    name, uid, namespace = reference["name"], reference["uid"], key.rpartition("/")[0]
    owners = await _resource_of(run, reference)
    if owners is None:
        return _Owner.UNKNOWN
    if owners.namespaced and not namespace:
        return _Owner.OUT_OF_SCOPE
    for nearby in (run.object, run.known.find(owners, make_key(run.namespace, name))):
        if nearby and nearby.uid == uid:
            require_namespace_of_owner(resource, key, nearby.key)
    if owners.namespaced and run.own and any(one.uid == uid for one in run.own.object.metadata.owner_references):
        require_namespace_of_owner(resource, key, make_key(run.namespace, name))
    owner_key = make_key(namespace if owners.namespaced else "", name)
    owner = run.writer.find(owners, owner_key) and run.known.find(owners, owner_key)
    if require_latest or owner is None or owner.uid != uid:
        try:
            owner = await _read(run, owners, owner_key)
        except ApiError as error:
            if error.status != 403 or owner or uid == run.uid:
                raise
            return _Owner.UNKNOWN
    if owner is None or owner.uid != uid:
        return _Owner.ABSENT
    if owner.metadata.deletion_timestamp is None:
        return _Owner.ALIVE
    return _Owner.CASCADING if {ORPHAN, FOREGROUND} & {*owner.metadata.finalizers} else _Owner.FINALIZING


async def _resource_of(run: RunWriter, reference: Reference) -> Resource | None:
    """Return the resource of an owner, in the version that an informer has."""
    if run.own and identity(reference)[:2] == identity(await own_reference(run))[:2]:
        return run.own.resource
    try:
        found = await run.writer.kind_of.resource(reference["apiVersion"], reference["kind"])
    except ApiError as error:
        if error.status != 403:
            raise
        return None
    followed = (informer.resource for informer in run.writer.informers())
    return found and next((one for one in followed if (one.group, one.plural) == (found.group, found.plural)), found)


async def _read(run: RunWriter, resource: Resource, key: str) -> KubeObject | None:
    try:
        return await run.writer.read(resource, key)
    except ApiError as error:
        if error.status != 403:
            raise
    return await run.writer.read_by_patch(resource, key)  # the operator may have applied this owner


def defer_owner(run: RunWriter, target: Target, obj: KubeObject, wanted: Sequence[Reference], *, created: bool) -> None:
    """Note after a finalizer's apply whether the run's object is still to become the owner."""
    own = next((one for one in wanted if one["uid"] == run.uid), None)
    if own is None or (run.own and ORPHAN in run.own.object.metadata.finalizers):
        run.history.deferred_owners.pop(target, None)
    elif created and not references_of(obj) and run.namespace in {"", obj.namespace}:
        run.history.deferred_owners[target] = obj.uid, own


async def set_deferred_owners(run: RunWriter, *, finalized: bool) -> None:
    """Give the objects that a finalizer has created their owners, once that no longer deletes them during the clean-up."""
    assert run.own
    if not finalized and FOREGROUND in run.own.object.metadata.finalizers:
        return
    deferred = run.history.deferred_owners
    for (resource, key, manager), (uid, reference) in list(deferred.items()):
        try:
            await run.perform(resource, key, partial(_set_owners, run, resource, key, uid, reference))
        except ApiError as error:
            if error.status not in {400, 403, 422}:
                raise
            text = "controller %s: %s %s gets no owner and will stay; delete it in the finalizer: %s"
            _log.warning(text, run.controller, resource, key, error)
        del deferred[resource, key, manager]


async def _set_owners(run: RunWriter, resource: Resource, key: str, uid: str, reference: Reference) -> None:
    assert run.own
    owner = await run.writer.read(run.own.resource, run.key)
    if owner and ORPHAN in owner.metadata.finalizers:  # it was deleted once more, to keep its dependents
        return
    found = await run.writer.read_by_patch(resource, key)
    if found and found.uid == uid and not references_of(found):
        metadata = {"uid": uid, "resourceVersion": found.resource_version, "ownerReferences": [reference]}
        await run.patch("patch", resource, key, {"metadata": metadata})
