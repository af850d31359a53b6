"""What a reconcile leaves behind when it fails: tasks that still run, and its exception during a shutdown."""

import asyncio

import pytest

from tests.controller.managing import Calls
from tests.controller.operating import CONFIG_MAPS, WEBSITES, operating, owning, website


@pytest.mark.long
@pytest.mark.parametrize("failure", ["exception", "timeout"])
async def test_failed_reconcile_starts_no_further_write(server, failure):
    """When a reconcile fails while one of its tasks is still creating five objects, that task's next write should raise."""
    errors, tasks = [], []

    async def create_missing(context):
        for _ in range(5 - len(server.objects(CONFIG_MAPS))):
            try:
                await context.create(CONFIG_MAPS, {"metadata": {"generateName": "worker-"}})
            except RuntimeError as error:
                errors.append(str(error))
                return
            await asyncio.sleep(1)

    async def reconcile(_website, context):
        tasks.append(asyncio.create_task(create_missing(context)))
        if len(tasks) == 1:
            await asyncio.sleep(1.5 if failure == "exception" else 100)
            raise OSError

    server.create(WEBSITES, website())
    async with operating(server, reconcile, owning(), timeout=2.5, changed=lambda _: None):
        await asyncio.sleep(2.6)
        await tasks[0]
    assert len(errors) == 1
    assert "the reconcile that started this task has failed" in errors[0]


async def test_retry_after_a_failed_gather_creates_only_what_is_missing(server):
    """When one coroutine of `asyncio.gather` fails while another is creating five objects, there should be five."""

    async def reconcile(_website, context):
        async def create_missing():
            for _ in range(5 - len(server.objects(CONFIG_MAPS))):
                await context.create(CONFIG_MAPS, {"metadata": {"generateName": "worker-"}})
                await asyncio.sleep(1)

        async def fail_once():
            if not failures:
                failures.append(OSError())
                await asyncio.sleep(0.5)
                raise failures[0]

        await asyncio.gather(create_missing(), fail_once())

    failures = []
    server.create(WEBSITES, website())
    async with operating(server, reconcile, owning()):
        await asyncio.sleep(60)
    assert len(server.objects(CONFIG_MAPS)) == 5


@pytest.mark.parametrize("function", ["reconcile", "cleanup"])
async def test_exception_during_a_shutdown_is_logged(server, caplog, function):
    """When a reconcile or a cleanup raises after a shutdown has cancelled it, the exception should be logged."""

    async def fail_when_cancelled(_website, _context):
        try:
            await asyncio.sleep(100)
        finally:
            raise OSError("the rollback failed")

    def setup(_manager, controller):
        controller.finalizer("example.test/dns", fail_when_cancelled)

    server.create(WEBSITES, website())
    async with operating(server, fail_when_cancelled if function == "reconcile" else Calls(), setup):
        await asyncio.sleep(1)
        if function == "cleanup":
            server.delete(WEBSITES, "a", namespace="shop")
            await asyncio.sleep(1)
    assert caplog.text.count("shop/a failed: OSError: the rollback failed") == 1
