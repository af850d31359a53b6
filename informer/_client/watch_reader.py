"""Turns the lines of a watch response into events."""

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable
from functools import partial
from typing import Any

from informer._client import decoder
from informer._client.decoder import ItemDecoder, has_usable_key
from informer._client.http.batching import Batching
from informer._client.http.body import Lines
from informer._client.selection import UNDECIDED, KindFilter, Selection
from informer._codec import metadata, raw_json
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ApiError, StreamBrokenError
from informer._core.objects import KubeObject, make_key
from informer._listerwatcher.protocol import Bookmark, Deleted, Event, Item, Withheld
lazy from informer._client.http import api_errors

_log = logging.getLogger("informer.api")

_MARK = "k8s.io/initial-events-end"
# The limit on list requests by `_decide` for each watch. A server that ignores the selector may send many objects.
_MAX_LISTS = 3


class WatchReader:
    """Reads one open watch.

    `list_once` fetches one page through the same `Selection`, which reveals how the server applies the label
    selector.
    """

    def __init__(
        self,
        response: Any,
        item_decoder: ItemDecoder,
        selection: Selection,
        kinds: KindFilter,
        list_once: Callable[[], Awaitable[object]],
    ) -> None:
        self._response = response
        self._decoder = item_decoder
        self._selection = selection
        self._kinds = kinds
        self._list_once = list_once
        self._lists = 0
        self._resource = item_decoder.resource
        self._what = f"watch {self._resource}"
        self._lines = Lines(response, item_decoder.max_object_bytes, self._what)

    async def events(self, on_activity: Callable[[], None]) -> AsyncGenerator[Event[KubeObject]]:
        """Yield the events that match the selection. Call `on_activity` when events arrive, even if all are filtered
        out.
        """
        lines, kinds, decode_fast = self._lines, self._kinds, self._decoder.decode_fast
        selection = self._selection if self._selection.restricts else None
        shard, batching, time_slice = self._selection.shard, Batching(self._response), TimeSlice()
        clock = asyncio.get_running_loop().time
        while await lines.more(on_activity):
            before, arrived, handed_on = lines.delivered, clock(), False
            for data, start, end in lines:
                if shard is not None and not shard.may_have(metadata.read_uid_fast(data, start, end)):
                    continue
                raw = raw_json.split_event_fast(data, start, end)
                if raw is not None and not raw.startswith(kinds.opening) and not kinds.accepts(raw):
                    continue
                event: Event[KubeObject] | None = None if raw is None else decode_fast(raw)
                if event is None:
                    event = await self._unusual(data[start:end])
                if event is None:
                    continue
                found = event if selection is None else selection.filter_event(event)
                if found is UNDECIDED:
                    assert isinstance(event, Item | Withheld)
                    found = await self._decide(event)
                if found is not None:
                    handed_on = True
                    yield found
            if lines.delivered > before:  # Empty lines are not activity, because a proxy may send them as keep-alives.
                on_activity()
            batching.note(lines.delivered, arrived)
            # If events were yielded, the consumer takes care of yielding to the event loop.
            if not handed_on and time_slice.expired():
                await time_slice.yield_to_loop()
        rest = lines.fragment
        if raw_json.read_status(rest) is not None or (rest and not lines.delivered and not _like_json(rest)):
            raise self._refusal(rest)

    async def _decide(self, item: Item[KubeObject] | Withheld) -> Event[KubeObject] | None:
        """List again, up to `_MAX_LISTS` times per watch, to decide about an object that lacks the selected label.

        If the list also returns objects without the label, the server treats the selector as a search query, so the
        object is kept. Otherwise the server applies the selector to lists but not to watches, so the object is
        dropped.
        """
        if self._lists < _MAX_LISTS:
            self._lists += 1
            await self._list_once()
        found = self._selection.filter_event(item)
        if found is UNDECIDED:
            return self._selection.refuse(item)
        if found is item and self._lists > 1:  # Earlier lists were stale, so objects were dropped by mistake.
            raise self._selection.labels.list_again()
        return found

    async def _unusual(self, line: bytes) -> Event[KubeObject] | None:
        """Parse a line that the fast path could not handle. Return None for an event that should be ignored."""
        try:
            kind, raw = await decoder.call_aside(raw_json.split_event, line)
        except raw_json.WireError as error:
            # The line is not an event. Usually it is the first line of a pretty-printed Status from the server or a
            # proxy.
            body = await self._lines.rest(line)
            if raw_json.read_status(body) is not None or (self._lines.delivered == 1 and not _like_json(body)):
                raise self._refusal(body) from None
            raise StreamBrokenError(f"{self._what}: {error}", reason="UnreadableEvent") from None
        return await decoder.call_aside(partial(self._event, kind), bytes(raw))

    def _refusal(self, body: bytes) -> ApiError:
        response, sensitive = self._response, self._resource.sensitive
        return api_errors.status_error(self._what, response.status, body, response.headers, sensitive=sensitive)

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
                        f"{self._what}: {kind} of an object with neither key nor version", reason="UnreadableEvent"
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
                    raise ApiError(f"{self._what}: an ERROR event without a Status", status=500)
                raise api_errors.from_status(self._what, status, sensitive=self._resource.sensitive)
            case _:
                _log.warning("%s: ignoring a watch event of the unknown type %.40r", self._resource, kind)
                return None

    def _deleted(self, raw: bytes) -> Deleted[KubeObject]:
        head = metadata.read_head(raw)
        readable = head is not None and raw_json.text_problem(raw) is None
        head = head or metadata.read_head_tolerant(raw)
        if not has_usable_key(head):
            raise StreamBrokenError(f"{self._what}: DELETED of an object without a key", reason="UnreadableEvent")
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


def _like_json(body: bytes) -> bool:
    return body.lstrip()[:1] == b"{"
