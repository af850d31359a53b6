"""`Context.apply`: server-side apply of one object, with optimistic concurrency.

- `detect_noop_early` skips the request if the cached object shows that it would be a no-op.
- `choose_base` picks the *base*: the state of the object that the checks use, usually the cached one (`apply_base.py`).
- `plan` decides whether the attempt has force, and the base's resourceVersion as a precondition (`apply_decisions.py`).
  With that precondition, a stale base is harmless, because the server rejects the write.
- `check_ownership` and `check_lists` raise if the apply would destroy something (`apply_checks.py`). The pipeline then
  checks that the object's owners are alive.
- `prepare` takes over the fields of `take_fields_of` or preserves `applied-by`, and `send` sends the apply.
- After 409 Conflict, `recover` fetches the live object, and the checks are repeated with that object as the base.
- `history_record` lets the next reconcile skip the same apply, and `find_fights` notices if it was undone.
"""

import asyncio
import random
from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._failures import DeletedError, replaced
from informer.controller._writes import managed_fields
from informer.controller._writes.migration.field_migration import FieldMigration
from informer.controller._writes.migration.removed_versions import repair_removed_version
from informer.controller._writes.noop import merge_patch, server_side_apply
from informer.controller._writes.ownership import adoption, parts, provenance, replicas, shared_fields
from informer.controller._writes.ownership.block_owner_deletion import BlockOwnerDeletion
from informer.controller._writes.ownership.deferred_owners import forget_owner
from informer.controller._writes.ownership.owner_references import Reference, references_of
from informer.controller._writes.ownership.replaced_lists import fetch_opaque_state
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.fights import WriteFight
from informer.controller._writes.record.history import WriteId, WriteRecord
from informer.controller._writes.send.request import Request
from informer.controller._writes.verb import Attempt, Verb, is_another_object
from informer.controller._writes.verbs import apply_base, apply_checks
from informer.controller._writes.verbs.apply_decisions import (
    ATTEMPTS_WITH_PRECONDITION,
    Failure,
    Force,
    Situation,
    choose_force,
    classify_failure,
    if_repeated,
    may_release_applied_by,
    needs_precondition,
)
from informer.controller._writes.verbs.apply_errors import explain_rejection
from informer.controller._writes.verbs.apply_request import (
    applied_body,
    apply_request,
    must_mark_afterwards,
    would_look_like_creation,
)
from informer.controller._writes.verbs.apply_spec import ApplySpec, OwnershipMode

_PAUSE_STEP_SECONDS = 0.1
"""Before each attempt beyond `ATTEMPTS_WITH_PRECONDITION`, an apply pauses for up to this long per earlier attempt.

The pause is random, so that reconciles that compete for one object do not conflict again.
"""


class Apply(Verb):
    """One call of `Context.apply`.

    An apply is never planned against a quarantined object. So `attempt.comparable_base` is the state that
    `choose_base` or `recover` returned, even after `prepare` has replaced `attempt.base`.
    """

    def __init__(self, reconcile: ReconcileWriter, spec: ApplySpec) -> None:
        owned = spec.mode is OwnershipMode.CONTROLLER
        super().__init__(reconcile, spec.resource, spec.key, spec.body, digest=spec.digest, owned=owned)
        # These applies wait for each other, so that none adopts a child while another has dropped its precondition.
        self.turn_group = "set owner" if spec.sets_owner else ""
        self._spec = spec
        self._omits_replicas = replicas.is_omitted(spec.resource, spec.body)
        self._migration = FieldMigration(reconcile, spec.resource, spec.key, spec.manager, spec.take_from)
        # The uid of the object that the call is meant for, once known. A recreated object of that name is a conflict.
        self._uid = reconcile.uid if spec.is_reconciled else ""
        self._has_met_field_conflict = False
        self._force = Force.NO  # of the current attempt
        self._knew_object = False  # the last request was planned against an existing object

    @property
    def write_id(self) -> WriteId:
        """An apply replaces the previous apply of the same field manager, whatever its body was."""
        return self.resource, self.key, self._spec.manager

    @property
    def _has_list_conflict(self) -> bool:
        return (self.resource, self.key) in self.reconcile.history.list_conflicts

    def _last_record(self) -> WriteRecord | None:
        return self.reconcile.history.last(self.write_id)

    async def _read(self) -> KubeObject | None:
        return await self.reconcile.read(self.resource, self.key, by_patch=True)

    # ------------------------------------------------------------------ planning

    async def choose_base(self) -> KubeObject | None:
        """Return the state to check ownership against, or None if the object is assumed not to exist."""
        self._has_met_field_conflict = False
        cached = self.reconcile.observed.newest(self.resource, self.key)
        if cached and not self._uid:
            self._uid = cached.uid
        if cached and self._has_list_conflict and not self.reconcile.observed.is_whole(self.resource, cached):
            # A precondition proves our change only against a whole state. A dry run would pass through webhooks.
            cached = await self.reconcile.read(self.resource, self.key)
        wanted = await self.wanted_owners(self.body)
        return await apply_base.choose_base(
            self.reconcile, self._spec, cached, self._last_record(), wanted, self._require_appliable
        )

    def plan(self, attempt: Attempt) -> None:
        """Decide whether the request has force, and whether it carries the resourceVersion of its base."""
        last = self._last_record()
        repeated = if_repeated(self._spec, last, attempt.comparable_base)
        situation = Situation(
            standing=provenance.standing(self.reconcile, self.resource, attempt.comparable_base),
            retries=attempt.retries,
            has_met_field_conflict=self._has_met_field_conflict,
            has_only_held_fields=repeated is not None and repeated.holds_all,
            is_only_contributor=self._is_only_contributor(attempt.comparable_base),
            is_remembered=last is not None and attempt.base is last.uncached,
            finalizing=self.reconcile.finalizing,
            may_be_rolled_back=self._may_be_rolled_back(),
            has_list_conflict=self._has_list_conflict,
        )
        self._force = choose_force(self._spec, situation)
        attempt.has_precondition = needs_precondition(self._spec, situation, self._force)

    def _may_be_rolled_back(self) -> bool:
        if self._spec.depends_on_base and not self._spec.shared:
            return False  # it has a precondition in any case, and looking for a read would index every listing
        has_list = any(isinstance(value, list) for _, value in merge_patch.leaves(self.body))
        return has_list and bool(self.reconcile.reads.states(self.resource, self.key))

    def _is_only_contributor(self, base: KubeObject | None) -> bool:
        if base is None or not self._spec.shared:
            return False
        return provenance.contributors(self.reconcile, base) <= {self._spec.manager}

    # ------------------------------------------------------------------ stage 2: detect a no-op

    async def detect_noop_early(self) -> KubeObject | None:
        """Return the cached object if the apply would leave it unchanged. A skipped apply needs the first steps too."""
        if self._spec.is_part:
            parts.claim(self.reconcile, self.resource, self.key, self.body)
        if self.reconcile.finalizing and self._spec.wants_no_owner:
            await forget_owner(self.reconcile, self.resource, self.key)
        return await self._skip()

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return the result if no write is needed. Raise if the object was recreated or the reconciled one is gone."""
        if attempt.base:
            if is_another_object(self._uid, attempt.base.uid):
                raise replaced(f"{self.resource} {self.key}")
            return await self._skip()
        if self._spec.is_reconciled:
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
        same = if_repeated(spec, last, current)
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
        if must_mark_afterwards(self.reconcile, spec, current) or self._keeps_unwanted_owner(current):
            return False
        # 2: Our fields still have the values that the server returned for our last apply.
        if same and server_side_apply.is_unchanged(current, spec.manager, same.fingerprint):
            return True
        # 3: We own exactly the fields in the body, and they have the body's values.
        if self.owned:
            owners = BlockOwnerDeletion(self.reconcile, self.resource, current).add_to(owners)
        body = applied_body(self.reconcile, spec, current, owners)
        return server_side_apply.matches_body(current, spec.manager, self.resource.api_version, body)

    def _remember_noop(self, last: WriteRecord | None, current: KubeObject) -> None:
        """Let the next reconcile skip the apply by comparing only the resourceVersion."""
        history = self.reconcile.history
        record = if_repeated(self._spec, last, current) or self._new_record(current)
        history.confirm(self.write_id, replace(record, uncached=self._if_uncached(current)), current.resource_version)
        if references_of(self.body):
            history.add_owners(current)

    # ------------------------------------------------------------------ stage 3: check ownership

    async def check_ownership(self, attempt: Attempt) -> None:
        """Raise if the object must be left alone, or would lose pods by accident."""
        if attempt.comparable_base is not None:
            await self._require_appliable(attempt.comparable_base)
        await apply_checks.require_replicas_kept(self.reconcile, self._spec, attempt, self._last_record())

    async def _require_appliable(self, base: KubeObject) -> None:
        wanted = await self.wanted_owners(self.body)
        takes_fields = self._migration.has_fields_to_take(base)
        await apply_checks.require_appliable(
            self.reconcile, self._spec, base, wanted, self._last_record(), takes_fields=takes_fields
        )

    async def check_lists(self, attempt: Attempt) -> None:
        """Raise if an apply to the reconciled object would replace another manager's list or map."""
        await fetch_opaque_state(self.reconcile, self.resource, self.key)
        await apply_checks.require_lists_kept(self.reconcile, self._spec, attempt)

    def removes_owner(self, attempt: Attempt, wanted: Sequence[Reference]) -> bool:
        """Count only the references that our field manager owns or takes over, since an apply leaves the others alone.

        An apply that removes our last reference leaves the object to those other owners, even if they were just
        deleted.
        """
        if attempt.comparable_base is None:
            return False
        ours = managed_fields.owner_uids(attempt.comparable_base, {self._spec.manager, *self._spec.take_from})
        return bool(ours - {one["uid"] for one in wanted})

    # ------------------------------------------------------------------ stage 4: send

    async def prepare(self, attempt: Attempt) -> None:
        """Try force in a dry run, wait for a new object to age, preserve `applied-by`, or take over fields."""
        if attempt.comparable_base is None:
            return
        base = attempt.comparable_base
        if self._force is Force.AFTER_DRY_RUN:  # not in stage 3, because it needs the checked owner references
            await apply_checks.require_takeable(self.reconcile, self._spec, attempt, self._last_record())
        if await would_look_like_creation(self.reconcile, self._spec, base):
            await asyncio.sleep(1)
        if may_release_applied_by(self._spec, base):
            base = await provenance.preserve_applied_by(self.reconcile, self.resource, base, self._spec.manager)
        attempt.base = await self._migration.take(base)  # the apply must match the resulting resourceVersion

    async def request(self, attempt: Attempt) -> Request:
        """Return the server-side apply."""
        self._knew_object = attempt.comparable_base is not None
        return await apply_request(self.reconcile, self._spec, attempt, force=self._force is not Force.NO)

    async def send(self, request: Request) -> KubeObject:
        """Send the apply, and then make the changes that an apply cannot make itself."""
        last = self._last_record()
        if last and last.omits_replicas and not self._omits_replicas:
            # The server may store `replicas` even if its response is lost, and this apply is then never recorded.
            self.reconcile.history.confirm(self.write_id, replace(last, omits_replicas=False), last.version)
        response = await self.reconcile.write(self.resource, self.key, request)
        response = await self._migration.finish_round(response)
        if must_mark_afterwards(self.reconcile, self._spec, response) and not self._has_joined_new_object(response):
            response = await provenance.mark(self.reconcile, self.resource, response)
        if self._keeps_unwanted_owner(response):
            response = await adoption.disown(self.reconcile, self.resource, response)
        return response

    def _has_joined_new_object(self, response: KubeObject) -> bool:
        """Return whether another reconcile has probably just created the object, and is about to mark it."""
        return not self._knew_object and len(provenance.contributors(self.reconcile, response)) > 1

    def _keeps_unwanted_owner(self, obj: KubeObject) -> bool:
        """Return whether an object would be deleted with the reconciled object, although the caller wants no owner."""
        return self._spec.wants_no_owner and adoption.is_dependent(self.reconcile, obj)

    async def recover(self, attempt: Attempt, error: ApiError) -> KubeObject | None:
        """Return the live object after a conflict or after repairing its `managedFields`. Raise any other error."""
        if not attempt.reached_send:
            raise error
        was_create_only = attempt.comparable_base is None and attempt.has_precondition
        failure = classify_failure(self._spec, error, was_create_only=was_create_only, retries=attempt.retries)
        if failure is Failure.INVALID_FIELD:
            raise await explain_rejection(self.reconcile, self._spec, error) from None
        repaired = await repair_removed_version(self.reconcile, self.resource, self.key, error)
        if repaired:
            return repaired
        if failure is Failure.FINAL:
            raise error

        if attempt.retries >= ATTEMPTS_WITH_PRECONDITION:
            await asyncio.sleep(random.uniform(0, _PAUSE_STEP_SECONDS * attempt.retries))
        live = await self._read()
        if live and failure is Failure.FIELD_CONFLICT:
            self._has_met_field_conflict = True
        elif _state_of(live) == _state_of(attempt.comparable_base):
            raise error  # the base was not stale, so the conflict has another cause, such as a ResourceQuota update
        elif self._force is Force.AFTER_DRY_RUN and not self._is_only_contributor(live):
            # Another parent may have changed the common value first. Without force, we need no precondition.
            self._has_met_field_conflict = False
        return live

    async def undo(self) -> None:
        """Give back the fields that were taken over for this apply."""
        await self._migration.give_back()

    # ------------------------------------------------------------------ stage 5: record

    def history_record(self, attempt: Attempt, response: KubeObject) -> WriteRecord:  # noqa: ARG002 - of the interface
        """Return what `_is_noop` and `choose_base` need in the next reconcile."""
        migration_has_ended = not self._migration.has_another_round(response)
        return replace(
            self._new_record(response),
            fingerprint=server_side_apply.fingerprint(response, self._spec.manager),
            uncached=self._if_uncached(response),
            not_taken=self._migration.digest(response) if migration_has_ended else 0,
        )

    def _new_record(self, obj: KubeObject) -> WriteRecord:
        """Return the record of an apply, sent or skipped, that has left the object in this state."""
        spec = self._spec
        record = WriteRecord(
            self.digest, obj.uid, obj.resource_version, name_only=spec.is_name_only, omits_replicas=self._omits_replicas
        )
        if not spec.shared:
            return record
        held = shared_fields.held_fields(self.reconcile, obj, spec.manager)
        holds_all = held == managed_fields.applied_paths(obj, spec.manager)
        return replace(record, held=held, holds_all=holds_all)

    def _if_uncached(self, obj: KubeObject) -> KubeObject | None:
        """Return only the metadata of an object, or None if an informer caches the object."""
        if any(informer.selects(obj) for informer in self.reconcile.writer.informers_of(self.resource)):
            return None
        return KubeObject.parse(canonical_json({"metadata": obj["metadata"]}))

    async def find_fights(self, attempt: Attempt, response: KubeObject, earlier: WriteRecord) -> list[WriteFight]:
        """Describe a deletion, a reverted field, or fields of `take_fields_of` that have come back."""
        if earlier.uid != response.uid:
            return [WriteFight.deleted_again(self.resource, self.key)]
        before = attempt.comparable_base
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


def _state_of(obj: KubeObject | None) -> tuple[str, str] | None:
    return (obj.uid, obj.resource_version) if obj else None
