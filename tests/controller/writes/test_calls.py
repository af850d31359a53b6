"""How a write call ends if it is cancelled."""

from __future__ import annotations

import asyncio

import pytest

from informer.testing import match
from tests.controller.operating import (
    WEBSITES,
    operating,
    website,
)
from tests.controller.writes.stepping import warnings


@pytest.fixture(autouse=True)
def site(server):
    return server.create(WEBSITES, website())


async def test_cancelled_write_logs_no_warning(server, caplog):
    """When a `Context.patch` in flight is cancelled, as happens when the leader loses its Lease, the call should end as
    cancelled without any warning or error in the log.
    """
    outcomes = []

    async def reconcile(_, context):
        if not outcomes:
            write = asyncio.ensure_future(context.patch({"spec": {"size": 1}}))
            await asyncio.sleep(1)
            context._reconcile.calls.cancel()
            await asyncio.wait([write])
            outcomes.append(write.cancelled())

    async def slow(_exchange, proceed):
        await asyncio.sleep(2)
        await proceed()

    server.faults.add(match("patch", WEBSITES), slow)
    async with operating(server, reconcile):
        await asyncio.sleep(5)
    assert (outcomes, warnings(caplog)) == ([True], [])
