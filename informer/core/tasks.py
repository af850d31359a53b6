"""Starts tasks in a later turn of the loop, whichever task factory the program has set.

With `asyncio.eager_task_factory` a task would run inside the call that creates it: before its creator has stored it, and with it
a user's handler or reconcile function, in the middle of our own bookkeeping.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")


def create_task(coroutine: Coroutine[Any, Any, T], *, name: str | None = None) -> asyncio.Task[T]:
    """As `asyncio.create_task`, but the coroutine never begins before this has returned."""
    return _start_later(partial(asyncio.create_task, name=name), coroutine)


class TaskGroup(asyncio.TaskGroup):
    """A group whose tasks begin as those of `create_task`."""

    def create_task(self, coro: Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:  # type: ignore[override, unused-ignore]
        """Create a task in this group."""
        return _start_later(partial(super().create_task, **options), coro)


def _start_later(
    create: Callable[[Coroutine[Any, Any, T]], asyncio.Task[T]], coroutine: Coroutine[Any, Any, T]
) -> asyncio.Task[T]:
    if asyncio.get_running_loop().get_task_factory() is None:
        return create(coroutine)
    # The program's factory still makes the task, since error trackers and tracers install theirs to see each one.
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
    task.add_done_callback(lambda _: coroutine.close())  # it may be cancelled before it begins
    return task
