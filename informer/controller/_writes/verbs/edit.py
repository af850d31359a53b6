"""`Context.edit`: read, modify and write with optimistic concurrency, like client-go's `RetryOnConflict`.

1. `choose_base` reads the object from the API server.
2. `plan` computes a merge patch by calling the caller's function on that base.
3. `request` sends the patch with the base's uid and resourceVersion.
4. After a conflict, `recover` reads the object again, and the pipeline returns to step 2.

Unlike other verbs, an edit has no body until it has a base, and assumes nothing about what the caller has read before.
"""

from collections.abc import Mapping
from typing import Any

from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.encode.change import Change
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.reconcile_writer import ReconcileWriter, may_have_been_stored
from informer.controller._writes.send.request import Request, patch_verb
from informer.controller._writes.verb import Attempt, Base
from informer.controller._writes.verbs.ignored_fields import has_status_subresource
from informer.controller._writes.verbs.patch import MergePatch
from informer.controller._writes.verbs.status import ReadingStatusPatch


class Edit(MergePatch):
    """An edit of everything except the status."""

    retries_conflicts = True
    turn_group = "edit"  # otherwise all concurrent edits but one would conflict, round after round

    def __init__(self, reconcile: ReconcileWriter, resource: Resource, key: str, change: Change) -> None:
        super().__init__(reconcile, resource, key, {})
        self._change = change
        # The precondition and the error of a failed request that the server may have stored, or may still store.
        self._in_doubt: tuple[str, ApiError] | None = None

    async def choose_base(self) -> Base:
        """Read the object. On a stale copy the function might raise or change nothing, which no precondition detects."""
        await super().choose_base()  # pins the uid of the cached object
        return await self._read()

    def plan(self, attempt: Attempt) -> None:
        """Call the function. That cannot happen in `intended`, which is also called when the reconcile is cancelled."""
        assert attempt.comparable_base
        self._reject_repetition(attempt.comparable_base)
        obj = self.reconcile.writer.kind_of.with_type_meta(self.resource, attempt.comparable_base)
        patch = self._change.encode(self.reconcile, self.resource, obj)
        if "ownerReferences" in patch.get("metadata", ()):
            self.reconcile.history.add_owners(obj)
        self.digest = hash((self.subresource, canonical_json(patch)))
        attempt.intended = attempt.body = patch
        attempt.has_precondition = True  # however many conflicts there were

    def _reject_repetition(self, base: KubeObject) -> None:
        """Raise if the base may already contain this edit. `Calls` repeats a call after a 5xx with Retry-After."""
        if self._in_doubt is None:
            return
        version, error = self._in_doubt
        if base.resource_version != version:
            message = f"the edit of {self.resource} {self.key} may have been stored: {error.message}"
            raise ApiError(message, status=error.status, reason=error.reason) from error

    async def reject_ignored_fields(self, attempt: Attempt) -> None:
        """Require the status to be changed through its subresource if the kind has one, and nothing else."""
        ignored = attempt.body.keys() - {"status"} if self.subresource else attempt.body.keys() & {"status"}
        if ignored and (self.subresource or await has_status_subresource(self)):
            raise ValueError(
                f"this edit cannot change {min(ignored)}; change the status in an edit with"
                ' subresource="status", and everything else in an edit without it'
            )

    async def detect_noop(self, attempt: Attempt) -> KubeObject | None:
        """Return the object that was read if the function has changed nothing, whatever a cache shows by now."""
        if attempt.body:
            return await super().detect_noop(attempt)
        self.reconcile.writer.count(self.resource, patch_verb(self.subresource), "skipped")
        return attempt.comparable_base

    async def check_lists(self, attempt: Attempt) -> None:
        """Check nothing, because the function has seen the lists of the state in the precondition."""

    async def request(self, attempt: Attempt) -> Request:
        """Have the server reject any unknown field. If it were pruned, every later edit would send it again."""
        return (await super().request(attempt)).strict()

    async def recover(self, attempt: Attempt, error: ApiError) -> Base | None:
        """Retry a conflict, and remember a request whose outcome is unknown."""
        assert attempt.base
        if attempt.reached_send and may_have_been_stored(error):
            self._in_doubt = (attempt.base.resource_version, error)
        return await super().recover(attempt, error)

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any]:  # noqa: ARG002
        """Keep the edit out of the baselines. Otherwise a later patch with an older instance would undo it."""
        return {}


class StatusEdit(Edit, ReadingStatusPatch):
    """An edit of the status subresource."""

    async def prepare(self, attempt: Attempt) -> None:
        """Note the edited fields, so that a later status patch notices an instance that has their old values."""
        assert attempt.base
        paths = [path for path, _ in merge_patch.leaves(attempt.body)]
        self.reconcile.baselines.update_status(
            self.resource, self.key, lambda baseline: baseline.edited.update(paths), attempt.base.resource_version
        )
