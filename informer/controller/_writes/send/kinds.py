"""Map between resources and kinds, using API discovery."""

import re

from informer._client.discovery import Discovery
from informer._client.http.transport import Transport
from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError, not_served
from informer._core.objects import KubeObject
from informer._core.resource import Resource, built_in_kind

_KIND_AT_START = re.compile(rb'\{(?:"apiVersion":"[\w./-]++",)?"kind":"(\w++)"')


def stated_kind(obj: KubeObject) -> object:
    """Return an object's `kind`, or None. The API server usually writes it first, so the rest need not be scanned."""
    found = _KIND_AT_START.match(obj.raw)
    return found[1].decode() if found else obj.get("kind")


class KindLookup:
    """Maps resources to kinds and back, like client-go's RESTMapper. Successful lookups are cached."""

    def __init__(self, api: Transport) -> None:
        self._discover = Discovery(api).kinds
        self._kinds: dict[Resource, str] = {}
        self._resources: dict[tuple[str, str], Resource] = {}

    async def __call__(self, resource: Resource) -> str:
        """Return the kind of a resource. Discovery is used only if the `Resource` does not state its kind.

        Raises:
            ApiError: The server does not serve the resource, or did not respond.
        """
        if resource.kind:
            return resource.kind
        if resource not in self._kinds:
            served = await self._discover(resource.group, resource.version)
            kind = next((one.kind for one in served if one.plural == resource.plural), "")
            if not kind:
                raise not_served(f"the server has no {resource}", reason="NotFound")
            self._kinds[resource] = kind
        return self._kinds[resource]

    async def matches(self, resource: Resource, kind: str) -> bool:
        """Return whether a resource has a kind, in any case. False if that is unknown because it is not installed."""
        try:
            return (await self(resource)).lower() == kind.lower()
        except ApiError as error:
            if error.status != 404:
                raise
            return False

    def with_type_meta(self, resource: Resource, obj: KubeObject) -> KubeObject:
        """Add `apiVersion` and `kind`, which the LIST items of built-in kinds lack (kubernetes#3030).

        A skipped write returns such an item from a cache, and callers build owner references from the result. This
        does not use discovery, because a write that is skipped must not fail on a request that it does not need.
        """
        if stated_kind(obj):
            return obj
        kind = resource.kind or self._kinds.get(resource) or built_in_kind(resource)
        if not kind:
            return obj
        return KubeObject.parse(canonical_json(obj.to_dict() | {"apiVersion": resource.api_version, "kind": kind}))

    async def is_served(self, resource: Resource, api_version: str) -> bool:
        """Return whether the server currently serves a resource in the given API version."""
        served = await self._discover(resource.group, api_version.rpartition("/")[2])
        return any(one.plural == resource.plural for one in served)

    async def resource(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource of a kind, or None if the server does not serve that kind."""
        name = (api_version, kind.lower())  # the garbage collector also accepts a kind in lower case
        if name not in self._resources:
            group, _, version = api_version.rpartition("/")
            Resource(group, version, "any")  # raises for an apiVersion that would redirect the request to another path
            served = await self._discover(group, version)
            self._resources |= {(api_version, one.kind.lower()): one.resource() for one in served}
        return self._resources.get(name)
