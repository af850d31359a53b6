"""Merge patches of the status subresource.

The server ignores a uid in a write to the status, so only the resourceVersion can keep the patch away from a recreated
object. If a state of the object is known, a status patch therefore carries that state's resourceVersion, and is retried
after a conflict.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from informer._core.errors import ApiError, is_gone, is_unknown_path, not_served
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.conditions import CONDITIONS, Condition, merge_conditions
from informer.controller._writes.encode.instance_patch import InstancePatch
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.ownership.replaced_fields import Replaced
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.verb import Attempt, Base
from informer.controller._writes.verbs.patch import MergePatch


class PlainStatusPatch(MergePatch):
    """A status patch that needs no read of the object if it is a dict: `patch_object` in its simple form."""

    subresource = "status"

    async def choose_base(self) -> Base | None:
        """Return the known state. Without one, the patch is sent with no precondition."""
        base = await super().choose_base()
        if _passes_on_fields(self.body) and not (base and self._is_whole(base)):
            try:
                base = await self._read()
            except ApiError as error:
                if error.status != 403:  # this patch does not require permission to read, so it is then sent in full
                    raise
        if base is None and self._callers_metadata.get("uid"):
            base = await self._read_after_conflict()  # the server would ignore that precondition
        self.retries_conflicts = base is not None
        return base

    async def _read_after_conflict(self) -> KubeObject:
        """Read by a dry-run patch unless there is an informer, because the operator may not be allowed to `get`."""
        return await self._read(by_patch=not self.reconcile.writer.informers_of(self.resource))


class ReadingStatusPatch(MergePatch):
    """A status patch that may read the object, and can therefore tell a missing subresource from a missing object."""

    subresource = "status"
    retries_conflicts = True

    async def recover(self, attempt: Attempt, error: ApiError) -> Base | None:
        """Retry a conflict, and explain a 404 for an object that exists."""
        if not (is_gone(error) or is_unknown_path(error)):
            return await super().recover(attempt, error)
        # A missing status subresource gives the same 404 as a missing object, or as an unknown URL on the fake server.
        await self._read()  # raises if the object is gone
        text = f"the CRD of {self.resource} has no `subresources: {{status: {{}}}}`, which a status needs"
        advice = 'Add that, or call context.patch_object(resource, name, {"status": …}) without subresource='
        raise not_served(f"{text}. {advice}", reason=error.reason) from error


class StatusPatch(ReadingStatusPatch):
    """A status patch that first obtains the stored status: `patch_status`, or any use of conditions or `replace`."""

    def __init__(
        self,
        reconcile: ReconcileWriter,
        resource: Resource,
        key: str,
        patch: Mapping[str, Any],
        conditions: Sequence[Condition],
        *,
        replace: bool,
        generation: int | None = None,
    ) -> None:
        super().__init__(reconcile, resource, key, patch)  # `choose_base` adds the conditions to the digest
        self._body_digest = self.digest
        self._conditions = conditions
        self._replace = replace
        if conditions:  # they are sent in place of the patch's own list
            self.guessed_keys = [path for path in self.guessed_keys if path[:2] != CONDITIONS]
        # `observedGeneration` is fixed now, so that a retry after a conflict does not claim to have seen a newer spec.
        if generation is None and reconcile.object and self.targets_reconciled_object:
            generation = reconcile.object.metadata.generation
        self._generation = generation

    async def choose_base(self) -> Base:
        """Return a state that includes the status, reading the object if no cache has one."""
        base = await super().choose_base()
        if base is None or is_partial(base):
            base = await self._read()
        elif (self._conditions or self._replace or _passes_on_fields(self.body)) and not self._is_whole(base):
            base = await self._read()  # `decode` may have left out a part of the status
        if self._generation is None:
            self._generation = self._generation_read(base.uid) if self._conditions else 0
        self.digest = hash((self._body_digest, self._generation, *self._conditions))
        return base

    def _generation_read(self, uid: str) -> int:
        """Return the newest generation whose spec the reconcile has read or written itself, or 0 if there is none."""
        reads = [read for read in self.reconcile.reads.states(self.resource, self.key) if read.state.uid == uid]
        # The result of a write may have another client's new spec. It counts only if it is all that the caller has.
        known = [read for read in reads if not read.is_result] or reads[:1]
        return max((self.reconcile.own_changes.last_generation(self.resource, read.state) for read in known), default=0)

    def plan(self, attempt: Attempt) -> None:
        """Compute the patch from the stored status, as this attempt knows it."""
        assert attempt.base
        super().plan(attempt)
        content = attempt.base if isinstance(attempt.base, KubeObject) else attempt.base.to_dict()
        stored = content.get("status")
        if not isinstance(stored, dict):
            stored = {}
        status = dict(attempt.intended["status"])
        if self._replace:
            status = {name: merge_patch.replacing(stored.get(name), value) for name, value in status.items()}
        if self._conditions:
            assert self._generation is not None
            status["conditions"] = merge_conditions(self._conditions_in(stored), self._conditions, self._generation)
        attempt.body = {**attempt.intended, "status": status}
        if self._replace or self._conditions:
            # Such a patch would be wrong for any other stored status, so it keeps its precondition however many
            # conflicts there were.
            attempt.has_precondition = True

    def _conditions_in(self, status: Mapping[str, Any]) -> list[dict[str, Any]]:
        """Return the conditions of a stored status. Raise ValueError if setting one would discard something else."""
        conditions = status.get("conditions") or []
        if not isinstance(conditions, list) or not all(isinstance(one, dict) for one in conditions):
            raise ValueError(
                f"status.conditions of {self.resource} {self.key} must be a list of objects, so no condition was set;"
                ' correct that field, or first remove it with the status patch {"conditions": None}'
            )
        return conditions

    def _replaced(self, attempt: Attempt) -> Replaced | None:
        """Leave out conditions that are merged into the stored ones."""
        replaced = super()._replaced(attempt)
        if replaced is None or not self._conditions:
            return replaced
        status = {name: value for name, value in attempt.body["status"].items() if name != "conditions"}
        return Replaced({**replaced.values, ("status",): status}, is_merged=True)

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any]:  # noqa: ARG002
        """Leave out merged conditions, so that an instance which still has the old list does not set them back."""
        if self._conditions:
            return merge_patch.with_value(attempt.body, ("status", "conditions"), None)
        return attempt.body


def _passes_on_fields(patch: Mapping[str, Any]) -> bool:
    """Return whether a patch has fields that must be sent only if no one has changed them since they were read."""
    return isinstance(patch, InstancePatch) and bool(patch.passed_on)
