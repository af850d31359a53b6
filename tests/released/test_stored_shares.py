"""An operator goes on from the shares and the generated objects that a released version left in a cluster."""

import asyncio
import json
from pathlib import Path

import pytest

from informer import InformerOptions
from informer.controller import Manager
from tests.released.market_operator import operate
from tests.released.shop_operator import CONFIG_MAPS, SHOPS

ITEMS = json.loads(Path(__file__).with_name("stored-823b52f.json").read_text())["items"]
RESOURCES = {"Shop": SHOPS, "ConfigMap": CONFIG_MAPS}
STORED = {(item["kind"], item["metadata"]["name"]): item for item in ITEMS}
LONG = "long-" * 24 + "name"  # too long for the name of a field manager, which then ends in a hash
ROUTES = {"books.example": "books", "long.example": LONG, "note": "by a person"}

each_shop = pytest.mark.parametrize(
    ("name", "domain"), [("books", "books.example"), (LONG, "long.example")], ids=["short name", "long name"]
)


def restore(server, item):
    def at(version):
        return json.dumps({**item, "metadata": {**item["metadata"], "resourceVersion": version}}).encode()

    server.put_raw(RESOURCES[item["kind"]], item["metadata"]["name"], at)


def routes_without(domain):
    return {key: value for key, value in ROUTES.items() if key != domain}


@pytest.fixture(autouse=True)
def _restored(server):
    for item in ITEMS:
        restore(server, item)


@pytest.fixture
async def take_over(api, registry):
    """Starts the operator and gives it half a minute. It ends with the test."""
    options = InformerOptions(registry=registry)
    manager = Manager(
        "market", api=api, leader_election=False, port=None, handle_signals=False, options=options, on_fatal=print
    )
    running = []

    async def take_over():
        running.append(asyncio.create_task(operate(manager)))
        await asyncio.sleep(30)

    yield take_over
    await manager.stop()
    await asyncio.gather(*running)


async def test_nothing_is_rolled_out(server, take_over, caplog):
    """When it takes over, it should change no object, warn of nothing, and soon send no more writes."""
    version = server.resource_version
    await take_over()
    assert {one.name for one in server.requests if one.verb == "patch"} <= {"books", LONG, "routes"}
    assert not [one for one in server.requests if one.subresource == "status"]
    server.requests.clear()
    await asyncio.sleep(600)
    assert {one.verb for one in server.requests} <= {"list", "watch"}
    assert server.resource_version == version
    assert not caplog.records


@pytest.mark.quick_cases(1)
@each_shop
async def test_share_is_still_its_own(server, take_over, name, domain):
    """When a share has changed between the versions, its old field should go, and those of others should stay."""
    server.patch(SHOPS, name, {"spec": {"domain": "new.example"}})
    await take_over()
    assert server.get(CONFIG_MAPS, "routes")["data"] == {**routes_without(domain), "new.example": name}


@each_shop
async def test_share_is_taken_back(server, take_over, name, domain):
    """When an object left the selector and was deleted between the versions, it should take its share back and go."""
    server.patch(SHOPS, name, {"metadata": {"labels": {"market": "closed"}}})
    server.delete(SHOPS, name)
    await take_over()
    assert name not in [shop["metadata"]["name"] for shop in server.objects(SHOPS)]
    assert server.get(CONFIG_MAPS, "routes")["data"] == routes_without(domain)


async def test_object_and_status_are_still_its_own(server, take_over):
    """When it stops writing a field of the old version, that field should leave the owned object and the status."""
    server.patch(SHOPS, "books", {"spec": {"theme": None}})
    await take_over()
    assert server.get(CONFIG_MAPS, "books")["data"] == {"domain": "books.example"}
    status = server.get(SHOPS, "books")["status"]
    assert status["published"] == {"domain": "books.example"}
    assert status["id"] == STORED["ConfigMap", "books-identity"]["data"]["id"]


@pytest.mark.parametrize("orphaned", [False, True])
async def test_created_object_is_still_its_own(server, start, orphaned):
    """When it applies to what the old version got from `get_or_create`, it should need no adoption and keep the data."""
    stored = STORED["ConfigMap", "books-identity"]
    if orphaned:
        server.patch(CONFIG_MAPS, "books-identity", {"metadata": {"ownerReferences": None}})

    async def extend(shop, context):
        body = {"metadata": {"name": f"{shop.name}-identity"}, "data": {"format": "uuid"}}
        await context.apply(CONFIG_MAPS, body, adopt=False)

    manager = await start("market")
    manager.controller(manager.factory.informer(SHOPS), extend)
    await asyncio.sleep(5)
    identity = server.get(CONFIG_MAPS, "books-identity")
    assert identity["data"] == {**stored["data"], "format": "uuid"}
    assert identity["metadata"]["ownerReferences"] == stored["metadata"]["ownerReferences"]
