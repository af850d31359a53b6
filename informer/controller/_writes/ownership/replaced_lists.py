"""Keep a patch that replaces a list from undoing what another client has changed in that list.

The caller may have built the new list from any state that the reconcile has read, so each of those states counts.

1. `at_risk` selects the replaced fields that may hold a list which the caller has read. Only a patch with such a field
   needs a resourceVersion precondition.
2. `_with_own_changes` applies this reconcile's own changes to a list as it was read. Any remaining difference from the
   stored list is another client's change.
3. `require_nothing_undone` raises if the new list lacks an item that was added, or has one that was removed.

Items are compared by value, so a changed item counts as one removal and one addition.

A JSON Patch may also discard one item by its index. `require_same_items` raises if that is not the item that was read.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from informer._codec.json_equality import canonical_json, same_json
from informer._codec.json_patch import PatchError, json_patch
from informer._codec.raw_json import decode_json
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.problems import Path, path_text
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer.controller._writes.managed_fields import ListIndex, entries, is_partial, steps_into
from informer.controller._writes.noop.merge_patch import is_noop
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.states.own_changes import OwnChange
from informer.controller._writes.states.reads import Read

type Replaced = Mapping[Path, Any]
"""The new value of each field that a patch replaces as a whole. None stands for a removed field."""
type _Items = Counter[bytes]
"""The items of a list, as canonical JSON."""
type _Field = tuple[str, bytes]
"""The name of a field in a list item, and its value as canonical JSON."""

_WITHOUT_CALLERS_LISTS = {("metadata", "labels"), ("metadata", "annotations"), ("metadata", "managedFields")}
"""The first two hold only strings. The server changes the third in every write, and an informer may strip it."""
_MAX_COMPARED_BYTES = 20_000_000
"""How much one check may compare to recognize defaulted items, which takes about a second."""
_MIN_COMPARED_BYTES = 64
"""What a comparison costs at least, because the call itself takes time however small the items are."""


class ListConflictError(ApiError):
    """A patch would undo another client's change to a list. Sending the same patch again cannot help."""


def at_risk(reconcile: ReconcileWriter, resource: Resource, key: str, replaced: Replaced) -> Replaced:
    """Return those of the replaced fields that may hold a list, and that the reconcile has read."""
    candidates = {
        path: value
        for path, value in replaced.items()
        if not _is_scalar(value) and path[:2] not in _WITHOUT_CALLERS_LISTS
    }
    if not candidates:
        return {}
    found: dict[Path, Any] = {}
    for read in reconcile.reads.states(resource, key):
        content = read.state.to_dict()
        shown = _shown_in(read.state, candidates)
        found |= {path: value for path, value in shown.items() if not _is_scalar(_value_at(content, path))}
    return found


def require_nothing_undone(
    reconcile: ReconcileWriter, resource: Resource, stored: KubeObject, replaced: Replaced
) -> None:
    """Raise 409 if replacing fields of the stored object would undo another client's change to a list in them."""
    now = stored.to_dict()
    matcher = _ItemMatcher(f"{resource} {stored.key}")
    for read in reconcile.reads.states(resource, stored.key):
        if not _may_differ_by_others(reconcile, resource, read, stored):
            continue
        known = read.state.to_dict()
        own = reconcile.own_changes.since(resource, read.state)
        new_lists = [
            (path, _items(value, path[len(field) :]))
            for field, value in _shown_in(read.state, replaced).items()
            for path in sorted({*_list_paths(known, field), *_list_paths(now, field)})
        ]
        expected = _with_own_changes(known, now, own, (path for path, _ in new_lists), matcher)
        for path, wanted in new_lists:
            present = _items(now, path)
            added = present - expected[path]
            removed = expected[path] - present
            if added & (present - wanted) or removed & (wanted - present):
                raise ListConflictError(
                    f"another client has changed {path_text(path)} of {resource} {stored.key} since this reconcile"
                    " read it, and the patch would undo that; context.edit() changes a list without such conflicts",
                    status=409,
                    reason="Conflict",
                )


def items_read(reconcile: ReconcileWriter, resource: Resource, key: str, paths: Sequence[Path]) -> list[Path]:
    """Return those of the paths at which the reconcile has read a list item."""
    if not paths:
        return []
    contents = [read.state.to_dict() for read in reconcile.reads.states(resource, key)]
    return [path for path in paths if any(_has_item(content, path) for content in contents)]


def require_same_items(
    reconcile: ReconcileWriter, resource: Resource, stored: KubeObject, paths: Sequence[Path]
) -> None:
    """Raise 409 if another client has changed or moved a list item that the reconcile has read at one of these paths."""
    if not paths:
        return
    now = stored.to_dict()
    for read in reconcile.reads.states(resource, stored.key):
        if not _may_differ_by_others(reconcile, resource, read, stored):
            continue
        known = read.state.to_dict()
        own = reconcile.own_changes.since(resource, read.state)
        for path in paths:
            if any(change.after and _writes(change.fields, path) for change in own):
                continue  # the caller has changed the list since, so its index refers to a later state
            if _has_item(known, path) and not same_json(_value_at(known, path), _value_at(now, path)):
                raise ListConflictError(
                    f"another client has changed {path_text(path)} of {resource} {stored.key} since this reconcile read"
                    " it, so the index may select another item; add a test operation, or call context.edit()",
                    status=409,
                    reason="Conflict",
                )


def _may_differ_by_others(reconcile: ReconcileWriter, resource: Resource, read: Read, stored: KubeObject) -> bool:
    """Return whether a difference between a state that was read and the stored one may be another client's change."""
    state = read.state
    if state.uid != stored.uid or state.resource_version == stored.resource_version:
        return False
    if is_older(stored.resource_version, state.resource_version):
        return False  # the precondition will fail, and the next attempt is checked against the live object
    if not read.is_live and reconcile.observed.may_be_decoded(resource, state):
        # Whatever `decode` has left out looks like a change. It must not fail every reconcile that writes twice.
        return reconcile.own_changes.last_version(resource, state) != stored.resource_version
    return True


def _with_own_changes(
    known: Any, now: Any, own: list[OwnChange], paths: Iterable[Path], matcher: _ItemMatcher
) -> dict[Path, _Items]:
    """Return the list at each path as it would be if only this reconcile had written it since it was read."""
    expected = {path: _items(known, path) for path in paths}
    previous = known
    for change in own:
        written = [path for path in expected if _writes(change.fields, path)]
        if not written:
            continue
        base = change.whole_base.to_dict() if change.whole_base else None
        result = change.after.to_dict() if change.after else now
        is_exact = bool(base and change.after and change.has_precondition)
        seen = change.seen.to_dict() if change.seen and not is_exact else previous
        predicted = _predict(change, seen) if change.operations and not is_exact else None
        for path in written:
            before = expected[path] if base is None else _items(base, path)
            after = _items(result, path)
            added, removed = after - before, before - after
            if not is_exact:
                # The difference may include another client's change, so count only what the attempt has asked for.
                sent = _items(change.fields, path)
                if predicted is not None and not isinstance(_value_at(change.fields, path), list):
                    # The JSON Patch had no base, so we take its effect on the last state that the caller received.
                    sent = before + _items(predicted, path) - _items(seen, path)
                added_as_sent = added & (sent - before)  # a list may have an item several times
                added = added_as_sent + matcher.defaulted(added - added_as_sent, sent, stored=after)
                removed &= before - sent
                removed -= matcher.defaulted(removed, sent, stored=before | after)
                if change.apply_manager and removed:
                    earlier = base if base and entries(base) else previous  # an informer may strip managedFields
                    removed = _removed_by_apply(removed, change.apply_manager, earlier, result, path)
            expected[path] = expected[path] - removed + added
        if change.after:
            previous = result
    return expected


def _predict(change: OwnChange, content: Any) -> Any:
    """Return a state after a JSON Patch. If the patch fails on it, return it unchanged, so that no change is ours."""
    try:
        return json_patch(content, change.operations)
    except PatchError:
        return content


def _removed_by_apply(vanished: _Items, manager: str, earlier: Any, result: Any, path: Path) -> _Items:
    """Return those of the vanished items that the `managedFields` before and after an apply attribute to that apply.

    An apply replaces an atomic list. In a set or a keyed list, it removes only the items that no other manager owns,
    and changes those that it sends.
    """
    before = _steps_by_owner(earlier, path)
    after = _steps_by_owner(result, path)
    all_steps = [*before.values(), *after.values()]
    if all_steps and not any(all_steps):
        return vanished  # the list has an owner but its items have none, so it is atomic
    omitted = before.pop((manager, "Apply"), set()).difference(*before.values())
    sent = after.get((manager, "Apply"), set())
    selected = ListIndex([decode_json(item) for item in vanished]).items_in(omitted | sent)
    return Counter({item: vanished[item] for item in (canonical_json(item) for _, item in selected)})


def _steps_by_owner(content: Any, path: Path) -> dict[tuple[str, str], set[str]]:
    """Return the steps to the items that each owner of a list has, by field manager and operation."""
    found: dict[tuple[str, str], set[str]] = {}
    if isinstance(_value_at(content, path), list):  # an applied null looks atomic, whatever the type of the list is
        for entry in entries(content):
            steps = steps_into(entry, content, path)
            if steps is not None:
                found.setdefault((entry.get("manager", ""), entry.get("operation", "")), set()).update(steps)
    return found


class _ItemMatcher:
    """Finds the stored items that correspond to sent ones, to which the server may have added defaults.

    A stored item is compared only with the sent items whose rarest field it has. If a long list has no rare fields, that
    is still quadratic, so the comparisons have a budget. Beyond it the patch is refused, because either guess about an
    item could hide another client's change.
    """

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._remaining_bytes = _MAX_COMPARED_BYTES

    def defaulted(self, items: _Items, sent: _Items, *, stored: _Items) -> _Items:
        """Return those of `items` that are a sent one plus defaults. `stored` has the items that the server has kept."""
        if not items:
            return Counter()
        # A sent item that is stored as it is gets no defaults, so it cannot explain a longer item.
        unmatched = {one: decode_json(one) for one in sent if one not in stored}
        decoded = {one: decode_json(one) for one in items}
        fields = {one: _fields_of(item) for one, item in decoded.items()}
        index = _by_rarest_field(unmatched, Counter(field for of_item in fields.values() for field in of_item))

        def has_defaults(item: bytes) -> bool:
            self._remaining_bytes += max(len(item), _MIN_COMPARED_BYTES)  # one comparison for each item is free
            for field in [*fields[item], None]:
                for candidate in index.get(field, ()):
                    self._spend(max(len(candidate), _MIN_COMPARED_BYTES))
                    if is_noop(decoded[item], unmatched[candidate]):
                        return True
            return False

        return Counter({item: count for item, count in items.items() if has_defaults(item)})

    def _spend(self, size: int) -> None:
        self._remaining_bytes -= size
        if self._remaining_bytes < 0:
            raise ListConflictError(
                f"a list of {self._subject} has too many similar items to tell whether the patch would undo another"
                " client's change; context.edit() changes a list without such conflicts",
                status=409,
                reason="Conflict",
            )


def _by_rarest_field(items: Mapping[bytes, Any], counts: Counter[_Field]) -> dict[_Field | None, list[bytes]]:
    """Index each map among the items by its field with the lowest count, or by None if it has no field."""
    index: dict[_Field | None, list[bytes]] = {}
    for encoded, item in items.items():
        if isinstance(item, dict):
            index.setdefault(min(_fields_of(item), key=counts.__getitem__, default=None), []).append(encoded)
    return index


def _fields_of(item: Any) -> list[_Field]:
    """Return the distinct fields of an item and of its nested maps, which are still there after defaults were added."""
    fields: set[_Field] = set()
    maps = [item] if isinstance(item, dict) else []
    while maps:
        for name, value in maps.pop().items():
            if isinstance(value, dict):
                maps.append(value)
            elif value is not None:
                fields.add((name, canonical_json(value)))
    return sorted(fields)


# ---------------------------------------------------------------------- paths


def _shown_in(state: KubeObject, fields: Replaced) -> Replaced:
    """Return the fields that a state shows. A metadata-only informer shows no others."""
    if not is_partial(state):
        return fields
    return {path: value for path, value in fields.items() if path[:1] == ("metadata",)}


def _writes(fields: Any, path: Path) -> bool:
    """Return whether written fields include a path, or replace something that contains it."""
    for step in path:
        if not isinstance(fields, dict):
            return True
        if step not in fields:
            return False
        fields = fields[step]
    return True


def _list_paths(content: Any, field: Path) -> Iterator[Path]:
    """Yield the path of a field if it is a list, and otherwise those of the outermost lists in it."""
    pending = [(field, _value_at(content, field))]
    while pending:
        path, value = pending.pop()
        if isinstance(value, dict):
            pending += (((*path, name), child) for name, child in value.items())
        elif isinstance(value, list) and path[:2] not in _WITHOUT_CALLERS_LISTS:
            yield path


def _has_item(content: Any, path: Path) -> bool:
    items = _value_at(content, path[:-1])
    return isinstance(items, list) and int(path[-1]) < len(items)


def _items(content: Any, path: Path) -> _Items:
    value = _value_at(content, path)
    return Counter(map(canonical_json, value) if isinstance(value, list) else ())


def _value_at(value: Any, path: Path) -> Any:
    """Return the value at a path, or None. The path of a JSON Patch may lead through a list."""
    for step in path:
        if isinstance(value, list):
            value = value[int(step)] if str(step).isdecimal() and int(step) < len(value) else None
        else:
            value = value.get(step) if isinstance(value, dict) else None
    return value


def _is_scalar(value: Any) -> bool:
    return isinstance(value, str | int | float)
