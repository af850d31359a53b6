"""What reads and handlers mean."""

import asyncio

import pytest

from informer import (
    IncompleteError,
    InformerFactory,
    NotFollowedError,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
    SyncError,
    checks,
)
from tests.released.shop_operator import SHOPS


async def test_degraded_mode(server, api):
    """When an object is unreadable, it should be neither served nor missing, and arrive as an add once it is fixed."""
    for name, refresh in (("good", "1h"), ("bad", "1")):
        server.create(SHOPS, {"metadata": {"name": name}, "spec": {"refresh": refresh}})
    async with InformerFactory(api) as factory:
        shops = factory.informer(SHOPS, checks=[checks.duration("spec.refresh")])
        added, deleted = [], []
        shops.add_handler(on_add=lambda shop: added.append(shop.name), on_delete=deleted.append)
        with pytest.raises(NotSyncedError):
            shops.lister.list()
        await factory.wait_for_sync(timeout=30)
        assert list(shops.lister.keys()) == ["default/good"]
        with pytest.raises(QuarantinedError):
            shops.lister.get("bad", namespace="default")
        with pytest.raises(NotFoundError):
            shops.lister.get("default/other")
        with pytest.raises(IncompleteError):
            shops.lister.list(require_complete=True)
        server.patch(SHOPS, "bad", {"spec": {"refresh": "1m"}})
        server.patch(SHOPS, "good", {"spec": {"refresh": "soon"}})
        await asyncio.sleep(5)
        assert (added, deleted) == (["good", "bad"], [])


async def test_outage(server, api):
    """When the server is away, the cache should stay readable, and handlers should hear afterwards what they missed."""
    server.create(SHOPS, {"metadata": {"name": "a"}})
    async with InformerFactory(api) as factory:
        shops, deleted = factory.informer(SHOPS), []
        shops.add_handler(on_delete=lambda shop: deleted.append(shop.key))
        await factory.wait_for_sync(timeout=30)
        await server.stop()
        server.delete(SHOPS, "a")
        server.compact()
        await asyncio.sleep(60)
        assert (shops.health.state, len(shops.lister)) == ("failing", 1)
        await server.start()
        await asyncio.sleep(200)
        assert (shops.health.state, deleted) == ("live", ["default/a"])


async def test_namespaces(server, api):
    """When namespaces are added and removed, one lister and one index should follow."""
    for namespace in "abc":
        server.create(SHOPS, {"metadata": {"name": "shop", "namespace": namespace}})
    async with InformerFactory(api) as factory:
        shops = factory.informer(SHOPS, namespace=["a", "b"])
        by_name = shops.add_index("name", lambda shop: [shop.name])
        await factory.wait_for_sync(timeout=30)
        await shops.add_namespace("c")
        await shops.remove_namespace("a")
        assert sorted(shop.key for shop in by_name["shop"]) == ["b/shop", "c/shop"]
        with pytest.raises(NotFollowedError):
            shops.lister.list(namespace="a")


async def test_missing_kind(server, api):
    """When a kind is not installed, it should not pass for an empty one."""
    server.remove_resource(SHOPS)
    async with InformerFactory(api) as factory:
        factory.informer(SHOPS)
        with pytest.raises(SyncError):
            await factory.wait_for_sync(timeout=30)
