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
   such fields are copied into the list's items (`_list`, with `undeclared_fields` to pair the items).
3. A default that the caller never set must not overwrite or remove a stored value (`_omitted_defaults`).
4. A field is written under the key that the stored object uses for it (`key_in`).
5. If an instance has another class of a union than `read`, the fields of the old class must go (`switched`).
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from enum import Enum, auto
from typing import Any

from attrs import Factory, frozen

from informer._codec.json_equality import same_json
from informer._core.invalid.problems import Path
from informer._models import work
from informer._models.write.encoded import EncodedInstance
from informer._models.write.list_items import pair_with_stored
from informer._models.write.position import (
    Position,
    has_class_of,
    has_literal_items,
    is_comparable,
    key_in,
    undeclared,
    with_stored_map_keys,
)
from informer._models.write.undeclared_fields import continued_items, reject_replaced_items

UNKNOWN = sentinel("UNKNOWN")
"""Takes the place of a `stored` value that is not known, whereas None means that the server has no value."""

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


@frozen
class WriteBack:
    """Produces the body of one write.

    Attributes:
        was_read: The body's metadata was read from the object, so an empty value in it was emptied on purpose.
        guess: Returns the key to use for an attribute that names no key and that the stored object does not have.
        is_in_model: Returns whether a class is part of a model of the resource.
        replaces: The caller wants exactly the given values, so a list item that is not recognized counts as new.
        uncertain: The fields that a failed write may have changed. They are sent even if they look unchanged.
        is_callers_read: `stored` is known to be what the caller read, so the caller saw no field that it lacks.
        passed_on: Filled by `body` with the stored value of each unchanged field that `WriteMode.MERGE` sends.
        switched: Filled by `body` with each position outside lists where an instance has another class than was read.
    """

    was_read: bool
    guess: Callable[[EncodedInstance, str, Path], str]
    is_in_model: Callable[[type], bool]
    replaces: bool = False
    uncertain: Collection[Path] = ()
    is_callers_read: bool = False
    passed_on: dict[Path, Any] = Factory(dict)
    switched: list[Position] = Factory(list)

    def body(self, written: dict[str, Any], read: Any, stored: Any, mode: WriteMode) -> dict[str, Any]:
        """Return the body to send, as plain JSON values. `read` is None if no model has read the object.

        Raises:
            ValueError: Only a guess could tell which undeclared fields belong to an item of a list.
        """
        return self._object(Position((), written, read, stored), mode, compare=False)

    def _value(self, at: Position, mode: WriteMode, *, compare: bool) -> Any:
        """Return the JSON to send for one value.

        `compare` is true inside an instance that has a counterpart in `read`. Outside instances, the caller's own dicts
        and lists are sent as they are.
        """
        work.spend(12)
        work.spend_on_comparison(at.stored)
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
        if mode is not WriteMode.ITEM and self._is_switch(at):
            return self._switched_object(at, mode)
        written = at.written
        work.spend(30 + 10 * len(written))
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

        result = undeclared(read, stored) if compare and mode is WriteMode.ITEM else {}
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

    def _switched_object(self, at: Position, mode: WriteMode) -> dict[str, Any]:
        """Return the new class of a union with its own defaults. Nothing in it is passed on from the old class."""
        self.switched.append(at)
        result = self._object(at._replace(read=None, stored=None), mode, compare=False)
        work.spend(2 * len(self.passed_on))
        for path in [path for path in self.passed_on if path[: len(at.path)] == at.path]:
            del self.passed_on[path]
        return result

    def _is_switch(self, at: Position) -> bool:
        """Return whether a field holds another class of the model than the one that was read there."""
        if not (at.path and isinstance(at.written, EncodedInstance) and isinstance(at.read, EncodedInstance)):
            return False
        if not isinstance(at.stored, dict) or has_class_of(at.written, at.read):
            return False
        return self.is_in_model(type(at.written.instance))  # any other class only lists some fields to set

    def _compare_with_default(self, part: Position, key: str, field: Position) -> Position:
        """In a part that the object lacks, count a field as passed on if it is None or the default that was read.

        The result is the field, with its default as `read` if that is a nested instance, to be compared in turn.
        """
        if not isinstance(part.written, EncodedInstance):
            return field
        defaults = part.read if has_class_of(part.written, part.read) else {}
        is_unchanged = _is_unchanged(part.written, defaults, key) if key in defaults else field.written is None
        if is_unchanged and not self._is_uncertain(field.path):
            self.passed_on[field.path] = None
        default = defaults.get(key)
        return field._replace(read=default) if isinstance(default, EncodedInstance) else field

    def _is_uncertain(self, path: Path) -> bool:
        """Return whether a field is uncertain, contains an uncertain field, or is inside one."""
        work.spend(3 * len(self.uncertain))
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
        if has_literal_items(at):
            return [*at.written]
        stored = at.stored if isinstance(at.stored, list) else []
        continued = {}
        if isinstance(at.read, list):
            old = pair_with_stored(at.read, stored)
            continued = continued_items(at, old, dicts_are_read=compare, replaces=self.replaces)
        elif mode in {WriteMode.CHANGES, WriteMode.MERGE} and not self.replaces:
            reject_replaced_items(at.path, at.written, stored)
        items = (Position((*at.path, n), item, *continued.get(n, (None, None))) for n, item in enumerate(at.written))
        return [self._value(item, WriteMode.ITEM, compare=compare) for item in items]


def _can_send_stored(at: Position) -> bool:
    """Return whether the caller left a value unchanged, and the server's form of it is known."""
    if at.stored is None or at.stored is UNKNOWN:
        return False
    if isinstance(at.written, dict) and isinstance(at.stored, dict):
        return False  # the `WriteMode` decides field by field what is sent
    if at.read is None:
        return False  # the model has no value here, so a None from the caller is meant to remove the stored one
    return same_json(at.written, at.read)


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
    work.spend(5 * len(value))
    return any(_sets_default_explicitly(value, read[key], inner_key) for inner_key in value)


def _key_in_read(read: dict[str, Any], stored: Mapping[str, Any], key: str) -> str:
    """Return the key under which `read` has a field that the caller's dict spells as the stored object does."""
    if key in read or not isinstance(read, EncodedInstance):  # a map has no other spellings
        return key
    return next((candidate for candidate in read if key_in(read, stored, candidate) == key), key)


def spellings(read: Any, stored: Any) -> Iterator[tuple[tuple[type, str], str]]:
    """Yield `((class, guessed key), stored key)` for each attribute in one object whose class names no key for it."""
    work.spend(10)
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
