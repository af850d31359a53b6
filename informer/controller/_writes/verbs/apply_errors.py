"""Add the cause and the cure to a 422 response, if the body conflicts with fields that an apply does not remove.

An apply removes only the fields that our field manager owns. Two other kinds of field can make the result invalid:
those of another field manager (`_about_other_managers`), and those that the server has defaulted
(`_about_defaulted_field`).
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import StepLookup, entries
from informer.controller._writes.migration.field_migration import with_first_apply_entry
from informer.controller._writes.noop.merge_patch import value_at
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.verbs.apply_spec import ApplySpec

type _FieldPattern = tuple[str, ...]
"""The field names that lead to a field, with `_ANY_ITEM` in place of each list index."""
_ANY_ITEM = "[]"


async def explain_rejection(reconcile: ReconcileWriter, spec: ApplySpec, error: ApiError) -> ApiError:
    """Return a 422 error with advice added to its message, or unchanged if there is none to give."""
    try:
        live = await reconcile.read(spec.resource, spec.key, by_patch=True)
        if live is None:
            return error
        if not entries(live) and _may_have_conflicting_field(error, live, spec):
            live = await with_first_apply_entry(reconcile, spec.resource, live)
    except ApiError:
        return error
    advice = _about_other_managers(error, live, spec) or _about_defaulted_field(error, live, spec)
    if not advice:
        return error
    return ApiError(f"{error.message}. {advice}", status=error.status, reason=error.reason, causes=error.causes)


def _may_have_conflicting_field(error: ApiError, live: KubeObject, spec: ApplySpec) -> bool:
    """Return whether a field that the body lacks may have caused the error. If not, a dry run would explain nothing."""
    candidates = _possibly_missing_from(spec.body, live.to_dict())
    return any(_conflicts_with(cause, kept) for kept in candidates for cause in error.causes)


def _possibly_missing_from(body: Any, stored: Any, parent: _FieldPattern = ()) -> Iterator[_FieldPattern]:
    """Yield the outermost stored fields that the body does not set, judging by values instead of managedFields."""
    if body is None:
        yield parent
    elif isinstance(stored, dict) and isinstance(body, dict):
        for name, value in stored.items():
            yield from _possibly_missing_from(body.get(name), value, (*parent, name))
    elif isinstance(stored, list) and stored != body:
        yield (*parent, _ANY_ITEM)  # Only the server knows the keys by which it matches list items.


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
    cause = f"The object also has fields of {' and '.join(map(repr, names))} there, which an apply keeps."
    if spec.shared:  # it cannot be combined with take_fields_of
        return f"{cause} To remove them, call context.edit()"
    return f"{cause} To remove all of theirs that the body lacks, pass take_fields_of={names!r} to apply()"


def _about_defaulted_field(error: ApiError, live: KubeObject, spec: ApplySpec) -> str:
    """Name the patch that removes a forbidden field which the object has, the body lacks, and no other manager owns.

    The usual case is the `rollingUpdate` of a Deployment whose strategy changes to `Recreate` (kubernetes#24198).
    """
    tree = live.to_dict()
    for cause in error.causes:
        if not _forbids_field(cause):
            continue
        *parents, name = cause.get("field", "").split(".")
        stored_parent = _map_at(tree, parents)
        body_parent = _map_at(spec.body, parents)
        if body_parent and name in stored_parent and body_parent.get(name) is None:
            # The patch must also set the siblings, or the server would default the field again. Values may be secret.
            siblings = [f"{json.dumps(sibling)}: …" for sibling in body_parent if sibling != name]
            patch = "{" + ", ".join([*siblings, f"{json.dumps(name)}: None"]) + "}"
            for parent in reversed(parents):
                patch = f"{{{json.dumps(parent)}: {patch}}}"
            return (
                f"The body does not set {cause['field']}, but the object has it, probably as a default of the server."
                f" An apply cannot remove such a field. To remove it, first call context.patch_object() with {patch}"
            )
    return ""


def _forbids_field(cause: Mapping[str, str]) -> bool:
    """Return whether a cause says that a field must be absent.

    For a StatefulSet that changes to `OnDelete`, the server calls `rollingUpdate` invalid instead of forbidden. Other
    invalid fields, such as a `progressDeadlineSeconds` that is too small, would only be defaulted again if removed.
    """
    if cause.get("reason") == "FieldValueInvalid":
        return any(text in cause.get("message", "") for text in ("only allowed", "may not be set"))
    return cause.get("reason") == "FieldValueForbidden"


def _map_at(value: Any, path: list[str]) -> Mapping[str, Any]:
    """Return the map at a path, or an empty map. Like a merge patch, this cannot follow a path into a list."""
    value = value_at(value, tuple(path))
    return value if isinstance(value, Mapping) else {}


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
