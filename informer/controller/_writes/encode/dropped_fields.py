"""Handle the fields that a status instance drops from its JSON, so that clearing one is never silently ignored.

`msgspec.UNSET` and `pydantic.MISSING` drop a field, and so can pydantic's `exclude_if` or a serializer. A merge patch
then keeps the stored value. That is what `Status(phase="Ready")` asks for, so a field counts as *cleared* only in a
status that the reconcile has received, and only if it had a value there (`_is_cleared`).

- `reject_cleared` raises for a cleared field.
- With `replace=True`, `remove` removes it instead. It also removes what `exclude_if` or a serializer drops from any
  other instance, but not a sentinel, which explicitly asks to leave the field alone.

Lists need none of this, because a patch replaces them as a whole.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from informer._core.invalid.problems import Path
from informer._models.write.encoded import Dropped, EncodedInstance, instances_in
from informer._models.write.position import Position, is_comparable, key_in, with_stored_map_keys
from informer.controller._writes.conditions import CONDITIONS
from informer.controller._writes.encode.unset_defaults import unsent_removal
from informer.controller._writes.noop.merge_patch import value_at
from informer.controller._writes.states.baseline import Baseline

type _Snapshot = Callable[[Any], Any]


class _Field(NamedTuple):
    """A field that an instance has dropped. `path` has the stored keys, and `own_path` those of the classes."""

    owner: EncodedInstance
    dropped: Dropped
    path: Path
    own_path: Path
    is_stored: bool


def reject_cleared(status: Position, reads: Sequence[Baseline], snapshot: _Snapshot) -> None:
    """Raise ValueError if the caller has cleared a stored field in the status of one of its `reads`."""
    for field in _cleared([*_fields(status)], reads, snapshot):
        raise unsent_removal(field.path)


def remove(status: Position, reads: Sequence[Baseline], snapshot: _Snapshot) -> None:
    """Add a null to the status for each field that is cleared, or is dropped by `exclude_if` or a serializer."""
    # A nested object is replaced as a whole, which removes its dropped fields.
    fields = [*_own_fields(status, ())]
    sentinels = [field for field in fields if field.dropped.is_sentinel]
    others = [field for field in fields if not field.dropped.is_sentinel]
    for field in (*others, *_cleared(sentinels, reads, snapshot)):
        field.owner[str(field.path[-1])] = None


def _fields(at: Position, own_path: Path = ()) -> Iterator[_Field]:
    """Yield the dropped fields at any depth of the parts that the stored object has."""
    if not (isinstance(at.written, dict) and is_comparable(at)):
        return
    yield from _own_fields(at, own_path)
    path, written, read, stored = with_stored_map_keys(at)
    for key, value in written.items():
        if isinstance(value, dict) and (stored_key := key_in(written, stored, key)):
            yield from _fields(
                Position((*path, stored_key), value, read.get(key), stored[stored_key]), (*own_path, key)
            )


def _own_fields(at: Position, own_path: Path) -> Iterator[_Field]:
    """Yield the fields that one instance has dropped, except those whose stored value is to stay in any case."""
    if not isinstance(at.written, EncodedInstance):
        return
    read = at.read if is_comparable(at) else None
    stored = at.stored if isinstance(at.stored, dict) else {}
    for key, dropped in at.written.dropped.items():
        stored_key = key_in(read or at.written, stored, key) or key
        stored_value = stored.get(stored_key)
        if (*at.path, key) == CONDITIONS:
            continue  # an instance without conditions erases none
        if stored_value is not None and _stays(
            dropped, stored_value, read.dropped.get(key) if read is not None else None
        ):
            continue
        yield _Field(at.written, dropped, (*at.path, stored_key), (*own_path, key), stored_value is not None)


def _stays(dropped: Dropped, stored_value: Any, dropped_when_read: Dropped | None) -> bool:
    """Return whether dropping a field says nothing against its stored value."""
    if dropped_when_read is None:
        return bool(dropped.value == stored_value)  # writing a stored 0 again is no removal
    if stored_value:
        return True  # the class drops even this value, so it does not write the field at all
    return bool(dropped.value == dropped_when_read.value)


def _cleared(fields: Sequence[_Field], reads: Sequence[Baseline], snapshot: _Snapshot) -> Iterator[_Field]:
    """Yield the stored fields that the caller has cleared in a status that it has received."""
    stored = [field for field in fields if field.is_stored]
    if not stored:
        return
    for baseline in reads:
        received = {id(encoded.instance) for encoded in instances_in(snapshot(baseline.status))}
        candidates = [field for field in stored if id(field.owner.instance) in received]
        as_read = baseline.read.to_dict() if candidates else {}
        yield from (one for one in candidates if _is_cleared(one, value_at(as_read, one.path), baseline.sent_status))


def _is_cleared(field: _Field, value_as_read: Any, sent_status: Any) -> bool:
    """Return whether the caller has taken a value out of a received instance.

    A stored value is no proof, because this reconcile may have written it with a dict or with another instance.
    """
    sent = value_at(sent_status, field.own_path[:-1])
    if isinstance(sent, EncodedInstance) and sent.instance is field.owner.instance and field.own_path[-1] in sent:
        return True
    if field.dropped.is_set is False:
        return False
    if value_as_read is None:
        return field.dropped.is_set is True
    return bool(field.dropped.value != value_as_read)
