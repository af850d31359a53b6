"""`Lifetime`: starts and stops the asyncio factory behind a blocking one.

A stop has three steps:

1. Remove all handlers, so that no further call begins (`_remove_handlers`).
2. Wait for the running calls, which can still read the listers (`_join_handlers`).
3. Stop the informers, and close the connection if it exists only for this factory.

Every step is idempotent, has a time limit and takes no lock, because a signal handler or an event handler may begin a
second stop at any point of the first.
"""

import logging
import math
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, NoReturn
from weakref import WeakSet

from informer._cache.handlers import Handler
from informer._client.connection.borrowed import Borrowed
from informer._client.http.transport import Transport
from informer._core.concurrency.aio import type_and_place
from informer._core.concurrency.loop_thread import CLEANUP_SECONDS, CallBack, LoopThread, wait_for_thread
from informer._core.errors import InformerError, SyncError
from informer._informers.factory import InformerFactory
from informer._informers.options import InformerOptions
from informer.blocking._connection import Client, Connection

_log = logging.getLogger("informer.handlers")


STOP_SECONDS = 10
"""How long a stop waits for running handlers by default."""

_FORKED = (
    "the factory was started before this process was forked, and its thread exists only in the parent process; create"
    " and start a factory in each child, for example in gunicorn's post_worker_init hook"
)


class Lifetime:
    """The state that a blocking factory shares with its informers.

    Attributes:
        factory: The asyncio factory. It exists once `start` has returned.
        handlers: The handlers of all informers, including those that are removed but still in their last call. Only
            the loop's thread uses this set.
        stopping: Whether a stop has begun.
        failure: The unexpected exception that stopped the informers, or None.
    """

    factory: InformerFactory

    def __init__(self, client: Client, options: InformerOptions) -> None:
        self._client = client if isinstance(client, Connection) else Borrowed(client)
        self._options = options
        self._used = False
        self._connection: Connection | None = None
        self._stopped = False
        self._to_join: list[Handler[Any]] = []
        self._threads_in_stop: set[threading.Thread] = set()
        self.handlers: WeakSet[Handler[Any]] = WeakSet()
        self.stopping = False
        self.failure: BaseException | None = None

    def __reduce__(self) -> NoReturn:
        raise TypeError("a factory or informer cannot be sent to another process; create a factory in each process")

    @property
    def thread(self) -> LoopThread[Any]:
        """The thread that runs the informers.

        Raises:
            RuntimeError: The factory has not been started.
        """
        if self._connection is None:
            raise RuntimeError(
                "the factory has not been started; use `with InformerFactory(client) as factory:`,"
                " or call factory.start() first"
            )
        return self._connection._thread

    def why_frozen(self) -> str:
        """Return why the caches no longer update, or an empty string while they do."""
        thread = self.thread
        if thread.forked:
            return _FORKED
        if self.failure is not None:
            return f"the factory was stopped by an unexpected {type(self.failure).__name__}, which is in the log"
        if self._stopped:
            return "the factory was stopped"
        return thread.problem

    def require_running(self) -> None:
        """Raise InformerError if the caches no longer update."""
        if self.why_frozen():
            raise InformerError(self.why_frozen()) from self.failure

    def run[T](self, function: Callable[[], Awaitable[T]]) -> T:
        """Await `function()` on the loop, and return its result.

        Raises:
            InformerError: The caches no longer update.
        """
        self.require_running()
        return self.thread.run(lambda _: function())

    def wait[T](self, function: Callable[[CallBack], Awaitable[T]]) -> T:
        """Await `function(call_back)` on the loop, and return its result. If a stop ends the wait, the error says so.

        Raises:
            InformerError: The caches no longer update.
        """
        self.require_running()
        try:
            return self.thread.run(function)
        except InformerError as error:
            # A stop causes only these two types. Another subclass, such as a predicate's WaitError, has its own cause.
            if self.stopping and type(error) in {InformerError, SyncError}:
                raise type(error)(f"the factory was stopped during the wait: {error}") from error
            raise

    def wait_for_stop(self, stopped: Callable[[], Awaitable[object]]) -> None:
        """Await `stopped()` on the loop. Unlike other waits, this one succeeds if a stop has ended the loop.

        Raises:
            InformerError: This is a forked child, or the loop has ended without a stop.
        """
        try:
            self.run(stopped)
        except InformerError:
            has_stopped = self._stopped or self.failure is not None
            if self.thread.forked or not has_stopped:
                raise

    def call[**P, T](self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a plain function on the loop, and return its result. The errors are those of `run`."""

        async def call_it() -> T:
            return function(*args, **kwargs)

        return self.run(call_it)

    # ------------------------------------------------------------------ start

    def start(self) -> None:
        """Start the asyncio factory, and a thread for it unless the client is a `Connection`."""
        if self._used:
            raise RuntimeError("this InformerFactory was already started and cannot be reused; create a new one")
        self._used = True
        _warn_if_uwsgi_disables_threads()
        connection = self._client if isinstance(self._client, Connection) else Connection(self._client)
        thread = connection._thread
        try:
            thread.run(lambda _: self._start_factory(thread.value))
            self._connection = connection
            connection._factories[self.factory] = self.stop
        except BaseException:
            if connection is not self._client:
                thread.close()
            raise
        if self.stopping:  # A signal handler or another thread has called `stop` meanwhile.
            self.stop()

    async def _start_factory(self, api: Transport) -> None:
        self.factory = InformerFactory(api.as_argument(), options=self._options, on_failure=self._failed)
        await self.factory.start()

    def _failed(self, error: BaseException) -> None:
        self.failure = error
        # Nothing can be raised in the user's threads at this moment, and a program with only handlers would never know.
        _log.error("an unexpected %s has stopped the informers of a blocking factory", type_and_place(error))

    # ------------------------------------------------------------------ stop

    def stop(self, timeout: float | None = STOP_SECONDS) -> None:
        """Stop the factory, and wait up to `timeout` seconds for the running calls of its handlers."""
        connection = self._connection
        if connection is None:
            self.stopping = self._used
            return
        if self.thread.forked or sys.is_finalizing():
            return
        self.thread.require_other_thread()
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        self.stopping = True
        try:
            if not self._stopped:
                self.try_to_run(self._remove_handlers)
            self._join_handlers(deadline)
        finally:  # Ctrl-C ends the wait for the handlers, but not the stop.
            self._stopped = True
            self.try_to_run(self.factory.stop)
            connection._factories.pop(self.factory, None)
            if connection is not self._client:
                self.thread.close()

    def try_to_run(self, cleanup: Callable[[], Awaitable[object]]) -> None:
        """Await `cleanup()` on the loop, unless the loop has ended or is blocked.

        The loop is blocked, for example, if it logs while a signal handler has interrupted a logging call.
        """
        with suppress(InformerError, TimeoutError):
            self.thread.run(lambda _: cleanup(), timeout=CLEANUP_SECONDS)

    async def _remove_handlers(self) -> None:
        for handler in [*self.handlers]:
            handler.remove_nowait()
            self._to_join.append(handler)
        self.handlers.clear()

    def _join_handlers(self, deadline: float) -> None:
        """Wait until the handlers' threads have ended, and log those that miss the deadline."""
        handlers = [*self._to_join]
        me = threading.current_thread()
        called_by_handler = any(handler.thread is me for handler in handlers)
        if called_by_handler:
            self._threads_in_stop.add(me)
        for handler in handlers:
            thread = handler.thread
            if called_by_handler and thread in self._threads_in_stop:
                continue  # A handler must not wait for itself, or for another handler that is waiting for it here.
            has_ended = thread is None or wait_for_thread(thread, deadline)
            if not has_ended and handler.call is not None:
                message = "handler %s is still running, and stop() no longer waits for it"
                _log.warning(message, handler.name, extra={"handler": handler.name})
            with suppress(ValueError):  # Another stop has waited for it too.
                self._to_join.remove(handler)


def _warn_if_uwsgi_disables_threads() -> None:
    """Warn if uWSGI holds the GIL between requests, as it does by default before 2.0.27.

    `health` cannot reveal that, because the thread that would notice it does not run either.
    """
    uwsgi = sys.modules.get("uwsgi")  # The server provides this module to the application that it runs.
    if not getattr(uwsgi, "has_threads", True):
        _log.warning(
            "uWSGI does not run background threads between requests, so the cache can go stale while its health is"
            " still live; start uWSGI with --enable-threads"
        )
