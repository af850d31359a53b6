"""`Condition`, and the rules for merging conditions into `status.conditions`."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, cast

from attrs import frozen

from informer._core.arguments import plain_string, require_string, wrong_type

CONDITIONS = ("status", "conditions")
"""The path of the conditions. They are set through `Condition` arguments, and some belong to other controllers."""
_MESSAGE_BYTES = 32768
"""A longer message fails the whole status update. A CRD's schema counts characters, but a built-in kind counts bytes."""


@frozen
class Condition:
    """One entry of `status.conditions`, passed as a separate argument of `Context.patch_status` or `patch_object`.

    A call such as `patch_status({}, condition)` converts `status` to a string, and adds `observedGeneration` and
    `lastTransitionTime`. The time changes only when `status` changes. A `Condition` inside a patch or another body
    raises TypeError.

    Attributes:
        type: The name of the condition, such as `Ready`. It replaces the stored condition of the same type.
        status: True or False, or None for `Unknown`.
        reason: The cause of the status as one word in CamelCase, for programs to read.
        message: The cause as a sentence, for people to read. It is truncated to 32,768 bytes of UTF-8.

    Raises:
        TypeError: `status` is another value, such as a number. The strings "True", "False" and "Unknown" are accepted.
            Or `message` is not a string.
    """

    type: str
    status: bool | None
    reason: str
    message: str = ""

    def __attrs_post_init__(self) -> None:
        if _status_text(self) not in {"True", "False", "Unknown"}:
            raise wrong_type("the status of a Condition", self.status, "True, False, or None for Unknown")
        require_string("the message of a Condition", self.message or "")


def _status_text(condition: Condition) -> str:
    status = cast("object", condition.status)
    if isinstance(status, str):
        return plain_string(status)
    return "Unknown" if status is None else str(status)


def merge_conditions(
    before: Sequence[Mapping[str, Any]], conditions: Sequence[Condition], generation: int
) -> list[dict[str, Any]]:
    """Return the whole new list of conditions. Existing entries keep their position, and new types are appended."""
    merged = {str(one.get("type") or "") or index: dict(one) for index, one in enumerate(before)}  # some lack a type
    for condition in {one.type: one for one in conditions}.values():  # the last one of each type counts
        old = merged.get(condition.type, {})
        status = _status_text(condition)
        if old.get("status") == status and "lastTransitionTime" in old:
            transition_time = old["lastTransitionTime"]
        else:
            transition_time = datetime.now(UTC).isoformat(timespec="seconds").replace("+00:00", "Z")
        merged[condition.type] = {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": _truncated(condition.message or ""),
            "lastTransitionTime": transition_time,
        }
        if generation:  # some kinds have no `metadata.generation`
            merged[condition.type]["observedGeneration"] = generation
        # For a built-in kind, the server adds nulls such as a Node's `lastHeartbeatTime`, and omits an empty message.
        # Keep its form of an unchanged condition, or the patch would never be recognized as a no-op.
        if old and _without_empty_fields(old) == _without_empty_fields(merged[condition.type]):
            merged[condition.type] = old
    return list(merged.values())


def _truncated(message: str) -> str:
    """Return the whole characters that fit into a condition, with `?` for each lone surrogate."""
    return message.encode(errors="replace")[:_MESSAGE_BYTES].decode(errors="ignore")


def _without_empty_fields(condition: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in condition.items() if value not in (None, "")}
