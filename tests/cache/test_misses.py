"""A read that finds nothing reports an object as absent only if the cache can tell that it does not exist."""

import asyncio

import pytest
from attrs import evolve, frozen

from informer import (
    DegradedListerWatcher,
    InformerFactory,
    Metadata,
    NotFollowedError,
    NotFoundError,
    QuarantinedError,
    SharedInformer,
    checks,
)
from informer.controller import Manager
from informer.resources import CONFIG_MAPS, NODES
from informer.testing import FakeApiServer
from tests.degraded.support import Scripted, widget

READS = {
    "get": lambda lister, key: lister.get(key),
    "get with a default": lambda lister, key: lister.get(key, None),
    "[]": lambda lister, key: lister[key],
    "in": lambda lister, key: key in lister,
    "last_valid": lambda lister, key: lister.last_valid(key),
}
LISTINGS = {
    "list": lambda lister, **selection: lister.list(**selection),
    "complete list": lambda lister, **selection: lister.list(**selection, require_complete=True),
    "withheld": lambda lister, **selection: lister.withheld(**selection),
}
each_read = pytest.mark.parametrize("read", READS.values(), ids=READS)
each_listing = pytest.mark.parametrize("listing", LISTINGS.values(), ids=LISTINGS)
# `Resource.parse` assumes that a custom resource is namespaced, whatever its scope is.
each_declared_scope = pytest.mark.parametrize("nodes", [NODES, evolve(NODES, namespaced=True)], ids=["right", "wrong"])


@frozen
class Named:
    metadata: Metadata


def is_absent(lister, key):
    with pytest.raises(NotFoundError):
        lister[key]
    return (lister.get(key, None), key in lister, lister.last_valid(key)) == (None, False, None)


@pytest.fixture
async def server():
    async with FakeApiServer([CONFIG_MAPS, NODES]) as server:
        for namespace in ("shop", "bank"):
            server.create(CONFIG_MAPS, {"metadata": {"name": "web", "namespace": namespace}})
        server.create(NODES, {"metadata": {"name": "n1"}})
        yield server


@pytest.fixture
async def factory(server):
    async with server.api_client() as api, InformerFactory(api) as factory:
        yield factory


@pytest.fixture
def synced(factory):
    async def lister_of(resource, **options):
        informer = factory.informer(resource, **options)
        await informer.wait_for_sync(timeout=10)
        return informer.lister

    return lister_of


@pytest.mark.quick_cases(3)
@each_read
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"namespace": "shop"},
        {"namespace": ["shop"]},
        {"model": Named},
        {"checks": [checks.known_bad({"shop/web", "bank/web"})]},
    ],
)
async def test_name_without_its_namespace_raises(synced, options, read):
    """When a cached or quarantined object is read without its namespace, it should raise and name the right call."""
    lister = await synced(CONFIG_MAPS, **options)
    for key in ("web", "/web"):
        with pytest.raises(NotFollowedError, match=rf"'{key}' has no namespace; use .*get\(name, namespace=…\)"):
            read(lister, key)


@pytest.mark.parametrize("namespace", [None, "shop", ["shop", "bank"]])
async def test_name_that_is_no_string_raises(synced, namespace):
    """When `get` is given an object or a tuple, it should raise, even with a default. None should be absent."""
    lister = await synced(CONFIG_MAPS, namespace=namespace)
    for name in (lister["shop/web"], ("shop", "web"), 5):
        for where in ({}, {"namespace": "shop"}):
            with pytest.raises(TypeError, match="name must be a string"):
                lister.get(name, None, **where)
    assert (lister.get(None, 0), lister.get(None, 0, namespace="shop")) == (0, 0)


@each_read
@pytest.mark.parametrize("namespace", ["shop", ["shop"]])
async def test_key_in_an_unwatched_namespace_raises(synced, namespace, read):
    """When a key is in a namespace that the informer does not watch, it should raise."""
    lister = await synced(CONFIG_MAPS, namespace=namespace)
    with pytest.raises(NotFollowedError, match="in shop, and not in 'bank'"):
        read(lister, "bank/web")


@each_listing
@pytest.mark.parametrize("namespace", ["shop", ["shop"]])
async def test_listing_of_an_unwatched_namespace_raises(synced, namespace, listing):
    """When a namespace that the informer does not watch is listed, it should raise instead of finding nothing."""
    lister = await synced(CONFIG_MAPS, namespace=namespace)
    with pytest.raises(NotFollowedError, match="in shop, and not in 'bank'"):
        listing(lister, namespace="bank")


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize("namespace", [None, "shop", ["shop"]])
@pytest.mark.parametrize("key", ["shop/db", "", "..", "shop/", "bank/", "/", "shop/a/b", "bank/a/b", "Not Valid/web"])
async def test_missing_or_impossible_name_is_absent(synced, namespace, key):
    """When a watched namespace lacks a name, or no object can have a key, it should be absent."""
    assert is_absent(await synced(CONFIG_MAPS, namespace=namespace), key)


@pytest.mark.parametrize("model", [None, Named])
async def test_each_watched_namespace_can_lack_an_object(factory, model):
    """When an informer watches several namespaces, it should report a miss in any of them as absent."""
    informer = factory.informer(CONFIG_MAPS, namespace=["bank", "empty", "shop"], model=model)
    await informer.wait_for_sync(timeout=10)
    await informer.add_namespace("later")
    for namespace in ("bank", "empty", "shop", "later"):
        assert is_absent(informer.lister, f"{namespace}/db")
        assert len(informer.lister.list(namespace=namespace)) == (namespace in {"bank", "shop"})
        assert await informer.wait_until(f"{namespace}/db", lambda obj: obj is None, timeout=10) is None


@each_declared_scope
@pytest.mark.parametrize("model", [None, Named])
async def test_get_ignores_the_namespace_of_a_cluster_scoped_kind(synced, nodes, model):
    """When `get` has a namespace for a cluster-scoped kind, it should give the same result as without it."""
    lister = await synced(nodes, model=model)
    assert lister.get("n1", namespace="shop") is lister.get("n1")
    assert lister.get("n2", "none", namespace="shop") == "none"
    assert is_absent(lister, "n2")
    assert is_absent(lister, "shop/n2")


async def test_quarantined_cluster_scoped_object_is_found_with_a_namespace(synced):
    """When `get` has a namespace for a quarantined cluster-scoped object, it should raise `QuarantinedError`."""
    lister = await synced(NODES, checks=[checks.known_bad({"n1"})])
    with pytest.raises(QuarantinedError):
        lister.get("n1", None, namespace="shop")


@each_declared_scope
@pytest.mark.parametrize("known_bad", [set(), {"n1"}])
async def test_namespace_in_a_key_or_listing_of_a_cluster_scoped_kind_raises(synced, nodes, known_bad):
    """When a listing, or the key of an existing cluster-scoped object, has a namespace, it should raise."""
    lister = await synced(nodes, checks=[checks.known_bad(known_bad)])
    for read in READS.values():
        with pytest.raises(NotFollowedError, match="is cluster-scoped, so use the key 'n1'"):
            read(lister, "shop/n1")
    for listing in LISTINGS.values():
        with pytest.raises(NotFollowedError, match="is cluster-scoped, so omit namespace="):
            listing(lister, namespace="shop")


@pytest.mark.parametrize("known_bad", [set(), {"a", "shop/a"}])
@pytest.mark.parametrize("namespaces", [[], [""], ["", "shop"]])
async def test_source_with_rows_without_a_namespace_can_lack_a_name(namespaces, known_bad):
    """When a custom source is empty or has a row without a namespace, it should report a missing name as absent."""
    rows = Scripted([widget("a", namespace=each) for each in namespaces])
    async with SharedInformer(DegradedListerWatcher(rows, checks=[checks.known_bad(known_bad)])) as hosts:
        await hosts.wait_for_sync(timeout=10)
        assert is_absent(hosts.lister, "b")


@pytest.mark.quick_cases(4)
@each_listing
@pytest.mark.parametrize("argument", ["label_selector", "namespace"])
@pytest.mark.parametrize("empty", [{}, [], (), 0, False])
async def test_empty_selection_of_a_wrong_type_raises(synced, listing, argument, empty):
    """When a selector or a namespace is false but not a string, it should raise instead of matching every object."""
    lister = await synced(CONFIG_MAPS)
    with pytest.raises(TypeError, match=f"{argument} must be a string"):
        listing(lister, **{argument: empty})


async def test_wait_behind_a_wrapper_does_not_take_an_unwatched_object_for_deleted(server):
    """When a wrapped informer waits for the deletion of an object in another namespace, it should raise."""

    class Wrapper:
        def __init__(self, source):
            self.resource, self.list, self.watch = source.resource, source.list, source.watch

    async with server.api_client() as api, InformerFactory(api, wrap=Wrapper) as factory:
        with pytest.raises(NotFollowedError, match="not in 'bank'"):
            await factory.informer(CONFIG_MAPS, namespace="shop").wait_until("bank/web", lambda obj: obj is None)


async def test_mapping_function_that_reads_an_unwatched_namespace_has_no_keys(server, caplog):
    """When a mapping function raises `NotFollowedError`, it should reconcile nothing for that change, without an error."""
    reconciled = []

    async def reconcile(obj, _context):
        reconciled.append(obj.key)

    def keys(node):
        return [obj.key for obj in maps.lister.list(namespace=node.name)]

    async with server.api_client() as api, Manager("test", api=api, leader_election=False, port=None) as manager:
        maps = manager.factory.informer(CONFIG_MAPS, namespace="shop")
        manager.controller(maps, reconcile).watches(manager.factory.informer(NODES), keys)
        running = asyncio.create_task(manager.run())
        for name in ("bank", "shop"):
            await asyncio.sleep(5)
            server.create(NODES, {"metadata": {"name": name}})
        await asyncio.sleep(5)
        running.cancel()
        await asyncio.wait([running])
    assert reconciled == ["shop/web", "shop/web"]
    assert not [record for record in caplog.records if record.levelname == "ERROR"]
