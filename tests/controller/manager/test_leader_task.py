"""`manager.task`, `manager.api` and `manager.leads`."""

import asyncio
import logging
from importlib.metadata import version
from typing import Any

import pytest
from kubernetes_asyncio.client import CoreV1Api

import informer
from informer.controller import Manager, NotLeaderError, RetryError
from informer.testing import FakeApiServer, faults, match
from tests.controller.managing import managing
from tests.controller.operating import CONFIG_MAPS, LEASES, WEBSITES, website


def holder(server: FakeApiServer) -> str:
    return server.get(LEASES, "test")["spec"].get("holderIdentity", "")


async def test_task_starts_after_the_sync_and_is_not_restarted_if_it_returns(server: FakeApiServer) -> None:
    """When the initial LIST is slow, a function registered with `Manager.task` should start only after the cache has
    synced, and not be restarted after it returns.
    """
    server.create(WEBSITES, website())
    server.faults.add(match("list"), faults.Delay(5))
    counts: list[int] = []
    async with managing(server.api_client()) as manager:
        websites = manager.factory.informer(WEBSITES)

        async def count() -> None:
            counts.append(len(websites.lister.list()))

        manager.task(count)
        await asyncio.sleep(60)
    assert counts == [1]


@pytest.mark.long
async def test_failed_task_is_restarted_with_backoff(server: FakeApiServer, caplog: pytest.LogCaptureFixture) -> None:
    """When a background task registered with `Manager.task` keeps failing, the manager should restart it with
    exponential backoff. The backoff should be reset if the task then runs for an hour without failing.
    """
    clock, starts = asyncio.get_running_loop().time, []
    errors = [OSError("a"), asyncio.CancelledError(), OSError("c"), RetryError("d", delay=30), OSError("after an hour")]

    async def follow() -> None:
        starts.append(clock())
        if len(errors) == 1:
            await asyncio.sleep(3600)
        if errors:
            raise errors.pop(0)

    async with managing(server.api_client()) as manager:
        manager.task(follow)
        await asyncio.sleep(4000)
    gaps = [later - earlier for earlier, later in zip(starts, starts[1:], strict=False)]  # noqa: RUF007
    assert gaps[:4] == pytest.approx([0.22, 0.44, 0.88, 30], rel=0.11)
    assert gaps[4] == pytest.approx(3600.22, abs=0.03)
    logged = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert [bool(record.exc_info) for record in logged] == [True, False, False, True]
    assert logged[0].getMessage().startswith("task follow failed: OSError: a (failure 1 in a row")


async def test_task_exits_before_the_lease_is_released(server: FakeApiServer) -> None:
    """When the manager stops, it should cancel a background task registered with `Manager.task`, and wait for the task
    to exit before releasing the leader election Lease.
    """
    holders: list[str] = []

    async def follow() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(3)
            holders.append(holder(server))
            raise OSError("the connection was closed already")

    async with managing(server.api_client(), elect=True) as manager:
        manager.task(follow)
        await asyncio.sleep(5)
    assert [bool(one) for one in holders] == [True]
    assert not holder(server)


async def test_manager_stopped_by_its_own_task_releases_the_lease_promptly(server: FakeApiServer) -> None:
    """When one of a manager's own background tasks calls `Manager.stop()`, the manager should release its leader
    election Lease promptly, instead of getting stuck waiting for that task.
    """
    async with managing(server.api_client(), elect=True) as manager:
        manager.task(manager.stop)
        await asyncio.sleep(2)
        assert not manager.leads
        assert not holder(server)


async def test_task_must_be_a_coroutine_function_without_arguments(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture
) -> None:
    """When `Manager.task` is given an unsuitable function to run in the background, it should report the mistake: a
    TypeError if the function requires an argument, or a log message if it is not async.
    """
    calls: list[int] = []
    async with managing(server.api_client()) as manager:
        with pytest.raises(TypeError, match="0 positional"):
            manager.task(lambda context: context)
        manager.task(lambda: calls.append(1))
        await asyncio.sleep(60)
    assert calls == [1]
    assert "write `async def`" in caplog.text


async def test_leadership_is_reported_lost_right_after_a_long_blocking_call(server: FakeApiServer) -> None:
    """When a task blocks the event loop past the Lease's renew deadline, the manager should immediately report that it
    is no longer the leader. `Manager.run()` should then raise a NotLeaderError that blames the blocked loop.
    """
    loop: Any = asyncio.get_running_loop()
    seen: list[bool] = []

    async def block() -> None:
        seen.append(manager.leads)
        loop._jump(14)
        seen.append(manager.leads)

    async with server.api_client() as api, Manager("test", api=api, leader_election=True, port=None) as manager:
        manager.task(block)
        with pytest.raises(
            NotLeaderError, match="the event loop was blocked, or the process paused, for about 1[34] s"
        ):
            await manager.run()
    assert seen == [True, False]


async def test_api_is_usable_once_the_manager_has_a_client(server: FakeApiServer) -> None:
    """When a `Manager` is running, `manager.api` should work as the client in `CoreV1Api(manager.api)`. Reading it
    before the manager has created its client should raise RuntimeError.
    """
    with pytest.raises(RuntimeError, match="async with"):
        _ = Manager("test", leader_election=False).api
    server.create(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": {"a": "b"}})
    async with managing(server.api_client()) as manager:
        assert (await CoreV1Api(manager.api).read_namespaced_config_map("c", "default")).data == {"a": "b"}


def test_version_equals_that_of_the_installed_package() -> None:
    """When `informer.__version__` is read, it should equal the version of the installed kube-informer package."""
    assert informer.__version__ == version("kube-informer")
