"""A canonical JSON form, for comparing and hashing bodies."""

from __future__ import annotations

from typing import Any

import msgspec


def canonical_json(value: Any) -> bytes:
    """Return JSON with sorted keys, so that equal values have equal bytes."""
    return msgspec.json.encode(value, order="deterministic")


def same_json(one: Any, other: Any) -> bool:
    """Return whether two values are equal as JSON. Unlike in Python, 1 does not equal true there."""
    if isinstance(one, str):  # the most common case needs no encoding
        return bool(one == other)
    return canonical_json(one) == canonical_json(other)
