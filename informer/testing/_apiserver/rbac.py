"""Generates an RBAC role from the requests that a program has made."""

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from attrs import evolve

from informer.controller._leaderelection.elector import own_namespace
from informer.testing._apiserver.requests import RecordedRequest

VERBS: Final = ("get", "list", "watch", "create", "update", "patch", "delete", "deletecollection")
# A program that creates a Lease later renews it, and one that creates an Event patches its count when it recurs. A test
# may end before that second request, so the first verb implies the second.
_FOLLOWS_CREATE: Final = {("coordination.k8s.io", "leases"): "update", ("", "events"): "patch"}


def move_lease(request: RecordedRequest, lease: str, namespace: str) -> RecordedRequest:
    """Return a request for the replicas' Lease as a pod in `namespace` would send it, and any other unchanged."""
    is_for_leases = (request.group, request.plural) == ("coordination.k8s.io", "leases")
    is_for_lease = is_for_leases and (request.name == lease or request.verb == "create")  # a POST has no name
    return evolve(request, namespace=namespace) if is_for_lease and request.namespace == own_namespace() else request


def role(
    name: str,
    requests: Sequence[RecordedRequest],
    namespace: str | None,
    plurals: Mapping[tuple[str, str], str],
    *,
    for_manager: bool,
) -> str:
    """Return a ClusterRole as YAML, or a Role if `namespace` is given. `plurals` maps (group, kind) to the plural."""
    # A Manager records an Event for each invalid object. Few tests have such an object, so a program that uses a
    # Manager gets the permission even if it recorded no Event.
    verbs: dict[tuple[str, str], set[str]] = {("", "events"): {"create", "patch"}} if for_manager else {}
    for request in requests:
        if not request.verb:
            continue  # discovery and health endpoints are open to every authenticated user
        if namespace is not None and request.namespace != namespace:
            where = f"namespace {request.namespace}" if request.namespace else "the whole cluster"
            raise ValueError(
                f"a Role in namespace {namespace!r} cannot allow {request.method} {request.path},"
                f" which is about {where}; call role() without namespace= to get a ClusterRole"
            )
        resource = f"{request.plural}/{request.subresource}" if request.subresource else request.plural
        needed = verbs.setdefault((request.group, resource), set())
        needed.add(request.verb)
        if request.status == 201 and request.verb in ("update", "patch"):
            needed.add("create")  # an apply or a PUT that creates an object also needs `create`
        if request.verb == "create" and (request.group, resource) in _FOLLOWS_CREATE:
            needed.add(_FOLLOWS_CREATE[request.group, resource])
    for group, resource, verb in _for_owner_references(requests, plurals):
        verbs.setdefault((group, resource), set()).add(verb)
    rules: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for (group, resource), found in sorted(verbs.items()):
        rules.setdefault((group, tuple(sorted(found, key=VERBS.index))), []).append(resource)
    kind = "ClusterRole" if namespace is None else "Role"
    lines = ["apiVersion: rbac.authorization.k8s.io/v1", f"kind: {kind}", "metadata:"]
    lines.append(f"  name: {json.dumps(name)}")
    if namespace is not None:
        lines.append(f"  namespace: {json.dumps(namespace)}")
    lines.append("rules:" if rules else "rules: []")
    for (group, needed_verbs), resources in rules.items():
        lines += [
            f"- apiGroups: {json.dumps([group])}",
            f"  resources: {json.dumps(resources)}",
            f"  verbs: {json.dumps(needed_verbs)}",
        ]
    return "\n".join(lines) + "\n"


def _for_owner_references(
    requests: Sequence[RecordedRequest], plurals: Mapping[tuple[str, str], str]
) -> Iterator[tuple[str, str, str]]:
    """Yield each (group, resource, verb) that the admission plugin OwnerReferencesPermissionEnforcement requires."""
    created_with: dict[str, list[str]] = {}
    for request in requests:
        if request.status not in {200, 201} or request.subresource:
            continue
        try:
            references = _owner_references(json.loads(request.body))
        except ValueError, LookupError, TypeError:
            continue
        for reference in references:
            group = reference.get("apiVersion", "").rpartition("/")[0]
            if reference.get("blockOwnerDeletion") and (plural := plurals.get((group, reference.get("kind")))):
                yield group, f"{plural}/finalizers", "update"
        owners = [reference.get("uid") for reference in references]
        if request.status == 201:
            created_with[request.path] = owners
            changes_owners = request._flag("force")  # a forced apply could also adopt an existing object
        else:
            changes_owners = request.verb == "patch" and created_with.get(request.path) != owners
        if owners and changes_owners:
            yield request.group, request.plural, "delete"


def _owner_references(body: Any) -> list[Any]:
    """Return the owner references in an object, in a merge patch, or among the values of a JSON Patch."""
    if not isinstance(body, list):
        return body["metadata"]["ownerReferences"] or []
    references: list[Any] = []
    for operation in body:
        if operation["op"] == "test" or not operation["path"].startswith("/metadata/ownerReferences"):
            continue
        value = operation.get("value")
        # An edit or a removal does not show its reference. An empty one stands for it, since the owners do change.
        references += value if isinstance(value, list) else [value if isinstance(value, dict) else {}]
    return references
