"""Choose the *base* of an apply: the state of the object that its first attempt is planned against.

A live read costs a request, so it is made only where the cache could lead to a wrong result that no 409 would correct.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._failures import RetryError
from informer.controller._writes.managed_fields import entries, is_partial
from informer.controller._writes.ownership.adoption import other_parent
from informer.controller._writes.ownership.owner_references import Reference
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.history import WriteRecord
from informer.controller._writes.verbs.apply_decisions import needs_live_base
from informer.controller._writes.verbs.apply_spec import ApplySpec

type _Check = Callable[[KubeObject], Awaitable[None]]


async def choose_base(
    reconcile: ReconcileWriter,
    spec: ApplySpec,
    cached: KubeObject | None,
    last: WriteRecord | None,
    wanted: Sequence[Reference],
    check_ownership: _Check,
) -> KubeObject | None:
    """Return the base, or None if the object is assumed not to exist.

    Args:
        reconcile: The reconcile that makes the apply.
        spec: The arguments of the apply.
        cached: The newest known state of the object.
        last: The record of the last apply by the same field manager.
        wanted: The owner references that the apply would set.
        check_ownership: Raises if a state of the object must be left alone.
    """
    observed = reconcile.observed
    read = partial(reconcile.read, spec.resource, spec.key, by_patch=True)
    if _only_a_read_can_prove_noop(reconcile, spec, cached, last):
        live = await _read_if_permitted(reconcile, spec)
        if live:
            return live

    may_be_stale = cached is not None and last is None and observed.newest_if_current(spec.resource, spec.key) is None
    if needs_live_base(spec, cached, may_be_stale=may_be_stale):
        return await read()
    if cached and await _may_hide_other_parent(reconcile, spec, cached, wanted):
        return await read()
    if not spec.depends_on_base:
        return cached

    # A refusal is raised locally, so it must not rest on an old record, or on a state that an informer has stripped.
    base = cached or (last.uncached if last else None)
    is_reliable = cached and entries(cached) and not observed.may_be_decoded(spec.resource, cached)
    if base and not is_reliable and await _raises(check_ownership, base):
        return await read()
    return base


def _only_a_read_can_prove_noop(
    reconcile: ReconcileWriter, spec: ApplySpec, cached: KubeObject | None, last: WriteRecord | None
) -> bool:
    """Return whether this repeats our last apply, while the informer keeps too little to show that it is a no-op.

    Sending the apply again would cost the same as a read. But a mutating webhook may change the object on every
    write, which would trigger another reconcile, and so on without end.
    """
    if last is None or last.digest != spec.digest or last.fingerprint is None:
        return False
    if cached is None and spec.must_not_create:
        return False  # it is read in any case
    if cached and entries(cached) and not is_partial(cached):
        return False
    if last.uncached is None:
        return True
    # If no informer can see the object, a webhook's change triggers nothing.
    informers = reconcile.writer.informers_of(spec.resource)
    return any(informer.selects(last.uncached) is not False for informer in informers)


async def _read_if_permitted(reconcile: ReconcileWriter, spec: ApplySpec) -> KubeObject | None:
    """Read the object without a dry-run patch, whose response a mutating webhook would also change."""
    try:
        return await reconcile.read(spec.resource, spec.key)
    except ApiError as error:
        if error.status != 403:
            raise
        return None


async def _may_hide_other_parent(
    reconcile: ReconcileWriter, spec: ApplySpec, cached: KubeObject, wanted: Sequence[Reference]
) -> bool:
    """Return whether only the missing `managedFields` would show if the apply undoes that of another parent."""
    if spec.shared or spec.adopt or entries(cached):
        return False
    # A child that repeats the reference to its parent may still remove the parent's content.
    return await other_parent(reconcile, cached, () if spec.is_reconciled else wanted) is not None


async def _raises(check_ownership: _Check, obj: KubeObject) -> bool:
    try:
        await check_ownership(obj)
    except ValueError, RetryError:
        return True
    return False
