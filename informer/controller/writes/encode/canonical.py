"""A canonical JSON form, for comparing and hashing bodies."""

from __future__ import annotations

from typing import Any

import msgspec


def canonical_json(value: Any) -> bytes:
    """Return JSON with sorted keys, so that equal values have equal bytes."""
    return msgspec.json.encode(value, order="deterministic")
