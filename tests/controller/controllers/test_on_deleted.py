"""A function of `Controller.on_deleted` that returns a coroutine."""

import asyncio
import logging
from contextlib import asynccontextmanager

import pytest

from informer.resources import SECRETS
from tests.controller.managing import Calls, managing, named
from tests.controller.operating import WEBSITES


@asynccontextmanager
async def observing(server, on_deleted, names="a", *, reconcile=None, resource=WEBSITES, **options):
    """Run a controller, delete its objects, and yield the manager."""
    for name in names:
        server.create(resource, named(f"shop/{name}"))
    async with managing(server.api_client()) as manager:
        informer = manager.factory.informer(resource)
        manager.controller(informer, Calls() if reconcile is None else reconcile, **options).on_deleted(on_deleted)
        await asyncio.sleep(1)
        for name in names:
            server.delete(resource, name, namespace="shop")
        yield manager


class Slow(list):
    """Takes 30 seconds for each object, and then notes its key."""

    async def __call__(self, obj):
        await asyncio.sleep(30)
        self.append(obj.key)


@pytest.mark.long
@pytest.mark.parametrize(("workers", "finished"), [(4, 4), (100, 100)])
async def test_calls_share_the_workers(server, workers, finished):
    """When 100 deleted objects each need 30 s, it should handle as many at once as there are workers."""
    slow = Slow()
    async with observing(server, slow, [f"job-{number}" for number in range(100)], workers=workers):
        await asyncio.sleep(31)
        assert len(slow) == finished
        await asyncio.sleep(750)
        assert len(slow) == len(set(slow)) == 100


async def test_coroutine_of_a_lambda_is_awaited(server):
    """When a plain function returns a coroutine, it should await that."""
    slow = Slow()
    async with observing(server, lambda obj: slow(obj)):  # noqa: PLW0108
        await asyncio.sleep(31)
        assert slow == ["shop/a"]


async def test_task_that_a_function_returns_is_left_alone(server, caplog):
    """When a plain function returns the task that it discards, it should neither wait for that task nor cancel it."""
    task = asyncio.create_task(asyncio.sleep(60, "finished"))
    tasks = {"shop/a": task}
    async with observing(server, lambda obj: tasks.pop(obj.key), timeout=10):
        assert await task == "finished"
    assert (tasks, "on_deleted" in caplog.text) == ({}, False)


async def test_recreated_object_waits_for_each_call(server):
    """When an object is recreated and deleted during a call, it should finish each call before it reconciles the key."""
    log = Calls()

    async def on_deleted(obj):
        await asyncio.sleep(30)
        log.append(f"gone {obj.metadata.labels.get('n', '0')}")

    async with observing(server, on_deleted, reconcile=log):
        await asyncio.sleep(1)
        for number in "12":
            server.create(WEBSITES, named("shop/a", labels={"n": number}))
            server.delete(WEBSITES, "a", namespace="shop")
        server.create(WEBSITES, named("shop/a"))
        await asyncio.sleep(100)
    assert log == ["shop/a", "gone 0", "gone 1", "gone 2", "shop/a"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("failure", "text"),
    [(OSError("no such host"), "no such host"), (asyncio.CancelledError(), "from inside"), (None, "longer than 10 s")],
    ids=["error", "cancellation", "timeout"],
)
async def test_failure_is_logged_and_not_retried(server, caplog, failure, text):
    """When a call fails or exceeds the timeout, it should log that once, and go on with the key and the worker."""
    calls, reconciles = [], Calls()

    async def on_deleted(obj):
        calls.append(obj.key)
        await asyncio.sleep(1 if failure else 3600)
        raise failure

    async with observing(server, on_deleted, reconcile=reconciles, workers=1, timeout=10):
        server.create(WEBSITES, named("shop/a"))
        await asyncio.sleep(600)
    (record,) = [record for record in caplog.records if record.levelno > logging.INFO]
    assert record.message == "controller websites: the function `on_deleted` failed for shop/a"
    assert text in str(record.exc_info[1])
    assert (calls, reconciles) == (["shop/a"], ["shop/a"] * 2)


async def test_error_does_not_quote_a_secret(server, caplog):
    """When a call fails for a Secret, it should log the exception's type without its message."""
    server.add_resource(SECRETS)

    async def on_deleted(_secret):
        raise ValueError("hunter2")

    async with observing(server, on_deleted, resource=SECRETS):
        await asyncio.sleep(1)
    assert "ValueError" in caplog.text
    assert "hunter2" not in caplog.text


@pytest.mark.parametrize(("seconds_before_stop", "finished"), [(25, ["shop/a"]), (1, [])])
async def test_shutdown_waits_for_the_grace_period(server, caplog, seconds_before_stop, finished):
    """When the manager stops during a call, it should wait for the grace period, and then cancel and name the call."""
    slow = Slow()
    async with observing(server, slow):
        await asyncio.sleep(seconds_before_stop)
    assert slow == finished
    assert ("have not ended: websites shop/a" in caplog.text) == (not finished)


async def test_call_can_stop_the_manager(server, caplog):
    """When a call awaits `manager.stop()`, it should not wait for itself."""

    async def on_deleted(_obj):
        await manager.stop()

    async with observing(server, on_deleted) as manager:
        await asyncio.sleep(1)
        assert not manager.leads
    assert "have not ended" not in caplog.text


async def test_cancelled_error_of_a_plain_function_is_only_logged(server, caplog):
    """When a plain function raises CancelledError, as a cancelled task's `result()` does, the controller should go on."""

    def on_deleted(_obj):
        raise asyncio.CancelledError

    calls = Calls()
    async with observing(server, on_deleted, reconcile=calls):
        await asyncio.sleep(1)
        server.create(WEBSITES, named("shop/later"))
        await asyncio.sleep(1)
    assert calls == ["shop/a", "shop/later"]
    assert "`on_deleted` failed for shop/a" in caplog.text
