"""`Verb`, the interface between the pipeline and one kind of write, and `Attempt`, the data that the stages pass on.

The *base* of an attempt is the state of the object that the attempt is planned against, usually the cached object. The
package docstring describes the five stages.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from attrs import Factory, define

from informer._client.http.strict_errors import rejects_only_other_fields
from informer._core.errors import ApiError
from informer._core.invalid.problems import Path
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.encode.instance_patch import InstanceBody
from informer.controller._writes.managed_fields import applied_fields, entries, is_partial, managers_of
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.ownership.owner_references import (
    Reference,
    controller_reference,
    identity,
    references_of,
    safe_references,
)
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.record.fights import WriteFight
from informer.controller._writes.record.history import WriteId, WriteRecord
from informer.controller._writes.record.hot_loops import FieldChanges, LoopEvidence
from informer.controller._writes.send.request import Request

type Base = KubeObject | QuarantinedObject
"""The state that a write is planned against. Only the reconciled object can be a quarantined one."""


def is_another_object(pinned_uid: str, uid: str) -> bool:
    """Return whether a write is pinned to one object, and has found an object with a different UID under its name.

    This is stricter than `core.objects.is_recreated` on purpose. If the found UID is unknown, a cache keeps treating the
    object as the same one, but a write must not proceed.
    """
    return pinned_uid not in {"", uid}


@define(eq=False)
class Attempt:
    """One pass of a write through stages 2 to 5. A write needs several passes if it meets a conflict.

    Attributes:
        intended: What the caller wants written, as `Verb.intended` describes it for the base.
        body: The body for this pass. It starts as `intended`, and the stages replace it with adjusted copies.
        base: The state that the pass is planned against. None if the object is unknown or assumed not to exist.
        comparable_base: The base in a form that the body and the response can be compared with. None if it has no such
            form, for example because it is quarantined.
        retries: The number of earlier passes.
        has_precondition: The server will reject the request if the object no longer matches the base.
        owners: The owner references that stage 3 found safe to send.
        owners_checked: Stage 3 has checked the owner references.
        reached_send: Stage 4 has begun, so an error comes from the write itself and not from an earlier check.
    """

    intended: Mapping[str, Any]
    body: Mapping[str, Any]
    base: Base | None
    comparable_base: KubeObject | None
    retries: int = 0
    has_precondition: bool = False
    owners: list[Reference] = Factory(list)
    owners_checked: bool = False
    reached_send: bool = False

    def set_metadata(self, name: str, value: object) -> None:
        """Set one field of the body's metadata, without modifying the verb's own body."""
        metadata = self.body.get("metadata") or {}
        self.body = {**self.body, "metadata": {**metadata, name: value}}

    def depend_on(self, state: KubeObject) -> None:
        """Make the server reject the request unless a state on which a check has passed is still the stored one.

        An attempt that has a precondition keeps it. If that is another state, one of the two is stale. The check has
        then used a later read, so the request fails and the next attempt checks again.
        """
        if not self.has_precondition:
            self.base = self.comparable_base = state
            self.has_precondition = True

    def set_owners(self, owners: list[Reference]) -> None:
        """Replace the owner references in the body."""
        self.owners = owners
        self.set_metadata("ownerReferences", owners or None)


class Verb(ABC):
    """One call of a write method of `Context`.

    A subclass encodes the caller's body in its constructor (stage 1) and implements `request`. Every other method has
    a safe default: the request is always sent, an error is raised to the caller, and the pipeline checks owner
    references. It also detects write fights and hot loops, provided that it knows the object's state before the write.
    The methods are listed in the order in which the pipeline calls them.

    Two things are the subclass's job:

    - `intended` must describe the write in the shape of the object, because the safeguards look for owner references
      and changed fields there. Override it unless `body` has that shape, as `verbs/json_patch.py` does.
    - `request` must add the preconditions. Send `attempt.base.uid`, or a recreated object of the same name is written
      too. If `plan` has set `attempt.has_precondition`, also send `attempt.base.resource_version`.

    Attributes:
        reconcile: The state that the writes of this reconcile share.
        resource: The resource of the object to write.
        key: The key of the object to write.
        body: The encoded body. It is never modified, because every attempt starts from it.
        digest: A hash of everything that the caller asked for, usually `hash(canonical_json(body))`. Calls with equal
            digests count as the same write, and a write that must be repeated counts as a fight.
        owned: The pipeline adds an owner reference that makes the reconciled object the controller of this object.
        guessed_keys: The paths of the keys that the library has guessed. The write fails if the schema lacks one of
            them. Any other unknown field is only pruned, because a CRD may lag behind its operator.
        subresource: The subresource that is written, such as `status`. Empty for the object itself.
        turn_group: If set, the call takes turns with all reconciles' calls of that group to the same object.
    """

    subresource = ""
    turn_group = ""

    def __init__(
        self,
        reconcile: ReconcileWriter,
        resource: Resource,
        key: str,
        body: Mapping[str, Any],
        *,
        digest: int,
        owned: bool = False,
    ) -> None:
        self.reconcile = reconcile
        self.resource = resource
        self.key = key
        self.body = body
        self.digest = digest
        self.owned = owned
        self.guessed_keys = body.guessed_keys if isinstance(body, InstanceBody) else ()
        self._controller_reference: Reference | None = None

    @property
    def targets_reconciled_object(self) -> bool:
        """Whether the object to write is the object being reconciled."""
        return self.reconcile.is_reconciled(self.resource, self.key)

    async def wanted_owners(self, intended: Mapping[str, Any]) -> list[Reference]:
        """Return the owner references that the caller asked for, before they are checked for dead owners.

        Raises:
            ValueError: An owner reference in `intended` is incomplete.
        """
        if self.subresource:
            return []  # the server ignores owner references in a write to a subresource
        if not self.owned:
            return [one for one in references_of(intended) if identity(one)]
        if self._controller_reference is None:
            self._controller_reference = await controller_reference(self.reconcile)
        return [self._controller_reference]

    # ------------------------------------------------------------------ planning

    async def detect_noop_early(self) -> KubeObject | None:
        """Return the object if the write is known to be a no-op before `choose_base`, which may cost a request."""
        return None

    async def choose_base(self) -> Base | None:
        """Return the state to plan the first attempt against. A Retry-After restarts the write from here."""
        return self.reconcile.observed.newest(self.resource, self.key)

    def intended(self, base: Base | None) -> Mapping[str, Any]:  # noqa: ARG002 - for subclasses
        """Return the written fields as they would be after the write, in the shape of the object.

        An example is `{"metadata": {"ownerReferences": [...]}, "data": {"a": "b"}}`. None stands for a removed field.
        Fields that the write leaves alone are omitted, so that another writer's change is not mistaken for ours.
        """
        return self.body

    def plan(self, attempt: Attempt) -> None:  # noqa: B027 - optional
        """Adjust the body to the state in `attempt.base`, and decide whether the request carries a precondition."""

    # ------------------------------------------------------------------ stage 2: detect a no-op

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:  # noqa: ARG002 - for subclasses
        """Return the result of the call if no request is needed. Use `skip_if` to rely on the cache."""
        return None

    def skip_if(self, label: str, is_noop: Callable[[KubeObject], bool]) -> KubeObject | None:
        """Return the current object if the write would leave it unchanged, and count the write as skipped.

        This is the only place where a write is skipped on the evidence of a cache. `is_noop` is asked only about a state
        that includes every write of this process, and for which a change by anyone else will produce a watch event.

        Args:
            label: The `verb` label for `informer_writes_total`.
            is_noop: Returns whether the write would leave a given state unchanged.
        """
        current = self.reconcile.observed.newest_if_current(self.resource, self.key)
        if current is None or not is_noop(current):
            return None
        self.reconcile.writer.count(self.resource, label, "skipped")
        return current

    # ------------------------------------------------------------------ stage 3: check ownership

    async def reject_ignored_fields(self, attempt: Attempt) -> None:  # noqa: B027 - optional
        """Raise ValueError if the server would accept the request, but would not store a part of it."""

    async def check_ownership(self, attempt: Attempt) -> None:  # noqa: B027 - optional
        """Raise if the object in `attempt.base` belongs to someone else and must be left alone."""

    async def check_lists(self, attempt: Attempt) -> None:  # noqa: B027 - optional
        """Raise if the write would replace a list and so undo another client's change to it."""

    async def check_owner_references(self, attempt: Attempt) -> None:
        """Put those of the wanted owner references that are safe to send into an attempt. A second call does nothing.

        Raises:
            ApiError: 409, because none of the owners exists any longer.
            ValueError: A reference is incomplete, or names an owner in another namespace.
        """
        if attempt.owners_checked:
            return
        wanted = await self.wanted_owners(attempt.intended)
        if wanted:
            # Sending a reference that the object already has changes nothing for the garbage collector, provided that a
            # precondition rules out a stale state, and that the write removes no other owner, perhaps the last one alive.
            trust_existing = attempt.has_precondition and not self.removes_owner(attempt, wanted)
            safe = await safe_references(
                self.reconcile, self.resource, self.key, wanted, attempt.base, trust_existing=trust_existing
            )
            attempt.set_owners(safe)
        attempt.owners_checked = True

    def removes_owner(self, attempt: Attempt, wanted: Sequence[Reference]) -> bool:
        """Return whether sending the wanted owner references would remove one that the stored object has."""
        present = references_of(attempt.base) if isinstance(attempt.base, KubeObject) else []
        return not {*map(identity, present)} <= {*map(identity, wanted)}

    # ------------------------------------------------------------------ stage 4: send

    async def prepare(self, attempt: Attempt) -> None:  # noqa: B027 - optional
        """Make any change on the server that must precede the request. `undo` reverts it if the call fails."""

    @abstractmethod
    async def request(self, attempt: Attempt) -> Request:
        """Return the HTTP request for an attempt."""

    async def send(self, request: Request) -> KubeObject | None:
        """Send the request and return the object in the response, or None if nothing was written."""
        if self.guessed_keys:
            try:
                return await self.reconcile.write(self.resource, self.key, request.strict())
            except ApiError as error:
                # Strict validation covers the whole body, such as the `observedGeneration` that we add to a condition.
                if not rejects_only_other_fields(error, self.resource, self.guessed_keys):
                    raise
        return await self.reconcile.write(self.resource, self.key, request)

    async def recover(self, attempt: Attempt, error: ApiError) -> Base | None:  # noqa: ARG002 - for subclasses
        """After a failed check or request, return the state for another attempt, or raise to fail the call."""
        raise error

    async def undo(self) -> None:  # noqa: B027 - optional
        """Clean up after the call has failed for good, including by a timeout."""

    # ------------------------------------------------------------------ stage 5: record

    @property
    def write_id(self) -> WriteId:
        """The key under which the history stores this write, and under which the next reconcile looks for it."""
        return self.resource, self.key, self.digest

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any] | None:
        """Return the fields that the caller has written, as a merge patch of the object. None if they are unknown.

        `result` is None if the request has failed, but may have been stored. The default suits an apply, which also
        removes fields that its body does not mention.
        """
        if result is None or attempt.comparable_base is None or is_partial(attempt.comparable_base):
            return None
        if result.resource_version == attempt.comparable_base.resource_version:
            return attempt.body
        was_applied = partial(_may_be_applied, attempt.comparable_base)  # any other field was removed by another client
        return merge_patch.with_removals(attempt.body, attempt.comparable_base.to_dict(), result.to_dict(), was_applied)

    def history_record(self, attempt: Attempt, response: KubeObject) -> WriteRecord:  # noqa: ARG002 - for subclasses
        """Return what the next reconcile should know about this write."""
        return WriteRecord(self.digest, response.uid)

    def loop_evidence(self, attempt: Attempt, response: KubeObject) -> LoopEvidence | None:
        """Return what this write has changed, so that the warning about a hot loop can name it."""
        if attempt.comparable_base is None:
            return None
        return FieldChanges(self.resource, attempt.body, attempt.comparable_base, response)

    async def find_fights(
        self,
        attempt: Attempt,
        response: KubeObject,
        earlier: WriteRecord,  # noqa: ARG002 - for subclasses
    ) -> list[WriteFight]:
        """Describe what was undone since the previous reconcile made the same write, which `earlier` records."""
        if attempt.comparable_base is None:
            return []
        return WriteFight.field_reverted(self.resource, attempt.body, attempt.comparable_base, response)

    def needs_another_request(self, response: KubeObject) -> bool:  # noqa: ARG002 - for subclasses
        """Return whether another attempt must follow this successful one, planned against the response."""
        return False


def _may_be_applied(obj: KubeObject, path: Path) -> bool:
    """Return whether a server-side apply owns a field. True if the informer has stripped that information."""
    return not entries(obj) or not applied_fields(obj).keys().isdisjoint(managers_of(obj, path))
