"""A function of the author that runs for as long as this process leads."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from informer.controller.failures import NotAsyncError, RetryError, most_serious, require_awaitable, retry_delay
from informer.controller.leaderelection.elector import Leadership, NotLeaderError
from informer.controller.workqueue import Backoff
from informer.core.errors import ApiError
from informer.core.tasks import TaskGroup

_log = logging.getLogger("informer.controller")

_BACKOFF = Backoff()


class LeaderTask:
    """Calls a function until it returns, with a growing delay after each failure."""

    def __init__(self, function: Callable[[], Awaitable[object]], name: str) -> None:
        self.name = name
        self._function = function
        self._attempt: asyncio.Task[Exception | None] | None = None
        self._called_at = 0.0
        self._closing = asyncio.Event()

    @property
    def active(self) -> bool:
        """It has begun and not ended."""
        return self._attempt is not None and not self._attempt.done()

    def shut_down(self) -> None:
        """Cancel the function; `run` returns once it has ended."""
        self._closing.set()
        if self._attempt is not None:
            self._attempt.cancel()

    async def run(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> None:
        """Call the function once `wait` has returned. Ends only after the function, also when cancelled."""
        clock, failures = asyncio.get_running_loop().time, 0
        while not self._closing.is_set():
            # In a task of its own, so that a cancellation from inside is a failure like any other.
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
                self._log_failure(error, "it is not started again", first=True)
                return
            failures = 1 if clock() - self._called_at > _BACKOFF.maximum else failures + 1
            asked = retry_delay(error)
            delay = _BACKOFF.delay(failures) if asked is None else max(asked, _BACKOFF.initial)
            follows = f"failure {failures} in a row; it starts again in {delay:.1f} s"
            self._log_failure(error, follows, first=failures == 1)
            wait = partial(asyncio.sleep, delay)

    async def _call(self, leadership: Leadership, wait: Callable[[], Awaitable[None]]) -> Exception | None:
        await wait()
        self._called_at = asyncio.get_running_loop().time()
        try:
            leadership.check()
            await require_awaitable(self._function(), self._function)
        except Exception as error:  # noqa: BLE001 - the author's function
            return most_serious(error)
        return None

    def _log_failure(self, error: Exception, follows: str, *, first: bool) -> None:
        if isinstance(error, NotLeaderError):
            return  # the manager raises it, once for all
        _log.log(
            logging.INFO if isinstance(error, RetryError) else logging.ERROR,
            "task %s failed: %s: %s (%s)",
            self.name,
            type(error).__name__,
            error,
            follows,
            exc_info=error if first and not isinstance(error, RetryError | ApiError | NotAsyncError) else None,
        )
