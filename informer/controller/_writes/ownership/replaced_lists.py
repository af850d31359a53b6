"""Keep a patch that replaces a list from undoing what another client has changed in that list.

docs/writes.md#lists-in-patches states the rule.

1. `is_at_risk` tells whether the patch may discard a list or an item that the caller has read. Only such a patch needs a
   resourceVersion precondition, and the remaining steps.
2. `list_changes.py` finds what others have changed in those lists since each read, because the caller may have used any.
3. `require_nothing_undone` raises if the new list may undo such a change (`_may_undo`), or if an index of a JSON Patch
   may select another item (`_may_miss`).

Items are compared by value, so a changed item counts as one removal and one addition.

The content of an `OpaqueRead` is unknown. The nearest whole state that is not newer stands in for it. If there is none,
another client may have changed anything since.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NoReturn

from informer._codec.json_equality import same_json
from informer._core.errors import ApiError
from informer._core.invalid.problems import Path, path_text
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.ownership.list_changes import ListChange, changes_between
from informer.controller._writes.ownership.replaced_fields import Replaced, is_scalar, value_at
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.states.opaque_reads import OpaqueRead
from informer.controller._writes.states.own_changes import OwnChange
from informer.controller._writes.states.reads import Read

_UNKNOWN = b"{}"
"""The content of an opaque read for which no state stands in. Every stored item then counts as another client's."""


class ListConflictError(ApiError):
    """A patch may undo another client's change to a list. Sending the same patch again cannot help."""


async def fetch_opaque_state(reconcile: ReconcileWriter, resource: Resource, key: str) -> None:
    """Fetch the state behind an opaque read before our first write replaces it, since a patch of a list may need it."""
    reads = _opaque_reads(reconcile, resource, key)
    if all(read.state and read.state.resource_version == read.resource_version for read in reads):
        return
    seen = reconcile.observed.last_seen(resource, key)
    if seen is None or not reconcile.observed.is_whole(resource, seen):
        await reconcile.read(resource, key)


def _opaque_reads(reconcile: ReconcileWriter, resource: Resource, key: str) -> list[OpaqueRead]:
    """Return the opaque reads of an object, after showing them the whole states that the reconcile knows."""
    reads = reconcile.reads.opaque(resource, key)
    if not reads:
        return []
    observed = reconcile.observed
    seen = [observed.last_seen(resource, key), *(read.state for read in reconcile.reads.states(resource, key))]
    states = [state for state in seen if isinstance(state, KubeObject) and observed.is_whole(resource, state)]
    states += reconcile.history.refused_states.get((resource, key), [])
    for write in reconcile.own_changes.of(resource, key):
        if write.before and write.is_before_whole:
            states.append(write.before)
        if write.request.subresource != "scale":
            states.append(write.after)
    for read in reads:
        read.learn_from(states)
    return reads


def _reads(reconcile: ReconcileWriter, resource: Resource, key: str) -> list[Read]:
    """Return the reads of an object, with a state that stands in for each opaque one."""
    reads = reconcile.reads.states(resource, key)
    namespace, _, name = key.rpartition("/")
    for read in _opaque_reads(reconcile, resource, key):
        state = read.state or KubeObject(_UNKNOWN, name, namespace, read.uid, read.resource_version)
        reads.append(Read(state, is_result=False, is_opaque=True))
    return reads


def is_at_risk(reconcile: ReconcileWriter, resource: Resource, key: str, replaced: Replaced) -> bool:
    """Return whether a patch discards a field that may hold a list, or an item of a list, which the reconcile has read."""
    if not replaced.indexes and not any(replaced.fields_in()):
        return False
    for read in _reads(reconcile, resource, key):
        if read.state.raw == _UNKNOWN:
            return True
        content = read.state.to_dict()
        shown = replaced.shown_in(read.state)
        if not all(is_scalar(value) for _, (_, value) in shown.fields_in(content)):
            return True
        if any(isinstance(value_at(content, path), list) for path in shown.indexes):
            return True
    return False


def require_nothing_undone(
    reconcile: ReconcileWriter, resource: Resource, stored: KubeObject, replaced: Replaced
) -> None:
    """Raise 409 if patching the stored object may undo what another client has changed in a list since a read."""
    for opaque in _opaque_reads(reconcile, resource, stored.key):
        opaque.learn_from([stored])
    of_any_uid = _reads(reconcile, resource, stored.key)
    reads = [read for read in of_any_uid if read.state.uid == stored.uid]

    def refuse(path: Path, danger: str) -> NoReturn:
        reconcile.history.list_conflicts[resource, stored.key] = True
        if any(read.is_opaque for read in reads):
            reconcile.history.refused_states[resource, stored.key] = [stored]
        raise ListConflictError(
            f"another client may have changed {path_text(path)} of {resource} {stored.key} since this reconcile read"
            f" it, {danger}; context.edit() changes a list without such conflicts",
            status=409,
            reason="Conflict",
        )

    if not reads and _was_recreated(reconcile, resource, of_any_uid):
        for path in _changed_lists(stored, replaced):
            refuse(path, "by recreating the object")
    if not reads or any(is_older(stored.resource_version, read.state.resource_version) for read in reads):
        return  # a stale precondition will fail, and the next attempt is checked against the live object
    latest = _latest(reads)
    all_writes = reconcile.own_changes.of(resource, stored.key)
    for read in reads:
        if read.state.raw == _UNKNOWN and not is_older(read.state.resource_version, latest.state.resource_version):
            for path in _changed_lists(stored, replaced):
                refuse(path, "which the result of decode= does not show")
        shown = replaced.shown_in(read.state)
        writes = reconcile.own_changes.since(resource, read.state)
        indexed = changes_between(read.state, writes, stored, Replaced(dict.fromkeys(shown.indexes)))
        for path, index in shown.indexes.items():
            if path in indexed and _may_miss(index, indexed[path], is_shifted=_has_written(writes, path)):
                refuse(path, "so the index may select another item unless a test operation guards it")
        for path, changes in changes_between(read.state, writes, stored, shown).items():
            if _may_undo(changes, is_latest=_is_latest_for(path, read, latest, all_writes)):
                refuse(path, "and the patch would undo that")


def _was_recreated(reconcile: ReconcileWriter, resource: Resource, reads: Sequence[Read]) -> bool:
    """Return whether reads with another uid than the stored one show a predecessor that another client has deleted."""
    if not reconcile.reads.servers(resource) <= {reconcile.writer.api.server}:
        return False  # they may show a namesake in another cluster
    return not {read.state.uid for read in reads} <= reconcile.deleted_uids()


def _changed_lists(stored: KubeObject, replaced: Replaced) -> list[Path]:
    """Return the lists that a patch replaces with other items, or in which it selects an item by its index."""
    content = stored.to_dict()
    changed = [path for path, (sent, old) in replaced.lists_in(content) if not same_json(sent or [], old or [])]
    return changed + [path for path in replaced.indexes if isinstance(value_at(content, path), list)]


def _latest(reads: Sequence[Read]) -> Read:
    """Return the newest read with the object's content. Failing that, an opaque read counts, and then a write's result."""
    with_content = [read for read in reads if not is_partial(read.state)] or reads
    requested = [read for read in with_content if not read.is_result]
    latest, *others = [read for read in requested if not read.is_opaque] or requested or with_content[:1]
    for read in others:
        if not is_older(read.state.resource_version, latest.state.resource_version):  # a listing is recorded late
            latest = read
    return latest


def _is_latest_for(path: Path, read: Read, latest: Read, writes: Sequence[OwnChange]) -> bool:
    """Return whether a read is the latest, or a later one of this list: of the metadata, or the result of writing it."""
    if is_older(read.state.resource_version, latest.state.resource_version):
        return False
    if read is latest or not read.is_result:
        return True
    return _has_written([write for write in writes if write.after is read.state], path)


def _has_written(writes: Sequence[OwnChange], path: Path) -> bool:
    return any(write.names(path) for write in writes)


def _may_undo(changes: Sequence[ListChange], *, is_latest: bool) -> bool:
    """Return whether replacing a list may undo what others have changed in it since one read."""
    sent, _, stored, _ = changes[-1]
    kept = Counter(sent)
    net: Counter[bytes] = Counter()  # so that an item which has come and gone, such as a Node's taint, does not count
    successors: Counter[bytes] = Counter()
    is_reordered = False
    for change in changes:
        old = Counter(change.old)
        new = Counter(change.new)
        if not change.is_ours:
            net.update(new)
            net.subtract(old)
            is_reordered |= _is_reordered(change.old, change.new)
        elif ((old - new) & (+net + successors)) - kept:
            successors += new - old  # we have changed another client's item, and it may have become any of these
    added = +net + successors
    removed = -net

    if added & (Counter(stored) - kept) or removed & (kept - Counter(stored)):
        return True
    if is_reordered and _is_reordered(stored, sent):
        return True
    # A new item in the patch may be a removed or moved one that the caller has changed. Older reads are exempt, or a
    # reconcile that causes such a change and then reads again, as after the reboot of a Node, would fail every time.
    return is_latest and bool(removed or is_reordered) and not _is_subsequence(sent, stored)


def _may_miss(index: int | None, changes: Sequence[ListChange], *, is_shifted: bool) -> bool:
    """Return whether an index may select another item than in a read. If we have shifted it, any change counts."""
    if index is None or is_shifted:
        return any(change.old != change.new for change in changes if not change.is_ours)
    read = changes[0].old
    return index < len(read) and changes[-1].new[index : index + 1] != [read[index]]


def _is_reordered(one: list[bytes], other: list[bytes]) -> bool:
    """Return whether the items that two lists have in common are in another order. Either may repeat an item more often."""
    common = set(one) & set(other)
    first, second = ([item for item in items if item in common] for items in (one, other))
    return not (_is_subsequence(first, second) or _is_subsequence(second, first))


def _is_subsequence(part: list[bytes], whole: list[bytes]) -> bool:
    remaining = iter(whole)
    return all(item in remaining for item in part)  # each search goes on where the last one has stopped
