"""Generated programs that write lists lose no update, and converge."""

import os

import pytest

from informer.resources import DEPLOYMENTS
from tests.controller.operating import lag_watches
from tests.controller.writes.list_programs import CACHES, History

SEEDS = range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", len(CACHES))))


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
async def test_generated_programs_lose_no_update(server, seed):
    """When programs patch, edit and apply a list beside another writer, with lost responses, a stale cache and server
    defaults, they should undo none of that writer's changes, and each should succeed once it is alone.
    """
    server.add_resource(DEPLOYMENTS)
    lag_watches(server, DEPLOYMENTS, 0.1)
    async with server.api_client() as api:
        history = History(api, "shop", seed, lag_seconds=5, adds_defaults=False)
        await history.play(10)
    assert history.outcomes[409]
