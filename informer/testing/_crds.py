"""Makes a `FakeCluster` serve the resource that a stored CustomResourceDefinition (CRD) describes."""

from collections.abc import Collection, Mapping
from typing import Any

from informer._core.resource import Resource
from informer.resources import CUSTOM_RESOURCE_DEFINITIONS
from informer.testing._cluster import FakeCluster


def install(cluster: FakeCluster, name: str, crd: Mapping[str, Any] | None, served: Collection[Resource]) -> None:
    """Add and remove resources so that they match one CRD, and mark that CRD as established.

    Args:
        cluster: The cluster in which the CRD has just been written.
        name: The name of the CRD, which is `plural.group`.
        crd: The stored CRD, or None if it was deleted.
        served: All resources that the cluster serves.
    """
    try:
        wanted = {} if crd is None else _served_versions(name, crd["spec"])
    except AttributeError, LookupError, TypeError, ValueError:
        return  # the fake validates no values, so a malformed CRD is stored, but it is never established
    present = {resource.version: resource for resource in served if f"{resource.plural}.{resource.group}" == name}
    for version in present.keys() - {resource.version for resource in wanted}:
        cluster.remove_resource(present[version])
    for resource, subresources in wanted.items():
        if resource.version not in present:
            cluster.add_resource(resource, status="status" in subresources, scale="scale" in subresources)
    if crd is not None:
        # This write calls `install` once more, and the second patch is a no-op.
        cluster.patch(CUSTOM_RESOURCE_DEFINITIONS, name, {"status": _established(crd)})


def _served_versions(name: str, spec: Mapping[str, Any]) -> Mapping[Resource, Collection[str]]:
    """Return the resource of each served version, with the names of its subresources."""
    names = spec["names"]
    if name != f"{names['plural']}.{spec['group']}":
        raise ValueError("the name of a CRD must be plural.group")
    namespaced = {"Namespaced": True, "Cluster": False}[spec["scope"]]
    found = {}
    for version in spec["versions"]:
        if version.get("served"):
            resource = Resource(
                spec["group"], version["name"], names["plural"], kind=names["kind"], namespaced=namespaced
            )
            found[resource] = version.get("subresources") or {}
    return found


def _established(crd: Mapping[str, Any]) -> Mapping[str, Any]:
    true = {"status": "True", "lastTransitionTime": crd["metadata"]["creationTimestamp"]}
    accepted = "the initial names have been accepted"
    return {
        "acceptedNames": crd["spec"]["names"],
        "conditions": [
            {"type": "NamesAccepted", **true, "reason": "NoConflicts", "message": "no conflicts found"},
            {"type": "Established", **true, "reason": "InitialNamesAccepted", "message": accepted},
        ],
    }
