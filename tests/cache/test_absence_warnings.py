"""The warnings about namespaces that are being added, and about a namespace for a cluster-scoped object."""

import asyncio
from unittest.mock import Mock

import pytest

from informer import InformerFactory, NotFollowedError, NotSyncedError, checks
from informer.resources import CONFIG_MAPS, STORAGE_CLASSES
from informer.testing import FakeApiServer, faults, match
from tests.cache.test_bare_names import Named, is_absent, warnings
from tests.controller.managing import named

COMPLETE_READS = {
    "list": lambda lister: lister.list(require_complete=True),
    "empty namespace": lambda lister: lister.list(namespace="", require_complete=True),
    "by_index": lambda lister: lister.by_index("all", "x", require_complete=True),
}
NAMESPACED_READS = {
    "get": lambda lister: lister.get("fast", None, namespace="shop"),
    "in": lambda lister: "shop/fast" in lister,
    "last_valid": lambda lister: lister.last_valid("shop/fast"),
    "list": lambda lister: lister.list(namespace="shop", require_complete=True),
}


@pytest.fixture
async def factory():
    async with FakeApiServer([CONFIG_MAPS, STORAGE_CLASSES]) as server, server.api_client() as api:
        server.create(CONFIG_MAPS, named("slow/web"))
        server.create(STORAGE_CLASSES, {"metadata": {"name": "fast"}})
        server.faults.add(match("list", CONFIG_MAPS, namespace="slow"), faults.Delay(5), times=None)
        async with InformerFactory(api) as factory:
            yield factory


async def begin_adding(informer):
    informer.add_index("all", lambda _: ["x"])
    await informer.wait_for_sync(timeout=10)
    adding = asyncio.create_task(informer.add_namespace("slow"))
    await asyncio.sleep(1)
    return informer.lister, adding


@pytest.mark.parametrize("read", COMPLETE_READS.values(), ids=COMPLETE_READS)
@pytest.mark.parametrize("model", [None, Named])
async def test_namespace_that_is_being_added_causes_one_warning(factory, caplog, model, read):
    """When a complete read omits a namespace that is being added, it should warn once for each lister."""
    for first in ("a", "b"):
        caplog.clear()
        lister, adding = await begin_adding(factory.informer(CONFIG_MAPS, namespace=[first], model=model))
        assert (read(lister), lister.complete) == ([], True)
        (message,) = warnings(caplog)
        assert "omitted namespaces that are still being added, such as 'slow'" in message
        assert "list(" not in message  # it must not advise `list(namespace=…)`, which omits quarantined objects
        assert [other(lister) for other in COMPLETE_READS.values()] == [[], [], []]
        await adding
        assert (len(read(lister)), warnings(caplog)) == (1, [message])


async def test_other_reads_during_an_addition_are_silent(factory, caplog):
    """When a read does not require completeness, omits nothing or raises, it should not warn."""
    with pytest.raises(NotSyncedError):
        factory.informer(CONFIG_MAPS, namespace=["slow"]).lister.list(require_complete=True)
    lister, adding = await begin_adding(factory.informer(CONFIG_MAPS, namespace=["a"]))
    assert lister.list() == lister.by_index("all", "x") == lister.list(namespace="a", require_complete=True) == []
    with pytest.raises(NotFollowedError):
        lister.list(namespace="slow", require_complete=True)
    await adding
    assert [len(read(lister)) for read in COMPLETE_READS.values()] == [1, 1, 1]
    assert not warnings(caplog)


@pytest.mark.parametrize("read", NAMESPACED_READS.values(), ids=NAMESPACED_READS)
@pytest.mark.parametrize("options", [{}, {"model": Named}, {"checks": [checks.known_bad({"fast"})]}])
async def test_needless_namespace_causes_one_warning(factory, caplog, options, read):
    """When a cached or quarantined cluster-scoped object is read with a namespace, it should be absent, with one warning."""
    lister = factory.informer(STORAGE_CLASSES, **options).lister
    await factory.wait_for_sync(timeout=10)
    assert not read(lister)
    (message,) = warnings(caplog)
    assert "'shop" in message
    assert message.endswith("storageclasses.v1.storage.k8s.io is cluster-scoped; omit the namespace")
    assert [other(lister) for other in NAMESPACED_READS.values()] == [None, False, None, []]
    assert warnings(caplog) == [message]


async def test_needless_namespace_is_silent_if_nothing_exists(factory, caplog):
    """When a read would find nothing without its namespace either, or is a plain list, it should not warn."""
    lister = factory.informer(STORAGE_CLASSES).lister
    empty = factory.informer(STORAGE_CLASSES, label_selector="none").lister
    await factory.wait_for_sync(timeout=10)
    assert is_absent(lister, "shop/slow")
    assert (lister.get(7, None), lister.list(namespace="shop")) == (None, [])
    assert [read(empty) for read in NAMESPACED_READS.values()] == [None, False, None, []]
    assert not warnings(caplog)


@pytest.mark.parametrize(("resource", "key"), [(STORAGE_CLASSES, "slow"), (CONFIG_MAPS, "shop/db")])
async def test_ordinary_miss_makes_no_check(factory, monkeypatch, resource, key):
    """When `get` does not find a well-formed key, it should not pay for a call that checks for a warning."""
    lister = factory.informer(resource).lister
    await factory.wait_for_sync(timeout=10)
    monkeypatch.setattr(lister, "_warnings", Mock())
    assert (lister.get(key, None), lister._warnings.mock_calls) == (None, [])
