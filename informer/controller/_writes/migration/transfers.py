"""Compute new `managedFields` in which fields have moved between field managers. Nothing here sends a request.

In all functions, `manager` is the field manager of our apply, and `others` are the managers named in `take_fields_of`.
"""

from collections.abc import Collection

from informer._core.objects import KubeObject
from informer.controller._writes.managed_fields import Entry, FieldPath, StepLookup, entries, fields_of, with_fields


def fields_to_take(obj: KubeObject, manager: str, others: Collection[str]) -> set[tuple[str, FieldPath]]:
    """Return the fields that can be taken from the other managers, each with the API version of its entry."""
    return {(entry.get("apiVersion", ""), path) for entry in entries(obj) for path in _takeable(entry, manager, others)}


def take_same_names(obj: KubeObject, manager: str, others: Collection[str], version: str) -> list[Entry] | None:
    """Return entries in which our apply also owns the others' fields, or None if no field can be added to it.

    An entry has a single API version. A field from an entry in another version is therefore taken only if the object,
    which was read in `version`, has a field of the same name.
    """
    tree = obj.to_dict()
    found = entries(obj)
    lookup = StepLookup()
    ours = _apply_entry(manager, found) or {"apiVersion": version}
    if all(lookup.has_field(tree, path) for path in fields_of(ours)):
        ours = ours | {"apiVersion": version}  # our own fields have the same names in both versions

    def fits_our_entry(entry: Entry, path: FieldPath) -> bool:
        if entry.get("apiVersion") == ours["apiVersion"]:
            return True
        return ours["apiVersion"] == version and lookup.has_field(tree, path)

    taken = [{path for path in _takeable(entry, manager, others) if fits_our_entry(entry, path)} for entry in found]
    return _move(found, taken, manager, ours["apiVersion"], kept=fields_of(ours))


def take_one_version(obj: KubeObject, manager: str, others: Collection[str], version: str) -> list[Entry] | None:
    """Return entries in which our apply owns only the others' fields in one API version, or None if there are none.

    Our own fields are dropped from the entry, because their names belong to another version. The apply restores them.
    """
    found = entries(obj)
    taken = [_takeable(entry, manager, others) if entry.get("apiVersion") == version else set() for entry in found]
    return _move(found, taken, manager, version, kept=set())


def undo(obj: KubeObject, manager: str, before: list[Entry], after: list[Entry]) -> list[Entry] | None:
    """Return the object's entries with a transfer from `before` to `after` undone, or None if there is nothing to undo.

    A field that a third manager has written since the transfer stays with that manager.
    """
    found = entries(obj)
    ours_now = _apply_entry(manager, found) or {}
    ours_before = _apply_entry(manager, before) or {}
    owned_now = fields_of(ours_now)
    owned_after = fields_of(_apply_entry(manager, after) or {})
    if not owned_now <= owned_after:
        return None  # we own new fields, so the apply was stored after all
    if owned_now <= fields_of(ours_before):
        return None  # the transfer was never stored

    lost_since = owned_after - owned_now
    restored = [entry for entry in found if entry is not ours_now]
    restored.append(with_fields(ours_before, fields_of(ours_before) - lost_since))
    left_by_transfer = {_identity(entry): fields_of(entry) for entry in after}
    for entry in before:
        if entry is not ours_before:
            taken = fields_of(entry) - left_by_transfer.get(_identity(entry), set())
            restored.append(with_fields(entry, taken & owned_now))
    return _merged(restored)


def return_surviving(
    obj: KubeObject, before: KubeObject, in_version: KubeObject, manager: str, others: Collection[str]
) -> list[Entry] | None:
    """Return entries in which the others own again what the apply failed to remove, or None if it removed everything.

    Args:
        obj: The object after the apply.
        before: The object before the fields were taken.
        in_version: The object after the apply, read in the API version of the fields that were taken.
        manager: Our field manager.
        others: The field managers whose fields were taken.
    """
    tree = in_version.to_dict()
    lookup = StepLookup()
    surviving = [
        with_fields(entry, {path for path in _takeable(entry, manager, others) if lookup.has_field(tree, path)})
        for entry in entries(before)
        if entry.get("apiVersion") == tree.get("apiVersion")
    ]
    returned = _merged(surviving)
    return _merged([*entries(obj), *returned]) if returned else None


def rename_versions(obj: KubeObject, old: Collection[str], new: str) -> list[Entry]:
    """Return the object's entries with the API version `new` in place of each version in `old`."""
    return _merged([entry | {"apiVersion": new} if entry.get("apiVersion") in old else entry for entry in entries(obj)])


def _takeable(entry: Entry, manager: str, others: Collection[str]) -> set[FieldPath]:
    """Return the fields that may be taken from one entry."""
    if entry.get("manager") not in others or _is_apply_of(manager, entry):
        return set()
    if entry.get("subresource"):
        return set()  # an apply to the main resource does not manage the status or the scale
    # Finalizers stay with their manager, because removing one would skip that manager's clean-up.
    return {path for path in fields_of(entry) if path[:2] != ("f:metadata", "f:finalizers")}


def _move(
    found: list[Entry], taken: list[set[FieldPath]], manager: str, version: str, *, kept: set[FieldPath]
) -> list[Entry] | None:
    """Move the fields `taken[n]` out of each entry `found[n]` into our entry, which also gets the `kept` fields."""
    if not any(taken):
        return None
    ours = _apply_entry(manager, found)
    pairs = list(zip(found, taken, strict=True))
    remaining = [with_fields(entry, fields_of(entry) - paths) for entry, paths in pairs if entry is not ours]
    template = ours or next(entry for entry, paths in pairs if paths)  # supplies `time` and `fieldsType`
    new_entry = template | {"manager": manager, "operation": "Apply", "apiVersion": version}
    return _merged([*remaining, with_fields(new_entry, kept.union(*taken))])


def _apply_entry(manager: str, found: list[Entry]) -> Entry | None:
    return next((entry for entry in found if _is_apply_of(manager, entry)), None)


def _is_apply_of(manager: str, entry: Entry) -> bool:
    return _identity(entry) == (manager, "Apply", "", "")


def _identity(entry: Entry) -> tuple[str, str, str, str]:
    """Return the server's key for an entry. A manager has one Apply entry, but one Update entry per API version."""
    version = "" if entry.get("operation") == "Apply" else entry.get("apiVersion", "")
    return entry.get("manager", ""), entry.get("operation", ""), entry.get("subresource", ""), version


def _merged(found: list[Entry]) -> list[Entry]:
    """Merge entries that have the same identity, and drop entries that own no fields."""
    merged: dict[object, Entry] = {}
    for entry in found:
        paths = fields_of(entry)
        if paths:
            first = merged.get(_identity(entry), entry)
            merged[_identity(entry)] = with_fields(first, fields_of(first) | paths)
    return list(merged.values())
