"""Refuse a patch of which the API server would silently ignore a part.

If a kind has the status subresource, its main endpoint ignores the status. A subresource may ignore the metadata. A
copy of the whole object carries both along, so only a change counts. The server is asked only if no known state has the
value in the patch.
"""

from collections.abc import Callable, Sequence

from informer._codec.json_equality import same_json
from informer._codec.json_patch import Steps
from informer._core.invalid.problems import path_text
from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop.merge_patch import value_at
from informer.controller._writes.send.request import Request
from informer.controller._writes.verb import Attempt, Verb

_METADATA = [("metadata", name) for name in ("labels", "annotations", "finalizers", "ownerReferences")]


def candidates(subresource: str) -> Sequence[Steps]:
    """Return the fields that an endpoint may ignore."""
    return _METADATA if subresource else [("status",)]


async def reject_change(
    verb: Verb, attempt: Attempt, field: Steps, changes: Callable[[KubeObject, Steps], bool]
) -> None:
    """Raise ValueError if the server would ignore a change to one of the `candidates`.

    `changes` returns whether the patch asks for another value of the field than a state has.
    """
    if not all(changes(state, field) for state in _known_states(verb, attempt)):
        return
    if not verb.subresource and not await has_status_subresource(verb):
        return
    live = await _dry_run(verb, Request.merge_patch({}, verb.subresource))
    if live is None or not changes(live, field):
        return

    if not verb.subresource:
        version = value_at(verb.body, ("metadata", "resourceVersion"))
        if version and version != live.resource_version:
            return  # the patch is an outdated copy, and the server responds 409
        raise ValueError(
            f"{verb.resource} has the status subresource, so the server would ignore the status in this patch;"
            ' call context.patch_status(), or pass subresource="status" to patch_object() or json_patch()'
        )

    # The status of a custom resource ignores all metadata, but each built-in kind has its own rule.
    result = await _dry_run(verb, await verb.request(attempt))
    if result and same_json(value_at(result.to_dict(), field), value_at(live.to_dict(), field)):
        raise ValueError(
            f"the {verb.subresource} subresource of {verb.resource} would ignore {path_text(field)};"
            " change that in a separate patch without subresource="
        )


async def has_status_subresource(verb: Verb) -> bool:
    """Return whether discovery lists the status subresource for the written resource."""
    kinds = await verb.reconcile.writer.discovery.kinds(verb.resource.group, verb.resource.version)
    return any(kind.has_status for kind in kinds if kind.plural == verb.resource.plural)


def _known_states(verb: Verb, attempt: Attempt) -> list[KubeObject]:
    """Return the states from which the caller may have copied the patch, as far as they are complete."""
    states: list[object] = [attempt.base]
    if value_at(verb.body, ("metadata", "name")):  # in anything but a whole copy, an old value is meant to be set back
        states += [read.state for read in verb.reconcile.reads.states(verb.resource, verb.key)]
    whole = (state for state in states if isinstance(state, KubeObject) and not is_partial(state))
    return [state for state in whole if not verb.reconcile.observed.may_be_decoded(verb.resource, state)]


async def _dry_run(verb: Verb, request: Request) -> KubeObject | None:
    return await verb.reconcile.writer.dry_run(verb.resource, verb.key, request)
