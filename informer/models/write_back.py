"""Decide which fields of an instance are sent, so that a write changes only what the caller changed.

Reading an object into a model loses information: the class omits fields, fills in defaults, and formats values in its
own way (`60s` becomes `1m0s`). Sending the instance as it is would write all of that to the server. `WriteBack`
therefore makes a three-way comparison at every position:

- `written` is the JSON of what the caller passed.
- `stored` is what the server had when the caller read the object, plus the caller's own writes.
- `read` is `stored` after a round trip through the model, so it has the same losses as `written`.

From that it follows:

1. If `written` equals `read`, the caller has not changed the value. It is either left out or sent as the server has it,
   depending on the `WriteMode` (`_object`, `_value`).
2. A field that is in `stored` but not in `read` is not declared by the model. A write replaces a list as a whole, so
   such fields are copied into the list's items (`_list`, with `list_items` to pair the items).
3. A default that the caller never set must not overwrite or remove a stored value (`_omitted_defaults`).
4. A field is written under the key that the stored object uses for it (`key_in`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import Any, NamedTuple

from attrs import Factory, frozen

from informer.codec.json_equality import same_json
from informer.core.problems import Path
from informer.models import leaves
from informer.models.encoded import EncodedInstance
from informer.models.list_items import pair_items, pair_with_stored

UNKNOWN: Any = object()
"""Takes the place of a `stored` value that is not known, whereas None means that the server has no value."""

_MAX_LOST_FIELDS_NAMED = 10
_TIMESTAMP = re.compile(
    r"(?P<seconds>\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(?P<fraction>\d{1,6}))?(?P<zone>Z|[+-]\d\d:\d\d)"
)


class WriteMode(Enum):
    """What happens to the fields that the caller has not changed."""

    CHANGES = auto()
    """A merge patch of an object whose current state is known. Unchanged fields are left out."""
    MERGE = auto()
    """A merge patch of the status, or of an object that may have changed. They are sent, except for unset defaults."""
    APPLY = auto()
    """A server-side apply, in which omitting a field gives it up. They are sent as the server has them."""
    ITEM = auto()
    """Inside a list, which is replaced as a whole. They are sent as in an apply, and so are undeclared fields."""


class Position(NamedTuple):
    """The three values at one path. `read` is None where there is nothing to compare with."""

    path: Path
    written: Any
    read: Any
    stored: Any


@frozen
class WriteBack:
    """Produces the body of one write.

    Attributes:
        was_read: The body's metadata was read from the object, so an empty value in it was emptied on purpose.
        guess: Returns the key to use for an attribute that names no key and that the stored object does not have.
        warn_of_lost: Is called with the path of a list and the undeclared fields that its replaced items had.
        uncertain: The fields that a failed write may have changed. They are sent even if they look unchanged.
        is_callers_read: `stored` is known to be what the caller read, so the caller saw no field that it lacks.
        passed_on: Filled by `body` with the stored value of each unchanged field that `WriteMode.MERGE` sends.
    """

    was_read: bool
    guess: Callable[[EncodedInstance, str, Path], str]
    warn_of_lost: Callable[[Path, str], None]
    uncertain: Collection[Path] = ()
    is_callers_read: bool = False
    passed_on: dict[Path, Any] = Factory(dict)

    def body(self, written: dict[str, Any], read: Any, stored: Any, mode: WriteMode) -> dict[str, Any]:
        """Return the body to send, as plain JSON values. `read` is None if no model has read the object."""
        return self._object(Position((), written, read, stored), mode, compare=False)

    def _value(self, at: Position, mode: WriteMode, *, compare: bool) -> Any:
        """Return the JSON to send for one value.

        `compare` is true inside an instance that has a counterpart in `read`. Outside instances, the caller's own dicts
        and lists are sent as they are.
        """
        if compare and _can_send_stored(at):
            return at.stored  # keeps the server's format, such as `60s`, or a string that was converted to a dict
        if isinstance(at.written, dict):
            if mode is WriteMode.CHANGES and at.path == ("status",):
                mode = WriteMode.MERGE  # a controller owns its status, so the defaults in it are written too
            return self._object(with_stored_map_keys(at), mode, compare=compare)
        if isinstance(at.written, list):
            return self._list(at, mode, compare=compare)
        if compare and is_micro_time(at.stored):
            return micro_time(at.written)
        return at.written

    def _object(self, at: Position, mode: WriteMode, *, compare: bool) -> dict[str, Any]:
        written = at.written
        stored = at.stored if isinstance(at.stored, dict) else {}
        read: Any = at.read if is_comparable(at) else None
        if mode is WriteMode.ITEM:
            omitted = _omitted_nulls_of_item(written, stored, has_counterpart=compare or read is not None)
        else:
            omitted = self._omitted_defaults(at, mode)
        if read is None:
            compare = False
        elif isinstance(written, EncodedInstance):
            compare = True

        result = _undeclared(read, stored) if compare and mode is WriteMode.ITEM else {}
        for key, value in written.items():
            if key in omitted:
                continue
            stored_key = key_in(written, stored, key)
            stored_value = UNKNOWN if at.stored is UNKNOWN else stored.get(stored_key)

            is_unchanged = compare and _is_unchanged(written, read, key)
            if is_unchanged and mode is not WriteMode.ITEM:
                is_unchanged = not self._is_uncertain((*at.path, stored_key or key))
            if is_unchanged:
                # An unchanged resourceVersion is still sent, because the caller included it as a precondition.
                if mode is WriteMode.CHANGES and (*at.path, key) != ("metadata", "resourceVersion"):
                    continue
                if mode is WriteMode.APPLY and stored_value is None:
                    continue  # the value is only the model's default
                if mode is WriteMode.ITEM and stored_value is None:
                    if stored_key:
                        result[stored_key] = None  # the item has an explicit null, and keeps it
                    continue

            sent_key = self._new_key(written, key, at.path) if stored_key is None else stored_key
            read_value = None if read is None else read.get(_key_in_read(read, stored, key))
            field = Position((*at.path, sent_key), value, read_value, stored_value)
            if is_unchanged and mode is WriteMode.MERGE and stored_value is not UNKNOWN:
                self.passed_on[field.path] = stored_value
            elif mode is WriteMode.MERGE and at.stored is None and self.is_callers_read:
                field = self._compare_with_default(at, key, field)
            result[sent_key] = self._value(field, mode, compare=compare)
        return result

    def _compare_with_default(self, part: Position, key: str, field: Position) -> Position:
        """In a part that the object lacks, count a field as passed on if it is None or the default that was read.

        The result is the field, with its default as `read` if that is a nested instance, to be compared in turn.
        """
        if not isinstance(part.written, EncodedInstance):
            return field
        defaults = part.read if _has_class_of(part.written, part.read) else {}
        is_unchanged = _is_unchanged(part.written, defaults, key) if key in defaults else field.written is None
        if is_unchanged and not self._is_uncertain(field.path):
            self.passed_on[field.path] = None
        default = defaults.get(key)
        return field._replace(read=default) if isinstance(default, EncodedInstance) else field

    def _is_uncertain(self, path: Path) -> bool:
        """Return whether a field is uncertain, contains an uncertain field, or is inside one."""
        return any(path[: len(other)] == other[: len(path)] for other in self.uncertain)

    def _new_key(self, written: dict[str, Any], key: str, path: Path) -> str:
        """Return the key for a field that the stored object does not have."""
        if isinstance(written, EncodedInstance) and key in written.guessed:
            return self.guess(written, key, path)
        return key

    def _omitted_defaults(self, at: Position, mode: WriteMode) -> set[str]:
        """Return the keys that would change or remove a stored value although the caller has not set them."""
        written = at.written
        if not isinstance(written, EncodedInstance):
            return set()
        is_patch = mode is not WriteMode.APPLY

        omitted: set[str] = set()
        if is_patch and at.stored is None:
            # This part of the object is new, such as its first status, so it starts with the class's defaults.
            omitted |= {key for key in written.unset if written.get(key) is None}
        elif is_patch:
            omitted |= written.unset

        # `Site(metadata=Meta(labels=...))` must remove neither the finalizers nor the spec.
        is_whole_object = not at.path and "metadata" in written
        is_protected = at.path == ("metadata",) or (is_whole_object and is_patch)
        if is_protected and not self.was_read:
            omitted |= written.empty_defaults
        return omitted

    def _list(self, at: Position, mode: WriteMode, *, compare: bool) -> list[Any]:
        """Return the items to send, each compared with the stored item that it continues."""
        stored = at.stored if isinstance(at.stored, list) else []
        old_items = pair_with_stored(at.read, stored) if isinstance(at.read, list) else []
        old_index = pair_items(at.written, [read_item for read_item, _ in old_items])

        result = []
        has_new_instance = False
        for n, item in enumerate(at.written):
            if n in old_index:
                read_item, stored_item = old_items[old_index[n]]
            else:
                read_item = stored_item = None
                has_new_instance |= isinstance(item, EncodedInstance)
            position = Position((*at.path, n), item, read_item, stored_item)
            result.append(self._value(position, WriteMode.ITEM, compare=compare))

        # Removing an item is deliberate, and so is replacing it with a dict. But a new instance may be an old item that
        # was not recognized, and then that item's undeclared fields are lost.
        if has_new_instance:
            if at.read is None and mode in {WriteMode.CHANGES, WriteMode.MERGE}:
                # The items' class is not part of a model, so nothing was copied from the stored items.
                replaced = [(at.written[n], stored[m]) for n, m in pair_items(at.written, stored).items()]
            else:
                continued = {*old_index.values()}
                replaced = [pair for m, pair in enumerate(old_items) if m not in continued]
            if lost := lost_fields(replaced):
                self.warn_of_lost(at.path, lost)
        return result


def lost_fields(replaced: Iterable[tuple[Any, Any]]) -> str:
    """Name the undeclared fields of some list items, each given as its encoded instance and its stored value."""
    lost = sorted({name for declared, stored in replaced for name in _undeclared_paths(declared, stored)})
    return ", ".join(lost[:_MAX_LOST_FIELDS_NAMED])


def with_stored_map_keys(at: Position) -> Position:
    """Restore the stored form of a map's keys where a leaf type has reformatted them, such as `10m` to `10m0s`.

    Otherwise a changed entry would be added beside the old one.
    """
    if isinstance(at.read, EncodedInstance) or not is_comparable(at):
        return at  # only a map has such keys
    reformatted = at.read.keys() - at.stored.keys()
    if not reformatted:
        return at
    stored_keys = {
        form: key
        for key in at.stored
        if key not in at.read and key not in at.written  # a dict that has the stored key means both keys literally
        for form in leaves.canonical_forms(key)
        if form in reformatted
    }

    def restored(entries: Mapping[str, Any]) -> dict[str, Any]:
        return {stored_keys.get(key, key): value for key, value in entries.items()}

    return at._replace(written=restored(at.written), read=restored(at.read))


def _can_send_stored(at: Position) -> bool:
    """Return whether the caller left a value unchanged, and the server's form of it is known."""
    if at.stored is None or at.stored is UNKNOWN:
        return False
    if isinstance(at.written, dict) and isinstance(at.stored, dict):
        return False  # the `WriteMode` decides field by field what is sent
    if at.read is None:
        return False  # the model has no value here, so a None from the caller is meant to remove the stored one
    return same_json(at.written, at.read)


def is_comparable(at: Position) -> bool:
    """Return whether `read` is an earlier state of the JSON object in `written`."""
    if not isinstance(at.read, dict) or not isinstance(at.stored, dict):
        return False
    if not isinstance(at.written, EncodedInstance):
        return True
    # If the caller has switched to another class of a union, the fields of the old class say nothing about the new one.
    return _has_class_of(at.written, at.read)


def _has_class_of(written: EncodedInstance, read: Any) -> bool:
    return isinstance(read, EncodedInstance) and isinstance(written.instance, type(read.instance))


def _omitted_nulls_of_item(written: dict[str, Any], stored: Mapping[str, Any], *, has_counterpart: bool) -> set[str]:
    """Return the keys of a list item that are None by default. Inside a list, null is stored and removes nothing.

    In a list that no model has read, only pydantic's unset fields are left out, and the rest is sent as it was given.
    """
    if not isinstance(written, EncodedInstance):
        return set()
    defaults = written.empty_defaults if has_counterpart else written.unset
    stored_nulls = {key for key, value in stored.items() if value is None}  # these stay as they are
    return {key for key in defaults if written.get(key) is None} - stored_nulls


def _is_unchanged(written: dict[str, Any], read: dict[str, Any], key: str) -> bool:
    if key not in read or not same_json(written[key], read[key]):
        return False
    return not _sets_default_explicitly(written, read, key)


def _sets_default_explicitly(written: dict[str, Any], read: dict[str, Any], key: str) -> bool:
    """Return whether the caller set a pydantic field that the object lacks to its default, at any depth."""
    value = written[key]
    if isinstance(written, EncodedInstance) and isinstance(read, EncodedInstance):
        is_newly_set = key in read.unset and key not in written.unset
        if is_newly_set:
            return value is not None  # None would only remove a field that is already absent
    if not isinstance(value, dict):
        return False
    return any(_sets_default_explicitly(value, read[key], inner_key) for inner_key in value)


def key_in(encoded: dict[str, Any], stored: Mapping[str, Any], key: str) -> str | None:
    """Return the key under which `stored` has the field `key` of `encoded`, or None if it lacks that field."""
    if isinstance(encoded, EncodedInstance):
        return encoded.key_in(stored, key)
    return key if key in stored else None


def _key_in_read(read: dict[str, Any], stored: Mapping[str, Any], key: str) -> str:
    """Return the key under which `read` has a field that the caller's dict spells as the stored object does."""
    if key in read:
        return key
    return next((candidate for candidate in read if key_in(read, stored, candidate) == key), key)


def _undeclared(read: Any, stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored fields that the model dropped when it read the object."""
    declared = {key_in(read, stored, key) for key in read}
    return {key: value for key, value in stored.items() if key not in declared}


def _undeclared_paths(encoded: Any, stored: Any) -> Iterator[str]:
    """Yield the dotted path of each stored field that the class of an instance, or a nested class, does not declare."""
    if isinstance(encoded, EncodedInstance) and isinstance(stored, dict):
        yield from _undeclared(encoded, stored).keys() - encoded.left_out
        for key, value in encoded.items():
            yield from (f"{key}.{inner}" for inner in _undeclared_paths(value, stored.get(key)))


def spellings(read: Any, stored: Any) -> Iterator[tuple[tuple[type, str], str]]:
    """Yield `((class, guessed key), stored key)` for each attribute in one object whose class names no key for it."""
    if isinstance(read, list) and isinstance(stored, list):
        for read_item, stored_item in pair_with_stored(read, stored):
            yield from spellings(read_item, stored_item)
    elif isinstance(read, dict) and isinstance(stored, dict):
        for key, value in read.items():
            stored_key = key_in(read, stored, key)
            if stored_key is None:
                continue
            if isinstance(read, EncodedInstance) and key in read.guessed:
                yield (type(read.instance), key), stored_key
            yield from spellings(value, stored[stored_key])


def micro_time(value: Any) -> Any:
    """Pad a timestamp to the six fractional digits that `metav1.MicroTime` requires. Return other values unchanged."""
    match = _match_timestamp(value)
    if match is None:
        return value
    fraction = (match["fraction"] or "").ljust(6, "0")
    return f"{match['seconds']}.{fraction}{match['zone']}"


def is_micro_time(value: Any) -> bool:
    """Return whether a value is a timestamp with six fractional digits."""
    match = _match_timestamp(value)
    return match is not None and len(match["fraction"] or "") == 6


def _match_timestamp(value: Any) -> re.Match[str] | None:
    return _TIMESTAMP.fullmatch(value) if isinstance(value, str) else None
