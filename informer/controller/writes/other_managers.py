"""The fields that other managers hold. An apply never removes them, unless they are first made those of the one who applies."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, TypeAlias

from informer.controller.writes.managed_fields import child, entries
from informer.core.errors import ApiError
from informer.core.objects import KubeObject

_Place: TypeAlias = tuple[str, ...]
"""The path of a field, with `_ITEM` for any item of a list."""
_ITEM = "[]"


def after_taking(obj: KubeObject, manager: str, others: Collection[str]) -> list[dict[str, Any]] | None:
    """Return the `managedFields` in which a manager has applied the fields of others; None if these hold nothing to take.

    What they have written through a subresource stays theirs. So do finalizers, whose removal would skip a clean-up.
    """
    staying, taken, own = [], [], None
    for entry in entries(obj):
        if entry.get("subresource"):
            staying.append(entry)
        elif (entry.get("manager"), entry.get("operation")) == (manager, "Apply"):
            own = entry
        elif entry.get("manager") in others:
            fields, finalizers = _split_off_finalizers(entry.get("fieldsV1") or {})
            taken += [entry | {"fieldsV1": fields}] if fields else []
            staying += [entry | {"fieldsV1": finalizers}] if finalizers else []
        else:
            staying.append(entry)
    if not taken:
        return None
    merged = own or taken[0] | {"manager": manager, "operation": "Apply"}  # with the API version of its paths
    for entry in taken:
        merged["fieldsV1"] = _union(merged.get("fieldsV1") or entry["fieldsV1"], entry["fieldsV1"])
    return [*staying, merged]


def _split_off_finalizers(fields: dict[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    metadata = dict(fields.get("f:metadata", {}))
    if "f:finalizers" not in metadata:
        return fields, {}
    finalizers = {"f:metadata": {"f:finalizers": metadata.pop("f:finalizers")}}
    rest = {step: inner for step, inner in fields.items() if step != "f:metadata"}
    return rest | ({"f:metadata": metadata} if metadata else {}), finalizers


def _union(one: dict[str, Any], other: dict[str, Any]) -> dict[str, Any]:
    if bool(one) != bool(other):  # an empty node stands for the field itself, which is written "." beside children
        return {".": {}} | one | other
    return one | other | {step: _union(one[step], other[step]) for step in one.keys() & other.keys()}


def explain(error: ApiError, obj: KubeObject, manager: str, body: Mapping[str, Any]) -> ApiError:
    """Return the refusal of an apply, with the managers whose fields stay beside the body where the server finds fault."""
    names = {
        entry.get("manager", "")
        for entry in entries(obj)
        if not entry.get("subresource") and (entry.get("manager"), entry.get("operation")) != (manager, "Apply")
        for place in _not_in_body(entry.get("fieldsV1") or {}, body)
        if any(_concerns(cause, place) for cause in error.causes)
    }
    if not names:
        return error
    text = (
        f"{error.message}. The object also has fields of {' and '.join(map(repr, sorted(names)))} there, which an apply keeps."
        f" To remove all of theirs that the body lacks, pass take_fields_of={sorted(names)!r} to apply()"
    )
    return ApiError(text, status=error.status, reason=error.reason, causes=error.causes)


def _not_in_body(fields: Mapping[str, Any], body: Any, above: _Place = ()) -> Iterator[_Place]:
    for step, inner in fields.items():
        if step.startswith(("f:", "k:")):
            place = (*above, step[2:] if step.startswith("f:") else _ITEM)
            value = child(body, step)
            yield from [place] if value is None else _not_in_body(inner, value, place)


def _concerns(cause: Mapping[str, str], place: _Place) -> bool:
    """True when the refused field is part of another, or may not stand beside it, as `valueFrom` beside `value`."""
    refused = tuple(re.sub(r"\[[^]]*]", f".{_ITEM}", cause.get("field", "")).split("."))
    excludes = "may not" in cause.get("message", "") and place[:-1] in {refused, refused[:-1]}
    return excludes or refused[: len(place)] == place
