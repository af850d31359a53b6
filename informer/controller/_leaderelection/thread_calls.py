"""Finds the calls of `asyncio.to_thread` that a leader has begun, because cancelling the leader does not stop them."""

import asyncio
import inspect
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from functools import partial

_POLL_SECONDS = 0.05


class ThreadCalls:
    """The calls of `asyncio.to_thread` that belong to one term of leadership.

    asyncio keeps no list of such calls, and its executor belongs to the program. But it passes each call to its thread
    as a `partial` of `Context.run`, with a copy of the caller's context. So `collecting` marks that context, and
    `are_running` looks for the mark on the stacks of all threads. `run_in_executor` and plain threads have no context.
    """

    def __init__(self) -> None:
        self._mark = ContextVar[bool]("inside a term of leadership")

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Count the calls that begin in this block, or in a task that was created in it."""
        token = self._mark.set(True)
        try:
            yield
        finally:
            with suppress(ValueError):  # The reset fails if another task exits the block, as a pytest fixture's does.
                self._mark.reset(token)

    def are_running(self) -> bool:
        """Return whether a thread is executing such a call now. This can be called from any thread."""
        # Search every frame, because tools such as Sentry wrap the jobs of an executor.
        frames = (frame for top in sys._current_frames().values() for frame, _ in traceback.walk_stack(top))
        of_functions = (frame for frame in frames if frame.f_code.co_flags & inspect.CO_OPTIMIZED)
        return any(self._is_call(value) for frame in of_functions for value in frame.f_locals.values())

    async def wait(self) -> None:
        """Wait until no such call is running."""
        while self.are_running():  # noqa: ASYNC110 - an abandoned call has no future left to wait for
            await asyncio.sleep(_POLL_SECONDS)

    def _is_call(self, value: object) -> bool:
        if type(value) is not partial:  # `isinstance` would call the code of a proxy
            return False
        context = getattr(value.func, "__self__", None)
        return type(context) is Context and self._mark in context
