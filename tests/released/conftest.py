from contextlib import AsyncExitStack

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerOptions
from informer.controller import Manager
from informer.testing import FakeApiServer
from tests.released.shop_operator import CONFIG_MAPS, EVENTS, LEASES, SHOPS


@pytest.fixture
async def server():
    async with FakeApiServer([SHOPS, CONFIG_MAPS, EVENTS, LEASES]) as server:
        yield server


@pytest.fixture
async def api(server):
    async with server.api_client() as api:
        yield api


@pytest.fixture
def registry():
    return CollectorRegistry()


@pytest.fixture
async def start(api, registry):
    """Starts a manager, which ends with the test."""
    async with AsyncExitStack() as stack:

        async def start(name="shops"):
            options = InformerOptions(registry=registry)
            manager = Manager(
                name, api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
            )
            await manager.start()
            stack.push_async_callback(manager.stop)
            return manager

        yield start
