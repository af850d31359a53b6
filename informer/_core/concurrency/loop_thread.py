"""`LoopThread`: runs asyncio code in a private thread, on behalf of callers that have no event loop.

1. `start` starts the thread, whose event loop enters an async context manager, such as an API client.
2. `run` starts a task on that loop, and waits at a mailbox. The task can post callbacks to the mailbox, which the
   waiting thread executes. The last message is the finished task.
3. `close` cancels the tasks, exits the context manager and ends the thread.

The calling side takes no lock, because a signal handler may call `close` between any two of its lines.
`SimpleQueue.put` and `call_soon_threadsafe` are both reentrant.
"""

import asyncio
import atexit
import math
import os
import queue  # not `from queue import ...`: gevent replaces its classes, in gunicorn even after this import
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from typing import Any, Protocol

from informer._core.concurrency.aio import lengthen_slices
from informer._core.concurrency.daemon_threads import ThreadPerJob
from informer._core.concurrency.tasks import create_task
from informer._core.errors import InformerError

CLEANUP_SECONDS = 5.0
"""How long a caller waits for a cancelled call to clean up, and for the thread to end."""

# A waiting thread wakes up this often. It then notices that the loop has ended, and the main thread handles a signal
# that did not interrupt the wait, as happens on Windows.
_POLL_SECONDS = 0.2

# A forked child must never finalize a running loop's connections. It shares the epoll instance with its parent, so it
# would unregister the parent's sockets.
_running: set[LoopThread[Any]] = set()


@atexit.register
def _close_running() -> None:
    """End the threads that the program has left running. This runs after all non-daemon threads have ended.

    The interpreter would otherwise freeze them, and their context managers would never exit.
    """
    for thread in [*_running]:
        thread.close()


class CallBack(Protocol):
    """Lets a coroutine on the loop call a blocking function in the thread that is waiting in `LoopThread.run`."""

    async def __call__[T](self, function: Callable[..., T], /, *arguments: Any) -> T:
        """Call the function in that thread, and return its result or raise its exception."""
        ...


class LoopThread[Value]:
    """A daemon thread whose event loop stays inside one async context manager. It can be started only once.

    Args:
        manager: The async context manager. It is entered and exited in the same task.
        subject: What the user knows this as, for error messages, such as "the connection".
        loop_factory: Creates the event loop, as for `asyncio.Runner`. By default, the process's policy does.

    Attributes:
        value: What the context manager has yielded. It exists once `start` has returned.
    """

    value: Value

    def __init__(
        self,
        manager: AbstractAsyncContextManager[Value],
        subject: str,
        loop_factory: Callable[[], asyncio.AbstractEventLoop] | None = None,
    ) -> None:
        self._manager = manager
        self._subject = subject
        self._loop_factory = loop_factory
        self._pid = os.getpid()
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closing = asyncio.Event()
        self._entering: asyncio.Task[Any] | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closed = False
        self._ended = False
        self._failure: BaseException | None = None

    # ------------------------------------------------------------------ in the calling threads

    @property
    def is_current(self) -> bool:
        """Whether the calling code runs in this thread."""
        return threading.current_thread() is self._thread

    @property
    def forked(self) -> bool:
        """Whether this process is a forked child of the one that started the thread."""
        return os.getpid() != self._pid

    @property
    def problem(self) -> str:
        """The reason why calls cannot be made, or an empty string if they can."""
        if self._thread is None:
            return "it has not been started"
        if self.forked:
            return "its thread was started before this process was forked; create a new one after the fork"
        if self._closed:
            return "it was closed"
        if self._ended:
            return f"its thread has ended with {self._failure!r}"
        if sys.is_finalizing():  # Daemon threads no longer run, so a call from a `__del__` method would hang.
            return "the interpreter is shutting down"
        return ""

    def require_other_thread(self) -> None:
        """Raise RuntimeError if the caller is the loop's own thread, which cannot wait for the loop."""
        if self.is_current:
            raise RuntimeError(
                f"{self._subject} cannot be used from its own thread, which runs checks, decode functions and index"
                " functions; use it from a handler instead"
            )

    def start(self) -> None:
        """Start the thread, and wait until it has entered the context manager.

        If that fails or the caller is interrupted, the thread has ended when the exception is raised.
        """
        if self._thread is not None:
            raise RuntimeError(f"{self._subject} was already started and cannot be reused; create a new one")
        entered: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self._pid = os.getpid()
        self._thread = threading.Thread(target=self._work, args=[entered], name="kube-informer", daemon=True)
        try:
            self._thread.start()
            while (succeeded := _receive(entered)) is None:
                pass
        except BaseException:
            self.close()
            raise
        if not succeeded:
            self.close()  # raises the context manager's exception
            raise self._unusable()

    def call[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a plain function on the loop, and return its result. The errors are those of `run`."""

        async def call_it(_: CallBack) -> T:
            return function(*args, **kwargs)

        return self.run(call_it)

    def run[T](self, function: Callable[[CallBack], Awaitable[T]], /, *, timeout: float = math.inf) -> T:
        """Await `function(call_back)` on the loop, with the caller's context variables, and return its result.

        If the caller is interrupted, for example by Ctrl-C, the task is cancelled. The exception is raised once the
        task has cleaned up, or after `CLEANUP_SECONDS`. Callbacks are still executed meanwhile, because a cancelled
        drain reports the evictions that it has already sent.

        Raises:
            InformerError: There is a `problem`, or the thread was closed during the call.
            RuntimeError: The caller is the loop's own thread, which would wait for itself.
            TimeoutError: The call has not finished after `timeout` seconds. It is not cancelled. The caller measures
                this time, so the limit also holds while the loop is blocked.
        """
        if self.problem:
            raise self._unusable()
        self.require_other_thread()
        call = _Call(function, self._post)
        try:
            self._post(self._begin, call)
            self._serve(call, time.monotonic() + timeout)
        except BaseException:
            try:
                self._post(call.cancel)
                self._serve(call, time.monotonic() + CLEANUP_SECONDS)
            finally:
                self._post(call.cancel)  # The task may be waiting for a callback that nobody will execute.
            raise
        if not (call.finished or self.problem):
            raise TimeoutError(f"the thread of {self._subject} did not respond within {timeout:g} s")
        if call.task is None or not call.task.done():
            raise self._unusable()
        if call.task.cancelled() and self.problem:
            raise self._unusable()
        return call.task.result()

    def _serve(self, call: _Call[Any], deadline: float) -> None:
        """Execute the call's callbacks until it has finished, can no longer finish, or the deadline has passed."""
        while not call.finished and time.monotonic() < deadline:
            if self._ended or self.forked:
                return
            message = _receive(call.mailbox)
            if message is not None:
                message()

    def close(self) -> None:
        """Cancel the running calls, exit the context manager, and wait up to `CLEANUP_SECONDS` for the thread to end.

        This is idempotent, and is a no-op before the start and in a forked child. If the context manager has raised an
        exception, the first call raises it too.
        """
        if self._thread is None or self.forked or sys.is_finalizing():
            return
        self._closed = True
        self._post(self._begin_closing)
        if self.is_current:
            return
        wait_for_thread(self._thread, time.monotonic() + CLEANUP_SECONDS)
        failure = self._failure
        self._failure = None
        if failure is not None:
            raise failure

    def _post(self, function: Callable[..., object], *arguments: object) -> None:
        """Schedule a function on the loop, unless the loop has not begun, has ended or belongs to the parent process."""
        if self._loop is not None and not self.forked:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(function, *arguments)

    def _unusable(self) -> InformerError:
        return InformerError(f"{self._subject} cannot be used: {self.problem}")

    # ------------------------------------------------------------------ in the loop's thread

    def _work(self, entered: queue.SimpleQueue[bool]) -> None:
        _running.add(self)
        runner = asyncio.Runner(loop_factory=self._loop_factory)
        try:
            _require_real_thread()
            runner.run(self._main(entered))
        except BaseException as error:  # noqa: BLE001 - `close` raises it
            if not isinstance(error, asyncio.CancelledError):
                self._failure = error
        finally:
            self._ended = True
            self._closing.set()  # No call may begin while the runner cleans up.
            # Its last step starts a thread, which fails at the process's thread limit. The loop is closed anyway.
            with suppress(RuntimeError):
                runner.close()
            _running.discard(self)
            entered.put(False)  # `start` reads only the first message

    async def _main(self, entered: queue.SimpleQueue[bool]) -> None:
        self._entering = asyncio.current_task()
        self._loop = asyncio.get_running_loop()
        self._loop.set_default_executor(ThreadPerJob())
        if threads_are_greenlets():
            _wake_for_other_greenlets(self._loop)
        lengthen_slices()
        if self._closed:  # `close` came before there was a loop to post to
            return
        asyncio.set_event_loop(self._loop)  # `asyncio.Runner` does this only if it has no `loop_factory`
        try:
            async with self._manager as self.value:
                self._entering = None
                entered.put(True)
                await self._closing.wait()
                for task in self._tasks:
                    task.cancel()
                await asyncio.gather(*self._tasks, return_exceptions=True)
        finally:
            asyncio.set_event_loop(None)  # Under gevent, the program's own code would otherwise get the closed loop.
            abort_connections(self._loop)

    def _begin(self, call: _Call[Any]) -> None:
        if self._closing.is_set():
            call.finish()
            return
        task = call.begin()
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _begin_closing(self) -> None:
        self._closing.set()
        if self._entering is not None:  # Entering may take long, for example if an exec plugin waits for a login.
            self._entering.cancel()
            self._entering = None


class _Call[T]:
    """One call of `LoopThread.run`: a task on the loop, and the mailbox through which it reaches the calling thread."""

    def __init__(self, function: Callable[[CallBack], Awaitable[T]], post: Callable[..., None]) -> None:
        self._function = function
        self._post = post
        self.mailbox: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self.task: asyncio.Task[T] | None = None
        self.finished = False

    def begin(self) -> asyncio.Task[T]:
        """Start the task."""

        async def run() -> T:
            return await self._function(self._call_back)

        self.task = create_task(run())
        self.task.add_done_callback(lambda _: self.finish())
        return self.task

    def finish(self) -> None:
        """Wake the calling thread for the last time."""
        self.finished = True
        self.mailbox.put(lambda: None)

    def cancel(self) -> None:
        """Cancel the task, because the calling thread was interrupted."""
        if self.task is None:
            self.finish()
            return
        self.task.cancel()
        # Retrieve the exception, or asyncio would log that nobody did.
        self.task.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _call_back[Value](self, function: Callable[..., Value], /, *arguments: Any) -> Value:
        outcome: asyncio.Future[Value] = asyncio.get_running_loop().create_future()

        def settle(complete: Callable[[Any], None], value: object) -> None:
            if not outcome.done():
                complete(value)

        def execute() -> None:
            if outcome.cancelled():
                return
            try:
                result = function(*arguments)
            except Exception as error:  # noqa: BLE001 - raised below; KeyboardInterrupt interrupts the whole call instead
                self._post(settle, outcome.set_exception, error)
            else:
                self._post(settle, outcome.set_result, result)

        self.mailbox.put(execute)
        return await outcome


def wait_for_thread(thread: threading.Thread, deadline: float) -> bool:
    """Wait until a thread has ended or `time.monotonic()` reaches the deadline. Return whether it has ended.

    `Thread.join` would raise RuntimeError if a signal has interrupted `Thread.start`.
    """
    while thread in threading.enumerate():
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.001)
    return True


def abort_connections(loop: asyncio.AbstractEventLoop) -> None:
    """Close the sockets that are still open when the loop is about to end.

    Closing a TLS connection takes a round trip, which aiohttp does not wait for. asyncio has no public list of
    connections. If this private one disappears, the garbage collector closes such sockets, with a ResourceWarning.
    """
    for transport in [*getattr(loop, "_transports", {}).values()]:
        transport.abort()


def threads_are_greenlets() -> bool:
    """Return whether gevent has replaced threads with greenlets, which cannot interrupt each other."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and monkey.is_module_patched("threading")


def _wake_for_other_greenlets(loop: asyncio.AbstractEventLoop) -> None:
    """Make the current greenlet's loop wake up if another greenlet calls its `call_soon`.

    Under gevent, every greenlet sees the loop as running. asyncio therefore delivers a thread's result without
    `call_soon_threadsafe`, and the loop sleeps until its next timer (gevent/gevent#2213). This function patches the
    loop instead of using a subclass, because the process's policy chooses the loop's class.
    """
    owner = threading.get_ident()  # gevent gives each greenlet its own
    call_soon = loop.call_soon

    def call_soon_from_any_greenlet(*args: Any, **kwargs: Any) -> asyncio.Handle:
        schedule = call_soon if threading.get_ident() == owner else loop.call_soon_threadsafe
        return schedule(*args, **kwargs)

    loop.call_soon = call_soon_from_any_greenlet  # type: ignore[method-assign, assignment]


def _require_real_thread() -> None:
    """Raise if this new thread already has an event loop, as happens if threads are greenlets of one real thread."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise InformerError(
        "threads are greenlets in this process, as under gevent, so only one event loop can run at a time; call"
        " informer.blocking.connect() once, and pass that connection to all factories, waits and drains"
    )


def _receive[T](mailbox: queue.SimpleQueue[T]) -> T | None:
    try:
        return mailbox.get(timeout=_POLL_SECONDS)
    except queue.Empty:
        return None
