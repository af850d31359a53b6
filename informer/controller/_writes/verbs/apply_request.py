"""Build the body and the request of a server-side apply, for one state of its object.

That state is called `base`. It is None if the object is assumed not to exist.
"""

from typing import Any

from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import entries
from informer.controller._writes.ownership.owner_references import Reference, controller_of, references_of
from informer.controller._writes.ownership.provenance import (
    APPLIED_BY_ANNOTATION,
    creator_name,
    is_default_account,
    lacks_applied_by,
    owns_applied_by,
    sets_no_field,
)
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import object_id
from informer.controller._writes.verb import Attempt, Base
from informer.controller._writes.verbs.apply_spec import ApplySpec, OwnershipMode

_CREATE_ONLY = "1"
"""A resourceVersion that no object has. The server ignores it when creating, and otherwise responds 409."""


def applied_body(
    reconcile: ReconcileWriter, spec: ApplySpec, base: Base | None, owners: list[Reference]
) -> dict[str, Any]:
    """Return all fields that an apply sets, with `owners` in place of the owner references in the caller's body."""
    metadata = dict(spec.body["metadata"])
    if owners:
        metadata["ownerReferences"] = owners
    elif metadata.get("ownerReferences"):
        del metadata["ownerReferences"]
    body = {**spec.body, "metadata": metadata}
    would_leave_no_trace = spec.mode.claims_object and not owners and sets_no_field(body)
    if would_leave_no_trace or _needs_applied_by(reconcile, spec, base):
        metadata["annotations"] = {APPLIED_BY_ANNOTATION: reconcile.writer.name, **(metadata.get("annotations") or {})}
    elif _marks_reconciled_kind(reconcile, spec, base):
        # Keep the value of another operator, which would restore it after each of our applies. Both then own `applied-by`.
        stored = base.metadata.annotations.get(APPLIED_BY_ANNOTATION) if base else None
        value = stored or reconcile.writer.name
        metadata["annotations"] = {APPLIED_BY_ANNOTATION: value, **(metadata.get("annotations") or {})}
    return body


async def apply_request(reconcile: ReconcileWriter, spec: ApplySpec, attempt: Attempt, *, force: bool) -> Request:
    """Return the request for an attempt: the applied body with its type and its preconditions."""
    base = attempt.base
    body = applied_body(reconcile, spec, base, attempt.owners)
    metadata = body["metadata"]
    if base:
        metadata["uid"] = base.uid
    if attempt.has_precondition:
        metadata["resourceVersion"] = base.resource_version if base else _CREATE_ONLY
    metadata |= spec.preconditions
    type_meta = {"apiVersion": spec.resource.api_version, "kind": await reconcile.writer.kind_of(spec.resource)}
    # Under the usual field manager, the next apply of the same name-only body would remove `applied-by`.
    manager = creator_name(reconcile) if spec.mode is OwnershipMode.NAME_ONLY and base is None else spec.manager
    return Request.apply(type_meta | body, manager, force=force)


async def dry_run_with_force(reconcile: ReconcileWriter, spec: ApplySpec, attempt: Attempt) -> KubeObject | None:
    """Return the object as an attempt with force would leave it, or None if it no longer exists."""
    request = await apply_request(reconcile, spec, attempt, force=True)
    return await reconcile.writer.dry_run(spec.resource, spec.key, request)


# ---------------------------------------------------------------------- `applied-by`


def must_mark_afterwards(reconcile: ReconcileWriter, spec: ApplySpec, obj: KubeObject) -> bool:
    """Return whether contributions have made an object, and nothing would show that after a person's edit."""
    if not spec.shared or spec.adopt or spec.mode is OwnershipMode.RELEASE:
        return False
    return not is_default_account(spec.resource, obj) and lacks_applied_by(reconcile, spec.resource, obj)


async def would_look_like_creation(reconcile: ReconcileWriter, spec: ApplySpec, base: KubeObject) -> bool:
    """Return whether a contribution would be the first field of an existing object, in the second of its creation.

    The server records times to the second, so `must_mark_afterwards` would take that object for one that we have created.
    """
    if spec.mode is not OwnershipMode.CONTRIBUTION or entries(base):
        return False
    if is_default_account(spec.resource, base):
        return False
    if reconcile.observed.may_lack_managed_fields(spec.resource, base):
        return False  # every object looks empty, so every apply would need a dry run
    result = await dry_run_with_force(reconcile, spec, Attempt(spec.body, spec.body, base, base))
    return result is not None and must_mark_afterwards(reconcile, spec, result)


def _marks_reconciled_kind(reconcile: ReconcileWriter, spec: ApplySpec, base: Base | None) -> bool:
    """Return whether `applied-by` must tell this apply from those that the object's own reconcile makes.

    Both have the same field manager. The object's own reconcile never adds `applied-by`, but does not remove it either.
    """
    if spec.manager != reconcile.writer.name or not reconcile.writer.reconciles(spec.resource):
        return False
    if spec.mode is OwnershipMode.CONTROLLER:
        # Once it is orphaned, a child without content would look like a user's object that we have labelled.
        return spec.is_part
    own = reconcile.reconciled
    if own and object_id(own.resource, reconcile.key) == object_id(spec.resource, spec.key):  # in any API version
        return isinstance(base, KubeObject) and owns_applied_by(base, spec.manager)
    return not spec.is_name_only


def _needs_applied_by(reconcile: ReconcileWriter, spec: ApplySpec, base: Base | None) -> bool:
    """Return whether only the annotation `applied-by` would show that the object is ours after a person edits its content.

    If a person changes every field that we applied, our entry in `managedFields` disappears. The next apply
    would then reject the operator's own object. A body with only a name leaves no entry to begin with.
    """
    if spec.adopt:
        return False
    if spec.mode is OwnershipMode.CONTRIBUTION:
        # It cannot know whether it creates the object, so `Apply.send` adds `applied-by` afterwards.
        return isinstance(base, KubeObject) and owns_applied_by(base, spec.manager)
    if spec.mode is OwnershipMode.NAME_ONLY:
        return base is None
    if spec.mode not in {OwnershipMode.GIVEN_OWNERS, OwnershipMode.UNOWNED}:
        return False  # the controller reference identifies the object, or it does not matter whose it is
    if spec.is_reconciled:
        return False
    metadata = spec.body["metadata"]
    has_labels_or_annotations = bool(metadata.get("labels") or metadata.get("annotations"))
    if spec.manager == creator_name(reconcile):
        return not (has_labels_or_annotations or references_of(spec.body))  # `delete` needs one of them as evidence
    if spec.manager == reconcile.writer.name:
        if has_labels_or_annotations:
            return False  # these survive an edit of the content just as `applied-by` would
        controller = controller_of(references_of(spec.body))
        return controller is None or controller["uid"] != reconcile.uid

    # A shared apply marks every object that it creates, because a release removes its labels and annotations too.
    if base is None:
        return True
    if has_labels_or_annotations:
        # Keep `applied-by`, but do not become a co-owner.
        return isinstance(base, KubeObject) and owns_applied_by(base, spec.manager)
    return base.metadata.annotations.get(APPLIED_BY_ANNOTATION) == reconcile.writer.name
