"""Merge patches of an object, its status or its scale."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any, TypeAlias

from informer.controller.failures import DeletedError, is_gone, replaced
from informer.controller.writes.conditions import Condition, merge_conditions
from informer.controller.writes.history import Record
from informer.controller.writes.loops import Change
from informer.controller.writes.managed_fields import is_partial
from informer.controller.writes.merge_patch import encode, holds, replacing, touched
from informer.controller.writes.owner_references import identity, references_of, safe_references
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.run_writer import FOREGROUND, ORPHAN, RunWriter
from informer.controller.writes.writer import Verb
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource

State: TypeAlias = KubeObject | QuarantinedObject

_PAUSE_SECONDS = 0.002
"""Each conflict in a row adds this to the pause before the next attempt."""
_EXACT_ATTEMPTS = 30
"""After so many conflicts a patch relies on the read just before it. Four writers in tight loops kept one out for 9 s."""
_PLAIN_SCALE_GROUPS = {"", "apps"}
"""Their kinds have the scale in `spec.replicas`. A CRD may have it anywhere."""


class Patch:
    """One call that patches an object. It is meant for the object that is known when it begins, and for no later one."""

    def __init__(self, run: RunWriter, resource: Resource, key: str) -> None:
        self._run, self._resource, self._key = run, resource, key
        self._uid = run.uid if run.is_own(resource, key) else ""

    async def of_object(self, patch: Mapping[str, Any], *, exact: bool = False) -> KubeObject:
        """Patch the object. A patch that concerns the garbage collector is checked against the version that it carries."""
        digest, metadata = hash(encode(patch)), patch.get("metadata") or {}
        first = self._last_seen() if exact else self._state()
        if not metadata.get("ownerReferences") and "finalizers" not in metadata:
            return await self._send("patch", first, patch, digest, exact=exact)
        first = first or await self._read(by_patch=True)
        given_for = self._run.own.object if self._run.own and self._is_own else first

        async def attempt(state: State, exact: bool) -> KubeObject:
            safe = await self._safe_metadata(metadata, given_for, state, exact=exact)
            return await self._send("patch", state, {**patch, "metadata": safe}, digest, exact=exact)

        if exact or metadata.get("resourceVersion"):
            return await attempt(first, exact)
        return await self._until_no_conflict(first, attempt, by_patch=not self._is_own)

    async def of_own_status(self, status: Mapping[str, Any], conditions: Sequence[Condition], *, replace: bool) -> None:
        """Patch the status of the run's object. It carries the version, because the server ignores a uid there."""
        assert self._run.own
        generation = self._run.own.object.metadata.generation  # nothing was done yet for a newer one
        digest = hash((encode(status), generation, *conditions))

        async def attempt(state: State, exact: bool) -> KubeObject:
            before = state.to_dict().get("status")
            before = before if isinstance(before, dict) else {}
            patch = {name: replacing(before.get(name), value) if replace else value for name, value in status.items()}
            if conditions:
                patch["conditions"] = merge_conditions(before.get("conditions") or [], conditions, generation)
            exact = exact or replace or bool(conditions)
            return await self._send("patch_status", state, {"status": patch}, digest, exact=exact)

        state = self._state()
        if state is None or is_partial(state):
            state = await self._read()
        try:
            await self._until_no_conflict(state, attempt)
        except ApiError as error:
            if error.status != 404:
                raise
            await self._read()  # raises if the object is gone
            text = f"the CRD of {self._resource} has no `subresources: {{status: {{}}}}`, which a status needs"
            raise ApiError(text, status=404, reason=error.reason) from error

    async def of_status(self, patch: Mapping[str, Any]) -> KubeObject:
        """Patch the status of any object; with the version, if the object is known."""

        async def attempt(state: State | None, exact: bool) -> KubeObject:
            return await self._send("patch_status", state, patch, hash(("status", encode(patch))), exact=exact)

        state = self._state()
        return await (self._until_no_conflict(state, attempt) if state else attempt(None, False))

    async def of_scale(self, patch: Mapping[str, Any]) -> None:
        """Patch the scale of an object."""
        await self._send("patch_scale", self._state(), patch, hash(("scale", encode(patch))), exact=False)

    async def of_finalizers(self, name: str, formerly: Collection[str], *, present: bool) -> KubeObject:
        """Add or remove one finalizer. Its former names go in the same write, so a living object is never without one."""
        state = self._last_seen()
        others = [one for one in state.metadata.finalizers if one != name and one not in formerly]
        patch = {"metadata": {"finalizers": [*others, name] if present else others}}
        return await self._send("patch", state, patch, hash((name, present)), exact=True)

    # ------------------------------------------------------------------ the state that a patch is made for

    @property
    def _is_own(self) -> bool:
        return self._run.is_own(self._resource, self._key)

    def _last_seen(self) -> State:
        state = self._run.known.last_seen(self._resource, self._key)
        assert state, "only asked of the run's object"
        return state

    def _state(self) -> State | None:
        """Return the best known state of the object that is meant. The run's own always has one, if only an old one."""
        state = self._run.known.current(self._resource, self._key)
        if state and self._uid in {"", state.uid}:
            self._uid = state.uid
            return state
        return self._last_seen() if self._is_own else None

    async def _read(self, *, by_patch: bool = False) -> KubeObject:
        found = await self._run.read(self._resource, self._key, by_patch=by_patch)
        if found is None:
            error = DeletedError if self._is_own else ApiError
            raise error(f"{self._resource} {self._key} not found", status=404, reason="NotFound")
        if self._uid not in {"", found.uid}:
            raise replaced(self._key)
        self._uid = found.uid
        return found

    async def _safe_metadata(
        self, metadata: Mapping[str, Any], given_for: State, state: State, *, exact: bool
    ) -> dict[str, Any]:
        """Return the metadata that the author has given for an earlier state, as it can be sent for this one."""
        run, safe = self._run, dict(metadata)
        if "finalizers" in metadata:
            # The list was made before the object was deleted, and must not change how its dependents are treated.
            given = metadata["finalizers"] or ()
            added = {*state.metadata.finalizers} - {*given_for.metadata.finalizers, *given}
            if unseen := added & {ORPHAN, FOREGROUND}:
                safe["finalizers"] = [*given, *unseen]
        if wanted := metadata.get("ownerReferences"):
            run.history.add_owners(given_for)
            present = references_of(state if isinstance(state, KubeObject) else None)
            keeps = exact and {*map(identity, present)} <= {*map(identity, wanted)}
            owners = await safe_references(run, self._resource, self._key, wanted, state, keeps_owners=keeps)
            safe["ownerReferences"] = owners or None
        return safe

    # ------------------------------------------------------------------ sending

    async def _until_no_conflict(
        self, state: State, attempt: Callable[[State, bool], Awaitable[KubeObject]], *, by_patch: bool = False
    ) -> KubeObject:
        conflicts = 0
        while True:
            try:
                return await attempt(state, conflicts < _EXACT_ATTEMPTS)
            except ApiError as error:
                if error.status != 409 or error.retry_after:
                    raise
                await asyncio.sleep(conflicts * _PAUSE_SECONDS)
                conflicts += 1
                refused, state = state, await self._read(by_patch=by_patch)
                if state.resource_version == refused.resource_version:  # it was refused for another reason
                    raise

    async def _send(
        self, verb: Verb, state: State | None, patch: Mapping[str, Any], digest: int, *, exact: bool
    ) -> KubeObject:
        """Send a patch that was made for a state, unless it holds in that one and in the newest."""
        run, resource, key = self._run, self._resource, self._key
        target = (resource, key, digest)
        last = run.history.last(target)
        before = await self._to_compare(verb, state, patch, repeated=last is not None)

        def is_needless(obj: KubeObject) -> bool:
            return (
                obj.uid == self._uid
                and _shows(obj, patch)
                and (holds(obj.to_dict(), patch) or _is_futile(last, obj, patch))
            )

        def holds_in_both(newest: KubeObject) -> bool:
            return before is not None and is_needless(before) and (newest is before or is_needless(newest))

        if found := run.skip(verb, resource, key, holds_in_both):
            return found
        metadata = dict(patch.get("metadata") or {})
        if self._uid:
            metadata["uid"] = self._uid
        if exact and state:
            metadata["resourceVersion"] = state.resource_version
        try:
            found = await run.patch(verb, resource, key, {**patch, "metadata": metadata})
        except ApiError as error:
            if is_gone(error) and self._is_own:
                raise DeletedError(error.message, status=404, reason=error.reason) from error
            raise
        if metadata.get("ownerReferences"):
            run.history.add_owners(found)
        record = Record(digest, found.uid, futile_on=_futile_on(before, found, patch) if last and before else None)
        repeated = run.history.add(target, record)
        compared = before if verb == "patch_scale" else before or state
        if isinstance(compared, KubeObject):
            run.history.loop.changes.append(Change(resource, patch, compared, found))
            run.history.quarrels += Quarrel.find(resource, patch, compared, found) if repeated else ()
        return found

    async def _to_compare(
        self, verb: Verb, state: State | None, patch: Mapping[str, Any], *, repeated: bool
    ) -> KubeObject | None:
        """Return a state that has the fields of the patch, if there is one."""
        if state is None:
            return None
        if verb == "patch_scale" and not (self._resource.group in _PLAIN_SCALE_GROUPS and _is_only_replicas(patch)):
            return None
        if _shows(state, patch):
            return state if isinstance(state, KubeObject) else None
        # Sent again, it may get a webhook's stamp and so cause the next run.
        whole = await self._run.read(self._resource, self._key) if repeated else None
        return whole if whole and whole.uid == state.uid else None


def _shows(state: State, patch: Mapping[str, Any]) -> bool:
    """True when what a state lacks of the fields of a patch is absent."""
    return patch.keys() <= {"metadata"} or not is_partial(state)


def _is_only_replicas(patch: Mapping[str, Any]) -> bool:
    return patch.keys() == {"spec"} and isinstance(patch["spec"], dict) and patch["spec"].keys() == {"replicas"}


def _values(obj: KubeObject, patch: Mapping[str, Any]) -> int:
    places = {**patch, "data": None} if "stringData" in patch else patch  # a Secret stores that in `data`
    return hash(encode(touched(obj.to_dict(), places)))


def _futile_on(before: KubeObject, after: KubeObject, patch: Mapping[str, Any]) -> int | None:
    """Notice a patch that cannot hold, as of a field that the server prunes, and whose stamp by a webhook causes the next run."""
    if before.resource_version == after.resource_version:
        return None
    values = _values(after, patch)
    return values if values == _values(before, patch) and not holds(after.to_dict(), patch) else None


def _is_futile(last: Record | None, known: KubeObject, patch: Mapping[str, Any]) -> bool:
    """True when it has just been futile on the same values. Later it is tried again: the CRD may have got the field."""
    return bool(last and last.futile_on is not None and last.is_recent and last.futile_on == _values(known, patch))
