"""`take_fields_of`: make the fields of other field managers ours, so that the following apply can remove them.

An apply removes only fields that its own field manager owns. So before the apply, `take` patches `managedFields` to
move the fields into our entry, as `kubectl apply --server-side` does when it migrates from client-side apply. If the
apply then fails, `give_back` moves them back.

Each entry of `managedFields` names its fields in one API version, so a migration may need several rounds:

1. The first round takes the fields that have the same names in the applied version.
2. For each other version, a further round takes that version's fields and applies the same body again. The server
   converts the field names and removes what the body lacks.
3. If the server keeps such a field anyway, for example because it has a default, `finish_round` returns the field to
   its previous manager.
"""

import asyncio
import logging
from contextlib import suppress
from typing import NamedTuple

from attrs import Factory, define, evolve

from informer._core.errors import ApiError, InformerError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._listerwatcher import timeouts
from informer.controller._writes.managed_fields import BEFORE_FIRST_APPLY, Entry, FieldPath, Path, entries, manager_name
from informer.controller._writes.migration import transfers
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request

_log = logging.getLogger("informer.controller")

_PAUSE_SECONDS = 0.05
"""The pause after a conflict while fields are given back."""


class _Transfer(NamedTuple):
    """A patch of `managedFields` that may have to be undone: the object before it, and the entries that it set."""

    before: KubeObject
    entries: list[Entry]


@define(eq=False)
class FieldMigration:
    """The state of `take_fields_of` during one apply. If `take_from` is empty, no method sends a request.

    Attributes:
        reconcile: The reconcile that makes the apply.
        resource: The resource of the object.
        key: The key of the object.
        manager: The field manager of the apply.
        take_from: The field managers whose fields are taken.
    """

    reconcile: ReconcileWriter
    resource: Resource
    key: str
    manager: str
    take_from: frozenset[str]
    _versions_left: set[str] | None = None  # API versions that need a round of their own; None until the first apply
    _pending: list[_Transfer] = Factory(list)  # transfers that no successful apply has followed yet

    def has_fields_to_take(self, obj: KubeObject) -> bool:
        """Return whether the other field managers own anything that can be taken."""
        return self._awaits_first_apply(obj) or bool(self._fields_to_take(obj))

    def _awaits_first_apply(self, obj: KubeObject) -> bool:
        """Return whether we are to take the fields of a manager that the server has not created yet."""
        return BEFORE_FIRST_APPLY in self.take_from and not entries(obj)

    def digest(self, obj: KubeObject) -> int:
        """Return a hash of the fields that are left to take, or 0 if there are none."""
        fields = self._fields_to_take(obj)
        return hash(frozenset(fields)) if fields else 0

    def paths_to_take(self, obj: KubeObject) -> list[Path]:
        """Return the paths of the fields that are left to take. A list item keeps the notation of `fieldsV1`."""
        return [tuple(step.removeprefix("f:") for step in steps) for _, steps in self._fields_to_take(obj)]

    def _fields_to_take(self, obj: KubeObject) -> set[tuple[str, FieldPath]]:
        return transfers.fields_to_take(obj, self.manager, self.take_from) if self.take_from else set()

    # ------------------------------------------------------------------ rounds

    async def take(self, obj: KubeObject) -> KubeObject:
        """Take the fields of this round, and return the object as it is afterwards."""
        if not self.has_fields_to_take(obj):
            return obj
        if self._awaits_first_apply(obj):
            obj = await with_first_apply_entry(self.reconcile, self.resource, obj)
        if self._versions_left:
            taken = transfers.take_one_version(obj, self.manager, self.take_from, min(self._versions_left))
        else:
            taken = transfers.take_same_names(obj, self.manager, self.take_from, self.resource.api_version)
        if taken is None:
            return obj
        # This comes before the request, which may be stored without a response.
        self._pending.append(_Transfer(obj, taken))
        return await replace_entries(self.reconcile, self.resource, obj, taken)

    async def finish_round(self, applied: KubeObject) -> KubeObject:
        """End a round whose apply has succeeded, and return the object as it is afterwards."""
        completed = self._pending
        self._pending = []
        if not self._versions_left:
            return applied
        version = min(self._versions_left)
        self._versions_left.remove(version)
        with suppress(ApiError):  # the apply has succeeded, and at worst the surviving fields have no manager
            for transfer in completed:
                applied = await self._return_surviving_fields(transfer.before, applied, version)
        return applied

    async def _return_surviving_fields(self, before: KubeObject, applied: KubeObject, version: str) -> KubeObject:
        writer = self.reconcile.writer
        in_version = await writer.read_by_patch(evolve(self.resource, version=version.rpartition("/")[2]), self.key)
        if in_version is None:
            return applied
        returned = transfers.return_surviving(applied, before, in_version, self.manager, self.take_from)
        if not returned:
            return applied
        managers = " or ".join(map(repr, sorted(self.take_from)))
        writer.warn_once(
            f"in some {self.resource}, the server keeps fields that {managers} has set in"
            f" {version}, in spite of take_fields_of. To change their values, put them into the body"
        )
        return await replace_entries(self.reconcile, self.resource, applied, returned)

    def has_another_round(self, applied: KubeObject) -> bool:
        """Return whether fields are left in an API version that has not had its round. Each version gets only one."""
        versions = {version for version, _ in self._fields_to_take(applied)}
        self._versions_left = versions if self._versions_left is None else versions & self._versions_left
        return bool(self._versions_left)

    # ------------------------------------------------------------------ undoing

    async def give_back(self) -> None:
        """Undo the transfers for an apply that has failed. Otherwise any later apply would remove those fields."""
        if not self._pending:
            return
        try:
            async with asyncio.timeout(timeouts.ONE_OBJECT):
                while self._pending:
                    await self._try_to_undo_last_transfer()
        except (InformerError, TimeoutError) as error:
            text = "controller %s: %s %s keeps the fields that were taken from %s, so its next apply removes them: %r"
            _log.warning(text, self.reconcile.controller, self.resource, self.key, sorted(self.take_from), error)

    async def _try_to_undo_last_transfer(self) -> None:
        transfer = self._pending[-1]
        try:
            live = await self.reconcile.read(self.resource, self.key, by_patch=True)
            if live and live.uid == transfer.before.uid:
                restored = transfers.undo(live, self.manager, entries(transfer.before), transfer.entries)
                if restored:
                    await replace_entries(self.reconcile, self.resource, live, restored)
        except ApiError as error:
            if error.status != 409 and not error.retry_after:
                raise
            await asyncio.sleep(error.retry_after or _PAUSE_SECONDS)
        else:
            self._pending.pop()


async def with_first_apply_entry(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> KubeObject:
    """Return an object that has no `managedFields` with the entry that its first apply would add.

    Only the server knows the schema from which that entry is built, so we ask for it with a dry run of an empty apply.
    The dry run has a field manager of its own, so that it cannot remove fields from any existing entry.
    """
    writer = reconcile.writer
    metadata = {"name": obj.name, "uid": obj.uid, "resourceVersion": obj.resource_version}
    body = {"apiVersion": resource.api_version, "kind": await writer.kind_of(resource), "metadata": metadata}
    request = Request.apply(body, manager_name(writer.name, "dry-run"), force=False)
    return await writer.dry_run(resource, obj.key, request) or obj


async def replace_entries(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, new_entries: list[Entry]
) -> KubeObject:
    """Replace an object's `managedFields`. The patch always has a precondition, because it replaces the whole list."""
    metadata = {"uid": obj.uid, "resourceVersion": obj.resource_version, "managedFields": new_entries}
    return await reconcile.write(resource, obj.key, Request.merge_patch({"metadata": metadata}))
