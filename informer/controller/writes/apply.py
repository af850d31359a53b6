"""Server-side apply: decide on the known state of an object, and let the server refuse the write if that state is out of date."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from informer.controller.failures import DeletedError, replaced
from informer.controller.names import name_set
from informer.controller.writes import managed_fields, other_managers, ownership
from informer.controller.writes.apply_request import ApplyRequest
from informer.controller.writes.encoder import Body
from informer.controller.writes.history import Record, Target
from informer.controller.writes.merge_patch import encode
from informer.controller.writes.owner_references import (
    Reference,
    defer_owner,
    identity,
    own_reference,
    references_of,
    require_namespace_of_owner,
    safe_references,
)
from informer.controller.writes.quarrel import Quarrel
from informer.controller.writes.run_writer import RunWriter
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.resource import Resource

_EXACT_ATTEMPTS = 5
"""After so many conflicts the object is too busy for its version to be matched. Its owners are read instead."""


class Apply:
    """One call of `Context.apply` or `Context.get_or_create`.

    Attributes:
        key: The key of the object.
        digest: A hash of the call.
    """

    def __init__(
        self,
        run: RunWriter,
        resource: Resource,
        body: Body,
        *,
        owned: bool,
        adopt: bool | None,
        shared: bool,
        take_fields_of: Iterable[str] = (),
    ) -> None:
        self._others = name_set("take_fields_of", take_fields_of) if take_fields_of else frozenset()
        if shared and self._others:
            raise ValueError(
                "take_fields_of in a share would remove the other objects' shares. Once all are applied,"
                " pass it to an apply with owned=False and nothing but the name"
            )
        body = run.plain(resource, body, applies=True)
        metadata = body.get("metadata") or {}
        if not metadata.get("name"):
            raise ValueError(f"an object to apply needs metadata.name; this {resource} has none")
        self.key = run.key_of(resource, metadata["name"], metadata.get("namespace") or "")
        if resource.namespaced:
            metadata["namespace"] = self.key.rpartition("/")[0]
        self._run, self._resource, self._adopt, self._shared = run, resource, adopt, shared
        text = encode(body)
        self._body = _without_string_data(resource, body)
        self._is_own_object = (resource, self.key) == (run.resource, run.object.key)
        # An object that owned itself would wait for itself in a foreground deletion.
        self._adds_owner = owned and not shared and "ownerReferences" not in metadata and not self._is_own_object
        if self._adds_owner:
            require_namespace_of_owner(resource, self.key, run.object.key)
        is_empty = _is_only_a_name(self._body)
        self._withdraws = shared and is_empty
        # A guarded write depends on whose object it is, so it carries the version on which that was decided.
        self._adopts = self._adds_owner or bool(references_of(body)) or (adopt is False and not is_empty)
        self._guarded = self._adopts or bool(self._others)
        self._may_mark = adopt is False and not (is_empty or self._adds_owner or self._is_own_object)
        self._preconditions = {name: metadata[name] for name in ("uid", "resourceVersion") if metadata.get(name)}
        name = run.writer.name
        self._manager = managed_fields.manager_name(name, run.controller, run.object.key) if shared else name
        self._uid = run.object.uid if self._is_own_object else ""  # of the object that the call is meant for
        self.digest = hash((text, self._adds_owner, self._others))

    def unchanged(self) -> KubeObject | None:
        """Return the object, if it is known to need no write."""
        known = self._last() and self._run.find(self._resource, self.key)
        return known if known and self._is_unchanged(known) else None

    async def apply(self) -> KubeObject:
        """Bring the object to the state of the body."""
        known = self._run.find(self._resource, self.key)
        if known and self._is_unchanged(known):
            return known
        self._uid = self._uid or (known.uid if known else "")
        known, conflicts, unasked = await self._first_state(known), 0, False
        while (result := self._result_without_write(known)) is None:
            # Fields that an earlier attempt has taken make the object look like ours.
            unasked = await self._check_ownership(known) or (unasked and bool(known and self._others))
            # A finalizer must match the version: its owner is being deleted, so a read would drop the reference.
            exact = self._guarded and (known is None or conflicts < _EXACT_ATTEMPTS or self._run.finalizing)
            known, written = await self._write(known, exact=exact)
            if known and written:
                if unasked:
                    ownership.report_adoption(self._run, self._resource, self.key)
                return known
            conflicts += 1
        return result

    async def get_or_create(self) -> KubeObject:
        """Return the object that is there, or create it."""
        self._manager, self._preconditions = ownership.creator_name(self._run), {}
        self._may_mark = False
        self.digest = 0  # a generated body differs each time, and is still the same write
        known, last = self._run.find(self._resource, self.key), self._last()
        if managed_fields.is_partial(known) if known else last:
            known = await self._read()
        while known is None:
            known, _ = await self._write(None, exact=True)
        await ownership.require_no_earlier_owner(self._run, self._resource, known)
        return known

    # ------------------------------------------------------------------ before the write

    def _target(self) -> Target:
        return self._resource, self.key, self._manager

    def _last(self) -> Record | None:
        return self._run.history.last(self._target())

    def _after_taking(self, known: KubeObject | None) -> list[dict[str, Any]] | None:
        return other_managers.after_taking(known, self._manager, self._others) if known and self._others else None

    async def _first_state(self, known: KubeObject | None) -> KubeObject | None:
        """Return the state to decide on first. The server is asked only where it would not refuse a wrong guess."""
        if known is None and (self._withdraws or self._is_own_object):  # these must not create it
            return await self._read()
        if whole := await self._read_instead_of_repeating(known):
            return whole
        if not self._guarded:
            return known
        if self._preconditions:
            return await self._read()
        if known is None:
            return last.uncached if (last := self._last()) else None
        # Unless its controller is its only owner, the checks need the `managedFields` that an informer may leave out.
        only_controller = [one.controller for one in known.metadata.owner_references] == [True]
        return known if (only_controller and not self._others) or managed_fields.entries(known) else await self._read()

    async def _read_instead_of_repeating(self, known: KubeObject | None) -> KubeObject | None:
        """Return the whole object, if its informer keeps too little to show that the last apply still holds.

        An apply would do as well, but a webhook may stamp each one. That change causes the next run, and so on without end.
        """
        last = self._last()
        if last is None or last.digest != self.digest or last.fingerprint is None:
            return None
        if known and managed_fields.entries(known) and not managed_fields.is_partial(known):
            return None
        caches = self._run.writer.caches(self._resource)
        if last.uncached and all(informer.selects(last.uncached) is False for informer in caches):
            return None
        try:
            whole = await self._run.writer.read(self._resource, self.key)
        except ApiError as error:
            if error.status != 403:
                raise
            return None
        if whole and self._is_unchanged(whole):
            self._run.history.confirm(self._target(), whole.resource_version)
        return whole

    def _is_unchanged(self, known: KubeObject) -> bool:
        """True when the last apply had this body, and its fields are as it left them."""
        last = self._last()
        if last is None or (last.digest, last.uid) != (self.digest, known.uid) or self._after_taking(known):
            return False
        if last.version == known.resource_version:
            return known is not last.uncached  # that is only a guess, and proves no write needless
        now = managed_fields.fingerprint(known, self._manager, self._body)
        if now is None or last.fingerprint is None:
            return False
        if managed_fields.is_partial(known):  # the fields alone suffice where no other key applies under this name
            return (self._adds_owner or self._shared) and now[0] == last.fingerprint[0]
        return now == last.fingerprint

    def _result_without_write(self, known: KubeObject | None) -> KubeObject | None:
        """Return the result of the call if this state needs no write. Raises if the object that was meant is gone."""
        if known:
            if self._uid not in {"", known.uid}:
                raise replaced(f"{self._resource} {self.key}")
            return known if self._is_unchanged(known) else None
        if self._is_own_object:
            raise DeletedError(f"{self._resource} {self.key} not found", status=404, reason="NotFound")
        return KubeObject.parse(encode(self._body)) if self._withdraws else None

    async def _check_ownership(self, known: KubeObject | None) -> bool:
        """Raise if the object must be left alone. Returns True for a take-over that the author has not asked for."""
        if known is None or not self._guarded:
            return False
        last = self._last()
        adopts = await ownership.needs_adoption(
            self._run,
            self._resource,
            known,
            await self._wanted_owners(),
            adopt=self._adopt,
            shared=self._shared,
            takes_fields=self._after_taking(known) is not None,
            written_before=last is not None and last.uid == known.uid,
        )
        return adopts and self._adopts and self._adopt is None

    def _needs_mark(self, known: KubeObject | None) -> bool:
        """True when nothing else would show that the object is ours, once a person has changed its content."""
        metadata = self._body["metadata"]
        if not self._may_mark or metadata.get("labels") or metadata.get("annotations"):
            return False
        if self._shared:  # a share joins in the mark of an object that was created with one
            return known is None or ownership.MARK in known.metadata.annotations
        controller = ownership.controller_of(references_of(self._body))
        return controller is None or controller["uid"] != self._run.object.uid

    async def _wanted_owners(self) -> list[Reference]:
        if self._adds_owner:
            return [await own_reference(self._run)]
        return [one for one in references_of(self._body) if identity(one)]

    async def _safe_owners(self, wanted: list[Reference], known: KubeObject | None, *, exact: bool) -> list[Reference]:
        others = {one["uid"] for one in references_of(known)} - {one["uid"] for one in wanted}
        removes = known and any(
            uid in str(self._after_taking(known) or managed_fields.applied(known).get(self._manager)) for uid in others
        )
        keeps = exact and not removes
        return await safe_references(self._run, self._resource, self.key, wanted, known, keeps_owners=keeps)

    # ------------------------------------------------------------------ requests

    async def _read(self) -> KubeObject | None:
        return await self._run.writer.read_by_patch(self._resource, self.key)

    async def _write(self, known: KubeObject | None, *, exact: bool) -> tuple[KubeObject | None, bool]:
        """Make one attempt. Returns the present state, and False if the write was refused because `known` is out of date."""
        wanted = await self._wanted_owners()
        owners = await self._safe_owners(wanted, known, exact=exact)
        request = ApplyRequest(
            self._run,
            self._resource,
            self.key,
            self._body,
            self._manager,
            self._preconditions,
            exact=exact,
            marks=self._needs_mark(known),
            adopts=self._adopt is not False,
        )
        try:
            taken = await self._take_fields(known)
            if self._adds_owner and owners:
                found = await request.send_blocking(
                    taken, owners[0], partial(self._safe_owners, owners, taken, exact=exact)
                )
            else:
                found = await request.send(taken, owners)
        except ApiError as error:
            if error.status == 422 and error.causes and (known or not exact):  # else it was to be created
                raise await self._explained(error) from None
            if error.status != 409 or error.retry_after or "resourceVersion" in self._preconditions:
                raise
            present = await self._read()
            if (present and present.resource_version) == (known and known.resource_version):
                raise
            return present, False
        self._remember(known, found, wanted)
        return found, True

    async def _take_fields(self, known: KubeObject | None) -> KubeObject | None:
        """Make the fields of `take_fields_of` ours. The version is always sent, since `managedFields` are replaced as a whole."""
        if not (known and (entries := self._after_taking(known))):
            return known
        metadata = {"uid": known.uid, "resourceVersion": known.resource_version, "managedFields": entries}
        return await self._run.patch(self._resource, self.key, {"metadata": metadata})

    async def _explained(self, error: ApiError) -> ApiError:
        with suppress(ApiError):
            if present := await self._read():
                return other_managers.explain(error, present, self._manager, self._body)
        return error

    # ------------------------------------------------------------------ after the write

    def _remember(self, before: KubeObject | None, after: KubeObject, wanted: list[Reference]) -> None:
        run, resource, history = self._run, self._resource, self._run.history
        cached = any(informer.selects(after) for informer in run.writer.caches(resource))
        record = Record(
            self.digest,
            after.uid,
            after.resource_version,
            managed_fields.fingerprint(after, self._manager, self._body),
            None if cached else KubeObject.parse(encode({"metadata": after["metadata"]})),
        )
        target = self._target()
        repeated = history.add(target, record)
        if repeated and repeated.uid != after.uid:
            history.quarrels.append(Quarrel.deleted_again(resource, self.key))
        elif repeated and before:
            body = {**self._body, "metadata": {**self._body["metadata"], "ownerReferences": wanted}}
            history.quarrels += Quarrel.find(resource, body, before, after, "" if self._shared else self._manager)
            if self._after_taking(before):
                managers = sorted(self._others.intersection(managed_fields.managers_of(before, ())))
                history.quarrels.append(Quarrel.taken_again(resource, self.key, managers))
        if references_of(self._body):
            history.add_owners(after)
        if run.finalizing:
            defer_owner(run, target, after, wanted, created=before is None)


def _is_only_a_name(body: Mapping[str, Any]) -> bool:
    return body.keys() <= {"apiVersion", "kind", "metadata"} and body["metadata"].keys() <= {"name", "namespace"}


def _without_string_data(resource: Resource, body: dict[str, Any]) -> dict[str, Any]:
    """Move the `stringData` of a Secret into `data`. The server does too, but then notes no manager for those keys."""
    if (resource.group, resource.plural) != ("", "secrets"):
        return body
    for name, text in (body.pop("stringData", None) or {}).items():
        if not isinstance(text, str | None):
            raise TypeError(f"stringData[{name!r}] of a Secret must be a string, not {type(text).__name__}")
        body["data"] = {**(body.get("data") or {}), name: b64encode((text or "").encode()).decode()}
    return body
