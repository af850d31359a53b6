"""`Context.apply`: server-side apply of one object, with optimistic concurrency.

- `detect_noop_early` skips the request if the cached object shows that it would be a no-op.
- `choose_base` picks the *base*: the state of the object that ownership is checked against, usually the cached one.
- `check_ownership` checks that the object is ours to write. The pipeline then checks that its owners are alive.
- `prepare` takes over the fields of `take_fields_of` or preserves the marker, and `send` sends the apply.
- After 409 Conflict, `recover` fetches the live object, and the checks are repeated with that object as the base.
- `history_record` lets the next reconcile skip the same apply, and `find_fights` notices if it was undone.

If the apply claims the object or has `take_fields_of`, it carries the base's resourceVersion as a precondition (see
`plan`). So does a shared apply after a field conflict. A stale base is then harmless, because the server rejects the write.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._failures import DeletedError, RetryError, replaced
from informer.controller._writes import managed_fields
from informer.controller._writes.migration.field_migration import FieldMigration
from informer.controller._writes.migration.removed_versions import repair_removed_version
from informer.controller._writes.noop import server_side_apply
from informer.controller._writes.ownership import adoption, atomic_values, provenance
from informer.controller._writes.ownership.block_owner_deletion import BlockOwnerDeletion
from informer.controller._writes.ownership.deferred_owners import forget_owner
from informer.controller._writes.ownership.owner_references import Reference, references_of
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.fights import WriteFight
from informer.controller._writes.record.history import WriteId, WriteRecord
from informer.controller._writes.send.request import Request
from informer.controller._writes.verb import Attempt, Verb, is_another_object
from informer.controller._writes.verbs.apply_errors import explain_rejection
from informer.controller._writes.verbs.apply_request import applied_body, apply_request
from informer.controller._writes.verbs.apply_spec import ApplySpec, OwnershipMode

_ATTEMPTS_WITH_PRECONDITION = 5
"""If the object changes before each of these attempts, the apply may drop its resourceVersion precondition.

It then relies on the read just before it, and on live reads of the owners. `Apply._may_drop_precondition` has the rule.
"""
_MAX_ATTEMPTS = 20
"""An apply that must keep its precondition raises the conflict after this many attempts."""
_PAUSE_STEP_SECONDS = 0.1
"""Before each attempt beyond `_ATTEMPTS_WITH_PRECONDITION`, an apply pauses for up to this long per earlier attempt.

The pause is random, so that reconciles that compete for one object do not conflict again.
"""


class Apply(Verb):
    """One call of `Context.apply`.

    An apply is never planned against a quarantined object. So `attempt.before` is the state that `choose_base` or
    `recover` returned, even after `prepare` has replaced `attempt.base`.
    """

    def __init__(self, reconcile: ReconcileWriter, spec: ApplySpec) -> None:
        owned = spec.mode is OwnershipMode.CONTROLLER
        super().__init__(reconcile, spec.resource, spec.key, spec.body, digest=spec.digest, owned=owned)
        if not spec.shared and (owned or references_of(spec.body)):
            # These applies wait for each other, so that none adopts a child while another has dropped its precondition.
            self.turn_group = "set owner"
        self._spec = spec
        self._migration = FieldMigration(reconcile, spec.resource, spec.key, spec.manager, spec.take_from)
        # The uid of the object that the call is meant for, once known. A recreated object of that name is a conflict.
        self._uid = reconcile.uid if self.targets_reconciled_object else ""
        self._knew_object = False  # the last request was planned against an existing object
        self._has_met_field_conflict = False  # a shared apply has failed without force, so each later base is live
        self._common_change_version = ""  # the resourceVersion for which `_changes_only_common_fields` was true

    @property
    def write_id(self) -> WriteId:
        """An apply replaces the previous apply of the same field manager, whatever its body was."""
        return self.resource, self.key, self._spec.manager

    def _last_record(self) -> WriteRecord | None:
        return self.reconcile.history.last(self.write_id)

    async def _read(self) -> KubeObject | None:
        return await self.reconcile.read(self.resource, self.key, by_patch=True)

    # ------------------------------------------------------------------ planning

    async def choose_base(self) -> KubeObject | None:
        """Return the state to check ownership against, or None if the object is assumed not to exist.

        A live read costs a request, so it is made only where a wrong assumption would not end in a 409.
        """
        spec = self._spec
        self._has_met_field_conflict = False
        cached = self.reconcile.observed.newest(self.resource, self.key)
        if cached and not self._uid:
            self._uid = cached.uid

        must_not_create = spec.mode is OwnershipMode.RELEASE or self.targets_reconciled_object
        if cached is None and must_not_create:
            return await self._read()
        if self._only_a_read_can_prove_noop(cached):
            live = await self._read_if_permitted()
            if live:
                return live

        if cached and not managed_fields.entries(cached) and await self._may_release_evidence(cached):
            return await self._read()
        if not spec.depends_on_base:
            return cached
        if spec.preconditions:
            return await self._read()  # the caller's uid and resourceVersion replace ours in the request
        last = self._last_record()
        if cached is None:
            remembered = last.uncached if last else None
            if remembered and await self._would_reject(remembered):
                return await self._read()  # that is rejected locally, so no 409 would ever refresh the record
            return remembered
        if last is None and self.reconcile.observed.current(self.resource, self.key) is None:
            return await self._read()  # an ownership error is raised locally, so no 409 would correct a stale base
        if self._checks_need_managed_fields(cached) and not managed_fields.entries(cached):
            return await self._read()  # the informer may have stripped them
        if self._may_lack_evidence(cached) and await self._would_reject(cached):
            return await self._read()
        return cached

    async def _may_release_evidence(self, obj: KubeObject) -> bool:
        """Return whether the apply may remove the marker or another parent's reference, depending on who owns them."""
        if self._may_release_marker(obj):
            return True
        if self.targets_reconciled_object and provenance.MARKER_ANNOTATION in obj.metadata.annotations:
            return not self._spec.shared
        if self._spec.shared or self._spec.adopt:
            return False
        wanted = await self.wanted_owners(self.body)
        return await adoption.other_parent(self.reconcile, obj, wanted) is not None

    def _may_lack_evidence(self, cached: KubeObject) -> bool:
        """Return whether an informer may have stripped what shows that an object is the operator's own."""
        return not managed_fields.entries(cached) or self.reconcile.observed.may_be_decoded(self.resource, cached)

    async def _would_reject(self, obj: KubeObject) -> bool:
        try:
            await self._require_appliable(obj)
        except ValueError, RetryError:
            return True
        return False

    def _may_release_marker(self, obj: KubeObject) -> bool:
        releases = self._spec.mode in {OwnershipMode.RELEASE, OwnershipMode.NAME_ONLY}
        return releases and provenance.MARKER_ANNOTATION in obj.metadata.annotations

    def _only_a_read_can_prove_noop(self, cached: KubeObject | None) -> bool:
        """Return whether this repeats our last apply, while the informer keeps too little to show that it is a no-op.

        Sending the apply again would cost the same as a read. But a mutating webhook may change the object on every
        write, which would trigger another reconcile, and so on without end.
        """
        last = self._last_record()
        if last is None or last.digest != self.digest or last.fingerprint is None:
            return False
        if cached and managed_fields.entries(cached) and not managed_fields.is_partial(cached):
            return False
        if last.uncached is None:
            return True
        # If no informer can see the object, a webhook's change triggers nothing.
        informers = self.reconcile.writer.informers_of(self.resource)
        return any(informer.selects(last.uncached) is not False for informer in informers)

    async def _read_if_permitted(self) -> KubeObject | None:
        """Read the object without a dry-run patch, whose response a mutating webhook would also change."""
        try:
            return await self.reconcile.read(self.resource, self.key)
        except ApiError as error:
            if error.status != 403:
                raise
            return None

    def _checks_need_managed_fields(self, obj: KubeObject) -> bool:
        """Return False if no fields are taken and the only owner is a controller, since that then decides ownership."""
        if self._spec.take_from:
            return True
        return [one.controller for one in obj.metadata.owner_references] != [True]

    def plan(self, attempt: Attempt) -> None:
        """Decide whether the request must carry the resourceVersion of the state that it was planned against."""
        if not self._spec.depends_on_base:
            attempt.has_precondition = False
        elif attempt.base is None:
            attempt.has_precondition = True  # create only: do not overwrite an object that has appeared meanwhile
        elif self._spec.mode is OwnershipMode.UNOWNED and self._spec.shared:
            # Many parents apply at once, so a precondition would often fail, and `_may_force` protects their fields.
            # A remembered base still needs one, because no watch updates it.
            last = self._last_record()
            attempt.has_precondition = last is not None and attempt.base is last.uncached
        else:
            attempt.has_precondition = not self._may_drop_precondition(attempt)

    def _may_drop_precondition(self, attempt: Attempt) -> bool:
        """Return whether the object is too busy for a precondition, and the apply is safe enough without one."""
        if attempt.retries < _ATTEMPTS_WITH_PRECONDITION or attempt.before is None:
            return False
        if self.reconcile.finalizing:
            return False  # the owner is terminating, so a live read of it would drop its reference
        if self._spec.shared:
            return True  # `check_lists` adds it again if a shared apply could take unseen fields
        if not self.turn_group:
            return self.targets_reconciled_object
        # Another parent may adopt any object that has no controller, but only in its own turn.
        return provenance.is_reconciled_or_its_child(self.reconcile, attempt.before)

    # ------------------------------------------------------------------ stage 2: detect a no-op

    async def detect_noop_early(self) -> KubeObject | None:
        """Return the cached object if the apply would leave it unchanged."""
        if self.reconcile.finalizing and self._wants_no_owner:
            await forget_owner(self.reconcile, self.resource, self.key)  # even if the apply is skipped
        return await self._skip()

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return the result if no write is needed. Raise if the object was recreated or the reconciled one is gone."""
        if attempt.base:
            if is_another_object(self._uid, attempt.base.uid):
                raise replaced(f"{self.resource} {self.key}")
            return await self._skip()
        if self.targets_reconciled_object:
            raise DeletedError(f"{self.resource} {self.key} not found", status=404, reason="NotFound")
        if self._spec.mode is OwnershipMode.RELEASE:
            return KubeObject.parse(canonical_json(self.body))  # there is no object, and so no field to give up
        return None

    async def _skip(self) -> KubeObject | None:
        last = self._last_record()
        current = self.skip_if("apply", partial(self._is_noop, last, await self.wanted_owners(self.body)))
        if current is None:
            return None
        if last is None or last.version != current.resource_version:
            self._remember_noop(last, current)
        if not current.get("kind"):
            await self.reconcile.writer.kind_of(self.resource)  # so that `with_type_meta` knows any applied kind
        return current

    def _is_noop(self, last: WriteRecord | None, owners: list[Reference], current: KubeObject) -> bool:
        """Return whether the apply would change neither a value nor a field's manager. False if in doubt."""
        spec = self._spec
        same = self._if_same_apply(last, current)
        if is_another_object(self._uid, current.uid):
            return False
        left_to_take = self._migration.digest(current)
        if left_to_take and (same is None or left_to_take != same.not_taken):
            return False  # take_fields_of has work to do that it has not tried yet

        # There are three proofs, the cheapest first. 1: Nobody has written the object since our last apply.
        if same and same.version == current.resource_version:
            return True
        if managed_fields.is_partial(current):
            return False  # a metadata-only cache has no values to compare
        if self._must_mark(current) or self._keeps_unwanted_owner(current):
            return False
        # 2: Our fields still have the values that the server returned for our last apply.
        if same and server_side_apply.is_unchanged(current, spec.manager, same.fingerprint):
            return True
        # 3: We own exactly the fields in the body, and they have the body's values.
        if self.owned:
            owners = BlockOwnerDeletion(self.reconcile, self.resource, current).add_to(owners)
        body = applied_body(self.reconcile, spec, current, owners)
        return server_side_apply.matches_body(current, spec.manager, self.resource.api_version, body)

    def _if_same_apply(self, last: WriteRecord | None, obj: KubeObject) -> WriteRecord | None:
        """Return the record of our last apply if that sent the same body to the same object."""
        if last and last.digest == self.digest and last.uid == obj.uid:
            return last
        return None

    def _remember_noop(self, last: WriteRecord | None, current: KubeObject) -> None:
        """Let the next reconcile skip the apply by comparing only the resourceVersion."""
        history = self.reconcile.history
        record = self._if_same_apply(last, current)
        if record is None:
            co_owned = self._co_owned_fields(current)
            record = WriteRecord(self.digest, current.uid, name_only=self._spec.is_name_only, co_owned=co_owned)
        history.confirm(self.write_id, replace(record, uncached=self._if_uncached(current)), current.resource_version)
        if references_of(self.body):
            history.add_owners(current)

    # ------------------------------------------------------------------ stage 3: check ownership

    async def check_ownership(self, attempt: Attempt) -> None:
        """Raise if the object must be left alone."""
        if attempt.before is not None:
            await self._require_appliable(attempt.before)

    async def _require_appliable(self, base: KubeObject) -> None:
        spec = self._spec
        wanted = await self.wanted_owners(self.body)
        if spec.checks_ownership:
            await adoption.require_appliable(
                self.reconcile,
                self.resource,
                base,
                wanted,
                adopt=spec.adopt,
                is_permitted=self._is_permitted(base),
                takes_fields=self._migration.has_fields_to_take(base),
            )
        if spec.shared or spec.adopt:
            return  # no other reconcile uses a shared apply's field manager
        await adoption.require_no_other_parent(self.reconcile, self.resource, base, wanted, spec.manager)
        if self.targets_reconciled_object:
            await adoption.require_content_kept(self.reconcile, self.resource, base, self.body)
        elif wanted:
            adoption.require_not_shared(self.reconcile, self.resource, base)

    def _is_permitted(self, base: KubeObject) -> bool:
        """Return whether the apply may write an object even if nothing in it shows that it is the operator's own."""
        if not self._spec.shared and not self._spec.is_name_only:
            return self._has_applied_fields(base)
        # Objects of stored format 2 have no marker, so an apply may join the contributions. See also `_may_force`.
        contributors = provenance.contributors(self.reconcile, base)
        if self._spec.mode is OwnershipMode.GIVEN_OWNERS:
            return bool(managed_fields.owner_uids(base, contributors))  # the first owner would get the object deleted
        return bool(contributors) or self._has_applied_fields(base)

    def _has_applied_fields(self, obj: KubeObject) -> bool:
        """Return whether our last apply set fields in an object. Other field managers may have taken them all since."""
        last = self._last_record()
        return last is not None and last.uid == obj.uid and not last.name_only

    def _may_force(self, base: KubeObject | None) -> bool:
        """Return whether the apply may take fields from other field managers."""
        if self._spec.adopt or self._spec.mode in {OwnershipMode.FIELDS_ONLY, OwnershipMode.RELEASE}:
            return True
        if base is None:
            return False
        if not self._spec.shared:
            return True  # `check_ownership` has accepted the object, or the body has no field
        if self._has_met_field_conflict:
            if base.resource_version == self._common_change_version:
                return True
            return provenance.is_own(self.reconcile, self.resource, base) or self._restores_fields(base)
        # The base may be stale. If anyone else's fields may be at stake, the server must first report the conflict.
        if atomic_values.may_be_in(self.body):
            return False  # another parent may have just set a list
        is_only_contributor = provenance.contributors(self.reconcile, base) <= {self._spec.manager}
        return is_only_contributor and provenance.has_lasting_evidence(self.reconcile, self.resource, base)

    def _restores_fields(self, live: KubeObject) -> bool:
        """Return whether this repeats our last apply, and has lost no field that was another client's all along."""
        last = self._if_same_apply(self._last_record(), live)
        if last is None:
            return False
        lost = last.co_owned - managed_fields.applied_paths(live, self._spec.manager)
        return all(lost.isdisjoint(managed_fields.fields_of(entry)) for entry in managed_fields.entries(live))

    async def _changes_only_common_fields(self, live: KubeObject) -> bool:
        """Return whether force would take only fields that this reconcile has in common with other reconciles.

        If all parents apply the same label or image, one of them must be the first to apply a new value.
        """
        common = provenance.common_fields(self.reconcile, live, self._spec.manager)
        if not common:
            return False
        result = await self._dry_run_with_force(live, await self.wanted_owners(self.body))
        return result is not None and provenance.taken_fields(live, result, self._spec.manager) <= common

    async def _dry_run_with_force(self, stored: KubeObject, owners: Sequence[Reference] = ()) -> KubeObject | None:
        trial = Attempt(self.body, self.body, stored, stored, owners=list(owners))
        request = await apply_request(self.reconcile, self._spec, trial, force=True)
        return await self.reconcile.writer.dry_run(self.resource, self.key, request)

    async def check_lists(self, attempt: Attempt) -> None:
        """Raise if a shared apply, or one to the reconciled object, would replace another manager's list or map."""
        if self._spec.adopt or attempt.before is None:
            return
        if self.targets_reconciled_object and atomic_values.may_be_in(self.body):
            stored = await atomic_values.with_managers(self.reconcile, self.resource, attempt.before)
            await self._require_kept(stored, atomic_values.at_risk(stored, self.body, self._is_another_managers))
            attempt.depend_on(stored)
        elif self._has_met_field_conflict:
            await self._require_kept(attempt.before, self._at_risk_in_shared_object(attempt.before))
            if attempt.retries < _ATTEMPTS_WITH_PRECONDITION or self._may_take_unseen_fields(attempt.before):
                attempt.depend_on(attempt.before)

    def _may_take_unseen_fields(self, live: KubeObject) -> bool:
        """Return whether a forced shared apply could undo a change since `live` that the checks would have protected."""
        if live.resource_version == self._common_change_version or atomic_values.may_be_in(self.body):
            return True
        if provenance.is_reconciled_or_its_child(self.reconcile, live):
            return False
        if provenance.has_lasting_evidence(self.reconcile, self.resource, live):
            return False
        # In any other object, only a restore is safe, and only of fields that no other client has set too.
        last = self._if_same_apply(self._last_record(), live)
        return last is None or bool(last.co_owned)

    def _is_another_managers(self, entry: managed_fields.Entry) -> bool:
        """Count our own edits too, because an edit that adds one item becomes the owner of everyone's items."""
        manager = entry.get("manager")
        is_our_apply = manager in {self._spec.manager, self.reconcile.writer.name} and entry.get("operation") == "Apply"
        return not is_our_apply and manager not in self._spec.take_from

    def _at_risk_in_shared_object(self, live: KubeObject) -> dict[managed_fields.FieldPath, str]:
        """Protect everyone's values in someone else's object, and the other contributions in our own."""
        if not provenance.is_own(self.reconcile, self.resource, live):
            return atomic_values.at_risk(live, self.body, self._is_another_managers)
        others = provenance.contributors(self.reconcile, live) - {self._spec.manager}
        found = atomic_values.at_risk(live, self.body, lambda entry: entry.get("manager") in others)
        # If all parents apply the same list, one of them must be the first to apply a new version of it.
        ours = managed_fields.applied_paths(live, self._spec.manager)
        return {path: manager for path, manager in found.items() if path not in ours}

    async def _require_kept(self, stored: KubeObject, at_risk: dict[managed_fields.FieldPath, str]) -> None:
        if not at_risk:
            return
        result = await self._dry_run_with_force(stored)
        if result:  # otherwise the object is gone, which the apply itself will report
            may_add = not self.targets_reconciled_object
            atomic_values.require_kept(self.resource, stored, result, at_risk, may_add=may_add)

    def removes_owner(self, attempt: Attempt, wanted: Sequence[Reference]) -> bool:
        """Count only the references that our field manager owns or takes over, since an apply leaves the others alone.

        An apply that removes our last reference leaves the object to those other owners, even if they were just
        deleted.
        """
        if attempt.before is None:
            return False
        ours = managed_fields.owner_uids(attempt.before, {self._spec.manager, *self._spec.take_from})
        return bool(ours - {one["uid"] for one in wanted})

    # ------------------------------------------------------------------ stage 4: send

    async def prepare(self, attempt: Attempt) -> None:
        """Wait for a new object to age, preserve the marker before a release, or take over fields (`take_fields_of`)."""
        if attempt.before is None:
            return
        base = attempt.before
        if await self._would_look_like_creation(base):
            await asyncio.sleep(1)
        if self._may_release_marker(base):
            base = await provenance.preserve_marker(self.reconcile, self.resource, base, self._spec.manager)
        attempt.base = await self._migration.take(base)  # the apply must match the resulting resourceVersion

    async def _would_look_like_creation(self, base: KubeObject) -> bool:
        """Return whether a contribution would be the first field of an existing object, in the second of its creation.

        The server records times to the second, so `_must_mark` would take that object for one that we have created.
        """
        if self._spec.mode is not OwnershipMode.CONTRIBUTION or managed_fields.entries(base):
            return False
        if provenance.is_default_account(self.resource, base):
            return False
        if self.reconcile.observed.may_lack_managed_fields(self.resource, base):
            return False  # every object looks empty, so every apply would need a dry run
        result = await self._dry_run_with_force(base)
        return result is not None and self._must_mark(result)

    async def request(self, attempt: Attempt) -> Request:
        """Return the server-side apply."""
        self._knew_object = attempt.before is not None
        return await apply_request(self.reconcile, self._spec, attempt, force=self._may_force(attempt.before))

    async def send(self, request: Request) -> KubeObject:
        """Send the apply, and then make the changes that an apply cannot make itself."""
        response = await self.reconcile.write(self.resource, self.key, request)
        response = await self._migration.finish_round(response)
        if self._must_mark(response) and not self._has_joined_new_object(response):
            response = await provenance.mark(self.reconcile, self.resource, response)
        if self._keeps_unwanted_owner(response):
            response = await adoption.disown(self.reconcile, self.resource, response)
        return response

    def _must_mark(self, obj: KubeObject) -> bool:
        """Return whether contributions have made an object, and nothing would show that after a person's edit."""
        if not self._spec.shared or self._spec.adopt or self._spec.mode is OwnershipMode.RELEASE:
            return False
        if provenance.is_default_account(self.resource, obj):
            return False
        return provenance.lacks_marker(self.reconcile, self.resource, obj)

    def _has_joined_new_object(self, response: KubeObject) -> bool:
        """Return whether another reconcile has probably just created the object, and is about to mark it."""
        return not self._knew_object and len(provenance.contributors(self.reconcile, response)) > 1

    @property
    def _wants_no_owner(self) -> bool:
        """Whether the object must outlive the reconciled object. A shared apply says nothing about that."""
        return not self.owned and not self._spec.shared and not references_of(self.body)

    def _keeps_unwanted_owner(self, obj: KubeObject) -> bool:
        """Return whether an object would be deleted with the reconciled object, although the caller wants no owner."""
        return self._wants_no_owner and adoption.is_dependent(self.reconcile, obj)

    async def recover(self, attempt: Attempt, error: ApiError) -> KubeObject | None:
        """Return the live object after a conflict or after repairing its `managedFields`. Raise any other error."""
        if not attempt.reached_send:
            raise error
        was_create_only = attempt.before is None and attempt.has_precondition
        if error.status == 422 and error.causes and not was_create_only:
            raise await explain_rejection(self.reconcile, self._spec, error) from None
        repaired = await repair_removed_version(self.reconcile, self.resource, self.key, error)
        if repaired:
            return repaired

        if error.status != 409 or error.retry_after:
            raise error
        # The server checks fields first, so it may report such a conflict for a failed create-only precondition too.
        reasons = {cause.get("reason") for cause in error.causes}
        is_field_conflict = "FieldManagerConflict" in reasons and not was_create_only
        if "resourceVersion" in self._spec.preconditions and not is_field_conflict:
            raise error  # the caller's own precondition has failed, and it would fail again
        if attempt.retries + 1 >= _MAX_ATTEMPTS:
            raise error
        if attempt.retries >= _ATTEMPTS_WITH_PRECONDITION:
            await asyncio.sleep(random.uniform(0, _PAUSE_STEP_SECONDS * attempt.retries))
        live = await self._read()
        if live and is_another_object(self._uid, live.uid):
            return live  # `detect_noop` reports that it was recreated
        if live and is_field_conflict and self._spec.shared and not self._may_force(attempt.before):
            self._has_met_field_conflict = True
            if self._may_force(live):
                return live
            if not await self._changes_only_common_fields(live):
                raise adoption.field_conflict(self.reconcile, self.resource, live, error.message) from None
            self._common_change_version = live.resource_version
            return live
        if _version_of(live) == _version_of(attempt.before):
            raise error  # the base was not stale, so the conflict has another cause, such as a ResourceQuota update
        return live

    async def undo(self) -> None:
        """Give back the fields that were taken over for this apply."""
        await self._migration.give_back()

    # ------------------------------------------------------------------ stage 5: record

    def history_record(self, attempt: Attempt, response: KubeObject) -> WriteRecord:  # noqa: ARG002 - of the interface
        """Return what `_is_noop` and `choose_base` need in the next reconcile."""
        migration_has_ended = not self._migration.has_another_round(response)
        return WriteRecord(
            self.digest,
            response.uid,
            response.resource_version,
            fingerprint=server_side_apply.fingerprint(response, self._spec.manager),
            uncached=self._if_uncached(response),
            not_taken=self._migration.digest(response) if migration_has_ended else 0,
            name_only=self._spec.is_name_only,
            co_owned=self._co_owned_fields(response),
        )

    def _if_uncached(self, obj: KubeObject) -> KubeObject | None:
        """Return only the metadata of an object, or None if an informer caches the object."""
        if any(informer.selects(obj) for informer in self.reconcile.writer.informers_of(self.resource)):
            return None
        return KubeObject.parse(canonical_json({"metadata": obj["metadata"]}))

    def _co_owned_fields(self, obj: KubeObject) -> frozenset[managed_fields.FieldPath]:
        if not self._spec.shared:
            return frozenset()
        return provenance.co_owned_fields(self.reconcile, obj, self._spec.manager)

    async def find_fights(self, attempt: Attempt, response: KubeObject, earlier: WriteRecord) -> list[WriteFight]:
        """Describe a deletion, a reverted field, or fields of `take_fields_of` that have come back."""
        if earlier.uid != response.uid:
            return [WriteFight.deleted_again(self.resource, self.key)]
        before = attempt.before
        if before is None:
            return []
        # Include the owner references, because another program may keep removing them.
        owners = await self.wanted_owners(self.body)
        body = {**self.body, "metadata": {**self.body["metadata"], "ownerReferences": owners}}
        applied_by = self._spec.manager if self._spec.manager == self.reconcile.writer.name else ""
        fights = WriteFight.field_reverted(self.resource, body, before, response, applied_by)
        if self._migration.has_fields_to_take(before):
            managers = sorted(self._spec.take_from.intersection(managed_fields.managers_of(before, ())))
            fights.append(
                WriteFight.taken_again(self.resource, before, managers, self._migration.paths_to_take(before))
            )
        return fights

    def needs_another_request(self, response: KubeObject) -> bool:
        """Return whether fields in another API version are still to be taken over, which needs one more apply."""
        return self._migration.has_another_round(response)


def _version_of(obj: KubeObject | None) -> str | None:
    return obj.resource_version if obj else None
