"""Tell a reconcile's own changes to a list from those that anyone else may have made.

The change from one known state of an object to the next is ours only with proof:

- Our request had the first state as its precondition, and got the second one as its response.
- Or our request was a JSON Patch, and its response has exactly the list that its operations make of the first state.

Any other change counts as another client's, even if it is a server default or a write of ours whose response was lost.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from informer._codec.json_equality import canonical_json, same_json
from informer._codec.json_patch import PatchError, json_patch
from informer._core.invalid.problems import Path
from informer._core.objects import KubeObject
from informer._core.versions import is_older
from informer.controller._writes.ownership.replaced_fields import Replaced
from informer.controller._writes.send.request import Request
from informer.controller._writes.states.own_changes import OwnChange

type _Step = tuple[KubeObject, Request | None, KubeObject]
"""Two states of an object, with our request between them, if any."""


class ListChange(NamedTuple):
    """What one side has made of a list in consecutive writes, and what the patch sends. Items are canonical JSON."""

    sent: list[bytes]
    old: list[bytes]
    new: list[bytes]
    is_ours: bool


def changes_between(
    read: KubeObject, writes: Sequence[OwnChange], stored: KubeObject, replaced: Replaced
) -> dict[Path, list[ListChange]]:
    """Return the changes to each replaced list since a read, from the first one that may be another client's."""
    found: dict[Path, list[ListChange]] = {}
    for earlier, request, later in _joined(_steps(read, writes, stored)) if replaced.values else ():
        is_proved = _is_proved(earlier, request)
        if is_proved and not found:
            continue
        before = earlier.to_dict()
        after = later.to_dict()
        if all(same_json(old, new) for _, (_, old, new) in replaced.lists_in(before, after)):
            continue  # a prediction is costly
        expected = after if is_proved else _predict(before, request)
        for path, (sent, old, new, ours) in replaced.lists_in(before, after, expected):
            is_ours = same_json(new or [], ours or [])  # the server may omit an empty list
            if same_json(old or [], new or []) or (is_ours and path not in found):
                continue
            changes = found.setdefault(path, [])
            continues_last = bool(changes) and changes[-1].is_ours == is_ours
            old_items = changes.pop().old if continues_last else _items(old)
            changes.append(ListChange(_items(sent), old_items, _items(new), is_ours))
    return found


def _is_proved(earlier: KubeObject, request: Request | None) -> bool:
    return request is not None and request.precondition == earlier.resource_version


def _joined(steps: Iterable[_Step]) -> list[_Step]:
    """Drop empty steps, and join consecutive proved ones, so that the states in between need not be decoded."""
    joined: list[_Step] = []
    for earlier, request, later in steps:
        if earlier.resource_version == later.resource_version:
            continue
        if joined and _is_proved(earlier, request) and _is_proved(*joined[-1][:2]):
            joined[-1] = (*joined[-1][:2], later)
        else:
            joined.append((earlier, request, later))
    return joined


def _steps(read: KubeObject, writes: Sequence[OwnChange], stored: KubeObject) -> Iterator[_Step]:
    """Yield the steps that lead from a read to the stored state."""
    state = read
    for write in writes:
        earlier = state
        # A state that lacks fields could hide another client's item, which our write would then seem to have added.
        if (
            write.before
            and write.is_before_whole
            and not is_older(write.before.resource_version, state.resource_version)
        ):
            earlier = write.before
        if write.request.precondition == earlier.resource_version or write.request.operations:
            yield state, None, earlier
            yield earlier, write.request, write.after
            state = write.after
    yield state, None, stored


def _predict(content: Any, request: Request | None) -> Any:
    """Return a state after a JSON Patch. After any other request, or if it fails, no change is provably ours."""
    # A `test` changes nothing, and may need a field that a cached state lacks, such as `kind`.
    operations = [one for one in request.operations if one["op"] != "test"] if request else []
    try:
        return json_patch(content, operations) if operations else content
    except PatchError:
        return content


def _items(value: Any) -> list[bytes]:
    return [*map(canonical_json, value)] if isinstance(value, list) else []
