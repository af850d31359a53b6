"""Run a verb through the stages that all writes share. The package docstring describes the stages."""

import asyncio
from functools import partial

from msgspec.structs import replace

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.ownership.block_owner_deletion import BlockOwnerDeletion
from informer.controller._writes.ownership.deferred_owners import defer_owner
from informer.controller._writes.ownership.owner_references import references_of
from informer.controller._writes.reconcile_writer import may_have_been_stored
from informer.controller._writes.states.baseline import Baseline
from informer.controller._writes.verb import Attempt, Base, Verb


async def execute(verb: Verb) -> KubeObject | None:
    """Perform a write and return the resulting object, or None if a delete found nothing to delete.

    Stage 1 has already happened: a verb encodes its body in its constructor, because the caller may modify the original
    as soon as it yields to the event loop. (Only an edit computes its body anew for each attempt.) The other stages
    wait for earlier writes of this reconcile to the same object, share one time limit, and continue if the reconcile is
    cancelled (see `calls.py`).
    """
    return await verb.reconcile.calls.run(verb.resource, verb.key, partial(_run, verb), undo=verb.undo)


async def _run(verb: Verb) -> KubeObject | None:
    unchanged = await verb.detect_noop_early()
    if unchanged is not None:
        return unchanged
    if not verb.turn_group:
        return await _run_stages(verb)
    async with verb.reconcile.writer.turn(verb.turn_group, verb.resource, verb.key):
        return await _run_stages(verb)


async def _run_stages(verb: Verb) -> KubeObject | None:
    attempt = _plan(verb, await verb.choose_base(), retries=0)
    while True:
        try:
            # Stage 2: detect a no-op.
            unchanged = await verb.detect_noop(attempt)
            if unchanged is not None:
                _update_baselines(verb, attempt, unchanged)
                return unchanged

            # Stage 3: check the fields, ownership and owner references.
            await verb.reject_ignored_fields(attempt)
            await verb.check_ownership(attempt)
            await verb.check_lists(attempt)
            await verb.check_owner_references(attempt)

            # Stage 4: send.
            response = await _send(verb, attempt)
        except (ApiError, asyncio.CancelledError) as error:
            if attempt.reached_send and may_have_been_stored(error):
                _update_baselines(verb, attempt, None)
            if not isinstance(error, ApiError):
                raise
            attempt = _plan(verb, await verb.recover(attempt, error), retries=attempt.retries + 1)
            continue
        if response is None:
            return None

        # Stage 5: record.
        _update_baselines(verb, attempt, response)
        await _record(verb, attempt, response)
        if not verb.needs_another_request(response):
            return response
        attempt = _plan(verb, response, retries=attempt.retries + 1)


def _plan(verb: Verb, base: Base | None, *, retries: int) -> Attempt:
    """Return a new attempt, planned against a state of the object."""
    intended = verb.intended(base)
    comparable_base = base if isinstance(base, KubeObject) else None
    attempt = Attempt(intended=intended, body=intended, base=base, comparable_base=comparable_base, retries=retries)
    verb.plan(attempt)
    return attempt


async def _send(verb: Verb, attempt: Attempt) -> KubeObject | None:
    """Send the request of an attempt, and return the object in the response.

    If the pipeline has added a reference to the reconciled object, that reference gets `blockOwnerDeletion: true`. If
    the server does not permit that, the request is sent a second time without it.
    """
    attempt.reached_send = True
    await verb.prepare(attempt)
    if not (verb.owned and attempt.owners):
        return await verb.send(await verb.request(attempt))

    blocking = BlockOwnerDeletion(verb.reconcile, verb.resource, attempt.base)
    non_blocking_owners = attempt.owners
    attempt.set_owners(blocking.add_to(non_blocking_owners))
    try:
        return await verb.send(await verb.request(attempt))
    except ApiError as error:
        if attempt.owners == non_blocking_owners or not blocking.is_rejection(error):
            raise

    # The owner may have been deleted while the first request was in flight.
    attempt.owners_checked = False
    await verb.check_owner_references(attempt)
    response = await verb.send(await verb.request(attempt))
    blocking.remember_rejection()
    return response


def _update_baselines(verb: Verb, attempt: Attempt, result: KubeObject | None) -> None:
    """Add a sent or skipped write to what the caller knows of the object. `result` is None if the outcome is unknown."""
    baselines = verb.reconcile.baselines
    baselines.forget_other_versions(verb.resource, verb.key)
    is_status = verb.subresource == "status"
    if not (is_status or baselines.of(verb.resource, verb.key)):
        return  # finding the fields of an apply is costly
    fields = verb.written_fields(attempt, result)
    if fields is None:
        baselines.forget(verb.resource, verb.key)
        return
    base_version = attempt.base.resource_version if attempt.reached_send and attempt.base else None
    is_whole_object = result is not None and verb.subresource != "scale" and not is_partial(result)
    if is_whole_object and not attempt.reached_send:
        fields = baselines.without_values(fields)  # the result has them, and a reconcile may skip any number of writes

    def update(baseline: Baseline) -> None:
        if result is None:
            baseline.add_uncertain(fields)
            return
        baseline.add_fields(fields, result if is_whole_object else None)
        if base_version is not None:
            baseline.add_version(base_version, result.resource_version)

    if is_status:
        baselines.update_status(verb.resource, verb.key, update, result.resource_version if result else "")
    else:
        for baseline in baselines.of(verb.resource, verb.key):
            update(baseline)


async def _record(verb: Verb, attempt: Attempt, response: KubeObject) -> None:
    """Add a write to the history of the reconciled key. `History.end_reconcile` and `ReconcileTask` act on it later."""
    reconcile = verb.reconcile
    history = reconcile.history

    record = verb.history_record(attempt, response)
    if history.metadata_checks is not None and _can_change_metadata(verb):
        get_cached = partial(reconcile.writer.cached, verb.resource, verb.key)
        record = replace(record, metadata_check=history.metadata_checks.start(response, get_cached))
        if attempt.comparable_base is not None:
            history.add_own_metadata_write(verb.write_id, attempt.comparable_base, response)
    earlier = history.add(verb.write_id, record)
    if earlier is not None:
        history.add_fights(await verb.find_fights(attempt, response, earlier), earlier)

    evidence = verb.loop_evidence(attempt, response)
    if evidence is not None:
        history.hot_loop.evidence.append(evidence)

    if references_of(attempt.intended):
        history.add_owners(response)

    if reconcile.finalizing:
        write_id = (verb.resource, verb.key, verb.write_id[2])  # with the real key, even if the name was generated
        wanted = await verb.wanted_owners(attempt.intended)
        await defer_owner(reconcile, write_id, response, wanted, created=attempt.base is None)


def _can_change_metadata(verb: Verb) -> bool:
    """Return whether a write can change the labels or annotations of the reconciled object."""
    return verb.targets_reconciled_object and not verb.subresource
