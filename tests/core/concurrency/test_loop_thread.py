"""The private thread that runs asyncio code for blocking callers. tests/blocking has the cases that need a process."""

import asyncio
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from contextvars import ContextVar

import pytest

from informer import InformerError
from informer._core.concurrency.loop_thread import LoopThread
from tests.processes import SECONDS, interruptible


@pytest.fixture(autouse=True)
def _no_thread_is_left():
    before = set(threading.enumerate())
    yield
    assert set(threading.enumerate()) <= before


@asynccontextmanager
async def resource(events):
    task = asyncio.current_task()
    events.append("entered")
    yield "value"
    assert asyncio.current_task() is task
    events.append("exited")


def started(events=None):
    thread = LoopThread(resource([] if events is None else events), "the test's loop")
    thread.start()
    return closing(thread)


def interrupt():
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)


def test_start_and_close_enter_and_exit_the_context_manager():
    """When a `LoopThread`, which runs an event loop in a background thread, is given an async context manager, it
    should enter the context manager on start and exit it on close.
    """
    events = []
    with started(events) as thread:
        assert (thread.value, events, thread.problem) == ("value", ["entered"], "")
        assert thread.call(lambda: thread.is_current)
        assert not thread.is_current
    assert events == ["entered", "exited"]
    thread.close()
    with pytest.raises(InformerError, match="the test's loop cannot be used: it was closed"):
        thread.call(int)


def test_start_reraises_an_exception_from_aenter():
    """When `LoopThread` runs an async context manager in a background thread and `__aenter__` raises an exception,
    `start()` should raise that exception to its caller.
    """

    @asynccontextmanager
    async def failing():
        raise OSError("no such file")
        yield

    with pytest.raises(OSError, match="no such file"):
        LoopThread(failing(), "it").start()


def test_ctrl_c_cancels_a_hanging_start():
    """When `LoopThread` runs an async context manager in a background thread and `__aenter__` never returns, Ctrl-C
    should abort the waiting `start()` call with KeyboardInterrupt.
    """

    @asynccontextmanager
    async def hanging():
        interrupt()
        await asyncio.Event().wait()
        yield

    thread = LoopThread(hanging(), "it")
    with interruptible(), pytest.raises(KeyboardInterrupt):
        thread.start()


def test_only_the_first_close_raises_the_exit_error():
    """When `LoopThread` runs an async context manager in a background thread and `__aexit__` raises an exception, the
    first `close()` should raise that exception, and a second `close()` should not.
    """

    @asynccontextmanager
    async def failing():
        yield
        raise OSError("disk full")

    thread = LoopThread(failing(), "it")
    thread.start()
    with pytest.raises(OSError, match="disk full"):
        thread.close()
    thread.close()


def test_call_propagates_context_variables_and_errors():
    """When `LoopThread.call` runs a function in the event loop's thread, the function should see the caller's context
    variables, and its exception should reach the caller.
    """
    variable = ContextVar("variable")
    variable.set(7)
    with started() as thread:
        assert thread.call(variable.get) == 7
        with pytest.raises(ZeroDivisionError):
            thread.call(divmod, 1, 0)
        with pytest.raises(RuntimeError, match="from its own thread"):
            thread.call(thread.call, int)


def test_callback_runs_in_the_calling_thread():
    """When a thread blocks in `LoopThread.run` while a coroutine runs on a background event loop, the coroutine should
    be able to hand a function back to be executed in the waiting thread.
    """
    with started() as thread:
        assert thread.run(lambda call_back: call_back(threading.current_thread)) is threading.current_thread()
        assert thread.run(lambda call_back: call_back(thread.call, abs, -1)) == 1
        with pytest.raises(ZeroDivisionError):
            thread.run(lambda call_back: call_back(divmod, 1, 0))
        with pytest.raises(RuntimeError, match="StopIteration"):
            thread.run(lambda call_back: call_back(next, iter(())))


@pytest.mark.parametrize("where", ["waiting", "callback"])
def test_ctrl_c_cancels_the_call_and_runs_its_cleanup(where):
    """When Ctrl-C interrupts a thread that waits for a coroutine in `LoopThread.run`, the coroutine should be
    cancelled, and its `finally` block should finish before KeyboardInterrupt is raised.
    """
    events = []

    async def call(call_back):
        try:
            if where == "callback":
                await call_back(signal.raise_signal, signal.SIGINT)
            else:
                interrupt()
            await asyncio.Event().wait()
        finally:
            await call_back(events.append, "cleaned up")

    with started() as thread:
        with interruptible(), pytest.raises(KeyboardInterrupt):
            thread.run(call)
        assert events == ["cleaned up"]
        assert thread.call(abs, -1) == 1


def test_close_fails_a_running_call():
    """When a thread is waiting for a coroutine on a background event loop (`LoopThread`) and another thread closes that
    loop, the waiting call should raise InformerError.
    """
    waiting = threading.Event()

    async def call(_):
        waiting.set()
        await asyncio.Event().wait()

    with ThreadPoolExecutor() as pool, started() as thread:
        result = pool.submit(thread.run, call)
        assert waiting.wait(SECONDS)
        thread.close()
        with pytest.raises(InformerError, match="it was closed"):
            result.result(SECONDS)


def test_system_exit_on_the_loop_reaches_the_caller():
    """When a function passed to `LoopThread.call` raises SystemExit in the background thread, the caller should get
    that SystemExit. Later calls should raise InformerError.
    """

    def leave():
        raise SystemExit(3)

    thread = LoopThread(resource([]), "it")
    thread.start()
    with pytest.raises(SystemExit):
        thread.call(leave)
    with pytest.raises(InformerError, match=r"its thread has ended with SystemExit\(3\)"):
        thread.run(lambda _: asyncio.Event().wait())
    with pytest.raises(SystemExit):
        thread.close()


def test_executor_jobs_use_daemon_threads():
    """When code on the event loop of a `LoopThread` calls `asyncio.to_thread`, the job should run in a daemon thread."""
    with started() as thread:
        assert thread.run(lambda _: asyncio.to_thread(threading.current_thread)).daemon


def test_close_aborts_open_sockets():
    """When the background thread that runs asyncio code for synchronous callers is shut down, any socket still open on
    its event loop should be closed.
    """
    ours, theirs = socket.socketpair()
    with theirs, started() as thread:
        thread.run(lambda _: asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=ours))
        thread.close()
        assert ours.fileno() == -1
