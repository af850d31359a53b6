"""A leader's calls of `asyncio.to_thread`, which go on after it has been cancelled."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions, connect
from informer.controller import Manager, NotLeaderError
from informer.testing import faults, match
from tests import kubeconfigs
from tests.controller.leaderelection.short_terms import LEASE_DURATION, RENEW_DEADLINE, elector, record
from tests.controller.operating import LEASES, WEBSITES, website

pytestmark = [pytest.mark.long, pytest.mark.real_time]


class Driver:
    """A blocking call that lasts until the test ends it."""

    def __init__(self):
        self.began, self.may_end = threading.Event(), threading.Event()

    def __call__(self):
        self.began.set()
        self.may_end.wait(60)

    async def running(self):
        while not self.began.is_set():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@pytest.fixture
def driver():
    driver = Driver()
    yield driver
    driver.may_end.set()


@pytest.fixture
async def api(server):
    async with server.api_client() as api:
        yield api


def cut_off(server):
    server.faults.add(match(resource=LEASES), faults.NoAnswer(), times=None)


def new_manager(api, fatal, **settings):
    options = InformerOptions(registry=CollectorRegistry())
    settings |= {"port": None, "handle_signals": False, "options": options, "on_fatal": lambda _reason: None}
    return Manager("operator", api=api, leader_election=elector(api, fatal), **settings)


async def lose_the_lease(server, api, fatal, work):
    with pytest.raises(NotLeaderError):
        async with elector(api, fatal).lead():
            cut_off(server)
            await work()
            await asyncio.sleep(60)


async def outlives_the_lease(fatal):
    await asyncio.sleep(LEASE_DURATION - RENEW_DEADLINE)
    return fatal.reasons == []


@pytest.mark.parametrize("caller", ["reconcile", "task", "task added later", "abandoned"])
async def test_call_that_outlasts_a_lost_lease_ends_the_process(server, api, fatal, driver, caller):
    """When a leader is cut off while a call of `asyncio.to_thread` runs, the process should end before a standby could
    take over.
    """

    async def call(*_arguments):
        with suppress(TimeoutError):
            async with asyncio.timeout(0.1 if caller == "abandoned" else None):
                await asyncio.to_thread(driver)

    server.create(WEBSITES, website())
    manager = new_manager(api, fatal)
    await manager.start()
    websites = manager.factory.informer(WEBSITES)
    if caller == "task added later":
        while not manager.leads:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    if "task" in caller:
        manager.task(call)
    else:
        manager.controller(websites, call)
    await driver.running()
    cut_off(server)
    cut_at = time.monotonic()
    await asyncio.to_thread(fatal.wait)
    with pytest.raises(NotLeaderError):
        await manager.stop()
    [reason] = fatal.reasons
    assert "A call of asyncio.to_thread that began under the lease is still running" in reason
    assert fatal.at - cut_at < LEASE_DURATION


async def test_call_is_found_inside_a_wrapper(server, api, fatal, driver):
    """When a tool wraps the jobs of the event loop's executor, as Sentry does, a running call should still be found."""

    class Wrapping(ThreadPoolExecutor):
        def submit(self, function, /, *args):
            return super().submit(lambda: function(*args))

    asyncio.get_running_loop().set_default_executor(Wrapping())
    await lose_the_lease(server, api, fatal, lambda: asyncio.to_thread(driver))
    await asyncio.to_thread(fatal.wait)
    driver.may_end.set()


async def test_program_without_a_call_lives_on(server, api, fatal):
    """When a program catches NotLeaderError and its calls have all returned, it should not be terminated."""
    await lose_the_lease(server, api, fatal, lambda: asyncio.to_thread(time.sleep, 0))
    assert await outlives_the_lease(fatal)


async def test_program_whose_call_ends_in_time_lives_on(server, api, fatal, driver):
    """When a program catches NotLeaderError and its call then returns, it should not be terminated."""
    await lose_the_lease(server, api, fatal, lambda: asyncio.to_thread(driver))
    driver.may_end.set()
    assert await outlives_the_lease(fatal)


async def test_calls_outside_the_term_do_not_count(server, api, fatal, driver):
    """When calls that began before and after a lost term are running, the program should not be terminated."""
    before = asyncio.create_task(asyncio.to_thread(driver))
    await lose_the_lease(server, api, fatal, driver.running)
    after = asyncio.create_task(asyncio.to_thread(driver))
    assert await outlives_the_lease(fatal)
    driver.may_end.set()
    await asyncio.gather(before, after)


@pytest.mark.parametrize("left_behind", ["poller", "handler"])
async def test_background_work_does_not_hold_up_a_shutdown(server, api, fatal, driver, left_behind):
    """When a task has left behind a poller that keeps calling `asyncio.to_thread`, or a slow handler with a thread of its
    own, the manager should still release the Lease.
    """
    pollers = []

    async def poll():
        while True:
            await asyncio.to_thread(lambda: (driver.began.set(), time.sleep(0.1)))

    async def work():
        if left_behind == "poller":
            pollers.append(asyncio.create_task(poll()))
        else:
            manager.factory.informer(WEBSITES).add_handler(on_add=lambda _obj: driver(), in_thread=True)

    server.create(WEBSITES, website())
    manager = new_manager(api, fatal)
    await manager.start()
    manager.task(work)
    await driver.running()
    await manager.stop()
    assert (record(server)["holderIdentity"], fatal.reasons) == ("", [])
    for poller in pollers:
        poller.cancel()


async def test_block_that_ends_during_a_call_does_not_release_the_lease(server, api, fatal, driver):
    """When the `lead` block is cancelled during a call, the Lease should be left to expire, and the process should end
    before that.
    """

    async def lead():
        async with elector(api, fatal).lead():
            await asyncio.to_thread(driver)

    leading = asyncio.create_task(lead())
    await driver.running()
    leading.cancel()
    await asyncio.to_thread(fatal.wait)
    assert record(server)["holderIdentity"] == "me"
    driver.may_end.set()


async def test_shutdown_waits_for_a_tasks_call(server, api, fatal, driver):
    """When a manager stops during a task's call, it should renew the Lease until the call returns, and then release it."""
    manager = new_manager(api, fatal)
    await manager.start()
    manager.task(lambda: asyncio.to_thread(driver), name="driver")
    await driver.running()
    stopping = asyncio.create_task(manager.stop())
    await asyncio.sleep(LEASE_DURATION)
    assert (stopping.done(), record(server)["holderIdentity"]) == (False, "me")
    driver.may_end.set()
    await stopping
    assert (record(server)["holderIdentity"], fatal.reasons) == ("", [])


async def test_no_checked_call_begins_while_a_shutdown_waits(server, api, fatal, driver):
    """When a shutdown waits for a background task's call, that task's next check should fail, and the Lease be released."""
    tasks = []

    async def poll(context):
        while True:
            context.check_leader()
            await asyncio.to_thread(driver)

    async def reconcile(_obj, context):
        tasks.append(asyncio.create_task(poll(context)))

    server.create(WEBSITES, website())
    manager = new_manager(api, fatal)
    await manager.start()
    manager.controller(manager.factory.informer(WEBSITES), reconcile)
    await driver.running()
    stopping = asyncio.create_task(manager.stop())
    await asyncio.sleep(1)
    assert (stopping.done(), record(server)["holderIdentity"]) == (False, "me")
    driver.began.clear()
    driver.may_end.set()
    with pytest.raises(NotLeaderError):
        await tasks[0]
    await stopping
    assert (driver.began.is_set(), record(server)["holderIdentity"], fatal.reasons) == (False, "", [])


async def test_shutdown_waits_for_a_call_that_is_still_queued(server, api, fatal, driver):
    """When a manager stops while a task's shielded call waits for a free thread, it should keep the Lease until that
    call has run.
    """
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    queued, holders = asyncio.Event(), []

    async def write():
        call = asyncio.shield(asyncio.to_thread(lambda: holders.append(record(server)["holderIdentity"])))
        queued.set()
        await call

    occupying = asyncio.create_task(asyncio.to_thread(driver))
    manager = new_manager(api, fatal)
    await manager.start()
    manager.task(write)
    await queued.wait()
    stopping = asyncio.create_task(manager.stop())
    await asyncio.sleep(1)
    driver.may_end.set()
    await asyncio.gather(occupying, stopping)
    assert (holders, record(server)["holderIdentity"]) == (["me"], "")


async def test_call_that_outlasts_the_grace_period_keeps_the_lease(server, api, fatal, driver):
    """When a task's call outlasts `grace_period`, the Lease should be left to expire, and the process should end."""
    manager = new_manager(api, fatal, grace_period=0.2)
    await manager.start()
    manager.task(lambda: asyncio.to_thread(driver), name="driver")
    await driver.running()
    await manager.stop()
    assert record(server)["holderIdentity"] == "me"
    await asyncio.to_thread(fatal.wait)
    driver.may_end.set()


async def test_lease_is_renewed_while_all_threads_are_busy(server, fatal, driver, tmp_path):
    """When slow calls occupy all of asyncio's threads and the leader must connect again to a server with a host name,
    it should keep its Lease.
    """
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    kubeconfig = kubeconfigs.write(tmp_path / "config", server.url.replace("127.0.0.1", "localhost"))
    async with connect(kubeconfig) as api, elector(api, fatal).lead() as leadership:
        call = asyncio.create_task(asyncio.to_thread(driver))
        await driver.running()
        dropped = server.faults.add(match("update", LEASES), faults.Answer(503))
        await asyncio.sleep(LEASE_DURATION)
        leadership.check()
        assert dropped.hits == 1  # After a failure, the elector opens a new connection.
        driver.may_end.set()
        await call
