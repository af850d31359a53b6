"""Finds which item of an old list each item of a new one continues. A list in JSON has no keys that would say so."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec

_Objects: TypeAlias = Mapping[int, Mapping[str, Any]]

_IDENTIFYING = ("uid", "name", "type", "key")
"""The keys by which Kubernetes tells the items of its lists apart."""
_MOST_COMPARISONS = 10_000
"""To compare each changed item with each other one must not hold the event loop. Beyond this, only their places count."""


def same(one: Any, other: Any) -> bool:
    """True for equal JSON values. Unlike in Python, 1 is not true."""
    return bool(one == other) and _text(one) == _text(other)


def read_from(read: Sequence[Any], stored: Sequence[Any]) -> list[tuple[Any, Any]]:
    """Return each item with the stored one that it was read from, or with None. A set or a validator may have sorted them."""
    places = continued(read, stored)
    if len(read) == len(stored):
        left = iter(sorted({*range(len(stored))} - {*places.values()}))
        moved = [stored[places[n] if n in places else next(left)] for n in range(len(read))]
        if sum(map(_conflicts, read, stored)) <= sum(map(_conflicts, read, moved)):
            # Two texts that differ may be two spellings or two values, so those stay alone.
            places = {n: n for n, item in enumerate(read) if isinstance(item, dict | list) or same(item, stored[n])}
    return [(item, stored[places[n]] if n in places else None) for n, item in enumerate(read)]


def continued(new: Sequence[Any], old: Sequence[Any]) -> dict[int, int]:
    """Return the old index for each new one that has one: of an equal item, or else of the same name, or else of the most like."""
    same_length = len(new) == len(old)
    places = {n: n for n, item in enumerate(new) if same_length and same(item, old[n])}
    equal: dict[bytes, deque[int]] = defaultdict(deque)
    for m, item in enumerate(old):
        if m not in places:
            equal[_text(item)].append(m)
    for n, item in enumerate(new):
        if n not in places and (found := equal[_text(item)]):
            places[n] = found.popleft()
    if same_length:
        free = {m for found in equal.values() for m in found} - {*places}
        places |= {n: n for n in free if isinstance(new[n], list) and isinstance(old[n], list)}
    changed = {n: item for n, item in enumerate(new) if n not in places and isinstance(item, dict)}
    left = {m: old[m] for found in equal.values() for m in found if isinstance(old[m], dict)}
    for key in _IDENTIFYING:
        if _identifies(key, new) and _identifies(key, old):
            by_name = {item[key]: m for m, item in left.items()}
            return places | {n: by_name[item[key]] for n, item in changed.items() if item[key] in by_name}
    return places | _most_like(changed, left, same_length=same_length)


def _most_like(new: _Objects, old: _Objects, *, same_length: bool) -> dict[int, int]:
    """Pair by the number of equal values, and then by place. An item that is as like one as another stays alone."""
    if len(new) * len(old) > _MOST_COMPARISONS:
        return {n: n for n in new if same_length and n in old}
    scores = {(n, m): (sum(_compared(new[n], old[m])), same_length and n == m) for n in new for m in old}
    places, free_new, free_old = {}, {*new}, {*old}
    for (n, m), score in sorted(scores.items(), key=lambda one: one[1], reverse=True):
        if any(score) and n in free_new and m in free_old:
            free_new.remove(n)
            if all(scores[n, other] != score for other in free_old - {m}):
                places[n] = m
                free_old.remove(m)
    return places


def _identifies(key: str, items: Sequence[Any]) -> bool:
    names = [item.get(key) if isinstance(item, dict) else None for item in items]
    return all(isinstance(name, str) and name for name in names) and len({*names}) == len(names)


def _compared(one: Any, other: Any) -> Iterator[bool]:
    """Yield, for each place where both have a value, whether it is equal."""
    if isinstance(one, dict) and isinstance(other, dict):
        for key, member in one.items():
            yield from _compared(member, other.get(key))
    elif isinstance(one, list) and isinstance(other, list):
        for pair in zip(one, other, strict=False):
            yield from _compared(*pair)
    elif one is not None and other is not None:
        yield bool(one == other)


def _conflicts(one: Any, other: Any) -> int:
    return sum(not equal for equal in _compared(one, other))


def _text(value: Any) -> bytes:
    return msgspec.json.encode(value, order="deterministic")
