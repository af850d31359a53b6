"""`FakeDeployment` with operators that never run their `Manager`, and in tests that run inside a pod."""

import asyncio
from pathlib import Path

import pytest

from eviction import evict
from informer.controller import Manager
from informer.testing import FakeApiServer
from informer.testing._deployment import FakeDeployment
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions

from .conftest import WIDGETS


async def returns(manager: Manager) -> None:
    async with manager:
        manager.factory.informer(WIDGETS)


async def never_runs(manager: Manager) -> None:
    async with manager:
        manager.factory.informer(WIDGETS)
        await asyncio.Event().wait()


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("program", [returns, never_runs])
async def test_start_times_out_if_the_operator_never_runs_its_manager(
    program: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a test launches an operator with the helper `FakeDeployment.start` and the operator never awaits
    `manager.run()`, the helper should raise a TimeoutError that names the missing call.
    """
    monkeypatch.setattr("informer.testing._deployment._PATIENCE", 20.0)
    async with FakeApiServer() as server:
        deployment = FakeDeployment(server)
        with pytest.raises(TimeoutError, match=r"has to await manager\.run\(\)"):
            await deployment.start(program, [WIDGETS])  # type: ignore[arg-type]  # either of the two
        if program is never_runs:
            with pytest.raises(TimeoutError, match="goes on"):
                await deployment.stop()
        else:
            await deployment.stop()


async def test_lease_is_found_when_the_test_runs_in_a_pod(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """When an operator's tests run inside a pod, as in CI, this library's test helpers should look for the operator's
    leader election Lease in that pod's namespace.
    """
    file = tmp_path / "namespace"
    file.write_text("ci")
    monkeypatch.setattr("informer.controller._leaderelection.elector._NAMESPACE_FILE", file)

    async def operate(manager: Manager) -> None:
        async with manager:
            await manager.run()

    async with FakeApiServer() as server:
        deployment = FakeDeployment(server)
        first = await deployment.start(operate, [])
        assert "leases" in server.role("operator", namespace="ops")
        deployment.take_lease()
        await asyncio.sleep(5)
        assert not first.leads
        await deployment.stop()


@pytest.mark.parametrize("order", ["evictions first", "deployment first"])
async def test_fake_evictions_can_be_added_in_either_order(order) -> None:
    """When a test creates `FakeEvictions` before or after it starts the deployment, it should evict a pod."""

    async def operate(manager):
        async with manager:
            manager.factory.informer(PODS)
            manager.factory.informer(BUDGETS)
            await manager.run()

    async with FakeApiServer() as server, server.api_client() as api:
        deployment = FakeDeployment(server)
        evictions = FakeEvictions(server) if order == "evictions first" else None
        await deployment.start(operate, [PODS, BUDGETS])
        evictions = evictions or FakeEvictions(server)
        await evict(api, server.create(PODS, {"metadata": {"name": "web"}}))
        await deployment.stop()
    assert evictions.evicted == ["default/web"]
