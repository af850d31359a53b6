"""The entry point of stage 5: record a write that the server has accepted."""

from __future__ import annotations

from informer.controller.writes.ownership.deferred_owners import defer_owner
from informer.controller.writes.ownership.owner_references import references_of
from informer.controller.writes.verb import Attempt, Verb
from informer.core.objects import KubeObject


async def record_write(verb: Verb, attempt: Attempt, response: KubeObject) -> None:
    """Add a write to the history of the reconciled key. `History.end_reconcile` and `Run` act on it later."""
    reconcile = verb.reconcile
    history = reconcile.history

    earlier = history.add(verb.write_id, verb.history_record(attempt, response))
    if earlier is not None:
        history.fights += await verb.find_fights(attempt, response, earlier)

    evidence = verb.loop_evidence(attempt, response)
    if evidence is not None:
        history.hot_loop.evidence.append(evidence)

    if references_of(verb.body):
        history.add_owners(response)

    if reconcile.finalizing:
        write_id = (verb.resource, verb.key, verb.write_id[2])  # with the real key, even if the name was generated
        defer_owner(reconcile, write_id, response, await verb.wanted_owners(), created=attempt.base is None)
