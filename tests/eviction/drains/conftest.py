"""The simulated cluster, in place of the plain fake server."""

from collections.abc import AsyncIterator

import pytest

from .simulation import Simulation


@pytest.fixture
async def server() -> AsyncIterator[Simulation]:
    async with Simulation() as server:
        yield server
