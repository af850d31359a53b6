"""Running informers and factories with `start()` and `stop()` instead of `async with`."""

import asyncio
import gc
import logging
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from informer import InformerFactory, InformerOptions, KubeObject, SharedInformer
from informer.testing import FakeApiServer, faults, match
from tests.support import WIDGETS, names, source

HOUR = 3600.0


class Bug(Exception):
    pass


async def broken() -> None:
    raise Bug("died")


def crash_at_next_resync(informer: SharedInformer[KubeObject]) -> None:
    """The informer dies at its next resync."""
    informer._runtime.scopes[""].cache.resync = broken  # type: ignore[method-assign]


RESYNC = InformerOptions(resync_period=10)


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS]) as server:
        server.create(WIDGETS, {"metadata": {"name": "a"}})
        yield server


@pytest.fixture(params=["informer", "factory"])
async def host(request: pytest.FixtureRequest, server: FakeApiServer) -> AsyncIterator[Callable[..., Any]]:
    """Yield a function that returns an unstarted informer or factory, and a getter for its informer."""
    async with server.api_client() as client:

        def make(on_failure: Callable[[BaseException], object] | None = None) -> tuple[Any, Callable[[], Any]]:
            if request.param == "informer":
                informer = SharedInformer(source("a"), options=RESYNC, on_failure=on_failure)
                return informer, lambda: informer
            factory = InformerFactory(client, options=RESYNC, on_failure=on_failure)
            return factory, lambda: factory.informer(WIDGETS)

        yield make


def assert_no_leaked_tasks() -> None:
    names = {task.get_name() for task in asyncio.all_tasks()}
    assert not [name for name in names if "informer" in name or "handler" in name]


async def in_a_task(call: Awaitable[Any]) -> Any:
    async def run() -> Any:
        return await call

    return await asyncio.create_task(run())


@pytest.mark.long
async def test_start_and_stop_work_from_different_tasks(host) -> None:
    """When `start()`, `wait_for_sync()` and `stop()` are each called from a different asyncio task, the informer or
    factory should run until `stop()` and leak no task.
    """
    host, informer_of = host()
    await host.stop()  # a host cleans up, whether it came to the start or not
    await in_a_task(host.start())
    informer = informer_of()
    await in_a_task(informer.wait_for_sync(timeout=10))
    assert names(informer.lister.list()) == ["a"]
    waiting = asyncio.create_task(host.stopped())
    await asyncio.sleep(HOUR)
    assert not waiting.done()
    begun = asyncio.get_running_loop().time()
    await asyncio.gather(in_a_task(host.stop()), host.stop())
    await host.stop()
    assert asyncio.get_running_loop().time() - begun < 1
    assert await waiting is None
    assert informer.health.state == "stopped"
    assert_no_leaked_tasks()
    with pytest.raises(RuntimeError, match="already started"):
        await host.start()


@pytest.mark.parametrize("form", ["plain", "coroutine function", "one that raises", "none"])
async def test_crash_reaches_the_failure_callback_without_cancelling_the_caller(
    host, form: str, caplog: pytest.LogCaptureFixture
) -> None:
    """When an informer started with `start()` crashes, the `on_failure` callback should receive the exception and
    `await stopped()` should return it. The task that called `start()` should not be cancelled.
    """
    failures: list[BaseException] = []

    def plain(error: BaseException) -> None:
        assert informer.health.state == "stopped"
        failures.append(error)
        if form == "one that raises":
            raise LookupError("a bug in the callback")

    async def later(error: BaseException) -> None:
        await host.stop()
        plain(error)

    host, informer_of = host(None if form == "none" else later if form == "coroutine function" else plain)
    await host.start()
    informer = informer_of()
    crash_at_next_resync(informer)
    cause = await host.stopped()
    await asyncio.sleep(1)
    assert isinstance(cause, Bug)
    assert failures == ([] if form == "none" else [cause])
    assert ("on_failure failed" in caplog.text) == (form == "one that raises")
    assert ("an unexpected Bug at " in caplog.text) == (form == "none")
    await host.stop()
    task = asyncio.current_task()
    assert task is not None
    assert task.cancelling() == 0
    assert_no_leaked_tasks()


class Abort(BaseException):
    pass


@pytest.mark.parametrize("in_thread", [False, True])
async def test_fatal_error_is_logged_without_its_message(host, in_thread, caplog: pytest.LogCaptureFixture) -> None:
    """When a handler raises a BaseException and there is no `on_failure`, it should log the type and the line once."""

    def abort(_obj: KubeObject) -> None:
        raise Abort("hunter2")

    host, informer_of = host()
    await host.start()
    informer_of().add_handler(on_add=abort, in_thread=in_thread)
    assert isinstance(await host.stopped(), Abort)
    await host.stop()
    (record,) = [record for record in caplog.records if record.levelno >= logging.ERROR]
    assert record.message.startswith(f"an unexpected Abort at {__file__}:")
    assert "hunter2" not in caplog.text
    lifetime = host._setup.lifetime if isinstance(host, InformerFactory) else host._runtime.lifetime
    assert lifetime._host.exception() is None, "asyncio would log this exception, with its message"


async def test_handler_can_call_stop(host) -> None:
    """When an event handler calls `stop()` on its own informer or factory, that informer or factory should stop without
    a deadlock or a leaked task.
    """
    host, informer_of = host()
    await host.start()
    informer_of().add_handler(on_add=lambda _: host.stop())
    async with asyncio.timeout(10):
        assert await host.stopped() is None
    assert_no_leaked_tasks()


async def test_cancelling_all_tasks_is_not_a_failure(host, caplog: pytest.LogCaptureFixture) -> None:
    """When an informer's background tasks are cancelled together, as at the end of `asyncio.run`, the informer should
    stop without calling `on_failure` or logging a warning.
    """
    failures: list[BaseException] = []
    host, informer_of = host(failures.append)
    await host.start()
    informer = informer_of()
    await informer.wait_for_sync(timeout=10)
    ours = [task for task in asyncio.all_tasks() if "informer" in task.get_name() or "reflector" in task.get_name()]
    for task in ours:
        task.cancel()
    await asyncio.wait(ours)
    assert failures == []
    assert await informer.stopped() is None
    assert not [record for record in caplog.records if record.levelno > logging.INFO]


async def test_cancelled_start_leaves_nothing_running(host) -> None:
    """When the `start()` call of an informer or an informer factory is cancelled midway, no background task should be
    left running.
    """
    host, _ = host()
    starting = asyncio.create_task(host.start())
    await asyncio.sleep(0)
    starting.cancel()
    await asyncio.wait([starting])
    await asyncio.sleep(1)
    assert_no_leaked_tasks()
    await host.stop()
    async with asyncio.timeout(1):
        assert await host.stopped() is None


async def test_stop_during_start_stops_cleanly(host) -> None:
    """When `stop()` is called on an informer or factory whose `start()` is still running, both calls should return
    normally and leave no task running.
    """
    host, _ = host()
    starting = asyncio.create_task(host.start())
    await asyncio.sleep(0)
    await host.stop()
    await starting
    assert await host.stopped() is None
    assert_no_leaked_tasks()


async def test_informer_of_a_factory_cannot_be_stopped_directly(server: FakeApiServer) -> None:
    """When `stop()` or `start()` is called on a factory's informer, it should raise RuntimeError."""
    async with server.api_client() as client, InformerFactory(client) as factory:
        informer = factory.informer(WIDGETS)
        with pytest.raises(RuntimeError, match="belongs to a factory and cannot be stopped directly; stop the factory"):
            await informer.stop()
        with pytest.raises(RuntimeError, match="already started"):
            await informer.start()


async def test_stop_inside_async_with_raises() -> None:
    """When `informer.stop()` is called inside the informer's own `async with` block, it should raise a RuntimeError
    that says to exit the block instead.
    """
    async with SharedInformer(source("a")) as informer:
        with pytest.raises(RuntimeError, match="exit the `async with` block"):
            await informer.stop()
    await informer.stop()


async def test_open_client_does_not_retain_a_stopped_cache(server: FakeApiServer) -> None:
    """When an informer factory has stopped and is no longer referenced, its cached objects should be garbage-collected,
    even if its API client still has a pooled connection open.
    """

    class Value:
        pass

    async def run(api: Any) -> weakref.ref[Value]:
        async with InformerFactory(api) as factory:
            informer = factory.informer(WIDGETS, decode=lambda _: Value(), optional=True)
            await asyncio.sleep(5)
            server.faults.add(match("watch"), faults.status_answer(404, "NotFound", "ask discovery"), times=None)
            informer.reconnect(silent_for=1)
            await asyncio.sleep(5)
            return weakref.ref(informer.lister.list()[0])

    async with server.api_client() as api:
        value = await run(api)
        await asyncio.sleep(1)
        gc.collect()
        assert server.open_connections > 0
        assert value() is None
