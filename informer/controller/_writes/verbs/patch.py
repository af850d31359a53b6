"""JSON merge patches. `MergePatch` has the shared steps, and each subclass says what is patched.

- `choose_base` picks the *base*, which is the best known state of the object. If there is one, its uid is pinned, so
  that an object recreated under the same name is never patched.
- `detect_noop` skips the request if the patch would change neither the base nor the newest known state.
- `reject_ignored_fields` raises if the server would silently ignore a change to the status or the metadata.
- `check_lists` raises if a list in the patch would undo another client's change. A patch with a list that the
  reconcile has read always has a resourceVersion precondition, and is checked again after a conflict. So does any
  patch of an object in `History.list_conflicts`.
- `request` sends the pinned uid as a precondition. A patch with `retries_conflicts` also sends the base's
  resourceVersion, in up to `_ATTEMPTS_WITH_PRECONDITION` attempts. A subclass may require it in every attempt.
- After 409 Conflict, `recover` fetches the object for another attempt, but only for a patch with `retries_conflicts`.

The patches of the status subresource are in `status.py`. The classes in `json_patch.py` reuse all these steps.
"""

import asyncio
from collections.abc import Collection, Mapping
from typing import Any

from informer._codec.json_equality import canonical_json
from informer._codec.json_patch import Steps
from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._failures import DeletedError, replaced
from informer.controller._writes.encode.instance_patch import InstancePatch
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.ownership import replaced_lists
from informer.controller._writes.ownership.replaced_fields import Replaced
from informer.controller._writes.reconcile_writer import FOREGROUND, ORPHAN, ReconcileWriter
from informer.controller._writes.record.history import WriteRecord
from informer.controller._writes.send.request import Request, patch_verb
from informer.controller._writes.verb import Attempt, Base, Verb, is_another_object
from informer.controller._writes.verbs import ignored_fields

_PAUSE_SECONDS = 0.002
"""Each consecutive conflict adds this much to the pause before the next attempt."""
_ATTEMPTS_WITH_PRECONDITION = 30
"""If the object changes before each of these attempts, the patch drops its resourceVersion precondition.

It then relies on the read just before it. Without this limit, four writers in tight loops starved a patch for 9 s.
A patch always keeps its precondition if it has a list that the reconcile has read, conditions or `replace=True`.
"""
_GROUPS_WITH_PLAIN_SCALE = {"", "apps"}
"""The API groups whose kinds keep their scale in `spec.replicas`. A CRD may map the scale subresource to any field."""


class MergePatch(Verb):
    """One call that sends a JSON merge patch.

    Attributes:
        retries_conflicts: The patch carries a resourceVersion precondition and is retried after a conflict.
    """

    retries_conflicts = False

    def __init__(self, reconcile: ReconcileWriter, resource: Resource, key: str, patch: Mapping[str, Any]) -> None:
        super().__init__(reconcile, resource, key, patch, digest=hash((self.subresource, canonical_json(patch))))
        # The uid of the object that the call is meant for, once known.
        self._uid = reconcile.uid if self.targets_reconciled_object else ""
        # `detect_noop` finds these for the running attempt, and `history_record` uses them again.
        self._last_record: WriteRecord | None = None
        self._comparable: KubeObject | None = None

    # ------------------------------------------------------------------ planning

    async def choose_base(self) -> Base | None:
        """Return the object's current state if it is known. For the reconciled object, fall back to a stale state."""
        current = self.reconcile.observed.newest_if_current(self.resource, self.key)
        if current and not is_another_object(self._uid, current.uid):
            self._uid = current.uid
            return current
        return self._last_seen() if self.targets_reconciled_object else None

    def intended(self, base: Base | None) -> Mapping[str, Any]:
        """Return the patch without the fields that the caller has only passed on, if they have changed since."""
        if isinstance(self.body, InstancePatch) and isinstance(base, KubeObject) and self._is_whole(base):
            return self.body.without_outdated(base)
        return self.body

    def _is_whole(self, state: Base) -> bool:
        return self.reconcile.observed.is_whole(self.resource, state)

    def plan(self, attempt: Attempt) -> None:
        """Check the caller's preconditions, and add our own to a patch that is retried after a conflict."""
        if attempt.base:
            self._check_callers_preconditions(attempt.base)
        can_have_precondition = self.retries_conflicts and attempt.base is not None
        attempt.has_precondition = can_have_precondition and attempt.retries < _ATTEMPTS_WITH_PRECONDITION

    @property
    def _callers_metadata(self) -> Mapping[str, Any]:
        """The metadata of the patch, whose uid and resourceVersion are the caller's own preconditions."""
        metadata = self.body.get("metadata")
        return metadata if isinstance(metadata, dict) else {}

    def _check_callers_preconditions(self, base: Base) -> None:
        """Raise 409 if the base contradicts a uid or resourceVersion that `request` would replace with the base's."""
        metadata = self._callers_metadata
        if is_another_object(metadata.get("uid") or "", base.uid):
            raise ApiError(f"{self.resource} {self.key} has another uid than the patch", status=409, reason="Conflict")
        version = metadata.get("resourceVersion")
        if not (self.retries_conflicts and isinstance(version, str) and is_older(version, base.resource_version)):
            return
        if base.resource_version != self.reconcile.written_version(self.resource, self.key):
            message = f"{self.resource} {self.key} has been modified since the resourceVersion in the patch"
            raise ApiError(message, status=409, reason="Conflict")

    def _last_seen(self) -> Base:
        state = self.reconcile.observed.last_seen(self.resource, self.key)
        assert state, "only called for the reconciled object"
        return state

    async def _read(self, *, by_patch: bool = False) -> KubeObject:
        """Fetch the live object, and raise if it was deleted or recreated."""
        subresource = "status" if self.subresource == "status" else ""  # a Scale is not the object
        live = await self.reconcile.read(self.resource, self.key, by_patch=by_patch, subresource=subresource)
        if live is None:
            error_type = DeletedError if self.targets_reconciled_object else ApiError
            raise error_type(f"{self.resource} {self.key} not found", status=404, reason="NotFound")
        if is_another_object(self._uid, live.uid):
            raise replaced(self.key)
        self._uid = live.uid
        return live

    # ------------------------------------------------------------------ stage 2: detect a no-op

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return the current object if the patch would change neither it nor the state that it was planned against."""
        # The owner check may drop a reference from the patch, and we must compare the patch that would really be sent.
        await self.check_owner_references(attempt)
        self._last_record = self.reconcile.history.last(self.write_id)
        base = self._comparable = await self._comparable_base(attempt)
        if base is None:
            return None
        attempt.comparable_base = base

        def is_noop(current: KubeObject) -> bool:
            # The cache may have moved on since the patch was planned, so both states must agree.
            return self._is_noop(base, attempt.body) and (current is base or self._is_noop(current, attempt.body))

        return self.skip_if(patch_verb(self.subresource), is_noop)

    async def _comparable_base(self, attempt: Attempt) -> KubeObject | None:
        """Return the known state if it includes the patched fields. If not, read the object for a repeated patch."""
        if attempt.base is None:
            return None
        if self._shows_patched_fields(attempt.base, attempt.body):
            if self._may_remove_hidden_fields(attempt):
                return await self.reconcile.read(self.resource, self.key)
            return attempt.comparable_base
        if self._last_record is None:
            return None
        # The cache has only metadata, and we have sent this patch before. A mutating webhook may change the object on
        # every write, so sending the patch again could trigger another reconcile, and so on without end.
        return await self.reconcile.read(self.resource, self.key)

    def _may_remove_hidden_fields(self, attempt: Attempt) -> bool:
        """Return whether a patch may look like a no-op only because `decode` has left out what the patch removes."""
        if attempt.comparable_base is None or not self.reconcile.observed.may_be_decoded(
            self.resource, attempt.comparable_base
        ):
            return False
        return self._can_remove(attempt.body) and self._is_noop(attempt.comparable_base, attempt.body)

    def _can_remove(self, patch: Mapping[str, Any]) -> bool:
        return any(value is None or isinstance(value, list) for _, value in merge_patch.leaves(patch))

    def _shows_patched_fields(self, state: Base, patch: Mapping[str, Any]) -> bool:
        """Return whether a patched field that is missing from a state is also missing on the server."""
        return patch.keys() <= {"metadata"} or not is_partial(state)

    def _is_noop(self, state: KubeObject, patch: Mapping[str, Any]) -> bool:
        if state.uid != self._uid or not self._shows_patched_fields(state, patch):
            return False
        return merge_patch.is_noop(_patched_part(state, patch), patch) or self._was_futile(state, patch)

    def _was_futile(self, state: KubeObject, patch: Mapping[str, Any]) -> bool:
        """Return whether this patch has recently failed to change these same values (see `history_record`).

        After a minute the patch is tried again, because the CRD may have gained the field in the meantime.
        """
        last = self._last_record
        if last is None or last.futile_on is None or not last.is_recent:
            return False
        return last.futile_on == targeted_values(state, patch)

    # ------------------------------------------------------------------ stage 3: check the fields

    async def reject_ignored_fields(self, attempt: Attempt) -> None:
        """Raise if the patch changes a field that its endpoint does not store. A copy may carry that field unchanged."""
        for field in ignored_fields.candidates(self.subresource):
            if self._may_write(field):
                await ignored_fields.reject_change(self, attempt, field, self._changes)

    def _may_write(self, field: Steps) -> bool:
        parent = merge_patch.value_at(self.body, field[:-1])
        return isinstance(parent, dict) and field[-1] in parent

    def _changes(self, state: KubeObject, field: Steps) -> bool:
        """Return whether the patch asks for another value of a field than a state has."""
        stored = merge_patch.value_at(state.to_dict(), field)
        return not merge_patch.is_copy(stored, merge_patch.value_at(self.body, field))

    # ------------------------------------------------------------------ stage 3: check ownership

    async def check_lists(self, attempt: Attempt) -> None:
        """Raise 409 if a list in the patch would undo what another client has changed since the reconcile read it."""
        await replaced_lists.fetch_opaque_state(self.reconcile, self.resource, self.key)
        discarded = self._replaced(attempt)
        if discarded is None:
            return
        needs_proof = not self.retries_conflicts and (self.resource, self.key) in self.reconcile.history.list_conflicts
        if not (needs_proof or replaced_lists.is_at_risk(self.reconcile, self.resource, self.key, discarded)):
            return
        stored = attempt.comparable_base or self.reconcile.observed.newest(self.resource, self.key)
        if stored is None or not self._is_whole(stored) or is_another_object(self._uid, stored.uid):
            stored = await self._read_after_conflict()
        replaced_lists.require_nothing_undone(self.reconcile, self.resource, stored, discarded)
        self._uid = stored.uid
        self.retries_conflicts = True
        attempt.depend_on(stored)

    def _replaced(self, attempt: Attempt) -> Replaced | None:
        """Return what the patch discards, or None if the caller's own precondition protects it."""
        version = self._callers_metadata.get("resourceVersion")
        if version and self._preconditions(attempt).get("resourceVersion", version) == version:
            return None
        return Replaced({(name,): value for name, value in attempt.body.items()}, is_merged=True)

    # ------------------------------------------------------------------ stage 4: send

    async def request(self, attempt: Attempt) -> Request:
        """Return the merge patch with its preconditions."""
        metadata = {**(attempt.body.get("metadata") or {}), **self._preconditions(attempt)}
        return Request.merge_patch({**attempt.body, "metadata": metadata}, self.subresource)

    def _preconditions(self, attempt: Attempt) -> dict[str, str]:
        """Return the fields of `metadata` that the stored object must have."""
        preconditions = {"uid": self._uid} if self._uid else {}
        if attempt.has_precondition:
            assert attempt.base
            preconditions["resourceVersion"] = attempt.base.resource_version
        return preconditions

    async def send(self, request: Request) -> KubeObject | None:
        """Send the patch. If the reconciled object is gone, raise DeletedError, which is not logged as an error."""
        try:
            return await super().send(request)
        except ApiError as error:
            if is_gone(error) and self.targets_reconciled_object:
                raise DeletedError(error.message, status=404, reason=error.reason) from error
            raise

    async def recover(self, attempt: Attempt, error: ApiError) -> Base | None:
        """Return the live object after a conflict, if this patch is one that is retried."""
        if not self.retries_conflicts or error.status != 409 or error.retry_after:
            raise error
        if isinstance(error, replaced_lists.ListConflictError) or attempt.base is None:
            raise error
        await asyncio.sleep(attempt.retries * _PAUSE_SECONDS)
        live = await self._read_after_conflict()
        if live.resource_version == attempt.base.resource_version:
            raise error  # the base was not stale, so the conflict has another cause
        return live

    async def _read_after_conflict(self) -> KubeObject:
        return await self._read()

    # ------------------------------------------------------------------ stage 5: record

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any] | None:  # noqa: ARG002
        """Return the patch, which names every field that it changes."""
        return attempt.body

    def history_record(self, attempt: Attempt, response: KubeObject) -> WriteRecord:
        """Record whether a repeated patch was futile: it changed the resourceVersion but none of the patched fields.

        That happens if the server prunes a patched field while a mutating webhook changes the object on every write.
        Each such patch would trigger another reconcile, so `_was_futile` suspends it.
        """
        digest = self._digest_of_effect(attempt, response)
        before = self._comparable
        if self._last_record and before and _is_futile(before, response, attempt.body):
            return WriteRecord(digest, response.uid, futile_on=targeted_values(response, attempt.body))
        return WriteRecord(digest, response.uid)

    def _digest_of_effect(self, attempt: Attempt, response: KubeObject) -> int:  # noqa: ARG002 - for subclasses
        """Return a hash that is equal for two writes if the second one repeats the first."""
        return self.digest


class ObjectPatch(MergePatch):
    """A patch of the object itself: `Context.patch`, and `Context.patch_object` without a subresource.

    A patch that sets owner references or finalizers affects the garbage collector. It is checked against a known state
    of the object, and therefore carries a resourceVersion precondition.
    """

    def __init__(
        self, reconcile: ReconcileWriter, resource: Resource, key: str, patch: Mapping[str, Any], *, exact: bool = False
    ) -> None:
        super().__init__(reconcile, resource, key, patch)
        self._exact = exact
        self._affects_collector = self._sets_metadata("ownerReferences") or self._sets_metadata("finalizers")
        callers_precondition = exact or self._sets_metadata("resourceVersion")
        self.retries_conflicts = self._affects_collector and not callers_precondition
        self._finalizers_seen_by_caller: Collection[str] = ()

    def _sets_metadata(self, name: str) -> bool:
        """Return whether the patch sets a field of `metadata`. An empty value matters only for the finalizers."""
        metadata = self.body.get("metadata") or {}
        return name in metadata if name == "finalizers" else bool(metadata.get(name))

    async def choose_base(self) -> Base | None:
        """Choose the state to patch against, and read the object if a patch of owners or finalizers has no known state.

        With `exact`, it is the state that the caller knows, even if a cache or a response has shown a newer one.
        """
        base = self._known_to_caller() if self._exact else await super().choose_base()
        if not self._affects_collector:
            return base
        base = base or await self._read(by_patch=True)
        seen_by_caller = self.reconcile.object if self.targets_reconciled_object else base
        assert seen_by_caller
        self._finalizers_seen_by_caller = seen_by_caller.metadata.finalizers
        if self._sets_metadata("ownerReferences"):
            self.reconcile.history.add_owners(seen_by_caller)
        return base

    def _known_to_caller(self) -> Base:
        """Return the state last seen if only our own writes led to it, and otherwise one that the server will reject."""
        seen = self._last_seen()
        baseline = self.reconcile.baselines.given
        if baseline is None or not isinstance(seen, KubeObject):
            return seen
        # A field that the informer has left out would look as if another client had just added it.
        comparable = self.body
        if self.reconcile.observed.may_be_decoded(self.resource, baseline.read):
            comparable = {}
        elif is_partial(baseline.read):
            comparable = {"metadata": self.body.get("metadata") or {}}
        return baseline.state if baseline.conflicts_with(seen, comparable) else seen

    def plan(self, attempt: Attempt) -> None:
        """Keep a finalizer that `kubectl delete --cascade` has added since the caller built its list of finalizers."""
        super().plan(attempt)
        if self._exact:
            attempt.has_precondition = True
        metadata = attempt.intended.get("metadata") or {}
        if "finalizers" in metadata:
            assert attempt.base
            given = metadata["finalizers"] or ()
            added = {*attempt.base.metadata.finalizers} - {*self._finalizers_seen_by_caller, *given}
            cascade_finalizers = added & {ORPHAN, FOREGROUND}
            if cascade_finalizers:
                attempt.set_metadata("finalizers", [*given, *cascade_finalizers])

    def _replaced(self, attempt: Attempt) -> Replaced | None:
        return None if self._exact else super()._replaced(attempt)

    async def _read_after_conflict(self) -> KubeObject:
        """Read another object by a dry-run patch, because the operator may have no RBAC verb for it but `patch`."""
        return await self._read(by_patch=not self.targets_reconciled_object)


class FinalizerPatch(MergePatch):
    """Adds or removes the controller's finalizer on the reconciled object. A conflict fails the reconcile."""

    def __init__(self, reconcile: ReconcileWriter, name: str, formerly: Collection[str], *, present: bool) -> None:
        assert reconcile.reconciled
        super().__init__(reconcile, reconcile.reconciled.resource, reconcile.key, {})
        self.digest = hash((name, present))
        self._added = [name] if present else []
        self._removed = {name, *formerly}

    async def choose_base(self) -> Base:
        """Return the state that this reconcile last saw, on which the controller based its decision."""
        return self._last_seen()

    def plan(self, attempt: Attempt) -> None:
        """Remove former names in the same write that adds the new one, so that the object is never unprotected."""
        assert attempt.base
        others = [one for one in attempt.base.metadata.finalizers if one not in self._removed]
        attempt.set_metadata("finalizers", [*others, *self._added])
        attempt.has_precondition = True  # a merge patch replaces the whole list

    async def check_lists(self, attempt: Attempt) -> None:
        """Check nothing, because the list is computed from the state in the precondition."""


class ScalePatch(MergePatch):
    """A patch of the scale subresource."""

    subresource = "scale"

    @property
    def _has_plain_scale(self) -> bool:
        return self.resource.group in _GROUPS_WITH_PLAIN_SCALE

    async def _comparable_base(self, attempt: Attempt) -> KubeObject | None:
        """Compare a Scale with the cached object only if both have the patched field at `spec.replicas`."""
        comparable = None
        if self._has_plain_scale and _sets_only_replicas(attempt.body):
            comparable = await super()._comparable_base(attempt)
        attempt.comparable_base = comparable  # the detection of fights and hot loops compares the two as well
        return comparable

    async def check_lists(self, attempt: Attempt) -> None:  # noqa: ARG002 - of the interface
        """Only fetch the state that a later patch may need, because a Scale has no list."""
        await replaced_lists.fetch_opaque_state(self.reconcile, self.resource, self.key)

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any] | None:
        """Return the number of replicas, if we know where the object has it."""
        if not self._has_plain_scale:
            return None
        replicas = merge_patch.value_at(result.to_dict() if result else attempt.body, ("spec", "replicas"))
        return {"spec": {"replicas": replicas or 0}}  # a Scale omits a zero


def _sets_only_replicas(patch: Mapping[str, Any]) -> bool:
    return patch.keys() == {"spec"} and isinstance(patch["spec"], dict) and patch["spec"].keys() == {"replicas"}


def _patched_part(obj: KubeObject, patch: Mapping[str, Any]) -> dict[str, Any]:
    """Decode at least the top-level fields that a patch mentions. Most patches have only one, such as `status`."""
    if len(patch) != 1:
        return obj.to_dict()
    try:
        return {name: obj[name] for name in patch}
    except KeyError:
        return {}


def targeted_values(obj: KubeObject, patch: Mapping[str, Any]) -> int:
    """Return a hash of the values that an object has in the patched fields."""
    fields = {**patch, "data": None} if "stringData" in patch else patch  # a Secret stores `stringData` in `data`
    return hash(canonical_json(merge_patch.targeted_values(obj.to_dict(), fields)))


def _is_futile(before: KubeObject, after: KubeObject, patch: Mapping[str, Any]) -> bool:
    if before.resource_version == after.resource_version:
        return False  # the patch caused no watch event, so it cannot cause a loop
    if targeted_values(before, patch) != targeted_values(after, patch):
        return False
    return not merge_patch.is_noop(after.to_dict(), patch)
