"""Run a verb through the stages that all writes share. The package docstring describes the stages."""

from __future__ import annotations

from functools import partial

from informer.controller.writes.ownership.check import check_owner_references
from informer.controller.writes.record.recording import record_write
from informer.controller.writes.send.sending import send_attempt
from informer.controller.writes.verb import Attempt, Verb
from informer.core.errors import ApiError
from informer.core.objects import KubeObject


async def execute(verb: Verb) -> KubeObject | None:
    """Perform a write and return the resulting object, or None if a delete found nothing to delete.

    Stage 1 has already happened: a verb encodes its body in its constructor, because the caller may modify the original
    as soon as it yields to the event loop. The other stages wait for earlier writes of this reconcile to the same
    object, share one time limit, and continue if the reconcile is cancelled (see `send/calls.py`).
    """
    return await verb.reconcile.calls.run(verb.resource, verb.key, partial(_run_stages, verb), undo=verb.undo)


async def _run_stages(verb: Verb) -> KubeObject | None:
    unchanged = await verb.detect_noop_early()
    if unchanged is not None:
        return unchanged

    attempt = Attempt.first(verb.body, await verb.choose_base())
    while True:
        verb.plan(attempt)
        try:
            # Stage 2: detect a no-op.
            unchanged = await verb.detect_noop(attempt)
            if unchanged is not None:
                return unchanged

            # Stage 3: check ownership and owner references.
            await verb.check_ownership(attempt)
            await check_owner_references(verb, attempt)

            # Stage 4: send.
            response = await send_attempt(verb, attempt)
        except ApiError as error:
            attempt = attempt.next(verb.body, await verb.recover(attempt, error))
            continue
        if response is None:
            return None

        # Stage 5: record.
        await record_write(verb, attempt, response)
        if not verb.needs_another_request(response):
            return response
        attempt = attempt.next(verb.body, response)
