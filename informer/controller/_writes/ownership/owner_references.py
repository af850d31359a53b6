"""Decide which owner references are safe to send. A reference to a dead owner gets the object garbage collected.

The garbage collector looks an owner up by kind and name, in the object's namespace or at cluster scope, and compares
the uid. It deletes the object unless it finds at least one owner that is not being deleted in the foreground. For
`--cascade=orphan`, it removes the references from the dependents and then removes the owner's finalizer `orphan`. After
that, nothing on the owner shows that its dependents were meant to survive.

`safe_references` looks each owner up in the same way (`_look_up`), and keeps or drops its reference (`_is_safe`).
"""

from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any

from informer._core.arguments import describe_argument
from informer._core.errors import ApiError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, make_key
from informer._core.resource import Resource
from informer.controller._failures import DeletedError
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.reconcile_writer import FOREGROUND, ORPHAN, ReconcileWriter
from informer.controller._writes.send.kinds import stated_kind

type Reference = Mapping[str, Any]
"""One item of `metadata.ownerReferences`."""


class _OwnerState(Enum):
    """The result of looking up an owner. The value completes a sentence about the owner in a message."""

    ALIVE = "exists"
    FINALIZING = "is being deleted"
    CASCADING = "is being deleted with --cascade=orphan or foreground"
    ABSENT = "is gone, has another uid, or is in another namespace"
    UNKNOWN = (
        "was removed from its owners, and this operator cannot read whether it still exists; allow `get` on that kind"
    )
    OUT_OF_SCOPE = "is namespaced"


def references_of(obj: KubeObject | Mapping[str, Any] | None) -> list[Reference]:
    """Return the owner references of an object or a body."""
    if not obj:
        return []
    metadata = obj.get("metadata") or {}
    return list(metadata.get("ownerReferences") or ())


def controller_of(references: Sequence[Reference]) -> Reference | None:
    """Return the reference that has `controller: true`, if there is one."""
    return next((one for one in references if one.get("controller")), None)


def identity(reference: Reference) -> tuple[str, str, str, str]:
    """Return the API group, lower-case kind, name and uid of an owner.

    Raises:
        ValueError: The reference lacks one of them.
    """
    if not isinstance(reference, Mapping) or not all(map(reference.get, ("apiVersion", "kind", "name", "uid"))):
        # The owner itself may have been passed, and may be a Secret.
        given = (
            f"one with the keys {list(reference)}" if isinstance(reference, Mapping) else describe_argument(reference)
        )
        raise ValueError(f"an owner reference must be a dict with apiVersion, kind, name and uid, not {given}")
    return reference["apiVersion"].rpartition("/")[0], reference["kind"].lower(), reference["name"], reference["uid"]


async def controller_reference(reconcile: ReconcileWriter) -> Reference:
    """Return the owner reference that makes the reconciled object the controller of another object."""
    assert reconcile.reconciled
    resource = reconcile.reconciled.resource
    obj = reconcile.reconciled.object
    # Prefer the kind that the server sent, because the caller may have misspelled the kind in the `Resource`.
    kind = stated_kind(obj) if isinstance(obj, KubeObject) and not is_partial(obj) else ""
    return {
        "apiVersion": resource.api_version,
        "kind": kind or await reconcile.writer.kind_of(resource),
        "name": obj.name,
        "uid": obj.uid,
        "controller": True,
    }


def should_be_owned(reconcile: ReconcileWriter, resource: Resource, key: str, metadata: Mapping[str, Any]) -> bool:
    """Return whether `owned=True` makes the reconciled object the controller of an object with this metadata.

    Raises:
        ValueError: It would, but the object is outside the namespace of the reconciled object.
    """
    if reconcile.reconciled is None:
        return False  # a singleton has no object that could be the owner
    if "ownerReferences" in metadata:
        return False  # the caller has chosen the owners
    if reconcile.is_reconciled(resource, key):
        return False  # an object that owned itself would wait for itself in a foreground deletion
    _require_namespace_of_owner(resource, key, reconcile.key)
    return True


def _require_namespace_of_owner(resource: Resource, key: str, owner_key: str) -> None:
    """Raise ValueError if an owner is namespaced and the object is not in the same namespace."""
    if owner_key.rpartition("/")[0] not in {"", key.rpartition("/")[0]}:
        raise ValueError(
            f"{resource} {key} cannot be owned by {owner_key}: an owner must be in the same namespace or"
            " cluster-scoped, or else the garbage collector deletes the object. Do not set this owner reference,"
            " and pass owned=False if the call is apply(), create() or get_or_create()"
        )


async def safe_references(
    reconcile: ReconcileWriter,
    resource: Resource,
    key: str,
    wanted: Sequence[Reference],
    base: KubeObject | QuarantinedObject | None,
    *,
    trust_existing: bool,
) -> list[Reference]:
    """Return those of the wanted owner references that can be sent without getting the object garbage collected.

    Args:
        reconcile: The reconcile that makes the write.
        resource: The resource of the object to write.
        key: The key of the object to write.
        wanted: The references that the caller asked for.
        base: The state of the object, or None if the write is expected to create it.
        trust_existing: Accept the references that `base` already has without looking up their owners.

    Raises:
        ApiError: 409, because no owner is left. In a finalizer the write goes ahead without an owner instead, since
            the finalizer could otherwise never finish.
        ValueError: A reference is incomplete, names an owner that we know to be in another namespace, or gives a
            cluster-scoped object a namespaced owner.
    """
    if base:
        reconcile.history.add_owners(base)
    trusted = {*map(identity, references_of(base))} if trust_existing and isinstance(base, KubeObject) else set()

    safe = []
    rejection = None
    for reference in wanted:
        if identity(reference) in trusted:
            state = _OwnerState.ALIVE
        else:
            state = await _look_up(reconcile, resource, key, reference, live=base is not None)

        if _is_safe(reconcile, reference, state, base):
            safe.append(reference)
        elif state is _OwnerState.OUT_OF_SCOPE:
            raise ValueError(
                f"{resource} {key} is cluster-scoped and cannot be owned by a {reference['kind']}, which {state.value};"
                " leave that owner reference out, pass owned=False if the call is apply(), create() or get_or_create(),"
                " and delete the object in a finalizer"
            )
        else:
            rejection = _rejection(reconcile, f"{resource} {key}", reference, state) or rejection
    if rejection and not safe:
        raise rejection
    return safe


def _is_safe(
    reconcile: ReconcileWriter, reference: Reference, state: _OwnerState, base: KubeObject | QuarantinedObject | None
) -> bool:
    """Return whether a reference to an owner in this state may be sent."""
    if state is _OwnerState.FINALIZING:
        # A new object may be deleted along with its owner. An existing object may have been orphaned on purpose.
        return base is None
    if state is _OwnerState.OUT_OF_SCOPE:
        # The garbage collector ignores such a reference. If it is stored already, it is another client's mistake.
        return base is not None and any(one.uid == reference["uid"] for one in base.metadata.owner_references)
    if state is _OwnerState.UNKNOWN:
        # We cannot read the owner, so we trust the caller, unless the reference was removed from the object before.
        return base is None or not reconcile.history.has_lost_owner(base, reference["uid"])
    return state is _OwnerState.ALIVE


def _rejection(reconcile: ReconcileWriter, what: str, reference: Reference, state: _OwnerState) -> ApiError | None:
    """Return the error to raise if no safe owner is left, or None if the write may go ahead without this owner."""
    is_reconciled = reference["uid"] == reconcile.uid
    reconciled_is_gone = is_reconciled and state is _OwnerState.ABSENT
    if reconcile.finalizing and not reconciled_is_gone:
        return None
    error_type = DeletedError if is_reconciled else ApiError
    text = f"{what} is not written: its owner {reference['kind']} {reference['name']} {state.value}"
    return error_type(text, status=409, reason="Conflict")


async def _look_up(
    reconcile: ReconcileWriter, resource: Resource, key: str, reference: Reference, *, live: bool
) -> _OwnerState:
    """Look for an owner where the garbage collector will look for it.

    With `live`, the owner is read from the server. Otherwise a cached owner is good enough: the write creates a new
    object, so a stale answer cannot cause the loss of an existing one.
    """
    owner_resource = await _resource_of(reconcile, reference)
    if owner_resource is None:
        return _OwnerState.UNKNOWN
    namespace = key.rpartition("/")[0]
    if owner_resource.namespaced and not namespace:
        return _OwnerState.OUT_OF_SCOPE
    _reject_known_foreign_owner(reconcile, resource, key, reference, owner_resource)

    uid = reference["uid"]
    owner_key = make_key(namespace if owner_resource.namespaced else "", reference["name"])
    owner = None
    if reconcile.writer.cached(owner_resource, owner_key):  # an owner that has left the cache may have been deleted
        owner = reconcile.observed.newest(owner_resource, owner_key)
    if live or owner is None or owner.uid != uid:
        try:
            owner = await _read_owner(reconcile, owner_resource, owner_key)
        except ApiError as error:
            # For an owner that an informer watches, a 403 is a fault to report and not a permission we never had.
            is_watched = owner is not None or uid == reconcile.uid
            if error.status != 403 or is_watched:
                raise
            return _OwnerState.UNKNOWN
    return _state_of(owner, uid)


def _state_of(owner: KubeObject | None, uid: str) -> _OwnerState:
    if owner is None or owner.uid != uid:
        return _OwnerState.ABSENT
    if owner.metadata.deletion_timestamp is None:
        return _OwnerState.ALIVE
    if {ORPHAN, FOREGROUND} & {*owner.metadata.finalizers}:
        return _OwnerState.CASCADING
    return _OwnerState.FINALIZING


def _reject_known_foreign_owner(
    reconcile: ReconcileWriter, resource: Resource, key: str, reference: Reference, owner_resource: Resource
) -> None:
    """Raise ValueError if the owner is known to be in the reconciled object's namespace while the object is not.

    A reference has no namespace, so the lookup alone would report such an owner as deleted and hide the mistake.
    """
    if key.rpartition("/")[0] == reconcile.namespace:
        return
    uid = reference["uid"]
    nearby_key = make_key(reconcile.namespace, reference["name"])
    for candidate in (reconcile.object, reconcile.observed.newest(owner_resource, nearby_key)):
        if candidate and candidate.uid == uid:
            _require_namespace_of_owner(resource, key, candidate.key)
    # The reference may have been copied from the reconciled object, whose namespaced owners share its namespace.
    owners_of_reconciled = reconcile.object.metadata.owner_references if reconcile.object else ()
    if owner_resource.namespaced and any(one.uid == uid for one in owners_of_reconciled):
        _require_namespace_of_owner(resource, key, nearby_key)


async def _resource_of(reconcile: ReconcileWriter, reference: Reference) -> Resource | None:
    """Return the resource of an owner, preferring an API version that an informer watches. None if it is unknown."""
    if reconcile.reconciled and identity(reference)[:2] == identity(await controller_reference(reconcile))[:2]:
        return reconcile.reconciled.resource
    try:
        found = await reconcile.writer.kind_of.resource(reference["apiVersion"], reference["kind"])
    except ApiError as error:
        if error.status != 403:
            raise
        return None
    if found is None:
        return None
    watched = (informer.resource for informer in reconcile.writer.informers())
    return next((one for one in watched if (one.group, one.plural) == (found.group, found.plural)), found)


async def _read_owner(reconcile: ReconcileWriter, resource: Resource, key: str) -> KubeObject | None:
    try:
        return await reconcile.writer.read(resource, key)
    except ApiError as error:
        if error.status != 403:
            raise
    # If the operator applies this owner itself, it has the RBAC verb `patch` even without `get`.
    return await reconcile.writer.read_by_patch(resource, key)
