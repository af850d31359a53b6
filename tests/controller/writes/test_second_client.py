"""No write loses another client's data under default settings."""

import os

import pytest

from tests.controller.operating import WEBSITES
from tests.controller.writes.second_client import VERBS, Interleaving
from tests.controller.writes.test_no_write_is_lost import holding_events


@pytest.mark.long
@pytest.mark.parametrize("seed", range(int(os.environ.get("INFORMER_FAULT_EXAMPLES", "4"))))
async def test_second_clients_data_survives_every_verb(server, seed):
    """When a second client writes between any two requests of a reconcile, and the caches lag at times, its objects,
    keys and list items should survive every call, and the items that it has removed should not come back.
    """
    flowing = holding_events(server)
    flowing.set()
    async with server.api_client() as api:
        interleaving = Interleaving(api, WEBSITES, "shop", seed, flowing)
        await interleaving.play(50)
    assert interleaving.stored.keys() | interleaving.refused.keys() == set(VERBS)
    assert interleaving.stored.total() > interleaving.refused.total() > 0
