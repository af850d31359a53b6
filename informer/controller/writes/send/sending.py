"""The entry point of stage 4: send the request of one attempt."""

from __future__ import annotations

from informer.controller.writes.ownership.check import check_owner_references
from informer.controller.writes.send.block_owner_deletion import BlockOwnerDeletion
from informer.controller.writes.verb import Attempt, Verb
from informer.core.errors import ApiError
from informer.core.objects import KubeObject


async def send_attempt(verb: Verb, attempt: Attempt) -> KubeObject | None:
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
    await check_owner_references(verb, attempt)
    response = await verb.send(await verb.request(attempt))
    blocking.remember_rejection()
    return response
