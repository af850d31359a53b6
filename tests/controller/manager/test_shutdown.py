"""Stopping a manager while the API server is unreachable or the caches are behind, or after it was run again."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import LeaderElector, Manager
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.controller.operating import EVENTS, LEASES, WEBSITES, operating, website


@pytest.mark.parametrize("renew_deadline", [10, 100])
async def test_lease_release_timeout_at_shutdown_is_not_fatal(server, renew_deadline):
    """When a leader shuts down and the API server never responds to the release of its Lease, the leader should give up
    and finish shutting down, without treating that as a fatal error.
    """
    fatal = []
    options = InformerOptions(registry=CollectorRegistry())
    async with server.api_client() as api:
        elector = LeaderElector(api, "test", lease_duration=150, renew_deadline=renew_deadline, on_fatal=fatal.append)
        async with Manager(
            "test",
            api=api,
            leader_election=elector,
            port=None,
            handle_signals=False,
            options=options,
            on_fatal=fatal.append,
        ) as manager:
            running = asyncio.create_task(manager.run())
            await asyncio.sleep(1)
            assert manager.leads
            server.faults.add(match(), faults.NoAnswer(), times=None)
            running.cancel()
            await asyncio.wait([running], timeout=11)
            assert running.cancelled()
    assert fatal == []


async def test_lease_is_released_after_the_event_flush_times_out(server):
    """When a cancelled task stops a manager whose last Event gets no response, the manager should give up on the Event,
    release its Lease, and close its connections.
    """

    async def reconcile(_obj, context):
        context.event("Seen", "the Website was reconciled")

    async def operate():
        async with managing(server.api_client(), elect=True) as manager:
            manager.controller(manager.factory.informer(WEBSITES), reconcile)
            await asyncio.Event().wait()

    async def cancel_and_hang(_exchange, _proceed):
        operator.cancel()
        await asyncio.Event().wait()

    server.create(WEBSITES, website())
    server.faults.add(match("create", EVENTS), cancel_and_hang)
    operator = asyncio.create_task(operate())
    await asyncio.wait([operator], timeout=10)
    assert operator.cancelled()
    assert server.get(LEASES, "test", namespace="default")["spec"]["holderIdentity"] == ""
    await server.wait_until(lambda: server.open_connections == 0)


async def test_standby_that_lost_the_race_releases_nothing(server, caplog):
    """When a replica has lost the race to create the Lease, `Manager.stop` should return at once even if the API server
    is unresponsive, because there is no Lease to release.
    """

    async def be_faster(_exchange, proceed):
        spec = {"holderIdentity": "other", "leaseDurationSeconds": 60}
        server.create(LEASES, {"metadata": {"name": "test", "namespace": "default"}, "spec": spec})
        await proceed()

    server.faults.add(match("create", LEASES), be_faster)
    async with managing(server.api_client(), elect=True) as manager:
        await asyncio.sleep(5)
        server.faults.add(match(), faults.NoAnswer(), times=None)
        await asyncio.wait_for(manager.stop(), 1)
    assert "was not released" not in caplog.text


async def test_restarted_manager_still_shuts_down_gracefully(server):
    """When a manager has been restarted by cancelling `Manager.run` and calling it again, `Manager.stop` should wait
    for a reconcile that began after the restart to finish.
    """
    finished = []

    async def reconcile(context):
        await asyncio.sleep(5)
        finished.append(context.key)

    options = InformerOptions(registry=CollectorRegistry())
    async with (
        server.api_client() as api,
        Manager("test", api=api, leader_election=False, port=None, handle_signals=False, options=options) as manager,
    ):
        manager.singleton(reconcile)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(manager.run(), 1)
        running = asyncio.create_task(manager.run())
        await asyncio.sleep(1)
        await manager.stop()
        assert finished == ["reconcile"]
        await running


async def test_shutdown_succeeds_just_as_the_wait_for_the_caches_times_out(server):
    """When a controller is waiting for one of its writes to appear in the cache, shutting it down just as that wait
    times out should raise no error.
    """
    loop = asyncio.get_running_loop()
    has_shut_down = asyncio.Event()

    def shut_down():
        controller._shut_down()
        has_shut_down.set()

    async def reconcile(_obj, context):
        with server.drop_events():
            await context.patch_status({"ready": True})
        # This runs after the timeout's callback, but in the same iteration of the event loop.
        loop.call_later(10 + 1e-10, shut_down)

    async with operating(server, reconcile) as (_, controller):
        await asyncio.sleep(1)
        server.create(WEBSITES, website())
        await asyncio.sleep(1)
        with server.drop_events():
            await asyncio.sleep(15)
        assert has_shut_down.is_set()
