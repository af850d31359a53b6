"""Keep a pruner from deleting the objects of a parent that is missing from a listing only because it is quarantined.

An object can refer to its parent in two ways:

- By the parent's uid, anywhere in its metadata (`_parent_by_uid`). That is never a coincidence.
- By the parent's name, in its own name, a label or an annotation (`_parent_by_name`). That may be a coincidence, so it
  counts only where the caller acts like a pruner, and where leaving the object merely delays its deletion.
"""

import logging
import re
from collections.abc import Iterator
from itertools import combinations

from informer._codec.json_equality import canonical_json
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.states.omissions import Omissions

_log = logging.getLogger("informer.controller")

_UID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_WORD = re.compile(r"[^-.:]+")
_KEY = re.compile(r"([a-z0-9-]+)[/._](.+)")
"""A namespace and a name. A label's value cannot have a slash, so programs use a dot or an underscore there."""
_MAX_NAME_LENGTH = 253
"""Only a few kinds, such as those of RBAC, allow longer names. The rest of such a name is not searched."""


def must_stay(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object refers to a quarantined one that a listing has omitted, and log that if it does."""
    if any(owner.uid == reconcile.uid for owner in obj.metadata.owner_references):
        return False  # the reconciled object's dependents are its own business
    link, remedy = "uid", ""
    parent = _parent_by_uid(reconcile, obj)
    if parent is None:
        link, remedy = "name", " count the objects of lister.withheld() as existing,"
        parent = _parent_by_name(reconcile, resource, obj)
    if parent is None:
        return False
    _log.warning(
        "controller %s: %s %s is not deleted, because its metadata has the %s of %s %s, which a listing has omitted"
        " because it is quarantined. Correct that object,%s or pass foreign=True to delete()",
        reconcile.controller,
        resource,
        obj.key,
        link,
        parent.resource,
        parent.key,
        remedy,
        extra={"controller": reconcile.controller, "key": reconcile.key},
    )
    return True


def _parent_by_uid(reconcile: ReconcileWriter, obj: KubeObject) -> QuarantinedObject | None:
    uids = set(_UID.findall(canonical_json(obj["metadata"]).decode())) - {obj.uid, reconcile.uid}
    return next(reconcile.reads.omissions.with_uid(uids), None)


def _parent_by_name(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> QuarantinedObject | None:
    if reconcile.finalizing:
        return None  # no later reconcile would delete the object
    if reconcile.reads.listed_uid(resource, obj.key) != obj.uid:
        return None  # a pruner finds its objects in a listing
    omissions = reconcile.reads.omissions
    for parent in _named_by(resource, obj, omissions):
        if parent.uid not in omissions.reported_uids and parent.uid not in {obj.uid, reconcile.uid}:
            return parent
    return None


def _named_by(resource: Resource, obj: KubeObject, omissions: Omissions) -> Iterator[QuarantinedObject]:
    """Yield the omitted objects that an object names. One in another namespace counts only if that is named too."""
    values = {*obj.metadata.labels.values(), *obj.metadata.annotations.values()}
    for key in filter(None, map(_KEY.fullmatch, values)):
        yield from omissions.with_name({key[1]}, {key[2]})

    names = values | _phrases(obj.name[:_MAX_NAME_LENGTH])
    for parent in omissions.with_name(names | {"", obj.namespace}, names):
        # Objects of one kind often have similar names, such as the Nodes `worker` and `worker-2`.
        is_sibling = (parent.resource.group, parent.resource.plural) == (resource.group, resource.plural)
        if parent.name in values or not is_sibling:
            yield parent


def _phrases(name: str) -> set[str]:
    """Return each run of whole words in a name, such as `a`, `b` and `a-b` for `a-b`."""
    words = [*_WORD.finditer(name)]
    runs = {name[first.start() : last.end()] for first, last in combinations(words, 2)}
    return runs | {word[0] for word in words}
