"""The fields that other managers hold. An apply never removes them, unless they are first made those of the one who applies."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, TypeAlias

from informer.controller.writes.managed_fields import (
    Entry,
    FieldPath,
    child,
    entries,
    fields_of,
    has_field,
    with_fields,
)
from informer.core.errors import ApiError
from informer.core.objects import KubeObject

_Place: TypeAlias = tuple[str, ...]
"""The path of a field, with `_ITEM` for any item of a list."""
_ITEM = "[]"


def fields_to_take(obj: KubeObject, manager: str, others: Collection[str]) -> set[tuple[str, FieldPath]]:
    """Return the fields that a manager can take from others, each with the API version that names it so."""
    return {(entry.get("apiVersion", ""), path) for entry in entries(obj) for path in _to_take(entry, manager, others)}


def after_joining(obj: KubeObject, manager: str, others: Collection[str], version: str) -> list[Entry] | None:
    """Return the entries in which a manager has also applied the fields of others; None if it can join none.

    A field of an entry in another API version is joined only if the object has it under that name in `version`, too.
    """
    tree, found = obj.to_dict(), entries(obj)
    own = _entry_of(manager, found) or {"apiVersion": version}
    if all(has_field(tree, path) for path in fields_of(own)):
        own = own | {"apiVersion": version}

    def joins(entry: Entry, path: FieldPath) -> bool:
        return entry.get("apiVersion") == own["apiVersion"] or (own["apiVersion"] == version and has_field(tree, path))

    taken = [{path for path in _to_take(entry, manager, others) if joins(entry, path)} for entry in found]
    return _moved(found, taken, manager, own["apiVersion"], fields_of(own))


def after_swapping(obj: KubeObject, manager: str, others: Collection[str], version: str) -> list[Entry] | None:
    """Return the entries in which a manager has applied the fields that others hold in one API version, and no more."""
    found = entries(obj)
    taken = [_to_take(entry, manager, others) if entry.get("apiVersion") == version else set() for entry in found]
    return _moved(found, taken, manager, version, set())


def after_giving_back(obj: KubeObject, manager: str, before: list[Entry], taken: list[Entry]) -> list[Entry] | None:
    """Return the entries without the change from `before` to `taken`; None if nothing of it is left.

    A field that a third manager has written since stays with that one.
    """
    found = entries(obj)
    held, planned, own = (_entry_of(manager, one) or {} for one in (found, taken, before))
    still_held = fields_of(held)
    if not still_held <= fields_of(planned) or still_held <= fields_of(own):  # it was applied, or never taken
        return None
    restored = [entry for entry in found if entry is not held]
    restored.append(with_fields(own, fields_of(own) - (fields_of(planned) - still_held)))
    kept = {_identity(entry): fields_of(entry) for entry in taken}
    restored += [
        with_fields(entry, (fields_of(entry) - kept.get(_identity(entry), set())) & still_held)
        for entry in before
        if entry is not own
    ]
    return _united(restored)


def after_returning(
    obj: KubeObject, before: KubeObject, view: KubeObject, manager: str, others: Collection[str]
) -> list[Entry] | None:
    """Return the entries in which others hold again what they held `before`, and is still in a `view` of their API version."""
    tree = view.to_dict()
    returned = _united(
        [
            with_fields(entry, {path for path in _to_take(entry, manager, others) if has_field(tree, path)})
            for entry in entries(before)
            if entry.get("apiVersion") == tree.get("apiVersion")
        ]
    )
    return _united([*entries(obj), *returned]) if returned else None


def after_renaming(obj: KubeObject, old: Collection[str], new: str) -> list[Entry]:
    """Return the entries with one API version in the place of others."""
    return _united([entry | {"apiVersion": new} if entry.get("apiVersion") in old else entry for entry in entries(obj)])


def _to_take(entry: Entry, manager: str, others: Collection[str]) -> set[FieldPath]:
    """What was written through a subresource stays theirs. So do finalizers, whose removal would skip a clean-up."""
    if entry.get("manager") not in others or entry.get("subresource") or _entry_of(manager, [entry]):
        return set()
    return {path for path in fields_of(entry) if path[:2] != ("f:metadata", "f:finalizers")}


def _moved(
    found: list[Entry], taken: list[set[FieldPath]], manager: str, version: str, kept: set[FieldPath]
) -> list[Entry] | None:
    """Move the `taken` fields of each entry into the manager's own, which has the `kept` ones beside them."""
    if not any(taken):
        return None
    own = _entry_of(manager, found)
    pairs = list(zip(found, taken, strict=True))
    staying = [with_fields(entry, fields_of(entry) - paths) for entry, paths in pairs if entry is not own]
    head = own or next(entry for entry, paths in pairs if paths)
    head = head | {"manager": manager, "operation": "Apply", "apiVersion": version}
    return _united([*staying, with_fields(head, kept.union(*taken))])


def _entry_of(manager: str, found: list[Entry]) -> Entry | None:
    return next((entry for entry in found if _identity(entry) == (manager, "Apply", "", "")), None)


def _identity(entry: Entry) -> tuple[str, str, str, str]:
    """Return what tells entries apart for the server: a manager has one for its applies, and one for each version's updates."""
    version = "" if entry.get("operation") == "Apply" else entry.get("apiVersion", "")
    return entry.get("manager", ""), entry.get("operation", ""), entry.get("subresource", ""), version


def _united(found: list[Entry]) -> list[Entry]:
    """Return one entry for each identity, and none without fields."""
    united: dict[object, Entry] = {}
    for entry in found:
        if paths := fields_of(entry):
            first = united.get(_identity(entry), entry)
            united[_identity(entry)] = with_fields(first, fields_of(first) | paths)
    return list(united.values())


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
