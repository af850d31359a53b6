"""The entry point of stage 1: encode the body of an apply, a create or a patch.

1. `json_values.JsonEncoder` makes a deep copy that has only JSON types. The copy protects the write from later changes
   to the original, and protects a shared template from our changes.
2. If the body contains model instances, `instances.InstanceWriter` compares them with the object that was read, so
   that the write changes only what the caller has changed.
3. `fix_micro_times` adjusts the few timestamps for which the server accepts only one format.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from functools import partial
from typing import Any

from informer._core.arguments import wrong_type
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.versions import is_older
from informer._models.read.reader import ModelledObject
from informer._models.write import write_back
from informer.controller._writes.encode.instances import InstanceWriter, ReconciledModel, StatusMode, StoredObject
from informer.controller._writes.encode.json_values import Body
from informer.controller._writes.reconcile_writer import ReconcileWriter

# For each resource, the fields of type MicroTime. The server rejects them unless they have six fractional digits.
_MICRO_TIMES: Mapping[tuple[str, str], Sequence[tuple[str, ...]]] = {
    ("coordination.k8s.io", "leases"): [("spec", "acquireTime"), ("spec", "renewTime")],
    ("coordination.k8s.io", "leasecandidates"): [("spec", "pingTime"), ("spec", "renewTime")],
    ("events.k8s.io", "events"): [("eventTime",), ("series", "lastObservedTime")],
    ("", "events"): [("eventTime",), ("series", "lastObservedTime")],
}


def encode_object(reconcile: ReconcileWriter, resource: Resource, body: Body) -> dict[str, Any]:
    """Encode a body that describes a whole object and names that object itself, as for an apply or a create.

    Raises:
        TypeError: A value has no JSON form. The message names its field.
        ValueError: The body contains itself.
    """
    require_body("body", body)
    encoded = _encode(reconcile, resource, body, partial(_stored_by_name, reconcile, resource), whole_object=True)
    metadata = encoded.get("metadata")
    if isinstance(metadata, dict):
        metadata.pop("managedFields", None)  # the server rejects an apply that has them
    elif metadata:
        raise wrong_type("the metadata of the body", metadata, "a dict, such as {'name': 'web'}")
    return encoded


def encode_patch(
    reconcile: ReconcileWriter, resource: Resource, key: str, patch: Body, status_mode: StatusMode | None = None
) -> dict[str, Any]:
    """Encode a merge patch for the object with this key. Give a `status_mode` if it goes to the status subresource.

    Raises:
        TypeError: A value has no JSON form. The message names its field. Or the patch is a JSON Patch, or is not for
            the status and has an instance of a class that the resource is read into.
        ValueError: The patch contains itself, or could lose or keep a field against the caller's intent.
    """
    reject_json_patch(patch)
    require_body("patch", patch)
    return _encode(
        reconcile,
        resource,
        patch,
        lambda _metadata: (_stored_status if status_mode else _stored)(reconcile, resource, key),
        whole_object=False,
        status_mode=status_mode,
    )


def encode_values(reconcile: ReconcileWriter, resource: Resource, values: Mapping[str, Any]) -> dict[str, Any]:
    """Encode values as in an apply, but without comparing them with a stored object, whose shape they do not have."""
    return _encode(reconcile, resource, values, lambda _metadata: StoredObject(None), whole_object=True)


def reject_read_classes(reconcile: ReconcileWriter, resource: Resource, value: Any) -> None:
    """Raise TypeError if a value has an instance of a class that the resource is read into."""
    instances = InstanceWriter(
        reconcile.writer,
        reconciled_model(reconcile),
        resource,
        whole_object=True,
        find_stored=lambda _metadata: StoredObject(None),
    )
    instances.reject_read_classes(value)


def reject_json_patch(patch: object) -> None:
    """Raise TypeError if the operations of a JSON Patch are given in place of a merge patch."""
    if isinstance(patch, dict):
        return
    is_operations = isinstance(patch, list | tuple) and any(isinstance(item, Mapping) for item in patch)
    is_their_text = isinstance(patch, str) and patch.lstrip().startswith("[")
    if is_operations or is_their_text:
        raise TypeError(
            f"a merge patch must be a dict, not a {type(patch).__name__}. To send a list of JSON Patch operations,"
            " call context.json_patch(resource, name, operations)"
        )


def locate(reconcile: ReconcileWriter, resource: Resource, metadata: dict[str, Any]) -> str:
    """Return the key of the object that some encoded metadata names, and fill in the default namespace."""
    key = reconcile.key_of(resource, metadata["name"], metadata.get("namespace") or "")
    if resource.namespaced:
        metadata["namespace"] = key.rpartition("/")[0]
    return key


def _encode(
    reconcile: ReconcileWriter,
    resource: Resource,
    body: Body,
    find_stored: Callable[[Mapping[str, Any]], StoredObject],
    *,
    whole_object: bool,
    status_mode: StatusMode | None = None,
) -> dict[str, Any]:
    instances = InstanceWriter(
        reconcile.writer, reconciled_model(reconcile), resource, whole_object, find_stored, status_mode
    )
    encoded = instances.encode(body)
    fix_micro_times(resource, encoded)
    return encoded


def reconciled_model(reconcile: ReconcileWriter) -> ReconciledModel | None:
    """Return the object being reconciled together with its model. None for a singleton."""
    reconciled = reconcile.reconciled
    if reconciled is None:
        return None
    seen = reconcile.observed.last_seen(reconciled.resource, reconcile.key)
    valid = seen if isinstance(seen, KubeObject) else None
    return ReconciledModel(reconciled.resource, valid, reconciled.reader, reconcile.instance)


def require_body(name: str, body: object) -> None:
    """Reject a value that cannot be encoded as a JSON object."""
    if body is None or isinstance(body, timedelta):
        raise wrong_type(name, body, "a dict or an instance of a model")
    if isinstance(body, str) and body:
        raise ValueError(f"{name} must be a dict or an instance of a model, not str; parse JSON or YAML first")


def _stored_by_name(reconcile: ReconcileWriter, resource: Resource, metadata: Mapping[str, Any]) -> StoredObject:
    if not metadata.get("name"):
        return StoredObject(None)
    return _stored(reconcile, resource, reconcile.key_of(resource, metadata["name"], metadata.get("namespace") or ""))


def _stored(reconcile: ReconcileWriter, resource: Resource, key: str) -> StoredObject:
    """Return the latest state that the caller can have read, together with the states that it is known to have read."""
    observed = reconcile.observed
    if reconcile.is_reconciled(resource, key):
        # Not a newer state from the cache: another writer's changes would look like changes that the caller reverts.
        found = observed.last_seen(resource, key)
    else:
        found = observed.newest(resource, key) or reconcile.writer.cached(resource, key)

    # The last `get` comes first, so that a controller can correct any value that it has just read in the status.
    baselines = [*reversed(reconcile.baselines.of(resource, key))]
    if not isinstance(found, KubeObject):
        return StoredObject(None, baselines=baselines)
    baselines = [baseline for baseline in baselines if baseline.read.uid == found.uid and baseline.instance is not None]
    may_be_decoded = observed.may_be_decoded(resource, found)
    if baselines and may_be_decoded:
        found = baselines[0].state
    reads = [read for read in reconcile.baselines.reads_of(resource, key) if read.instance is not None]
    return StoredObject(found, _is_current(reconcile, resource, found), baselines, may_be_decoded, reads)


def _stored_status(reconcile: ReconcileWriter, resource: Resource, key: str) -> StoredObject:
    """Like `_stored`, but also with baselines for the instances that the caller has taken from a lister."""
    stored = _stored(reconcile, resource, key)
    latest = stored.object
    if latest is None or reconcile.is_reconciled(resource, key):
        return stored
    explained = {change.after.resource_version for change in reconcile.own_changes.of(resource, key)}
    if reconcile.written_version(resource, key) not in {"", *explained}:
        return stored  # the fields of that write are unknown
    states = [read.state for read in reconcile.reads.states(resource, key) if not read.is_result]
    listed = [state for state in reversed(states) if isinstance(state, ModelledObject) and state.uid == latest.uid]
    is_unchanged = all(state.resource_version == latest.resource_version for state in listed)
    if is_unchanged and not stored.is_current and not reconcile.baselines.has_status_updates(resource, key):
        return stored  # the cache may lack an earlier reconcile's write, which an unchanged field is meant to undo
    baselines = reconcile.baselines.of_listed(resource, key, listed)
    candidates = [*stored.baselines, *baselines]
    if stored.baselines and len({one.read.resource_version for one in candidates}) == 1:
        candidates = [*stored.baselines]  # a `get` has read the same state, and choosing between reads is costly
    return stored._replace(baselines=candidates, reads=[*stored.reads, *baselines])


def _is_current(reconcile: ReconcileWriter, resource: Resource, state: KubeObject) -> bool:
    if is_older(state.resource_version, reconcile.written_version(resource, state.key)):
        return False
    if reconcile.observed.newest_if_current(resource, state.key) is not None:
        return True
    # After a write with an unknown outcome, the retried reconcile must send the same patch as the failed one.
    is_cached = state is reconcile.writer.cached(resource, state.key)
    return is_cached and not reconcile.observed.lacks_own_write(resource, state)


def fix_micro_times(resource: Resource, body: dict[str, Any]) -> None:
    """Give each MicroTime field of a body its six fractional digits, in place."""
    for *parents, name in _MICRO_TIMES.get((resource.group, resource.plural), ()):
        parent = body.get(parents[0]) if parents else body
        if isinstance(parent, dict) and name in parent:
            parent[name] = write_back.micro_time(parent[name])
