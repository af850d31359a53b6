"""Deliver Events to the API server in the background, through outages, and count each occurrence once.

1. `Delivery.add` counts an occurrence in its `Series`, and queues the series unless it is already pending.
2. `_drain` starts a write every `_SPACING` seconds. Writes overlap, so one that hangs does not hold up the next.
3. `_write` stores the series' absolute count, so repeating a request whose response was lost changes nothing.
4. After a transient failure, `_attempt` schedules a retry. Retries have a queue of their own, so that they never delay a
   new Event.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import msgspec
from attrs import define

from informer._client.http.single_request import request
from informer._client.http.transport import Transport
from informer._core.concurrency.tasks import TaskGroup
from informer._core.errors import ApiError, is_gone
from informer._core.resource import Resource
from informer._listerwatcher import timeouts
from informer.controller._failures import is_namespace_terminating
from informer.controller._queue.workqueue import Backoff

_log = logging.getLogger("informer.events")

EVENTS = Resource("", "v1", "events", kind="Event")
RETRY_SECONDS = 120.0
_MAX_PENDING = 4096
_CONCURRENCY = 5  # for each of the two queues; hanging Events must not exhaust the client's connection pool
_SPACING = 0.1  # seconds between two Events, so that a thousand invalid objects do not overload the server
_LOG_EVERY = 600.0  # seconds between two warnings about dropped Events
_BACKOFF = Backoff(initial=1.0, maximum=15.0)


@define(eq=False)
class Series:
    """One Event object and its occurrences.

    Attributes:
        resource: The resource of the object that the Event is about.
        event: The body of the Event.
        unwritten: The occurrences that the server has not confirmed.
        written: The count that the server has confirmed, or None if the Event object is not known to exist.
        created_at: The `firstTimestamp` of our requests to create the Event. It identifies an Event that such a
            request has created although its response was lost.
    """

    resource: Resource
    event: dict[str, Any]
    unwritten: int = 0
    written: int | None = None
    created_at: str = ""


@define
class _Pending:
    """The delivery of a series that has unwritten occurrences."""

    give_up_at: float | None = None
    failures: int = 0
    retry: asyncio.Handle | None = None


class Delivery:
    """Writes Events while `run` is running."""

    def __init__(self, api: Transport, kind_of: Callable[[Resource], Awaitable[str]]) -> None:
        self._api = api
        self._kind_of = kind_of
        self._pending: dict[Series, _Pending] = {}
        self._new: asyncio.Queue[Series] = asyncio.Queue()
        self._retries: asyncio.Queue[Series] = asyncio.Queue()
        self._is_idle = asyncio.Event()
        self._is_idle.set()
        self._logged_at = float("-inf")

    def add(self, series: Series) -> None:
        """Add an occurrence, or drop it if too many Events are pending."""
        if series not in self._pending:
            if len(self._pending) >= _MAX_PENDING:
                self._log_drop(f"{_MAX_PENDING} Events are already waiting")
                return
            self._enqueue(series)
        series.unwritten += 1

    async def run(self) -> None:
        """Write the pending Events until this task is cancelled."""
        try:
            async with TaskGroup() as tasks:
                for queue in (self._new, self._retries):
                    tasks.create_task(self._drain(queue, tasks), name="events")
        finally:
            for pending in self._pending.values():
                if pending.retry is not None:
                    pending.retry.cancel()
            if self._pending:
                self._log_drop("this process has stopped leading")

    async def flush(self, seconds: float) -> None:
        """Wait until no Event is pending, but at most for `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._is_idle.wait()

    def _enqueue(self, series: Series) -> None:
        self._pending[series] = _Pending()
        self._is_idle.clear()
        self._new.put_nowait(series)

    async def _drain(self, queue: asyncio.Queue[Series], tasks: TaskGroup) -> None:
        free = asyncio.Semaphore(_CONCURRENCY)
        while True:
            series = await queue.get()
            await free.acquire()
            tasks.create_task(self._attempt(series), name="event").add_done_callback(lambda _: free.release())
            await asyncio.sleep(_SPACING)

    async def _attempt(self, series: Series) -> None:
        """Try once to write the unwritten occurrences of a series."""
        pending, count = self._pending[series], series.unwritten
        if pending.give_up_at is None:
            pending.give_up_at = asyncio.get_running_loop().time() + RETRY_SECONDS
        try:
            await self._write(series, count)
        except Exception as error:  # noqa: BLE001 - one failed Event must not stop the others
            if self._schedule_retry(series, error, pending.give_up_at):
                return
            if not is_namespace_terminating(error):
                self._log_drop(str(error) if isinstance(error, ApiError) else type(error).__name__)
        series.unwritten -= count
        del self._pending[series]
        if series.unwritten:  # It has occurred again during the request.
            self._enqueue(series)
        elif not self._pending:
            self._is_idle.set()

    def _schedule_retry(self, series: Series, error: Exception, give_up_at: float) -> bool:
        """Schedule another attempt if the error is transient and there is time left. Return whether one is scheduled."""
        if not isinstance(error, ApiError) or not _is_transient(error):
            return False
        loop = asyncio.get_running_loop()
        seconds_left = give_up_at - loop.time()
        requested_seconds = error.retry_after or 0.0
        if seconds_left <= requested_seconds:
            return False
        pending = self._pending[series]
        pending.failures += 1
        delay = max(min(_BACKOFF.delay(pending.failures), seconds_left), requested_seconds)
        pending.retry = loop.call_later(delay, self._retries.put_nowait, series)
        return True

    async def _write(self, series: Series, count: int) -> None:
        """Create the Event object, or add `count` occurrences to the existing one."""
        stamp = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        if series.written is not None and await self._add_to_count(series, count, stamp):
            return
        event = series.event
        event["involvedObject"]["kind"] = await self._kind_of(series.resource)
        earlier_create = series.created_at
        series.created_at = earlier_create or stamp
        body = event | {"count": count, "firstTimestamp": series.created_at, "lastTimestamp": stamp}
        if await self._send("POST", series, body, unless=_already_exists) is not None:
            series.written, series.created_at = count, ""
            return
        # We learn the count of the existing Event from a PATCH, so that no Role needs `get`.
        series.created_at = earlier_create
        known = await self._send("PATCH", series, {"lastTimestamp": stamp}, unless=is_gone)
        if known is not None:
            is_our_unconfirmed_create = known.get("firstTimestamp") == earlier_create
            series.written = 0 if is_our_unconfirmed_create else known.get("count") or 1
            series.created_at = ""
            if await self._add_to_count(series, count, stamp):
                return
        # The Event has just expired.
        await self._send("POST", series, body, unless=_already_exists)
        series.written = count

    async def _add_to_count(self, series: Series, count: int, stamp: str) -> bool:
        """Update an existing Event. Return False if it has expired, which happens an hour after its last update."""
        assert series.written is not None
        total = series.written + count
        patch = {"count": total, "lastTimestamp": stamp}
        if series.event["type"] == "Warning":
            patch["type"] = "Warning"  # the earlier occurrences may have been Normal
        exists = await self._send("PATCH", series, patch, unless=is_gone) is not None
        series.written = total if exists else None
        return exists

    async def _send(
        self, method: str, series: Series, body: dict[str, Any], *, unless: Callable[[ApiError], bool]
    ) -> dict[str, Any] | None:
        """Send a request and return the object in the response, or None for an error that `unless` accepts."""
        metadata = series.event["metadata"]
        if method == "POST":
            path, kind = EVENTS.path(metadata["namespace"]), "application/json"
        else:
            path, kind = EVENTS.path(metadata["namespace"], metadata["name"]), "application/merge-patch+json"
        try:
            answer = await request(self._api, method, path, body=body, content_type=kind, timeout=timeouts.EVENT)
        except ApiError as error:
            if unless(error):
                return None
            raise
        found: dict[str, Any] = msgspec.json.decode(answer)
        return found

    def _log_drop(self, cause: str) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._logged_at >= _LOG_EVERY:
            self._logged_at = now
            _log.warning("an Event could not be written and is dropped; others may be, too: %s", cause)


def _already_exists(error: ApiError) -> bool:
    return error.status == 409


def _is_transient(error: ApiError) -> bool:
    """Return whether a request has met a broken connection, a timeout, an overload or a server error."""
    return not error.status or error.status == 429 or error.status >= 500
