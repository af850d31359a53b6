"""`Observer`: runs an informer for a single object, and reports each state of that object until a timeout.

`Observer.run` takes these steps:

1. `_sync` waits for the first list. That list is consistent, so it includes the caller's own latest write.
2. `_follow` reports the listed state, and then every change.
3. At the timeout, the informer may be backing off or reading from a dead connection. Unless it has just heard from the
   server, `_look` lists once more, so that "not yet" is never concluded from an outdated state.

The informer is private to the wait. It has no metrics registry, and no factory or probe knows about it.
"""

import asyncio
import json
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

from attrs import frozen

from informer._cache.failure_log import describe
from informer._cache.reflector import BUGS
from informer._client.http.transport import Transport
from informer._client.lister_watcher import ApiListerWatcher, explain_not_found
from informer._core import logs
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.concurrency.timers import EARLY
from informer._core.errors import ApiError, SyncError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, is_recreated, make_key
from informer._core.resource import Resource, built_in_kind, require_resource
from informer._core.selectors import name_selector
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.validator import PrivateDecoder
from informer._informers.options import InformerOptions
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._listerwatcher.protocol import Page, Withheld
from informer._listerwatcher.source_info import SourceInfo
from informer._listerwatcher.storage_errors import is_storage_error
from informer._models.read.reader import Reader
from informer._waits.polling import LATEST, PollingFallback

FRESH_SECONDS = 5.0
"""At the timeout, the informer's state is trusted if the server has confirmed it within this time."""
LOOK_SECONDS = 10.0
"""How long the list at the timeout may take, including its retries."""
_FINAL_STATE_SECONDS = 1.0
"""How long the watch may take to deliver a deletion that the list at the timeout has revealed."""


@frozen
class Absent:
    """The object does not exist.

    Attributes:
        final_state: The state in which the object was deleted, or None if no watch event has shown that state.
    """

    final_state: KubeObject | None = None


type Observation = KubeObject | QuarantinedObject | Absent
type Decide = Callable[[Observation], Awaitable[bool]]
"""Receives each observation, and returns whether the wait has succeeded."""


class Observer:
    """Observes one object, once.

    Args:
        api: The client to send the requests with.
        resource: The object's resource.
        name: The object's name.
        namespace: The object's namespace, or an empty string for a cluster-scoped resource.
        model: The class to decode into. Each observed `KubeObject` then is a `ModelledObject`.

    Attributes:
        subject: The resource and the key of the object, for messages.

    Raises:
        TypeError, ValueError: The arguments do not identify one object, or the model is not supported.
    """

    def __init__(
        self, api: Transport, resource: Resource, name: str, namespace: str, model: type[Any] | None = None
    ) -> None:
        _require_one_object(resource, name, namespace)
        self._resource = resource
        self._key = make_key(namespace, name)
        self.subject = f"{resource} {self._key}"
        # RBAC matches this selector against `resourceNames`, so a Role for just this object is enough.
        client = ApiListerWatcher(api.as_argument(), resource, namespace=namespace, field_selector=name_selector(name))
        explain_not_found(client, api)
        self._server = SourceInfo.of(client).origin.server
        self._fallback = PollingFallback(client, self._key)
        self._source = DegradedListerWatcher(self._fallback, decode=PrivateDecoder(_decoder(resource, model)))

    async def run(
        self,
        decide: Decide,
        seconds: float | None,
        recheck_period: float | None = None,
        *,
        preview: Decide | None = None,
    ) -> bool:
        """Pass each observation to `decide`. Return True as soon as `decide` does, and False at the timeout.

        `decide` runs in the calling task, and the timeout never interrupts it.

        Args:
            decide: Called at least once, unless this raises or `preview` succeeds.
            seconds: The timeout, or None for no timeout.
            recheck_period: If nothing has changed for this many seconds, the latest observation is repeated.
            preview: Replaces `decide` before the timeout, if there is a timeout and the API has no resource versions.

        Raises:
            SyncError: The server kept rejecting the first list, or the state at the timeout is unknown.
        """
        deadline = math.inf if seconds is None else _now() + seconds
        if seconds is None or seconds > 0:
            async with AsyncExitStack() as stack:
                informer = SharedInformer(self._source, options=InformerOptions(name=self._key))
                with logs.deduplicated():  # only for the informer's tasks, and not for the caller's condition
                    await stack.enter_async_context(informer)
                if await self._sync(informer, deadline):
                    period = recheck_period or math.inf
                    if preview is not None and self._fallback.unversioned and deadline < math.inf:
                        if await self._follow(informer, preview, deadline, period):
                            return True
                    elif (outcome := await self._follow(informer, decide, deadline, period)) is not None:
                        return outcome
        return await decide(await self._look())

    async def _sync(self, informer: SharedInformer[KubeObject], deadline: float) -> bool:
        """Wait for the first list, and return False if the deadline comes first."""
        try:
            async with _until(deadline):
                await informer.wait_for_sync()  # Without a timeout of its own, this also fails early for a 404.
        except TimeoutError:
            return False
        except SyncError as error:
            raise self._could_not_look(error.__cause__ or error) from error.__cause__
        return True

    async def _follow(
        self, informer: SharedInformer[KubeObject], decide: Decide, deadline: float, recheck_period: float
    ) -> bool | None:
        """Report the informer's changes. Return True on success, and False at the deadline.

        Return None instead of False if the latest observation may be outdated.
        """
        async with informer.changes() as changes:
            exists = runtime_of(informer).size or informer.health.quarantined
            latest = self._observation(await anext(changes)) if exists else Absent()
            while not await decide(latest):
                if _now() + EARLY >= deadline:
                    return await self._skip_to_end(changes, decide, latest)
                change = await _next_change(changes, min(deadline, _now() + recheck_period))
                if change is not None:
                    latest = self._observation(change)
                elif _now() + EARLY >= deadline:
                    return False if self._is_fresh(informer) else None
        return True

    async def _skip_to_end(
        self, changes: AsyncIterator[Change[KubeObject]], decide: Decide, latest: Observation
    ) -> bool:
        """Report the object's newest state, because `decide` took until the deadline and changes may be queued.

        A list cannot show the state in which an object was deleted, so that state is taken from the changes.
        """
        current = await self._look()
        if _was_deleted(latest, current):
            deadline = _now() + _FINAL_STATE_SECONDS
            while (change := await _next_change(changes, deadline)) is not None:
                if not isinstance(change, Removed):
                    continue
                skipped_last_state = change.final_state_unknown and change.object is not latest
                if skipped_last_state and await decide(change.object):
                    return True
                return await decide(self._observation(change))
        return await decide(current)

    def _observation(self, change: Change[KubeObject]) -> Observation:
        match change:
            case Added(obj, _) | Updated(_, obj, _):
                return self._require_ours(obj)
            case Removed(obj, final_state_unknown):
                return Absent(None if final_state_unknown else obj)
            case Quarantined(_, entry):
                return self._require_ours(entry)

    def _require_ours(self, found: KubeObject | QuarantinedObject) -> Observation:
        """Reject a namesake in some namespace, which the server lists if the `Resource` has the wrong scope."""
        if found.key != self._key:
            raise ValueError(
                f"{self._resource} is namespaced, but its Resource has namespaced=False;"
                " remove namespaced=False from it, and pass namespace="
            )
        return found

    def _is_fresh(self, informer: SharedInformer[KubeObject]) -> bool:
        health = informer.health
        watching = health.state == "live" and not self._fallback.polling
        return watching and health.seconds_since_contact <= FRESH_SECONDS

    async def _look(self) -> Observation:
        """List the object once, without the informer's backoff."""
        deadline = _now() + LOOK_SECONDS
        try:
            with logs.working_for(self._server), logs.deduplicated():
                async with _until(deadline):
                    page = await self._list_with_retries(deadline)
        except BUGS:
            raise
        except TimeoutError as error:
            raise SyncError(f"cannot read {self.subject}: no response within {LOOK_SECONDS:g} s") from error
        except Exception as error:  # the same errors that a reflector would retry
            raise self._could_not_look(error) from error
        if not page.items:
            return Absent()
        item = page.items[0]
        return self._require_ours(item.entry if isinstance(item, Withheld) else item.object)

    async def _list_with_retries(self, deadline: float) -> Page[KubeObject]:
        """List the object, and retry for as long as the server asks for a delay that ends before the deadline."""
        while True:
            try:
                return await self._list()
            except ApiError as error:
                delay = _retry_delay(error)
                if _now() + delay + EARLY >= deadline:
                    raise
            await asyncio.sleep(delay)

    async def _list(self) -> Page[KubeObject]:
        try:
            return await self._source.list(LATEST)
        except ApiError as error:
            if error.status != 401:
                raise
        # The token has expired during the watch, and the source has just refreshed it.
        return await self._source.list(LATEST)

    def _could_not_look(self, error: BaseException) -> SyncError:
        message = f"cannot read {self.subject}: {describe(error, self._resource)}"
        if isinstance(error, ApiError) and error.status == 403:
            message += "; a wait needs the RBAC verb `list`, and preferably `watch`, but not `get`"
        return SyncError(message)


def _was_deleted(before: Observation, after: Observation) -> bool:
    if isinstance(before, Absent):
        return False
    return isinstance(after, Absent) or is_recreated(before.uid, after.uid)


def _require_one_object(resource: Resource, name: str, namespace: str) -> None:
    """Reject arguments for which the server would return an empty list, which looks like a deleted object."""
    require_resource(resource)
    if not isinstance(name, str):
        raise TypeError(f"pass the object's name as a string, not a {type(name).__name__}")
    if not name or "/" in name or name != name.strip():
        raise ValueError(f"{name!r:.200} is not the name of an object; pass the name alone, and namespace= separately")
    if resource.namespaced and not namespace:
        raise ValueError(f"{resource} is namespaced: pass the namespace of {name!r:.200} as namespace=")


def _decoder(resource: Resource, model: type[Any] | None) -> Callable[[KubeObject], KubeObject]:
    """Return a function that gives a listed object its `kind` and `apiVersion`, and then reads it into the model.

    A list of a built-in kind omits both (kubernetes#3030). A condition needs them to reject the wrong kind at once.
    """
    kind = built_in_kind(resource)
    type_meta = json.dumps({"kind": kind, "apiVersion": resource.api_version}, separators=(",", ":")).encode()
    reader = None if model is None else Reader(model, resource)

    def decode(obj: KubeObject) -> KubeObject:
        if kind and "kind" not in obj:
            raw = b"%b,%b" % (type_meta[:-1], obj.raw.lstrip()[1:])
            obj = KubeObject(raw, obj.name, obj.namespace, obj.uid, obj.resource_version)
        return obj if reader is None else reader(obj)

    return decode


def _retry_delay(error: ApiError) -> float:
    """Return the seconds after which the server wants a list to be retried, or infinity if it is not retried.

    The first list of a new custom resource often gets a 429 with a Retry-After, because it starts the server's watch
    cache. Other errors are not retried, because the caller's timeout has already expired.
    """
    if is_storage_error(error):  # The server sends a 429 for as long as it cannot read a stored object.
        return math.inf
    if error.status == 429 and error.retry_after:
        return error.retry_after
    return math.inf


async def _next_change(changes: AsyncIterator[Change[KubeObject]], when: float) -> Change[KubeObject] | None:
    """Return the next change, or None if there is none by the event loop's time `when`."""
    try:
        async with _until(when):
            return await anext(changes)
    except TimeoutError:
        return None


def _until(when: float) -> asyncio.Timeout:
    return asyncio.timeout_at(None if when == math.inf else when)


def _now() -> float:
    return asyncio.get_running_loop().time()
