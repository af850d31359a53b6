"""An operator goes on from a hand-over and from a foreground deletion that a released version left in a cluster."""

import asyncio
import json
from pathlib import Path

import pytest

from informer import InformerOptions
from informer.controller import Manager
from tests.released.arcade_operator import operate
from tests.released.shop_operator import CONFIG_MAPS, SHOPS
from tests.released.test_stored_marks import restore

ITEMS = json.loads(Path(__file__).with_name("stored-0.11.0.json").read_text())["items"]


@pytest.fixture(autouse=True)
async def stored(server, api, registry):
    """Gives the operator half a minute, and returns the ConfigMaps as they were before."""
    server.finish_deletions = False
    for item in ITEMS:
        restore(server, item)
    before = config_maps(server)
    options = InformerOptions(registry=registry)
    manager = Manager(
        "arcade", api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
    )
    running = asyncio.create_task(operate(manager))
    await asyncio.sleep(30)
    yield before
    await manager.stop()
    await running


def config_maps(server):
    return {one["metadata"]["name"]: one for one in server.objects(CONFIG_MAPS)}


async def test_handed_over_object_is_its_own(server, stored, caplog):
    """When a person has handed an object over, it should write that object, and change no other but the shared one."""
    now = config_maps(server)
    assert now["games-sign"]["data"] == {"domain": "games.example"}
    assert now["map"]["data"] == {"books": "open", "games": "open", "toys": "open"}
    assert {name for name in now if now[name] != stored[name]} == {"games-sign", "map"}
    assert not caplog.get_records("setup")


async def test_object_of_the_finalizer_gets_its_owner(server):
    """When the cleanup finishes, the object that it made before the restart should get its owner reference."""
    assert "ownerReferences" not in server.get(CONFIG_MAPS, "toys-backup")["metadata"]
    server.patch(SHOPS, "toys", {"metadata": {"annotations": {"released.test/backed-up": "yes"}}})
    await asyncio.sleep(30)
    toys = server.get(SHOPS, "toys")["metadata"]
    (reference,) = server.get(CONFIG_MAPS, "toys-backup")["metadata"]["ownerReferences"]
    assert (reference["uid"], toys["finalizers"]) == (toys["uid"], ["foregroundDeletion"])
