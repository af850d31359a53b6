"""Compare and hash decoded JSON values. Python's `==` is not enough, because it finds 1 equal to true.

The two comparisons differ on purpose, in how they treat 1 and 1.0. `same_json` tells them apart. It decides whether a
write may omit a value, and in case of doubt the value has to be sent. `json_equal` does not, because it predicts and
imitates the API server, and RFC 6902 compares numbers by value.
"""

import json
from typing import Any

import msgspec

_MAX_KEYS_FOR_MSGSPEC = 300
"""msgspec takes quadratic time to sort keys that are almost in order, as in a stored map to which one key was added.

Up to this many keys in one map, even that is faster than sorting them in Python.
"""
_SCALARS = frozenset({str, int, float, bool, type(None)})


def canonical_json(value: Any) -> bytes:
    """Return JSON with sorted keys, so that equal values have equal bytes."""
    unsorted = msgspec.json.encode(value)
    if unsorted.count(b":") <= _MAX_KEYS_FOR_MSGSPEC or not _has_large_map(value):
        return msgspec.json.encode(value, order="deterministic")
    return msgspec.json.encode(json.loads(unsorted, object_pairs_hook=lambda fields: dict(sorted(fields))))


def _has_large_map(value: Any) -> bool:
    pending = [value]
    for one in pending:  # the list grows meanwhile, so that no depth needs recursion
        kind = type(one)  # an `isinstance` that fails takes several times as long as these tests
        if kind in _SCALARS:
            continue
        if kind is not list and isinstance(one, dict):
            if len(one) > _MAX_KEYS_FOR_MSGSPEC:
                return True
            pending += one.values()
        elif kind is list or isinstance(one, (list, tuple)):
            pending += one
    return False


def same_json(one: Any, other: Any) -> bool:
    """Return whether two decoded JSON values have the same canonical JSON, so that 1 differs from 1.0."""
    if one != other:
        return False
    if one is other or isinstance(one, str):  # the most common cases need no encoding
        return True
    unsorted_other = msgspec.json.encode(other)
    if msgspec.json.encode(one) == unsorted_other:
        return True
    canonical = canonical_json(one)
    return canonical == unsorted_other or canonical == canonical_json(other)  # a stored custom resource is sorted


def json_equal(one: Any, other: Any) -> bool:
    """Return whether two decoded JSON values are equal, comparing numbers by value, so that 1 equals 1.0."""
    pending = [(one, other)]  # a loop, because recursion would fail for an object that is a few hundred levels deep
    while pending:
        left, right = pending.pop()
        if isinstance(left, dict) and isinstance(right, dict):
            if left.keys() != right.keys():
                return False
            pending += ((left[name], right[name]) for name in left)
        elif isinstance(left, list) and isinstance(right, list):
            if len(left) != len(right):
                return False
            pending += zip(left, right, strict=True)
        elif isinstance(left, bool) != isinstance(right, bool) or left != right:
            return False
    return True
