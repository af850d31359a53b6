"""Managers whose event loop cannot handle signals."""

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from informer.controller import Manager
from informer.testing import FakeApiServer, run
from tests.controller.operating import LEASES


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
async def test_signal_stops_the_manager_without_loop_signal_handlers(
    server: FakeApiServer, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    """When the event loop does not support `add_signal_handler`, as on Windows, a `Manager` should catch SIGINT and
    SIGTERM through the `signal` module, shut down and release its Lease.
    """
    for method in ("add_signal_handler", "remove_signal_handler"):
        monkeypatch.setattr(asyncio.get_running_loop(), method, Mock(side_effect=NotImplementedError))
    before = signal.getsignal(number)
    async with server.api_client() as api, Manager("websites", api=api, leader_election=True, port=None) as manager:
        assert signal.getsignal(number) != before  # else the signal ends the tests
        asyncio.get_running_loop().call_later(5, signal.raise_signal, number)
        await asyncio.wait_for(manager.run(), 60)
    assert server.get(LEASES, "websites", namespace="default")["spec"]["holderIdentity"] == ""
    assert signal.getsignal(number) == before


def test_manager_in_a_thread_warns_that_it_gets_no_signals(caplog: pytest.LogCaptureFixture) -> None:
    """When a controller manager is started outside the main thread, where Python cannot install signal handlers, it
    should still become the leader, and log a warning that suggests `handle_signals=False`.
    """

    async def operate() -> None:
        async with FakeApiServer([LEASES]) as server, server.api_client() as api:
            manager = Manager("websites", api=api, leader_election=True, port=None)
            await manager.start()
            await asyncio.sleep(5)
            assert manager.leads
            await manager.stop()

    with ThreadPoolExecutor() as threads:
        threads.submit(run, operate()).result()
    assert "pass handle_signals=False" in caplog.text
