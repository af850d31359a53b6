"""When delivery to handlers and iterators returns to the event loop, and which calls are logged."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import pytest

from informer import KubeObject, SharedInformer
from informer._cache.delta_queue import ChangeIterator, DeltaQueue, take_in_thread
from informer._cache.handlers import SLOW_END_SECONDS, Callbacks, Handler
from informer._core.concurrency.aio import BackgroundTasks, TimeSlice
from tests.support import Bench, good, obj, short, source


@pytest.fixture
async def queue(monkeypatch: pytest.MonkeyPatch) -> DeltaQueue[KubeObject]:
    """A queue with the initial adds of `a` and `b`, whose consumer never exhausts its time slice."""
    monkeypatch.setattr(TimeSlice, "expired", lambda _: False)
    bench = Bench()
    await bench.relist(good(obj("a")), good(obj("b")))
    return bench.queue


@asynccontextmanager
async def delivered(
    queue: DeltaQueue[KubeObject], on_add: Callable[[KubeObject], object], *, batched: bool = False
) -> AsyncIterator[None]:
    handler = Handler("test", Callbacks(on_add), queue, in_thread=batched)
    handler.batched = batched
    async with BackgroundTasks() as tasks:
        handler.start(tasks)
        await handler.wait_for_sync()
        yield


async def test_fast_handler_gets_queued_changes_without_yielding_to_the_loop(queue: DeltaQueue[KubeObject]) -> None:
    """When two changes are queued for a fast synchronous handler, the handler should be called for both in a row,
    without other work on the event loop running in between.
    """
    order = []

    def on_add(widget: KubeObject) -> None:
        order.append(widget.name)
        asyncio.get_running_loop().call_soon(order.append, "loop")

    async with delivered(queue, on_add):
        assert order == ["a", "b", "loop", "loop"]


async def test_iterator_returns_a_queued_change_without_yielding_to_the_loop(queue: DeltaQueue[KubeObject]) -> None:
    """When a change is already queued, a new `ChangeIterator` (the result of `informer.changes()`) should return it
    without first yielding to the event loop.
    """
    loop_ran = asyncio.Event()
    asyncio.get_running_loop().call_soon(loop_ran.set)
    assert short(await anext(ChangeIterator(queue, lambda: None))) == ("add", "a 1", "initial")
    assert not loop_ran.is_set()


async def test_polling_returns_the_queued_events_and_then_none(queue: DeltaQueue[KubeObject]) -> None:
    """When an informer's event queue is polled with the method meant for other threads, each call should return the
    next event, or None once the queue is empty.
    """
    take = partial(take_in_thread, ChangeIterator(queue, lambda: None))
    assert [change.object.name for change in iter(take, None)] == ["a", "b"]
    assert len(queue) == 0


async def test_handler_thread_continues_after_a_non_awaitable_result(queue: DeltaQueue[KubeObject]) -> None:
    """When an event handler in a worker thread returns a string, the thread should go straight on to the next queued
    event. Unlike an awaitable, a string need not be handed to the event loop.
    """
    loop = asyncio.get_running_loop()
    with patch.object(loop, "run_in_executor", wraps=loop.run_in_executor) as run_in_executor:
        async with delivered(queue, lambda widget: widget.name, batched=True):
            assert run_in_executor.call_count == 1


def cancelled_future(_: KubeObject) -> asyncio.Future[None]:
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    return future


@pytest.mark.parametrize("on_add", [lambda widget: widget.name, cancelled_future], ids=["value", "cancelled"])
async def test_returning_a_string_or_cancelled_future_logs_no_error(
    queue: DeltaQueue[KubeObject], on_add: Callable[[KubeObject], object], caplog: pytest.LogCaptureFixture
) -> None:
    """When an event handler returns a string or a cancelled future instead of None, that result should not be logged as
    a failure of the handler.
    """
    async with delivered(queue, on_add):
        await asyncio.sleep(1)
    assert caplog.messages == []


async def test_self_cancellation_does_not_reach_the_next_call(queue: DeltaQueue[KubeObject]) -> None:
    """When a handler calls `asyncio.current_task().cancel()`, that cancellation should no longer be pending when the
    handler is called for the next object.
    """
    requests = []

    def on_add(_: KubeObject) -> None:
        task = asyncio.current_task()
        requests.append(task.cancelling())
        task.cancel()

    async with delivered(queue, on_add):
        assert requests == [0, 0]


async def test_hanging_handler_is_logged_but_a_merely_slow_one_is_not(caplog: pytest.LogCaptureFixture) -> None:
    """When one handler hangs and another takes 50 s per call, the informer should warn only about the hanging handler,
    because only a call of over a minute counts as stuck.
    """
    async with SharedInformer(source("a", "b", "c")) as informer:
        informer.add_handler(on_add=lambda _: asyncio.sleep(50), name="busy")
        informer.add_handler(on_add=lambda _: asyncio.Event().wait(), name="hanging")
        await asyncio.sleep(121)
    assert [record.handler for record in caplog.records] == ["hanging"]


async def test_handler_that_ends_soon_after_cancellation_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    """When the informer stops and a cancelled handler takes one second to clean up, the informer should log no warning."""

    async def on_add(_: KubeObject) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(1)

    async with SharedInformer(source("a")) as informer:
        informer.add_handler(on_add=on_add)
        await asyncio.sleep(1)
    await asyncio.sleep(2 * SLOW_END_SECONDS)
    assert caplog.messages == []
