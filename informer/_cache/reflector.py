"""The reflector: keeps a store in sync with a source by listing, watching, and relisting when a watch cannot continue.

`Reflector.run` repeats these steps:

1. Wait for the `Limiter`, and ask `ReflectorState` which request comes next. Its `ListSchedule` says when a list is due.
2. Send it. `_fetch_and_publish` replaces the store's content with a complete list, and `_watch` applies events until
   the server or the `IdleTimeout` ends the connection.
3. Report the outcome to `ReflectorState`. After a failure, `_back_off` logs it and waits as long as `RetryDelays`
   says.

Errors of the server, the network or an object never end the reflector.
"""

import asyncio
import logging
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from typing import Literal, Protocol

from attrs import evolve, frozen

from informer._cache.backoff import LIMITER_PERIOD_SECONDS, MAX_BACKOFF_SECONDS, Limiter, RetryDelays
from informer._cache.duplicate_keys import DuplicateKeyWarning
from informer._cache.failure_log import FailureLog
from informer._cache.idle_timeout import Cutoff, IdleTimeout
from informer._cache.list_schedule import LIST_ATTEMPTS, ListSchedule
from informer._cache.page_meter import PageMeter
from informer._cache.pagination import Pagination
from informer._cache.reflector_state import SHORT_WATCH_SECONDS, Phase, ReflectorState, WatchRecord
from informer._cache.slow_calls import SlowCallWarning
from informer._cache.streaming_lists import StreamingLists
from informer._core.concurrency.aio import TimeSlice
from informer._core.errors import ApiError, InformerError
from informer._core.objects import is_recreated
from informer._core.versions import is_older
from informer._health.metrics import Recorder
from informer._health.status import ConnectionStatus
from informer._listerwatcher import activity, timeouts
from informer._listerwatcher.paging import pages
from informer._listerwatcher.protocol import (
    Bookmark,
    Deleted,
    Event,
    Item,
    ListerWatcher,
    ListOptions,
    WatchOptions,
    Withheld,
)

_log = logging.getLogger("informer.reflector")


BUGS = (AttributeError, NameError, TypeError)
"""Exception types that indicate a programming error. They stop the informer, because retrying would hide them forever.
"""


class PendingList[T](Protocol):
    """A list whose objects are still arriving. `state.StorePendingList` implements it."""

    unidentifiable: int

    def add(self, event: Item[T] | Withheld, /) -> Item[object] | Withheld | None:
        """Add one object of the list, and return the earlier object with its key that it replaces, if any."""
        ...

    def discard(self, key: str, /) -> None:
        """Remove an object that was deleted before the list was complete."""
        ...

    async def publish(self, resource_version: str, /) -> None:
        """Replace the store's content with this list, which is now complete."""
        ...

    def release(self) -> None:
        """Drop all references to objects. This is a no-op if the list has been published."""
        ...


class ReflectorStore[T](Protocol):
    """The store that a reflector writes to. `store.Cache` implements it."""

    def collect(self) -> PendingList[T]:
        """Start collecting a new list."""
        ...

    def apply(self, event: Item[T] | Withheld | Deleted[T], /) -> None:
        """Apply one change."""
        ...

    def bookmark(self, bookmark: Bookmark, /) -> None:
        """Record that the store is up to date as of the bookmark's version."""
        ...


class StoreError(BaseException):
    """Wraps an exception that the store raised, which is its `__cause__`.

    It derives from BaseException, so that the handler that retries errors of the source does not catch it.
    """


@contextmanager
def store_errors() -> Iterator[None]:
    """Wrap exceptions from the store in a StoreError, to distinguish them from errors of the source."""
    try:
        yield
    except Exception as error:
        raise StoreError from error


class Reflector[T]:
    """Keeps a store in sync with a source, like client-go's Reflector.

    Args:
        source: The source to list and watch.
        store: The store to write to.
        connection: Records every contact and failure, for `Health`.
        recorder: Counts the requests, for metrics.
        initial_list: `list` for ordinary lists, or `stream` or `auto` for streaming lists.
        consistent_first_list: If False, the server may serve the first list from its watch cache, which may lag.
        backoff: The delays after failures.
        limiter: The rate limit that applies to all requests.
        max_backoff: The longest delay of the default `backoff` before jitter, in seconds. It also caps the period of
            the default `limiter`, which would otherwise delay the retries instead.
        rng: Returns a random float in [0, 1) for jitter.
        request_timeout: The number of seconds allowed for one page, or for opening a watch.
        watch_timeout: Each watch lasts between this number of seconds and twice as long, so that many clients do not
            reconnect at the same time.
        relist_period: The number of seconds between periodic lists, with 10 % of jitter, or None for no periodic
            lists.
        name: The name in log lines and errors. It defaults to the resource.
        duplicate_keys: Warns about two objects of one list that have the same key.
        page_size: The maximum number of objects in a page, or None for the default. If it is set, relists are
            paginated too.

    Attributes:
        list_has_begun: Whether any list has delivered an object or a page, even if that list is not complete.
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
        max_backoff: float = MAX_BACKOFF_SECONDS,
        rng: Callable[[], float] = random.random,
        request_timeout: float = timeouts.REQUEST,
        watch_timeout: float = timeouts.WATCH,
        relist_period: float | None = None,
        name: str = "",
        duplicate_keys: DuplicateKeyWarning | None = None,
        page_size: int | None = None,
    ) -> None:
        self._source = source
        self._store = store
        self._connection = connection
        self._recorder = recorder
        self._backoff = RetryDelays(cap=max_backoff, rng=rng) if backoff is None else backoff
        self._limiter = Limiter(period=min(LIMITER_PERIOD_SECONDS, max_backoff)) if limiter is None else limiter
        self._rng = rng
        self._request_timeout = request_timeout
        self._watch_timeout = watch_timeout
        self._schedule = ListSchedule(relist_period, rng)
        self._stream_silence = timeouts.stream_silence(initial_list, request_timeout)
        self._state = ReflectorState(
            name or str(source.resource),
            StreamingLists(enabled=initial_list != "list", sensitive=source.resource.sensitive),
            self._schedule,
            consistent_first_list=consistent_first_list,
            pagination=Pagination(page_size),
        )
        self._slow_call = SlowCallWarning(self._state.name, source.resource)
        self._duplicate_keys = DuplicateKeyWarning() if duplicate_keys is None else duplicate_keys
        self._phase = Phase.LIST
        self._failed_phase: Phase | None = None
        self._watch_has_failed = False  # whether a watch has failed since the last healthy watch
        self._failure_log = FailureLog(self._state.name, source.resource)
        self._waiting: list[asyncio.Future[None]] = []  # the pending `relist` calls
        self._open_watch: IdleTimeout | None = None
        self._pending: PendingList[T] | None = None  # the most recent list
        self._stopped = False
        self.list_has_begun = False

    async def relist(self) -> None:
        """List the most recent state and return once that list is in the store.

        The list waits for a running backoff to end, and then for the rate limiter.

        Raises:
            InformerError: The informer stopped before the list was complete.
        """
        if self._stopped:
            raise InformerError("the informer has stopped; it lists no more")
        published: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(published)
        self._relist_now()
        await published

    def _relist_now(self) -> None:
        self._schedule.planned_at = asyncio.get_running_loop().time()
        if self._open_watch is not None:
            self._open_watch.interrupt()

    def reconnect(self, *, silent_for: float) -> None:
        """Reopen the watch at its current version, without a list, if it has been silent for `silent_for` seconds."""
        watch = self._open_watch
        if watch is None:
            return
        if asyncio.get_running_loop().time() - watch.last_heard >= silent_for:
            watch.interrupt(urgent=False)

    def retry_now(self) -> None:
        """End the current backoff, because the caller knows that the server is back.

        A delay that the server requested, with Retry-After or a 429, is still honored.
        """
        self._backoff.interrupt()

    async def run(self, is_stopping: Callable[[], bool] = lambda: False) -> None:
        """List and watch until cancelled.

        Args:
            is_stopping: Returns True once the informer is being stopped, in case the source suppresses the
                cancellation.

        Raises:
            Exception: The store raised an exception, or the source raised one of `BUGS`. All other errors are
                retried.
        """
        clock = asyncio.get_running_loop().time
        try:
            while True:
                await self._limiter.wait()
                if self._schedule.take_planned(clock()):
                    self._state.request_list(LIST_ATTEMPTS if self._waiting else 1)
                await self._request(self._state.next_phase(clock()), is_stopping)
        except StoreError as failure:
            raise (failure.__cause__ or failure) from None
        finally:
            self.end()

    def end(self) -> None:
        """Fail all pending and future `relist` calls.

        `run` calls this when it ends. The informer calls it too, in case the task was cancelled before `run` began.
        """
        self._stopped = True
        for published in self._waiting:
            if not published.done():
                published.set_exception(InformerError("the informer stopped before it could list again"))
                published.exception()  # marks it as retrieved, so asyncio does not log it if the caller has left

    async def _request(self, phase: Phase, is_stopping: Callable[[], bool]) -> None:
        """Send one request, and back off if it fails."""
        self._phase = phase
        error = await self._send(phase)
        if is_stopping():
            raise asyncio.CancelledError
        self._recorder.request(phase.verb, "ok" if error is None else _outcome(error))
        if error is None:
            return
        self._backoff.on_failure()
        at_once = self._state.on_error(self._phase, error, asyncio.get_running_loop().time())
        delay = 0.0 if at_once else self._backoff.next(error.retry_after if isinstance(error, ApiError) else None)
        if self._phase is not Phase.WATCH and self._state.list_postponed:
            self._plan_next_list(backoff=delay)
        if not at_once:
            await self._back_off(error, delay)
        elif self._state.list_postponed:
            self._connection.failed(error)  # so that health does not report `live`

    async def _send(self, phase: Phase) -> Exception | None:
        """Send one request. Return its error if the error can be retried, or None on success."""
        try:
            match phase:
                case Phase.LIST:
                    await self._fetch_and_publish(self._fetch_list(), [*self._waiting])
                case Phase.CHECK_VERSION:
                    await self._check_version()
                case Phase.STREAM | Phase.WATCH:
                    await self._watch(stream=phase is Phase.STREAM)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            # Only the awaited request was cancelled, not this task. That happens when the API client is closed.
            message = f"{phase.verb} {self._state.name}: the request was cancelled by its client"
            return ApiError(message, reason="Cancelled")
        except BUGS:
            raise
        except Exception as error:  # noqa: BLE001 - a source may raise anything
            return error
        finally:
            self._slow_call.cancel()
            self._release_list()
        return None

    def _plan_next_list(self, *, backoff: float = 0.0) -> None:
        self._waiting = [published for published in self._waiting if not published.done()]
        self._schedule.plan(asyncio.get_running_loop().time(), awaited=bool(self._waiting), backoff=backoff)

    # ------------------------------------------------------------------ failures and their end

    async def _back_off(self, error: Exception, delay: float) -> None:
        self._connection.failed(error)
        self._failed_phase = self._phase
        self._watch_has_failed |= self._phase is Phase.WATCH
        self._failure_log.failed(error, self._connection.failures, delay)
        await self._backoff.wait(delay, at_least=_requested_delay(error, delay))

    def _recovered(self) -> None:
        """Reset the failure count and log the recovery.

        This is a no-op while a failed list still has to be repeated, or while recent watches have opened but
        delivered nothing (see `ReflectorState.trusts_open_watch`).
        """
        if not self._state.trusts_open_watch:
            return
        failures = self._connection.failures
        self._connection.recovered()
        self._failed_phase = None
        self._failure_log.recovered(failures)

    # ------------------------------------------------------------------ LIST

    def _start_list(self) -> PendingList[T]:
        self._release_list()
        self._pending = self._store.collect()
        return self._pending

    def _release_list(self) -> None:
        """Keep a failed list from holding its objects, and the store's old content, in memory.

        `ConnectionStatus` keeps the last error, whose traceback has the frames that refer to the list. Those frames
        cannot be cleared, because a source may share one exception between tasks.
        """
        if self._pending is not None:
            self._pending.release()

    async def _fetch_and_publish(
        self, fetch: Awaitable[tuple[PendingList[T], str]], waiting: list[asyncio.Future[None]]
    ) -> None:
        """Fetch a complete list and publish it to the store. If that fails, pending `relist` calls keep waiting.

        Args:
            fetch: Returns the list and its version.
            waiting: The `relist` calls that were made before the list was requested. Later calls need a later list.
        """
        pending, version = await fetch
        await self._publish(pending, version)
        for published in waiting:
            if not published.done():
                published.set_result(None)
        self._plan_next_list()

    async def _fetch_list(self) -> tuple[PendingList[T], str]:
        """Fetch all pages of one snapshot, and return them with the snapshot's version.

        If a continue token expires, the list starts again, because mixing pages of two snapshots would lose the
        deletes between them. After a second expiry, the list is requested without pagination. Otherwise frequent
        compactions could prevent every list from completing.

        The list also starts again if `Pagination` retries the usual page size. Neither kind of restart is a failure.
        """
        options = self._state.list_options()
        expired_tokens = 0
        while isinstance(outcome := await self._fetch_pages(options), _Restart):
            _log.info("%s: listing again from the start: %s", self._state.name, outcome.reason)
            if outcome.token_has_expired:
                expired_tokens += 1
            await self._limiter.wait()
            limit = self._state.pagination.page_size if expired_tokens < 2 else None
            options = ListOptions(resource_version="", limit=limit)
        return outcome

    async def _fetch_pages(self, options: ListOptions) -> tuple[PendingList[T], str] | _Restart:
        """Return all pages of a list and its version, or the reason why the list must start again."""
        pagination = self._state.pagination
        pending = self._start_list()
        versions: list[str] = []
        meter = PageMeter()
        pagination.on_start(options.limit)

        def add(item: Item[T] | Withheld) -> None:
            meter.objects += 1
            self.list_has_begun = True
            try:  # `store_errors()` inlined, because a context manager per object is too slow
                earlier = pending.add(item)
            except Exception as error:
                raise StoreError from error
            if earlier is not None:
                self._count_if_lost(pending, earlier, item)

        options = evolve(options, request_timeout=self._request_timeout)
        self._slow_call.expect_page(self._request_timeout)
        try:
            async with aclosing(pages(self._source, options, add, name=self._state.name)) as all_pages:
                async for page in all_pages:
                    self._slow_call.expect_page(self._request_timeout)  # the timeout applies to each page separately
                    meter.on_page()
                    self.list_has_begun = True  # the page may have been empty
                    self._state.on_page(more=bool(page.continue_token))
                    versions.append(page.resource_version)
                    pending.unidentifiable += page.unidentifiable
                    if page.continue_token and pagination.retry_usual_size(meter.page_seconds):
                        return _Restart(f"the first page was quick, so the page size returns to {pagination.page_size}")
        except Exception as error:
            pagination.on_failed_page(error, objects=meter.objects, was_slow=meter.is_slow)
            has_expired = isinstance(error, ApiError) and error.expired
            if has_expired and versions and options.limit is not None:
                pagination.on_expired_token(meter.page_seconds)
                return _Restart(str(error), token_has_expired=True)
            raise
        finally:
            meter.stop()
            self._slow_call.cancel()
        pagination.on_last_page(meter.page_seconds)
        # Use the first page's version. An aggregated API may give later pages newer versions, and a watch from there
        # would miss changes to the objects of the first page.
        return pending, versions[0]

    def _count_if_lost(
        self, pending: PendingList[T], earlier: Item[object] | Withheld, later: Item[T] | Withheld
    ) -> None:
        """Mark a list as incomplete if one of its objects has displaced a different object with the same key."""
        if self._duplicate_keys.check(self._state.name, self._source.resource, earlier, later):
            pending.unidentifiable += 1

    async def _publish(self, pending: PendingList[T], version: str) -> None:
        if not version:  # a watch without a version would miss deletes that happen after the list
            raise ApiError(f"list {self._state.name}: it has no resource version", reason="UnreadableAnswer")
        with store_errors():
            await pending.publish(version)
        self._state.on_list(version, asyncio.get_running_loop().time())
        self._connection.confirmed()
        if self._failed_phase is not Phase.WATCH:  # if watches were failing, only a working watch counts as recovery
            self._recovered()

    async def _check_version(self) -> None:
        self._slow_call.expect_page(self._request_timeout)
        options = ListOptions(resource_version="", limit=1, request_timeout=self._request_timeout)
        with activity.version_only():
            page = await self._source.list(options)
        confirmed = self._state.on_version(page.resource_version, asyncio.get_running_loop().time())
        if confirmed and not self._schedule.overdue:
            self._connection.confirmed()

    # ------------------------------------------------------------------ WATCH, and streaming lists

    async def _watch(self, *, stream: bool) -> None:
        """Open one watch connection and process it until it ends. With `stream`, it starts with a streaming list."""
        state, idle, clock = self._state, IdleTimeout(), asyncio.get_running_loop().time
        renewing = state.renewing
        options = WatchOptions(
            resource_version="" if stream and state.require_latest else state.version,
            timeout=self._watch_timeout * (1 + self._rng()) if renewing is None else renewing.seconds_left(clock()),
            send_initial_events=stream,
            request_timeout=self._request_timeout,
        )
        # After this many seconds of silence, the watch is renewed (reconnected from its current version). None disables
        # that.
        silence: float | None = None

        def on_connection(other_watches: int) -> None:
            nonlocal silence
            if state.renewals.allowed(clock()):
                silence = timeouts.watch_silence(other_watches)

        waiting = [*self._waiting]  # The server may take its snapshot long before the watch is open.
        self._slow_call.expect_open_watch(options.request_timeout)
        with activity.reported_to(activity.Listener(idle.heard, on_connection)):
            async with self._source.watch(options) as events, idle:
                self._slow_call.expect_end_of_watch(options.timeout, lambda: idle.last_heard)
                opened = clock()
                watch = state.on_watch_opened(options.timeout, opened)
                if stream:
                    watch.heard = True
                    state.streams.on_opened()
                    await self._fetch_and_publish(self._stream_list(events, idle), waiting)
                    self._phase = Phase.WATCH  # the list is complete, so later errors count as watch errors
                if state.trusts_open_watch:
                    self._connection.watch_opened(renewed=renewing is not None)
                # a connection opened after the watch's end time is not renewed again
                if silence is not None and opened < watch.ends_at:
                    idle.suspect(after=silence, end_due=opened + options.timeout)
                await self._follow(events, idle, watch, opened=opened, streamed=stream)
        if idle.cutoff is Cutoff.DEAD and self._phase is Phase.STREAM:
            message = f"nothing came for {idle.limit:.0f} s, and no mark that the list is complete"
            raise ApiError(message, reason="UnmarkedList")
        if idle.cutoff is Cutoff.DEAD:
            message = f"watch {state.name}: no bookmark for {idle.limit:.0f} s; the connection seems dead"
            raise ApiError(message, reason="Timeout")

    async def _stream_list(self, events: AsyncIterator[Event[T]], idle: IdleTimeout) -> tuple[PendingList[T], str]:
        """Collect the initial events of a streaming list, up to the bookmark that marks their end."""
        pending, time_slice = self._start_list(), TimeSlice()
        idle.allow(self._stream_silence)
        async for event in events:
            idle.heard()
            self.list_has_begun = True
            if time_slice.expired():
                await time_slice.yield_to_loop()
            if isinstance(event, Deleted):
                pending.discard(event.key)
            elif not isinstance(event, Bookmark):
                earlier = pending.add(event)
                if earlier is not None and is_recreated(earlier.uid, event.uid):  # otherwise it is an update
                    self._count_if_lost(pending, earlier, event)
            elif event.initial_events_end:
                idle.allow(math.inf)
                return pending, event.resource_version
            else:
                pending.unidentifiable += event.unidentifiable
        raise ApiError(f"watch {self._state.name}: the stream ended before its list was complete", reason="StreamEnded")

    async def _follow(
        self, events: AsyncIterator[Event[T]], idle: IdleTimeout, watch: WatchRecord, *, opened: float, streamed: bool
    ) -> None:
        """Apply events until the connection ends, and then report the outcome to the state machine."""
        loop = asyncio.get_running_loop()
        healthy = loop.call_later(self._backoff.healthy_after, self._recover_if_healthy, opened)
        idle.interrupt_at(self._schedule.planned_at)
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
            if confirmed and not self._schedule.overdue:
                self._connection.confirmed()

    async def _apply_changes(
        self, events: AsyncIterator[Event[T]], idle: IdleTimeout, watch: WatchRecord, *, confirms_from: float
    ) -> bool:
        """Apply the events of one connection to the store. Return whether any event arrived."""
        store, state, connection, clock = self._store, self._state, self._connection, asyncio.get_running_loop().time
        time_slice, heard, moved = TimeSlice(), False, False
        async for event in events:
            idle.last_heard = now = clock()
            watch.heard = heard = True
            if isinstance(event, Bookmark):
                self._apply_bookmark(event, idle)
            else:
                try:  # `store_errors()` inlined, because a context manager per event is too slow
                    store.apply(event)
                except Exception as error:
                    raise StoreError from error
                # A DELETED event may carry the object's last version, which is older than ours. A watch from that
                # version would replay all events since then (kubernetes#58545).
                if not isinstance(event, Deleted) or not is_older(event.resource_version, state.version):
                    state.advance(event.resource_version)
            if not moved and state.version != watch.version:
                moved = True
                self._watch_works()
            if now >= confirms_from:
                watch.confirmed_at = now
                if state.watches_in_doubt:
                    self._watch_works()
                if moved or not self._schedule.overdue:
                    connection.confirmed(by_open_watch=True)
            # Yield after applying the event, so that the handlers run in the same turn of the event loop. An extra turn
            # would cost 20,000 CPU instructions.
            if time_slice.expired():
                # This may be between two changes that share a version. The next watch would start after that version
                # and lose the remaining changes, so the watch may end here only if a list follows.
                idle.hold()
                try:
                    await time_slice.yield_to_loop()
                except asyncio.CancelledError:  # for example, by a source's own `asyncio.timeout` around its `yield`
                    state.request_list(1)
                    raise
                idle.release()
        return heard

    def _watch_works(self) -> None:
        self._state.watches_in_doubt = False
        self._recovered()

    def _apply_bookmark(self, bookmark: Bookmark, idle: IdleTimeout) -> None:
        with store_errors():
            self._store.bookmark(bookmark)
        # The client makes up a bookmark in place of an object that has no usable key. Such a bookmark does not show
        # that the server sends bookmarks.
        if bookmark.unidentifiable:
            self._state.advance(bookmark.resource_version)
        else:
            self._state.on_bookmark(bookmark.resource_version)
            self._state.renewals.on_bookmark(idle.last_heard)
            idle.bookmark()

    def _recover_if_healthy(self, opened: float) -> None:
        """Reset the backoff and the failure count if the watch that opened at `opened` has lasted long enough."""
        if self._backoff.survived(asyncio.get_running_loop().time() - opened):
            self._state.on_healthy()
            self._recovered()
            if self._schedule.overdue and self._watch_has_failed:  # watches work again, so the list may work too
                self._relist_now()
            self._watch_has_failed = False


@frozen
class _Restart:
    """A list was abandoned between two pages, and must start again.

    Attributes:
        reason: The cause, for the log.
        token_has_expired: Whether the cause is that the server has compacted the continue token's snapshot.
    """

    reason: str
    token_has_expired: bool = False


def _requested_delay(error: Exception, delay: float) -> float:
    """Return how many seconds of the backoff `delay` the server requested, and which therefore must not be skipped.

    That is the server's Retry-After, or the whole delay for a 429 without that header.
    """
    if not isinstance(error, ApiError):
        return 0.0
    return min(delay, error.retry_after or (delay if error.status == 429 else 0.0))


def _outcome(error: Exception) -> str:
    """Return the `outcome` metric label of a failed request.

    The label has few possible values, because each value creates a time series.
    """
    if isinstance(error, ApiError):
        return str(error.status) if error.status else (error.reason or "error")
    return "timeout" if isinstance(error, TimeoutError) else "error"
