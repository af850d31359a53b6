"""`informer._core.concurrency.tasks`: the library behaves the same under any task factory."""

import asyncio
import gc
import weakref
from typing import Any

import pytest

from informer import InformerFactory, KubeObject
from informer._core.concurrency.tasks import QuietTask, TaskGroup, create_task
from informer.controller import Context, LeaderElector
from informer.testing import FakeApiServer
from informer.testing.faults import NoAnswer, match
from tests.controller.operating import EVENTS, LEASES, WEBSITES, operating, website
from tests.security.trackers.sentry import tracking

pytestmark = pytest.mark.eager_too


async def note(log: list[str], text: str) -> str:
    log.append(text)
    return text


async def test_tasks_start_in_creation_order_on_the_next_loop_iteration() -> None:
    """When tasks are created with the library's `create_task`, they should start in creation order on the next
    iteration of the event loop, never eagerly.
    """
    log: list[str] = []
    async with TaskGroup() as group:
        tasks = [create_task(note(log, "a"), name="a"), group.create_task(note(log, "b"), name="b")]
        assert log == []
        await asyncio.sleep(0)
        assert log == [task.get_name() for task in tasks] == [task.result() for task in tasks]


async def test_custom_task_factory_sees_each_task() -> None:
    """When an application installs a custom asyncio task factory, as tracers and error trackers do, the library should
    create its own tasks through that factory.
    """
    loop, log, made = asyncio.get_running_loop(), list[str](), list[Any]()
    inner = loop.get_task_factory() or (lambda loop, coro, **options: asyncio.Task(coro, loop=loop, **options))
    loop.set_task_factory(lambda *args, **options: made.append(inner(*args, **options)) or made[-1])
    task = create_task(note(log, "a"))
    task.cancel()
    await asyncio.wait([task])
    assert (log, made, task.cancelled()) == ([], [task], True)
    del task, made[:]
    gc.collect()


async def test_a_handler_waits_for_its_registration() -> None:
    """When a handler is added to an informer that has synced, it should not be called before `add_handler` returns."""
    async with FakeApiServer([WEBSITES]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(WEBSITES, website())
        websites, seen = factory.informer(WEBSITES), list[KubeObject]()
        await websites.wait_for_sync()
        websites.add_handler(on_add=seen.append)
        assert seen == []
        await asyncio.sleep(1)
        assert len(seen) == 1


@pytest.mark.quick_cases(1)
async def test_stop_from_a_reconcile_releases_the_lease() -> None:
    """When a reconcile function calls `Manager.stop()`, the Manager should release its leader election Lease, so that
    another candidate becomes the leader within five seconds.
    """
    clock = asyncio.get_running_loop().time

    async def reconcile(_obj: KubeObject, _context: Context) -> None:
        await manager.stop()

    async with FakeApiServer([WEBSITES, LEASES, EVENTS]) as server, server.api_client() as api:
        async with operating(server, reconcile, manager={"leader_election": True}) as (manager, _):
            await asyncio.sleep(5)
            assert manager.leads
            began = clock()
            server.create(WEBSITES, website())
            async with LeaderElector(api, "websites").lead():
                assert clock() - began < 5


class Fatal(BaseException):
    pass


@pytest.mark.quick_cases(6)
@pytest.mark.parametrize("ending", [None, KeyError, Fatal, asyncio.CancelledError])
@pytest.mark.parametrize("habit", ["plain", "ignores cancellation", "cancels itself"])
@pytest.mark.parametrize("cancel_after", range(5))
async def test_quiet_task_ends_like_a_task(ending: Any, habit: str, cancel_after: int) -> None:
    """When a `QuietTask` is cancelled at any step, it should have the outcome of a plain task, but cause no event."""

    async def work() -> str:
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if habit != "ignores cancellation":
                raise
        if habit == "cancels itself":
            asyncio.current_task().cancel()
        if ending:
            raise ending
        return "done"

    async def outcome(create: Any) -> object:
        task = create(work())
        for _ in range(cancel_after):
            await asyncio.sleep(0)
        accepted = task.cancel()
        await asyncio.wait([task])
        return accepted, task.cancelled() or repr(task.exception() or task.result())

    expected = await outcome(create_task)
    assert await outcome(QuietTask) == expected
    with tracking() as tracker:
        assert await outcome(QuietTask) == expected
    gc.collect()  # A coroutine that was never awaited would warn here.
    assert tracker.events == []


async def test_quiet_task_frees_and_logs_an_error_that_nobody_retrieves() -> None:
    """When nobody retrieves the error of a `QuietTask`, it should be logged once, without a garbage collection."""
    reported = list[type]()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(type(context["exception"])))

    async def work() -> None:
        raise KeyError

    task = weakref.ref(QuietTask(work()))
    await asyncio.sleep(1)
    assert (task(), reported) == (None, [KeyError])

    dismissed = QuietTask(work())
    await asyncio.sleep(1)
    dismissed.cancel()  # As for a task, this counts as retrieving the error.
    del dismissed
    assert reported == [KeyError]


async def test_cancelled_wait_for_several_informers_keeps_the_message() -> None:
    """When a wait for several informers is cancelled with a message, it should raise CancelledError with that message."""
    async with FakeApiServer([WEBSITES, LEASES]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.faults.add(match(), NoAnswer(), times=None)
        factory.informer(WEBSITES)
        factory.informer(LEASES)
        waiting = asyncio.create_task(factory.wait_for_sync())
        await asyncio.sleep(1)
        waiting.cancel("shutdown")
        with pytest.raises(asyncio.CancelledError, match="shutdown"):
            await waiting
