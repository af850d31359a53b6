from collections.abc import AsyncIterator

import pytest_asyncio

from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES


@pytest_asyncio.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES]) as server:
        yield server
