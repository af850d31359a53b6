"""`ApiListerWatcher`, which lists and watches a resource on an API server through the caller's `ApiClient`.

Only the client's `call_api` method is used, because it applies the authentication, proxy and TLS settings and still
returns the raw response. The clients' own `watch` helpers do not check the status code, reconnect without backoff,
and deserialize every object.
"""

import asyncio
import logging
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, contextmanager
from functools import partial
from typing import Any

from attrs import evolve

from informer._client.adapters.api_client import find_api_client
from informer._client.decoder import ItemDecoder
from informer._client.hints import NotServedHint
from informer._client.http import streaming
from informer._client.http.body import READ_AHEAD, Body, has_overflowed
from informer._client.http.transport import REFRESH_SECONDS, CallsApi, NoFreshTokenError, Transport
from informer._client.list_reader import ListReader
from informer._client.selection import KindFilter, Selection
from informer._client.watch_reader import WatchReader
from informer._core.arguments import require_number
from informer._core.errors import ApiError
from informer._core.objects import KubeObject
from informer._core.redaction.hidden_variables import hiding_variables
from informer._core.resource import Resource, require_resource
from informer._listerwatcher import activity, timeouts
from informer._listerwatcher.protocol import Event, Items, ListOptions, OnItem, Page, WatchOptions
from informer._listerwatcher.shard import Shard, require_shard
from informer._listerwatcher.source_info import Origin, SourceInfo

_log = logging.getLogger("informer.api")

_JSON = "application/json"
# The Accept header that asks for metadata only. The placeholder is `PartialObjectMetadata` or its list kind.
_METADATA_ONLY = "application/json;as={};g=meta.k8s.io;v=v1"
# A load balancer picks an API server for each connection. A request that reused a connection could stay with a server
# that has lost etcd (kubernetes#97294) or that does not serve the resource.
_NO_REUSE = {"Connection": "close"}

_open_watches: dict[int, int] = {}
"""The number of open watches of each client. The key is the client's `id()`, because it may not be hashable."""


class ApiListerWatcher:
    """A `ListerWatcher[KubeObject]` that lists and watches a resource on an API server.

    Objects are split out of each response without being deserialized. If an object's JSON is malformed but its name
    is readable, it is quarantined (reported as `Withheld`), and the other objects are unaffected. If the server
    sends objects that do not match the namespace, the label selector or a field selector on the name or namespace,
    they are dropped. So are watch events for another kind.

    Args:
        api_client: An `ApiClient` of `kubernetes_asyncio` or `kubernetes.aio`, or an API object such as `CoreV1Api`.
            The caller remains responsible for closing it.
        resource: The resource to list and watch.
        namespace: The namespace to watch, or None for all namespaces.
        label_selector: A label selector, as in `kubectl -l`.
        filter_labels: Whether to drop objects that the server sends although they do not match the label selector.
            Pass False for an aggregated API that interprets the selector as a search query. With None, such objects
            are dropped too, unless the API group has a dot in its name and a list returns objects without a required
            label that no object has carried so far.
        field_selector: A field selector, as in `kubectl --field-selector`.
        metadata_only: Request only each object's metadata (`PartialObjectMetadata`). Do not write such an object
            back with PUT, because that would erase its spec.
        managed_fields: Pass False to strip `metadata.managedFields`, which is often a third of an object's size.
            Writing such an object back with PUT leaves the field unchanged on the server.
        shard: The subset of objects that this replica handles. A server that supports sharding (KEP-5866) does the
            filtering, and otherwise the client does.
        max_object_bytes: The maximum size of an object or of one watch event. A larger one raises
            `ItemTooLargeError`.
        on_unauthorized: A coroutine function that refreshes the credentials. It is awaited for up to a minute after
            each 401, before the error is raised. By default, a new token is taken from the default kubeconfig or its
            exec plugin. A client from `informer.connect` refreshes its own credentials.

    Raises:
        ValueError: `namespace` is invalid or is given for a cluster-scoped resource, `max_object_bytes` is below
            1 KiB, or the client has no server configured.
        TypeError: `api_client` is not an asynchronous client, `resource` is not a `Resource`, `namespace` or a
            selector is not a string, or `shard` is not a `Shard`.
    """

    def __init__(
        self,
        api_client: CallsApi,
        resource: Resource,
        *,
        namespace: str | None = None,
        label_selector: str | None = "",
        filter_labels: bool | None = None,
        field_selector: str | None = "",
        metadata_only: bool = False,
        managed_fields: bool = True,
        shard: Shard | None = None,
        max_object_bytes: int = 32 << 20,
        on_unauthorized: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        require_number("max_object_bytes", max_object_bytes)
        if max_object_bytes < 1024:
            raise ValueError(f"max_object_bytes must be at least 1024, not {max_object_bytes}")
        require_resource(resource)
        require_shard(shard)
        self._resource = resource
        self._path = resource.path(namespace)
        self._api = find_api_client(api_client, instead="informer.blocking.InformerFactory")
        origin = Origin(self._api.server, namespace or "", field_selector or "", label_selector or "")
        self._info = SourceInfo(origin=origin)
        self._selection = Selection(
            resource, namespace or "", label_selector, field_selector, shard, filter_labels=filter_labels
        )
        self._metadata_only = metadata_only
        self._on_unauthorized = on_unauthorized
        self._logged_refresh_error = ""
        # Set by the factory, to explain a 404. It is dropped at the first success, which proves the `Resource` right.
        self._explain_not_found: Callable[[ApiError], Awaitable[None]] | None = None
        self._decoder = ItemDecoder(resource, max_object_bytes, managed_fields)
        self._kinds = KindFilter(resource)
        self._last_page_bytes = 0
        self._large_page_broke = False
        self._list_was_refused = False
        # A hash of the previous page's last object, to tell whether pagination is making progress.
        self._last_listed = 0

    @property
    def resource(self) -> Resource:
        """The resource to list and watch."""
        return self._resource

    @property
    def metadata_only(self) -> bool:
        """Whether the objects contain only their metadata."""
        return self._metadata_only

    def __repr__(self) -> str:
        return f"ApiListerWatcher({self._path!r})"

    @property
    def shard(self) -> Shard | None:
        """The shard that is listed and watched, or None for all objects."""
        return self._selection.shard

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str = "", /) -> bool | None:
        """Return whether this source would list an object, or None if only the server can tell.

        Args:
            namespace: The object's namespace.
            labels: The object's labels.
            uid: The object's UID, which only matters if the source has a shard.
        """
        return self._selection.selects(namespace, labels, uid)

    async def list(self, options: ListOptions, /, *, on_item: OnItem[KubeObject] | None = None) -> Page[KubeObject]:
        """Fetch one page of a list. Parsing yields to the event loop every few milliseconds.

        Args:
            options: The resource version, page size, continue token and timeout of the request.
            on_item: A function that receives each item as soon as it arrives, so that the page is never in memory as
                a whole. If the request fails, the items received so far are an incomplete page.

        Returns:
            The page. It contains no items if `on_item` is given.

        Raises:
            AnswerTooLargeError: The response exceeds its size limit. Smaller pages return the same objects.
            ItemTooLargeError: An object is larger than `max_object_bytes`.
            ApiError: The server rejected the request, did not respond in time, or did not return a list.
        """
        items: Items[KubeObject] = []
        try:
            with hiding_variables(self._resource):  # A caller's timeout can interrupt the response.
                page = await self._list(options, items.append if on_item is None else on_item)
        except ApiError as error:
            self._list_was_refused = bool(error.status)
            items.clear()
            _clear_frames(error)
            raise
        self._list_was_refused = False
        return evolve(page, items=items)

    async def _list(self, options: ListOptions, on_item: OnItem[KubeObject]) -> Page[KubeObject]:
        query = dict(self._selection.query)
        if options.limit is not None:
            query["limit"] = str(options.limit)
        if options.continue_token:
            # The server rejects a continue token that is combined with a resource version.
            query["continue"] = options.continue_token
        elif options.resource_version is not None:
            query["resourceVersion"] = options.resource_version
        headers = {"Accept": _METADATA_ONLY.format("PartialObjectMetadataList") if self._metadata_only else _JSON}
        if self._list_was_refused:
            headers |= _NO_REUSE
        began = asyncio.get_running_loop().time()
        async with self._get("list", query, first_byte=options.request_timeout, headers=headers) as response:
            if not has_overflowed(response):
                return await self._read_page(response, on_item, seconds=options.request_timeout, since=began)
        # The page overflowed aiohttp's buffer before the buffer could be enlarged, and its end was lost. Only a
        # compressed page expands that quickly, so request it again without compression.
        headers["Accept-Encoding"] = "identity"
        async with self._get("list", query, first_byte=options.request_timeout, headers=headers) as response:
            return await self._read_page(response, on_item, seconds=options.request_timeout, since=began)

    async def _read_page(
        self, response: Any, on_item: OnItem[KubeObject], *, seconds: float, since: float
    ) -> Page[KubeObject]:
        what, expected = f"list {self._resource}", self._last_page_bytes
        body = Body(response, what, seconds=seconds, since=since, expected=expected, may_close=self._large_page_broke)
        try:
            with self._selection.filtering(on_item) as filter_item:
                reader = ListReader(body.read, self._decoder, filter_item)
                page = await reader.read()
        except ApiError as error:
            self._large_page_broke |= error.reason == "ConnectionError" and body.arrived > READ_AHEAD
            raise
        self._last_page_bytes = body.size
        self._kinds.on_list(reader.kind, reader.last_item)
        if reader.last_item and hash(reader.last_item) != self._last_listed:
            self._last_listed = hash(reader.last_item)
            activity.listener().on_progress()
        return page

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[KubeObject]]]:
        """Open a watch for the changes after `options.resource_version`.

        Args:
            options: The resource version and timeouts of the watch, and whether to start with the existing objects.

        Returns:
            An asynchronous context manager that yields an iterator of events. Leaving it closes the connection.

        Raises:
            ApiError: The server rejected the request, the connection failed, or the stream reported an error.
            ItemTooLargeError: An event is larger than `max_object_bytes`.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        query = {
            **self._selection.query,
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": options.resource_version,
            "timeoutSeconds": str(int(options.timeout)),
        }
        if options.send_initial_events:
            query |= {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan"}
        # Disable compression, because a compressing proxy delays small events until its buffer is full.
        accept = _METADATA_ONLY.format("PartialObjectMetadata") if self._metadata_only else _JSON
        headers = {"Accept": accept, "Accept-Encoding": "identity", **_NO_REUSE}
        async with self._get("watch", query, first_byte=options.request_timeout, headers=headers) as response:
            with (
                streaming.deadline(response, options.timeout + timeouts.WATCH_GRACE, f"watch {self._resource}"),
                _counted(self._api) as other_watches,
            ):
                listener = activity.listener()
                listener.on_connection(other_watches)
                first_page = ListOptions(resource_version=None, limit=500, request_timeout=options.request_timeout)
                list_once = partial(self.list, first_page)
                reader = WatchReader(response, self._decoder, self._selection, self._kinds, list_once)
                async with aclosing(reader.events(listener.on_progress)) as events:
                    try:
                        yield events
                    except ApiError as error:
                        _clear_frames(error)
                        raise

    @asynccontextmanager
    async def _get(
        self,
        verb: str,
        query: Mapping[str, str],
        *,
        first_byte: float,
        headers: Mapping[str, str],
    ) -> AsyncIterator[Any]:
        what = f"{verb} {self._resource}"
        token = self._api.token_fingerprint()
        try:
            async with streaming.get(
                self._api,
                self._path,
                query,
                what=what,
                first_byte=first_byte,
                headers=headers,
                sensitive=self._resource.sensitive,
            ) as response:
                self._logged_refresh_error = ""
                self._explain_not_found = None
                yield response
        except ApiError as error:
            if error.status == 401:
                await self._refresh_credentials(what, token)
            elif error.status == 404 and self._explain_not_found is not None:
                await self._explain_not_found(error)
            elif type(error.__cause__) is TimeoutError:
                error.message += "; if the server or a proxy needs longer, raise request_timeout"
            raise

    async def _refresh_credentials(self, what: str, refused: int) -> None:
        """Refresh the token after a 401. A failure is only logged, so that the caller still gets the server's error."""
        try:
            if self._on_unauthorized is not None:
                # Without a timeout, a credential plugin that hangs would freeze the cache.
                async with asyncio.timeout(REFRESH_SECONDS):
                    await self._on_unauthorized()
            else:
                await self._api.renew_credentials(refused)
        except NoFreshTokenError as error:
            if self._is_new_refresh_error(error):
                _log.warning("%s: the server refused the token, and there is no fresh one: %s", what, error)
        except Exception as error:  # noqa: BLE001 - the caller's function
            if self._is_new_refresh_error(error):
                _log.exception("%s: on_unauthorized failed", what)

    def _is_new_refresh_error(self, error: Exception) -> bool:
        """Return whether the error differs from the last one logged, so that a long outage does not repeat it."""
        before, self._logged_refresh_error = self._logged_refresh_error, repr(error)
        return self._logged_refresh_error != before


@contextmanager
def _counted(api: Transport) -> Iterator[int]:
    """Count a watch as open during the block, and yield the number of other watches that the client has open."""
    key = id(api.identity)
    others = _open_watches.get(key, 0)
    _open_watches[key] = others + 1
    try:
        yield others
    finally:
        if left := _open_watches.pop(key) - 1:
            _open_watches[key] = left


def _clear_frames(error: BaseException) -> None:
    """Clear the local variables in an error's tracebacks.

    The informer keeps its last error, and those variables reference the whole response, which may contain Secrets.
    """
    seen: BaseException | None = error
    while seen is not None:
        traceback.clear_frames(seen.__traceback__)
        seen = seen.__context__


def explain_not_found(source: ApiListerWatcher, api: Transport) -> None:
    """Make a source add a hint from discovery to its 404 errors."""
    source._explain_not_found = NotServedHint(api, source.resource).add_to
