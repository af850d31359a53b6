"""Decorators that make the methods of a fake server safe to call from any thread.

The server's state has no locks, and its watches wait on asyncio events, so only the server's own event loop may touch
it. Inside `with FakeApiServer(...)`, that loop runs in a private thread, and a decorated method hands its work to that
thread. At all other times, the method is called directly.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Any, cast

from informer._core.concurrency.loop_thread import LoopThread


def other_thread(cluster: Any) -> LoopThread[Any] | None:
    """Return the thread that serves a `FakeCluster`, or None if there is none or the caller is that thread."""
    thread: LoopThread[Any] | None = cluster._serving_thread
    return None if thread is None or thread.is_current else thread


def in_serving_thread[Method: Callable[..., Any]](method: Method) -> Method:
    """Run a plain method in the serving thread, while the caller waits for its result."""

    @wraps(method)
    def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        thread = other_thread(self)
        if thread is None:
            return method(self, *args, **kwargs)
        return thread.call(method, self, *args, **kwargs)

    return cast("Method", call)


def on_serving_loop[AsyncMethod: Callable[..., Coroutine[Any, Any, Any]]](method: AsyncMethod) -> AsyncMethod:
    """Run a coroutine method on the loop of the serving thread, so that any other event loop can await it."""

    @wraps(method)
    async def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        thread = other_thread(self)
        if thread is None:
            return await method(self, *args, **kwargs)
        loop = thread.call(asyncio.get_running_loop)
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(method(self, *args, **kwargs), loop))

    return cast("AsyncMethod", call)
