"""The real source: LIST and WATCH over the caller's `ApiClient`, status checked and every wait bounded.

Only `call_api` is used, since it alone applies the client's authentication, proxy and TLS settings and still hands out the
raw response. The clients' own `watch` checks no status, reconnects without a pause and decodes every object.
"""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from functools import partial
from typing import Any, Protocol

from attrs import evolve

from informer import timeouts
from informer._aio import TimeSlice
from informer.client import credentials, decoder, transport
from informer.client.api_client import find_api_client
from informer.client.decoder import ItemDecoder, has_usable_key
from informer.client.list_reader import ListReader
from informer.client.selection import KindFilter, Selection
from informer.client.shard import Shard, require_shard
from informer.codec import metadata, raw_json
from informer.errors import ApiError, StreamBrokenError
from informer.listerwatcher import (
    Bookmark,
    Deleted,
    Event,
    Items,
    ListOptions,
    OnItem,
    Page,
    WatchOptions,
)
from informer.objects import KubeObject, make_key
from informer.resource import Resource, require_resource
from informer.selectors import compile_label_selector, require_selector

_log = logging.getLogger("informer.api")

_JSON = "application/json"
# Ask for `as=PartialObjectMetadataList`, and a server sends the items of a list so.
_METADATA_ONLY = "application/json;as={};g=meta.k8s.io;v=v1"
_MARK = "k8s.io/initial-events-end"


class CallsApi(Protocol):
    """The part of a client that is used: `kubernetes_asyncio.client.ApiClient` or `kubernetes.aio.client.ApiClient`."""

    async def call_api(self, resource_path: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Send one request with the client's own authentication, proxy and TLS settings."""
        ...


class ApiListerWatcher:
    """A `ListerWatcher[KubeObject]` over an `ApiClient`, kubernetes-asyncio's or the official package's.

    Items are split without decoding them. One whose bytes are no JSON text but whose key can be read is withheld; its
    neighbours are not affected. Objects outside the namespace, the label selector or a field selector for names are left
    out even if the server sends them, as are events about another kind.

    Args:
        api_client: the caller's client, of `kubernetes_asyncio` or of `kubernetes.aio`, or an API object such as `CoreV1Api`; it
            stays the caller's to close. Each open watch holds one of its connections (`connection_pool_maxsize`, 100 by default).
        resource: what to list and watch.
        namespace: only this namespace; None for all.
        label_selector: as in `kubectl -l`.
        field_selector: as in `kubectl --field-selector`.
        metadata_only: ask for objects that have nothing but metadata (`PartialObjectMetadata`). Sent back by PUT under its real kind,
            such an object loses its spec.
        managed_fields: False leaves `metadata.managedFields` out of the objects, which are a third of many. A PUT of such an object
            keeps them on the server.
        shard: only this part of all objects, for replicas that share the work. The server selects them if it can (KEP-5866).
        max_object_bytes: the largest object, or line of a watch, that is read. A larger one is an error with its key.
        on_unauthorized: awaited after each 401, for a minute at most, to fetch a fresh token, before the error goes on (no open watch is affected).
            None reads the default kubeconfig again and asks its exec plugin. A client of `informer.connect` needs neither.

    Raises:
        ValueError: a namespace for a cluster-scoped resource or one that no namespace can have, `max_object_bytes` below
            1 KiB, or a client without a server.
        TypeError: no client, or the official package's other one, which blocks; several namespaces at once; no Shard.
    """

    def __init__(
        self,
        api_client: CallsApi,
        resource: Resource,
        *,
        namespace: str | None = None,
        label_selector: str = "",
        field_selector: str = "",
        metadata_only: bool = False,
        managed_fields: bool = True,
        shard: Shard | None = None,
        max_object_bytes: int = 32 << 20,
        on_unauthorized: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        if max_object_bytes < 1024:
            raise ValueError(f"max_object_bytes is {max_object_bytes}; objects need at least 1024")
        require_resource(resource)
        require_shard(shard)
        self._resource = resource
        self._path = resource.path(namespace)
        self._api = find_api_client(api_client)
        selectors = {
            "labelSelector": require_selector("label_selector", label_selector),
            "fieldSelector": require_selector("field_selector", field_selector),
            "shardSelector": "" if shard is None else shard.selector,
        }
        self._selectors = {name: text for name, text in selectors.items() if text}
        self._metadata_only = metadata_only
        self._max_object_bytes = max_object_bytes
        self._on_unauthorized = on_unauthorized
        self._logged_refresh_error = ""
        self._decoder = ItemDecoder(resource, max_object_bytes, managed_fields)
        self._shard = shard
        self._kinds = KindFilter(resource)
        selection = Selection(resource, namespace or "", label_selector, field_selector, shard)
        self._selection = selection if namespace or self._selectors else None

    @property
    def resource(self) -> Resource:
        """The resource to list and watch."""
        return self._resource

    @property
    def metadata_only(self) -> bool:
        """True when the objects have nothing but metadata, so that no check of another field can find anything."""
        return self._metadata_only

    def __repr__(self) -> str:
        return f"ApiListerWatcher({self._path!r})"

    @property
    def shard(self) -> Shard | None:
        """The part of all objects that is listed and watched; None for all."""
        return self._shard

    def selects(self, namespace: str, labels: Mapping[str, str], uid: str = "", /) -> bool | None:
        """True when an object with that namespace, labels and uid is listed, None when only the server can tell."""
        if self._path not in {self._resource.path(), self._resource.path(namespace or None)}:
            return False
        if not compile_label_selector(self._selectors.get("labelSelector", ""))(labels):
            return False
        if self.shard is not None and not self.shard.may_have(uid):
            return False
        known = {"labelSelector", "shardSelector"} if uid else {"labelSelector"}
        return None if self._selectors.keys() - known else True

    async def list(self, options: ListOptions, /, *, on_item: OnItem[KubeObject] | None = None) -> Page[KubeObject]:
        """One page. O(bytes), in slices of a few milliseconds.

        Args:
            options: which page.
            on_item: gets each item as soon as it has arrived, and the page then has none: what it does not keep takes no
                memory. After an error, the items so far are no complete page.

        Raises:
            AnswerTooLargeError: the answer is larger than 256 MiB; smaller ones bring the same objects.
            ApiError: the server refused, did not answer in time, or answered something that is no list.
        """
        items: Items[KubeObject] = []
        try:
            return evolve(await self._list(options, items.append if on_item is None else on_item), items=items)
        except ApiError as error:
            items.clear()
            _clear_frames(error)
            raise

    async def _list(self, options: ListOptions, on_item: OnItem[KubeObject]) -> Page[KubeObject]:
        query = dict(self._selectors)
        if options.limit is not None:
            query["limit"] = str(options.limit)
        if options.continue_token:
            query["continue"] = options.continue_token  # alone: the server refuses a resource version beside it
        elif options.resource_version is not None:
            query["resourceVersion"] = options.resource_version
        headers = {"Accept": _METADATA_ONLY.format("PartialObjectMetadataList") if self._metadata_only else _JSON}
        if self._selection is not None:
            on_item = partial(self._selection.filter_item, on_item)
        began = asyncio.get_running_loop().time()
        async with self._get("list", query, first_byte=options.request_timeout, headers=headers) as response:
            body = transport.Body(response, f"list {self._resource}", seconds=options.request_timeout, since=began)
            reader = ListReader(body.read, self._decoder, on_item)
            page = await reader.read()
        self._kinds.on_list(reader.kind, reader.last_item)
        return page

    def watch(self, options: WatchOptions, /) -> AbstractAsyncContextManager[AsyncIterator[Event[KubeObject]]]:
        """An open stream of changes after `options.resource_version`.

        Raises:
            ApiError: the server refused, the connection broke or went dead, or the stream reported an error.
        """
        return self._watch(options)

    @asynccontextmanager
    async def _watch(self, options: WatchOptions) -> AsyncIterator[AsyncIterator[Event[KubeObject]]]:
        query = {
            **self._selectors,
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": options.resource_version,
            "timeoutSeconds": str(int(options.timeout)),
        }
        if options.send_initial_events:
            query |= {"sendInitialEvents": "true", "resourceVersionMatch": "NotOlderThan"}
        # No compression: a compressing hop holds back small events until its buffer is full.
        accept = _METADATA_ONLY.format("PartialObjectMetadata") if self._metadata_only else _JSON
        headers = {"Accept": accept, "Accept-Encoding": "identity"}
        async with self._get("watch", query, first_byte=options.request_timeout, headers=headers) as response:
            with transport.deadline(response, options.timeout + timeouts.WATCH_GRACE, f"watch {self._resource}"):
                async with aclosing(self._events(response, options.on_activity)) as events:
                    try:
                        yield events
                    except ApiError as error:
                        _clear_frames(error)
                        raise

    async def _events(self, response: Any, on_activity: Callable[[], None]) -> AsyncGenerator[Event[KubeObject], None]:
        lines = transport.Lines(response, self._max_object_bytes, f"watch {self._resource}")
        decode_fast, shard, time_slice = self._decoder.decode_fast, self._shard, TimeSlice()
        batching, kinds, selection = transport.Batching(response), self._kinds, self._selection
        while await lines.more():
            before, handed_on = lines.delivered, False
            for data, start, end in lines:
                if shard is not None and not shard.may_have(metadata.read_uid_fast(data, start, end)):
                    continue
                raw = raw_json.split_event_fast(data, start, end)
                if raw is not None and not raw.startswith(kinds.opening) and not kinds.accepts(raw):
                    continue
                event: Event[KubeObject] | None = None if raw is None else decode_fast(raw)
                if event is None:
                    event = await self._unusual(data[start:end], lines, response)
                if event is None:
                    continue
                if selection is None or (event := selection.filter_event(event)) is not None:
                    handed_on = True
                    yield event
            if lines.delivered > before:  # empty lines may be a proxy's own
                on_activity()
            batching.note(lines.delivered)
            if not handed_on and time_slice.expired():  # else the caller has time slices of its own
                await time_slice.yield_to_loop()
        rest = lines.fragment
        if raw_json.read_status(rest) is not None or (rest and not lines.delivered and not _like_json(rest)):
            raise self._refusal(response, rest)

    async def _unusual(self, line: bytes, lines: transport.Lines, response: Any) -> Event[KubeObject] | None:
        """Any event; None for one to be ignored."""
        what = f"watch {self._resource}"
        try:
            kind, raw = await decoder.call_aside(raw_json.split_event, line)
        except raw_json.WireError as error:
            # Not an event: most often the pretty-printed Status of a server or a proxy, spread over many lines.
            body = await lines.rest(line)
            if raw_json.read_status(body) is not None or (lines.delivered == 1 and not _like_json(body)):
                raise self._refusal(response, body) from None
            raise StreamBrokenError(f"{what}: {error}", reason="UnreadableEvent") from None
        return await decoder.call_aside(partial(self._event, kind), bytes(raw))

    def _refusal(self, response: Any, body: bytes) -> ApiError:
        what, sensitive = f"watch {self._resource}", self._resource.sensitive
        return transport.status_error(what, response.status, body, response.headers, sensitive=sensitive)

    def _event(self, kind: str, raw: bytes) -> Event[KubeObject] | None:
        match kind:
            case "ADDED" | "MODIFIED" | "DELETED" if not self._kinds.accepts(raw):
                return None
            case "ADDED" | "MODIFIED":
                found = self._decoder.decode(raw)
                if found is not None:
                    return found
                version = metadata.read_head_tolerant(raw).resource_version
                if not version:
                    raise StreamBrokenError(
                        f"watch {self._resource}: {kind} of an object with neither key nor version",
                        reason="UnreadableEvent",
                    )
                _log.error("%s: unidentifiable event at version %s: it has no usable key", self._resource, version)
                return Bookmark(version, unidentifiable=1)
            case "DELETED":
                return self._deleted(raw)
            case "BOOKMARK":
                return self._bookmark(raw)
            case "ERROR":
                status = raw_json.read_status(raw, expected=True)
                if status is None:
                    raise ApiError(f"watch {self._resource}: an ERROR event without a Status", status=500)
                raise transport.from_status(f"watch {self._resource}", status, sensitive=self._resource.sensitive)
            case _:
                _log.warning("%s: ignoring a watch event of the unknown type %.40r", self._resource, kind)
                return None

    def _deleted(self, raw: bytes) -> Deleted[KubeObject]:
        head = metadata.read_head(raw)
        readable = head is not None and raw_json.text_problem(raw) is None
        head = head or metadata.read_head_tolerant(raw)
        if not has_usable_key(head):
            raise StreamBrokenError(
                f"watch {self._resource}: DELETED of an object without a key", reason="UnreadableEvent"
            )
        if not self._decoder.managed_fields:
            raw = metadata.without_managed_fields(raw, head)
        last = KubeObject(raw, head.name, head.namespace, head.uid, head.resource_version) if readable else None
        return Deleted(make_key(head.namespace, head.name), head.uid, head.resource_version, last)

    def _bookmark(self, raw: bytes) -> Bookmark | None:
        version = metadata.read_head_tolerant(raw).resource_version
        if not version:
            _log.warning("%s: ignoring a bookmark without a resource version", self._resource)
            return None
        return Bookmark(version, metadata.read_metadata(raw).annotations.get(_MARK) == "true")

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
        token = credentials.token_of(self._api)
        try:
            async with transport.get(
                self._api,
                self._path,
                query,
                what=what,
                first_byte=first_byte,
                headers=headers,
                sensitive=self._resource.sensitive,
            ) as response:
                self._logged_refresh_error = ""
                yield response
        except ApiError as error:
            if error.status == 401:
                await self._refresh_credentials(what, token)
            elif type(error.__cause__) is TimeoutError:
                error.message += "; if the server or a proxy needs longer, raise request_timeout"
            raise
        finally:
            del token  # or it would be a local variable of the error's traceback

    async def _refresh_credentials(self, what: str, refused: str) -> None:
        """Make the next request one with a fresh token. The server's answer says more than why there is none."""
        try:
            if self._on_unauthorized is not None:
                # Or a plugin that hangs would freeze the cache.
                async with asyncio.timeout(credentials.REFRESH_SECONDS):
                    await self._on_unauthorized()
            else:
                await credentials.refresh(self._api, refused)
        except credentials.NoFreshTokenError as error:
            if self._is_new_refresh_error(error):
                _log.warning("%s: the server refused the token, and there is no fresh one: %s", what, error)
        except Exception as error:  # noqa: BLE001 - the caller's function
            if self._is_new_refresh_error(error):
                _log.exception("%s: on_unauthorized failed", what)

    def _is_new_refresh_error(self, error: Exception) -> bool:
        """True unless it was the last one logged: a long outage has many attempts."""
        before, self._logged_refresh_error = self._logged_refresh_error, repr(error)
        return self._logged_refresh_error != before


def _clear_frames(error: BaseException) -> None:
    """Drop the local variables behind an error: it is kept as the last one, and they hold the whole answer, Secrets included."""
    seen: BaseException | None = error
    while seen is not None:
        traceback.clear_frames(seen.__traceback__)
        seen = seen.__context__


def _like_json(body: bytes) -> bool:
    return body.lstrip()[:1] == b"{"
