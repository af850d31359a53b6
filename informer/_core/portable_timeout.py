"""Makes an `asyncio.Timeout` behave on Python 3.11.0 to 3.11.2 as it does on later versions.

On those versions, a timeout raises CancelledError instead of TimeoutError if its task has been cancelled before
(cpython#102780), so a cleanup that times out skips its remaining steps. Their TimeoutError also has no `__cause__`.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import AbstractAsyncContextManager, suppress
from types import TracebackType


def portable(timeout: asyncio.Timeout) -> AbstractAsyncContextManager[asyncio.Timeout, None]:
    """Wrap a timeout that may be entered after its task has been cancelled, as in a `finally` block."""
    return timeout if sys.version_info >= (3, 11, 3) else _Backport(timeout)


class _Backport:
    """Counts the task's cancellations on entry, and raises TimeoutError if only the timeout has added one since."""

    def __init__(self, timeout: asyncio.Timeout) -> None:
        self._timeout = timeout

    async def __aenter__(self) -> asyncio.Timeout:
        task = asyncio.current_task()
        assert task is not None
        self._task = task
        self._earlier_cancellations = task.cancelling()
        return await self._timeout.__aenter__()

    async def __aexit__(
        self, et: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None
    ) -> None:
        # An expired timeout withdraws its own cancellation here. Its TimeoutError is raised below, with a cause.
        with suppress(TimeoutError):
            await self._timeout.__aexit__(et, error, tb)
        if self._task.cancelling() > self._earlier_cancellations:
            return  # Other code has cancelled the block, which takes precedence.
        if self._timeout.expired() and et is asyncio.CancelledError:
            raise TimeoutError from error
