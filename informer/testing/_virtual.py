"""An event loop with virtual time: when no task can run, the clock jumps to the next timer instead of waiting for it.

Ten minutes of backoff pass in milliseconds, and timers always fire in the same order. Sockets are real. A server and
its client can share the loop over a loopback connection, because the loop polls for I/O before each jump.
"""

import asyncio
import concurrent.futures
import math
import selectors
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from attrs import define

from informer._core.concurrency.timers import VirtualTime

START: Final = 1000.0
"""The initial `loop.time()` of a virtual loop. It is not zero, to expose code that mistakes 0.0 for "not set"."""

EPOCH: Final = datetime(2026, 1, 1, tzinfo=UTC)
"""The wall-clock time at which `loop.time()` equals `START`."""


class DeadlockError(RuntimeError):
    """A `VirtualTimeLoop` cannot make progress. The message lists the waiting tasks.

    Either all tasks are waiting with no timer or I/O to wake them, or an executor job has exceeded `job_limit`.
    """

    __module__ = "informer.testing"  # the name in tracebacks


class VirtualTimeLoop(asyncio.SelectorEventLoop, VirtualTime):
    """An asyncio event loop whose clock jumps to the next timer as soon as all tasks are waiting.

    The clock does not advance otherwise. While sockets are open, the loop waits briefly in real time before each
    jump, so that the kernel can deliver data over loopback connections. While a job of `run_in_executor` or
    `asyncio.to_thread` is running, the clock is frozen and the loop waits for the job in real time.

    Args:
        grace: Real seconds to wait for I/O before a jump, if any sockets are open.
        silence_limit: Real seconds to wait if there is no timer, I/O or executor job. Then `DeadlockError` is
            raised.
        job_limit: Real seconds to wait for an executor job while nothing else happens. Then `DeadlockError` is
            raised.

    Attributes:
        wait_for_threads: Set this to False to let the clock advance while an executor job is running, for example to
            test a timeout on a blocked thread. That also disables `hold`.
    """

    _clock_resolution: float  # set by asyncio

    def __init__(self, *, grace: float = 0.001, silence_limit: float = 3.0, job_limit: float = 60.0) -> None:
        self._now = START
        self._jobs = 0
        self._executor: concurrent.futures.ThreadPoolExecutor | None = None
        self.wait_for_threads = True
        self._grace = grace
        self._silence_limit = silence_limit
        self._job_limit = job_limit
        super().__init__(_JumpingSelector(self))

    def time(self) -> float:
        """Return the virtual time in seconds. It starts at 1000."""
        return self._now

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Freeze the clock inside a `with` block.

        Use this while waiting for work that the loop does not know about, such as a subprocess or a plain thread.
        Otherwise the clock would jump ahead, and timeouts would expire before that work has finished. As for an
        executor job, the loop raises `DeadlockError` if nothing happens for `job_limit` real seconds.
        """
        self._jobs += 1
        try:
            yield
        finally:
            self._jobs -= 1

    def run_in_executor[T](  # type: ignore[override]  # typeshed spells the same signature with TypeVarTuple
        self, executor: concurrent.futures.Executor | None, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Run a function in an executor, and return a future for its result.

        Unless `wait_for_threads` is False, the clock is frozen until the function returns, even if the future is
        cancelled. If `executor` is None, the loop uses a pool of its own, regardless of `set_default_executor`.
        """
        if executor is None:
            if self._executor is None:
                self._executor = concurrent.futures.ThreadPoolExecutor(thread_name_prefix="virtual-time")
                self.set_default_executor(self._executor)
            executor = self._executor
        job = executor.submit(func, *args)
        self._jobs += 1
        future = asyncio.wrap_future(job, loop=self)
        job.add_done_callback(self._job_is_over)
        return future

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ARG002, ASYNC109  # the base's signature
        """Shut down the default executor. `timeout` is ignored, because it would expire immediately in virtual time."""
        with self.hold():
            await super().shutdown_default_executor()

    def _job_is_over(self, _job: concurrent.futures.Future[Any]) -> None:
        # This runs in the job's thread, after the callback of `wrap_future`. The job's result thus reaches the loop
        # before the clock is allowed to advance again.
        if not self.is_closed():
            self.call_soon_threadsafe(self._forget_job)

    def _forget_job(self) -> None:
        self._jobs -= 1

    def _jump(self, seconds: float) -> None:
        self._now += seconds
        # asyncio runs the timers that are due before `time() + _clock_resolution`. After 194 days, that sum would round
        # to `time()`, and a timer that is due exactly now would never run.
        self._clock_resolution = max(self._clock_resolution, math.ulp(self._now))

    def _time_may_pass(self) -> bool:
        return self._jobs == 0 or not self.wait_for_threads


class _JumpingSelector(selectors.DefaultSelector):
    """A selector that advances the loop's virtual clock when the loop asks it to block until the next timer."""

    def __init__(self, loop: VirtualTimeLoop) -> None:
        super().__init__()
        self.loop = loop

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        events = super().select(0)
        if events or (timeout is not None and timeout <= 0):
            return events
        loop = self.loop  # the selector is part of the loop
        if not loop._time_may_pass():
            return self._wait_for_job(loop._job_limit)
        if timeout is None:
            # A thread that the loop does not track could still wake it, so wait a while before reporting a deadlock.
            if events := self._listen(loop._silence_limit):
                return events
            raise DeadlockError(f"nothing can happen any more: no timer, no I/O, no running thread.\n{_waiting(loop)}")
        # The loop's own wake-up pipe is always registered, so any further file is a socket.
        files = self.get_map()
        if len(files) > 1:
            # A socket that waits to become writable is usually still connecting. A connection attempt always gets a
            # result, so it is worth waiting longer.
            connecting = any(key.events & selectors.EVENT_WRITE for key in files.values())
            if events := super().select(loop._grace * 20 if connecting else loop._grace):
                return events
        loop._jump(timeout)
        return []

    def _wait_for_job(self, limit: float) -> list[tuple[selectors.SelectorKey, int]]:
        if events := self._listen(limit):
            return events
        raise DeadlockError(
            f"an executor job is still running after {limit:g} real seconds of silence; if time shall pass meanwhile, set "
            f"`loop.wait_for_threads = False`.\n{_waiting(self.loop)}"
        )

    def _listen(self, limit: float) -> list[tuple[selectors.SelectorKey, int]]:
        # A signal can make `select` return early without any events.
        deadline = time.monotonic() + limit
        while (left := deadline - time.monotonic()) > 0:
            if events := super().select(left):
                return events
        return []


def _waiting(loop: asyncio.AbstractEventLoop) -> str:
    lines = []
    for task in sorted(asyncio.all_tasks(loop), key=lambda task: task.get_name()):
        frames = task.get_stack(limit=1)
        where = f"{frames[-1].f_code.co_filename}:{frames[-1].f_lineno}" if frames else "not started"
        lines.append(f"  {task.get_name()}: {task.get_coro()!r} at {where}")
    return "Pending tasks:\n" + "\n".join(lines) if lines else "No task is pending."


def run[T](coro: Coroutine[Any, Any, T], *, debug: bool | None = None) -> T:
    """Run a coroutine on a new `VirtualTimeLoop`. This is the virtual-time replacement for `asyncio.run`.

    Afterwards, remaining tasks are cancelled, async generators are closed and the default executor is shut down.

    Args:
        coro: The coroutine to run.
        debug: Whether to enable asyncio's debug mode. None keeps asyncio's default.

    Returns:
        The coroutine's result.

    Raises:
        DeadlockError: All tasks are waiting for something that cannot happen, or nothing has happened for 60 real
            seconds while an executor job is running.
    """
    return asyncio.run(coro, debug=debug, loop_factory=VirtualTimeLoop)


def now() -> datetime:
    """Return the current date and time in UTC, following the clock of the running `VirtualTimeLoop`.

    Virtual time starts on 1 January 2026 at midnight. On an ordinary event loop, or outside of any loop, this
    returns the real time.
    """
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        return datetime.now(UTC)
    return VirtualClock()() if isinstance(loop, VirtualTimeLoop) else datetime.now(UTC)


@define
class VirtualClock:
    """An adjustable wall clock that follows the running `VirtualTimeLoop`. Call the instance to read the time.

    Use it to simulate clock skew or a step by NTP, for example by passing it to `FakeApiServer(now=...)`.

    Attributes:
        start: The clock's reading at the moment when the loop was created. It must have a time zone.
    """

    start: datetime = EPOCH

    def __call__(self) -> datetime:
        """Return `start` plus the virtual time that has passed on the running loop."""
        return self.start + timedelta(seconds=asyncio.get_running_loop().time() - START)

    def shift(self, seconds: float) -> None:
        """Move this clock forward by a number of seconds, or back if it is negative. The loop's clock is unaffected."""
        self.start += timedelta(seconds=seconds)
