"""JSON merge patches (RFC 7386)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec


def encode(value: Any) -> bytes:
    """Return JSON with sorted keys, so that equal values have equal bytes."""
    return msgspec.json.encode(value, order="deterministic")


def holds(found: Any, patch: Any) -> bool:
    """True when a merge patch (RFC 7386) would change nothing."""
    if isinstance(patch, str):
        return bool(found == patch)
    if isinstance(patch, dict):
        return isinstance(found, dict) and all(
            name not in found if value is None else name in found and holds(found[name], value)
            for name, value in patch.items()
        )
    return encode(found) == encode(patch)  # as JSON, where 1 is not true


def touched(found: Any, patch: Any) -> Any:
    """Return what is in the places that a patch names."""
    if isinstance(patch, dict) and isinstance(found, dict):
        return {name: touched(found[name], value) for name, value in patch.items() if name in found}
    return found


def replacing(found: Any, wanted: Any) -> Any:
    """Return the patch that leaves exactly `wanted` in the place of `found`."""
    if isinstance(found, Mapping) and isinstance(wanted, Mapping):
        return dict.fromkeys(found) | {name: replacing(found.get(name), value) for name, value in wanted.items()}
    return wanted
