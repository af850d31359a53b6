"""Start the informers of a drain. They only make it faster, so it continues without any that RBAC does not permit.

An informer that gets 403 Forbidden retries forever, which would keep a `Manager` from becoming ready. So
`OptionalWatch.start` first tries one list and one watch itself (`_find_permitted_version`), and creates the informers
only if both succeed. Otherwise it logs what the permission would gain, and a later step tries again (`_on_failure`).
"""

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from contextvars import Context
from typing import Any, Final
from weakref import WeakMethod

from eviction._drains.send.requests import Client, Failures
from informer._cache.handlers import Registration
from informer._core.changes import Change
from informer._core.errors import ApiError, SyncError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._degraded.validator import PrivateDecoder
from informer._informers.factory import InformerFactory, setup_of
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._listerwatcher.protocol import ListOptions, WatchOptions

_log = logging.getLogger("eviction.drain")

_START_SECONDS: Final = 5.0
"""How long a step waits for the first permission check, and then again for the informers to sync."""
_RETRY_AFTER_TIMEOUT_SECONDS: Final = 60.0
_RETRY_AFTER_FORBIDDEN_SECONDS: Final = 300.0
_MAX_NODES_WATCHED_SEPARATELY: Final = 10


def pod_field_selectors(nodes: Collection[str] | None, pool_size: float) -> list[str]:
    """Return the pod informers' field selectors: one per node for a few nodes, or else one for all scheduled pods."""
    # Each watch occupies a connection, so leave most of the client's pool free for other requests.
    if nodes and len(nodes) <= min(_MAX_NODES_WATCHED_SEPARATELY, pool_size / 4):
        return [f"spec.nodeName={node}" for node in sorted(nodes)]
    return ["spec.nodeName!="]


class OptionalWatch:
    """The informers of one resource, which are created once the API server has permitted a list and a watch.

    Args:
        factory: Creates the informers.
        versions: The resource in each supported API version. The first version that the API server serves is used.
        field_selectors: One selector for each informer.
        decode: Decodes an object for the informers.
        on_change: The method that handles the changes that the informers report. The watch does not keep that method's
            object alive, and closes itself when the object is garbage-collected.
        benefit: The end of the warning "with the right to list and watch <resource>, ...".

    Attributes:
        informers: The informers. Empty until they have been created.
        retry_at: When `start` may next try to create them. Infinity once they exist, and after `close`.
    """

    def __init__(
        self,
        factory: InformerFactory,
        versions: Sequence[Resource],
        field_selectors: Sequence[str],
        decode: Callable[[KubeObject], Any],
        on_change: Callable[[Change[Any]], None],
        benefit: str,
    ) -> None:
        self._factory = factory
        self._versions = versions
        self._field_selectors = field_selectors
        self._decode = decode
        self._on_change = WeakMethod(on_change, self._on_collected)
        self._benefit = benefit
        self.informers: list[SharedInformer[Any]] = []
        self.retry_at = -math.inf
        self._handlers: list[Registration] = []
        self._failures = Failures()
        self._warned = False
        self._lock = asyncio.Lock()
        self._loop = asyncio.get_running_loop()

    @property
    def is_live(self) -> bool:
        """Whether the informers exist and are all receiving events."""
        return bool(self.informers) and all(informer.health.state == "live" for informer in self.informers)

    @property
    def will_retry_shortly(self) -> bool:
        """Whether the first attempt to start has failed with a transient error, and is retried within a second."""
        if self._failures.count != 1 or self._failures.rejections:
            return False
        return self.retry_at <= asyncio.get_running_loop().time() + 1

    async def start(self) -> None:
        """Create the informers if an attempt is due, and wait a few seconds for them to sync."""
        clock = asyncio.get_running_loop().time
        if self._failures.last and self._lock.locked():
            return  # all nodes wait for the first attempt, but a retry delays only the node that makes it
        async with self._lock:
            if clock() < self.retry_at:
                return
            try:
                # Give a slow API server more time with each attempt.
                async with asyncio.timeout(_START_SECONDS * (1 + min(self._failures.count, 3))):
                    resource = await self._find_permitted_version()
            except (ApiError, TimeoutError) as error:
                self.retry_at = clock() + self._on_failure(error)
                return
            await self._create_informers(resource)

    async def close(self) -> None:
        """Remove the handlers, and stop each informer that no other `Drainer` shares."""
        async with self._lock:
            self.retry_at = math.inf
            for informer, handler in zip(self.informers, self._handlers, strict=True):
                await handler.remove()
                if not runtime_of(informer).registrations:
                    await self._factory.remove_informer(informer)
            self.informers = []
            self._handlers = []

    def _handle(self, change: Change[Any]) -> None:
        if on_change := self._on_change():
            on_change(change)

    def _on_collected(self, _reference: object) -> None:
        """Hand the closing to the event loop, because the garbage collector can run anywhere, and in any thread."""
        if self.informers:
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._close_in_background, context=Context())

    def _close_in_background(self) -> None:
        lifetime = setup_of(self._factory).lifetime
        if not lifetime.ending:
            lifetime.spawn(self.close(), "close the watch of a dropped Drainer")

    async def _create_informers(self, resource: Resource) -> None:
        self.informers = [
            self._factory.informer(resource, field_selector=selector, decode=PrivateDecoder(self._decode))
            for selector in self._field_selectors
        ]
        self.retry_at = math.inf
        # The factory does not remove an informer that has a handler of this kind.
        self._handlers = [runtime_of(informer).add_stored_handler(self._handle, "drain") for informer in self.informers]
        with suppress(TimeoutError, SyncError):  # the drain polls until the informers are live
            async with asyncio.timeout(_START_SECONDS):
                for handler in self._handlers:
                    await handler.wait_for_sync()

    async def _find_permitted_version(self) -> Resource:
        """Return the first served version of the resource. Raise ApiError if it cannot be both listed and watched."""
        *preferred, oldest = self._versions
        for resource in preferred:
            try:
                await self._try_list_and_watch(resource)
            except ApiError as error:
                if error.status != 404:  # 404 means that this version is not served, as for policy/v1 before 1.21
                    raise
            else:
                return resource
        await self._try_list_and_watch(oldest)
        return oldest

    async def _try_list_and_watch(self, resource: Resource) -> None:
        client = Client(setup_of(self._factory).api, self._factory.on_unauthorized)
        source = client.source(resource, self._field_selectors[0])
        page = await source.list(ListOptions(limit=1))
        async with source.watch(WatchOptions(resource_version=page.resource_version, timeout=1)):
            pass

    def _on_failure(self, error: ApiError | TimeoutError) -> float:
        """Record a failed attempt to start, and return the seconds until the next attempt."""
        if isinstance(error, TimeoutError):
            self._failures.add(ApiError("no answer"))
            return _RETRY_AFTER_TIMEOUT_SECONDS
        self._failures.add(error)
        if error.status == 401:
            return self._failures.retry_in  # the credentials have expired, which says nothing about RBAC permissions
        if self._failures.rejections and not self._warned:
            self._warned = True
            _log.warning("with the right to list and watch %s, %s (%s)", self._versions[0].plural, self._benefit, error)
        return _RETRY_AFTER_FORBIDDEN_SECONDS if self._failures.needs_human else self._failures.retry_in
