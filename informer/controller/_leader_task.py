"""Runs a function that was registered with `Manager.task` while this process is the leader."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from informer._core.errors import ApiError
from informer._core.tasks import TaskGroup
from informer.controller._failures import NotAsyncError, RetryError, most_serious, require_awaitable, retry_delay
from informer.controller._leaderelection.elector import Leadership, NotLeaderError, has_ended
from informer.controller._workqueue import Backoff

_log = logging.getLogger("informer.controller")

_BACKOFF = Backoff()


class LeaderTask:
    """Runs a coroutine function, and restarts it with exponential backoff until it returns without an exception."""

    def __init__(self, function: Callable[[], Awaitable[object]], name: str) -> None:
        self.name = name
        self._function = function
        self._attempt: asyncio.Task[Exception | None] | None = None
        self._called_at = 0.0
        self._has_logged_traceback = False  # for one of the current consecutive failures
        self._closing = asyncio.Event()

    @property
    def active(self) -> bool:
        """Whether an attempt is in progress, including the wait before it."""
        return self._attempt is not None and not self._attempt.done()

    def shut_down(self) -> None:
        """Cancel the function. `run` returns once the function has exited."""
        self._closing.set()
        if self._attempt is not None:
            self._attempt.cancel()

    async def run(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> None:
        """Await `wait`, then run the function.

        Even if cancelled, this does not return before the function has exited.
        """
        clock, failures = asyncio.get_running_loop().time, 0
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
            failures = 1 if clock() - self._called_at > _BACKOFF.maximum else failures + 1
            asked = retry_delay(error)
            delay = _BACKOFF.delay(failures) if asked is None else max(asked, _BACKOFF.initial)
            follows = f"failure {failures} in a row; it starts again in {delay:.1f} s"
            self._log_failure(error, leadership, follows, first=failures == 1)
            wait = partial(asyncio.sleep, delay)

    async def _call(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> Exception | None:
        await wait()
        self._called_at = asyncio.get_running_loop().time()
        try:
            leadership.check()
            await require_awaitable(self._function(), self._function)
        except Exception as error:  # noqa: BLE001 - the caller's function
            return most_serious(error)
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
            error,
            follows,
            exc_info=error if with_traceback else None,
        )
