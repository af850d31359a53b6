"""A throttle with a clock of its own, and a fake API server that serves pods and decides on their evictions by budgets."""

from collections.abc import AsyncIterator

import pytest
from kubernetes_asyncio.client import ApiClient

from eviction import EvictionThrottle
from informer.testing import FakeApiServer
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions

from .evicting import Clock


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def throttle(clock: Clock) -> EvictionThrottle:
    return EvictionThrottle(30, clock=clock)


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([PODS, BUDGETS], bookmark_period=None) as server:
        yield server


@pytest.fixture
def evictions(server: FakeApiServer) -> FakeEvictions:
    return FakeEvictions(server)


@pytest.fixture
async def api(server: FakeApiServer) -> AsyncIterator[ApiClient]:
    async with server.api_client() as client:
        yield client
