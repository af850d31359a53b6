"""Rewrites `managedFields`: for `take_fields_of`, and when an entry names an API version that is gone."""

from __future__ import annotations

import asyncio
import logging
import re
from contextlib import suppress

from attrs import evolve

from informer.controller.writes import other_managers
from informer.controller.writes.managed_fields import Entry, entries
from informer.controller.writes.run_writer import RunWriter
from informer.controller.writes.wanted import Wanted
from informer.core.errors import ApiError, InformerError
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.listerwatcher import timeouts

_log = logging.getLogger("informer.controller")

_REMOVED_VERSION = re.compile(r"request to convert CR (?:to|from) an invalid group/version: ([\w./-]+)")


class Taking:
    """Makes the fields of other managers those of one apply, and gives them back if the apply fails.

    An entry names its fields in one API version. Those that the applied version has under the same names are taken in the first
    round. For the rest, the same body is applied once more for each version, and the server translates them. What it
    keeps nevertheless, such as a field with a default, goes back to its manager.
    """

    def __init__(self, run: RunWriter, wanted: Wanted) -> None:
        self._run, self._wanted = run, wanted
        self._rounds_left: set[str] | None = None  # API versions; None until the body has been applied
        self._pending: list[tuple[KubeObject, list[Entry]]] = []  # a state, and the entries that it got

    def finds_fields(self, obj: KubeObject) -> bool:
        """True when the other managers hold something to take."""
        return bool(self._versions(obj))

    def digest(self, obj: KubeObject) -> int:
        """Return a hash of what the other managers hold; 0 if they hold nothing to take."""
        wanted = self._wanted
        fields = other_managers.fields_to_take(obj, wanted.manager, wanted.others) if wanted.others else None
        return hash(frozenset(fields)) if fields else 0

    async def take(self, obj: KubeObject) -> KubeObject:
        """Take the fields of this round. Returns the state after that."""
        wanted = self._wanted
        if not self.finds_fields(obj):
            return obj
        if self._rounds_left:
            taken = other_managers.after_swapping(obj, wanted.manager, wanted.others, min(self._rounds_left))
        else:
            taken = other_managers.after_joining(obj, wanted.manager, wanted.others, wanted.resource.api_version)
        if taken is None:
            return obj
        self._pending.append((obj, taken))  # first, since a request without an answer may have arrived
        return await _replace_entries(self._run, wanted.resource, obj, taken)

    async def finish_round(self, applied: KubeObject) -> KubeObject:
        """End a round whose apply the server has accepted. Returns the state after that."""
        pending, self._pending = self._pending, []
        if not self._rounds_left:
            return applied
        version = min(self._rounds_left)
        self._rounds_left.remove(version)
        with suppress(ApiError):  # the fields then stay without a manager
            for before, _ in pending:
                applied = await self._return_what_stays(before, applied, version)
        return applied

    async def _return_what_stays(self, before: KubeObject, applied: KubeObject, version: str) -> KubeObject:
        run, wanted = self._run, self._wanted
        in_version = evolve(wanted.resource, version=version.rpartition("/")[2])
        view = await run.writer.read_by_patch(in_version, wanted.key)
        returned = view and other_managers.after_returning(applied, before, view, wanted.manager, wanted.others)
        if not returned:
            return applied
        run.writer.warn_once(
            f"in some {wanted.resource}, the server keeps fields that {' or '.join(map(repr, sorted(wanted.others)))} has set in"
            f" {version}, in spite of take_fields_of. To change their values, put them into the body"
        )
        return await _replace_entries(run, wanted.resource, applied, returned)

    def has_another_round(self, applied: KubeObject) -> bool:
        """True when fields in another API version are left after an apply."""
        left = self._versions(applied)
        self._rounds_left = left if self._rounds_left is None else left & self._rounds_left
        return bool(self._rounds_left)

    async def give_back(self) -> None:
        """Undo what was taken for an apply that has failed. Otherwise a later apply would remove those fields unasked."""
        if not self._pending:
            return
        wanted = self._wanted
        try:
            async with asyncio.timeout(timeouts.ONE_OBJECT):
                while self._pending:
                    await self._give_back_last()
        except (InformerError, TimeoutError) as error:
            text = "controller %s: %s %s keeps the fields that were taken from %s, so its next apply removes them: %r"
            _log.warning(text, self._run.controller, wanted.resource, wanted.key, sorted(wanted.others), error)

    async def _give_back_last(self) -> None:
        run, wanted, (before, taken) = self._run, self._wanted, self._pending[-1]
        try:
            present = await run.read(wanted.resource, wanted.key, by_patch=True)
            if (
                present
                and present.uid == before.uid
                and (restored := other_managers.after_giving_back(present, wanted.manager, entries(before), taken))
            ):
                await _replace_entries(run, wanted.resource, present, restored)
        except ApiError as error:
            if error.status != 409 and not error.retry_after:
                raise
            await asyncio.sleep(error.retry_after or 0.05)
        else:
            self._pending.pop()

    def _versions(self, obj: KubeObject) -> set[str]:
        wanted = self._wanted
        fields = other_managers.fields_to_take(obj, wanted.manager, wanted.others) if wanted.others else ()
        return {version for version, _ in fields}


async def forget_removed_version(run: RunWriter, resource: Resource, key: str, error: ApiError) -> KubeObject | None:
    """Repair an object whose apply has failed because an entry names a version that its CRD has lost (cluster-api#10051).

    Returns:
        Its present state; None if the error has another cause.
    """
    named = _REMOVED_VERSION.search(error.message) if error.status == 500 else None
    if named is None:
        return None
    try:
        obj = await run.writer.read(resource, key)  # the answer to a patch would have no entries at all
    except ApiError as refusal:
        if refusal.status != 403:
            raise
        text = f"{error.message}. To let the operator repair the managedFields that name it, allow `get` on {resource.plural}"
        raise ApiError(text, status=error.status, reason=error.reason) from None
    versions = {entry.get("apiVersion", "") for entry in entries(obj)} - {resource.api_version} if obj else set()
    if obj is None or named[1] not in versions:
        return None
    # All at once: while one such entry is left, a patch makes the server drop every entry.
    removed = {one for one in versions if one == named[1] or not await run.writer.kind_of.is_served(resource, one)}
    renamed = other_managers.after_renaming(obj, removed, resource.api_version)
    try:
        obj = await _replace_entries(run, resource, obj, renamed)
    except ApiError as conflict:
        if conflict.status != 409 or conflict.retry_after:
            raise
        return await run.read(resource, key)
    run.writer.warn_once(
        f"the managedFields of some {resource} name {named[1]}, which the server no longer has, so that it refuses each apply."
        f" Such entries are changed to {resource.api_version}"
    )
    return obj


async def _replace_entries(run: RunWriter, resource: Resource, obj: KubeObject, new: list[Entry]) -> KubeObject:
    """The version is always sent, since `managedFields` are replaced as a whole."""
    metadata = {"uid": obj.uid, "resourceVersion": obj.resource_version, "managedFields": new}
    return await run.patch("patch", resource, obj.key, {"metadata": metadata})
