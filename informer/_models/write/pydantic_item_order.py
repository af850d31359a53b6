"""Find the item from which each item of a written list came, although a custom serializer may have reordered the list."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

lazy import pydantic_core

from informer._codec.json_equality import canonical_json
from informer._models.values.duration import Duration
from informer._models.write.list_items import Scalar, pair_items, scalars

type Write = Callable[[Any], Any]
"""Serializes a value as if it were at a certain position of an instance."""


def sources(items: Sequence[Any], written: list[Any], write: Write) -> Sequence[Any]:
    """Return the item from which each written item was serialized, or None if there is no such item.

    If the serializer also rewrites or filters the items, each is serialized again in a list of its own to find its form.
    """
    is_same_length = len(items) == len(written)
    by_position = items if is_same_length else [None] * len(written)
    if _has_only_scalars(written) or len(items) == len(written) == 1:
        return by_position
    own, target = _as_json(items), _as_json(written)
    if target is None or own == target or _keeps_the_order(items, written, write):
        return by_position
    forms = _forms_like(target, own, items, write)
    if forms is None:
        return by_position
    pairs = pair_items(target, forms)
    taken = {*pairs.values()}
    # Only their order identifies the remaining items.
    others = (items[m] for m, form in enumerate(forms) if is_same_length and form is not None and m not in taken)
    return [items[pairs[n]] if n in pairs else next(others, None) for n in range(len(written))]


def may_be_reordered(dumped: Sequence[Any], written: list[Any]) -> bool:
    """Return whether JSON mode has changed some items, and the fields that it has left alone do not prove their order.

    Nothing shows which other order they have, because a serializer that names items by position has the same result.
    """
    own, target = _as_json(_with_strings(dumped)), _as_json(_with_strings(written))
    if _has_only_scalars(written) or own == target:
        return False
    if own is None or target is None:
        return len(written) > 1
    before, after = _without_rewritten_fields(own, target)
    return before != after or len({*before}) < len(before)


def may_have_reordered_keys(dumped: Mapping[Any, Any], written: Mapping[str, Any]) -> bool:
    """Like `may_be_reordered`, for the entries of a map. It is no change that a key such as a number becomes a string."""
    (keys,) = _as_json([_with_strings(dict.fromkeys(dumped))]) or [dumped]
    return may_be_reordered([*zip(keys, dumped.values(), strict=False)], [[*entry] for entry in written.items()])


def _with_strings(value: Any) -> Any:
    """Convert bytes and durations as JSON mode does by default. Otherwise a serializer would seem to have rewritten them."""
    match value:
        case dict():
            return {_with_strings(key): _with_strings(item) for key, item in value.items()}
        case list() | tuple():
            return tuple(map(_with_strings, value))
        case bytes():
            return value.decode(errors="backslashreplace")
        case Duration():
            return str(value)
    return value


def _form(item: Any, write: Write) -> Any:
    """Return how an item is written in a list of its own, or None if it is filtered out."""
    with suppress(Exception):  # a serializer may reject a list of one item, or add to it
        (item,) = write([item]) or [None]
    return item


def _keeps_the_order(items: Sequence[Any], written: list[Any], write: Write) -> bool:
    """Return whether the first item is written first, and moving it to the end moves its JSON there too."""
    with suppress(Exception):  # a serializer may reject these lists
        if len(items) == len(written) and write([items[0]]) == written[:1]:
            return bool(write([*items[1:], items[0]]) == [*written[1:], written[0]])
    return False


def _without_rewritten_fields(one: list[Any], other: list[Any]) -> list[list[frozenset[Scalar]]]:
    """Return the scalars of each item of two lists, but only at the paths that have the same values in both, in any order.

    A number that JSON mode has raised by one would otherwise pair an item with its neighbour.
    """
    lists = [[frozenset(scalars(item)) for item in items] for items in (one, other)]
    before, after = (Counter(chain.from_iterable(items)) for items in lists)
    rewritten = {path for (path, _), _count in before.items() ^ after.items()}
    return [[frozenset(field for field in item if field[0] not in rewritten) for item in items] for items in lists]


def _forms_like(target: list[Any], own: list[Any] | None, items: Sequence[Any], write: Write) -> list[Any] | None:
    """Return the items as `target` spells them. The serializer is called for each item only if it has rewritten some."""
    if _has_same_items(own, target):
        return own
    without_nulls = _as_json(items, exclude_none=True)
    if _has_same_items(without_nulls, target):
        return without_nulls
    return _as_json([_form(item, write) for item in items])


def _has_same_items(one: list[Any] | None, other: list[Any]) -> bool:
    return one is not None and Counter(map(canonical_json, one)) == Counter(map(canonical_json, other))


def _has_only_scalars(written: list[Any]) -> bool:
    return not any(isinstance(one, dict | list) for one in written)


def _as_json(items: Sequence[Any], *, exclude_none: bool = False) -> list[Any] | None:
    """Return some items as JSON values, or None if only the list's serializer can write them."""
    with suppress(Exception):
        convert = pydantic_core.to_jsonable_python
        return [*convert(items, by_alias=True, exclude_none=exclude_none, bytes_mode="hex", fallback=str)]
    return None
