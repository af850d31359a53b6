"""Lists, watches, and lists again when no watch helps: keeps a store equal to what a source serves.

`ReflectorState` decides which request comes next, `RetryDelays` and `Limiter` when, and `IdleTimeout` ends a watch that has
gone silent; this module sends the requests. The reflector never ends by itself: whatever a server, a network or an
object does, it tries again, after a delay that grows.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Generic, Literal, Protocol, TypeVar

from attrs import evolve

from informer.cache.backoff import Limiter, RetryDelays
from informer.cache.idle_timeout import Cutoff, IdleTimeout
from informer.cache.reflector_state import (
    LIST_ATTEMPTS,
    SHORT_WATCH_SECONDS,
    UNCONFIRMED_SECONDS,
    Phase,
    ReflectorState,
    StreamingLists,
    WatchRecord,
)
from informer.cache.slow_calls import SlowCallWarning
from informer.core._aio import TimeSlice
from informer.core.errors import ApiError, InformerError
from informer.core.problems import excerpt
from informer.core.resource import Resource
from informer.core.timers import EARLY
from informer.core.versions import is_older
from informer.health.metrics import Recorder
from informer.health.status import ConnectionStatus
from informer.listerwatcher import activity, timeouts
from informer.listerwatcher.paging import pages
from informer.listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    ListerWatcher,
    ListOptions,
    WatchOptions,
    Withheld,
)
from informer.listerwatcher.storage_errors import is_storage_error

_log = logging.getLogger("informer.reflector")

T = TypeVar("T")
T_contra = TypeVar("T_contra", contravariant=True)

BUGS = (AttributeError, NameError, TypeError)
"""Errors that no server and no network causes. They end the informer: another attempt would hide them for ever."""
RELIST_RETRY_SECONDS = 60.0
"""Seconds of watching before an overdue list is tried again. Unless a caller waits for it, each failure doubles them."""


class PendingList(Protocol[T_contra]):
    """A list that is still coming; see `store.StorePendingList`."""

    unidentifiable: int

    def add(self, event: Item[T_contra] | Withheld, /) -> None:
        """Add one object of the list."""
        ...

    def discard(self, key: str, /) -> None:
        """Remove an object that is gone again before the list is complete."""
        ...

    async def publish(self, resource_version: str, /) -> None:
        """Replace the store's content: the list is complete."""
        ...


class ReflectorStore(Protocol[T_contra]):
    """The store that a reflector writes to; see `store.Cache`."""

    def collect(self) -> PendingList[T_contra]:
        """Begin a complete list."""
        ...

    def apply(self, event: Item[T_contra] | Withheld | Deleted[T_contra], /) -> None:
        """Apply one change."""
        ...

    def bookmark(self, bookmark: Bookmark, /) -> None:
        """Note that the store is complete up to this version."""
        ...


class StoreError(BaseException):
    """The store raised its `__cause__`. No Exception, so that it is not taken for an error of the source."""


@contextmanager
def store_errors() -> Iterator[None]:
    """Raise errors of the store as StoreError, to tell them from those of the source."""
    try:
        yield
    except Exception as error:
        raise StoreError from error


class Reflector(Generic[T]):
    """Keeps a store equal to what a source serves.

    Args:
        source: where objects come from.
        store: where they go.
        connection: records every contact and failure, for `health`.
        recorder: counts requests.
        initial_list: `list`, or `stream` or `auto` for streaming lists.
        consistent_first_list: False lets the server answer the first LIST from a cache that may lag.
        backoff: delays after failures.
        limiter: the bound on requests, whatever else goes wrong.
        rng: a float in [0, 1).
        request_timeout: seconds for a page, or until a watch is open.
        watch_timeout: seconds; each watch lasts for this to twice as long, so that a fleet does not come back in step.
        relist_period: seconds between two complete lists, give or take 10 %; None for no such lists.
        name: for log lines and errors; the resource by default.
    """

    def __init__(
        self,
        source: ListerWatcher[T],
        store: ReflectorStore[T],
        *,
        connection: ConnectionStatus,
        recorder: Recorder,
        initial_list: Literal["list", "stream", "auto"] = "list",
        consistent_first_list: bool = True,
        backoff: RetryDelays | None = None,
        limiter: Limiter | None = None,
        rng: Callable[[], float] = random.random,
        request_timeout: float = timeouts.REQUEST,
        watch_timeout: float = timeouts.WATCH,
        relist_period: float | None = None,
        name: str = "",
    ) -> None:
        self._source = source
        self._store = store
        self._connection = connection
        self._recorder = recorder
        self._backoff = RetryDelays(rng=rng) if backoff is None else backoff
        self._limiter = Limiter() if limiter is None else limiter
        self._rng = rng
        self._request_timeout = request_timeout
        self._watch_timeout = watch_timeout
        self._relist_period = relist_period
        self._stream_silence = timeouts.stream_silence(initial_list, request_timeout)
        self._state = ReflectorState(
            name or str(source.resource),
            StreamingLists(enabled=initial_list != "list"),
            unconfirmed_seconds=min(UNCONFIRMED_SECONDS, relist_period or math.inf),
            consistent_first_list=consistent_first_list,
        )
        self._slow_call = SlowCallWarning(self._state.name, source.resource)
        self._phase = Phase.LIST
        self._failed_phase: Phase | None = None
        self._watch_has_failed = False  # since the last healthy one
        self._logged_causes: list[tuple[object, ...]] = []
        # A list that is wanted although nothing is wrong: when, the callers that wait for it, the watch to interrupt.
        self._relist_at = math.inf
        self._waiting: list[asyncio.Future[None]] = []
        self._open_watch: IdleTimeout | None = None
        self._stopped = False

    async def relist(self) -> None:
        """Ask for the newest state as soon as the limiter allows; returns when it is published.

        Raises:
            InformerError: the informer stopped before.
        """
        if self._stopped:
            raise InformerError("the informer has stopped; it lists no more")
        published: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(published)
        self._relist_now()
        await published

    def _relist_now(self) -> None:
        self._relist_at = asyncio.get_running_loop().time()
        if self._open_watch is not None:
            self._open_watch.interrupt()

    def reconnect(self, *, silent_for: float) -> None:
        """Open the watch again where it is, without a list, if nothing has come for so many seconds."""
        watch = self._open_watch
        if watch is not None and asyncio.get_running_loop().time() - watch.last_heard >= silent_for:
            watch.interrupt()

    def retry_now(self) -> None:
        """End the current backoff, unless the server has asked for it: the caller knows that the server is back."""
        self._backoff.interrupt()

    async def run(self, is_stopping: Callable[[], bool] = lambda: False) -> None:
        """Run until cancelled.

        Args:
            is_stopping: Returns True once the informer is being stopped, in case the source suppresses the cancellation.

        Raises:
            Exception: the store raised it, or it is a bug. After any other error of the source, the reflector tries
                again.
        """
        clock = asyncio.get_running_loop().time
        try:
            while True:
                await self._limiter.wait()
                if clock() + EARLY >= self._relist_at:
                    self._relist_at = math.inf
                    self._state.request_list(LIST_ATTEMPTS if self._waiting else 1)
                await self._request(self._state.next_phase(clock()), is_stopping)
        except StoreError as failure:
            raise (failure.__cause__ or failure) from None
        finally:
            self.end()

    def end(self) -> None:
        """Wake the callers that wait for a list: there will be none. For a task that was cancelled before it began `run`."""
        self._stopped = True
        for published in self._waiting:
            if not published.done():
                published.set_exception(InformerError("the informer stopped before it could list again"))
                published.exception()  # or asyncio logs it when the caller has given up

    async def _request(self, phase: Phase, is_stopping: Callable[[], bool]) -> None:
        """Send one request, and wait if it fails."""
        self._phase = phase
        error = await self._send(phase)
        if is_stopping():
            raise asyncio.CancelledError
        self._recorder.request(phase.verb, "ok" if error is None else _outcome(error))
        if error is None:
            return
        at_once = self._state.on_error(self._phase, error, asyncio.get_running_loop().time())
        if self._phase is not Phase.WATCH and self._state.overdue and not self._state.must_list:
            self._schedule_relist()
        if not at_once:
            await self._back_off(error)
        elif self._state.overdue and not self._state.must_list:  # a watch follows, which must not pass for `live`
            self._connection.failed(error)

    async def _send(self, phase: Phase) -> Exception | None:
        """Send one request. Returns its error, if another attempt may succeed."""
        try:
            match phase:
                case Phase.LIST:
                    await self._fetch_and_publish(self._fetch_list())
                case Phase.CHECK_VERSION:
                    await self._check_version()
                case Phase.STREAM | Phase.WATCH:
                    await self._watch(stream=phase is Phase.STREAM)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # This task was not cancelled, only what it waited for: a client that is closed cancels its requests.
            message = f"{phase.verb} {self._state.name}: the request was cancelled by its client"
            return ApiError(message, reason="Cancelled")
        except BUGS:
            raise
        except Exception as error:  # noqa: BLE001 - a source may raise anything
            return error
        finally:
            self._slow_call.cancel()
        return None

    def _schedule_relist(self) -> None:
        """Set when a watch has to give way to the next list."""
        state = self._state
        self._waiting = [published for published in self._waiting if not published.cancelled()]
        if self._waiting:  # they asked during this list, and it may have been too early for them
            delay = RELIST_RETRY_SECONDS if state.overdue else 0.0
        elif state.overdue:
            delay = min(state.unconfirmed_seconds, RELIST_RETRY_SECONDS * 2 ** min(state.failed_lists - 1, 10))
        else:
            delay = math.inf if self._relist_period is None else self._relist_period * (0.9 + 0.2 * self._rng())
        self._relist_at = asyncio.get_running_loop().time() + delay

    # ------------------------------------------------------------------ failures and their end

    async def _back_off(self, error: Exception) -> None:
        delay = self._backoff.next(error.retry_after if isinstance(error, ApiError) else None)
        self._connection.failed(error)
        self._failed_phase = self._phase
        self._watch_has_failed |= self._phase is Phase.WATCH
        self._log_failure(error, self._connection.failures, delay)
        await self._backoff.wait(delay, at_least=_requested_delay(error, delay))

    def _log_failure(self, error: Exception, failures: int, delay: float) -> None:
        """Log the first failure and every tenth, since an hour of outage has about 80. In between, log one with another
        cause than the last line, but no cause more than twice.
        """
        if failures == 1 or failures % 10 == 0:
            self._logged_causes.clear()
        cause = _cause(error)
        if cause in self._logged_causes[-1:] or self._logged_causes.count(cause) >= 2:
            return
        self._logged_causes.append(cause)
        resource = self._source.resource
        unexpected = not isinstance(error, InformerError | OSError)
        _log.warning(
            "%s: %s (failure %d in a row; next attempt in %.1f s)",
            self._state.name,
            describe(error, resource),
            failures,
            delay,
            exc_info=error if unexpected and not resource.sensitive else None,
            extra={"resource": str(resource), "failures": failures, "delay": delay},
        )

    def _recovered(self) -> None:
        """Note, and log, that what failed works again. No watch makes up for an overdue list."""
        if not self._state.trusts_open_watch:
            return
        failures = self._connection.failures
        self._connection.recovered()
        self._failed_phase = None
        if failures:
            _log.warning(  # as loud as the failures were
                "%s: the server answers again after %d failure%s",
                self._state.name,
                failures,
                "s" * (failures > 1),
                extra={"resource": str(self._source.resource), "failures": failures},
            )

    # ------------------------------------------------------------------ LIST

    async def _fetch_and_publish(self, fetch: Awaitable[tuple[PendingList[T], str]]) -> None:
        """Fetch a complete list and publish it. Callers that wait for one go on waiting if that fails."""
        waiting, self._waiting = self._waiting, []
        try:
            pending, version = await fetch
            await self._publish(pending, version)
        except BaseException:
            self._waiting += waiting
            raise
        for published in waiting:
            if not published.done():
                published.set_result(None)
        self._schedule_relist()

    async def _fetch_list(self) -> tuple[PendingList[T], str]:
        """Fetch all pages of one snapshot, and its version.

        When the server has compacted the snapshot of a continue token, the LIST begins again: pages of two snapshots
        must not be mixed, since deletes between them would be lost. The second time it asks for one answer, or frequent
        compactions could stop every LIST.
        """
        for options in (self._state.list_options(), ListOptions(resource_version="", limit=self._state.page_size)):
            try:
                return await self._fetch_pages(options)
            except _TokenExpiredError as error:
                _log.info("%s: listing again from the start: %s", self._state.name, error)
            await self._limiter.wait()
        return await self._fetch_pages(ListOptions(resource_version="", limit=None))

    async def _fetch_pages(self, options: ListOptions) -> tuple[PendingList[T], str]:
        pending = self._store.collect()
        versions: list[str] = []

        def add(item: Item[T] | Withheld) -> None:
            try:  # as `store_errors()`, which would cost time for each object
                pending.add(item)
            except Exception as error:
                raise StoreError from error

        options = evolve(options, request_timeout=self._request_timeout)
        self._slow_call.expect_page(self._request_timeout)
        try:
            async for page in pages(self._source, options, add, name=self._state.name):
                self._slow_call.expect_page(self._request_timeout)  # the timeout applies to each page separately
                self._state.on_page(more=bool(page.continue_token))
                versions.append(page.resource_version)
                pending.unidentifiable += page.unidentifiable
        except ApiError as error:
            if error.expired and versions and options.limit is not None:
                raise _TokenExpiredError(str(error)) from error
            raise
        finally:
            self._slow_call.cancel()
        # An aggregated API may give later pages newer versions. A watch from there would miss changes of the first page.
        return pending, versions[0]

    async def _publish(self, pending: PendingList[T], version: str) -> None:
        if not version:  # and no watch without a version: it would miss the deletes between the two
            raise ApiError(f"list {self._state.name}: it has no resource version", reason="UnreadableAnswer")
        with store_errors():
            await pending.publish(version)
        self._state.on_list(version, asyncio.get_running_loop().time())
        self._connection.confirmed()
        if self._failed_phase is not Phase.WATCH:  # else only a watch can tell
            self._recovered()

    async def _check_version(self) -> None:
        self._slow_call.expect_page(self._request_timeout)
        page = await self._source.list(ListOptions(resource_version="", limit=1, request_timeout=self._request_timeout))
        if self._state.on_version(page.resource_version, asyncio.get_running_loop().time()) and not self._state.overdue:
            self._connection.confirmed()

    # ------------------------------------------------------------------ WATCH, and streaming lists

    async def _watch(self, *, stream: bool) -> None:
        """Follow one connection of a watch."""
        state, idle, clock = self._state, IdleTimeout(), asyncio.get_running_loop().time
        renewing = state.renewing
        options = WatchOptions(
            resource_version="" if stream and state.require_latest else state.version,
            timeout=self._watch_timeout * (1 + self._rng()) if renewing is None else renewing.seconds_left(clock()),
            send_initial_events=stream,
            request_timeout=self._request_timeout,
        )
        silence: float | None = None  # after which it is renewed; never for a source without connections

        def on_connection(other_watches: int) -> None:
            nonlocal silence
            if state.renewals.allowed(clock()):
                silence = timeouts.watch_silence(other_watches)

        self._slow_call.expect_open_watch(options.request_timeout)
        with activity.reported_to(activity.Listener(idle.heard, on_connection)):
            async with self._source.watch(options) as events, idle:
                self._slow_call.expect_end_of_watch(options.timeout)
                opened = clock()
                watch = state.on_watch_opened(options.timeout, opened)
                if stream:
                    watch.heard = True
                    state.streams.on_opened()
                    await self._fetch_and_publish(self._stream_list(events, idle))
                    self._phase = Phase.WATCH  # from here on an error is one of a watch, and no reason to list again
                if state.trusts_open_watch:
                    self._connection.watch_opened(renewed=renewing is not None)
                if silence is not None and opened < watch.ends_at:  # a later connection is the last: it ends, or fails
                    idle.suspect(after=silence, end_due=opened + options.timeout)
                await self._follow(events, idle, watch, opened=opened, streamed=stream)
        if idle.cutoff is Cutoff.DEAD and self._phase is Phase.STREAM:
            message = f"nothing came for {idle.limit:.0f} s, and no mark that the list is complete"
            raise ApiError(message, reason="UnmarkedList")
        if idle.cutoff is Cutoff.DEAD:
            message = f"watch {state.name}: no bookmark for {idle.limit:.0f} s; the connection seems dead"
            raise ApiError(message, reason="Timeout")

    async def _stream_list(self, events: AsyncIterator[Event[T]], idle: IdleTimeout) -> tuple[PendingList[T], str]:
        """Read a streaming list until the bookmark that marks it complete."""
        pending, time_slice = self._store.collect(), TimeSlice()
        idle.allow(self._stream_silence)
        async for event in events:
            idle.heard()
            if time_slice.expired():
                await time_slice.yield_to_loop()
            if isinstance(event, Deleted):
                pending.discard(event.key)
            elif not isinstance(event, Bookmark):
                pending.add(event)
            elif event.initial_events_end:
                idle.allow(math.inf)
                return pending, event.resource_version
            else:
                pending.unidentifiable += event.unidentifiable
        raise ApiError(f"watch {self._state.name}: the stream ended before its list was complete", reason="StreamEnded")

    async def _follow(
        self, events: AsyncIterator[Event[T]], idle: IdleTimeout, watch: WatchRecord, *, opened: float, streamed: bool
    ) -> None:
        """Apply changes until the connection ends, and report how it went."""
        loop = asyncio.get_running_loop()
        healthy = loop.call_later(self._backoff.healthy_after, self._recover_if_healthy, opened)
        idle.interrupt_at(self._relist_at)
        self._open_watch = idle
        try:
            heard = await self._apply_changes(events, idle, watch, confirms_from=opened + SHORT_WATCH_SECONDS)
            lasted = loop.time() - opened
            if lasted < SHORT_WATCH_SECONDS and not (heard or streamed):
                message = f"watch {self._state.name}: ended after {lasted:.1f} s without an event"
                raise ApiError(message, reason="ShortWatch")
            watch.clean = True
        finally:
            self._open_watch = None
            healthy.cancel()
            self._recover_if_healthy(opened)
            self._report_end(watch, idle.cutoff)

    def _report_end(self, watch: WatchRecord, cutoff: Cutoff | None) -> None:
        state = self._state
        if cutoff is Cutoff.SILENT and not watch.clean:
            _log.debug("%s: the watch is silent; it goes on over a new connection", state.name)
            state.on_renewal(watch)
        elif cutoff is not Cutoff.INTERRUPTED:
            confirmed = state.on_watch_end(watch, asyncio.get_running_loop().time())
            if confirmed and not state.overdue:
                self._connection.confirmed()

    async def _apply_changes(
        self, events: AsyncIterator[Event[T]], idle: IdleTimeout, watch: WatchRecord, *, confirms_from: float
    ) -> bool:
        """Apply the events of one connection. Returns True if there were any."""
        store, state, connection, clock = self._store, self._state, self._connection, asyncio.get_running_loop().time
        time_slice, heard, moved = TimeSlice(), False, False
        async for event in events:
            idle.last_heard = now = clock()
            watch.heard = heard = True
            if isinstance(event, Bookmark):
                self._apply_bookmark(event, idle)
            else:
                try:  # as `store_errors()`, which would cost time for each event
                    store.apply(event)
                except Exception as error:
                    raise StoreError from error
                # A delete may carry the object's last version. A watch from there would repeat everything since
                # (kubernetes#58545).
                if not isinstance(event, Deleted) or not is_older(event.resource_version, state.version):
                    state.advance(event.resource_version)
            if not moved and state.version != watch.version:
                moved = True
                self._watch_works()
            if now >= confirms_from:
                watch.confirmed_at = now
                if state.watches_in_doubt:
                    self._watch_works()
                if moved or not state.overdue:
                    connection.confirmed(by_open_watch=True)
            # Only now, when the handlers' tasks are due as well: a turn of its own would cost 20,000 instructions.
            if time_slice.expired():
                await time_slice.yield_to_loop()
        return heard

    def _watch_works(self) -> None:
        self._state.watches_in_doubt = False
        self._recovered()

    def _apply_bookmark(self, bookmark: Bookmark, idle: IdleTimeout) -> None:
        with store_errors():
            self._store.bookmark(bookmark)
        # One that stands for an event, see `Bookmark`, says nothing about the server's bookmarks.
        if bookmark.unidentifiable:
            self._state.advance(bookmark.resource_version)
        else:
            self._state.on_bookmark(bookmark.resource_version)
            self._state.renewals.on_bookmark(idle.last_heard)
            idle.bookmark()

    def _recover_if_healthy(self, opened: float) -> None:
        """Forget the failures once a watch has lasted long enough."""
        if self._backoff.survived(asyncio.get_running_loop().time() - opened):
            self._state.on_healthy()
            self._recovered()
            if self._state.overdue and self._watch_has_failed:  # the list may have failed for the same reason
                self._relist_now()
            self._watch_has_failed = False


class _TokenExpiredError(Exception):
    """The server has compacted the snapshot of a continue token."""


def describe(error: BaseException, resource: Resource) -> str:
    """An error as one short line; for a sensitive resource without the text of foreign errors, which may quote it."""
    if is_storage_error(error):  # the object may be in any namespace, whichever is followed
        command = f"python -m informer scan {resource}{' -A' * resource.namespaced}"
        return f"{error}; one stored object that the server cannot read may be the cause. To find it, run `{command}`"
    if isinstance(error, InformerError):
        return str(error)
    name = type(error).__name__
    try:
        text = "" if resource.sensitive else excerpt(" ".join(str(error).split()), 1000)
    except Exception:  # noqa: BLE001 - any `__str__` may raise, as that of a ClientResponseError without a request
        text = ""
    return f"{name}: {text}" if text else name


def _requested_delay(error: Exception, delay: float) -> float:
    """The part of a delay that the server has asked for: its Retry-After, or all of it after a 429 without one."""
    if not isinstance(error, ApiError):
        return 0.0
    return min(delay, error.retry_after or (delay if error.status == 429 else 0.0))


def _cause(error: Exception) -> tuple[object, ...]:
    """The cause of a failure, for comparison: without the text, which may differ each time."""
    return type(error), getattr(error, "status", 0), getattr(error, "reason", ""), is_storage_error(error)


def _outcome(error: Exception) -> str:
    """The `outcome` label of a failed request: one of a few words and numbers, since each makes a series."""
    if isinstance(error, ApiError):
        return str(error.status) if error.status else (error.reason or "error")
    return "timeout" if isinstance(error, TimeoutError) else "error"
