"""An operator goes on from what a released version left in a cluster."""

import asyncio
import json
from pathlib import Path

import pytest

from informer import InformerOptions
from informer.controller import Manager
from tests.released.shop_operator import CONFIG_MAPS, EVENTS, LEASES, SHOPS, operate

ITEMS = json.loads(Path(__file__).with_name("stored-c0b7acd.json").read_text())["items"]
STORED = {item["kind"]: item for item in ITEMS}


def restore(server, resource):
    item = STORED[resource.kind]

    def at(version):
        return json.dumps({**item, "metadata": {**item["metadata"], "resourceVersion": version}}).encode()

    server.put_raw(resource, item["metadata"]["name"], at)


@pytest.fixture(autouse=True)
async def successor(server, api, registry):
    for resource in (SHOPS, CONFIG_MAPS, LEASES, EVENTS):
        restore(server, resource)
    options = InformerOptions(registry=registry)
    manager = Manager(
        "shops", api=api, leader_election=True, port=None, handle_signals=False, options=options, on_fatal=print
    )
    running = asyncio.create_task(operate(manager))
    yield manager
    await manager.stop()
    await running


async def test_lease(server, successor):
    """When the old leader still renews, the new one should wait, and take the same Lease once it has run out."""
    for second in range(0, 60, 2):
        server.patch(LEASES, "shops", {"spec": {"renewTime": f"2027-01-01T00:00:{second:02}.000000Z"}})
        await asyncio.sleep(2)
        assert not successor.leads
    await asyncio.sleep(30)
    assert successor.leads
    (lease,) = server.objects(LEASES)
    assert lease["spec"]["leaseTransitions"] == STORED["Lease"]["spec"]["leaseTransitions"] + 1


async def test_nothing_is_rolled_out(server, successor):
    """When it takes over, it should leave data, status and finalizers as they are."""
    await asyncio.sleep(30)
    assert successor.leads
    shop, config = server.get(SHOPS, "books"), server.get(CONFIG_MAPS, "books")
    assert shop["status"] == STORED["Shop"]["status"]
    assert shop["metadata"]["finalizers"] == ["released.test/domain"]
    assert config["data"] == STORED["ConfigMap"]["data"]
    assert config["metadata"]["uid"] == STORED["ConfigMap"]["metadata"]["uid"]


async def test_managed_fields(server):
    """When it stops applying a field of the old version, that field should go and a person's should stay."""
    server.patch(SHOPS, "books", {"spec": {"theme": None}})
    await asyncio.sleep(30)
    assert server.get(CONFIG_MAPS, "books")["data"] == {"domain": "books.example", "note": "by a person"}


async def test_finalizer(server):
    """When an object was deleted between the versions, it should be cleaned up and go."""
    server.delete(SHOPS, "books")
    await asyncio.sleep(30)
    assert server.objects(SHOPS) == []
    assert "Closed" in [event["reason"] for event in server.objects(EVENTS)]


async def test_event(server):
    """When it reports the same again, it should count the old Event up and add no other."""
    await asyncio.sleep(30)
    (event,) = server.objects(EVENTS)
    assert event["count"] > STORED["Event"]["count"]
