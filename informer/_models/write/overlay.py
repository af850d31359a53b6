"""Lay the changes that a function has made to an instance over the stored JSON from which the instance was read.

This is the three-way comparison of `write_back`, without its doubts: `written` is known to be a changed `read`, so every
difference between the two is meant. The result is the whole object.

1. An instance or a dict is compared with the stored value that it was read from, wherever it has been moved
   (`_origins`). A copy is compared with the value in its place, or the list item that it continues (`continued_items`).
2. An unchanged value stays as it is stored, in the server's format and without the model's defaults (`_is_same`).
3. In a changed object, only the changed fields are set or removed, so undeclared fields stay (`_changed_object`).
4. An object without a stored counterpart is written in full (`_new_object`).
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import repeat
from typing import Any

from attrs import Factory, frozen

from informer._codec.json_equality import canonical_json, same_json
from informer._core.invalid.problems import Path, path_text
from informer._models import work
from informer._models.write import write_back
from informer._models.write.encoded import (
    CONTAINERS,
    EncodedDict,
    EncodedInstance,
    find_all,
    has_containers,
    has_instances,
)
from informer._models.write.list_items import pair_with_stored
from informer._models.write.position import Position, has_literal_items, is_comparable, key_in, with_stored_map_keys
from informer._models.write.undeclared_fields import OldItem, continued_items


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
    _origins: dict[int, OldItem] = Factory(lambda self: _origins(self.read, self.stored), takes_self=True)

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
        work.spend(25)
        work.spend_on_comparison(at.stored)
        if at.stored is not None and _is_same(at.written, at.read):
            return at.stored
        if at.stored is None and self._is_plain(at.written):
            return at.written  # it needs no walk, however deeply it is nested
        if isinstance(at.written, list):
            return self._list(at)
        if not isinstance(at.written, dict):
            return write_back.micro_time(at.written) if write_back.is_micro_time(at.stored) else at.written
        if is_comparable(at):
            return self._changed_object(with_stored_map_keys(at))
        return self._new_object(at)

    def _origin_of(self, value: Any) -> OldItem | None:
        return self._origins.get(_identity(value)) if isinstance(value, EncodedInstance | EncodedDict) else None

    def _is_plain(self, written: Any) -> bool:
        """Return whether a value has neither an instance nor a dict that was read."""
        return not any(isinstance(one, EncodedInstance) or self._origin_of(one) for one in find_all(written, dict))

    def _changed_object(self, at: Position) -> dict[str, Any]:
        _, written, read, stored = at
        work.spend(40)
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
        if has_literal_items(at):
            return [*at.written]
        old: list[tuple[Any, Any]] = []
        if isinstance(at.read, list) and isinstance(at.stored, list):
            old = pair_with_stored(at.read, at.stored)
            if _hides_items(old, at.stored):
                raise ValueError(
                    f"the model leaves out or rewrites items of {path_text(at.path)}, so this edit would lose them;"
                    " edit that list without model="
                )
        copied_from = continued_items(at, old, self._origin_of)
        return [
            self._value(Position((*at.path, n), item, *copied_from.get(n, (None, None))))
            for n, item in enumerate(at.written)
        ]


def _identity(encoded: EncodedInstance | EncodedDict) -> int:
    """Return the `id` of the caller's instance or dict, which `encoded` keeps alive."""
    return id(encoded.instance if isinstance(encoded, EncodedInstance) else encoded.original)


def _origins(read: Any, stored: Any) -> dict[int, OldItem]:
    """Return the read and the stored value of each instance and each dict, by its identity."""
    found = [(_identity(encoded), (encoded, value)) for encoded, value in _objects(read, stored)]
    # A default, or the result of a caching converter, can be in several places, and then identifies none of them.
    places = Counter(identity for identity, _ in found)
    return {identity: origin for identity, origin in found if places[identity] == 1}


def _objects(read: Any, stored: Any) -> Iterator[tuple[EncodedInstance | EncodedDict, Any]]:
    """Yield each instance and each dict, which may be a `TypedDict`, with the stored object that it was read from."""
    pending = [(read, stored, False)]
    for value, stored_value, is_lossless in pending:  # the list grows meanwhile, so that no depth needs recursion
        if isinstance(value, EncodedInstance | EncodedDict) and isinstance(stored_value, dict):
            work.spend(40 + 2 * len(value))
            yield value, stored_value
            pending += [(*field, is_lossless) for field in _fields(value, stored_value)]
        elif isinstance(value, list) and isinstance(stored_value, list) and has_containers(value):
            work.spend(10 * len(value))
            if not is_lossless:  # otherwise an outer list has been compared already
                work.spend_on_comparison(stored_value)
            if is_lossless or value == stored_value:
                pending += zip(value, stored_value, repeat(True))
            else:
                pending += [(*pair, False) for pair in pair_with_stored(value, stored_value)]


def _fields(read: dict[str, Any], stored: dict[Any, Any]) -> list[OldItem]:
    """Return the read and the stored value of each field that is an object or a list."""
    if not read.keys() <= stored.keys():
        read = with_stored_map_keys(Position((), {}, read, stored)).read
    return [(one, stored.get(key_in(read, stored, key))) for key, one in read.items() if isinstance(one, CONTAINERS)]


def _is_same(written: Any, read: Any) -> bool:
    if not has_instances(written):
        return same_json(written, read)
    if isinstance(written, dict) and isinstance(read, dict):
        return written.keys() == read.keys() and all(_is_same_field(written, read, key) for key in written)
    if isinstance(written, list) and isinstance(read, list):
        return len(written) == len(read) and all(map(_is_same, written, read, strict=True))
    return same_json(written, read)


def _is_same_field(written: dict[str, Any], read: dict[str, Any], key: str) -> bool:
    work.spend(6)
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
    if all(item is not None for _, item in pairs) and len(pairs) == len(stored):
        return False
    if len(pairs) < len({*map(canonical_json, stored)}):
        return True
    paired = {canonical_json(item) for _, item in pairs}
    return any(isinstance(item, dict) and canonical_json(item) not in paired for item in stored)
