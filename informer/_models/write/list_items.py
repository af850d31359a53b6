"""Find which item of an old list each item of a new list continues, so that a write keeps its undeclared fields.

JSON has no identity for list items, and the schema's merge keys are not available. `pair_items` tries, in order:

1. Equal items, preferably at the same index (`_pair_equal`).
2. Items with the same `uid`, `name`, `type` or `key`, if that field is unique in both lists (`_identifying_key`).
3. If there is no such field, the items that have the most values in common (`_pair_similar`).

An item that is left without a partner counts as new.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from heapq import nsmallest
from typing import Any, NamedTuple

from informer._codec.json_equality import canonical_json, same_json
from informer._models import work
from informer._models.write.encoded import CONTAINERS

type _Objects = Mapping[int, Mapping[str, Any]]
"""List items that are JSON objects, by index."""
type Scalar = tuple[int, object]
"""The hash of a path within a list item, and the value there. Unlike the path, its hash does not grow with the depth."""

_IDENTIFYING_KEYS = ("uid", "name", "type", "key")
"""The fields by which Kubernetes usually identifies list items, most reliable first."""
_MAX_COMPARISONS = 10_000
"""Comparing every changed item with every old one is quadratic. Above this, only likely pairs are compared."""
_MIN_CANDIDATES = 8
"""A value that at most this many old items have is always rare enough to be looked up, however long the list is."""


def pair_with_stored(read: Sequence[Any], stored: Sequence[Any]) -> list[tuple[Any, Any]]:
    """Return each item that the model has read together with the stored item that it came from, or with None.

    The order is usually the same, but a set or a validator may have reordered or filtered the items.
    """
    work.spend(10 * len(read))
    stored_index = _pair_unfiltered(read, stored) if len(read) == len(stored) else pair_items(read, stored)
    return [(item, stored[stored_index[n]] if n in stored_index else None) for n, item in enumerate(read)]


def _pair_unfiltered(read: Sequence[Any], stored: Sequence[Any]) -> dict[int, int]:
    """Pair two lists of the same length by index, unless `pair_items` shows that the items were reordered."""
    by_index = {n: n for n, item in enumerate(read) if _may_be_read_from(item, stored[n])}
    if len(read) == 1 or _is_in_order(read, stored):
        return by_index  # no other order can match better, and a recursive model would search for one at every level

    recognized = pair_items(read, stored)
    unpaired_read = [n for n in range(len(read)) if n not in recognized]
    unpaired_stored = sorted({*range(len(stored))} - {*recognized.values()})
    remaining = dict(zip(unpaired_read, unpaired_stored, strict=True))
    reordered = [stored[m] for _, m in sorted((recognized | remaining).items())]
    if reordered == stored or _mismatch(read, stored) <= _mismatch(read, reordered):
        return by_index

    # An item whose fields are all None cannot be recognized, and neither can duplicates. If the remaining items are all
    # equal, the model cannot tell them apart either, so they can take the remaining stored items in order.
    are_interchangeable = all(same_json(read[n], read[unpaired_read[0]]) for n in unpaired_read)
    if not are_interchangeable:
        return recognized
    return recognized | {n: m for n, m in remaining.items() if all(_compare(read[n], stored[m]))}


def _is_in_order(read: Sequence[Any], stored: Sequence[Any]) -> bool:
    """Return whether no value that the model has added to an item could come from another stored item.

    A model adds defaults and values in its own format. Null counts as absent, and undeclared values are not walked.
    """
    added: set[Scalar] = set()
    replaced: set[Scalar] = set()
    read_paths: set[int] = set()
    dropped_paths: set[int] = set()
    pending = [(0, *pair) for pair in zip(read, stored, strict=True)]
    while pending:
        path, value, original = pending.pop()
        if value == original:
            continue
        if value is None:
            dropped_paths.add(path)
            continue
        read_paths.add(path)
        if isinstance(value, dict) and (original is None or isinstance(original, dict)):
            fields = original or {}
            work.spend(15 + 4 * (len(value) + len(fields)))
            pending += [(hash((path, key)), value.get(key), fields.get(key)) for key in value | fields]
        elif isinstance(value, list) and (original is None or isinstance(original, list)):
            if original is not None and len(original) != len(value):
                return False
            work.spend(20 + 8 * len(value))
            pending += [(hash((path, n)), item, original and original[n]) for n, item in enumerate(value)]
        elif isinstance(value, CONTAINERS) or isinstance(original, CONTAINERS):
            return False
        else:
            added.add((path, value))
            replaced.add((path, original))
    return not added or (added.isdisjoint(replaced) and read_paths.isdisjoint(dropped_paths))


def _may_be_read_from(item: Any, stored_item: Any) -> bool:
    """Return whether it is safe to assume that an item was read from the stored item at its index."""
    if isinstance(item, dict):
        return isinstance(stored_item, dict)  # if it was parsed from a string, nothing shows from which one
    # Scalars that differ may be two formats of one value or two different values, so they are not paired.
    return isinstance(item, list) or same_json(item, stored_item)


def pair_items(new: Sequence[Any], old: Sequence[Any]) -> dict[int, int]:
    """Return the index in `old` for each index in `new` whose item continues an old one."""
    work.spend(15 * (len(new) + len(old)))
    same_length = len(new) == len(old)  # otherwise items were added or removed, and an index means nothing
    pairs, unpaired_old = _pair_equal(new, old, same_length=same_length)
    if same_length:
        # A nested list has no fields to recognize it by, so only its index can identify it.
        for n in unpaired_old:
            if n not in pairs and isinstance(new[n], list) and isinstance(old[n], list):
                pairs[n] = n

    changed_new = {n: item for n, item in enumerate(new) if n not in pairs and isinstance(item, dict)}
    changed_old = {m: old[m] for m in unpaired_old if isinstance(old[m], dict)}
    key = _identifying_key(new, old)
    if key is None:
        return pairs | _pair_similar(changed_new, changed_old, same_length=same_length)
    index_by_name = {item[key]: m for m, item in changed_old.items()}
    return pairs | {n: index_by_name[item[key]] for n, item in changed_new.items() if item[key] in index_by_name}


def have_names(new: Sequence[Any], old: Sequence[Any]) -> bool:
    """Return whether `pair_items` recognizes changed items by a field such as `name`, instead of guessing."""
    return _identifying_key(new, old) is not None


def _pair_equal(new: Sequence[Any], old: Sequence[Any], *, same_length: bool) -> tuple[dict[int, int], list[int]]:
    """Pair the unchanged items. Return the pairs, and the indexes of the old items that are left."""
    pairs = {}
    if same_length:
        pairs = {n: n for n, item in enumerate(new) if same_json(item, old[n])}

    available: dict[bytes, deque[int]] = defaultdict(deque)
    for m, item in enumerate(old):
        if m not in pairs:
            available[canonical_json(item)].append(m)
    for n, item in enumerate(new):
        if n in pairs:
            continue
        if equal_items := available.get(canonical_json(item)):
            pairs[n] = equal_items.popleft()
    return pairs, [m for indexes in available.values() for m in indexes]


def _identifying_key(new: Sequence[Any], old: Sequence[Any]) -> str | None:
    for key in _IDENTIFYING_KEYS:
        if _is_unique_name(key, new) and _is_unique_name(key, old):
            return key
    return None


def _is_unique_name(key: str, items: Sequence[Any]) -> bool:
    """Return whether every item has its own non-empty string under `key`."""
    names = [item.get(key) if isinstance(item, dict) else None for item in items]
    return all(isinstance(name, str) and name for name in names) and len({*names}) == len(names)


def _pair_similar(new: _Objects, old: _Objects, *, same_length: bool) -> dict[int, int]:
    """Pair by the number of equal values, and then by index. An item with two equal matches gets neither."""
    if not (new and old):
        return {}
    index = _ValueIndex(old, max_holders=max(_MIN_CANDIDATES, _MAX_COMPARISONS // len(new)))
    values = {n: {*scalars(item)} for n, item in new.items()}
    if same_length and all(index.is_best_match(values[n], n) for n in new):
        return {n: n for n in new}  # the items were changed in place, so no other pairs need a score
    scores = {n: index.candidates(values[n], same_index=n if same_length else None) for n in new}
    best_first = sorted(
        ((n, m) for n in new for m in scores[n]), key=lambda pair: scores[pair[0]][pair[1]], reverse=True
    )

    pairs: dict[int, int] = {}
    decided: set[int] = set()
    taken: set[int] = set()
    for n, m in best_first:
        if n in decided or m in taken:
            continue
        decided.add(n)
        equally_good = [other for other, score in scores[n].items() if score == scores[n][m] and other not in taken]
        if len(equally_good) == 1:
            pairs[n] = m
            taken.add(m)
    return pairs


class _Score(NamedTuple):
    """How much an old item resembles a new one. A greater score is better."""

    equal_values: int
    has_same_index: bool


class _ValueIndex:
    """Finds the old items that resemble a new item, without comparing it with all of them.

    A value is *rare* if at most `max_holders` old items have it at the same path. In a short list every value is rare.
    """

    def __init__(self, old: _Objects, max_holders: int) -> None:
        self._max_holders = max_holders
        self._values = {m: {*scalars(item)} for m, item in old.items()}
        self._holders: dict[object, list[int]] = defaultdict(list)
        for m, values in self._values.items():
            for value in values:
                self._holders[value].append(m)

    def is_best_match(self, values: set[Scalar], m: int) -> bool:
        """Return whether rare values prove that no old item has more of these values than the one at index `m`."""
        if m not in self._values:
            return False
        equal_values = self._count_equal(values, m)
        # If that item lacks three values, a better one lacks at most two, so it has one of any three that we look up.
        rarest = nsmallest(len(values) - equal_values, (self._holders.get(value, ()) for value in values), key=len)
        if any(len(holders) > self._max_holders for holders in rarest):
            return False
        return all(self._count_equal(values, other) <= equal_values for other in set[int]().union(*rarest))

    def candidates(self, values: set[Scalar], same_index: int | None) -> dict[int, _Score]:
        """Return the scores of the old items with which an item that has these values may safely be paired."""
        share_rare_value: set[int] = set()
        common_values = 0
        for value in values:
            holders = self._holders.get(value, ())
            if len(holders) <= self._max_holders:
                share_rare_value.update(holders)
            else:
                common_values += 1

        # An old item that is not compared may share all the common values, so a candidate has to do better than that.
        # Otherwise it could take the place of the true partner, and pass its undeclared fields to the wrong item.
        best_uncompared = _Score(common_values, has_same_index=False)
        scores = {}
        for m in share_rare_value | (self._values.keys() & {same_index}):
            score = _Score(self._count_equal(values, m), m == same_index)
            stayed_in_place = m == same_index and m in share_rare_value  # that is enough, however much else changed
            if score > best_uncompared or stayed_in_place:
                scores[m] = score
        return scores

    def _count_equal(self, values: set[Scalar], m: int) -> int:
        work.spend(15 + min(len(values), len(self._values[m])))
        return len(values & self._values[m])


def scalars(value: Any) -> Iterator[Scalar]:
    """Yield each scalar in a JSON value. Null counts as absent."""
    pending = [(0, value)]  # recursion would pass each scalar up through every level
    while pending:
        path, value = pending.pop()
        if isinstance(value, CONTAINERS):
            work.spend(5 + 14 * len(value))  # which includes indexing them
            steps = value.items() if isinstance(value, dict) else enumerate(value)
            pending += [(hash((path, step)), inner) for step, inner in steps]
        elif value is not None:
            yield path, value


def _mismatch(one: Sequence[Any], other: Sequence[Any]) -> tuple[int, int]:
    """Rank how badly two lists match by index: by the most conflicting values, and then by the fewest equal values.

    The equal values decide for items that differ only in whether a field is set, because those never conflict.
    """
    results = [is_equal for pair in zip(one, other, strict=True) for is_equal in _compare(*pair)]
    return results.count(False), -results.count(True)


def _compare(one: Any, other: Any) -> Iterator[bool]:
    """Yield, for each path at which both have a value, whether the two values are equal."""
    pending = [(one, other)]
    while pending:
        one, other = pending.pop()
        if isinstance(one, dict) and isinstance(other, dict):
            work.spend(10 + 4 * len(one))
            pending += zip(one.values(), map(other.get, one), strict=True)
        elif isinstance(one, list) and isinstance(other, list):
            work.spend(10 + 4 * len(one))
            pending += zip(one, other, strict=False)
        elif one is not None and other is not None:
            yield bool(one == other)
