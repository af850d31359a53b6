"""`Position`: one path of an object as it is written, read and stored. `write_back` explains the three values."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from informer._codec.json_equality import same_json
from informer._core.invalid.problems import Path
from informer._models.values import leaves
from informer._models.write.encoded import EncodedInstance, has_containers


class Position(NamedTuple):
    """The three values at one path. `read` is None where there is nothing to compare with."""

    path: Path
    written: Any
    read: Any
    stored: Any


def is_comparable(at: Position) -> bool:
    """Return whether `read` is an earlier state of the JSON object in `written`."""
    if not isinstance(at.read, dict) or not isinstance(at.stored, dict):
        return False
    if not isinstance(at.written, EncodedInstance):
        return True
    # If the caller has switched to another class of a union, the fields of the old class say nothing about the new one.
    return has_class_of(at.written, at.read)


def has_literal_items(at: Position) -> bool:
    """Return whether a written list has only scalars, and the model has neither reformatted nor hidden a stored item."""
    if has_containers(at.written):
        return False
    return not isinstance(at.read, list) or same_json(at.read, at.stored)


def has_class_of(written: EncodedInstance, read: Any) -> bool:
    """Return whether an instance has the class of the one that was read, or a subclass."""
    return isinstance(read, EncodedInstance) and isinstance(written.instance, type(read.instance))


def key_in(encoded: dict[str, Any], stored: Mapping[str, Any], key: str) -> str | None:
    """Return the key under which `stored` has the field `key` of `encoded`, or None if it lacks that field."""
    if isinstance(encoded, EncodedInstance):
        return encoded.key_in(stored, key)
    return key if key in stored else None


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


def undeclared(read: Any, stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored fields that the model dropped when it read the object."""
    declared = {key_in(read, stored, key) for key in read}
    return {key: value for key, value in stored.items() if key not in declared}
