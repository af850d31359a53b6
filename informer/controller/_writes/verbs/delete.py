"""`Context.delete`: delete one object, by uid if that is known. An object that is already gone counts as deleted.

A name alone does not show that the caller means the object that has it. Unless the caller has chosen the object
(`_is_chosen`), `detect_noop` therefore checks whose it is, and the uid precondition ties the DELETE to that object.
It also leaves an object whose parent a listing has omitted (see `ownership/omitted_parents.py`).
"""

from __future__ import annotations

import logging
from typing import Any

from informer._codec import raw_json
from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import Refusal
from informer.controller._writes.ownership import adoption, omitted_parents
from informer.controller._writes.reconcile_writer import ORPHAN, ReconcileWriter
from informer.controller._writes.record.fights import WriteFight
from informer.controller._writes.record.history import WriteId, WriteRecord
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import LastWrite
from informer.controller._writes.verb import Attempt, Verb, is_another_object

_log = logging.getLogger("informer.controller")

_READ_REJECTED = {400, 403, 405, 422}
"""The statuses with which RBAC, admission or an aggregated API server rejects one way of reading an object."""


class Delete(Verb):
    """One call of `Context.delete`. It always asks the server, because a cache cannot prove that an object is absent."""

    def __init__(
        self, reconcile: ReconcileWriter, resource: Resource, key: str, uid: str, version: str, *, foreign: bool | None
    ) -> None:
        super().__init__(reconcile, resource, key, {"apiVersion": "v1", "kind": "DeleteOptions"}, digest=0)
        self._uid = uid or None  # None until `choose_base` has looked it up; empty if it is unknown
        self._version = version
        self._foreign = foreign
        self._has_callers_uid = bool(uid)
        self._listed_uid = reconcile.reads.listed_uid(resource, key) if foreign is None and not uid else None
        self._base: KubeObject | None = None

    @property
    def write_id(self) -> WriteId:
        """All deletions of one key count as the same write."""
        return self.resource, self.key, None

    async def choose_base(self) -> KubeObject | None:
        """Fix the uid to delete, and return the known state of the object, however old."""
        observed = self.reconcile.observed
        if self._uid is None:  # a retry after a Retry-After must not delete an object that was created during the wait
            self._uid = self._default_uid()
        self._base = observed.newest(self.resource, self.key) or self.reconcile.writer.cached(self.resource, self.key)
        return self._base

    def _default_uid(self) -> str:
        """Return the last known uid, unless another client has replaced the reconciled object."""
        uid = self.reconcile.observed.uid_of(self.resource, self.key)
        if self.targets_reconciled_object and all(write.uid != uid for write in self.reconcile.writes):
            return self.reconcile.uid
        return uid or self._listed_uid or ""

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return a stub if the object is gone or must stay. Raise if it is someone else's and `foreign` is not given."""
        return await self._leave_if_foreign(attempt) or await self._leave_if_parent_was_omitted(attempt)

    async def _leave_if_parent_was_omitted(self, attempt: Attempt) -> KubeObject | None:
        """Return a stub if the caller may take the object for an orphan only because its parent is quarantined."""
        reconcile = self.reconcile
        if self._foreign or self._uid == reconcile.uid:
            return None
        if not any(reconcile.reads.omitted()):
            return None
        obj = attempt.before
        if obj is None or obj.uid != self._uid or reconcile.observed.may_be_decoded(self.resource, obj):
            obj = await self._read()
        if obj is None or obj.uid != self._uid:
            return None  # the uid precondition fails, and the call then ends as for any object that is gone
        return self._stub("") if omitted_parents.must_stay(reconcile, self.resource, obj) else None

    async def _leave_if_foreign(self, attempt: Attempt) -> KubeObject | None:
        if self._is_chosen():
            return None
        known = attempt.before
        if known and known.uid == self._uid and not await adoption.is_foreign(self.reconcile, self.resource, known):
            return None

        live = await self._read()  # a cache may be stale, and may have stripped the evidence that the object is ours
        if live is None or is_another_object(self._uid or "", live.uid):
            self._note_absence()
            return self._stub("")
        self._uid = live.uid
        if not await adoption.is_foreign(self.reconcile, self.resource, live):
            attempt.base = attempt.before = live
            return None
        if self._foreign is False or self._listed_uid:  # in the second case, the listed object has been replaced
            text = "controller %s: %s does not delete %s %s, which belongs to someone else"
            extra = {"controller": self.reconcile.controller, "key": self.reconcile.key}
            _log.info(text, self.reconcile.controller, self.reconcile.key, self.resource, self.key, extra=extra)
            return self._stub("")
        await adoption.require_no_earlier_owner(self.reconcile, self.resource, live)
        raise Refusal(self.resource, self.key, "belongs to someone else").error(
            f"{self.resource} {self.key} belongs to someone else, so it is not deleted."
            " Pass foreign=False to leave such an object without an error, or foreign=True to delete it"
        )

    def _is_chosen(self) -> bool:
        """Return whether the caller means the object with `_uid`, whoever it belongs to."""
        if self._uid and self._uid == self.reconcile.uid:
            return True
        if self._foreign is not None:
            return self._foreign
        return self._has_callers_uid or bool(self._uid and self._uid == self._listed_uid)

    async def _read(self) -> KubeObject | None:
        """Read the object with the RBAC verb that the operator most likely has, and otherwise with the other one."""
        by_patch = not self.reconcile.writer.informers_of(self.resource)
        try:
            return await self.reconcile.read(self.resource, self.key, by_patch=by_patch)
        except ApiError as error:
            if error.status not in _READ_REJECTED:
                raise
        try:
            return await self.reconcile.read(self.resource, self.key, by_patch=not by_patch)
        except ApiError as error:
            if error.status not in _READ_REJECTED:
                raise
            message = (
                f"{self.resource} {self.key} is not deleted, because this operator cannot read whose it is."
                f" Allow the read, or pass foreign=True to delete it regardless: {error.message}"
            )
            raise ApiError(message, status=error.status, reason=error.reason) from error

    async def request(self, attempt: Attempt) -> Request:
        """Return the DELETE. The uid and the resourceVersion are its preconditions, unless they are empty."""
        # Any policy but Orphan would remove the finalizer `orphan`, and so delete dependents that a user wants to keep.
        # An orphan deletion that is in progress is preserved only if a cache shows that finalizer.
        is_orphaning = attempt.base is not None and ORPHAN in attempt.base.metadata.finalizers
        options: dict[str, Any] = {**attempt.body, "propagationPolicy": "Orphan" if is_orphaning else "Background"}
        if self._uid:
            options["preconditions"] = {"uid": self._uid}
        if self._version:
            options.setdefault("preconditions", {})["resourceVersion"] = self._version
        return Request("delete", "DELETE", options)

    async def send(self, request: Request) -> KubeObject | None:
        """Send the DELETE. Return a stub with the deleted object's name and uid, or None if it was already gone."""
        try:
            response = await self.reconcile.send(self.resource, self.key, request, _object_or_status)
        except ApiError as error:
            if not (is_gone(error) or _is_uid_mismatch(error)):
                raise
            self._note_absence()
            return None

        # The response is the object if it is still terminating, and otherwise a Status whose details have its uid.
        details = response.get("details" if response.get("kind") == "Status" else "metadata") or {}
        uid = self._uid or details.get("uid", "")
        self.reconcile.add_deletion(self.resource, self.key, uid, details.get("resourceVersion", ""))
        return self._stub(uid)

    def _note_absence(self) -> None:
        """Keep later writes from being skipped on the evidence of a cache that still has the object."""
        if self._base and self._base.uid == self._uid:
            self.reconcile.observed.on_write(self.resource, self.key, LastWrite(self._base.uid))

    def _stub(self, uid: str) -> KubeObject:
        namespace, _, name = self.key.rpartition("/")
        stub = canonical_json({"metadata": {"name": name, "namespace": namespace, "uid": uid}})
        return KubeObject(stub, name, namespace, uid)

    async def find_fights(self, attempt: Attempt, response: KubeObject, earlier: WriteRecord) -> list[WriteFight]:
        """Describe a recreated object. Deleting the same terminating object twice is not a fight."""
        if earlier.uid == response.uid:
            return []
        return [WriteFight.created_again(self.resource, self.key, attempt.before)]


def _object_or_status(response: bytes) -> dict[str, Any]:
    found = raw_json.decode_json(response)
    if not isinstance(found, dict) or found.keys().isdisjoint({"kind", "metadata"}) or found.get("status") == "Failure":
        raise ValueError("the response does not confirm a deletion")
    return found


def _is_uid_mismatch(error: ApiError) -> bool:
    """Return whether the uid precondition failed, which means that the object was deleted and its name reused."""
    # The server checks the uid first. Its message about the version has the object's name, which may contain "UID".
    if "ResourceVersion in " in error.message:
        return False
    return error.status == 409 and "UID" in error.message and "precondition" in error.message
