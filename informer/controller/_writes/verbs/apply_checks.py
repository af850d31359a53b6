"""The checks that refuse an apply, and the reads and dry runs that they need. `ownership/` has their rules."""

from collections.abc import Sequence

from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import Entry, entries
from informer.controller._writes.ownership import adoption, atomic_values, provenance, replicas, shared_fields
from informer.controller._writes.ownership.owner_references import Reference
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.history import WriteRecord
from informer.controller._writes.verb import Attempt
from informer.controller._writes.verbs.apply_decisions import is_permitted
from informer.controller._writes.verbs.apply_request import dry_run_with_force
from informer.controller._writes.verbs.apply_spec import ApplySpec


async def require_appliable(
    reconcile: ReconcileWriter,
    spec: ApplySpec,
    base: KubeObject,
    wanted: Sequence[Reference],
    last: WriteRecord | None,
    *,
    takes_fields: bool,
) -> None:
    """Raise if the object is someone else's, or if the apply would undo what another object's reconcile has applied."""
    resource = spec.resource
    if spec.checks_ownership:
        permitted = is_permitted(spec, base, last, provenance.contributors(reconcile, base))
        await adoption.require_appliable(
            reconcile,
            resource,
            base,
            wanted,
            adopt=spec.adopt,
            shared=spec.shared,
            is_permitted=permitted,
            takes_fields=takes_fields,
        )
    if spec.shared or spec.adopt:
        return  # no other reconcile uses a shared apply's field manager
    await adoption.require_no_other_parent(reconcile, resource, base, wanted, spec.manager)
    if spec.is_reconciled:
        await adoption.require_content_kept(reconcile, resource, base, spec.body)
    elif wanted:
        adoption.require_not_shared(reconcile, resource, base)


async def require_replicas_kept(
    reconcile: ReconcileWriter, spec: ApplySpec, attempt: Attempt, last: WriteRecord | None
) -> None:
    """Raise if a body without `replicas` would scale a workload down."""
    if not replicas.is_omitted(spec.resource, spec.body):
        return
    if spec.shared and reconcile.finalizing:
        return  # a cleanup must be able to release its fields
    base = attempt.comparable_base
    if base is None and attempt.has_precondition:
        return  # the request can only create the object
    if base and entries(base):
        may_be_removed = replicas.is_released(base, spec.manager, spec.take_from)
    elif last and last.omits_replicas:
        # Other reconciles use the field manager of a plain apply too, so only a repeated body is trusted.
        may_be_removed = not spec.shared and last.digest != spec.digest
    else:
        may_be_removed = True
    if not may_be_removed:
        return
    live = await reconcile.read(spec.resource, spec.key, by_patch=True)  # a cache may be stale, or may lack the value
    if live and replicas.is_released(live, spec.manager, spec.take_from):
        replicas.require_kept(spec.resource, live, spec.manager, spec.take_from, shared=spec.shared)
        attempt.depend_on(live)  # the field's other owner may be releasing it too


async def require_lists_kept(reconcile: ReconcileWriter, spec: ApplySpec, attempt: Attempt) -> None:
    """Raise if an apply to the reconciled object would replace another manager's atomic list or map."""
    if attempt.comparable_base is None or spec.adopt:
        return
    if not spec.is_reconciled or not atomic_values.may_be_in(spec.body):
        return

    stored = await atomic_values.with_managers(reconcile, spec.resource, attempt.comparable_base)
    ours = {spec.manager}
    if spec.shared and not await adoption.was_applied_by_other_reconcile(reconcile, stored):
        ours.add(reconcile.writer.name)  # the controller may be switching to `shared=True`

    def is_another_managers(entry: Entry) -> bool:
        # Our own edits count too, because an edit that adds one item becomes the owner of everyone's items.
        manager = entry.get("manager")
        is_our_apply = manager in ours and entry.get("operation") == "Apply"
        return not is_our_apply and manager not in spec.take_from

    at_risk = atomic_values.at_risk(stored, spec.body, is_another_managers)
    if at_risk:
        result = await dry_run_with_force(reconcile, spec, Attempt(spec.body, spec.body, stored, stored))
        if result:  # otherwise the object is gone, which the apply itself will report
            atomic_values.require_kept(spec.resource, stored, result, at_risk, may_add=False)
    attempt.depend_on(stored)


async def require_takeable(
    reconcile: ReconcileWriter, spec: ApplySpec, attempt: Attempt, last: WriteRecord | None
) -> None:
    """Raise if a shared apply with force would take a protected field.

    The dry run and the write have the same precondition, so the write takes exactly the fields that the dry run shows.
    """
    assert attempt.comparable_base
    await adoption.require_no_earlier_owner(reconcile, spec.resource, attempt.comparable_base)
    result = await dry_run_with_force(reconcile, spec, attempt)
    if result:  # otherwise the object is gone, which the apply itself will report
        stored = await atomic_values.with_managers(reconcile, spec.resource, attempt.comparable_base)
        once_held = last.held if last and last.uid == stored.uid else frozenset()
        has_other_parent = await adoption.other_parent(reconcile, stored, ()) is not None
        shared_fields.require_takeable(
            reconcile, spec.resource, spec.manager, stored, result, once_held, has_other_parent=has_other_parent
        )
