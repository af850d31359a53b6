"""A lease that is lost to a blocked event loop, and one that is lost to an outage."""

from __future__ import annotations

import asyncio
import threading

import pytest

from informer import KubeObject
from informer.controller import Context, LeaderElector, NotLeaderError
from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, operating, website


@pytest.mark.long
@pytest.mark.real_time
async def test_lost_lease_message_names_the_reconcile_that_blocked_the_loop() -> None:
    """When a reconcile function blocks the event loop until the leader loses its Lease, the fatal error message should
    name that function and the object being reconciled, and suggest `asyncio.to_thread`.
    """
    reasons: list[str] = []
    ended = threading.Event()

    async def query(_obj: KubeObject, _context: Context) -> None:
        ended.wait(30)

    def on_fatal(reason: str) -> None:
        reasons.append(reason)
        ended.set()

    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server, server.api_client() as api:
        server.create(WEBSITES, website())
        elector = LeaderElector(api, "test", lease_duration=7, renew_deadline=3, retry_period=0.2, on_fatal=on_fatal)
        with pytest.raises(NotLeaderError, match="the event loop was blocked"):
            async with operating(server, query, manager={"leader_election": elector}):
                await asyncio.to_thread(ended.wait, 30)
                await asyncio.sleep(0.1)
    [reason] = reasons
    assert "s by the task 'reconcile shop/a', in query (test_blocking.py:" in reason
    assert "asyncio.to_thread" in reason


async def test_outage_is_not_blamed_on_a_blocked_loop() -> None:
    """When the Lease is lost in an API server outage, the NotLeaderError should not blame a blocked event loop, even if
    the loop was briefly blocked earlier.
    """
    async with FakeApiServer([LEASES]) as server, server.api_client() as api:
        with pytest.raises(NotLeaderError) as raised:
            async with LeaderElector(api, "test").lead():
                asyncio.get_running_loop()._jump(6)  # type: ignore[attr-defined]
                await asyncio.sleep(5)
                await server.stop()
                await asyncio.sleep(60)
    assert "blocked" not in str(raised.value)
