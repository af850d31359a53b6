"""Decide which stored list item passes its undeclared fields to a written one, and refuse to guess.

A write replaces a list as a whole, so the fields that a class does not declare must be copied from the stored items. A
changed copy needs those fields and a new item must not get them, but the two can look the same. An item is therefore
*recognized* only if it is the very instance or dict that was read, has an old item's name, or equals an old item.

Any other item is paired by similarity or position (see `list_items`), which keeps the stored formats and spellings. If
it would inherit an undeclared field that way, or may be a copy of an item whose undeclared fields would be lost, the
write raises.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from informer._codec.json_equality import canonical_json, same_json
from informer._core.invalid.problems import Path, path_text
from informer._models import work
from informer._models.write.encoded import EncodedDict, EncodedInstance, has_instances
from informer._models.write.list_items import have_names, pair_items, pair_with_stored
from informer._models.write.position import Position, is_comparable, key_in, undeclared, with_stored_map_keys

type OldItem = tuple[Any, Any]
"""A value as the model has read it, and as it is stored."""
type _OriginOf = Callable[[Any], OldItem | None]

_MAX_FIELDS_NAMED = 10


def continued_items(
    at: Position,
    old: Sequence[OldItem],
    origin_of: _OriginOf = lambda _value: None,
    *,
    dicts_are_read: bool = True,
    replaces: bool = False,
) -> dict[int, OldItem]:
    """Return the old item that each written item without an origin continues, by index.

    Args:
        at: The position of the list.
        old: The items of the list before the change.
        origin_of: Returns the value that an instance or a dict was read from, if it is known to be that very object.
        dicts_are_read: A dict in the list may be a `TypedDict` that the model has read. Otherwise it is meant literally.
        replaces: Treat an item as new where the call would otherwise raise.

    Raises:
        ValueError: Undeclared fields depend on whether an item is new or is a changed copy.
    """
    as_read = {n: origin[0] for n, item in enumerate(at.written) if (origin := origin_of(item))}
    if len(as_read) == len(at.written):
        return {}
    # An item with an origin takes part as it was read. It then claims its own old item, however much it has changed.
    items = [as_read.get(n, item) for n, item in enumerate(at.written)]
    claimed = {*map(id, as_read.values())}
    unclaimed = {m for m, (read, _) in enumerate(old) if id(read) not in claimed}
    pairs = pair_items(items, [read for read, _ in old])
    pairs = {n: m for n, m in pairs.items() if n not in as_read and m in unclaimed}

    copies = {n for n, item in enumerate(items) if n not in as_read and (dicts_are_read or has_instances(item))}
    removed = [old[m] for m in unclaimed - {*pairs.values()}]
    guessed = copies & _guessed(items, old, pairs, removed)
    inherited = {n: {*_inherited(items[n], *old[pairs[n]], origin_of)} for n in guessed}
    if replaces:
        return {n: old[m] for n, m in pairs.items() if not inherited.get(n)}

    unrecognized = [items[n] for n in guessed | (copies - pairs.keys())]
    in_doubt = {*_lost(removed, unrecognized)}.union(*inherited.values())
    if in_doubt:
        raise ValueError(
            f"cannot tell whether an item of {path_text(at.path)} is new, or is a changed copy that must keep"
            f" {_named(in_doubt)}, which its class does not declare. Declare those fields, change the item in place in"
            " context.edit(…, model=…), or edit without model=. To drop them from a status, pass replace=True"
        )
    return {n: old[m] for n, m in pairs.items()}


def reject_replaced_items(path: Path, items: Sequence[Any], stored: Sequence[Any]) -> None:
    """Raise ValueError if instances of a class that no model reads would erase the other fields of stored items."""
    if not any(isinstance(item, EncodedInstance) for item in items):
        return
    lost = {name for n, m in pair_items(items, stored).items() for name in _undeclared_paths(items[n], stored[m])}
    if lost:
        raise ValueError(
            f"this patch would erase {_named(lost)} from an item of {path_text(path)}, because the item's class does not"
            " declare that. To keep it, call context.edit(). To erase it, write the items as dicts"
        )


def _guessed(
    items: Sequence[Any], old: Sequence[OldItem], pairs: dict[int, int], removed: Sequence[OldItem]
) -> set[int]:
    """Return the indexes of the items that are paired only by similarity or position."""
    if have_names(items, [read for read, _ in old]):
        return set()
    # Old items can differ only in undeclared fields. If one of them is gone, a copy does not show which one it was.
    removed_forms: defaultdict[bytes, set[bytes]] = defaultdict(set)
    for read, stored in removed:
        removed_forms[canonical_json(read)].add(canonical_json(stored))

    def is_recognized(item: Any, read: Any, stored: Any) -> bool:
        return same_json(item, read) and removed_forms[canonical_json(read)] <= {canonical_json(stored)}

    return {n for n, m in pairs.items() if not is_recognized(items[n], *old[m])}


def _inherited(written: Any, read: Any, stored: Any, origin_of: _OriginOf) -> Iterator[str]:
    """Yield the dotted path of each undeclared field that a value gets from the stored value that it replaces."""
    work.spend(10)
    if written == read == stored:
        return
    work.spend_on_comparison(stored)
    if all(isinstance(value, list) for value in (written, read, stored)):
        old = pair_with_stored(read, stored)
        for n, m in pair_items(written, read).items():
            yield from _inherited(written[n], *old[m], origin_of)
    if not isinstance(written, dict) or origin_of(written):
        return
    at = Position((), written, read, stored)
    if not is_comparable(at):
        return  # it is written as a new object
    _, written, read, _ = with_stored_map_keys(at)
    yield from _undeclared_keys(read, stored) - written.keys()
    for key, value in written.items():
        inner = _inherited(value, read.get(key), stored.get(key_in(written, stored, key)), origin_of)
        yield from (f"{key}.{name}" for name in inner)


def _lost(removed: Sequence[OldItem], unrecognized: Sequence[Any]) -> Iterator[str]:
    """Yield the undeclared fields of each removed item that has the class of an unrecognized one."""
    classes = tuple({_class_of(item) for item in unrecognized if isinstance(item, dict | list)})
    for read, stored in removed:
        if any(issubclass(cls, _class_of(read)) for cls in classes):
            yield from _undeclared_paths(read, stored, was_read=True)


def _class_of(encoded: Any) -> type:
    if isinstance(encoded, EncodedDict):
        return dict
    return type(encoded.instance if isinstance(encoded, EncodedInstance) else encoded)


def _undeclared_paths(encoded: Any, stored: Any, *, was_read: bool = False) -> Iterator[str]:
    """Yield the dotted path of each stored field that the class of a value, or a nested class, does not declare.

    If `encoded` was read from `stored`, a dict in it counts as a class too, because it may be a `TypedDict`.
    """
    work.spend(10)
    if encoded == stored:
        return
    work.spend_on_comparison(stored)
    if isinstance(encoded, list) and isinstance(stored, list):
        for pair in pair_with_stored(encoded, stored):
            yield from _undeclared_paths(*pair, was_read=was_read)
    elif isinstance(encoded, dict) and isinstance(stored, dict):
        _, _, encoded, _ = with_stored_map_keys(Position((), {}, encoded, stored))
        if was_read or isinstance(encoded, EncodedInstance):
            yield from _undeclared_keys(encoded, stored)
        for key, value in encoded.items():
            inner = _undeclared_paths(value, stored.get(key_in(encoded, stored, key)), was_read=was_read)
            yield from (f"{key}.{name}" for name in inner)


def _undeclared_keys(encoded: dict[str, Any], stored: dict[str, Any]) -> set[str]:
    """Return the keys of the stored values that a class cannot hold. A null is no value."""
    left_out = encoded.left_out if isinstance(encoded, EncodedInstance) else ()
    return {key for key, value in undeclared(encoded, stored).items() if value is not None and key not in left_out}


def _named(fields: Collection[str]) -> str:
    return ", ".join(sorted(fields)[:_MAX_FIELDS_NAMED])
