"""The entries of `status.conditions`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from attrs import frozen

_MESSAGE_CHARACTERS = 32768
"""The limit in the usual schema of a condition. One character more fails the whole status."""


@frozen
class Condition:
    """One entry of `status.conditions`.

    Attributes:
        type: Such as `Ready`.
        status: None is written as `Unknown`.
        reason: One word in CamelCase, for programs.
        message: A sentence, for people; cut at 32,768 characters.
    """

    type: str
    status: bool | None
    reason: str
    message: str = ""


def merge_conditions(
    before: Sequence[Mapping[str, Any]], conditions: Sequence[Condition], generation: int
) -> list[dict[str, Any]]:
    """The whole list: conditions that are there stay where they are, new ones follow."""
    merged = {str(one.get("type")): dict(one) for one in before}
    for condition in conditions:
        old = merged.get(condition.type, {})
        status = "Unknown" if condition.status is None else str(condition.status)
        stays = old.get("status") == status and "lastTransitionTime" in old
        merged[condition.type] = {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": (condition.message or "")[:_MESSAGE_CHARACTERS].encode(errors="replace").decode(),
            "lastTransitionTime": old["lastTransitionTime"]
            if stays
            else datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
            **({"observedGeneration": generation} if generation else {}),
        }
    return list(merged.values())
