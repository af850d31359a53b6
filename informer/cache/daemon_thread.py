"""`DaemonThread`: the executor in which a handler with `in_thread=True` runs."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future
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
        self._jobs.put((future, partial(fn, *args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002 - the base's signature
        """Stop the thread once it has finished the queued calls."""
        self._closed = True
        self._jobs.put(None)
        if wait:
            self.thread.join()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            future, call = job
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(call())
                except BaseException as error:  # noqa: BLE001 - raised where the result is awaited
                    future.set_exception(error)
            del job, future, call  # otherwise they would stay in memory until the next call
