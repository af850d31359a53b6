"""WATCH requests: streams the change log as events, with bookmarks, streaming lists, selectors and timeouts."""

import asyncio
import math
import random
from collections import deque
from collections.abc import Callable, Mapping
from typing import Literal

from attrs import Factory, define, field

from informer.testing._apiserver import api_errors
from informer.testing._apiserver.encoding import encode, encode_metadata
from informer.testing._apiserver.exchange import End, Ended, Exchange
from informer.testing._apiserver.history import History, LogEntry, Stored
from informer.testing._apiserver.lists import Selection, read_version, selection
from informer.testing._apiserver.objects import Served
from informer.testing._apiserver.requests import RecordedRequest

type StreamingLists = Literal["marked", "unmarked", "refused"]


@define(eq=False)
class WatchRules:
    """The settings of a server's watches, available as `server.watch_rules`. Change them before a watch starts.

    Attributes:
        bookmark_period: Seconds between bookmarks, or None to send neither periodic bookmarks nor the last one.
        final_bookmark: The last bookmark is sent this many seconds before the watch times out.
        streaming_lists: `marked` ends the initial events with an annotated bookmark, as Kubernetes does since 1.32.
            `unmarked` omits that bookmark, like an intermediary that loses it (kubernetes#139716). `refused` rejects
            streaming lists, like an older server.
        expired_in_stream: Whether a watch that starts from an expired resource version gets a 200 response with an
            ERROR event, as from a server with a watch cache. Otherwise it gets HTTP 410.
        timeout: The range of seconds from which the duration of a watch without `timeoutSeconds` is drawn.
    """

    bookmark_period: float | None = 60.0
    final_bookmark: float = 2.0
    streaming_lists: StreamingLists = "marked"
    expired_in_stream: bool = False
    timeout: tuple[float, float] = (1800.0, 3600.0)


@define(eq=False)
class OpenWatch:
    """The state of one open watch.

    Attributes:
        position: The resource version up to which the watch has processed the log.
        orders: Instructions from the test. Each has a resource version, and the bytes to send or the `End` to apply
            once the watch has reached that version.
    """

    request: RecordedRequest
    served: Served
    position: int
    orders: deque[tuple[int, bytes | End]] = Factory(deque)
    _changed: asyncio.Event = field(factory=asyncio.Event, init=False)

    def order(self, version: int, what: bytes | End) -> None:
        """Queue raw bytes or an `End`, to take effect after all events up to this version have been sent."""
        self.orders.append((version, what))
        self._changed.set()

    def wake(self) -> None:
        """Wake the watch, so that it checks the log for new entries."""
        self._changed.set()

    async def wait_for_changes(self, until: float) -> None:
        """Wait until the watch is woken, or until `loop.time()` reaches `until`."""
        try:
            async with asyncio.timeout_at(None if until == math.inf else until):
                await self._changed.wait()
        except TimeoutError:
            pass
        self._changed.clear()


@define(eq=False)
class WatchServer:
    """Serves the watches of all resources in one `History`.

    Attributes:
        open: The watches that are currently open.
    """

    history: History
    rules: WatchRules
    random: random.Random
    notify: Callable[[], object]
    open: set[OpenWatch] = Factory(set)

    async def serve(self, exchange: Exchange, served: Served) -> None:
        """Serve a WATCH request until it times out or the test ends it."""
        request = exchange.request
        selected = selection(served, request)
        streaming = self._check(request.query)
        text = request.query.get("resourceVersion", "")
        version = read_version(text, code=500, reason="")
        refusal = None
        if streaming and version > self.history.version:
            refusal = api_errors.version_too_large(version, self.history.version)
        elif not streaming and version and version < self.history.compacted:
            refusal = api_errors.watch_expired(version, self.history.compacted)
        if refusal is not None:
            if refusal.code == 410 and not self.rules.expired_in_stream:
                raise refusal
            await exchange.start()
            await exchange.write(_line("ERROR", encode(refusal.body)))
            await exchange.finish(End.CLOSE)
            return
        initial = streaming if "sendInitialEvents" in request.query else version == 0
        watch = OpenWatch(request, served, self.history.version if initial or version == 0 else version)
        present = sorted(served.table.objects.items()) if initial else []
        self.open.add(watch)
        self.notify()
        served.table.listeners.add(watch.wake)
        try:
            await exchange.start()
            for _, stored in present:
                if selected(stored):
                    await exchange.write(_line("ADDED", stored.whole, request), hold=True)
            # A server that supports streaming lists sends this bookmark after the initial events of any watch that
            # allows bookmarks, even if the client did not set `sendInitialEvents`.
            if initial and request._flag("allowWatchBookmarks") and self.rules.streaming_lists == "marked":
                await exchange.write(
                    _line("BOOKMARK", served.bookmark(watch.position, marked=True), request), hold=True
                )
            await self._follow(exchange, watch, selected)
        finally:
            served.table.listeners.discard(watch.wake)
            self.open.discard(watch)

    async def _follow(self, exchange: Exchange, watch: OpenWatch, selected: Selection) -> None:
        query, time = watch.request.query, asyncio.get_running_loop().time
        seconds = query.get("timeoutSeconds", "")
        end = time() + (
            float(seconds) if seconds.isdecimal() and int(seconds) else self.random.uniform(*self.rules.timeout)
        )
        bookmarks = _Bookmarks(time, end, self.rules) if watch.request._flag("allowWatchBookmarks") else None
        table = watch.served.table
        while True:
            if watch.position < table.forgotten:  # changes that the watch has not sent were compacted
                expired = api_errors.watch_expired(watch.position, self.history.compacted)
                await exchange.write(_line("ERROR", encode(expired.body)))
                break
            change = table.after(watch.position)
            if watch.orders and (change is None or change.version > watch.orders[0][0]):
                _, order = watch.orders.popleft()
                if isinstance(order, End):
                    raise Ended(order)
                await exchange.write(order)
                continue
            if change is not None:
                watch.position = change.version
                if not change.silent and (line := _event(watch, change, selected)):
                    await exchange.write(line, hold=True)
                continue
            if bookmarks and bookmarks.due() and watch.position <= self.history.version:
                watch.position = self.history.version
                await exchange.write(_line("BOOKMARK", watch.served.bookmark(watch.position), watch.request))
            await exchange.flush()  # the pending events share an HTTP chunk
            if time() >= end:
                break
            await watch.wait_for_changes(min(end, bookmarks.next if bookmarks else math.inf))
        await exchange.finish(End.CLOSE)

    def _check(self, query: Mapping[str, str]) -> bool:
        match, streaming = query.get("resourceVersionMatch", ""), "sendInitialEvents" in query
        faults, path = [], "resourceVersionMatch"
        if streaming and match != "NotOlderThan":
            faults.append(
                (path, "Forbidden", "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan")
            )
        if streaming and self.rules.streaming_lists == "refused":
            text = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled"
            faults.append(("sendInitialEvents", "Forbidden", text))
        if match and not streaming:
            text = "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"
            faults.append((path, "Forbidden", text))
        if match not in ("", "NotOlderThan"):
            faults.append((path, "Unsupported value", f'"{match}": supported values: "NotOlderThan"'))
        if faults:
            raise api_errors.invalid_options(faults)
        return streaming and query["sendInitialEvents"].lower() in ("1", "t", "true")


@define(eq=False)
class _Bookmarks:
    """The bookmark schedule of one watch: periodically, and once more shortly before the watch times out."""

    time: Callable[[], float]
    end: float
    rules: WatchRules
    next: float = math.inf

    def __attrs_post_init__(self) -> None:
        self._plan()

    def due(self) -> bool:
        if self.time() < self.next:
            return False
        self._plan()
        return True

    def _plan(self) -> None:
        now, period = self.time(), self.rules.bookmark_period
        if period is None:
            self.next = math.inf
            return
        final = self.end - self.rules.final_bookmark
        self.next = min(now + period, final) if now < final else math.inf


def _event(watch: OpenWatch, change: LogEntry, selected: Selection) -> bytes:
    """Encode a log entry as an event for one watch. An object that stops matching the selectors appears as DELETED."""
    was = change.old is not None and selected(change.old)
    if change.new is not None and selected(change.new):
        return _line("MODIFIED" if was else "ADDED", change.new.whole, watch.request)
    if not was:
        return b""
    assert change.old is not None
    last = change.last.whole if change.last else _moved(watch.served, change.old, change.version)
    return _line("DELETED", last, watch.request)


def _moved(served: Served, stored: Stored, version: int) -> bytes:
    """Encode an object's last state that matched the selectors, with the version of the write that ended the match."""
    if not stored.metadata:
        return stored.whole
    return served.stored(stored.key, version, stored.tree).whole


def _line(kind: str, obj: bytes, request: RecordedRequest | None = None) -> bytes:
    if request is not None and request.metadata_only:
        obj = encode_metadata(obj)
    return b'{"type":"' + kind.encode() + b'","object":' + obj + b"}\n"
