"""Merge patches of the run's own object and its status."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any

from informer.controller.failures import DeletedError, is_gone, replaced
from informer.controller.writes.conditions import Condition, merge_conditions
from informer.controller.writes.history import Record
from informer.controller.writes.managed_fields import is_partial
from informer.controller.writes.merge_patch import encode, holds, replacing, touched
from informer.controller.writes.owner_references import identity, references_of, safe_references
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.run_writer import FOREGROUND, ORPHAN, RunWriter
from informer.core.errors import ApiError
from informer.core.objects import KubeObject

_PAUSE_SECONDS = 0.002
"""Each conflict in a row adds this to the pause before the next attempt."""
_EXACT_ATTEMPTS = 30
"""After so many conflicts a patch relies on the read just before it. Four writers in tight loops kept one out for 9 s."""


class Patcher:
    """Patches the object of one run, and keeps the newest state of it that the server has returned."""

    def __init__(self, run: RunWriter) -> None:
        self._run = run
        self._object = run.object
        self._lock = asyncio.Lock()  # concurrent patches of one run would conflict with each other

    def has_status(self, status: Mapping[str, Any], conditions: Sequence[Condition], *, replace: bool) -> bool:
        """True when the object is known to need no such patch."""
        before = self._object.get("status") if isinstance(self._object, KubeObject) else None
        if not isinstance(before, dict) or not holds(
            before, self._status_patch(before, status, conditions, replace=replace)
        ):
            return False
        self._run.history.last((self._run.resource, self._object.key, self._status_digest(status, conditions)))
        return True

    def _status_digest(self, status: Mapping[str, Any], conditions: Sequence[Condition]) -> int:
        return hash((encode(status), self._run.object.metadata.generation, *conditions))

    def _status_patch(
        self, before: Mapping[str, Any], status: Mapping[str, Any], conditions: Sequence[Condition], *, replace: bool
    ) -> dict[str, Any]:
        patch = (
            {name: replacing(before.get(name), value) for name, value in status.items()} if replace else dict(status)
        )
        if conditions:
            generation = self._run.object.metadata.generation  # nothing was done yet for a newer one
            patch["conditions"] = merge_conditions(before.get("conditions") or [], conditions, generation)
        return patch

    async def patch_status(self, status: Mapping[str, Any], conditions: Sequence[Condition], *, replace: bool) -> None:
        """Patch the status. It carries the version, because the server ignores a uid there."""
        digest = self._status_digest(status, conditions)

        async def attempt(exact: bool) -> KubeObject:
            before = self._object.to_dict().get("status")
            patch = self._status_patch(before if isinstance(before, dict) else {}, status, conditions, replace=replace)
            return await self._send(
                {"status": patch}, digest, subresource="/status", exact=exact or replace or bool(conditions)
            )

        async with self._lock:
            if is_partial(self._object):
                await self._read()
            try:
                await self._until_no_conflict(attempt)
            except ApiError as error:
                if error.status != 404:
                    raise
                await self._read()  # raises if the object is gone
                text = f"the CRD of {self._run.resource} has no `subresources: {{status: {{}}}}`, which a status needs"
                raise ApiError(text, status=404, reason=error.reason) from error

    async def patch(self, patch: Mapping[str, Any], *, exact: bool) -> KubeObject:
        """Patch the object. A patch that concerns the garbage collector is checked against the version that it carries."""
        digest, metadata = hash(encode(patch)), patch.get("metadata", {})

        async def attempt(exact: bool) -> KubeObject:
            return await self._send(
                {**patch, "metadata": await self._safe_metadata(metadata, exact=exact)}, digest, exact=exact
            )

        async with self._lock:
            if not metadata.get("ownerReferences") and "finalizers" not in metadata:
                return await self._send(patch, digest, exact=exact)
            if exact or metadata.get("resourceVersion"):
                return await attempt(exact)
            return await self._until_no_conflict(attempt)

    async def set_finalizer(self, name: str, formerly: Collection[str], *, present: bool) -> KubeObject:
        """Add or remove one finalizer. Its former names go in the same write, so a living object is never without one."""
        async with self._lock:
            others = [one for one in self._object.metadata.finalizers if one != name and one not in formerly]
            patch = {"metadata": {"finalizers": [*others, name] if present else others}}
            return await self._send(patch, hash((name, present)), exact=True)

    async def _safe_metadata(self, metadata: Mapping[str, Any], *, exact: bool) -> dict[str, Any]:
        run, known, safe = self._run, self._object, dict(metadata)
        if "finalizers" in metadata:
            # The list was made before the object was deleted, and must not change how its dependents are treated.
            given = metadata["finalizers"] or ()
            added = {*known.metadata.finalizers} - {*run.object.metadata.finalizers, *given}
            if unseen := added & {ORPHAN, FOREGROUND}:
                safe["finalizers"] = [*given, *unseen]
        if wanted := metadata.get("ownerReferences"):
            run.history.add_owners(run.object)
            present = references_of(known if isinstance(known, KubeObject) else None)
            keeps = exact and {*map(identity, present)} <= {*map(identity, wanted)}
            owners = await safe_references(run, run.resource, known.key, wanted, known, keeps_owners=keeps)
            safe["ownerReferences"] = owners or None
        return safe

    async def _until_no_conflict(self, attempt: Callable[[bool], Awaitable[KubeObject]]) -> KubeObject:
        conflicts = 0
        while True:
            version = self._object.resource_version
            try:
                return await attempt(conflicts < _EXACT_ATTEMPTS)
            except ApiError as error:
                if error.status != 409 or error.retry_after:
                    raise
                await asyncio.sleep(conflicts * _PAUSE_SECONDS)
                conflicts += 1
                await self._read()
                if self._object.resource_version == version:  # it was refused for another reason
                    raise

    async def _send(self, patch: Mapping[str, Any], digest: int, *, subresource: str = "", exact: bool) -> KubeObject:
        run, known = self._run, self._object
        target = (run.resource, known.key, digest)
        last, before = run.history.last(target), None
        if patch.keys() <= {"metadata"} or not is_partial(known):
            before = known if isinstance(known, KubeObject) else None
        elif last:  # sent again, it may get a webhook's stamp and so cause the next run
            whole = await run.writer.read(run.resource, known.key)
            before = whole if whole and whole.uid == known.uid else None
        if before and (holds(before.to_dict(), patch) or _is_futile(last, before, patch)):
            return before
        metadata = {**patch.get("metadata", {}), "uid": known.uid}
        if exact:
            metadata["resourceVersion"] = known.resource_version
        try:
            found = await run.patch(run.resource, known.key, {**patch, "metadata": metadata}, subresource=subresource)
        except ApiError as error:
            if is_gone(error):
                raise DeletedError(error.message, status=404, reason=error.reason) from error
            raise
        self._object = found
        if metadata.get("ownerReferences"):
            run.history.add_owners(found)
        record = Record(digest, found.uid, futile_on=_futile_on(before, found, patch) if last and before else None)
        if run.history.add(target, record) and isinstance(known, KubeObject):
            run.history.quarrels += Quarrel.find(run.resource, patch, known, found)
        return found

    async def _read(self) -> None:
        resource, key = self._run.resource, self._object.key
        found = await self._run.writer.read(resource, key)
        if found is None:
            raise DeletedError(f"{resource} {key} not found", status=404, reason="NotFound")
        if found.uid != self._object.uid:
            raise replaced(key)
        self._object = found


def _values(obj: KubeObject, patch: Mapping[str, Any]) -> int:
    return hash(encode(touched(obj.to_dict(), patch)))


def _futile_on(before: KubeObject, after: KubeObject, patch: Mapping[str, Any]) -> int | None:
    """Notice a patch that cannot hold, as of a field that the server prunes, and whose stamp by a webhook causes the next run."""
    if before.resource_version == after.resource_version:
        return None
    values = _values(after, patch)
    return values if values == _values(before, patch) else None


def _is_futile(last: Record | None, known: KubeObject, patch: Mapping[str, Any]) -> bool:
    """True when it has just been futile on the same values. Later it is tried again: the CRD may have got the field."""
    return bool(last and last.futile_on is not None and last.is_recent and last.futile_on == _values(known, patch))
