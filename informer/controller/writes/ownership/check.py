"""The entry point of stage 3 for owner references, which the pipeline checks for every verb."""

from __future__ import annotations

from informer.controller.writes.ownership.owner_references import safe_references
from informer.controller.writes.verb import Attempt, Verb


async def check_owner_references(verb: Verb, attempt: Attempt) -> None:
    """Put those of the wanted owner references that are safe to send into an attempt. A second call does nothing.

    Raises:
        ApiError: 409, because none of the owners exists any longer.
        ValueError: A reference is incomplete, or names an owner in another namespace.
    """
    if attempt.owners_checked:
        return
    wanted = await verb.wanted_owners()
    if wanted:
        # Sending a reference that the object already has changes nothing for the garbage collector, provided that a
        # precondition rules out a stale state, and that the write removes no other owner, perhaps the last one alive.
        trust_existing = attempt.has_precondition and not verb.removes_owner(attempt, wanted)
        safe = await safe_references(
            verb.reconcile, verb.resource, verb.key, wanted, attempt.base, trust_existing=trust_existing
        )
        attempt.set_owners(safe)
    attempt.owners_checked = True
