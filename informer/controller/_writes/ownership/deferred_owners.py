"""Add the owner reference later to an object that a finalizer has created.

During a foreground deletion, the garbage collector deletes every dependent at once, including a clean-up Job that the
finalizer has just created. Such an object is therefore created without its owner reference. `defer_owner` remembers the
reference, and `set_deferred_owners` adds it once it can no longer interrupt the clean-up, so that nothing is leaked.

The process may restart in between. `_save` therefore lists those objects in an annotation of the reconciled object, and
`_load` reads that list in the next process.
"""

import hashlib
import logging
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial

import msgspec
from attrs import evolve

from informer._client.served import served_after_404
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.ownership.owner_references import Reference, controller_reference, references_of
from informer.controller._writes.ownership.provenance import is_own
from informer.controller._writes.reconcile_writer import FOREGROUND, ORPHAN, ReconcileWriter
from informer.controller._writes.record.history import DeferredOwner, WriteId
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import object_id

_log = logging.getLogger("informer.controller")

_MAX_SAVED = 100
"""The annotation lists only the most recent objects, because the size of an object's annotations is limited."""
_CLOCK_SKEW = timedelta(minutes=1)
"""How far the clocks of two API servers may differ."""


class _Saved(msgspec.Struct):
    """One object in the annotation. Clusters have these stored, so the format must never change."""

    group: str
    version: str
    plural: str
    sensitive: bool
    key: str
    uid: str
    manager: str | None
    controller: bool


async def defer_owner(
    reconcile: ReconcileWriter, write_id: WriteId, obj: KubeObject, wanted: Sequence[Reference], *, created: bool
) -> None:
    """After a finalizer's write, note whether the written object still needs its reference to the reconciled object."""
    assert reconcile.object
    deferred = reconcile.history.deferred_owners
    reference = next((one for one in wanted if one["uid"] == reconcile.uid), None)
    if reference is None or ORPHAN in reconcile.object.metadata.finalizers:
        deferred.pop(write_id, None)  # the caller no longer wants this owner, or the user wants to keep the dependents
    elif created and not references_of(obj):
        deferred[write_id] = DeferredOwner(obj.uid, reference)
    await _save(reconcile)


async def forget_owner(reconcile: ReconcileWriter, resource: Resource, key: str) -> None:
    """Let an object outlive the reconciled object after all, whichever call has created it."""
    deferred = reconcile.history.deferred_owners
    for write_id in [one for one in deferred if object_id(*one[:2]) == object_id(resource, key)]:
        del deferred[write_id]
    await _save(reconcile)


async def set_deferred_owners(reconcile: ReconcileWriter, *, finalized: bool) -> None:
    """Add the deferred owner references, once the finalizer has finished or the foreground deletion is over."""
    assert reconcile.object
    if reconcile.history.saved_owners is None:
        await _load(reconcile)
    if finalized or FOREGROUND not in reconcile.object.metadata.finalizers:
        await _add_owners(reconcile)
    if not finalized:  # otherwise our finalizer is about to be removed, and nothing reads the annotation again
        await _save(reconcile)


async def _add_owners(reconcile: ReconcileWriter) -> None:
    deferred = reconcile.history.deferred_owners
    for write_id, one in list(deferred.items()):
        resource, key, _ = write_id
        try:
            await reconcile.calls.run(resource, key, partial(_add_owner, reconcile, resource, key, one))
        except ApiError as error:
            if error.status not in {400, 403, 422}:
                raise
            # A retry would be rejected too, and would keep the reconciled object in Terminating forever.
            text = "controller %s: %s %s gets no owner and will stay; delete it in the finalizer: %s"
            _log.warning(text, reconcile.controller, resource, key, error)
        del deferred[write_id]


async def _add_owner(reconcile: ReconcileWriter, resource: Resource, key: str, deferred: DeferredOwner) -> None:
    """Patch the reference into an object that still has no owner.

    This bypasses the pipeline, which would drop a reference to a terminating owner.
    """
    assert reconcile.reconciled
    owner = await reconcile.writer.read(reconcile.reconciled.resource, reconcile.key)
    if owner and ORPHAN in owner.metadata.finalizers:
        return  # the owner was deleted a second time, now with --cascade=orphan
    try:
        live = await reconcile.writer.read_by_patch(resource, key)
    except ApiError as error:
        served = await _in_served_version(reconcile, resource, error)
        if served is None:
            text = "controller %s: %s %s gets no owner, because the server no longer serves its kind"
            _log.warning(text, reconcile.controller, resource, key)
            return
        resource = served
        live = await reconcile.writer.read_by_patch(resource, key)
    if live is None or live.uid != deferred.uid or references_of(live):
        return  # the object was deleted or recreated, or someone has given it an owner
    if deferred.is_loaded and not _may_be_made_by_finalizer(reconcile, resource, live):
        return
    metadata = {"uid": live.uid, "resourceVersion": live.resource_version, "ownerReferences": [deferred.reference]}
    await reconcile.write(resource, key, Request.merge_patch({"metadata": metadata}))


async def _in_served_version(reconcile: ReconcileWriter, resource: Resource, error: ApiError) -> Resource | None:
    """After a failed request, return the resource in the version that the server has now, or None if it has none.

    Raises:
        ApiError: The error has another cause, or discovery has failed, which does not show that a kind is gone.
    """
    if error.status != 404:
        raise error
    served = await served_after_404(reconcile.writer.api, resource, error, every_version=True)
    versions = [version for version, plurals in served.items() if resource.plural in plurals]
    if resource.version in versions:
        raise error  # the 404 is from a proxy, or from an API server that is starting
    return evolve(resource, version=versions[0]) if versions else None


def _may_be_made_by_finalizer(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether the operator has created an object since the deletion of the reconciled object began.

    A user can edit the annotation, and must not be able to get any other object deleted that way.
    """
    assert reconcile.object
    assert reconcile.object.metadata.deletion_timestamp
    deleted = datetime.fromisoformat(reconcile.object.metadata.deletion_timestamp)
    if isinstance(reconcile.object, KubeObject):  # the deletionTimestamp of a pod is the end of its grace period
        deleted -= timedelta(seconds=reconcile.object["metadata"].get("deletionGracePeriodSeconds") or 0)
    created = datetime.fromisoformat(obj["metadata"]["creationTimestamp"])
    return created >= deleted - _CLOCK_SKEW and is_own(reconcile, resource, obj)


# ---------------------------------------------------------------------- surviving a restart


def _annotation(reconcile: ReconcileWriter) -> str:
    """Return the name of the annotation. Each controller has its own, because several may finalize one object."""
    digest = hashlib.sha256(f"{reconcile.writer.name}/{reconcile.controller}".encode()).hexdigest()
    return f"kube-informer/dependents-{digest[:8]}"


async def _save(reconcile: ReconcileWriter) -> None:
    """Bring the annotation up to date. A failure must not fail the caller's write, and the next call tries again."""
    assert reconcile.reconciled
    history = reconcile.history
    saved = []
    for (resource, key, part), (uid, reference, _) in [*history.deferred_owners.items()][-_MAX_SAVED:]:
        manager = part if isinstance(part, str) else None  # a digest means nothing to another process
        is_controller = bool(reference.get("controller"))
        resource_parts = (resource.group, resource.version, resource.plural, resource.sensitive)
        saved.append(_Saved(*resource_parts, key, uid, manager, is_controller))
    text = msgspec.json.encode(saved).decode() if saved else ""
    if text == (history.saved_owners or ""):
        return
    metadata = {"uid": reconcile.uid, "annotations": {_annotation(reconcile): text or None}}
    with suppress(ApiError):
        await reconcile.write(reconcile.reconciled.resource, reconcile.key, Request.merge_patch({"metadata": metadata}))
        history.saved_owners = text


async def _load(reconcile: ReconcileWriter) -> None:
    assert reconcile.object
    text = reconcile.object.metadata.annotations.get(_annotation(reconcile), "")
    if text:
        reference = await controller_reference(reconcile)
        with suppress(msgspec.DecodeError, ValueError):  # a user has edited the annotation
            for one in msgspec.json.decode(text, type=list[_Saved])[-_MAX_SAVED:]:
                resource = Resource(
                    one.group, one.version, one.plural, namespaced="/" in one.key, sensitive=one.sensitive
                )
                if reconcile.namespace in {"", one.key.rpartition("/")[0]}:
                    loaded = DeferredOwner(one.uid, {**reference, "controller": one.controller}, is_loaded=True)
                    reconcile.history.deferred_owners[resource, one.key, one.manager] = loaded
    reconcile.history.saved_owners = text
