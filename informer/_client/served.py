"""Finds out why the API server responds with 404 for a whole resource. A failed request never counts as proof."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from informer._client.discovery import CRDS, document
from informer._client.http.single_request import request
from informer._client.http.transport import Transport
from informer._core.errors import ApiError, is_gone
from informer._core.resource import Resource
from informer._listerwatcher import timeouts

DISCOVERY_SECONDS = 5.0
"""How long a check whose result is optional may delay its caller."""
_API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
_CUSTOM_K8S_GROUPS = (".networking.k8s.io", ".storage.k8s.io", "autoscaling.k8s.io")
"""The suffixes of `k8s.io` groups that are defined by CRDs and not built in, such as the Gateway API's group."""


async def is_cluster_scoped(api: Transport, resource: Resource) -> bool:
    """Return whether discovery lists the resource as cluster-scoped. Return False if discovery cannot be read."""
    root = "/apis" if resource.group else "/api"
    try:
        async with asyncio.timeout(DISCOVERY_SECONDS):
            kinds = _entries(await document(api, f"{root}/{resource.api_version}"), "resources")
    except ApiError, TimeoutError:
        return False
    return any(kind.get("name") == resource.plural and kind.get("namespaced") is False for kind in kinds)


async def definition_is_gone(api: Transport, resource: Resource) -> bool:
    """Return whether the resource needs a CRD or an APIService, and neither exists.

    Both are stored in etcd, so every API server gives the same result, whatever its version.
    """
    group = resource.group
    if "." not in group or (group.endswith(".k8s.io") and not group.endswith(_CUSTOM_K8S_GROUPS)):
        return False  # The group may be built into a newer API server, without any CRD.
    name = f"{resource.plural}.{group}"
    try:
        await document(api, f"{CRDS}/{name}")
    except ApiError as error:
        if not is_gone(error, name):
            return False
    else:
        return False
    try:
        spec = (await document(api, f"{_API_SERVICES}/{resource.version}.{group}")).get("spec")
    except ApiError as error:
        return error.status == 404  # Not `is_gone`: a server without the APIService resource has none either.
    # An APIService without a `service` is registered automatically for the group's other CRDs, and serves nothing
    # itself.
    return isinstance(spec, dict) and not spec.get("service")


async def served_after_404(
    api: Transport, resource: Resource, error: ApiError, *, every_version: bool
) -> Mapping[str, Sequence[str]]:
    """Return `served_plurals`, to explain a 404 for the resource.

    Raises:
        ApiError: Discovery has failed. The error has no status, so that no caller takes it for the resource's response.
    """
    try:
        return await served_plurals(api, resource, every_version=every_version)
    except ApiError as cause:
        raise ApiError(f"{error}; the server cannot say if the kind is installed: {cause}") from None


async def served_plurals(api: Transport, resource: Resource, *, every_version: bool) -> Mapping[str, Sequence[str]]:
    """Return the plurals that the server serves in each version of the resource's group.

    Args:
        api: The client.
        resource: The resource whose group is read.
        every_version: Require discovery to work for the group's other versions too. An uninstalled add-on can leave a
            dead APIService for one of them, which matters only if the cache has objects that might be served there.

    Raises:
        ApiError: The server is not ready, or a required discovery document cannot be read.
    """
    try:
        await request(api, "GET", "/readyz", timeout=timeouts.ONE_OBJECT)
    except ApiError as error:
        if error.status not in {403, 404}:  # A gateway may forbid or hide `/readyz`.
            raise
    versions = ["v1"]
    if resource.group:
        listed = _entries(await document(api, "/apis"), "groups")
        groups = [group for group in listed if group.get("name") == resource.group]
        versions = [str(one.get("version")) for group in groups for one in _entries(group, "versions")]
    root = f"/apis/{resource.group}" if resource.group else "/api"
    served = {}
    for version in versions:
        try:
            kinds = _entries(await document(api, f"{root}/{version}"), "resources")
        except ApiError:
            if every_version or version == resource.version:
                raise
        else:
            served[version] = [str(kind.get("name")) for kind in kinds]
    return served


def _entries(found: Mapping[str, Any], member: str) -> Sequence[Mapping[str, Any]]:
    """Return a list field of a discovery document. Raise if it is malformed: treating it as empty would empty the
    cache.
    """
    entries = (found[member] or []) if member in found else None
    if not isinstance(entries, list) or not all(isinstance(entry, dict) for entry in entries):
        raise ApiError(f"its discovery has no list of {member}")
    return entries
