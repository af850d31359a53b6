"""`Condition`, and the rules for merging conditions into `status.conditions`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from attrs import frozen

_MESSAGE_CHARACTERS = 32768
"""The `maxLength` of a message in the schema of `metav1.Condition`. A longer message fails the whole status update."""


@frozen
class Condition:
    """One entry of `status.conditions`, passed as a separate argument of `Context.patch_status` or `patch_object`.

    A call such as `patch_status({}, condition)` converts `status` to a string, and adds `observedGeneration` and
    `lastTransitionTime`. The time changes only when `status` changes. A `Condition` that is nested in a patch or another
    body is sent unconverted, so either the API server rejects it, or `kubectl wait` cannot read it.

    Attributes:
        type: The name of the condition, such as `Ready`. It replaces the stored condition of the same type.
        status: True or False, or None for `Unknown`.
        reason: The cause of the status as one word in CamelCase, for programs to read.
        message: The cause as a sentence, for people to read. It is truncated to 32,768 characters.
    """

    type: str
    status: bool | None
    reason: str
    message: str = ""


def merge_conditions(
    before: Sequence[Mapping[str, Any]], conditions: Sequence[Condition], generation: int
) -> list[dict[str, Any]]:
    """Return the whole new list of conditions. Existing types keep their position, and new types are appended."""
    merged = {str(one.get("type")): dict(one) for one in before}
    for condition in {one.type: one for one in conditions}.values():  # the last one of each type counts
        old = merged.get(condition.type, {})
        status = "Unknown" if condition.status is None else str(condition.status)
        if old.get("status") == status and "lastTransitionTime" in old:
            transition_time = old["lastTransitionTime"]
        else:
            transition_time = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        merged[condition.type] = {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": (condition.message or "")[:_MESSAGE_CHARACTERS].encode(errors="replace").decode(),
            "lastTransitionTime": transition_time,
        }
        if generation:  # some kinds have no `metadata.generation`
            merged[condition.type]["observedGeneration"] = generation
    return list(merged.values())
