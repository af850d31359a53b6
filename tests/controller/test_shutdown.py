"""Stopping a manager while the API server is unreachable."""

from __future__ import annotations

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import LeaderElector, Manager
from informer.testing import faults, match
from tests.controller.managing import managing
from tests.controller.operating import LEASES


@pytest.mark.parametrize("renew_deadline", [10, 100])
async def test_unreleased_lease_does_not_end_the_process(server, renew_deadline):
    """When an idle leader is cancelled and cannot release its Lease, it should stop soon and without `on_fatal`."""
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


async def test_standby_that_lost_the_race_releases_nothing(server, caplog):
    """When a standby that once lost the race for the Lease stops during an outage, it should stop at once."""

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
