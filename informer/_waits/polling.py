"""`PollingFallback`: a source that simulates a watch with lists if it may not watch.

The Role of a program that used to poll often lacks the verb `watch`. An informer would report that as a failure and
retry with exponential backoff, so a wait would not notice that its Job has finished. Other APIs, such as
`metrics.k8s.io`, have no `resourceVersion` that a watch could start from.
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager

from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._listerwatcher.protocol import Bookmark, Deleted, Event, ListerWatcher, ListOptions, Page, WatchOptions
from informer._listerwatcher.source_info import SourceInfo

_log = logging.getLogger("informer.api")

POLL_SECONDS = 5.0
LATEST = ListOptions(resource_version="", limit=None)
"""The options of a consistent list in a single response."""
# RBAC rejects a watch with 403, and an API that has no such verb rejects it with 405.
_CANNOT_WATCH = frozenset({403, 405})


class PollingFallback:
    """Wraps a source that selects a single object.

    Args:
        source: The source to wrap.
        key: The key of the object.

    Attributes:
        polling: Whether the latest watch is simulated.
        unversioned: Whether the latest page from `list` had no `resourceVersion`.
    """

    def __init__(self, source: ListerWatcher[KubeObject], key: str) -> None:
        self._source = source
        self._key = key
        self._info = SourceInfo.of(source)
        self.polling = False
        self.unversioned = False

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._source.resource

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        """Fetch one page from the wrapped source. If it has no version, give it a placeholder, which the reflector needs."""
        page = await self._source.list(options)
        self.unversioned = not page.resource_version
        return Page(page.items, page.resource_version or "0", page.continue_token, page.unidentifiable)

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        """Open a real watch if that is possible, and otherwise a simulated watch."""
        async with AsyncExitStack() as stack:
            events = None if self.unversioned else await self._open_if_allowed(options, stack)
            self.polling = events is None
            if events is None:
                # If listing is forbidden too, this raises, so that the watch does not count as opened.
                page = await self._source.list(LATEST)
                events = await stack.enter_async_context(aclosing(self._poll(page, options.timeout)))
            yield events

    async def _open_if_allowed(
        self, options: WatchOptions, stack: AsyncExitStack
    ) -> AsyncIterator[Event[KubeObject]] | None:
        try:
            return await stack.enter_async_context(self._source.watch(options))
        except ApiError as error:
            if error.status not in _CANNOT_WATCH:
                raise
            if not self.polling:
                _log.info("a wait lists every %g s, because it cannot watch: %s", POLL_SECONDS, error)
            return None

    async def _poll(self, page: Page[KubeObject], seconds: float) -> AsyncGenerator[Event[KubeObject]]:
        """Yield the content of one list after another as events, and end after `seconds` like a real watch.

        The store ignores an item that has not changed, and the deletion of an object that it does not have.
        """
        clock = asyncio.get_running_loop().time
        ends_at = clock() + seconds
        while True:
            yield page.items[0] if page.items else Deleted(self._key, "", page.resource_version, None)
            yield Bookmark(page.resource_version)
            await asyncio.sleep(POLL_SECONDS)
            if clock() >= ends_at:
                return
            page = await self._source.list(LATEST)
