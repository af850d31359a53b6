"""Refuse a program in which two controllers would erase each other's fields, because they have one field manager.

An apply is a *part* of an object if it goes to the reconciled object or has only metadata. Any other apply describes the
whole object, and two controllers may well replace each other's. Nothing in an object shows which controller has applied
a field, so this check relies on memory. After a restart, one erasure can come before the error.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from informer._core.resource import Resource
from informer.controller._failures import LeftUnchanged
from informer.controller._writes.managed_fields import Path, names_text
from informer.controller._writes.noop.merge_patch import leaves
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.results import AppliedPart, object_id

_UNOWNED_FIELDS = {("apiVersion",), ("kind",)} | {
    ("metadata", name) for name in ("name", "namespace", "uid", "resourceVersion")
}
"""The fields that identify an object, and that an apply never removes."""


def claim(reconcile: ReconcileWriter, resource: Resource, key: str, body: Mapping[str, Any]) -> None:
    """Note that a controller applies a part. Raise if that would remove a field of another controller's part.

    The note is made before the request, because two controllers often reconcile a new object at the same time.
    """
    fields = frozenset(_fields_in(body)) - _UNOWNED_FIELDS
    controller, theirs = _part_of_other_controller(reconcile, resource, key)
    if theirs - fields:
        raise LeftUnchanged(resource, key, "has fields of another controller of this operator").error(
            f"this apply would remove {names_text(min(theirs - fields))} of {resource} {key}, which the controller"
            f" {controller} has applied under the same field manager. Pass shared=True"
        )
    part = AppliedPart(reconcile.controller, reconcile.key, fields)
    reconcile.writer.parts[object_id(resource, key)] = part
    reconcile.history.parts[resource, key, reconcile.writer.name] = part


def _fields_in(body: Mapping[str, Any]) -> Iterator[Path]:
    """Yield each field and finalizer of a body. Any other list is one field, since only the server knows its merge keys."""
    for path, value in leaves(body):
        if path == ("metadata", "finalizers") and isinstance(value, list):
            yield from ((*path, str(name)) for name in value)
        elif value not in (None, {}, []):
            yield path


def _part_of_other_controller(reconcile: ReconcileWriter, resource: Resource, key: str) -> tuple[str, frozenset[Path]]:
    """Return the controller and the fields of the last part, if another controller still wants it.

    This does not return the part itself, which the traceback of a refusal would keep alive.
    """
    writer = reconcile.writer
    part = writer.parts.get(object_id(resource, key))
    if part is None or part.controller == reconcile.controller:
        return "", frozenset()
    informer = writer.reconciled_informers().get(part.controller)
    if informer is not None:
        # The object may have left that controller's selector, and only our own watch may have reported it so far.
        reconciled = writer.cached(informer.resource, part.key)
        if reconciled is None or informer.selects(reconciled) is False:
            return "", frozenset()
    return part.controller, part.fields
