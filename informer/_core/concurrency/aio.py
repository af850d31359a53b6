"""Helpers for asyncio: time slices that keep long loops from blocking the event loop, and background tasks."""

import asyncio
import inspect
import logging
import math
import time
import traceback
from collections.abc import Callable, Collection, Coroutine
from types import TracebackType
from typing import Any, Final, Self
from weakref import WeakKeyDictionary, WeakSet

from attrs import define, field

from informer._core import logs
from informer._core.concurrency.tasks import TaskGroup, create_task
from informer._core.errors import InformerError

_log = logging.getLogger("informer.handlers")

EXITS: Final = (SystemExit, KeyboardInterrupt, GeneratorExit)
"""The exceptions with which Python ends a program or a coroutine. A background task must let them propagate."""


# The goal is to block the event loop for at most 5 ms. A slice is much shorter because its last item still has to
# finish.
_SECONDS = 0.002
_COMMON_SECONDS = 0.0015

# For each event loop, the slices whose tasks are currently suspended in `yield_to_loop`.
_waiting: WeakKeyDictionary[asyncio.AbstractEventLoop, set[TimeSlice]] = WeakKeyDictionary()
_common_end = -math.inf

_PRIVATE_LOOP_FACTOR = 25
_private_loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


def lengthen_slices() -> None:
    """Make time slices last 50 ms on the running event loop. Call this on a private loop in a background thread.

    Each iteration of an event loop releases the GIL, and a busy thread then keeps it for 5 ms. With slices of 2 ms, the
    loop would get about a third of the CPU time instead of half. Python still switches threads within a slice.
    """
    _private_loops.add(asyncio.get_running_loop())


def begin_common_slice() -> None:
    """Keep all time slices from expiring for a moment. Call this just before a batch of events wakes other tasks.

    The slices of those tasks expired while they were waiting, so each task would otherwise yield after a few items.
    That costs 9 % more CPU time at 500 events per second.
    """
    global _common_end  # noqa: PLW0603 - a lookup per event loop would cost much of the gain
    _common_end = time.perf_counter() + _COMMON_SECONDS


@define(eq=False)
class TimeSlice:
    """Tells a loop over many items when to yield to the event loop.

    It uses a real clock instead of the event loop's, because the virtual clock of tests stands still while code
    runs.

    Attributes:
        seconds: The maximum length of a slice.
        every: The number of items between two readings of the clock.
        clock: A monotonic clock, in seconds.
    """

    seconds: float = _SECONDS
    every: int = 4
    clock: Callable[[], float] = time.perf_counter
    _left: int = field(init=False)
    _end: float = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._left = self.every
        # Start expired, because other work may already have run in this iteration of the event loop.
        self._end = -math.inf

    def expired(self) -> bool:
        """Return whether the slice is used up. Only one call in `every` reads the clock; the others return False.

        A call takes about 60 ns.
        """
        self._left -= 1
        if self._left > 0:
            return False
        self._left = self.every
        return self.clock() >= self._end and time.perf_counter() >= _common_end

    async def yield_to_loop(self) -> None:
        """Let other tasks run, then begin a new slice.

        The new slice is divided by the number of tasks that are waiting here on the same event loop. Otherwise a
        hundred tasks with a full slice each would together block the loop for too long.
        """
        loop = asyncio.get_running_loop()
        waiting = _waiting.setdefault(loop, set())
        waiting.add(self)
        try:
            await asyncio.sleep(0)
        finally:
            waiting.discard(self)
        self.begin(len(waiting), _PRIVATE_LOOP_FACTOR if loop in _private_loops else 1)

    def begin(self, others: int = 0, factor: int = 1) -> None:
        """Begin a slice of `factor` times the usual length, or an equal share of that if `others` more tasks are waiting."""
        self._left = self.every
        self._end = self.clock() + self.seconds * factor / (1 + others)


@define(eq=False)
class BackgroundTasks:
    """A task group for tasks that run until they are cancelled. It can be used in two ways.

    As a context manager, it cancels the tasks and waits for them when the block exits. If a task fails, the block is
    cancelled and the task's exception is raised directly, not in an `ExceptionGroup`. An exception from the block
    itself propagates unchanged.

    `start()` and `stop()` suit an application that has its own startup and shutdown hooks, and may be called from
    different tasks. If a task fails, no caller is cancelled and nothing is raised. `stopped()` returns the
    exception.

    Unlike `asyncio.TaskGroup`, it treats a task that outside code cancels as failed.
    """

    _group: TaskGroup = field(factory=TaskGroup, init=False)
    _owner: asyncio.Task[Any] | None = field(default=None, init=False)
    _cancelled_at_start: int = field(default=0, init=False)
    _server: str = field(default="", init=False)
    _ending: bool = field(default=False, init=False)
    _has_failed: bool = field(default=False, init=False)
    _needed: set[asyncio.Task[None]] = field(factory=set, init=False)
    _host: asyncio.Task[None] | None = field(default=None, init=False)
    _stopping: asyncio.Event = field(factory=asyncio.Event, init=False)
    _stopped: asyncio.Event = field(factory=asyncio.Event, init=False)
    _failure: BaseException | None = field(default=None, init=False)

    async def __aenter__(self) -> Self:
        """Open the group, with the calling task as its owner."""
        self._owner = asyncio.current_task()
        assert self._owner is not None
        self._cancelled_at_start = self._owner.cancelling()
        self._server = logs.current_server()
        await self._group.__aenter__()
        return self

    async def start(self, name: str, on_failure: Callable[[BaseException], object] | None) -> None:
        """Open the group in a new task that owns it until `stop()` is called.

        Args:
            name: What the tasks belong to, such as `informer pods.v1`, for the log and the new task's name.
            on_failure: A function or coroutine function that receives the exception of a failed task, after all
                other tasks have ended. Without it, the exception's type is logged.
        """
        entered = asyncio.get_running_loop().create_future()
        self._host = create_task(self._run(name, entered, on_failure), name=f"lifetime of {name}")
        try:
            await entered
        except asyncio.CancelledError:
            self._stopping.set()
            raise

    async def _run(
        self, name: str, entered: asyncio.Future[None], on_failure: Callable[[BaseException], object] | None
    ) -> None:
        try:
            async with self:
                if not entered.done():
                    entered.set_result(None)
                await self._stopping.wait()
        except asyncio.CancelledError:
            raise
        except BaseException as error:
            if on_failure is not None:
                await call_back(on_failure, error, "on_failure")
            if isinstance(error, EXITS):
                raise
            if on_failure is None:
                _log.error("an unexpected %s has stopped the %s; stopped() returns it", type_and_place(error), name)

    async def stop(self) -> None:
        """Cancel the tasks of a group that was opened with `start()`, and wait for them. This method is idempotent.

        Raises:
            RuntimeError: The group is in use as a context manager.
        """
        if self._host is None:
            if self._owner is not None:
                raise RuntimeError("stop() can only be called after start(); exit the `async with` block instead")
            return
        self._stopping.set()
        if self._host is not asyncio.current_task():
            await asyncio.wait([self._host])

    async def stopped(self) -> BaseException | None:
        """Wait until the group has ended, and return the exception of the task that failed, or None."""
        await self._stopped.wait()
        return self._failure

    @property
    def entered(self) -> bool:
        """Whether the group is open."""
        return self._owner is not None

    @property
    def ended(self) -> bool:
        """Whether a task has failed or the group has been closed."""
        return self._ending

    @property
    def has_failed(self) -> bool:
        """Whether a task has failed, which ends all others."""
        return self._has_failed

    @property
    def ending(self) -> bool:
        """Whether the group has `ended` or the task that owns it is being cancelled."""
        return self._ending or (self._owner is not None and self._owner.cancelling() > self._cancelled_at_start)

    def spawn(
        self,
        coroutine: Coroutine[Any, Any, None],
        name: str,
        on_end: Callable[[BaseException | None], None] = lambda _: None,
    ) -> asyncio.Task[None]:
        """Run a task until the group ends.

        `on_end` receives the task's exception or None, even if the task is cancelled before it starts.

        Raises:
            RuntimeError: The group is shutting down.
        """
        with logs.working_for(self._server):  # Log under this group's API server, not the caller's.
            task = self._group.create_task(coroutine, name=name)
        self._needed.add(task)
        task.add_done_callback(lambda done: on_end(self._check_end(done)))
        return task

    async def cancel(self, tasks: Collection[asyncio.Task[None]]) -> None:
        """Cancel the given tasks and wait for them, without affecting the rest of the group."""
        self._needed.difference_update(tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    def _check_end(self, task: asyncio.Task[None]) -> BaseException | None:
        """Return the exception of a finished task, if any. If outside code cancelled the task, fail the whole group."""
        failure = None if task.cancelled() else task.exception()
        if task.cancelled() and task in self._needed and not self.ending:
            failure = self._failure = InformerError(
                f"the task {task.get_name()!r} was cancelled by other code;"
                " to end an informer, call stop() or leave the body of its `async with`."
                " Another cause is a generator that yields inside `asyncio.timeout`: if your watch function"
                " iterates such a generator, wrap it in `contextlib.aclosing`"
            )
            self.spawn(_raise(failure), task.get_name())
        self._needed.discard(task)
        self._has_failed |= failure is not None
        self._ending |= failure is not None
        return failure

    async def __aexit__(
        self, _et: type[BaseException] | None, _e: BaseException | None, _tb: TracebackType | None
    ) -> None:
        """Cancel the tasks and wait for them."""
        self._ending, self._owner = True, None
        me = asyncio.current_task()
        assert me is not None
        cancelled_before = me.cancelling()
        # Always exit the TaskGroup with a CancelledError, because it then cancels its tasks and re-raises that error.
        # Without an exception it would wait for the tasks forever, and it would wrap any other exception in an
        # ExceptionGroup. Cancelling the tasks here is no alternative: a task that then fails would cancel the owner
        # again. The error is a new one because the owner's own would form a reference cycle with this frame, which
        # would keep the informer in memory until the next garbage collection.
        leaving = asyncio.CancelledError()
        try:
            await self._group.__aexit__(asyncio.CancelledError, leaving, None)
        except asyncio.CancelledError as error:
            if error is not leaving or me.cancelling() > cancelled_before:
                raise
        except BaseException as error:
            self._failure = plain(error)
            if self._failure is error:
                raise
            raise self._failure from None
        finally:
            leaving.__traceback__ = None
            self._stopped.set()


async def _raise(error: BaseException) -> None:
    raise error


async def call_back[T](callback: Callable[[T], object], value: T, name: str) -> None:
    """Call a user's function or coroutine function, and log any exception instead of raising it.

    A `CancelledError` is also logged if it comes from something that the callback awaited, such as a request on a
    closed client. It is re-raised only if the current task is being cancelled.
    """
    try:
        result = callback(value)
        if inspect.isawaitable(result):
            await result
    except (Exception, asyncio.CancelledError) as error:  # User code may raise anything.
        task = asyncio.current_task()
        if isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling():
            raise
        _log.exception("%s failed", name)


def type_and_place(error: BaseException) -> str:
    """Return an exception's type and the line that raised it, but not its message, which may quote a Secret."""
    places = [f" at {frame.f_code.co_filename}:{line}" for frame, line in traceback.walk_tb(error.__traceback__)]
    return type(error).__name__ + (places[-1] if places else "")


def plain(error: BaseException) -> BaseException:
    """Return the first leaf exception of a nested `ExceptionGroup`, or any other exception unchanged."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
