"""Server-side apply: decide on the known state of an object, and let the server refuse the write if that state is out of date."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from attrs import evolve

from informer.controller.failures import DeletedError, replaced
from informer.controller.writes import managed_fields, other_managers, ownership
from informer.controller.writes.apply_request import ApplyRequest
from informer.controller.writes.history import Record
from informer.controller.writes.loops import Change
from informer.controller.writes.merge_patch import encode
from informer.controller.writes.owner_references import (
    Reference,
    defer_owner,
    identity,
    own_reference,
    references_of,
    safe_references,
)
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.run_writer import RunWriter
from informer.controller.writes.taking import Taking, forget_removed_version
from informer.controller.writes.wanted import Claim, Wanted
from informer.core.errors import ApiError
from informer.core.objects import KubeObject

_EXACT_ATTEMPTS = 5
"""After so many conflicts the object is too busy for its version to be matched. Its owners are read instead."""


class Apply:
    """One call of `Context.apply` or `Context.get_or_create`."""

    def __init__(self, run: RunWriter, wanted: Wanted) -> None:
        self._run, self._wanted = run, wanted
        self._resource, self._key = wanted.resource, wanted.key
        self._uid = run.uid if self._is_own_object else ""  # of the object that the call is meant for
        self._taking = Taking(run, wanted)

    @classmethod
    async def perform(cls, run: RunWriter, wanted: Wanted) -> KubeObject:
        """Bring an object to the wanted state."""
        call = cls(run, wanted)
        return await run.perform(wanted.resource, wanted.key, call._apply, undo=call._taking.give_back)

    @classmethod
    async def get_or_create(cls, run: RunWriter, wanted: Wanted) -> KubeObject:
        """Return the object that is there, or create it."""
        # A generated body differs each time, and is still the same write.
        call = cls(run, evolve(wanted, manager=ownership.creator_name(run), preconditions={}, digest=0))
        return await run.perform(wanted.resource, wanted.key, call._get_or_create)

    async def _apply(self) -> KubeObject:
        if found := await self._skip():
            return found
        known = self._run.known.find(self._resource, self._key)
        self._uid = self._uid or (known.uid if known else "")
        known, conflicts, unasked = await self._first_state(known), 0, False
        while (result := await self._result_without_write(known)) is None:
            # Fields that an earlier attempt has taken make the object look like ours.
            unasked = await self._check_ownership(known) or (unasked and bool(known and self._wanted.others))
            # A finalizer must match the version: its owner is being deleted, so a read would drop the reference.
            exact = self._wanted.is_guarded and (known is None or conflicts < _EXACT_ATTEMPTS or self._run.finalizing)
            known, written = await self._write(known, exact=exact)
            if known and written:
                if unasked:
                    ownership.report_adoption(self._run, self._resource, self._key)
                if not self._taking.has_another_round(known):
                    return known
                unasked = False
            conflicts += 1
        return result

    async def _get_or_create(self) -> KubeObject:
        run, last = self._run, self._last()
        known = run.known.current(self._resource, self._key)
        is_likely_there = known or last or run.known.find(self._resource, self._key)
        if is_likely_there and (known is None or managed_fields.is_partial(known)):
            await self._read()
        known = run.skip("apply", self._resource, self._key, lambda obj: not managed_fields.is_partial(obj))
        while known is None:
            known, _ = await self._write(None, exact=True)
        await ownership.require_no_earlier_owner(run, self._resource, known)
        return known

    @property
    def _is_own_object(self) -> bool:
        return self._run.is_own(self._resource, self._key)

    @property
    def _is_share(self) -> bool:
        return self._wanted.manager != self._run.writer.name

    def _last(self) -> Record | None:
        return self._run.history.last(self._wanted.target)

    # ------------------------------------------------------------------ is a write needed?

    async def _skip(self) -> KubeObject | None:
        """Return the object, if it is known to need no write."""
        run, last = self._run, self._last()
        found = run.skip("apply", self._resource, self._key, partial(self._holds, await self._wanted_owners()))
        if found and (last is None or last.version != found.resource_version):
            is_same = last and (last.digest, last.uid) == (self._wanted.digest, found.uid)
            record = last if last and is_same else Record(self._wanted.digest, found.uid)
            run.history.confirm(self._wanted.target, record, found.resource_version)
            if references_of(self._wanted.body):
                run.history.add_owners(found)
        if found is None or found.get("kind"):
            return found
        # The answer to an apply has these, and owner references are made of them. Items of a list of a built-in kind lack them.
        head = {"apiVersion": self._resource.api_version, "kind": await run.writer.kind_of(self._resource)}
        return KubeObject.parse(encode(found.to_dict() | head))

    def _holds(self, owners: list[Reference], state: KubeObject) -> bool:
        """True when the apply would leave a state as it is."""
        wanted, last = self._wanted, self._last()
        if last and (last.digest, last.uid) != (wanted.digest, state.uid):
            last = None
        if self._uid not in {"", state.uid} or self._taking.digest(state) not in {0, last and last.not_taken}:
            return False
        if last and last.version == state.resource_version:
            return True
        if managed_fields.is_partial(state):
            return False
        # Only the memory of the last apply knows how the server has rewritten values, such as the 0.5 that became `500m`.
        if last and managed_fields.is_unchanged(state, wanted.manager, last.fingerprint):
            return True
        body = ApplyRequest(self._run, wanted, state).body(owners)
        return managed_fields.holds_exactly(state, wanted.manager, self._resource.api_version, body)

    async def _result_without_write(self, known: KubeObject | None) -> KubeObject | None:
        """Return the result of the call if this state needs no write. Raises if the object that was meant is gone."""
        if known:
            if self._uid not in {"", known.uid}:
                raise replaced(f"{self._resource} {self._key}")
            return await self._skip()
        if self._is_own_object:
            raise DeletedError(f"{self._resource} {self._key} not found", status=404, reason="NotFound")
        return KubeObject.parse(encode(self._wanted.body)) if self._wanted.claim is Claim.NOTHING else None

    # ------------------------------------------------------------------ before the write

    async def _first_state(self, known: KubeObject | None) -> KubeObject | None:
        """Return the state to decide on first. The server is asked only where it would not refuse a wrong guess."""
        wanted = self._wanted
        if known is None and (wanted.claim is Claim.NOTHING or self._is_own_object):  # these must not create it
            return await self._read()
        if whole := await self._read_instead_of_repeating(known):
            return whole
        if not wanted.is_guarded:
            return known
        if wanted.preconditions:
            return await self._read()
        if known is None:
            return last.uncached if (last := self._last()) else None
        if not (self._last() or self._run.known.current(self._resource, self._key)):
            return await self._read()  # a refusal must not rest on what an earlier call has read
        # Unless its controller is its only owner, the checks need the `managedFields` that an informer may leave out.
        only_controller = [one.controller for one in known.metadata.owner_references] == [True]
        return known if (only_controller and not wanted.others) or managed_fields.entries(known) else await self._read()

    async def _read_instead_of_repeating(self, known: KubeObject | None) -> KubeObject | None:
        """Return the whole object, if its informer keeps too little to show that the last apply still holds.

        An apply would do as well, but a webhook may stamp each one. That change causes the next run, and so on without end.
        """
        last = self._last()
        if last is None or last.digest != self._wanted.digest or last.fingerprint is None:
            return None
        if known and managed_fields.entries(known) and not managed_fields.is_partial(known):
            return None
        caches = self._run.writer.caches(self._resource)
        if last.uncached and all(informer.selects(last.uncached) is False for informer in caches):
            return None
        try:
            return await self._run.read(self._resource, self._key)
        except ApiError as error:
            if error.status != 403:
                raise
            return None

    async def _check_ownership(self, known: KubeObject | None) -> bool:
        """Raise if the object must be left alone. Returns True for a take-over that the author has not asked for."""
        wanted, last = self._wanted, self._last()
        if known is None or not wanted.is_guarded:
            return False
        adopts = await ownership.needs_adoption(
            self._run,
            self._resource,
            known,
            await self._wanted_owners(),
            adopt=wanted.adopt,
            shared=self._is_share,
            takes_fields=self._taking.finds_fields(known),
            written_before=last is not None and last.uid == known.uid,
        )
        return adopts and wanted.claim.is_to_the_object and wanted.adopt is None

    async def _wanted_owners(self) -> list[Reference]:
        if self._wanted.claim is Claim.CONTROLLER:
            return [await own_reference(self._run)]
        return [one for one in references_of(self._wanted.body) if identity(one)]

    async def _safe_owners(self, known: KubeObject | None, *, exact: bool) -> list[Reference]:
        wanted = await self._wanted_owners()
        held = managed_fields.owner_uids(known, {self._wanted.manager, *self._wanted.others}) if known else set()
        removes_one = bool(held - {one["uid"] for one in wanted})
        keeps = exact and not removes_one
        return await safe_references(self._run, self._resource, self._key, wanted, known, keeps_owners=keeps)

    # ------------------------------------------------------------------ requests

    async def _read(self) -> KubeObject | None:
        return await self._run.read(self._resource, self._key, by_patch=True)

    async def _write(self, known: KubeObject | None, *, exact: bool) -> tuple[KubeObject | None, bool]:
        """Make one attempt. Returns the present state, and False if the write was refused and is to be tried again."""
        owners = await self._safe_owners(known, exact=exact)
        try:
            taken = known and await self._taking.take(known)
            request = ApplyRequest(self._run, self._wanted, taken)
            found = await request.send(owners, partial(self._safe_owners, taken, exact=exact), exact=exact)
        except ApiError as error:
            if error.status == 422 and error.causes and (known or not exact):  # else it was to be created
                raise await self._explained(error) from None
            if repaired := await forget_removed_version(self._run, self._resource, self._key, error):
                return repaired, False
            if error.status != 409 or error.retry_after or "resourceVersion" in self._wanted.preconditions:
                raise
            present = await self._read()
            if (present and present.resource_version) == (known and known.resource_version):
                raise
            return present, False
        found = await self._taking.finish_round(found)
        self._remember(known, found, await self._wanted_owners())
        return found, True

    async def _explained(self, error: ApiError) -> ApiError:
        with suppress(ApiError):
            if present := await self._read():
                return other_managers.explain(error, present, self._wanted.manager, self._wanted.body)
        return error

    # ------------------------------------------------------------------ after the write

    def _remember(self, before: KubeObject | None, after: KubeObject, owners: list[Reference]) -> None:
        run, wanted, resource, history = self._run, self._wanted, self._resource, self._run.history
        cached = any(informer.selects(after) for informer in run.writer.caches(resource))
        record = Record(
            wanted.digest,
            after.uid,
            after.resource_version,
            managed_fields.fingerprint(after, wanted.manager),
            None if cached else KubeObject.parse(encode({"metadata": after["metadata"]})),
            not_taken=0 if self._taking.has_another_round(after) else self._taking.digest(after),
        )
        if before:
            history.loop.changes.append(Change(resource, wanted.body, before, after))
        repeated = history.add(wanted.target, record)
        if repeated and repeated.uid != after.uid:
            history.quarrels.append(Quarrel.deleted_again(resource, self._key))
        elif repeated and before:
            body = {**wanted.body, "metadata": {**wanted.body["metadata"], "ownerReferences": owners}}
            history.quarrels += Quarrel.find(resource, body, before, after, "" if self._is_share else wanted.manager)
            if self._taking.finds_fields(before):
                managers = sorted(wanted.others.intersection(managed_fields.managers_of(before, ())))
                history.quarrels.append(Quarrel.taken_again(resource, self._key, managers))
        if references_of(wanted.body):
            history.add_owners(after)
        if run.finalizing:
            defer_owner(run, wanted.target, after, owners, created=before is None)
