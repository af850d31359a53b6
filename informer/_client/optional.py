"""The source behind `optional=True`, which treats a resource that is not installed as empty."""

import asyncio
import builtins
import logging
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress

from attrs import Factory, define, evolve

from informer._client.hints import NotServedHint, similar_plural
from informer._client.http.transport import Transport
from informer._client.lister_watcher import ApiListerWatcher
from informer._client.served import (
    DISCOVERY_SECONDS,
    definition_is_gone,
    is_cluster_scoped,
    served_after_404,
    served_plurals,
)
from informer._core.errors import ApiError, not_served
from informer._core.invalid.problems import excerpt
from informer._core.objects import KubeObject
from informer._health.status import IN_OTHER_VERSIONS, NOT_INSTALLED, NOT_SERVED
from informer._listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    Items,
    ListOptions,
    OnItem,
    Page,
    WatchOptions,
    Withheld,
)
from informer._listerwatcher.source_info import SourceInfo

_log = logging.getLogger("informer.api")

POLL_SECONDS = 15.0
"""The interval between checks for a resource that is not installed."""
_RECHECK_SECONDS = 300.0
"""The interval between checks whether a missing resource was installed as cluster-scoped, or in another version."""
AGREEMENT_SECONDS = 600.0
AGREEMENT_ANSWERS = 10
"""How often in a row, and for how long, the resource must be reported missing before cached objects are dropped.

They are dropped at once if the CRD is confirmed to be gone.
"""


class OptionalListerWatcher:
    """Wraps a source, and returns an empty list with the version `NOT_INSTALLED` while the resource is not served.

    If the server has the kind in other API versions, the version is `IN_OTHER_VERSIONS` instead.

    A watch from either version polls the server, and fails with 410 once the resource appears. A real watch fails with
    410 once the resource disappears. In both cases the reflector simply lists again.

    Kubernetes deletes a CRD's objects before it removes the CRD. So if the resource disappears while objects remain,
    the 404 may come from the older of two API servers during an upgrade (kubernetes#98548). Unless the CRD is
    confirmed to be gone, that 404 is at first reported as an error, so the reflector keeps the objects and retries
    on new connections.
    """

    def __init__(self, source: ApiListerWatcher, api: Transport) -> None:
        self.resource = source.resource
        self.shard = source.shard
        self.metadata_only = source.metadata_only
        self._info = SourceInfo.of(source)
        self.selects = source.selects
        self._source = source
        self._api = api
        self._hint = NotServedHint(api, source.resource)
        self._recheck_at = 0.0
        self._placeholder_version = NOT_INSTALLED
        self._installed: bool | None = None
        self._present = _Keys()
        self._denied_at: builtins.list[float] = []

    async def list(self, options: ListOptions, /, *, on_item: OnItem[KubeObject] | None = None) -> Page[KubeObject]:
        """Fetch one page, or return an empty page if the resource is not installed."""
        if options.resource_version in NOT_SERVED:
            options = evolve(options, resource_version="")
        items: Items[KubeObject] = []
        hand_on = items.append if on_item is None else on_item

        def add(item: Item[KubeObject] | Withheld) -> None:
            self._present.add(item.key)
            hand_on(item)

        if not options.continue_token:
            self._present.begin_list()
        try:
            page = await self._source.list(options, on_item=add)
        except ApiError as error:
            if options.continue_token:  # Returning an empty last page would publish a partial list as complete.
                raise
            await self._require_not_installed(error)
            return Page([], self._placeholder_version)
        self._found()
        if not page.continue_token:
            self._present.end_list()
        return evolve(page, items=items)

    @asynccontextmanager
    async def watch(self, options: WatchOptions, /) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        """Open a watch. If the resource is not installed, poll for it instead, and yield only bookmarks."""
        async with AsyncExitStack() as stack:
            if options.resource_version in NOT_SERVED:
                await self._expire_if_installed(options)
            else:
                try:
                    events = await stack.enter_async_context(self._source.watch(options))
                except ApiError as error:
                    await self._require_not_installed(error)
                    if not options.send_initial_events:
                        raise ApiError(f"{self.resource} was uninstalled", status=410) from None
                else:
                    self._found()
                    yield await stack.enter_async_context(aclosing(self._follow(events, options)))
                    return
            yield await stack.enter_async_context(aclosing(self._poll(options)))

    async def _follow(
        self, events: AsyncIterator[Event[KubeObject]], options: WatchOptions
    ) -> AsyncGenerator[Event[KubeObject]]:
        if options.send_initial_events:
            self._present.begin_list()
        async for event in events:
            if isinstance(event, Deleted):
                self._present.discard(event.key)
            elif not isinstance(event, Bookmark):
                self._present.add(event.key)
            elif event.initial_events_end and options.send_initial_events:
                self._present.end_list()
            yield event

    async def _poll(self, options: WatchOptions) -> AsyncGenerator[Event[KubeObject]]:
        if options.send_initial_events:
            yield Bookmark(self._placeholder_version, initial_events_end=True)
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self._expire_if_installed(options)
            yield Bookmark(self._placeholder_version)

    async def _expire_if_installed(self, options: WatchOptions) -> None:
        page = await self.list(ListOptions(resource_version="", limit=1, request_timeout=options.request_timeout))
        if page.resource_version not in NOT_SERVED:
            raise ApiError(f"{self.resource} was installed", status=410)

    def _found(self) -> None:
        if self._installed is False:
            _log.info("%s is installed now", self.resource)
        self._installed = True
        self._denied_at.clear()

    async def _require_not_installed(self, error: ApiError) -> None:
        """Return if the error means that the resource is not installed, and otherwise raise.

        A 404 alone proves nothing, because an API server that is starting and a proxy that has lost its route also
        respond with it. Wrongly returning an empty list would tell every handler that all objects were deleted. So
        the first 404 must be confirmed by discovery, and if objects are cached, also by the absence of the CRD or by
        `_require_agreement`.
        """
        if error.status != 404:
            raise error
        now = asyncio.get_running_loop().time()
        if self._installed is False:
            if now >= self._recheck_at:
                await self._require_right_scope(error)
                await self._recheck_versions()
                self._recheck_at = now + _RECHECK_SECONDS
            return
        served = await served_after_404(self._api, self.resource, error, every_version=bool(self._present.keys))
        versions = [version for version, plurals in served.items() if self.resource.plural in plurals]
        if self.resource.version in versions:
            self._denied_at.clear()
            await self._require_right_scope(error)
            raise ApiError(f"{error}, although the server's discovery has the kind")
        others = f"the server has it only as {excerpt(', '.join(versions))}"
        # The objects still exist under another version, so they must not look deleted.
        if versions and self._installed:
            raise not_served(f"{self.resource} is no longer served; {others}", reason=error.reason)
        if self._present.keys and not await definition_is_gone(self._api, self.resource):
            self._require_agreement(error)
        level = logging.WARNING if versions else logging.INFO
        text = "%s is not installed%s; its informer is empty until it is"
        _log.log(level, text, self.resource, f" ({others})" if versions else "")
        if not versions and (similar := similar_plural(self.resource.plural, served.get(self.resource.version, ()))):
            _log.info(
                "%s may be misspelled. The server does have %s: check the plural", self.resource, excerpt(similar)
            )
        self._installed = False
        self._present = _Keys()
        self._placeholder_version = IN_OTHER_VERSIONS if versions else NOT_INSTALLED
        self._recheck_at = now + _RECHECK_SECONDS

    async def _recheck_versions(self) -> None:
        """Find out whether other API versions have gained or lost the kind. If discovery fails, assume no change."""
        with suppress(ApiError, TimeoutError):
            async with asyncio.timeout(DISCOVERY_SECONDS):
                served = await served_plurals(self._api, self.resource, every_version=False)
            is_served = any(self.resource.plural in plurals for plurals in served.values())
            self._placeholder_version = IN_OTHER_VERSIONS if is_served else NOT_INSTALLED

    async def _require_right_scope(self, error: ApiError) -> None:
        """Raise the 404 with a hint if it comes from requesting a cluster-scoped resource in a namespace."""
        if self._info.origin.namespace and await is_cluster_scoped(self._api, self.resource):
            await self._hint.add_to(error)
            raise error

    def _require_agreement(self, error: ApiError) -> None:
        """Raise until the resource has been reported missing often enough and for long enough.

        The error has no status code, because a 404 would make the reflector discard its resource version and list
        again.
        """
        times = self._denied_at
        times.append(asyncio.get_running_loop().time())
        if len(times) < AGREEMENT_ANSWERS or times[-1] - times[0] < AGREEMENT_SECONDS:
            raise ApiError(
                f"{error}; this API server lacks the kind, but another may have it. Its objects stay in the cache unless"
                f" every answer for {AGREEMENT_SECONDS / 60:g} minutes says the same"
            )


@define
class _Keys:
    """The keys of the objects that this source has delivered and has not seen deleted."""

    keys: set[str] = Factory(set)
    _listed: set[str] | None = None

    def begin_list(self) -> None:
        self._listed = set()

    def end_list(self) -> None:
        if self._listed is not None:
            self.keys, self._listed = self._listed, None

    def add(self, key: str) -> None:
        self.keys.add(key)
        if self._listed is not None:
            self._listed.add(key)

    def discard(self, key: str) -> None:
        self.keys.discard(key)
        if self._listed is not None:
            self._listed.discard(key)
