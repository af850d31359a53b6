"""Removes a controller's finalizer after a successful cleanup, even from an object that changes all the time."""

from collections.abc import Collection

from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer.controller._reconcile.context import Context
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.fights import spec_revision

_RETRIES = 5


async def remove_finalizer(context: Context, writes: ReconcileWriter, name: str, formerly: Collection[str]) -> None:
    """Remove a finalizer and its earlier names from the object being reconciled.

    The first conflict fails the reconcile, because the cleanup may have acted on a stale object and must run again. But
    a cleanup that takes longer than the interval between another client's writes would get a conflict every time. So
    after a repeated conflict only the removal is retried, provided that the spec has not changed.
    """
    retries = _RETRIES if context.failures and writes.history.races else 0
    for retries_left in range(retries, -1, -1):
        try:
            await context._set_finalizer(name, present=False, formerly=formerly)
        except ApiError as error:
            if is_gone(error):
                return  # The cache was stale, and nothing is left to do.
            if error.status != 409 or error.retry_after or not retries_left:
                raise
            if not await _refresh(writes):
                raise
        else:
            return


async def _refresh(writes: ReconcileWriter) -> bool:
    """Read the live object for the next attempt. Return whether it has changed, but only in its status or metadata."""
    assert writes.reconciled
    resource = writes.reconciled.resource
    before = writes.observed.last_seen(resource, writes.key)
    assert before
    live = await writes.read(resource, writes.key)
    if live is None or live.uid != before.uid or live.resource_version == before.resource_version:
        return False
    if not isinstance(before, KubeObject) or is_partial(before) or writes.observed.may_be_decoded(resource, before):
        return live.metadata.generation == before.metadata.generation  # We have no spec to compare.
    return spec_revision(live) == spec_revision(before)
