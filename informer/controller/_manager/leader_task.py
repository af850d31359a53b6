"""Runs a function that was registered with `Manager.task` while this process is the leader."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from functools import partial

from eviction._requeues.retry_delay import retry_delay
from informer._core.concurrency.tasks import TaskGroup
from informer._core.errors import ApiError, message_of
from informer.controller._failures import NotAsyncError, RetryError, most_serious, require_awaitable
from informer.controller._leaderelection.leadership import Leadership, NotLeaderError, has_ended
from informer.controller._queue.workqueue import Backoff
from informer.controller._reporting.metrics import TaskGauges
from informer.controller._reporting.stuck import STILL_FAILING, WARN_AFTER_SECONDS

_log = logging.getLogger("informer.controller")

_BACKOFF = Backoff()


class LeaderTask:
    """Runs a coroutine function, and restarts it with exponential backoff until it returns without an exception."""

    def __init__(self, function: Callable[[], Awaitable[object]], name: str) -> None:
        self.name = name
        self._function = function
        self._attempt: asyncio.Task[Exception | None] | None = None
        self._clock: Callable[[], float] = time.monotonic  # replaced by that of the loop, which may not be running yet
        self._called_at = 0.0
        self._is_called = False
        self._failing_since: float | None = None
        self._warning: asyncio.Handle | None = None  # the timer of `_warn`, for the current consecutive failures
        self._has_logged_traceback = False  # for one of the current consecutive failures
        self._closing = asyncio.Event()

    @property
    def active(self) -> bool:
        """Whether an attempt is in progress, including the wait before it."""
        return self._attempt is not None and not self._attempt.done()

    def gauges(self) -> TaskGauges:
        """Return whether the task is failing, and for how long. This can be called from any thread."""
        since = self._failing_since
        if since is None or (self._is_called and self._has_recovered()):
            return TaskGauges(0, 0.0)
        return TaskGauges(1, self._clock() - since)

    def _has_recovered(self) -> bool:
        """Return whether the latest call has lasted for long enough to end a series of failures."""
        return self._clock() - self._called_at > _BACKOFF.maximum

    def shut_down(self) -> None:
        """Cancel the function. `run` returns once the function has exited."""
        self._closing.set()
        if self._attempt is not None:
            self._attempt.cancel()

    async def run(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> None:
        """Await `wait`, then run the function.

        Even if cancelled, this does not return before the function has exited.
        """
        self._clock = asyncio.get_running_loop().time
        try:
            await self._keep_running(leadership, wait)
        finally:
            self._cancel_warning()

    async def _keep_running(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> None:
        failures = 0
        while not self._closing.is_set():
            # Run each attempt in its own task, so that a CancelledError from inside the function counts as an ordinary
            # failure.
            async with TaskGroup() as group:
                self._attempt = group.create_task(self._call(leadership, wait), name=self.name)
            if self._closing.is_set() and self._attempt.cancelled():
                return
            error = (
                RuntimeError("it was cancelled from inside") if self._attempt.cancelled() else self._attempt.result()
            )
            if error is None:
                return
            if self._closing.is_set() or isinstance(error, NotAsyncError):
                self._log_failure(error, leadership, "it is not started again", first=True)
                return
            failures = 1 if self._has_recovered() else failures + 1
            if failures == 1:
                self._failing_since = self._clock()
                self._cancel_warning()
            if isinstance(error, RetryError) and self._warning is None:
                # It is logged at INFO, so by default nothing would name the task for which the alert fires.
                loop = asyncio.get_running_loop()
                self._warning = loop.call_later(WARN_AFTER_SECONDS, self._warn, type(error).__name__)
            asked = retry_delay(error)
            delay = _BACKOFF.delay(failures) if asked is None else max(asked, _BACKOFF.initial)
            follows = f"failure {failures} in a row; it starts again in {delay:.1f} s"
            self._log_failure(error, leadership, follows, first=failures == 1)
            wait = partial(asyncio.sleep, delay)

    def _warn(self, cause: str) -> None:
        if self.gauges().failing_keys:
            _log.warning("task %s failed: %s (%s)", self.name, cause, STILL_FAILING)

    def _cancel_warning(self) -> None:
        if self._warning is not None:
            self._warning.cancel()
            self._warning = None

    async def _call(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> Exception | None:
        await wait()
        self._called_at = self._clock()
        self._is_called = True
        try:
            leadership.check()
            await require_awaitable(self._function(), self._function)
        except Exception as error:  # noqa: BLE001 - the caller's function
            return most_serious(error)
        finally:
            self._is_called = False
        return None

    def _log_failure(self, error: Exception, leadership: Leadership, follows: str, *, first: bool) -> None:
        if isinstance(error, NotLeaderError) and has_ended(leadership):
            return  # `Manager.run` reports the lost leadership once, for all tasks.
        if first:
            self._has_logged_traceback = False
        explained = isinstance(error, RetryError | ApiError | NotAsyncError)
        with_traceback = not explained and not self._has_logged_traceback
        self._has_logged_traceback |= with_traceback
        _log.log(
            logging.INFO if isinstance(error, RetryError) else logging.ERROR,
            "task %s failed: %s: %s (%s)",
            self.name,
            type(error).__name__,
            message_of(error),
            follows,
            exc_info=error if with_traceback else None,
        )
