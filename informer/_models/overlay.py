"""Lay the changes that a function has made to an instance over the stored JSON from which the instance was read.

This is the three-way comparison of `write_back`, without its doubts: `written` is known to be a changed `read`, so every
difference between the two is meant. The result is the whole object.

1. An instance is compared with the stored value that it was read from, wherever it has been moved (`_origins`). A copy
   is compared with the value in its place, or with the list item that it continues (`continued_items`).
2. An unchanged value stays as it is stored, in the server's format and without the model's defaults (`_is_same`).
3. In a changed object, only the changed fields are set or removed, so undeclared fields stay (`_changed_object`).
4. An object without a stored counterpart is written in full (`_new_object`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from attrs import Factory, frozen

from informer._codec.json_equality import canonical_json, same_json
from informer._core.problems import Path, path_text
from informer._models import write_back
from informer._models.encoded import EncodedInstance, has_instances
from informer._models.list_items import pair_with_stored
from informer._models.position import Position, is_comparable, key_in, with_stored_map_keys
from informer._models.undeclared_fields import OldItem, by_identity, continued_items


@frozen
class Overlay:
    """Produces the result of one edit.

    Attributes:
        read: The instance as it was encoded before the change.
        stored: The JSON from which the instance was read.
        guess: Returns the key to use for an attribute that names no key and that the stored object does not have.
    """

    read: dict[str, Any]
    stored: dict[str, Any]
    guess: Callable[[EncodedInstance, str, Path], str]
    _origins: dict[int, tuple[Any, Any]] = Factory(lambda self: _origins(self.read, self.stored), takes_self=True)
    _related: dict[Path, dict[int, OldItem]] = Factory(
        lambda self: {(): {0: (self.read, self.stored)}}, takes_self=True
    )

    def result(self, written: dict[str, Any]) -> dict[str, Any]:
        """Return the stored object with the differences between `read` and `written`, as plain JSON values.

        Raises:
            ValueError: A list has changed, and writing it would drop stored items that the model does not show, or only
                a guess could tell which undeclared fields belong to an item.
        """
        return self._changed_object(Position((), written, self.read, self.stored))

    def _value(self, at: Position) -> Any:
        if origin := self._origin_of(at.written):
            at = Position(at.path, at.written, *origin)
        if at.stored is not None and _is_same(at.written, at.read):
            return at.stored
        if at.stored is None and not has_instances(at.written) and not self._related_to(at.path):
            return at.written  # plain JSON that can hold no moved item needs no walk, however deeply it is nested
        if isinstance(at.written, list):
            return self._list(at)
        if not isinstance(at.written, dict):
            return write_back.micro_time(at.written) if write_back.is_micro_time(at.stored) else at.written
        if is_comparable(at):
            return self._changed_object(with_stored_map_keys(at))
        return self._new_object(at)

    def _origin_of(self, value: Any) -> tuple[Any, Any] | None:
        return self._origins.get(id(value.instance)) if isinstance(value, EncodedInstance) else None

    def _related_to(self, path: Path) -> dict[int, OldItem]:
        """Return the old values whose paths differ from `path` only in list indexes, and so have the same schema.

        A dict is recognized only among those, because any other schema may lack its undeclared fields.
        """
        path = tuple(0 if isinstance(step, int) else step for step in path)
        if path not in self._related:
            parents = self._related_to(path[:-1]).values()
            self._related[path] = by_identity([child for parent in parents for child in _children(*parent, path[-1])])
        return self._related[path]

    def _changed_object(self, at: Position) -> dict[str, Any]:
        _, written, read, stored = at
        _add_alias_parents(written)
        _add_alias_parents(read)
        deleted = {key_in(read, stored, key) for key in read if key not in written}
        result = {key: value for key, value in stored.items() if key not in deleted}
        for key, value in written.items():
            if _is_same_field(written, read, key):
                continue
            stored_key = key_in(written, stored, key)
            if _is_absent(written, key):
                result.pop(stored_key, None)
                continue
            sent_key = stored_key or self._new_key(at, key)
            result[sent_key] = self._value(Position((*at.path, sent_key), value, read.get(key), stored.get(stored_key)))
        return result

    def _new_object(self, at: Position) -> dict[str, Any]:
        fields = {self._new_key(at, key): value for key, value in at.written.items() if not _is_absent(at.written, key)}
        return {key: self._value(Position((*at.path, key), value, None, None)) for key, value in fields.items()}

    def _new_key(self, at: Position, key: str) -> str:
        if isinstance(at.written, EncodedInstance) and key in at.written.guessed:
            return self.guess(at.written, key, at.path)
        return key

    def _list(self, at: Position) -> list[Any]:
        old: list[tuple[Any, Any]] = []
        if isinstance(at.read, list) and isinstance(at.stored, list):
            old = pair_with_stored(at.read, at.stored)
            if _hides_items(old, at.stored):
                raise ValueError(
                    f"the model leaves out or rewrites items of {path_text(at.path)}, so this edit would lose them;"
                    " edit that list without model="
                )
        copied_from = continued_items(at, old, self._origin_of, related=self._related_to((*at.path, 0)))
        return [
            self._value(Position((*at.path, n), item, *copied_from.get(n, (None, None))))
            for n, item in enumerate(at.written)
        ]


def _children(read: Any, stored: Any, step: str | int) -> list[OldItem]:
    """Return the field that is stored under a key, or all items for an index."""
    if isinstance(step, int):
        return pair_with_stored(read, stored) if isinstance(read, list) and isinstance(stored, list) else []
    if not (isinstance(read, dict) and isinstance(stored, dict) and step in stored):
        return []
    if step not in read:  # this goes through the whole map
        read = with_stored_map_keys(Position((), {}, read, stored)).read
    keys = [step] if step in read else [key for key in read if key_in(read, stored, key) == step]
    return [(read[key], stored[step]) for key in keys]


def _origins(read: Any, stored: Any) -> dict[int, tuple[Any, Any]]:
    """Return the read and the stored value of each instance, by its `id`. `read` keeps the instances alive."""
    found = [*_instances(read, stored)]
    # A default, or the result of a caching converter, can be in several places, and then identifies none of them.
    places = Counter(id(encoded.instance) for encoded, _ in found)
    return {id(encoded.instance): (encoded, value) for encoded, value in found if places[id(encoded.instance)] == 1}


def _instances(read: Any, stored: Any) -> Iterator[tuple[EncodedInstance, Any]]:
    if not has_instances(read):
        return
    if isinstance(read, list) and isinstance(stored, list):
        for pair in pair_with_stored(read, stored):
            yield from _instances(*pair)
    elif isinstance(read, dict) and isinstance(stored, dict):
        if isinstance(read, EncodedInstance):
            yield read, stored
        for key, value in read.items():
            yield from _instances(value, stored.get(key_in(read, stored, key)))


def _is_same(written: Any, read: Any) -> bool:
    if not has_instances(written):
        return same_json(written, read)
    if isinstance(written, dict) and isinstance(read, dict):
        return written.keys() == read.keys() and all(_is_same_field(written, read, key) for key in written)
    if isinstance(written, list) and isinstance(read, list):
        return len(written) == len(read) and all(map(_is_same, written, read, strict=True))
    return same_json(written, read)


def _is_same_field(written: dict[str, Any], read: dict[str, Any], key: str) -> bool:
    if key not in read or not _is_same(written[key], read[key]):
        return False
    if written[key] is None or not (isinstance(written, EncodedInstance) and isinstance(read, EncodedInstance)):
        return True
    return key in written.unset or key not in read.unset  # pydantic records the assignment of a default too


def _is_absent(written: dict[str, Any], key: str) -> bool:
    """Return whether an attribute is None. A dict keeps its None, because the caller could have deleted the key."""
    return isinstance(written, EncodedInstance) and written[key] is None


def _add_alias_parents(encoded: dict[str, Any]) -> None:
    """Add the maps around each `AliasPath` that is None. Otherwise they would look deleted or new, with all their keys."""
    for path in encoded.alias_parents if isinstance(encoded, EncodedInstance) else ():
        parent: Any = encoded
        for step in path:
            if isinstance(parent, dict):
                parent = parent.setdefault(step, {})


def _hides_items(pairs: Sequence[tuple[Any, Any]], stored: Sequence[Any]) -> bool:
    """Return whether a stored item has no counterpart among those that were read. A set may drop exact duplicates."""
    if len(pairs) < len({*map(canonical_json, stored)}):
        return True
    paired = {canonical_json(item) for _, item in pairs}
    return any(isinstance(item, dict) and canonical_json(item) not in paired for item in stored)
