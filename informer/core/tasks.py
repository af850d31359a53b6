"""Creates tasks that start in a later iteration of the event loop, whatever task factory the application has set.

With `asyncio.eager_task_factory`, a task starts running inside the call that creates it. A user's handler or
reconcile function could then run before the library has stored the task or finished updating its own state.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")


def create_task(coroutine: Coroutine[Any, Any, T], *, name: str | None = None) -> asyncio.Task[T]:
    """Create a task like `asyncio.create_task`, but never start the coroutine before this function returns."""
    return _start_later(partial(asyncio.create_task, name=name), coroutine)


class TaskGroup(asyncio.TaskGroup):
    """An `asyncio.TaskGroup` whose tasks never start eagerly."""

    def create_task(self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:  # type: ignore[override, unused-ignore]
        """Create a task in this group."""
        return _start_later(partial(super().create_task, **options), coro)


def _start_later(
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

    wrapper = run()
    try:
        task = create(wrapper)
    except BaseException:
        wrapper.close()
        coroutine.close()
        raise
    creating = False
    # Avoid a "never awaited" warning if the task is cancelled before it starts.
    task.add_done_callback(lambda _: coroutine.close())
    return task
