"""`Context.delete`: delete one object, by uid if that is known. An object that is already gone counts as deleted.

A name alone does not show that the caller means the object that has it. Unless the caller has chosen the object
(`_is_chosen`), `detect_noop` therefore checks whose it is, and the uid precondition ties the DELETE to that object.
If another client's write could change the answer, the resourceVersion is a precondition too, and `recover` repeats the
check after a conflict. `detect_noop` also leaves an object whose parent a listing has omitted (see
`ownership/omitted_parents.py`).
"""

import asyncio
import logging
import random
from typing import Any

from informer._codec import raw_json
from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import LeftUnchanged
from informer.controller._writes.events import NOT_DELETED
from informer.controller._writes.managed_fields import managers_of
from informer.controller._writes.ownership import adoption, omitted_parents, provenance
from informer.controller._writes.reconcile_writer import ORPHAN, ReconcileWriter
from informer.controller._writes.record.fights import WriteFight
from informer.controller._writes.record.history import WriteId, WriteRecord
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import LastWrite
from informer.controller._writes.verb import Attempt, Verb, is_another_object

_log = logging.getLogger("informer.controller")

_NOT_OURS = "belongs to someone else"
_READ_REJECTED = {400, 403, 405, 422}
"""The statuses with which RBAC, admission or an aggregated API server rejects one way of reading an object."""
_CONTROLLER_MANAGERS = {"kube-controller-manager", "k3s", "kubelite"}
"""The field manager of Kubernetes' controllers is the name of their executable, which differs in K3s and MicroK8s."""
_PAUSE_STEP_SECONDS = 0.1
"""After a conflict, a delete pauses for a random time of up to this long per earlier attempt."""


class Delete(Verb):
    """One call of `Context.delete`. It always asks the server, because a cache cannot prove that an object is absent."""

    def __init__(
        self, reconcile: ReconcileWriter, resource: Resource, key: str, uid: str, version: str, *, foreign: bool | None
    ) -> None:
        super().__init__(reconcile, resource, key, {"apiVersion": "v1", "kind": "DeleteOptions"}, digest=0)
        namespace, _, name = key.rpartition("/")
        resource.path(namespace or None, name)  # raises for an empty name, which a LIST would merely not find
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
        if not reconcile.reads.omissions:
            return None
        obj = attempt.comparable_base
        if obj is None or obj.uid != self._uid or reconcile.observed.may_be_decoded(self.resource, obj):
            obj = await self._read()
        if obj is None or obj.uid != self._uid:
            return None  # the uid precondition fails, and the call then ends as for any object that is gone
        return self._stub("") if omitted_parents.must_stay(reconcile, self.resource, obj) else None

    async def _leave_if_foreign(self, attempt: Attempt) -> KubeObject | None:
        if self._is_chosen():
            return None
        known = attempt.comparable_base
        if known and await self._needs_no_read(known):
            # A cache may lack a recent hand-over. A response is trusted, or a Role would need a verb for reading.
            is_cached = known is not self.reconcile.observed.last_seen(self.resource, self.key)
            attempt.has_precondition = is_cached and self._heeds_hand_over(known)
            return None

        live = await self._read()  # a cache may be stale, and may have stripped the evidence that the object is ours
        if live is None or is_another_object(self._uid or "", live.uid):
            self._note_absence()
            return self._stub("")
        self._uid = live.uid
        if await self._is_foreign(live):
            await self._require_leavable(live)
            self._report_leaving(live)
            return self._stub("")
        attempt.base = attempt.comparable_base = live
        attempt.has_precondition = not self._stays_ours(live)
        return None

    async def _needs_no_read(self, known: KubeObject) -> bool:
        """Return whether a state proves that the object is ours, although that state may be stale."""
        if known.uid != self._uid or not self._stays_ours(known):
            return False
        if self._heeds_hand_over(known) and self.reconcile.observed.may_be_decoded(self.resource, known):
            return False  # the informer may have removed the annotation
        return not await self._is_foreign(known)

    async def _is_foreign(self, obj: KubeObject) -> bool:
        """Return whether an object is someone else's, even if only because a person has handed it away."""
        if self._heeds_hand_over(obj) and provenance.is_handed_away(self.reconcile, obj):
            return True
        return await adoption.is_foreign(self.reconcile, self.resource, obj)

    def _heeds_hand_over(self, obj: KubeObject) -> bool:
        """Return whether a person can keep an object that is ours. A tenant must not exempt its pod from a janitor."""
        if self._has_callers_uid or self._is_dependent(obj):
            return False
        return self.reconcile.reads.listed_uid(self.resource, self.key) != obj.uid

    def _is_dependent(self, obj: KubeObject) -> bool:
        return any(owner.uid == self.reconcile.uid for owner in obj.metadata.owner_references)

    def _stays_ours(self, obj: KubeObject) -> bool:
        """Return whether an object that is ours would still be ours after another client has added a field."""
        return self._is_dependent(obj) or provenance.stays_own(self.reconcile, self.resource, obj)

    async def _require_leavable(self, obj: KubeObject) -> None:
        """Raise unless the call may succeed without deleting an object that is someone else's."""
        if self._listed_uid:
            return  # the object that the caller has listed is gone, and this one has replaced it
        if provenance.is_handed_away(self.reconcile, obj):
            return
        if _is_retained_claim(self.resource, obj):
            # Leaving it could leak a volume of the operator's own StatefulSet, and deleting it could destroy a user's.
            raise LeftUnchanged(self.resource, self.key, "was created for a StatefulSet and has no owner").error(
                f"{self.resource} {self.key} is not deleted, because Kubernetes has created it for a StatefulSet, and"
                " it does not show whose it is. Set the StatefulSet's persistentVolumeClaimRetentionPolicy instead of"
                " deleting its claims (that misses the claims of replicas that are already scaled away), or pass"
                " foreign=True if the name can only be yours. To keep this claim, end the following command with"
                " =nobody instead. To have it deleted,"
                f" run: {provenance.hand_over_command(self.reconcile, self.resource, obj)}"
            )
        if self._foreign is None:
            await adoption.require_no_earlier_owner(self.reconcile, self.resource, obj)
            raise LeftUnchanged(self.resource, self.key, _NOT_OURS).error(
                f"{self.resource} {self.key} belongs to someone else, so it is not deleted. If you mean an object that"
                " this operator creates, pass foreign=False to leave any other without an error. To delete the object"
                " whoever has created it, pass foreign=True"
            )

    def _report_leaving(self, obj: KubeObject) -> None:
        """Log that someone else's object stays. If it may leak, warn once, in the log and with an Event."""
        reconcile = self.reconcile
        should_warn = self._may_leak(obj) and obj.uid not in reconcile.history.left_uids
        level = logging.WARNING if should_warn else logging.INFO
        text = "controller %s: %s does not delete %s %s, which belongs to someone else"
        extra = {"controller": reconcile.controller, "key": reconcile.key}
        _log.log(level, text, reconcile.controller, reconcile.key, self.resource, self.key, extra=extra)
        if should_warn and reconcile.reconciled:
            reconcile.history.left_uids.add(obj.uid)
            subject = reconcile.reconciled
            cause = LeftUnchanged(self.resource, self.key, _NOT_OURS).event_text(reconcile.namespace)
            message = f"{cause}, so it is not deleted"
            reconcile.writer.events.record(subject.resource, subject.object, NOT_DELETED, message, warning=True)

    def _may_leak(self, obj: KubeObject) -> bool:
        """Return whether this was the last chance to delete an object, and nobody has decided what becomes of it."""
        if not self.reconcile.finalizing or self._listed_uid:
            return False
        return obj.metadata.deletion_timestamp is None and not provenance.is_handed_away(self.reconcile, obj)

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
        checked_version = attempt.base.resource_version if attempt.base and attempt.has_precondition else ""
        if version := self._version or checked_version:
            options.setdefault("preconditions", {})["resourceVersion"] = version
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

    async def recover(self, attempt: Attempt, error: ApiError) -> None:
        """Check again whose the object is if it has changed since the check. The call's time limit ends the retries."""
        if self._version or not attempt.has_precondition or not _is_version_mismatch(error):
            raise error
        await asyncio.sleep(random.uniform(0, _PAUSE_STEP_SECONDS * attempt.retries))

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
        return [WriteFight.created_again(self.resource, self.key, attempt.comparable_base)]


def _object_or_status(response: bytes) -> dict[str, Any]:
    found = raw_json.decode_json(response)
    if not isinstance(found, dict) or found.keys().isdisjoint({"kind", "metadata"}) or found.get("status") == "Failure":
        raise ValueError("the response does not confirm a deletion")
    return found


def _is_retained_claim(resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is a claim that Kubernetes has created for a StatefulSet, and will never delete."""
    if (resource.group, resource.plural) != ("", "persistentvolumeclaims"):
        return False
    if obj.metadata.owner_references or obj.metadata.deletion_timestamp:
        return False
    # Kubernetes also writes a user's claim when it binds a volume, but only the creator sets the access modes.
    return not _CONTROLLER_MANAGERS.isdisjoint(managers_of(obj, ("spec", "accessModes")))


def _is_version_mismatch(error: ApiError) -> bool:
    """Return whether the resourceVersion precondition failed."""
    return error.status == 409 and "ResourceVersion in " in error.message


def _is_uid_mismatch(error: ApiError) -> bool:
    """Return whether the uid precondition failed, which means that the object was deleted and its name reused."""
    # The server checks the uid first. Its message about the version has the object's name, which may contain "UID".
    if _is_version_mismatch(error):
        return False
    return error.status == 409 and "UID" in error.message and "precondition" in error.message
