"""`Context.json_patch`: send the operations of RFC 6902, with the safeguards of a merge patch.

Each class here extends the merge patch of the same target, and `_JsonPatch` changes only what the format requires:

- `intended` applies the operations to the base, and describes their effect as a merge patch. The inherited checks of
  owners and finalizers read that, and so does the detection of write fights and hot loops.
- `choose_base` reads the object where that prediction matters and the cache is not enough for it.
- `request` sends the caller's operations, so that the server decides their result. Further operations at the end carry
  the preconditions, and whatever the checks have changed.
- `recover` finds out which operation has failed, because the server does not say.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from informer._codec.json_equality import canonical_json, json_equal
from informer._codec.json_patch import Operation, PatchError, Steps, json_patch, steps_of
from informer._core.errors import ApiError, ContentNotKeptError
from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.encode.operations import Operations
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.noop import merge_patch
from informer.controller._writes.ownership.replaced_fields import Replaced
from informer.controller._writes.reconcile_writer import ReconcileWriter, may_have_been_stored
from informer.controller._writes.send.request import Request
from informer.controller._writes.verb import Attempt, Base
from informer.controller._writes.verbs.patch import MergePatch, ObjectPatch, ScalePatch, targeted_values
from informer.controller._writes.verbs.status import PlainStatusPatch

_COLLECTOR_FIELDS = ("ownerReferences", "finalizers")
"""The fields of `metadata` that the checks may change before a patch is sent."""
_SOMETIMES_NOT_CACHED: Sequence[Steps] = (("apiVersion",), ("kind",), ("metadata", "managedFields"))
"""The LIST items of built-in kinds lack the first two (kubernetes#3030), and an informer may strip the third."""
_RESOURCE_VERSION = ("metadata", "resourceVersion")


class _JsonPatch(MergePatch):
    """What the JSON Patches of an object, of its status and of its scale have in common."""

    def __init__(self, reconcile: ReconcileWriter, resource: Resource, key: str, operations: Operations) -> None:
        self._operations = operations
        # A live state on which `recover` has found that all operations succeed, although the server rejected them.
        self._verified: KubeObject | None = None
        super().__init__(reconcile, resource, key, {})
        self.digest = hash((self.subresource, canonical_json(operations.items)))
        self.guessed_keys = operations.guessed_keys

    # ------------------------------------------------------------------ predicting the result

    @property
    def _is_predictable(self) -> bool:
        """Whether the server applies the operations to the object that we know, and not to another view of it."""
        return True

    def _result(self, state: Base | None) -> dict[str, Any] | None:
        """Return a state after the operations. None if they fail on it, or if it lacks the content that they need."""
        if state is None or not self._is_predictable or self._needs_content_of(state):
            return None
        try:
            result = json_patch(_content(state), self._operations.items)
        except PatchError:
            return None
        is_object = isinstance(result, dict) and isinstance(result.get("metadata"), dict)
        return result if is_object else None

    def _needs_content_of(self, state: Base) -> bool:
        """Return whether we have only the metadata of a state, while the operations go beyond it."""
        return is_partial(state) and any(path[:1] != ("metadata",) for path in self._operations.mentioned)

    def _shows_patched_fields(self, state: Base, patch: Mapping[str, Any]) -> bool:  # noqa: ARG002 - of the interface
        if self._needs_content_of(state) or not _content(state):
            return False
        needed = [field for field in _SOMETIMES_NOT_CACHED if self._operations.may_depend_on(field)]
        return all(merge_patch.value_at(_content(state), field) for field in needed)

    def intended(self, base: Base | None) -> Mapping[str, Any]:
        """Return the merge patch that has the effect of the operations on the base."""
        written = self._operations.written
        result = self._result(base)
        if result is None:
            # Name the fields without their values. A patch of metadata that needs checking is always planned against
            # a complete state and has a precondition. So if it fails here, the server rejects it too.
            return dict(_reduced({}, [path for path in written if path[:1] not in {(), ("metadata",)}]))
        assert base
        return dict(merge_patch.replacing(_reduced(_content(base), written), _reduced(result, written)))

    # ------------------------------------------------------------------ planning

    async def choose_base(self) -> Base | None:
        """Return the known state. Read the object instead before the patch is skipped on weak evidence, or repeated."""
        base = await super().choose_base()
        if base is None or not self._is_predictable or not self.reconcile.writer.informers_of(self.resource):
            return base
        self._last_record = self.reconcile.history.last(self.write_id)
        if self._last_record and not self._shows_patched_fields(base, {}):
            return await self._read()  # see `MergePatch._comparable_base`
        if self._operations.has_tests and isinstance(base, KubeObject) and self._is_noop(base, self.intended(base)):
            return await self._read()  # the caller relies on a `test`, so a stale cache must not pass it
        return base

    def plan(self, attempt: Attempt) -> None:
        """Require the state on which `recover` has checked the `test` operations, since they are then left out."""
        super().plan(attempt)
        if self._is_verified(attempt):
            attempt.has_precondition = True

    def _is_verified(self, attempt: Attempt) -> bool:
        return self._verified is not None and attempt.base is self._verified

    # ------------------------------------------------------------------ stage 2: detect a no-op

    def _can_remove(self, patch: Mapping[str, Any]) -> bool:
        """Count a written map too, because an operation replaces it as a whole."""
        values = (merge_patch.value_at(patch, path) for path in self._operations.written)
        return super()._can_remove(patch) or any(isinstance(value, dict) for value in values)

    def _is_noop(self, state: KubeObject, patch: Mapping[str, Any]) -> bool:
        if state.uid != self._uid or not self._shows_patched_fields(state, patch):
            return False
        result = self._result(state)
        if result is None:
            return False  # the server must get the chance to reject the patch
        return json_equal(result, state.to_dict()) or self._was_futile(state, patch)

    # ------------------------------------------------------------------ stage 3: check the fields

    def _may_write(self, field: Steps) -> bool:
        return self._operations.may_write(field)

    def _changes(self, state: KubeObject, field: Steps) -> bool:
        result = self._result(state)
        if result is None:
            return any(path[: len(field)] == field for path in self._operations.written)
        return not json_equal(merge_patch.value_at(result, field), merge_patch.value_at(state.to_dict(), field))

    # ------------------------------------------------------------------ stage 3: check ownership

    def _replaced(self, attempt: Attempt) -> Replaced | None:  # noqa: ARG002 - of the interface
        """Return what the operations set or remove, unless a `test` or a resourceVersion of the caller protects it."""
        if _RESOURCE_VERSION in self._operations.mentioned:
            return None
        values: dict[Path, Any] = {}
        indexes: dict[Path, int | None] = {}
        writes_in = Counter(path[:-1] for path in self._operations.written)
        tested: set[Steps] = set()
        around_tested: set[Steps] = set()
        for operation in self._operations.items:
            path = steps_of(operation["path"])
            if operation["op"] == "test":
                tested.add(path)
                around_tested.update(_prefixes(path))
                continue
            if operation["op"] == "move":
                path = steps_of(operation["from"])  # it discards nothing there, but its index may miss as in `remove`
            elif not _overwrites(operation["op"], path):
                continue
            if not tested.isdisjoint(_prefixes(path)):
                continue
            if operation["op"] != "move":
                values[path] = operation.get("value")
            if path and path[-1].isdecimal() and path not in around_tested:
                indexes[path[:-1]] = int(path[-1]) if writes_in[path[:-1]] == 1 else None
        return Replaced(values, indexes=indexes)

    # ------------------------------------------------------------------ stage 4: send

    async def request(self, attempt: Attempt) -> Request:
        """Return the operations, followed by one for each field of `metadata` that a safeguard sets."""
        intended = attempt.intended.get("metadata") or {}
        checked = attempt.body.get("metadata") or {}
        metadata = {name: checked[name] or [] for name in _COLLECTOR_FIELDS if checked.get(name) != intended.get(name)}
        # Unlike a failed `test`, these get the same responses as in a merge patch, such as 409 Conflict.
        for name, value in self._preconditions(attempt).items():
            is_set_by_caller = intended.get(name) or ("metadata", name) in self._operations.written
            if not is_set_by_caller:
                metadata[name] = value

        own = self._operations.without_tests if self._is_verified(attempt) else self._operations.items
        added: list[Operation] = [
            {"op": "add", "path": f"/metadata/{name}", "value": metadata[name]} for name in metadata
        ]
        return Request.json_patch([*own, *added], attempt.body, self.subresource)

    async def recover(self, attempt: Attempt, error: ApiError) -> Base | None:
        """After the server has failed to apply the operations, name the one that fails, or retry if none does.

        The server's `test` compares JSON text. Go escapes `<`, `>` and `&` but no letters outside ASCII, and the Python
        clients do the opposite, so a test of such a string always fails. If all tests pass on the live object, we
        therefore leave them out, and send that object's resourceVersion as the precondition instead.
        """
        if attempt.reached_send:
            self._reject_repetition(error)
        was_verified = self._is_verified(attempt)
        could_not_apply = error.status == 422 and not error.causes  # an invalid result has causes
        if was_verified and error.status == 409 and not error.retry_after:
            live = await self._read_after_conflict()
            assert attempt.base
            if live.resource_version == attempt.base.resource_version:
                raise error  # the base was not stale, so the conflict has another cause
        elif could_not_apply and attempt.reached_send and self._is_predictable and not was_verified:
            live = await self._read_to_explain(error)
        else:
            return await super().recover(attempt, error)

        try:
            json_patch(live.to_dict(), self._operations.items)
        except PatchError as failure:
            raise ApiError(f"{error.message}: {failure}", status=422, reason="Invalid") from None
        if not self._operations.has_tests:
            raise error
        self._verified = live
        return live

    def _reject_repetition(self, error: ApiError) -> None:
        """Raise an error without Retry-After if `Calls` would otherwise make a change that may be stored once more."""
        if error.retry_after and may_have_been_stored(error) and not all(map(_is_idempotent, self._operations.items)):
            self.reconcile.history.honour_retry_after(error)
            message = f"the JSON Patch of {self.resource} {self.key} may have been stored: {error.message}"
            raise ApiError(message, status=error.status, reason=error.reason) from error

    async def _read_to_explain(self, error: ApiError) -> KubeObject:
        try:
            return await self._read_after_conflict()
        except ApiError as read_error:
            if read_error.status != 403:
                raise
            raise error from None

    # ------------------------------------------------------------------ stage 5: record

    def written_fields(self, attempt: Attempt, result: KubeObject | None) -> Mapping[str, Any] | None:
        """Take the written fields from the result, because the operations may not have been predictable."""
        if self.subresource == "scale":
            return super().written_fields(attempt, result)
        written = self._operations.written
        before = _reduced(_content(attempt.base), written) if attempt.base else {}
        after = _reduced(result.to_dict(), written) if result else attempt.body
        return dict(merge_patch.replacing(before, after))

    def _digest_of_effect(self, attempt: Attempt, response: KubeObject) -> int:
        """Tell writes apart by their result too. Removing the first item of a queue again is progress and no fight."""
        return hash((self.digest, targeted_values(response, attempt.body)))


class ObjectJsonPatch(_JsonPatch, ObjectPatch):
    """A JSON Patch of the object itself."""

    def _sets_metadata(self, name: str) -> bool:
        if name == "resourceVersion":
            return _RESOURCE_VERSION in self._operations.written
        return self._operations.may_write(("metadata", name))

    async def choose_base(self) -> Base | None:
        """For a patch of owners or finalizers, return a state that gives the same result as on the server."""
        base = await super().choose_base()
        if not self._affects_collector:
            return base
        assert base
        # The caller's own precondition may be newer than the cache, so it does not rule out a stale base.
        if self.retries_conflicts and self._shows_patched_fields(base, {}):
            return base
        return await self._read(by_patch=True)

    async def _read_after_conflict(self) -> KubeObject:
        """Read by a dry-run patch, which needs no other RBAC verb and, unlike a LIST, returns every field."""
        return await self._read(by_patch=True)


class StatusJsonPatch(_JsonPatch, PlainStatusPatch):
    """A JSON Patch of the status subresource."""


class ScaleJsonPatch(_JsonPatch, ScalePatch):
    """A JSON Patch of the scale subresource. The server applies it to a Scale, and not to the object."""

    @property
    def _is_predictable(self) -> bool:
        return self._has_plain_scale and {*self._operations.mentioned} <= {("spec", "replicas")}


def _content(state: Base) -> dict[str, Any]:
    """Return all that we have of a state. The content of a quarantined object may not have been kept."""
    try:
        return state.to_dict()
    except ContentNotKeptError:
        return {}


def _prefixes(path: Steps) -> list[Steps]:
    """Return a path and the paths of all that contains it."""
    return [path[:length] for length in range(len(path) + 1)]


def _overwrites(op: str, path: Steps) -> bool:
    """Return whether an operation discards the value at its path. An `add` to a list inserts an item instead."""
    if op == "add":
        return not _may_be_list_item(path)
    return op in {"replace", "remove"}


def _is_idempotent(operation: Operation) -> bool:
    """Return whether a repetition of an operation changes nothing more."""
    if operation["op"] in {"add", "remove"}:
        return not _may_be_list_item(steps_of(operation["path"]))
    return operation["op"] in {"replace", "test"}


def _may_be_list_item(path: Steps) -> bool:
    return bool(path) and (path[-1] == "-" or path[-1].isdecimal())


def _reduced(value: Any, paths: Sequence[Steps]) -> Any:
    """Return only the parts of a value at these paths, with None for what is missing. A list is kept as a whole."""
    if () in paths or isinstance(value, list):
        return value
    children = value if isinstance(value, dict) else {}
    below: dict[str, list[Steps]] = {}
    for path in paths:
        below.setdefault(path[0], []).append(path[1:])
    return {name: _reduced(children.get(name), rest) for name, rest in below.items()}
