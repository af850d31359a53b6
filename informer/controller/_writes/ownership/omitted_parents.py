"""Keep a pruner from deleting the objects of a parent that is missing from a listing only because it is quarantined.

The link must be the parent's uid, anywhere in the object's metadata. A link by name cannot be told from a coincidence.
"""

from __future__ import annotations

import logging
import re

from informer._codec.json_equality import canonical_json
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.reconcile_writer import ReconcileWriter

_log = logging.getLogger("informer.controller")

_UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def must_stay(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object refers to a quarantined one that a listing has omitted, and log that if it does."""
    if any(owner.uid == reconcile.uid for owner in obj.metadata.owner_references):
        return False  # the reconciled object's dependents are its own business
    uids = set(_UID.findall(canonical_json(obj["metadata"]).decode())) - {obj.uid, reconcile.uid}
    parent = next(reconcile.reads.omitted(among=uids), None)
    if parent is None:
        return False
    _log.warning(
        "controller %s: %s %s is not deleted, because its metadata has the uid of %s %s, which a listing has omitted"
        " because it is quarantined. Correct that object, or pass foreign=True to delete()",
        reconcile.controller,
        resource,
        obj.key,
        parent.resource,
        parent.key,
        extra={"controller": reconcile.controller, "key": reconcile.key},
    )
    return True
