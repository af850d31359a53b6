"""Which keys a change to a related object enqueues."""

import asyncio

from informer import checks
from tests.controller.managing import Calls
from tests.controller.operating import CONFIG_MAPS, WEBSITES, config_map, operating, owning, reference, website


async def test_former_owner_of_an_invalid_dependent_is_reconciled(server):
    """When a single update makes an owned ConfigMap fail validation and removes its owner reference, the controller
    should reconcile the former owner.
    """
    owner = server.create(WEBSITES, website())
    server.create(CONFIG_MAPS, config_map(namespace="shop", ownerReferences=[reference(owner)]))
    calls = Calls()
    async with operating(server, calls, owning(checks=[checks.duration("data.timeout")])):
        await asyncio.sleep(1)
        edit = {"metadata": {"ownerReferences": None}, "data": {"timeout": "1"}}
        server.patch(CONFIG_MAPS, "c", edit, namespace="shop")
        await asyncio.sleep(1)
    assert calls == ["shop/a", "shop/a"]
