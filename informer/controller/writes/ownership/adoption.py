"""Decide whether an existing object is the operator's to write, or would have to be adopted first.

An object is the operator's own if the reconciled object is its controller. An object without a controller is the
operator's own if one of the operator's field managers has created it or applied fields in it. An object of another
controller is never adopted.
"""

from __future__ import annotations

import asyncio
import logging
import math
import shlex
from collections.abc import Sequence

from informer.controller.failures import RetryError
from informer.controller.writes.managed_fields import applied_fields, entries, manager_name, owner_uids
from informer.controller.writes.ownership.owner_references import (
    Reference,
    controller_of,
    controller_reference,
    identity,
    references_of,
)
from informer.controller.writes.reconcile_writer import ReconcileWriter
from informer.controller.writes.send.request import Request
from informer.core.objects import KubeObject
from informer.core.resource import Resource

_log = logging.getLogger("informer.controller")

MARKER_ANNOTATION = "kube-informer/applied-by"
"""An annotation that we apply so that we still own one field after a person has edited all the others.

Its value is never read. What counts is that `managedFields` lists it under one of the operator's field managers.
"""
_HAND_OVER_ANNOTATION = "kube-informer/handed-over-to"
"""The annotation with which a person makes an object the operator's own."""
_COLLECTION_SECONDS = 300.0
"""How long the garbage collector may take to delete a dependent before we warn."""


def creator_name(reconcile: ReconcileWriter) -> str:
    """Return the field manager for objects that are created once.

    It differs from the operator's usual field manager, whose next apply would remove the fields set at creation.
    """
    return manager_name(reconcile.writer.name, "created")


def owns_marker(obj: KubeObject, manager: str) -> bool:
    """Return whether a field manager has applied the marker annotation."""
    fields = applied_fields(obj).get(manager, {})
    return f"f:{MARKER_ANNOTATION}" in fields.get("f:metadata", {}).get("f:annotations", {})


async def preserve_marker(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, manager: str) -> None:
    """Apply the marker under `creator_name` before a shared field manager releases it, so that the object stays ours.

    The first release does this and not the last, because concurrent releases cannot tell which of them is the last.
    """
    if _has_creator(reconcile, obj):
        return  # the object stays ours anyway, and this apply would remove the fields that it was created with
    if owns_marker(obj, manager):
        body = await _marker_body(reconcile, resource, obj)
        await reconcile.write(resource, obj.key, Request.apply(body, creator_name(reconcile), force=True))


async def require_no_earlier_owner(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> None:
    """Raise RetryError if an object is controlled by a deleted predecessor of the reconciled object.

    The predecessor had the same name and another uid. The garbage collector is about to delete its dependents.
    """
    controller = controller_of(references_of(obj))
    if reconcile.reconciled is None or controller is None or controller["uid"] == reconcile.uid:
        return
    if identity(controller)[:3] == identity(await controller_reference(reconcile))[:3]:
        earlier = f"{controller['kind']} {controller['name']}"
        _warn_if_not_collected(reconcile, resource, obj, earlier)
        raise RetryError(f"{resource} {obj.key} still belongs to an earlier {earlier}, with which it goes")


def _warn_if_not_collected(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, owner: str) -> None:
    """Warn once about a dependent that outlasts `_COLLECTION_SECONDS`, because a RetryError is only logged at INFO.

    If an owner is recreated while the garbage collector is disconnected, the collector misses it until it restarts.
    """
    now = asyncio.get_running_loop().time()
    deadlines = reconcile.history.collection_deadlines
    if now < deadlines.setdefault(obj.uid, now + _COLLECTION_SECONDS):
        return
    deadlines[obj.uid] = math.inf
    text = (
        "controller %s: %s waits for %s %s, which still belongs to an earlier %s and has not been garbage-collected;"
        " see docs/on-call.md#a-child-of-a-deleted-owner-remains"
    )
    extra = {"controller": reconcile.controller, "key": reconcile.key}
    _log.warning(text, reconcile.controller, reconcile.key, resource, obj.key, owner, extra=extra)


async def needs_adoption(
    reconcile: ReconcileWriter,
    resource: Resource,
    obj: KubeObject,
    wanted: Sequence[Reference],
    *,
    adopt: bool | None,
    shared: bool,
    takes_fields: bool,
    written_before: bool,
) -> bool:
    """Return whether an apply would adopt an object that the operator did not create.

    Args:
        reconcile: The reconcile that makes the apply.
        resource: The resource of the object.
        obj: The existing object.
        wanted: The owner references that the apply would set.
        adopt: The `adopt` argument of `Context.apply`.
        shared: The apply uses a field manager per reconciled object.
        takes_fields: The apply would take fields from other field managers.
        written_before: This process has applied to the object before. The object then counts as the operator's own,
            even if other field managers have since taken all of its fields.

    Raises:
        ValueError: The object belongs to another controller, or would be adopted although `adopt` is False.
        RetryError: The object is about to be garbage collected with a predecessor of the reconciled object.
    """
    if obj.uid == reconcile.uid:
        return False
    controller = controller_of(references_of(obj))
    if controller and controller["uid"] == reconcile.uid:
        return False

    is_our_work = written_before or _has_our_fields(reconcile, obj, shared=shared)
    if controller:
        keeps_controller = controller["uid"] in {one["uid"] for one in wanted}
        if keeps_controller and (is_our_work or adopt is not False):
            return False  # the caller has named this controller in the body
        takes_nothing = not takes_fields and not controller_of(wanted)
        if takes_nothing and adopt is not False:
            return False  # the apply only adds a further, non-controlling owner
        await require_no_earlier_owner(reconcile, resource, obj)
        raise ValueError(
            f"{resource} {obj.key} belongs to another controller: {controller['kind']} {controller['name']}"
        )

    if is_our_work:
        return False
    if adopt is False:
        command = _hand_over_command(reconcile, resource, obj)
        raise ValueError(
            f"{resource} {obj.key} exists and this operator has not made it, so it stays unchanged."
            " Choose another name, or pass adopt=True to take over all such objects."
            f" To make it the operator's own, as after a restore, run: {command}"
        )
    return True


def _has_our_fields(reconcile: ReconcileWriter, obj: KubeObject, *, shared: bool) -> bool:
    """Return whether one of the operator's field managers has created an object or applied fields in it.

    Fields that were applied with `shared=True` count only for another shared apply. Contributing to an object does not
    entitle the operator to the whole object.
    """
    if obj.metadata.annotations.get(_HAND_OVER_ANNOTATION) == _hand_over_value(reconcile, obj):
        return True
    operator = reconcile.writer.name
    managers = applied_fields(obj).keys()
    if operator in managers or _has_creator(reconcile, obj):
        return True
    return shared and any(manager.startswith(f"{operator}/") for manager in managers)


def _has_creator(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    creator = creator_name(reconcile)
    return any(entry.get("manager") == creator for entry in entries(obj))


async def _marker_body(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> dict[str, object]:
    """Return the body of an apply that sets only the marker annotation. The uid keeps it from creating anything."""
    operator = reconcile.writer.name
    namespace = {"namespace": obj.namespace} if obj.namespace else {}
    metadata = {"name": obj.name, **namespace, "uid": obj.uid, "annotations": {MARKER_ANNOTATION: operator}}
    return {"apiVersion": resource.api_version, "kind": await reconcile.writer.kind_of(resource), "metadata": metadata}


def _hand_over_value(reconcile: ReconcileWriter, obj: KubeObject) -> str:
    """Return the value of `_HAND_OVER_ANNOTATION`. The uid keeps a copy or a namesake from being handed over too."""
    return f"{reconcile.writer.name}/{obj.uid}"


def _hand_over_command(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> str:
    """Return a command with which a person makes an object the operator's own.

    It must not be a `kubectl apply --server-side`. If the object was made by a client-side apply, then kubectl moves
    all of its fields to the given field manager, and removes those that the new body lacks.
    """
    words = ["kubectl", "annotate", str(resource) if resource.group else resource.plural, obj.name]
    if obj.namespace:
        words += ["-n", obj.namespace]
    return shlex.join([*words, "--overwrite", f"{_HAND_OVER_ANNOTATION}={_hand_over_value(reconcile, obj)}"])


def report_adoption(reconcile: ReconcileWriter, resource: Resource, key: str) -> None:
    """Log a warning and record an Event for an object that was adopted without an explicit `adopt=True`."""
    text = (
        f"took over {resource} {key}, which this operator had not made; it will be deleted with its owner."
        " Pass adopt=False to apply() to leave such objects alone, or adopt=True if this is intended"
    )
    extra = {"controller": reconcile.controller, "key": reconcile.key}
    _log.warning("controller %s: %s %s", reconcile.controller, reconcile.key, text, extra=extra)
    reconciled = reconcile.reconciled
    if reconciled:
        reconcile.writer.events.record(reconciled.resource, reconciled.object, "Adopted", text, warning=True)


def warn_if_not_ours(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, *, shared: bool) -> None:
    """Warn once per resource if an object has passed `adopt=False` only because of an earlier name-only apply."""
    controller = controller_of(references_of(obj))
    if obj.uid == reconcile.uid or (controller and controller["uid"] == reconcile.uid):
        return
    if _has_our_fields(reconcile, obj, shared=shared):
        return
    reconcile.writer.warn_once(
        f"{resource} {obj.key} may belong to another client, but apply(adopt=False) writes to it, because it follows an"
        " apply of only the name. To protect such objects, remove the name-only apply",
        same_as=("not ours", resource),
    )


def warn_if_still_owned(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> None:
    """Warn once per resource if an apply with `owned=False` has left the owner reference that was set at creation."""
    if not any(one.uid == reconcile.uid for one in obj.metadata.owner_references):
        return
    if reconcile.uid not in owner_uids(obj, {creator_name(reconcile)}):
        return
    reconcile.writer.warn_once(
        f"{resource} {obj.key} will still be deleted with its owner, because apply(owned=False) cannot remove an owner"
        " reference that get_or_create() or create() has set. To remove the object's owner references, call"
        ' context.patch_object(resource, name, {"metadata": {"ownerReferences": None}})',
        same_as=("still owned", resource),
    )
