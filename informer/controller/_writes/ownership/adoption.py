"""Decide whether a call may apply, reuse or delete an existing object, and raise the error that says why not.

`provenance.is_own` tells whether an object is the operator's own. Any other object must be adopted first, and an object
of another controller is not adopted.
"""

import asyncio
import logging
import math
from collections.abc import Mapping, Sequence
from typing import Any, NoReturn

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import LeftUnchanged, RetryError
from informer.controller._writes.managed_fields import StepLookup, applied_fields, applied_paths, field_text, owner_uids
from informer.controller._writes.ownership.owner_references import (
    Reference,
    controller_of,
    controller_reference,
    identity,
    references_of,
)
from informer.controller._writes.ownership.provenance import (
    APPLIED_BY_ANNOTATION,
    contributor_names,
    contributors,
    creator_name,
    hand_over_command,
    has_creator,
    is_own,
    is_reconciled_or_its_child,
    owns_applied_by,
)
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request

_log = logging.getLogger("informer.controller")

_COLLECTION_SECONDS = 300.0
"""How long the garbage collector may take to delete a dependent before we warn."""


async def require_appliable(
    reconcile: ReconcileWriter,
    resource: Resource,
    obj: KubeObject,
    wanted: Sequence[Reference],
    *,
    adopt: bool,
    shared: bool,
    is_permitted: bool,
    takes_fields: bool,
) -> None:
    """Raise unless an apply may write an existing object.

    Args:
        reconcile: The reconcile that makes the apply.
        resource: The resource of the object.
        obj: The existing object.
        wanted: The owner references that the apply would set.
        adopt: The caller has passed `adopt=True`.
        shared: The caller has passed `shared=True`.
        is_permitted: The apply may write the object even if nothing in it shows that it is the operator's own.
        takes_fields: The apply has a `take_fields_of` that would take fields from other field managers.

    Raises:
        ValueError: The object belongs to another controller, or would have to be adopted.
        RetryError: The object is about to be garbage collected with a predecessor of the reconciled object.
    """
    if is_reconciled_or_its_child(reconcile, obj):
        return
    may_write = adopt or is_permitted or is_own(reconcile, resource, obj)
    sharing = f"{'omit adopt=False and ownerReferences' if shared else 'pass shared=True'} to only add fields"
    controller = controller_of(references_of(obj))
    if controller:
        names_controller = controller["uid"] in {one["uid"] for one in wanted}
        leaves_controller_alone = not takes_fields and not controller_of(wanted)
        if may_write and (names_controller or leaves_controller_alone):
            return
        if not (_is_never_collected(reconcile, obj) and await _is_predecessor(reconcile, controller)):
            await _reject_controlled(reconcile, resource, obj, controller, sharing)
        if not adopt:
            raise LeftUnchanged(resource, obj.key, "belongs to another controller").error(
                f"{resource} {obj.key} belongs to another {controller['kind']} named {controller['name']}."
                " If that was deleted, pass adopt=True to take the object over, because Kubernetes never collects it"
            )
    elif not may_write:
        raise LeftUnchanged(resource, obj.key, "belongs to someone else").error(
            f"{resource} {obj.key} exists and this operator has not made it, so it stays unchanged."
            f" Choose another name, {sharing}, or pass adopt=True to {'write' if shared else 'take over'} all such objects."
            f" To make it the operator's own, as after a restore, run: {hand_over_command(reconcile, resource, obj)}"
        )


async def other_parent(reconcile: ReconcileWriter, obj: KubeObject, wanted: Sequence[Reference]) -> Reference | None:
    """Return an object's controller if the `Manager` reconciles that kind, unless it is this or a wanted owner."""
    controller = controller_of(references_of(obj))
    if controller is None or controller["uid"] in {reconcile.uid, *(one["uid"] for one in wanted)}:
        return None
    group, kind, _, _ = identity(controller)
    for informer in reconcile.writer.reconciled_informers().values():
        if informer.resource.group == group and await reconcile.writer.kind_of.matches(informer.resource, kind):
            return controller
    return None


async def require_no_other_parent(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, wanted: Sequence[Reference], manager: str
) -> None:
    """Raise if an apply would replace the one that the same field manager has made for another parent.

    That would remove the other parent's fields and its owner reference, whatever the new body has. The reconciled
    object is no exception, because it may be the child of an object that another controller reconciles.
    """
    parent = await other_parent(reconcile, obj, wanted)
    if parent and parent["uid"] in owner_uids(obj, {manager}):
        await require_no_earlier_owner(reconcile, resource, obj)
        # The parent would restore its child after `adopt=True`, so the two controllers would fight.
        advice = ", or use patch" if obj.uid == reconcile.uid else " to only add fields, or adopt=True to replace them"
        raise LeftUnchanged(resource, obj.key, "was applied for another object").error(
            f"{resource} {obj.key} was applied for {parent['kind']} {parent['name']}, and this apply would remove those"
            f" fields and that owner. Pass shared=True{advice}"
        )


async def was_applied_by_other_reconcile(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether the main field manager's apply to the reconciled object is that of another object's reconcile."""
    manager = reconcile.writer.name
    parent = await other_parent(reconcile, obj, ())
    is_child = parent is not None and parent["uid"] in owner_uids(obj, {manager})
    return is_child or owns_applied_by(obj, manager)


async def require_content_kept(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, body: Mapping[str, Any]
) -> None:
    """Raise if an apply to the reconciled object would remove content that another object's reconcile has applied."""
    if not await was_applied_by_other_reconcile(reconcile, obj):
        return
    lookup = StepLookup()
    content = (path for path in applied_paths(obj, reconcile.writer.name) if path[0] != "f:metadata")
    removed = [path for path in content if not lookup.has_field(body, path)]
    if removed:
        raise LeftUnchanged(resource, obj.key, "was applied for another object").error(
            f"{resource} {obj.key} was applied by another reconcile, and this apply would remove its"
            f" {field_text(min(removed))}. Pass shared=True, or use patch"
        )


def require_not_shared(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> None:
    """Raise if a first owner would get an object deleted that consists of the contributions for other objects."""
    if references_of(obj) or reconcile.writer.name in applied_fields(obj):
        return  # in the second case it may be a child that was orphaned, or that was applied with `owned=False`
    if contributors(reconcile, obj) - contributor_names(reconcile):
        raise LeftUnchanged(resource, obj.key, "is shared by other objects").error(
            f"{resource} {obj.key} has fields that other reconciles have applied with shared=True, and they would be"
            " deleted with its owner. Choose another name, pass shared=True, or pass adopt=True to become the owner"
        )


async def require_reusable(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, wanted: Sequence[Reference]
) -> None:
    """Raise if `get_or_create` has found the child of another parent, because that is deleted with that parent.

    An object that another program provides, such as the Secret of a SealedSecret, may be used.
    """
    controller = controller_of(references_of(obj))
    if controller is None or is_reconciled_or_its_child(reconcile, obj):
        return
    await require_no_earlier_owner(reconcile, resource, obj)
    wanted_controller = controller_of(wanted)
    if wanted_controller is None or wanted_controller["uid"] == controller["uid"]:
        return
    if await _is_of_reconciled_kind(reconcile, controller) or is_own(reconcile, resource, obj):
        remedy = "pass owned=False and no ownerReferences to use an object that is deleted with that controller"
        await _reject_controlled(reconcile, resource, obj, controller, remedy)


async def reuse_depends_on_managers(reconcile: ReconcileWriter, obj: KubeObject, wanted: Sequence[Reference]) -> bool:
    """Return whether `require_reusable` needs `managedFields` to recognize the child of a parent of another kind."""
    parent = await other_parent(reconcile, obj, wanted) if controller_of(wanted) else None
    return parent is not None and not await _is_of_reconciled_kind(reconcile, parent)


async def is_foreign(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is someone else's, so that `delete` must leave it unless the caller insists."""
    references = references_of(obj)
    if reconcile.reconciled and reconcile.uid in {obj.uid, *(one["uid"] for one in references)}:
        return False
    controller = controller_of(references)
    if controller and await _is_of_reconciled_kind(reconcile, controller):
        return True  # the operator may have made it, but for another parent
    return not is_own(reconcile, resource, obj)


def is_dependent(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether we have made the reconciled object the controller of an object, or an owner at its creation."""
    reference = next((one for one in obj.metadata.owner_references if one.uid == reconcile.uid), None)
    if reference is None:
        return False
    managers = {creator_name(reconcile), reconcile.writer.name} if reference.controller else {creator_name(reconcile)}
    return reference.uid in owner_uids(obj, managers)


async def disown(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> KubeObject:
    """Remove the reference to the reconciled object. An apply cannot do that if `create`, for example, has set it."""
    others = [one for one in references_of(obj) if one["uid"] != reconcile.uid]
    metadata: dict[str, object] = {
        "uid": obj.uid,
        "resourceVersion": obj.resource_version,
        "ownerReferences": others or None,
    }
    if has_creator(reconcile, obj):  # the reference may be its only field, and so the only evidence that it is ours
        metadata["annotations"] = {APPLIED_BY_ANNOTATION: reconcile.writer.name}
    request = Request.merge_patch({"metadata": metadata})._replace(query={"fieldManager": creator_name(reconcile)})
    return await reconcile.write(resource, obj.key, request)


async def _is_of_reconciled_kind(reconcile: ReconcileWriter, owner: Reference) -> bool:
    if reconcile.reconciled is None:
        return False
    return identity(owner)[:2] == identity(await controller_reference(reconcile))[:2]


async def _reject_controlled(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, controller: Reference, remedy: str
) -> NoReturn:
    await require_no_earlier_owner(reconcile, resource, obj)
    raise LeftUnchanged(resource, obj.key, "belongs to another controller").error(
        f"{resource} {obj.key} belongs to another controller: {controller['kind']} {controller['name']}."
        f" Choose another name, or {remedy}"
    )


async def require_no_earlier_owner(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> None:
    """Raise RetryError if an object is controlled by a deleted predecessor of the reconciled object.

    The predecessor had the same name and another uid. The garbage collector is about to delete its dependents.
    """
    controller = controller_of(references_of(obj))
    if controller is None or reconcile.namespace not in {"", obj.namespace}:
        return  # a cluster-scoped object is never collected, and in another namespace the controller is a namesake
    if await _is_predecessor(reconcile, controller):
        earlier = f"{controller['kind']} {controller['name']}"
        _warn_if_not_collected(reconcile, resource, obj, earlier)
        raise RetryError(f"{resource} {obj.key} still belongs to an earlier {earlier}, with which it goes")


async def _is_predecessor(reconcile: ReconcileWriter, owner: Reference) -> bool:
    """Return whether an owner has the kind and the name of the reconciled object, but another uid."""
    if reconcile.reconciled is None or owner["uid"] == reconcile.uid:
        return False
    return identity(owner)[:3] == identity(await controller_reference(reconcile))[:3]


def _is_never_collected(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether an object is cluster-scoped, so that the garbage collector ignores owners of a namespaced kind."""
    return bool(reconcile.namespace) and not obj.namespace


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
