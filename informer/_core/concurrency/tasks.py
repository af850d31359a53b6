"""Creates tasks that start in a later iteration of the event loop, whatever task factory the application has set.

With `asyncio.eager_task_factory`, a task starts running inside the call that creates it. A user's handler or
reconcile function could then run before the library has stored the task or finished updating its own state.

A task factory also sees every exception that leaves a task. `QuietTask` keeps it from seeing those that have a recipient.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from types import CoroutineType, FrameType, GeneratorType
from typing import Any

from informer._core.errors import error_for_log


def create_task[T](coroutine: Coroutine[Any, Any, T], *, name: str | None = None) -> asyncio.Task[T]:
    """Create a task like `asyncio.create_task`, but never start the coroutine before this function returns."""
    return _start_later(partial(asyncio.create_task, name=name), coroutine)


class TaskGroup(asyncio.TaskGroup):
    """An `asyncio.TaskGroup` whose tasks never start eagerly."""

    def create_task[T](self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:  # type: ignore[override, unused-ignore]
        """Create a task in this group."""
        return _start_later(partial(super().create_task, **options), coro)


class QuietTask[T](asyncio.Future[T]):
    """A future that runs a coroutine in a task, and receives its exception before that leaves the task.

    Sentry reports any exception that leaves a task as unhandled, with each frame's local variables, even if the code
    that awaits the task catches it. Use this class instead of `create_task` if the library handles the coroutine's
    errors, or raises them to its caller. It can be awaited and cancelled like a task.

    Args:
        coroutine: The coroutine to run.
        name: The name of the task.
        is_bug: Selects the exceptions that also leave the task, so that an error tracker reports them.
        sensitive: Whether such an exception leaves the task as the substitute of `error_for_log`. The future always
            receives the original.
    """

    def __init__(
        self,
        coroutine: Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        is_bug: Callable[[Exception], bool] = lambda _: False,
        sensitive: bool = False,
    ) -> None:
        super().__init__()
        self._coroutine = coroutine
        self._task = create_task(self._run(is_bug, sensitive=sensitive), name=name)
        self._task.add_done_callback(self._on_done)

    def cancel(self, msg: Any = None) -> bool:
        """Cancel the task. The future stays pending until the coroutine has ended."""
        if self.done():
            return super().cancel(msg)  # As for a task, this only marks an exception as retrieved.
        return self._task.cancel(msg)

    def runs_in(self, task: asyncio.Task[Any] | None) -> bool:
        """Return whether this is the task in which the coroutine runs."""
        return task is self._task

    async def _run(self, is_bug: Callable[[Exception], bool], *, sensitive: bool) -> Any:
        """Complete the future from inside the task, so that waiters resume as early as those of a plain task."""
        try:
            result = await self._coroutine
        except Exception as error:
            self.set_exception(error)
            # This frame is in the traceback, where the future would form a cycle and show the error's message.
            del self
            if not is_bug(error):
                return None
            if not sensitive:
                raise
            substitute = error_for_log(error, sensitive=True)
        else:
            if not self._task.cancelling():  # Otherwise asyncio decides whether the task counts as cancelled.
                self.set_result(result)
            return result
        raise substitute  # outside the `except` block, so that the original does not become its context

    def _on_done(self, task: asyncio.Task[Any]) -> None:
        """Give the future the task's outcome, unless `_run` has completed it."""
        self._coroutine.close()  # It was never awaited if the task was cancelled before it started.
        try:
            error = task.exception()
        except asyncio.CancelledError as cancellation:
            super().cancel(*cancellation.args[:1])  # `gather` passes this message on to its caller.
            return
        if self.done():
            return
        if error is not None:
            self.set_exception(error)
        else:
            self.set_result(task.result())


def _start_later[T](
    create: Callable[[Coroutine[Any, Any, T]], asyncio.Task[T]], coroutine: Coroutine[Any, Any, T]
) -> asyncio.Task[T]:
    if asyncio.get_running_loop().get_task_factory() is None:
        return create(coroutine)
    # Do not bypass the application's task factory, because error trackers and tracers install one to see every task.
    creating = True

    async def run() -> T:
        if creating:
            await asyncio.sleep(0)
        return await coroutine

    def close(_: object = None) -> None:
        wrapper.close()  # The factory may have wrapped it in yet another coroutine.
        coroutine.close()

    wrapper = run()
    try:
        task = create(wrapper)
    except BaseException:
        close()
        raise
    creating = False
    # Avoid a "never awaited" warning if the task is cancelled before it starts.
    task.add_done_callback(close)
    return task


def frames_of(awaitable: object) -> Iterator[FrameType]:
    """Yield the frames of a suspended coroutine and of those that it awaits, from the outermost inwards."""
    while True:
        if isinstance(awaitable, CoroutineType):
            frame, awaitable = awaitable.cr_frame, awaitable.cr_await
        elif isinstance(awaitable, GeneratorType):
            frame, awaitable = awaitable.gi_frame, awaitable.gi_yieldfrom
        else:
            return
        if frame is not None:
            yield frame
