"""`Writer`: the access to the API server and to the caches that all controllers of one `Manager` share."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Literal
from weakref import WeakValueDictionary

from attrs import Factory, frozen

from informer._client.announcements import Announcement
from informer._client.discovery_cache import DiscoveryCache
from informer._client.http import single_request
from informer._client.http.transport import Transport
from informer._codec import raw_json
from informer._codec.json_equality import canonical_json
from informer._core.errors import ApiError, is_gone
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.selectors import name_selector
from informer._core.versions import is_older
from informer._informers.scope import Scope
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._listerwatcher import timeouts
from informer._models.read.reader import Reader
from informer.controller._failures import replaced
from informer.controller._leaderelection.leadership import Leadership
from informer.controller._writes.events import EventRecorder
from informer.controller._writes.send.kinds import KindLookup
from informer.controller._writes.send.request import Request
from informer.controller._writes.send.results import AppliedPart, LastWrite, ObjectId, object_id
lazy from informer._client.http.api_errors import status_error

_log = logging.getLogger("informer.controller")


_MAX_UNSEEN = 10_000
"""The most entries in `Writer.unseen`."""

type Outcome = Literal["sent", "skipped", "refused"]


@frozen(eq=False)
class Writer:
    """Sends the writes of all controllers of one `Manager`, and only while this process is the leader.

    Attributes:
        api: The Kubernetes client.
        name: The name of the `Manager`, which is the default field manager.
        leadership: Checked immediately before each write.
        informers: Returns all informers of the `Manager`'s factory.
        kind_of: Maps resources to kinds and back.
        events: Writes Events.
        count: Increments `informer_writes_total` for a resource, verb and outcome.
        awaited_informers: Returns the informers whose caches a reconcile waits for. Unlike `informers`, these include
            any that were made elsewhere, whose wrappers may alter objects and whose credentials may differ.
        reconciled_informers: Returns the informer of each controller that is not a singleton, by the controller's name.
        unseen: The last write to each object by any reconcile, kept until the caches have seen it. It also has the
            other writes of this library, and the states that `Context.get` has returned ahead of a cache.
        blocking_rejected_at: When the server last rejected `blockOwnerDeletion`. `BlockOwnerDeletion` maintains this.
        readers: The readers of the models that were passed to `Context.get` or `Context.edit`.
        discovery: The discovery documents that `Context.resource_for` has read.
        parts: The last part that was applied to each object, for as long as its key's `History` records that apply.
    """

    api: Transport
    name: str
    leadership: Leadership
    informers: Callable[[], Sequence[SharedInformer[Any]]]
    kind_of: KindLookup
    events: EventRecorder
    count: Callable[[Resource, str, Outcome], None]
    awaited_informers: Callable[[], Sequence[SharedInformer[Any]]]
    reconciled_informers: Callable[[], Mapping[str, SharedInformer[Any]]]
    unseen: dict[ObjectId, LastWrite] = Factory(dict)
    blocking_rejected_at: dict[tuple[Resource, Resource, bool], float] = Factory(dict)
    readers: dict[tuple[Resource, type], Reader[Any]] = Factory(dict)
    discovery: DiscoveryCache = Factory(lambda self: DiscoveryCache(self.api), takes_self=True)
    parts: WeakValueDictionary[ObjectId, AppliedPart] = Factory(WeakValueDictionary)
    _turns: WeakValueDictionary[tuple[str, ObjectId], asyncio.Lock] = Factory(WeakValueDictionary)
    _warned: set[object] = Factory(set)

    def warn_once(self, text: str, same_as: object = None) -> None:
        """Log a warning, unless one with the same `same_as` (by default, the same text) was logged before.

        That value is kept for the life of the process, so it must not contain the names of objects.
        """
        identity = same_as or text
        if identity not in self._warned:
            self._warned.add(identity)
            _log.warning("manager %s: %s", self.name, text)

    def reconciles(self, resource: Resource) -> bool:
        """Return whether a controller of the `Manager` reconciles a resource, in any API version."""
        reconciled = (informer.resource for informer in self.reconciled_informers().values())
        return any((one.group, one.plural) == (resource.group, resource.plural) for one in reconciled)

    def turn(self, group: str, resource: Resource, key: str) -> asyncio.Lock:
        """Return the lock for one group of calls to an object. It disappears with the last call that uses it."""
        return self._turns.setdefault((group, object_id(resource, key)), asyncio.Lock())

    # ------------------------------------------------------------------ the caches

    def informers_of(self, resource: Resource) -> list[SharedInformer[Any]]:
        """Return the informers that watch a resource."""
        plural = resource.plural  # comparing this first is much cheaper than comparing whole resources
        # `one.resource` would ask each wrapper of the source, although a factory's sources never change their answer.
        return [
            one
            for one in self.informers()
            if (watched := runtime_of(one).misses.resource) is resource
            or (watched.plural == plural and watched == resource)
        ]

    def cached(self, resource: Resource, key: str) -> KubeObject | None:
        """Return the newest state of an object in any synced cache, or None if no cache has it as a valid object."""
        newest = None
        for informer in self.informers_of(resource):
            scope = scope_of(informer, key.rpartition("/")[0])
            if scope is None or not scope.cache.synced:
                continue
            # A lister would raise for every object that does not exist yet, which is the common case here.
            item = scope.cache.state.items.get(key)
            if item is None or not isinstance(item.object, KubeObject):
                continue
            if newest is None or _is_better(item.object, newest):
                newest = item.object
        return newest

    def add_unseen(self, change: Announcement) -> None:
        """Stop trusting the cached states of an object that lack a change."""
        identity = object_id(change.resource, change.key)
        write = LastWrite(change.uid, change.version)
        earlier = self.unseen.pop(identity, write)
        # The responses to concurrent reconciles can arrive out of order, so the higher resourceVersion wins.
        self.unseen[identity] = earlier if is_older(write.version, earlier.version) else write
        if len(self.unseen) > _MAX_UNSEEN:
            del self.unseen[next(iter(self.unseen))]

    def cached_with_prefix(self, resource: Resource, key_prefix: str) -> list[KubeObject]:
        """Return the newest cached state of each object whose key has a prefix. This looks at every cached key."""
        keys: set[str] = set()
        for informer in self.informers_of(resource):
            scope = scope_of(informer, key_prefix.rpartition("/")[0])
            if scope is not None:
                keys.update(key for key in scope.cache.state.items if key.startswith(key_prefix))
        return [obj for key in keys if (obj := self.cached(resource, key))]

    # ------------------------------------------------------------------ the API server

    async def read(self, resource: Resource, key: str) -> KubeObject | None:
        """Fetch the live state of an object, or None if it does not exist.

        If the resource has an informer, this sends a LIST with a field selector. The informer proves that the operator
        has the RBAC verb `list`, whereas it may lack `get`.
        """
        get = partial(
            single_request.request, self.api, "GET", timeout=timeouts.ONE_OBJECT, sensitive=resource.sensitive
        )
        namespace, _, name = key.rpartition("/")
        if not self.informers_of(resource):
            return await _object_or_none(resource, key, get(resource.path(namespace or None, name)))
        response = await get(resource.path(namespace or None), query={"fieldSelector": name_selector(name)})
        items = decode_response(resource, key, response, _list_items)
        return next((obj for obj in items if obj.key == key), None)  # some servers ignore the field selector

    async def read_by_patch(self, resource: Resource, key: str, subresource: str = "") -> KubeObject | None:
        """Fetch an object with a dry run of an empty patch, which needs no RBAC verb besides `patch`."""
        return await self.dry_run(resource, key, Request.merge_patch({}, subresource))

    async def dry_run(self, resource: Resource, key: str, request: Request) -> KubeObject | None:
        """Return the object as a request would leave it, or None if it does not exist. The server stores nothing."""
        request = request._replace(query={**request.query, "dryRun": "All"})
        return await _object_or_none(resource, key, self._request(resource, key, request))

    async def send(self, resource: Resource, key: str, request: Request) -> bytes:
        """Send one write and count it in the metrics. The caller is responsible for a time limit.

        Raises:
            NotLeaderError: This process has lost the Lease, or may have lost it.
            ApiError: The server rejected the request or did not respond.
        """
        try:
            response = await self._request(resource, key, request)
        except ApiError, asyncio.CancelledError:  # the caller's time limit arrives as a cancellation
            self.count(resource, request.verb, "refused")
            raise
        self.count(resource, request.verb, "sent")
        return response

    async def _request(self, resource: Resource, key: str, request: Request) -> bytes:
        self.leadership.check()
        try:
            return await single_request.request(
                self.api,
                request.method,
                _path(resource, key, request),
                body=request.body,
                content_type=request.content_type,
                query={"fieldManager": self.name, **request.query},
                timeout=None,  # `Calls` has one timer for the whole call; a value here would add one per layer
                sensitive=resource.sensitive,
            )
        except ApiError as error:
            # If the object was recreated, the server reports our old uid as an attempt to change an immutable field.
            if error.status == 422 and any(cause.get("field") == "metadata.uid" for cause in error.causes):
                raise replaced(f"{resource} {key}") from error
            raise


def scope_of(informer: SharedInformer[Any], namespace: str) -> Scope[Any] | None:
    """Return the part of an informer that covers a namespace, or None if the informer does not watch it."""
    scopes = runtime_of(informer).scopes
    return scopes.get("") or scopes.get(namespace)


def _is_better(one: KubeObject, other: KubeObject) -> bool:
    """Return whether `one` is newer than `other`, or is the same version from an informer that strips fewer fields."""
    if one.resource_version == other.resource_version:
        return len(one.raw) > len(other.raw)
    return is_older(other.resource_version, one.resource_version)


def _path(resource: Resource, key: str, request: Request) -> str:
    namespace, _, name = key.rpartition("/")
    if request.method == "POST" and not request.subresource:
        return resource.path(namespace or None)
    path = resource.path(namespace or None, name)
    return f"{path}/{request.subresource}" if request.subresource else path


def decode_response[T](resource: Resource, key: str, response: bytes, decode: Callable[[bytes], T]) -> T:
    """Decode the body of a 2xx response.

    Raises:
        ApiError: `decode` raised ValueError, for example because the body is a proxy's login page.
    """
    with suppress(ValueError):
        return decode(response)
    raise status_error(f"{resource} {key}", 200, response, {}, sensitive=resource.sensitive)


def _list_items(response: bytes) -> list[KubeObject]:
    found = raw_json.decode_json(response)
    if not isinstance(found, dict) or not isinstance(found.get("items", ""), list | None):
        raise ValueError("the response is not a list")  # noqa: TRY004 - like any other malformed JSON
    return [KubeObject.parse(canonical_json(item)) for item in found["items"] or ()]


async def _object_or_none(resource: Resource, key: str, response: Awaitable[bytes]) -> KubeObject | None:
    try:
        return decode_response(resource, key, await response, KubeObject.parse)
    except ApiError as error:
        if is_gone(error):
            return None
        raise
