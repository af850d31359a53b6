"""Finds the calls of `asyncio.to_thread` that a leader has begun, because cancelling the leader does not stop them."""

import asyncio
import inspect
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from functools import partial
from types import FrameType

from informer._core.concurrency.tasks import frames_of

_POLL_SECONDS = 0.05


class ThreadCalls:
    """The calls of `asyncio.to_thread` that belong to one term of leadership.

    asyncio keeps no list of such calls, and its executor belongs to the program. But it passes each call to its thread
    as a `partial` of `Context.run`, with a copy of the caller's context. So `collecting` marks that context, and `_find`
    looks for the mark on the stacks of all threads. A call that is still queued for a thread is found on the stack of
    the task that awaits it. `run_in_executor` and plain threads have no context.
    """

    def __init__(self) -> None:
        self._mark = ContextVar[bool]("inside a term of leadership")
        self._loop: asyncio.AbstractEventLoop | None = None
        self._left: set[object] | None = None

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """Count the calls that begin in this block, or in a task that was created in it."""
        self._loop = asyncio.get_running_loop()
        token = self._mark.set(True)
        try:
            yield
        finally:
            with suppress(ValueError):  # The reset fails if another task exits the block, as a pytest fixture's does.
                self._mark.reset(token)

    def are_running(self) -> bool:
        """Return whether a call is left from the term's work. Ask only once that work has ended, but from any thread.

        Calls that begin after the first question do not count. They come from a task that the term's code has left
        behind, such as a client's poller, which may go on for ever.
        """
        if self._left is None:
            self._left = self._find()
        elif self._left:
            self._left &= self._find()
        return bool(self._left)

    async def wait(self) -> None:
        """Wait until no such call is running."""
        while self.are_running():  # noqa: ASYNC110 - an abandoned call has no future left to wait for
            await asyncio.sleep(_POLL_SECONDS)

    def _find(self) -> set[object]:
        # Search every frame, because tools such as Sentry wrap the jobs of an executor.
        of_functions = (frame for frame in self._frames() if frame.f_code.co_flags & inspect.CO_OPTIMIZED)
        return {value for frame in of_functions for value in frame.f_locals.values() if self._is_call(value)}

    def _frames(self) -> Iterator[FrameType]:
        for top in sys._current_frames().values():
            yield from (frame for frame, _ in traceback.walk_stack(top))
        for task in asyncio.all_tasks(self._loop) if self._loop else ():
            if self._mark in task.get_context():
                yield from frames_of(task.get_coro())

    def _is_call(self, value: object) -> bool:
        if type(value) is not partial:  # `isinstance` would call the code of a proxy
            return False
        context = getattr(value.func, "__self__", None)
        return type(context) is Context and self._mark in context
