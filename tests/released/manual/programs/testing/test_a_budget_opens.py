import asyncio

import pytest

from eviction import drain
from informer.resources import NODES, POD_DISRUPTION_BUDGETS, PODS
from informer.testing import FakeApiServer
from informer.testing.eviction import FakeEvictions, budget


@pytest.mark.asyncio
@pytest.mark.usefixtures("virtual_loop")
async def test_a_budget_opens() -> None:
    async with FakeApiServer([NODES, PODS]) as server, server.api_client() as api:
        evictions = FakeEvictions(server)  # also serves PDBs
        server.create(NODES, {"metadata": {"name": "node-1"}})
        metadata = {"name": "db", "labels": {"app": "db"}}
        server.create(PODS, {"metadata": metadata, "spec": {"nodeName": "node-1"}})
        server.create(POD_DISRUPTION_BUDGETS, budget("db", {"app": "db"}, allowed=0))

        draining = asyncio.create_task(drain(api, "node-1", force=True))
        await asyncio.sleep(60)
        assert evictions.evicted == []

        allowed = {"status": {"disruptionsAllowed": 1}}
        server.patch(POD_DISRUPTION_BUDGETS, "db", allowed)
        assert (await draining).done
