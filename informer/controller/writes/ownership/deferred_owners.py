"""Add the owner reference later to an object that a finalizer has created.

During a foreground deletion, the garbage collector deletes every dependent at once, including a clean-up Job that the
finalizer has just created. Such an object is therefore created without its owner reference. `defer_owner` remembers the
reference, and `set_deferred_owners` adds it once it can no longer interrupt the clean-up, so that nothing is leaked.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from functools import partial

from informer.controller.writes.ownership.owner_references import Reference, references_of
from informer.controller.writes.reconcile_writer import FOREGROUND, ORPHAN, ReconcileWriter
from informer.controller.writes.record.history import WriteId
from informer.controller.writes.send.request import Request
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.resource import Resource

_log = logging.getLogger("informer.controller")


def defer_owner(
    reconcile: ReconcileWriter, write_id: WriteId, obj: KubeObject, wanted: Sequence[Reference], *, created: bool
) -> None:
    """After a finalizer's write, note whether the written object still needs its reference to the reconciled object."""
    assert reconcile.object
    deferred = reconcile.history.deferred_owners
    reference = next((one for one in wanted if one["uid"] == reconcile.uid), None)
    if reference is None or ORPHAN in reconcile.object.metadata.finalizers:
        deferred.pop(write_id, None)  # the caller no longer wants this owner, or the user wants to keep the dependents
        return
    can_be_owned = reconcile.namespace in {"", obj.namespace}
    if created and can_be_owned and not references_of(obj):
        deferred[write_id] = obj.uid, reference


async def set_deferred_owners(reconcile: ReconcileWriter, *, finalized: bool) -> None:
    """Add the deferred owner references, once the finalizer has finished or the foreground deletion is over."""
    assert reconcile.object
    if not finalized and FOREGROUND in reconcile.object.metadata.finalizers:
        return
    deferred = reconcile.history.deferred_owners
    for write_id, (uid, reference) in list(deferred.items()):
        resource, key, _ = write_id
        try:
            await reconcile.calls.run(resource, key, partial(_add_owner, reconcile, resource, key, uid, reference))
        except ApiError as error:
            if error.status not in {400, 403, 422}:
                raise
            # A retry would be rejected too, and would keep the reconciled object in Terminating forever.
            text = "controller %s: %s %s gets no owner and will stay; delete it in the finalizer: %s"
            _log.warning(text, reconcile.controller, resource, key, error)
        del deferred[write_id]


async def _add_owner(reconcile: ReconcileWriter, resource: Resource, key: str, uid: str, reference: Reference) -> None:
    """Patch the reference into an object that still has no owner.

    This bypasses the pipeline, which would drop a reference to a terminating owner.
    """
    assert reconcile.reconciled
    owner = await reconcile.writer.read(reconcile.reconciled.resource, reconcile.key)
    if owner and ORPHAN in owner.metadata.finalizers:
        return  # the owner was deleted a second time, now with --cascade=orphan
    live = await reconcile.writer.read_by_patch(resource, key)
    if live is None or live.uid != uid or references_of(live):
        return  # the object was deleted or recreated, or someone has given it an owner
    metadata = {"uid": uid, "resourceVersion": live.resource_version, "ownerReferences": [reference]}
    await reconcile.write(resource, key, Request.merge_patch({"metadata": metadata}))
