"""Add the cause and the cure to a 422 response, if the body conflicts with fields that an apply does not remove."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, TypeAlias

from informer.controller.writes.managed_fields import StepLookup, entries
from informer.controller.writes.reconcile_writer import ReconcileWriter
from informer.controller.writes.verbs.apply_spec import ApplySpec
from informer.core.errors import ApiError
from informer.core.objects import KubeObject

_FieldPattern: TypeAlias = tuple[str, ...]
"""The field names that lead to a field, with `_ANY_ITEM` in place of each list index."""
_ANY_ITEM = "[]"


async def explain_rejection(reconcile: ReconcileWriter, spec: ApplySpec, error: ApiError) -> ApiError:
    """Return a 422 error with advice added to its message, or unchanged if there is none to give."""
    try:
        live = await reconcile.read(spec.resource, spec.key, by_patch=True)
    except ApiError:
        return error
    advice = _about_other_managers(error, live, spec) if live else ""
    if not advice:
        return error
    return ApiError(f"{error.message}. {advice}", status=error.status, reason=error.reason, causes=error.causes)


def _about_other_managers(error: ApiError, live: KubeObject, spec: ApplySpec) -> str:
    """Name the field managers that own a field which the body lacks and which conflicts with a rejected field."""
    lookup = StepLookup()
    managers = set()
    for entry in entries(live):
        is_our_apply = (entry.get("manager"), entry.get("operation")) == (spec.manager, "Apply")
        if is_our_apply or entry.get("subresource"):
            continue
        for kept in _missing_from(spec.body, entry.get("fieldsV1") or {}, lookup):
            if any(_conflicts_with(cause, kept) for cause in error.causes):
                managers.add(entry.get("manager", ""))
    if not managers:
        return ""
    names = sorted(managers)
    return (
        f"The object also has fields of {' and '.join(map(repr, names))} there, which an apply keeps."
        f" To remove all of theirs that the body lacks, pass take_fields_of={names!r} to apply()"
    )


def _missing_from(
    body: Any, fields: Mapping[str, Any], lookup: StepLookup, parent: _FieldPattern = ()
) -> Iterator[_FieldPattern]:
    """Yield the outermost fields in a `fieldsV1` tree that the body does not set."""
    for step, children in fields.items():
        if not step.startswith(("f:", "k:")):
            continue
        pattern = (*parent, step[2:] if step.startswith("f:") else _ANY_ITEM)
        value = lookup.child(body, step)
        if value is None:
            yield pattern
        else:
            yield from _missing_from(value, children, lookup, pattern)


def _conflicts_with(cause: Mapping[str, str], kept: _FieldPattern) -> bool:
    """Return whether a rejected field lies within a kept field, or excludes it as `valueFrom` excludes `value`."""
    rejected = tuple(re.sub(r"\[[^]]*]", f".{_ANY_ITEM}", cause.get("field", "")).split("."))
    if rejected[: len(kept)] == kept:
        return True
    # For mutually exclusive fields, the server names either one of them or their parent.
    return "may not" in cause.get("message", "") and kept[:-1] in {rejected, rejected[:-1]}
