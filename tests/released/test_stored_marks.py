"""An operator goes on from the objects without an owner that a released version left in a cluster."""

import asyncio
import json
from pathlib import Path

import pytest

from informer import InformerOptions
from informer.controller import Manager
from tests.released.mall_operator import operate
from tests.released.shop_operator import CONFIG_MAPS, SHOPS

ITEMS = json.loads(Path(__file__).with_name("stored-3534bf6.json").read_text())["items"]
RECORD = {"domain": "books.example", "refresh": "1h30m0s"}


def restore(server, item):
    def at(version):
        return json.dumps({**item, "metadata": {**item["metadata"], "resourceVersion": version}}).encode()

    server.put_raw({"Shop": SHOPS, "ConfigMap": CONFIG_MAPS}[item["kind"]], item["metadata"]["name"], at)


@pytest.fixture
async def take_over(server, api, registry):
    """Starts the operator and gives it half a minute. It ends with the test."""
    for item in ITEMS:
        restore(server, item)
    options = InformerOptions(registry=registry)
    manager = Manager(
        "mall", api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
    )
    running = []

    async def take_over():
        running.append(asyncio.create_task(operate(manager)))
        await asyncio.sleep(30)

    yield take_over
    await manager.stop()
    await asyncio.gather(*running)


async def test_nothing_is_rolled_out(server, take_over, caplog):
    """When it takes over, it should change no object and warn of nothing."""
    version = server.resource_version
    await take_over()
    assert server.resource_version == version
    assert not caplog.records


async def test_still_its_own(server, take_over):
    """When a person has changed all the data between the versions, the annotation should make it the operator's still."""
    server.patch(CONFIG_MAPS, "books-record", {"data": {"domain": "other.example", "refresh": "1s"}})
    server.patch(CONFIG_MAPS, "directory", {"data": {"books": "other.example"}})
    await take_over()
    record = server.get(CONFIG_MAPS, "books-record")
    assert record["data"] == RECORD
    assert record["metadata"]["annotations"] == {"kube-informer/applied-by": "mall"}
    assert "ownerReferences" not in record["metadata"]
    assert server.get(CONFIG_MAPS, "directory")["data"] == {"books": "books.example"}


async def test_another_share_joins(server, take_over):
    """When a shop is new and the stored one is deleted, the directory should have the new one alone."""
    server.create(SHOPS, {"metadata": {"name": "toys"}, "spec": {"domain": "toys.example"}})
    await take_over()
    server.delete(SHOPS, "books")
    await asyncio.sleep(5)
    assert server.get(CONFIG_MAPS, "directory")["data"] == {"toys": "toys.example"}
    assert server.get(CONFIG_MAPS, "books-record")["data"] == RECORD
    assert [shop["metadata"]["name"] for shop in server.objects(SHOPS)] == ["toys"]


async def test_former_finalizer(server, take_over):
    """When objects have a finalizer's former name, it should be renamed on one that lives, and let a deleted one go."""
    for name in ("lives", "deleted"):
        metadata = {"name": name, "finalizers": ["released.test/old"]}
        server.create(SHOPS, {"metadata": metadata, "spec": {"domain": "old.example"}})
    server.delete(SHOPS, "deleted")
    await take_over()
    finalizers = {shop["metadata"]["name"]: shop["metadata"]["finalizers"] for shop in server.objects(SHOPS)}
    assert finalizers == {"books": ["released.test/entry"], "lives": ["released.test/entry"]}


@pytest.mark.parametrize(("managers", "others"), [((), {"note": "old"}), (["old"], {})])
async def test_take_fields_of(server, start, managers, others):
    """When it takes a manager's fields, those that are not in the body should go, and its finalizer should stay."""
    server.create(SHOPS, {"metadata": {"name": "toys"}, "spec": {}})
    finalizers = {"f:finalizers": {'v:"released.test/keep"': {}}}
    fields = {"f:data": {".": {}, "f:domain": {}, "f:note": {}}, "f:metadata": finalizers}
    entry = {"manager": "old", "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields}
    metadata = {"name": "toys", "namespace": "default", "uid": "u1", "finalizers": ["released.test/keep"]}
    earlier = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"note": "old", "domain": "old"}}
    restore(server, earlier | {"metadata": metadata | {"managedFields": [entry]}})

    async def reconcile(shop, context):
        body = {"metadata": {"name": shop.name}, "data": {"domain": "new"}}
        await context.apply(CONFIG_MAPS, body, adopt=True, take_fields_of=managers)

    manager = await start()
    manager.controller(manager.factory.informer(SHOPS), reconcile)
    await asyncio.sleep(5)
    stored = server.get(CONFIG_MAPS, "toys")
    assert stored["data"] == {"domain": "new", **others}
    assert stored["metadata"]["finalizers"] == ["released.test/keep"]
