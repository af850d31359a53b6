"""The writes of all controllers of a manager: sent only while it may write, and known until the caches have seen them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Literal, NamedTuple, TypeAlias

from attrs import Factory, frozen

from informer.client.discovery import Discovery
from informer.client.http.single_request import request
from informer.client.lister_watcher import CallsApi
from informer.codec import raw_json
from informer.controller.failures import is_gone, replaced
from informer.controller.leaderelection.elector import Leadership
from informer.controller.writes.events import EventRecorder
from informer.controller.writes.merge_patch import encode
from informer.core.errors import ApiError, InformerError
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.core.selectors import name_selector
from informer.core.versions import is_older
from informer.informers.shared_informer import SharedInformer
from informer.listerwatcher import timeouts

_log = logging.getLogger("informer.controller")

Verb: TypeAlias = Literal["apply", "patch", "patch_status", "patch_scale", "delete"]
Outcome: TypeAlias = Literal["sent", "skipped", "refused"]

_MERGE = "application/merge-patch+json"
# The clients would write JSON with escapes that a YAML reader refuses, such as those of an emoji; of another type they take bytes.
_APPLY = "application/apply-patch+yaml; charset=utf-8"
_REQUESTS: Mapping[Verb, tuple[str, str, str]] = {  # method, subresource, content type
    "apply": ("PATCH", "", _APPLY),
    "patch": ("PATCH", "", _MERGE),
    "patch_status": ("PATCH", "/status", _MERGE),
    "patch_scale": ("PATCH", "/scale", _MERGE),
    "delete": ("DELETE", "", "application/json"),
}

ObjectId: TypeAlias = tuple[str, str, str]
"""Group, plural and key: an object is the same in all API versions."""


def object_id(resource: Resource, key: str) -> ObjectId:
    """Return what tells an object from all others."""
    return resource.group, resource.plural, key


class LastWrite(NamedTuple):
    """The last write of this process to an object. The version is empty after a deletion, and the uid too if no answer came."""

    uid: str = ""
    version: str = ""

    def is_in(self, state: KubeObject) -> bool:
        """True when a state is that of this write, or a later one."""
        return self.version == state.resource_version or is_older(self.version, state.resource_version)


@frozen
class Write:
    """One finished write, which caches will see a little later.

    Attributes:
        resource: What was written.
        key: Its key.
        uid: Its uid.
        version: As the server returned it.
        object: As the server returned it; None for a deletion.
    """

    resource: Resource
    key: str
    uid: str
    version: str
    object: KubeObject | None

    @property
    def removed(self) -> bool:
        """The object went with this write, which took the last finalizer off."""
        if self.object is None or self.object.metadata.deletion_timestamp is None or self.object.metadata.finalizers:
            return False
        return not self.object["metadata"].get("deletionGracePeriodSeconds")  # a pod may still be ending

    @property
    def states(self) -> set[tuple[str, str]]:
        """Uid and version of what handlers will hear because of this write; the version is empty once the object is gone."""
        return {(self.uid, self.version), *([(self.uid, "")] if self.object is None else [])}


class KindLookup:
    """Knows the kind of each resource; the server is asked where the `Resource` does not say it."""

    def __init__(self, api: CallsApi) -> None:
        self._discover = Discovery(api).kinds
        self._found: dict[Resource, str] = {}
        self._resources: dict[tuple[str, str], Resource] = {}

    async def __call__(self, resource: Resource) -> str:
        """Return the kind.

        Raises:
            ApiError: The server does not know the resource, or did not answer.
        """
        if not resource.kind and resource not in self._found:
            served = await self._discover(resource.group, resource.version)
            kind = next((one.kind for one in served if one.plural == resource.plural), "")
            if not kind:
                raise ApiError(f"the server has no {resource}", status=404, reason="NotFound")
            self._found[resource] = kind
        return resource.kind or self._found[resource]

    async def is_served(self, resource: Resource, api_version: str) -> bool:
        """True when the server has a resource in an API version now."""
        served = await self._discover(resource.group, api_version.rpartition("/")[2])
        return any(one.plural == resource.plural for one in served)

    async def resource(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource of a kind; None if the server has none."""
        name = (api_version, kind.lower())  # the garbage collector also knows each kind in lower case
        if name not in self._resources:
            group, _, version = api_version.rpartition("/")
            Resource(group, version, "any")  # refuses an author's text that would lead to another path
            served = await self._discover(group, version)
            self._resources |= {(api_version, one.kind.lower()): one.resource() for one in served}
        return self._resources.get(name)


@frozen(eq=False)
class Writer:
    """Sends the writes of all controllers of a manager.

    Attributes:
        api: The client.
        name: The field manager of everything that is written.
        leadership: Asked right before each write.
        informers: Returns every informer of the manager.
        kind_of: Knows the kinds of resources.
        events: Writes Events.
        count: Counts a write in the metrics.
        unseen: The last write to each object, of any run, until the caches have seen it. `Known` keeps it.
        blocking_refused: When the server last refused `blockOwnerDeletion`, by the owner's resource, the object's resource, and
            whether the object existed.
    """

    api: CallsApi
    name: str
    leadership: Leadership
    informers: Callable[[], Sequence[SharedInformer[Any]]]
    kind_of: KindLookup
    events: EventRecorder
    count: Callable[[Resource, Verb, Outcome], None] = lambda *_: None
    unseen: dict[ObjectId, LastWrite] = Factory(dict)
    blocking_refused: dict[tuple[Resource, Resource, bool], float] = Factory(dict)
    _warned: set[object] = Factory(set)

    def warn_once(self, text: str, same_as: object = None) -> None:
        """Log a warning unless it was logged before. `same_as`, or else the text, is kept, so it names no objects."""
        if (same_as or text) not in self._warned:
            self._warned.add(same_as or text)
            _log.warning("manager %s: %s", self.name, text)

    def caches(self, resource: Resource) -> list[SharedInformer[Any]]:
        """Return the informers of a resource."""
        return [informer for informer in self.informers() if informer.resource == resource]

    def find(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest state of an object in the caches; None if none of them has it."""
        newest = None
        for informer in self.caches(resource):
            try:
                found = informer.stored.get(key)
            except InformerError:  # it does not have it, or cannot read it
                continue
            if isinstance(found, KubeObject) and (newest is None or _tells_more(found, newest)):
                newest = found
        return newest

    async def read(self, resource: Resource, key: str) -> KubeObject | None:
        """Ask the server for an object. If its kind has an informer, by a LIST: the account may do that, and perhaps no GET."""
        get = partial(request, self.api, "GET", timeout=timeouts.ONE_OBJECT, sensitive=resource.sensitive)
        if not self.caches(resource):
            return await _unless_gone(get(_path(resource, key)))
        namespace, _, name = key.rpartition("/")
        answer = await get(resource.path(namespace or None), query={"fieldSelector": name_selector(name)})
        found = (KubeObject.parse(encode(item)) for item in raw_json.decode_json(answer)["items"] or ())
        return next((obj for obj in found if obj.key == key), None)  # some servers ignore the selector

    async def read_by_patch(self, resource: Resource, key: str) -> KubeObject | None:
        """Ask the server for an object with no other right than the one to apply it: by the dry run of an empty patch."""
        return await _unless_gone(self._request("patch", resource, key, {}, {"dryRun": "All"}))

    async def send(
        self, verb: Verb, resource: Resource, key: str, body: Mapping[str, Any] | bytes, query: Mapping[str, str]
    ) -> bytes:
        """Send one write, if this process may still write. `RunWriter.perform` limits its time.

        Raises:
            NotLeaderError: The lease is lost, or may be.
            ApiError: The server refused, or did not answer.
        """
        try:
            answer = await self._request(verb, resource, key, body, query)
        except (ApiError, asyncio.CancelledError):  # the second at the time limit
            self.count(resource, verb, "refused")
            raise
        self.count(resource, verb, "sent")
        return answer

    async def _request(
        self, verb: Verb, resource: Resource, key: str, body: Mapping[str, Any] | bytes, query: Mapping[str, str]
    ) -> bytes:
        self.leadership.check()
        method, subresource, content_type = _REQUESTS[verb]
        try:
            return await request(
                self.api,
                method,
                _path(resource, key) + subresource,
                body=body,
                content_type=content_type,
                query={"fieldManager": self.name, **query},
                timeout=None,  # each layer below would set a timer of its own
                sensitive=resource.sensitive,
            )
        except ApiError as error:
            # The server takes another uid for an attempt to change that field.
            if error.status == 422 and any(cause.get("field") == "metadata.uid" for cause in error.causes):
                raise replaced(f"{resource} {key}") from error
            raise


def _tells_more(one: KubeObject, other: KubeObject) -> bool:
    """True for the newer state, or for the same one from an informer that leaves out less."""
    if one.resource_version == other.resource_version:
        return len(one.raw) > len(other.raw)
    return is_older(other.resource_version, one.resource_version)


def _path(resource: Resource, key: str) -> str:
    namespace, _, name = key.rpartition("/")
    return resource.path(namespace or None, name)


async def _unless_gone(answer: Awaitable[bytes]) -> KubeObject | None:
    try:
        return KubeObject.parse(await answer)
    except ApiError as error:
        if is_gone(error):
            return None
        raise
