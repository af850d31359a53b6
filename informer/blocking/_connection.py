"""Turns a blocking caller's `Client` into an asyncio client on a private event loop."""

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager
from functools import partial
from typing import Any, NoReturn, Protocol, Self

from informer._client.connection import open_sender
from informer._client.connection.borrowed import Borrowed
from informer._client.http.transport import CallsApi, Transport
from informer._core.concurrency.loop_thread import CallBack, LoopThread
from informer._informers.factory import InformerFactory


class Connection:
    """A connection to a cluster, as `connect` returns it. Pass it wherever a client is expected.

    It has one thread and one set of credentials, which all calls and factories that use it share. It is safe to use
    from any thread, but not in a forked child. It has no methods for sending your own requests.
    """

    def __init__(self, client: AbstractAsyncContextManager[Transport]) -> None:
        self._thread = LoopThread(self._open(client), "the connection", loop_factory=_new_loop)
        # The running asyncio factories, each with the function that stops its blocking twin.
        self._factories: dict[InformerFactory, Callable[[], None]] = {}
        try:
            self._thread.start()
        except RecursionError as error:
            if "gevent.monkey" in sys.modules:  # An SSLContext subclass from before the patch recurses (gevent#1016).
                error.add_note(
                    "gevent has patched ssl too late; call gevent.monkey.patch_all() before any other import"
                )
            raise

    @asynccontextmanager
    async def _open(self, client: AbstractAsyncContextManager[Transport]) -> AsyncIterator[Transport]:
        async with client as api:
            yield api
            # Any that are left at the exit of the process would log failed requests once the client is closed.
            for factory in [*self._factories]:
                await factory.stop()

    def close(self) -> None:
        """Stop the factories that use this connection, end its running calls with `InformerError`, and end its thread.

        This is idempotent, and is a no-op in a forked child.
        """
        with ExitStack() as stack:
            stack.callback(self._thread.close)
            for stop in [*self._factories.values()]:
                stack.callback(stop)

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Connection cannot be sent to another process; call blocking.connect() in each process")

    def __enter__(self) -> Self:
        """Return the connection, which is already open."""
        return self

    def __exit__(self, *exc_info: object) -> None:
        """Close the connection."""
        self.close()


def _new_loop() -> asyncio.AbstractEventLoop:
    """Create a connection's event loop. The process's policy chooses it, provided that it is one of asyncio's loops."""
    loop = asyncio.new_event_loop()
    if not isinstance(loop, asyncio.BaseEventLoop):
        # uvloop's resolver causes a crash at exit if a lookup still hangs, or if the process is a forked child.
        loop.close()
        loop = asyncio.SelectorEventLoop()
    return loop


class _ApiClient(Protocol):
    @property
    def configuration(self) -> Any: ...


class _Api(Protocol):
    @property
    def api_client(self) -> object: ...


type Client = _ApiClient | _Api | Connection
"""An `ApiClient` of the package `kubernetes`, one of its API objects such as `CoreV1Api`, or a `Connection`."""


def connect(kubeconfig: str | os.PathLike[str] | None = None, context: str | None = None) -> Connection:
    """Open a connection to the cluster that kubectl would use, for a program that has no Kubernetes client.

    The credentials are renewed while the connection is open. Close it with `close()` or a `with` block.

    Under gevent, only one event loop can run at a time, so share one connection among all factories, waits and drains.
    Your own code sees that loop as running, which breaks `asyncio.run` and Django's ORM; use gunicorn's `gthread`
    workers for such an application. Code that computes for a long time delays the cache. Call
    `gevent.monkey.patch_all()` with its defaults before any other import.

    Args:
        kubeconfig: The path of the only kubeconfig file to read. By default, the files in `KUBECONFIG` or else
            `~/.kube/config` are read. If neither they nor `context` select a context, a pod uses its service
            account.
        context: The name of the context to use. The default is the kubeconfig's `current-context`.

    Returns:
        The open connection. It has not contacted the API server yet.

    Raises:
        ConfigError: No configuration was found, or it cannot be used.
    """
    return Connection(open_sender(kubeconfig, context))


def run[T](client: Client, function: Callable[[CallsApi, CallBack], Awaitable[T]]) -> T:
    """Await `function(api, call_back)` on a private event loop, and return its result.

    `await call_back(callback, *arguments)` runs one of the user's callbacks in the calling thread. With the caller's
    own client, the loop's thread exists only during this call.
    """
    if isinstance(client, Connection):
        thread = client._thread
        return thread.run(partial(function, thread.value.as_argument()))
    with Connection(Borrowed(client)) as temporary:
        return run(temporary, function)
