"""`FakeDeployment` with operators that never run their `Manager`."""

from __future__ import annotations

import asyncio

import pytest

from informer.controller import Manager
from informer.testing import FakeApiServer
from informer.testing.deployment import FakeDeployment

from .conftest import WIDGETS


async def returns(manager: Manager) -> None:
    async with manager:
        manager.factory.informer(WIDGETS)


async def never_runs(manager: Manager) -> None:
    async with manager:
        manager.factory.informer(WIDGETS)
        await asyncio.Event().wait()


@pytest.mark.parametrize("program", [returns, never_runs])
async def test_start_times_out_if_the_operator_never_runs_its_manager(
    program: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When an operator never awaits `manager.run()`, `start` should raise a TimeoutError that says so."""
    monkeypatch.setattr("informer.testing.deployment._PATIENCE", 20.0)
    async with FakeApiServer() as server:
        deployment = FakeDeployment(server)
        with pytest.raises(TimeoutError, match=r"has to await manager\.run\(\)"):
            await deployment.start(program, [WIDGETS])  # type: ignore[arg-type]  # either of the two
        if program is never_runs:
            with pytest.raises(TimeoutError, match="goes on"):
                await deployment.stop()
        else:
            await deployment.stop()
