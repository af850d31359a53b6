"""Time slices, and background tasks that end with their group."""

import asyncio
import contextlib
import gc
from types import SimpleNamespace

import pytest

from informer._core.concurrency.aio import BackgroundTasks, TimeSlice, begin_common_slice, lengthen_slices, plain


async def test_slice_reads_the_clock_every_nth_item():
    """When a `TimeSlice`, which tells a busy task when to yield to the event loop, has `every=4`, it should read the
    clock only on every fourth call of `expired()`.
    """
    looks: list[float] = []

    def clock() -> float:
        looks.append(0.0)
        return 0.0

    time_slice = TimeSlice(every=4, clock=clock)
    await time_slice.yield_to_loop()
    looks.clear()
    assert not any(time_slice.expired() for _ in range(40))
    assert len(looks) == 10


async def test_time_budget_expires_and_is_renewed_by_yielding_to_the_event_loop():
    """When a task uses a `TimeSlice` timer to limit itself to 4 ms of uninterrupted work, the timer should expire after
    4 ms and restart once the task yields to the event loop.
    """
    now = [0.0]
    time_slice = TimeSlice(0.004, every=2, clock=lambda: now[0])
    await time_slice.yield_to_loop()
    now[0] = 0.003
    assert [time_slice.expired(), time_slice.expired()] == [False, False]
    now[0] = 0.004
    assert [time_slice.expired(), time_slice.expired()] == [False, True]
    others: list[int] = []
    asyncio.get_running_loop().call_soon(others.append, 1)
    await time_slice.yield_to_loop()
    assert others == [1]
    assert [time_slice.expired(), time_slice.expired()] == [False, False]
    now[0] = 0.008
    assert [time_slice.expired(), time_slice.expired()] == [False, True]


async def test_time_between_yields_to_the_event_loop_can_be_raised_to_50_ms():
    """When `lengthen_slices()` has been called on an event loop, the library's CPU-bound tasks should be allowed to run
    for 50 ms before yielding to that loop, instead of the usual 2 ms.
    """
    now = [0.0]
    time_slice = TimeSlice(every=1, clock=lambda: now[0])
    lengthen_slices()
    await time_slice.yield_to_loop()
    now[0] = 0.049
    assert not time_slice.expired()
    now[0] = 0.051
    assert time_slice.expired()


def test_new_time_slice_is_expired_at_its_first_clock_check():
    """When a new `TimeSlice` first reads the clock, it should already be expired. This timer tells a CPU-bound task
    when to yield, and earlier work may already have blocked the event loop.
    """
    time_slice = TimeSlice(0.004, every=2, clock=lambda: 5.0)
    assert [time_slice.expired(), time_slice.expired()] == [False, True]


def test_tasks_woken_together_may_run_briefly_before_yielding(monkeypatch):
    """When `begin_common_slice()` is called, the timers that make busy tasks yield to the event loop should not expire
    for the next 1.5 ms. This lets tasks handle a batch of watch events without interruption.
    """
    now = [5.0]
    monkeypatch.setattr("informer._core.concurrency.aio.time", SimpleNamespace(perf_counter=lambda: now[0]))
    monkeypatch.setattr("informer._core.concurrency.aio._common_end", 0.0)
    slices = [TimeSlice(every=1) for _ in range(3)]
    begin_common_slice()
    assert not any(one.expired() for one in slices)
    now[0] += slices[0].seconds
    assert all(one.expired() for one in slices)


async def test_busy_tasks_split_the_time_that_they_may_block_the_event_loop():
    """When four CPU-bound tasks each use a 4 ms `TimeSlice` timer to decide when to yield to the same event loop, the
    first task's timer should expire after its share of 1 ms.
    """
    lengths: list[float] = []

    async def work() -> None:
        now = [0.0]
        time_slice = TimeSlice(0.004, every=1, clock=lambda: now[0])
        for _ in range(3):
            await time_slice.yield_to_loop()
        while not time_slice.expired():
            now[0] += 0.0001
        lengths.append(now[0])
        await time_slice.yield_to_loop()

    await work()
    async with asyncio.TaskGroup() as tasks:
        for _ in range(4):
            tasks.create_task(work())
    alone, *together = lengths
    assert alone >= 0.0039
    assert together[0] <= 0.0011


HOUR = 3600.0


class Bug(Exception):
    pass


class Own(Exception):
    """An exception of the body's own."""


async def forever() -> None:
    await asyncio.sleep(HOUR)


async def dies(after: float = 1.0, error: BaseException | None = None) -> None:
    await asyncio.sleep(after)
    raise Bug("died") if error is None else error


class Living:
    """As a user of `BackgroundTasks` would write it."""

    def __init__(self, *work) -> None:
        self.work = work
        self.tasks: list[asyncio.Task] = []

    async def __aenter__(self):
        self.lifetime = BackgroundTasks()
        await self.lifetime.__aenter__()
        self.tasks = [self.lifetime.spawn(work, f"work {n}") for n, work in enumerate(self.work)]
        return self

    async def __aexit__(self, et, e, tb) -> None:
        await self.lifetime.__aexit__(et, e, tb)


def nothing_left() -> None:
    assert asyncio.all_tasks() == {asyncio.current_task()}
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0


async def test_exit_cancels_the_tasks():
    """When a `BackgroundTasks` block exits, it should cancel and await its tasks without raising."""
    async with Living(forever(), forever()) as living:
        await asyncio.sleep(1)
    assert all(task.cancelled() for task in living.tasks)
    nothing_left()
    assert asyncio.get_running_loop().time() == 1001


async def test_immediate_exit_leaves_no_task():
    """When code spawns a task in `BackgroundTasks`, the library's task group, and exits the group before the task has
    started, no asyncio task should be left running.
    """
    async with Living(forever()):
        pass
    nothing_left()


async def test_failed_task_cancels_the_block():
    """When a background task fails, `BackgroundTasks` should cancel the `async with` body and raise the task's
    exception with its traceback, not an ExceptionGroup.
    """
    reached = []
    with pytest.raises(Bug) as caught:
        async with Living(dies(), forever()):
            try:
                await asyncio.sleep(HOUR)
            finally:
                reached.append(asyncio.get_running_loop().time())
    assert reached == [1001]
    assert any(entry.name == "dies" for entry in caught.traceback)
    nothing_left()
    await asyncio.sleep(1)  # the cancellation is not left over


async def test_task_error_survives_a_suppressed_cancellation():
    """When a task in the library's task group fails, `async with BackgroundTasks()` should raise that task's exception,
    even if the code inside the block suppresses the resulting CancelledError.
    """
    with pytest.raises(Bug):
        async with Living(dies()):
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(HOUR)
    nothing_left()


async def test_task_error_during_exit_is_raised():
    """When the library's task group, `BackgroundTasks`, cancels its tasks on exit and one of them raises an exception
    while cleaning up, that exception should reach the caller.
    """

    async def stubborn() -> None:
        try:
            await asyncio.sleep(HOUR)
        finally:
            raise Bug

    with pytest.raises(Bug):
        async with Living(stubborn()):
            await asyncio.sleep(1)
    nothing_left()


async def test_one_of_several_task_errors_is_raised():
    """When two tasks fail at once, `BackgroundTasks` should raise one of the exceptions, not an ExceptionGroup."""
    with pytest.raises(Bug):
        async with Living(dies(), dies()):
            await asyncio.sleep(HOUR)


@pytest.mark.parametrize("error", [Own("mine"), ExceptionGroup("mine", [Own()]), KeyError("k"), StopAsyncIteration()])
async def test_block_exception_propagates_unchanged(error: Exception):
    """When code raises inside an `async with` block of the library's task group, `BackgroundTasks`, the caller should
    get that same exception, not wrapped in an ExceptionGroup.
    """
    with pytest.raises(type(error)) as caught:
        async with Living(forever()):
            await asyncio.sleep(1)
            raise error
    assert caught.value is error
    nothing_left()


async def test_outer_task_group_wraps_the_error_once():
    """When the library's own task group, `BackgroundTasks`, fails inside an `asyncio.TaskGroup`, the caller should get
    the exception in one ExceptionGroup, not in two nested ones.
    """
    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.TaskGroup():
            async with Living(forever()):
                raise Own
    assert [type(error) for error in caught.value.exceptions] == [Own]

    async def one() -> None:
        async with Living(dies()):
            await asyncio.sleep(HOUR)

    with pytest.raises(ExceptionGroup) as caught:
        async with asyncio.TaskGroup() as group:
            group.create_task(one())
    assert [type(error) for error in caught.value.exceptions] == [Bug]


async def test_outer_timeout_cancels_the_tasks():
    """When an `asyncio.timeout` expires around `BackgroundTasks`, the library's task group, every task in the group
    should be cancelled and the caller should get TimeoutError.
    """
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(5), Living(forever()):
            await asyncio.sleep(HOUR)
    nothing_left()
    with pytest.raises(Bug):
        async with asyncio.timeout(5), Living(dies()):
            await asyncio.sleep(HOUR)
    nothing_left()


async def test_inner_timeout_leaves_the_tasks_running():
    """When an `asyncio.timeout` expires and is caught inside an `async with` block of the library's task group,
    `BackgroundTasks`, the group's tasks should keep running.
    """
    async with Living(forever()) as living:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(5):
                await asyncio.sleep(HOUR)
        assert not living.tasks[0].done()


@pytest.mark.parametrize("while_leaving", [False, True], ids=["in the body", "while it is left"])
async def test_cancelling_the_parent_task_cancels_its_background_tasks(while_leaving: bool):
    """When a parent task is cancelled while running child tasks in `BackgroundTasks`, the library's task group, the
    children should be cancelled too and the parent should raise CancelledError.
    """

    async def slow_to_end() -> None:
        try:
            await asyncio.sleep(HOUR)
        finally:
            await asyncio.sleep(10)

    living = Living(slow_to_end())

    async def main() -> None:
        async with living:
            await asyncio.sleep(1 if while_leaving else HOUR)

    task = asyncio.create_task(main())
    await asyncio.sleep(5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert living.tasks[0].cancelled()
    nothing_left()


async def test_spawn_after_exit_is_rejected():
    """When the `async with` block of a `BackgroundTasks` task group has ended, spawning another task in it should raise
    RuntimeError, without a warning about an unawaited coroutine.
    """
    async with Living() as living:
        pass
    with pytest.raises(RuntimeError):
        living.lifetime.spawn(forever(), "late")
    gc.collect()


def test_plain_returns_the_first_leaf_exception():
    """When `plain()` gets nested ExceptionGroups, it should return the first ordinary exception inside them."""
    bug = Bug()
    assert plain(ExceptionGroup("a", [ExceptionGroup("b", [bug]), Own()])) is bug
    assert plain(bug) is bug
