"""The work queue's rules one by one; `test_workqueue_model.py` has them all at once, in any order."""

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
from informer._core.concurrency.aio import TimeSlice
from informer.controller import Backoff, WorkItem, WorkQueue
from informer.controller._queue import workqueue

pytestmark = pytest.mark.coarse_too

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
    """When the same key is added to a `WorkQueue` several times before a worker takes it, `get` should return it once."""
    queue: WorkQueue[str] = WorkQueue()
    for key in "aabab":
        queue.add(key)
    assert len(queue) == 2
    assert await order(queue) == ["a", "b"]


async def test_one_worker_per_key() -> None:
    """When a key is added to a `WorkQueue` while a worker is processing it, `get` should return it once more, but only
    after that worker has called `done`.
    """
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
    """When one of two waiting `WorkQueue.get` calls is cancelled, even just after a new key has woken it, the other
    call should receive the key.
    """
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
    """When a key is added to a `WorkQueue` with delays of 5 s and 10 s, in either order, `get` should return it once,
    after 5 s.
    """
    queue: WorkQueue[str] = WorkQueue()
    start = now()
    queue.add("a", after=first)
    queue.add("a", after=second)
    assert len(queue) == 0
    assert await work(queue) == ("a", None)
    assert now() == start + 5
    await asyncio.sleep(100)
    assert len(queue) == 0


async def test_adding_a_key_without_a_delay_cancels_its_earlier_delay() -> None:
    """When a key is added to a `WorkQueue` with a delay and then without one, `get` should return it immediately, and
    not again after the delay.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", after=10)
    queue.add("a")
    assert await work(queue) == ("a", None)
    await asyncio.sleep(100)
    assert len(queue) == 0


async def test_processing_a_key_discards_its_pending_delay() -> None:
    """When a key in a `WorkQueue` is scheduled for later but gets processed early, the old schedule should be
    discarded, so that only the result passed to `done` decides when the key is next due.
    """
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
    """When the failure count grows, even to a billion, `Backoff.delay` should double with each failure and never exceed
    `maximum`, even with jitter.
    """
    for rng in (lambda: 0.0, lambda: 0.999):
        delay = Backoff(initial=0.2, maximum=300.0, jitter=0.2, rng=rng).delay(failures)
        plain = 0.2 * 2 ** (failures - 1) if failures < 12 else math.inf
        assert delay == pytest.approx(min(300.0, plain * (1 + 0.2 * rng())))
        assert delay <= 300.0


async def test_failure_count_grows_until_a_success() -> None:
    """When processing a `WorkQueue` key fails repeatedly, its failure count and retry delay should grow with each
    failure. One success should reset both.
    """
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
async def test_immediate_requeue_gets_a_minimum_delay(result: Requeue) -> None:
    """When a worker keeps asking for a key to be requeued immediately, or almost immediately, the `WorkQueue` should
    impose a minimum delay each time, to prevent a busy loop.
    """
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    start = now()
    queue.add("a")
    for _ in range(40):
        assert await work(queue, result) == ("a", 0.25)
    assert now() == start + 39 * 0.25


async def test_failed_extra_attempt_during_backoff_does_not_postpone_the_retry() -> None:
    """When a key that is waiting for a retry is added to the `WorkQueue` again, it should be processed at once. If that
    extra attempt fails, the failure count and the time of the retry should stay unchanged.
    """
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


async def test_key_added_again_while_being_processed_is_retried_without_backoff() -> None:
    """When a key is added to the `WorkQueue` again while a worker is processing it, and that worker fails, the queue
    should hand out the key again immediately, without backoff.
    """
    queue: WorkQueue[str] = WorkQueue(backoff=STEADY)
    queue.add("a")
    item = await take(queue)
    queue.add("a")
    assert queue.done(item, ERROR) == 0
    item = await take(queue)
    assert item.failures == 1
    assert queue.done(item, ERROR) == 0.25


async def test_early_success_cancels_the_retry() -> None:
    """When a key that is waiting for a retry is added to the `WorkQueue` again and that attempt succeeds, the queue
    should cancel the pending retry and reset the key's backoff.
    """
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


async def test_frequent_adds_do_not_inflate_the_failure_count() -> None:
    """When a failing `WorkQueue` key is added again ten times a second, the extra attempts should not increase its
    failure count. Otherwise frequent updates to an object would quickly drive its backoff to the maximum.
    """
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
    """When the keys in a `WorkQueue` have different priorities, `get` should return the highest priority first, and
    keys of equal priority in order of arrival.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("late", after=1)
    for key, priority in [("old", -100), ("a", 0), ("b", 0), ("old2", -100), ("c", 0)]:
        queue.add(key, priority=priority)
    await asyncio.sleep(2)  # "late" has come after them, and before "d"
    queue.add("d")
    queue.add("a", priority=-100)  # lowers nothing
    assert (await order(queue))[:4] == ["a", "b", "c", "late"]


async def test_promoted_key_queues_behind_other_keys_of_its_new_priority() -> None:
    """When a key in a `WorkQueue` is added again with a higher priority, it should queue behind the keys that already
    have that priority.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", priority=-100)
    queue.add("b")
    queue.add("a")
    queue.add("c")
    assert await order(queue) == ["b", "a", "c"]


@pytest.mark.parametrize("result", [ERROR, Requeue.NOW, Requeue.after(60)])
async def test_requeued_key_keeps_its_priority(result: Requeue | BaseException) -> None:
    """When a key is added to a `WorkQueue` with a low priority, it should keep that priority if it is requeued after an
    error or at the worker's request.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a", priority=-100)
    await work(queue, result)
    assert (await take(queue)).priority == -100


async def test_every_fifth_key_is_the_oldest() -> None:
    """When high-priority keys keep arriving, every fifth `WorkQueue.get` should return the key that has waited longest,
    so that low-priority keys do not starve.
    """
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


async def test_raising_the_priority_of_a_key_keeps_its_arrival_time() -> None:
    """When the oldest key in a `WorkQueue` gets a higher priority, it should still count as the oldest. This matters
    because every fifth `get` returns the oldest key regardless of priority, to prevent starvation.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("old", priority=-100)
    for key in "abcdef":
        queue.add(key, priority=5)
    queue.add("old")
    assert await order(queue) == ["a", "b", "c", "d", "old", "e", "f"]


async def test_live_changes_overtake_a_backlog() -> None:
    """When a `WorkQueue` has a backlog of 10,000 low-priority keys, as after startup, a key added with normal priority
    should be one of the next two processed.
    """
    queue: WorkQueue[int] = WorkQueue()
    for key in range(10_000):
        queue.add(key, priority=-100)
    await asyncio.sleep(600)
    queue.add(-1)
    assert -1 in [(await work(queue))[0] for _ in range(2)]


async def test_done_rejects_a_released_or_foreign_item() -> None:
    """When `WorkQueue.done` is called twice for an item, or with an item of another queue, it should raise ValueError
    and leave the queue unchanged.
    """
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
    """When `WorkQueue.done` gets a result that is not a `Requeue`, an exception or None, it should raise TypeError, and
    still accept a correct call for the same item.
    """
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    item = await take(queue)
    with pytest.raises(TypeError, match="the result of 'a' must be a Requeue, an exception or None"):
        queue.done(item, result)
    assert queue.done(item, ERROR) is not None


async def test_queue_keeps_no_reference_to_a_successfully_processed_key() -> None:
    """When a key is finally processed successfully after delays, failures and priority changes, the `WorkQueue` should
    keep no reference to it.
    """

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


@pytest.mark.quick_cases(1)
async def test_cancelled_delays_take_no_memory() -> None:
    """When a key is requeued with a delay and then processed early 10,000 times, the cancelled delays should not
    accumulate in the `WorkQueue`.
    """
    queue: WorkQueue[str] = WorkQueue()
    for _ in range(10_000):
        queue.add("a")
        await work(queue, Requeue.after(600))
    assert len(queue._delayed._heap) < 100


async def test_shut_down_makes_every_get_return_none() -> None:
    """When `WorkQueue.shut_down` is called, every waiting and later `get` should return None at once, and keys that are
    added or become due afterwards should be ignored.
    """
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
    """When workers drain a long `WorkQueue` without awaiting anything else, `get` should regularly yield to the event
    loop, so that other tasks can run.
    """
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
    """When 2,000 delayed keys become due at the same moment, the `WorkQueue` should enqueue them in small batches, so
    that it does not block the event loop.
    """
    queue: WorkQueue[int] = WorkQueue()
    for key in range(2_000):
        queue.add(key, after=1)
    await asyncio.sleep(1)
    assert 0 < len(queue) < 100
    await asyncio.sleep(0.001)
    assert len(queue) == 2_000


async def test_add_from_another_thread_raises_with_the_fix() -> None:
    """When `WorkQueue.add` is called from another thread, it should raise a RuntimeError that recommends
    `call_soon_threadsafe`. Following that advice should add the key.
    """
    queue: WorkQueue[str] = WorkQueue()
    with pytest.raises(RuntimeError, match="call_soon_threadsafe"):
        await asyncio.to_thread(queue.add, "a")
    loop = asyncio.get_running_loop()
    await asyncio.to_thread(loop.call_soon_threadsafe, queue.add, "a")
    assert await work(queue) == ("a", None)


@pytest.mark.parametrize("after", [math.nan, math.inf, -math.inf])
async def test_delay_must_be_finite_but_may_be_negative(after: float) -> None:
    """When `WorkQueue.add` gets a delay of NaN or infinity, it should raise ValueError. With a negative delay, it
    should queue the key at once.
    """
    queue: WorkQueue[str] = WorkQueue()
    with pytest.raises(ValueError, match="finite number of seconds"):
        queue.add("a", after=after)
    assert len(queue) == 0
    queue.add("a", after=-5)
    assert len(queue) == 1


@pytest.mark.parametrize(
    "wrong",
    [{"initial": 0}, {"initial": -1}, {"initial": 2, "maximum": 1}, {"jitter": -0.1}],
)  # fmt: skip
def test_invalid_backoff_is_rejected(wrong: dict[str, float]) -> None:
    """When a retry backoff is configured with invalid settings, such as a negative initial delay or a maximum below the
    initial delay, the `Backoff` constructor should raise ValueError.
    """
    with pytest.raises(ValueError, match="Backoff"):
        Backoff(**wrong)


def test_module_doctest_passes() -> None:
    """When the examples in the docstrings of `workqueue` are run with doctest, they should pass."""
    assert doctest.testmod(workqueue).failed == 0
    assert doctest.testmod(workqueue).attempted > 0
