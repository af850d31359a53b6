"""A write is skipped only if the server would hold the same had it been sent."""

from __future__ import annotations

import asyncio
import os

import pytest

from informer.testing import match
from tests.controller.operating import WEBSITES
from tests.controller.writes.judge import Judge


def holding_events(server) -> asyncio.Event:
    """Return a switch without which no watch gets an event."""
    flowing = asyncio.Event()

    async def fault(exchange, proceed):
        async def hold(data, send):
            await flowing.wait()
            await send(data)

        exchange.filters.append(hold)
        await proceed()

    server.faults.add(match("watch"), fault, times=None)
    return flowing


@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "14"))))
async def test_histories(server, seed):
    """When writes of every kind meet other writers, lagging caches and restarts, it should end as if each had been sent."""
    async with server.api_client() as api:
        judge = Judge(api, WEBSITES, ["shop", "twin"], seed, holding_events(server))
        await judge.play(60)
    assert judge.counts["sent"] > judge.counts["refused"]
