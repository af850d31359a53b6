import gc
from collections.abc import AsyncIterator

import pytest

from informer.testing import FakeApiServer
from tests.controller.operating import CONFIG_MAPS, EVENTS, LEASES, WEBSITES, website
from tests.security.secrets import ENCODED, SECRETS, TOKENS
from tests.security.trackers.sentry import Tracker, tracking


@pytest.fixture(params=["asyncio integration", "logs only"])
async def tracker(request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture) -> AsyncIterator[Tracker]:
    with tracking(tasks=request.param == "asyncio integration") as tracker:
        yield tracker
    gc.collect()  # reports coroutines that were never awaited, and exceptions that were never retrieved
    records = [*caplog.get_records("call"), *caplog.records]
    assert [one.getMessage() for one in records if one.name == "asyncio"] == []


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    """A server with a Website, a Secret and a Token that are all named shop/a."""
    async with FakeApiServer([WEBSITES, CONFIG_MAPS, EVENTS, LEASES, SECRETS, TOKENS]) as server:
        server.create(WEBSITES, website())
        for resource in (SECRETS, TOKENS):
            server.create(resource, {"metadata": {"name": "a", "namespace": "shop"}, "data": {"url": ENCODED}})
        yield server
