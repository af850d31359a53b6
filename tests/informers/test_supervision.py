"""An informer never stalls silently when one of its internal tasks crashes or is cancelled."""

import asyncio
import logging
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from typing import Any
from unittest import mock

import pytest

from informer import DegradedListerWatcher, InformerError, InformerFactory, InformerOptions, KubeObject, SharedInformer
from informer.testing import FakeApiServer
from tests.support import TIMEOUT_CHECK, WIDGETS, names, source

HOUR = 3600.0


class Bug(Exception):
    pass


def crash(*_: Any, **__: Any) -> Any:
    raise Bug("died")


async def crash_async(*_: Any, **__: Any) -> Any:
    raise Bug("died")


def task_named(start: str) -> asyncio.Task[Any]:
    found = [task for task in asyncio.all_tasks() if task.get_name().startswith(start)]
    assert len(found) == 1, found
    return found[0]


class Harness:
    """An informer with one handler, its source, and the things that can happen to it."""

    def __init__(self, **handler: Any) -> None:
        self.fake = source()
        self.fake.create("a", {"timeout": "1m"})
        self.source = DegradedListerWatcher(self.fake, checks=[TIMEOUT_CHECK])
        self.informer = SharedInformer(self.source, options=InformerOptions(resync_period=600.0))
        self.received: list[str] = []
        handler.setdefault("on_change", lambda change: self.received.append(type(change).__name__))
        self.registration = self.informer.add_handler(name="rig", **handler)

    def change(self) -> None:
        self.fake.create(f"new-{len(self.fake.cluster.objects(WIDGETS))}")

    def fail(self) -> None:
        self.fake.drop_watches(OSError("broken"))

    def create_invalid(self) -> None:
        self.fake.create("bad", {"timeout": "1"})


class StillRunningError(AssertionError):
    """The informer went on for an hour as if nothing had happened."""


@asynccontextmanager
async def expect_failure(informer: SharedInformer[Any]) -> AsyncIterator[Callable[[], BaseException]]:
    """Run the informer, and assert that it fails and that `stopped()`, `health` and `changes()` report the error."""
    received: list[BaseException] = []

    async def listen() -> None:
        async with informer.changes() as changes:
            async for _ in changes:
                pass

    with pytest.raises(Exception) as raised:
        async with informer:
            await informer.wait_for_sync(timeout=10)
            await asyncio.sleep(0.01)
            stopped = asyncio.create_task(informer.stopped())
            listener = asyncio.create_task(listen())
            await asyncio.sleep(0.01)
            yield lambda: received[0]
            await asyncio.sleep(HOUR)
            raise StillRunningError(f"{informer.health}; {[task.get_name() for task in asyncio.all_tasks()]}")
    error = raised.value
    assert not isinstance(error, StillRunningError | ExceptionGroup), error
    received.append(error)
    assert await stopped is error
    with pytest.raises((InformerError, Bug)):
        await listener
    health = informer.health
    assert health.state == "stopped"
    assert str(error) in (health.last_error or "")
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0


# The function to patch, its replacement, and the action that makes the informer call it.
CRASH_POINTS: dict[str, tuple[str, Callable[..., Any], Callable[[Harness], object]]] = {
    "the store": ("informer._cache.state.State.apply", crash, Harness.change),
    "the store at a relist": (
        "informer._cache.state.StorePendingList.build",
        crash_async,
        lambda harness: harness.informer.relist(),
    ),
    "the fan-out": ("informer._cache.handlers.HandlerRegistry.put", crash, Harness.change),
    "a queue being filled": ("informer._cache.delta_queue.DeltaQueue.put", crash, Harness.change),
    "a queue being emptied": ("informer._cache.delta_queue.DeltaQueue.take", crash, Harness.change),
    "a handler's dispatch": ("informer._cache.handlers.Callbacks.calls", crash, Harness.change),
    "the count of events": ("informer._health.metrics.Recorder.event", crash, Harness.change),
    "the count of requests": ("informer._health.metrics.Recorder.request", crash, Harness.fail),
    "the resync": ("informer._cache.store.Cache.resync", crash_async, lambda _: None),
    "the connection": ("informer._health.status.ConnectionStatus.failed", crash, Harness.fail),
    "the state": ("informer._cache.reflector_state.ReflectorState.on_error", crash, Harness.fail),
    "the backoff": ("informer._cache.backoff.RetryDelays.next", crash, Harness.fail),
    "the limiter": ("informer._cache.backoff.Limiter.wait", crash_async, Harness.fail),
}


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize("part", CRASH_POINTS)
async def test_crash_of_any_component_stops_the_informer(part: str):
    """When any internal component of the informer crashes, `async with informer` should raise that exception.
    `stopped()`, `health` and `changes()` should report the failure too.
    """
    where, how, then = CRASH_POINTS[part]
    harness, asked = Harness(), None
    with ExitStack() as stack:
        async with expect_failure(harness.informer) as error:
            stack.enter_context(mock.patch(where, how))
            asked = then(harness)
            if asyncio.iscoroutine(asked):
                asked = asyncio.create_task(asked)
    assert isinstance(error(), Bug)
    if isinstance(asked, asyncio.Task):
        with pytest.raises(InformerError):
            await asked


TASKS = {
    "the informer's task": "informer widgets",
    "a handler's task": "handler rig",
    "the resync": "resync",
    "the reflector": "reflector",
    "the check for slow handlers": "slow handlers",
}


@pytest.mark.parametrize("task", TASKS)
async def test_cancelling_an_essential_task_fails_the_informer(task: str):
    """When outside code cancels a background task that an informer depends on, such as its reflector, the informer
    should stop with an InformerError that mentions the cancellation.
    """
    harness = Harness()
    async with expect_failure(harness.informer) as error:
        task_named(TASKS[task]).cancel()
    assert isinstance(error(), InformerError)
    assert "cancelled" in str(error())


async def test_cancelling_all_tasks_is_not_a_failure():
    """When a program cancels all its asyncio tasks at once, a running informer should stop without reporting a failure
    and let CancelledError propagate.
    """
    harness = Harness()

    async def main() -> None:
        async with harness.informer:
            await harness.informer.wait_for_sync(timeout=10)
            await asyncio.sleep(HOUR)

    running = asyncio.create_task(main())
    await asyncio.sleep(1)
    for task in asyncio.all_tasks() - {asyncio.current_task()}:  # type: ignore[arg-type]  # a test runs in a task
        task.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    assert await harness.informer.stopped() is None
    assert harness.informer.health.state == "stopped"


async def test_handler_that_cancels_its_own_task_gets_later_events():
    """When a synchronous handler cancels the task that runs it, it should still receive later events."""
    received: list[str] = []

    def cancelling(obj: KubeObject) -> None:
        received.append(obj.name)
        task = asyncio.current_task()
        assert task is not None
        task.cancel()

    harness = Harness(on_change=None, on_add=cancelling)
    async with harness.informer:
        await harness.informer.wait_for_sync(timeout=10)
        for _ in range(3):
            await asyncio.sleep(1)
            harness.change()
        await asyncio.sleep(1)
        assert received == ["a", "new-1", "new-2", "new-3"]
        assert harness.registration.backlog == 0


async def test_spurious_cancelled_error_of_a_watch_is_retried():
    """When a watch raises CancelledError although nobody cancelled the informer, the informer should treat that as an
    ordinary failure and watch again.
    """
    harness = Harness()
    async with harness.informer:
        await harness.informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        harness.fake.drop_watches(asyncio.CancelledError())  # type: ignore[arg-type]  # no Exception, which is the point
        await asyncio.sleep(0.01)
        assert harness.informer.health.state == "failing"
        harness.change()
        await asyncio.sleep(60)
        assert names(harness.informer.lister.list()) == ["a", "new-1"]
        assert harness.informer.health.state == "live"


async def test_failing_quarantine_reminders_are_reported_and_resume(caplog: pytest.LogCaptureFixture):
    """When the background task that periodically logs still-invalid objects crashes, the informer should log the
    exception, report its health as `failing`, and resume the periodic logging later.
    """
    harness = Harness()
    harness.create_invalid()
    caplog.set_level(logging.INFO, logger="informer")
    async with harness.informer:
        await harness.informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        with mock.patch("informer._degraded.quarantine_log.QuarantineLog.log_due", crash):
            await asyncio.sleep(400)
            lines = [record for record in caplog.records if "reminders" in record.getMessage()]
            assert lines
            assert lines[0].exc_info is not None
            assert lines[0].exc_info[0] is Bug
            assert len(lines) < 10
            assert harness.informer.health.state == "failing"
            assert "reminders" in (harness.informer.health.last_error or "")
        caplog.clear()
        await asyncio.sleep(700)
        assert harness.informer.health.state == "live"
        assert [record for record in caplog.records if "bad still cannot be read" in record.getMessage()]


async def test_periodic_logging_of_invalid_objects_resumes_after_cancellation(caplog: pytest.LogCaptureFixture):
    """When other code cancels an informer's background task for logging invalid objects periodically, the informer
    should keep watching and resume that logging later.
    """
    harness = Harness()
    harness.create_invalid()
    async with harness.informer:
        await harness.informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        caplog.clear()
        task_named("reminders").cancel()
        await asyncio.sleep(1)
        assert [record for record in caplog.records if "reminders" in record.getMessage()]
        harness.change()
        await asyncio.sleep(1300)
        assert names(harness.informer.lister.list()) == ["a", "new-2"]
        assert [record for record in caplog.records if "bad still cannot be read" in record.getMessage()]


async def test_cancelling_all_tasks_is_not_logged_as_a_background_task_failure(caplog: pytest.LogCaptureFixture):
    """When a program cancels all asyncio tasks at shutdown and one of the informer's background tasks is cancelled
    before the informer itself, the informer should not log that as a failure.
    """
    harness = Harness()

    async def program() -> None:
        async with harness.informer:
            await asyncio.sleep(HOUR)

    running = asyncio.create_task(program())
    await asyncio.sleep(1)
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in sorted(tasks, key=lambda task: not task.get_name().startswith("reminders")):
        task.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    assert "reminders" not in caplog.text


async def test_shutdown_of_a_handler_thread_fails_the_informer():
    """When the executor that runs a threaded handler has been shut down, the informer should stop with an error at the
    next event, because the handler would otherwise miss changes.
    """
    harness = Harness(in_thread=True)
    async with expect_failure(harness.informer) as error:
        thread = harness.informer._runtime.handlers.registered[0]._thread
        assert thread is not None
        thread.shutdown(wait=False)
        harness.change()
    assert "shutdown" in str(error())


async def test_failure_to_start_a_handler_thread_fails_the_informer():
    """When a handler is registered with `in_thread=True` and Python cannot start a thread for it, the informer should
    stop and raise the "can't start new thread" error.
    """
    harness = Harness()
    async with expect_failure(harness.informer) as error:
        harness.informer.add_handler(on_change=print, in_thread=True)
        with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError("can't start new thread")):
            await asyncio.sleep(0.01)
    assert "can't start new thread" in str(error())


async def test_cancelling_one_informer_fails_the_factory():
    """When outside code cancels the task that runs one of a factory's informers, the factory should stop with an
    InformerError that names that informer.
    """
    async with FakeApiServer([WIDGETS]) as server, server.api_client() as client:
        factory = InformerFactory(client)
        with pytest.raises(InformerError, match=r"widgets.*cancelled"):
            async with factory:
                factory.informer(WIDGETS)
                await factory.wait_for_sync(timeout=10)
                task_named("informer widgets").cancel()
                await asyncio.sleep(HOUR)
