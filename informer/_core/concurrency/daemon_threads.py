"""Two executors whose threads do not delay the exit of the process.

They differ on purpose. `DaemonThread` runs all jobs in one thread and in order, as a handler with `in_thread=True`
requires. `ThreadPerJob` runs them concurrently, so that one hanging DNS lookup does not hold up a private event loop's
other jobs.
"""

import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from typing import Any


class DaemonThread(Executor):
    """A single-thread executor that does not delay the exit of the process.

    Python waits at exit for the threads of a ThreadPoolExecutor, so a hanging handler would keep the process alive
    forever.
    """

    def __init__(self, name: str) -> None:
        # The class is looked up this late because gevent may have replaced it since this module was imported.
        self._jobs: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._closed = False
        self.thread = threading.Thread(target=self._work, name=name, daemon=True)
        self.thread.start()

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Queue a call to run in the thread after all earlier calls.

        Raises:
            RuntimeError: `shutdown` has been called.
        """
        if self._closed:
            raise RuntimeError("cannot submit a call after shutdown")
        future: Future[Any] = Future()
        # Not a `partial`, by which a leader would mistake a handler's call for one of `asyncio.to_thread`.
        self._jobs.put((future, lambda: fn(*args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002 - the base's signature
        """Stop the thread once it has finished the queued calls."""
        self._closed = True
        self._jobs.put(None)
        if wait:
            self.thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            _settle(*job)
            del job  # otherwise it would stay in memory until the next call


class ThreadPerJob(ThreadPoolExecutor):
    """An executor that starts a daemon thread for each job.

    asyncio's default executor rejects all jobs, including DNS lookups, once the main thread has returned, although
    other threads may keep the process running for months. asyncio accepts only a `ThreadPoolExecutor` in its place.
    """

    def __init__(self) -> None:
        super().__init__()
        self._started: list[threading.Thread] = []

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Run a function in a new thread."""
        future: Future[T] = Future()
        job = partial(_settle, future, partial(fn, *args, **kwargs))
        thread = threading.Thread(target=job, name="kube-informer job", daemon=True)
        thread.start()
        self._started = [*filter(threading.Thread.is_alive, self._started), thread]
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002 - the base's signature
        """Wait for the threads, but for at most a second, because a job such as a DNS lookup cannot be cancelled."""
        deadline = time.monotonic() + 1
        for thread in self._started if wait else ():
            thread.join(max(0, deadline - time.monotonic()))


def _settle[T](future: Future[T], job: Callable[[], T]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(job())
        except BaseException as error:  # noqa: BLE001 - raised where the result is awaited
            future.set_exception(error)
