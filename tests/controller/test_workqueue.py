"""The work queue's rules one by one; `test_workqueue_model.py` has them all at once, in any order."""

from __future__ import annotations

import asyncio
import doctest
import gc
import itertools
import math
import weakref
from collections.abc import Hashable
from typing import Any

import pytest

from eviction import Requeue
from informer.controller import Backoff, WorkItem, WorkQueue, workqueue
from informer.core._aio import TimeSlice

STEADY = Backoff(initial=0.25, maximum=300.0, jitter=0.0)
ERROR = RuntimeError("boom")


async def take(queue: WorkQueue[Any]) -> WorkItem[Any]:
    """The next key, within the time that it may take."""
    async with asyncio.timeout(10_000):
        item = await queue.get()
    assert item is not None
    return item


async def work(queue: WorkQueue[Any], result: Requeue | BaseException | None = None) -> tuple[Hashable, float | None]:
    """One run: its key, and when the next one is due."""
    item = await take(queue)
    return item.key, queue.done(item, result)


async def order(queue: WorkQueue[Any]) -> list[Hashable]:
    return [(await work(queue))[0] for _ in range(len(queue))]


def now() -> float:
    return asyncio.get_running_loop().time()


async def test_a_key_is_handed_out_once() -> None:
    """When a key is added several times before it is taken, it should be handed out once."""
    queue: WorkQueue[str] = WorkQueue()
    for key in "aabab":
        queue.add(key)
    assert len(queue) == 2
    assert await order(queue) == ["a", "b"]


async def test_one_worker_per_key() -> None:
    """When a key is added while a worker has it, it should come once more, and only after `done`."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    item = await take(queue)
    queue.add("a")
    queue.add("a")
    assert len(queue) == 0
    assert queue.done(item, None) == 0
    assert await order(queue) == ["a"]


@pytest.mark.parametrize("woken", [True, False])
async def test_cancelled_get_loses_no_key(woken: bool) -> None:
    """When a `get` is cancelled, even in the moment in which a key came for it, another one should get the key."""
    queue: WorkQueue[str] = WorkQueue()
    tasks = [asyncio.create_task(queue.get()) for _ in range(2)]
    await asyncio.sleep(0.1)
    if woken:
        queue.add("a")
    tasks[0].cancel()
    queue.add("a")
    await asyncio.wait(tasks)
    item = tasks[1].result()
    assert item is not None
    assert item.key == "a"
    assert tasks[0].cancelled()


@pytest.mark.parametrize(("first", "second"), [(10, 5), (5, 10), (5, 5)])
async def test_earlier_of_two_delays_applies(first: float, second: float) -> None:
    """When a key is added with two delays, it should come once, at the earlier time."""
    queue: WorkQueue[str] = WorkQueue()
    start = now()
    queue.add("a", after=first)
    queue.add("a", after=second)
    assert len(queue) == 0
    assert await work(queue) == ("a", None)
    assert now() == start + 5
    await asyncio.sleep(100)
    assert len(queue) == 0


async def test_an_add_replaces_a_delay() -> None:
    """When a delayed key is added without a delay, it should come once, now."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", after=10)
    queue.add("a")
    assert await work(queue) == ("a", None)
    await asyncio.sleep(100)
    assert len(queue) == 0


async def test_processing_a_key_discards_its_pending_delay() -> None:
    """When a delayed key is processed early, only the new result should decide when it is due again."""
    queue: WorkQueue[str] = WorkQueue()
    start = now()
    queue.add("a")
    assert await work(queue, Requeue.after(600)) == ("a", 600)
    await asyncio.sleep(100)
    queue.add("a")
    assert await work(queue, Requeue.after(600)) == ("a", 600)
    assert await work(queue) == ("a", None)
    assert now() == start + 700
    queue.add("a", after=50)
    queue.add("a")
    assert await work(queue, Requeue.DONE) == ("a", None)
    await asyncio.sleep(100)
    assert len(queue) == 0


@pytest.mark.parametrize("failures", [1, 2, 3, 11, 12, 1000, 10**9])
def test_backoff_doubles_up_to_its_maximum(failures: int) -> None:
    """When a key fails again and again, its delay should double up to the maximum, jitter included, and never overflow."""
    for rng in (lambda: 0.0, lambda: 0.999):
        delay = Backoff(initial=0.2, maximum=300.0, jitter=0.2, rng=rng).delay(failures)
        plain = 0.2 * 2 ** (failures - 1) if failures < 12 else math.inf
        assert delay == pytest.approx(min(300.0, plain * (1 + 0.2 * rng())))
        assert delay <= 300.0


async def test_failure_count_grows_until_a_success() -> None:
    """When a key keeps failing, it should increase the count and the delay, and reset both after any other result."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("a")
    for failures in range(4):
        item = await take(queue)
        assert item.failures == failures
        assert queue.done(item, ERROR) == 0.25 * 2**failures
    item = await take(queue)
    assert item.failures == 4
    assert queue.done(item, Requeue.after(60)) == 60
    item = await take(queue)
    assert item.failures == 0
    assert queue.done(item, ERROR) == 0.25


@pytest.mark.parametrize("result", [Requeue.NOW, Requeue.after(0.001)])
async def test_a_busy_loop_is_bounded(result: Requeue) -> None:
    """When every result asks for an immediate requeue, it should delay the key by `Backoff.initial`."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    start = now()
    queue.add("a")
    for _ in range(40):
        assert await work(queue, result) == ("a", 0.25)
    assert now() == start + 39 * 0.25


async def test_early_failure_keeps_the_scheduled_retry() -> None:
    """When a failing key changes, it should be handled at once; if that fails too, the pending retry should stay as it was."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("a")
    for _ in range(5):
        await work(queue, ERROR)
    start = now()  # the next retry is due in 4 s
    for _ in range(3):
        await asyncio.sleep(0.5)
        queue.add("a")
        item = await take(queue)
        assert item.failures == 5
        assert queue.done(item, ERROR) == start + 4 - now()
    item = await take(queue)
    assert now() == start + 4
    assert queue.done(item, ERROR) == 8


async def test_key_added_during_a_failure_is_due_at_once() -> None:
    """When a key is added while its worker fails, it should be due at once, and keep its scheduled retry."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("a")
    item = await take(queue)
    queue.add("a")
    assert queue.done(item, ERROR) == 0
    item = await take(queue)
    assert item.failures == 1
    assert queue.done(item, ERROR) == 0.25


async def test_early_success_cancels_the_retry() -> None:
    """When a failing key is added early and succeeds, it should cancel the retry and reset the backoff."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("a")
    for _ in range(3):
        await work(queue, ERROR)
    queue.add("a")
    assert await work(queue, Requeue.after(60)) == ("a", 60)
    queue.add("a")
    assert await work(queue, ERROR) == ("a", 0.25)
    queue.add("a")
    assert await work(queue) == ("a", None)
    await asyncio.sleep(100)
    assert len(queue) == 0


async def test_a_busy_object_does_not_push_its_backoff_up() -> None:
    """When a key always fails and changes all the time, its retries should be no later than those of a quiet one."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    failures = {"quiet": 0, "busy": 0}

    async def worker() -> None:
        while item := await queue.get():
            failures[item.key] = item.failures
            queue.done(item, ERROR)

    task = asyncio.create_task(worker())
    queue.add("quiet")
    for _ in range(600):
        queue.add("busy")
        await asyncio.sleep(0.1)
    queue.shut_down()
    await task
    assert failures == {"quiet": 7, "busy": 8}  # the eighth failure was the same retry's; early runs have seen it


async def test_keys_are_ordered_by_priority_and_then_by_arrival() -> None:
    """When keys have priorities, the highest should go first, and within one the key that came first."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("late", after=1)
    for key, priority in [("old", -100), ("a", 0), ("b", 0), ("old2", -100), ("c", 0)]:
        queue.add(key, priority=priority)
    await asyncio.sleep(2)  # "late" has come after them, and before "d"
    queue.add("d")
    queue.add("a", priority=-100)  # lowers nothing
    assert (await order(queue))[:4] == ["a", "b", "c", "late"]


async def test_raised_key_goes_to_the_back_of_its_new_priority() -> None:
    """When a waiting key gets a higher priority, it should go behind those that have it already."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", priority=-100)
    queue.add("b")
    queue.add("a")
    queue.add("c")
    assert await order(queue) == ["b", "a", "c"]


@pytest.mark.parametrize("result", [ERROR, Requeue.NOW, Requeue.after(60)])
async def test_requeued_key_keeps_its_priority(result: Requeue | BaseException) -> None:
    """When a result requeues a key, it should keep the key's priority."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", priority=-100)
    await work(queue, result)
    assert (await take(queue)).priority == -100


async def test_every_fifth_key_is_the_oldest() -> None:
    """When keys of a high priority never end, every fifth key should be the one that has waited longest."""
    queue: WorkQueue[int] = WorkQueue()
    for key in range(4):
        queue.add(-1 - key, priority=-100)
    seen = []
    for key in range(20):
        queue.add(key)
        queue.add(key + 100)
        seen.append((await work(queue))[0])
    assert seen[4::5] == [-1, -2, -3, -4]
    assert all(key >= 0 for index, key in enumerate(seen) if index % 5 != 4)


async def test_a_raised_key_is_as_old_as_before() -> None:
    """When a waiting key gets a higher priority, it should still count from when it came."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("old", priority=-100)
    for key in "abcdef":
        queue.add(key, priority=5)
    queue.add("old")
    assert await order(queue) == ["a", "b", "c", "d", "old", "e", "f"]


async def test_live_changes_overtake_a_backlog() -> None:
    """When 10,000 keys wait since the start, a change should wait for a few of them and not for all."""
    queue: WorkQueue[int] = WorkQueue()
    for key in range(10_000):
        queue.add(key, priority=-100)
    await asyncio.sleep(600)
    queue.add(-1)
    assert -1 in [(await work(queue))[0] for _ in range(2)]


async def test_done_rejects_a_released_or_foreign_item() -> None:
    """When an item is given back twice, or to another queue, it should say so and leave the queue as it is."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    item = await take(queue)
    with pytest.raises(ValueError, match="'a' is not being processed"):
        WorkQueue[str]().done(item, None)
    queue.add("a")
    queue.done(item, None)
    with pytest.raises(ValueError, match="'a' is not being processed"):
        queue.done(item, None)
    second = await take(queue)
    with pytest.raises(ValueError, match="'a' is not being processed"):
        queue.done(item, None)
    queue.done(second, None)


@pytest.mark.parametrize("result", [5.0, True, "later", RuntimeError])
async def test_done_rejects_a_result_of_the_wrong_type(result: Any) -> None:
    """When a result has the wrong type, it should raise TypeError and keep the key reserved."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    item = await take(queue)
    with pytest.raises(TypeError, match="the result of 'a' must be a Requeue, an exception or None"):
        queue.done(item, result)
    assert queue.done(item, ERROR) is not None


async def test_a_healthy_key_takes_no_memory() -> None:
    """When a key is done and not due again, nothing should refer to it, whatever it went through before."""

    class Key:
        pass

    queue: WorkQueue[Key] = WorkQueue(backoff=STEADY)
    key = Key()
    dead = weakref.ref(key)
    queue.add(key, after=1000)
    queue.add(key, after=500)
    queue.add(key)
    for result in (ERROR, Requeue.after(600), ERROR):
        await work(queue, result)
    queue.add(key, priority=3)
    queue.add(key, priority=5)
    await work(queue)
    del key
    gc.collect()
    assert dead() is None


async def test_cancelled_delays_take_no_memory() -> None:
    """When a key is delayed and taken again and again, the queue should not grow."""
    queue: WorkQueue[str] = WorkQueue()
    for _ in range(10_000):
        queue.add("a")
        await work(queue, Requeue.after(600))
    assert len(queue._delayed._heap) < 100


async def test_shut_down_makes_every_get_return_none() -> None:
    """When the queue is shut down, every `get` should return None at once, and nothing should come any more."""
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("held")
    item = await take(queue)
    waiting = [asyncio.create_task(queue.get()) for _ in range(3)]
    await asyncio.sleep(1)
    queue.add("delayed", after=1)
    start = now()
    queue.shut_down()
    queue.shut_down()
    assert await asyncio.gather(*waiting) == [None] * 3
    queue.add("a")
    queue.add("a", after=1)
    assert await queue.get() is None
    assert queue.done(item, ERROR) is None
    assert now() == start
    await asyncio.sleep(10)
    assert len(queue) == 0
    assert await queue.get() is None


async def test_shut_down_discards_waiting_keys() -> None:
    """When the queue is shut down with keys waiting, it should discard them."""
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    queue.shut_down()
    assert await queue.get() is None
    assert len(queue) == 0


async def test_busy_workers_do_not_starve_the_event_loop() -> None:
    """When workers await nothing but `get`, it should still yield to the event loop every few milliseconds."""
    queue: WorkQueue[int] = WorkQueue()
    milliseconds = itertools.count()  # one for each look at the clock
    queue._time_slice = TimeSlice(0.005, clock=lambda: next(milliseconds) / 1000)
    for key in range(3_000):
        queue.add(key)
    turns = 0

    async def worker() -> None:
        while item := await queue.get():
            queue.done(item, None)

    async def others() -> None:
        nonlocal turns
        while len(queue):
            turns += 1
            await asyncio.sleep(0)
        queue.shut_down()

    await asyncio.gather(worker(), worker(), others())
    assert turns > 50  # the clock is looked at for every fourth key


async def test_due_keys_are_moved_in_batches() -> None:
    """When thousands of delayed keys are due in one moment, the loop should get its turns between them."""
    queue: WorkQueue[int] = WorkQueue()
    for key in range(2_000):
        queue.add(key, after=1)
    await asyncio.sleep(1)
    assert 0 < len(queue) < 100
    await asyncio.sleep(0.001)
    assert len(queue) == 2_000


async def test_add_from_another_thread_raises_with_the_fix() -> None:
    """When another thread calls `add`, it should raise and recommend `call_soon_threadsafe`, which works."""
    queue: WorkQueue[str] = WorkQueue()
    with pytest.raises(RuntimeError, match="call_soon_threadsafe"):
        await asyncio.to_thread(queue.add, "a")
    loop = asyncio.get_running_loop()
    await asyncio.to_thread(loop.call_soon_threadsafe, queue.add, "a")
    assert await work(queue) == ("a", None)


@pytest.mark.parametrize("after", [math.nan, math.inf, -math.inf])
async def test_delay_must_be_finite_but_may_be_negative(after: float) -> None:
    """When a delay is not finite, it should raise ValueError. A negative delay should make the key due at once."""
    queue: WorkQueue[str] = WorkQueue()
    with pytest.raises(ValueError, match="finite number of seconds"):
        queue.add("a", after=after)
    assert len(queue) == 0
    queue.add("a", after=-5)
    assert len(queue) == 1


@pytest.mark.parametrize(
    "wrong",
    [{"initial": 0}, {"initial": -1}, {"initial": 2, "maximum": 1}, {"maximum": math.inf}, {"jitter": -0.1}, {"initial": math.nan}],
)  # fmt: skip
def test_invalid_backoff_is_rejected(wrong: dict[str, float]) -> None:
    """When a `Backoff` has invalid settings, it should raise ValueError."""
    with pytest.raises(ValueError, match="Backoff"):
        Backoff(**wrong)


def test_module_doctest_passes() -> None:
    """When the module's example is run, it should print what it says."""
    assert doctest.testmod(workqueue).failed == 0
    assert doctest.testmod(workqueue).attempted > 0
