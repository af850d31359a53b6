"""Tell the operator's own objects from everyone else's, and leave the evidence for that in the objects.

`is_own` has the rule. Most of its evidence is in `managedFields`, where the operator appears under three kinds of name:

- The name of the `Manager`, for an ordinary apply or a patch.
- `creator_name`, for `create` and `get_or_create`.
- One name for each reconciled object that applies with `shared=True`. We call such an entry a *contribution*. It does
  not make an object ours, because a contribution may be made to anyone's object.
"""

import shlex
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any

from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer.controller._writes.managed_fields import (
    applied_fields,
    applied_paths,
    entries,
    fields_of,
    manager_name,
    managers_of,
    owner_uids,
)
from informer.controller._writes.ownership.owner_references import controller_of, references_of
from informer.controller._writes.reconcile_writer import ReconcileWriter
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import object_id

APPLIED_BY_ANNOTATION = "kube-informer/applied-by"
"""An annotation that we apply so that we still own one field after a person has edited all the others.

In a kind that the `Manager` reconciles, it also tells the apply that has made an object from an apply of the object's own
reconcile, which has the same field manager.

Its value proves nothing. What counts is that `managedFields` lists it under one of the operator's field managers.
"""
_HAND_OVER_ANNOTATION = "kube-informer/handed-over-to"
"""The annotation with which a person makes an object an operator's own, or nobody's."""
_TAGS = {("f:metadata", "f:labels"), ("f:metadata", "f:annotations"), ("f:metadata", "f:finalizers")}
"""The fields that controllers add to the objects of users."""
_NAMESPACE_NAME = ("f:metadata", "f:labels", "f:kubernetes.io/metadata.name")
"""A Namespace has no content, but the server attributes this label to the client that has created it with a POST."""


class Standing(Enum):
    """What one state of an object shows about whose it is."""

    ABSENT = auto()
    """The object is unknown, or is assumed not to exist."""
    RECONCILED_OR_CHILD = auto()
    OTHER_PARENTS_CHILD = auto()
    OWN = auto()
    """The object has lasting evidence that it is the operator's own."""
    UNPROVEN = auto()
    """The object is someone else's, or is ours only until another client adds a field."""


def creator_name(reconcile: ReconcileWriter) -> str:
    """Return the field manager for objects that are created once.

    It differs from the operator's usual field manager, whose next apply would remove the fields set at creation.
    """
    return manager_name(reconcile.writer.name, "created")


def contributor_name(reconcile: ReconcileWriter) -> str:
    """Return the field manager for `shared=True`. Clusters have these names stored, so the format must never change."""
    if reconcile.reconciled:
        return manager_name(reconcile.writer.name, reconcile.controller, reconcile.key)
    return manager_name(reconcile.writer.name, reconcile.controller)


def contributor_names(reconcile: ReconcileWriter) -> set[str]:
    """Return the field managers for `shared=True` of all controllers that reconcile the same object."""
    names = {contributor_name(reconcile)}
    if reconcile.reconciled:
        reconciled = object_id(reconcile.reconciled.resource, reconcile.key)
        for controller, informer in reconcile.writer.reconciled_informers().items():
            if object_id(informer.resource, reconcile.key) == reconciled:
                names.add(manager_name(reconcile.writer.name, controller, reconcile.key))
    return names


def is_own(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is the operator's own. Another object may control it nevertheless."""
    if is_reconciled_or_its_child(reconcile, obj):
        return True
    return has_lasting_evidence(reconcile, resource, obj) or _has_only_our_fields(reconcile, obj)


def standing(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject | None) -> Standing:
    """Return what a state of an object shows about whose it is."""
    if obj is None:
        return Standing.ABSENT
    if is_reconciled_or_its_child(reconcile, obj):
        return Standing.RECONCILED_OR_CHILD
    if is_other_parents_child(reconcile, obj):
        return Standing.OTHER_PARENTS_CHILD
    return Standing.OWN if has_lasting_evidence(reconcile, resource, obj) else Standing.UNPROVEN


def is_other_parents_child(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether the operator has applied or created an object with a controller other than the reconciled one."""
    controller = controller_of(references_of(obj))
    if controller is None or controller["uid"] == reconcile.uid:
        return False
    return controller["uid"] in owner_uids(obj, {reconcile.writer.name, creator_name(reconcile)})


def is_reconciled_or_its_child(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether an object is the reconciled object, or has it as its controller."""
    if reconcile.reconciled is None:
        return False
    if obj.uid == reconcile.uid:
        return True
    controller = controller_of(references_of(obj))
    return controller is not None and controller["uid"] == reconcile.uid


def contributors(reconcile: ReconcileWriter, obj: KubeObject) -> set[str]:
    """Return the field managers of the contributions to an object."""
    prefix = f"{reconcile.writer.name}/"
    return {manager for manager in applied_fields(obj) if manager.startswith(prefix)} - {creator_name(reconcile)}


def has_lasting_evidence(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is ours for a reason that still holds after another client has added a field."""
    if reconcile.writer.name in applied_fields(obj) and not _may_be_only_tagged(reconcile, resource, obj):
        return True
    return _has_evidence_besides_apply(reconcile, obj)


def _has_evidence_besides_apply(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether we have created an object, have marked it with a contribution, or have had it handed over."""
    if has_creator(reconcile, obj):
        return True
    if obj.metadata.annotations.get(_HAND_OVER_ANNOTATION) == _hand_over_value(reconcile, obj):
        return True
    return owns_applied_by(obj, *contributors(reconcile, obj))


def stays_own(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is ours whatever another client adds to it, even content beside our labels."""
    if _has_applied_only_tags(reconcile, resource, obj):
        return _has_evidence_besides_apply(reconcile, obj)
    return has_lasting_evidence(reconcile, resource, obj)


def _has_applied_only_tags(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether our apply to an object of a reconciled kind has labels or annotations, and no other evidence."""
    name = reconcile.writer.name
    if not reconcile.writer.reconciles(resource) or owns_applied_by(obj, name):
        return False
    return name in applied_fields(obj) and all(path[:2] in _TAGS for path in applied_paths(obj, name))


def _may_be_only_tagged(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether our apply may be that of a controller which has reconciled and labelled another client's object."""
    if not _has_applied_only_tags(reconcile, resource, obj):
        return False
    # An object of an earlier release may lack `applied-by`, and a person's annotation must not make it someone else's.
    ours = {reconcile.writer.name, *contributors(reconcile, obj)}
    theirs = (entry for entry in entries(obj) if entry.get("manager") not in ours and not entry.get("subresource"))
    return any(path[0] != "f:metadata" or path == _NAMESPACE_NAME for entry in theirs for path in fields_of(entry))


def _has_only_our_fields(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether no other manager has a field, apart from the status. Without `managedFields` that is unknown."""
    managers = {entry.get("manager", "") for entry in entries(obj) if not entry.get("subresource")}
    return bool(managers) and managers <= {reconcile.writer.name, *contributors(reconcile, obj)}


def has_creator(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether `creator_name` owns a field of an object."""
    creator = creator_name(reconcile)
    return any(entry.get("manager") == creator for entry in entries(obj))


# ---------------------------------------------------------------------- `applied-by`


def owns_applied_by(obj: KubeObject, *managers: str) -> bool:
    """Return whether any of the field managers has applied the annotation `applied-by`."""
    applied = applied_fields(obj)  # once, because a shared object can have hundreds of managers
    annotations = (applied.get(manager, {}).get("f:metadata", {}).get("f:annotations", {}) for manager in managers)
    return any(f"f:{APPLIED_BY_ANNOTATION}" in steps for steps in annotations)


def sets_no_field(body: Mapping[str, Any]) -> bool:
    """Return whether an object that is created from a body would have no entry in `managedFields`."""
    metadata = {name for name, value in body["metadata"].items() if value}
    content = {name for name, value in body.items() if value}
    return metadata <= {"name", "namespace"} and content <= {"apiVersion", "kind", "metadata"}


def lacks_applied_by(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> bool:
    """Return whether we have created an object, but it is ours only until another client writes any field of it."""
    if not _has_only_our_fields(reconcile, obj) or _predates_its_fields(obj):
        return False
    return not is_reconciled_or_its_child(reconcile, obj) and not has_lasting_evidence(reconcile, resource, obj)


def is_default_account(resource: Resource, obj: KubeObject) -> bool:
    """Return whether an object is the ServiceAccount `default`, which is never ours to mark.

    Kubernetes creates it without any field together with its namespace. An operator that reacts to new namespaces adds
    its fields within the same second, so `_predates_its_fields` cannot tell that the account already existed.
    """
    return (resource.group, resource.plural, obj.name) == ("", "serviceaccounts", "default")


def _predates_its_fields(obj: KubeObject) -> bool:
    """Return whether no entry in `managedFields` is as old as the object, so that a user may have created it empty.

    The server writes these times in UTC and to the second, so they can be compared as strings.
    """
    created = obj["metadata"].get("creationTimestamp") or ""
    return all(entry["time"] > created for entry in entries(obj) if entry.get("time"))


async def mark(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> KubeObject:
    """Apply `applied-by` under `creator_name`, which must own no other field, because this apply would remove it."""
    writer = reconcile.writer
    namespace = {"namespace": obj.namespace} if obj.namespace else {}
    # The uid keeps the apply from creating an object, and from marking a namesake.
    metadata = {"name": obj.name, **namespace, "uid": obj.uid, "annotations": {APPLIED_BY_ANNOTATION: writer.name}}
    body = {"apiVersion": resource.api_version, "kind": await writer.kind_of(resource), "metadata": metadata}
    return await reconcile.write(resource, obj.key, Request.apply(body, creator_name(reconcile), force=True))


async def preserve_applied_by(
    reconcile: ReconcileWriter, resource: Resource, obj: KubeObject, manager: str
) -> KubeObject:
    """Apply `applied-by` under `creator_name` before a field manager releases it, so that the object stays ours.

    The first release does this and not the last, because concurrent releases cannot tell which of them is the last.
    """
    if owns_applied_by(obj, manager) and not has_creator(reconcile, obj):
        return await mark(reconcile, resource, obj)
    return obj


# ---------------------------------------------------------------------- handing an object over


def hand_over_command(reconcile: ReconcileWriter, resource: Resource, obj: KubeObject) -> str:
    """Return a command with which a person makes an object the operator's own.

    It must not be a `kubectl apply --server-side`. If the object was made by a client-side apply, then kubectl moves
    all of its fields to the given field manager, and removes those that the new body lacks.
    """
    resource_name = str(resource) if resource.group else resource.plural
    # One word, because the name of an RBAC object can look like a flag, such as `--all`.
    words = ["kubectl", "annotate", f"{resource_name}/{obj.name}"]
    if obj.namespace:
        words += ["-n", obj.namespace]
    return shlex.join([*words, "--overwrite", f"{_HAND_OVER_ANNOTATION}={_hand_over_value(reconcile, obj)}"])


def is_handed_away(reconcile: ReconcileWriter, obj: KubeObject) -> bool:
    """Return whether a person has handed an object over to nobody or to another operator."""
    value = obj.metadata.annotations.get(_HAND_OVER_ANNOTATION, "")
    names_another_operator = value.endswith(f"/{obj.uid}") and value != _hand_over_value(reconcile, obj)
    if value != "nobody" and not names_another_operator:
        return False
    # An operator that copies a parent's annotations to its objects has made no such decision.
    managers = set(managers_of(obj, ("metadata", "annotations", _HAND_OVER_ANNOTATION)))
    ours = {reconcile.writer.name, creator_name(reconcile), *contributors(reconcile, obj)}
    return not managers or not managers <= ours


def _hand_over_value(reconcile: ReconcileWriter, obj: KubeObject) -> str:
    """Return the value of `_HAND_OVER_ANNOTATION`. The uid keeps a copy or a namesake from being handed over too."""
    return f"{reconcile.writer.name}/{obj.uid}"
