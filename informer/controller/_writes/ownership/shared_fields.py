"""Decide which fields a shared apply may take from other field managers. Nothing here sends a request.

| The field is                                        | It gets a new value | That may drop items of an atomic value |
|-----------------------------------------------------|---------------------|----------------------------------------|
| another contribution's, in our own object           | yes                 | if this contribution has the field too |
| anyone else's, in our own object                    | yes                 | yes                                    |
| in someone else's object, or another parent's child | if it is held       | no                                     |

A contribution *holds* a field that it has, or had after its last apply, unless anyone but other contributions had that
field too. So it can revert a person's edit, and one of several parents can be the first to change a common value.
"""

from collections.abc import Set

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._failures import LeftUnchanged
from informer.controller._writes.managed_fields import FieldPath, applied_paths, entries, field_text, fields_of
from informer.controller._writes.ownership import atomic_values, provenance
from informer.controller._writes.reconcile_writer import ReconcileWriter

type _Taken = dict[FieldPath, str]
"""The fields that an apply takes, each with a field manager that loses it."""


def held_fields(reconcile: ReconcileWriter, obj: KubeObject, manager: str) -> frozenset[FieldPath]:
    """Return the fields of a contribution that it owns alone, or only together with other contributions."""
    contributors = provenance.contributors(reconcile, obj)
    theirs = {path for entry in entries(obj) if entry.get("manager") not in contributors for path in fields_of(entry)}
    return frozenset(applied_paths(obj, manager) - theirs)


def require_takeable(
    reconcile: ReconcileWriter,
    resource: Resource,
    manager: str,
    before: KubeObject,
    after: KubeObject,
    once_held: Set[FieldPath],
    *,
    has_other_parent: bool,
) -> None:
    """Raise ValueError unless the table permits an apply that turns `before` into `after`.

    `has_other_parent` says whether the object's controller is another object of a kind that the `Manager` reconciles.
    """
    taken = _taken_fields(before, after, manager)
    held = held_fields(reconcile, before, manager) | once_held
    if has_other_parent and provenance.is_other_parents_child(reconcile, before):
        held -= applied_paths(before, reconcile.writer.name)  # the parent would take these back
        _require_held(resource, before, taken, held, "is the child of another object")
    elif not provenance.is_own(reconcile, resource, before):
        advice = f". To make it the operator's own, run: {provenance.hand_over_command(reconcile, resource, before)}"
        _require_held(resource, before, taken, held, "exists and this operator has not made it", advice)
    else:
        of_others = applied_paths(before, *provenance.contributors(reconcile, before)) - applied_paths(before, manager)
        taken = {path: loser for path, loser in taken.items() if path in of_others}
    atomic_values.require_kept(resource, before, after, taken, may_add=True)


def _taken_fields(before: KubeObject, after: KubeObject, manager: str) -> _Taken:
    def of_others(obj: KubeObject) -> _Taken:
        others = (entry for entry in entries(obj) if entry.get("manager") != manager)
        return {path: entry.get("manager", "") for entry in others for path in fields_of(entry)}

    kept = of_others(after)
    return {path: loser for path, loser in sorted(of_others(before).items()) if path not in kept}


def _require_held(
    resource: Resource, obj: KubeObject, taken: _Taken, held: Set[FieldPath], whose: str, advice: str = ""
) -> None:
    for path, loser in taken.items():
        if path not in held:
            raise LeftUnchanged(resource, obj.key, "has a field that someone else has set").error(
                f"{resource} {obj.key} {whose}, so shared=True may only add fields, but the field manager {loser!r}"
                f" has set {field_text(path)}. Leave that field out, or pass adopt=True to overwrite it{advice}"
            )
