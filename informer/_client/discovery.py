"""Reads the API server's discovery documents to find out which resources it serves."""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from attrs import define, field, frozen

from informer._client.http.single_request import request
from informer._client.http.transport import Transport
from informer._codec import raw_json
from informer._core.errors import ApiError
from informer._core.resource import Resource
from informer._listerwatcher import timeouts
lazy from informer._client.http.api_errors import status_error

_AT_ONCE = 10
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


@frozen
class Kind:
    """One resource in one API version, as discovery describes it."""

    group: str
    version: str
    plural: str
    kind: str
    namespaced: bool
    singular: str = ""
    short_names: tuple[str, ...] = ()
    verbs: frozenset[str] = frozenset()
    has_status: bool = False

    def is_called(self, name: str) -> bool:
        """Return whether a lower-case name is this resource's plural, singular or kind."""
        return name in {self.plural, self.singular, self.kind.lower()}

    @property
    def full_name(self) -> str:
        """The fully qualified name, `plural.version.group`."""
        return ".".join(part for part in (self.plural, self.version, self.group) if part)

    def resource(self) -> Resource:
        """Return the corresponding `Resource`.

        Raises:
            ValueError: The server reported a name that cannot appear in a URL path.
        """
        return Resource(self.group, self.version, self.plural, kind=self.kind, namespaced=self.namespaced)


@define
class Discovery:
    """Fetches discovery documents on demand.

    Attributes:
        failures: The error for each group whose document could not be read, for example because its aggregated API
            server is down. The results still contain the other groups.
    """

    _api: Transport
    failures: dict[str, ApiError] = field(factory=dict)
    _everything: Sequence[Sequence[Kind]] = ()

    async def kinds(self, group: str, version: str) -> Sequence[Kind]:
        """Return the resources in one version of a group. The result is empty if the server does not have that version.

        Raises:
            ApiError: The request failed with an error other than 404.
        """
        found = await self._find(f"{_root(group)}/{version}")
        entries = [entry for entry in _objects(found, "resources") if _text(entry, "name")]
        # Names with a slash are subresources.
        names = {entry["name"] for entry in entries}
        return [_kind(group, version, entry, names) for entry in entries if "/" not in entry["name"]]

    async def versions(self, group: str) -> Sequence[str]:
        """Return the versions of a group, with the preferred one first. The result is empty for an unknown group.

        Raises:
            ApiError: The request failed with an error other than 404.
        """
        found = await self._find(_root(group))
        return _versions(found) if group else _texts(found, "versions")

    async def everything(self) -> Sequence[Sequence[Kind]]:
        """Return two lists: the resources in each group's preferred version, and those in all other versions.

        Raises:
            ApiError: The list of groups could not be read.
        """
        if not self._everything:
            groups = await self._groups()
            preferred = [(group, version) for group, versions in groups.items() for version in versions[:1]]
            others = [(group, version) for group, versions in groups.items() for version in versions[1:]]
            self._everything = [await self.kinds_of(preferred), await self.kinds_of(others)]
        return self._everything

    async def group_names(self) -> Sequence[str]:
        """Return the names of all API groups except the core group."""
        return [_text(group, "name") for group in _objects(await self._find("/apis"), "groups")]

    async def _groups(self) -> Mapping[str, Sequence[str]]:
        core = {"": await self.versions("")}
        found = await self._find("/apis")
        if found:
            return core | {_text(group, "name"): _versions(group) for group in _objects(found, "groups")}
        # A standalone apiextensions-apiserver does not serve a list of groups, so derive the groups from its CRDs.
        crds = _objects(await document(self._api, CRDS), "items")
        groups = sorted({_text(crd.get("spec"), "group") for crd in crds})
        return core | {group: await self.versions(group) for group in groups} | {"apiextensions.k8s.io": ("v1",)}

    async def kinds_of(self, versions: Iterable[tuple[str, str]]) -> Sequence[Kind]:
        """Return the kinds of several `(group, version)` pairs.

        A pair that cannot be read is recorded in `failures`.
        """
        limit = asyncio.Semaphore(_AT_ONCE)

        async def ask(group: str, version: str) -> Sequence[Kind]:
            async with limit:
                try:
                    return await self.kinds(group, version)
                except ApiError as error:
                    self.failures[group] = error
                    return ()

        answers = await asyncio.gather(*(ask(group, version) for group, version in versions))
        return [kind for kinds in answers for kind in kinds]

    async def _find(self, path: str) -> Mapping[str, Any]:
        """Return the document at a path, or an empty mapping if the server responds with 404."""
        try:
            return await document(self._api, path)
        except ApiError as error:
            if error.status == 404:
                return {}
            raise


async def document(api: Transport, path: str) -> Mapping[str, Any]:
    """GET a path and return its JSON object.

    Raises:
        ApiError: The request failed, or the response is not a JSON object.
    """
    body = await request(api, "GET", path, timeout=timeouts.ONE_OBJECT)
    try:
        found = raw_json.decode_json(body)
    except ValueError:
        found = None
    if not isinstance(found, dict):
        raise status_error(f"GET {path}", 200, body, {})
    return found


def _root(group: str) -> str:
    return f"/apis/{group}" if group else "/api"


def _kind(group: str, version: str, entry: Mapping[str, Any], names: Collection[str]) -> Kind:
    return Kind(
        group,
        version,
        _text(entry, "name"),
        _text(entry, "kind"),
        bool(entry.get("namespaced")),
        _text(entry, "singularName"),
        tuple(_texts(entry, "shortNames")),
        frozenset(_texts(entry, "verbs")),
        has_status=f"{entry['name']}/status" in names,
    )


def _versions(group: Mapping[str, Any]) -> Sequence[str]:
    preferred = _text(group.get("preferredVersion"), "version")
    named = [_text(version, "version") for version in _objects(group, "versions")]
    return sorted((name for name in named if name), key=lambda name: name != preferred)


# Aggregated API servers may send malformed documents, so these helpers treat a value of the wrong type as absent.


def _objects(found: Any, name: str) -> Iterable[Mapping[str, Any]]:
    entries = found.get(name) if isinstance(found, Mapping) else None
    return [entry for entry in entries if isinstance(entry, Mapping)] if isinstance(entries, list) else []


def _texts(found: Mapping[str, Any], name: str) -> Sequence[str]:
    entries = found.get(name)
    return [entry for entry in entries if isinstance(entry, str)] if isinstance(entries, list) else []


def _text(found: Any, name: str) -> str:
    text = found.get(name) if isinstance(found, Mapping) else None
    return text if isinstance(text, str) else ""
