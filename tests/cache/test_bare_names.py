"""The warning about a lookup by a name without its namespace."""

from __future__ import annotations

import pytest
from attrs import frozen

from informer import (
    DegradedListerWatcher,
    InformerFactory,
    Metadata,
    NotFoundError,
    SharedInformer,
    checks,
)
from informer.resources import CONFIG_MAPS, NODES
from informer.testing import FakeApiServer
from tests.degraded.support import Scripted, widget

READS = {
    "lister.get(name, default, namespace=namespace)": lambda lister, key: lister.get(key, None),
    'f"{namespace}/{name}" in lister': lambda lister, key: key in lister,
    'lister.last_valid(f"{namespace}/{name}")': lambda lister, key: lister.last_valid(key),
}


@frozen
class Named:
    metadata: Metadata


def is_absent(lister, key):
    return [read(lister, key) for read in READS.values()] == [None, False, None]


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.name == "informer.store"]


@pytest.fixture
async def factory():
    async with FakeApiServer([CONFIG_MAPS, NODES]) as server, server.api_client() as api:
        server.create(CONFIG_MAPS, {"metadata": {"name": "web", "namespace": "shop"}})
        server.create(NODES, {"metadata": {"name": "n1"}})
        async with InformerFactory(api) as factory:
            yield factory


@pytest.mark.parametrize("right_call", READS)
@pytest.mark.parametrize(
    "options", [{}, {"namespace": "shop"}, {"model": Named}, {"checks": [checks.known_bad({"shop/web"})]}]
)
async def test_bare_name_causes_one_warning(factory, caplog, options, right_call):
    """When a cached or quarantined object is read without its namespace, it should be absent, with one warning."""
    lister = factory.informer(CONFIG_MAPS, **options).lister
    await factory.wait_for_sync(timeout=10)
    assert not READS[right_call](lister, "web")
    assert is_absent(lister, "web")
    assert warnings(caplog) == [
        f"'web' was looked up without a namespace, so it can match no object of configmaps.v1; write {right_call}"
    ]


async def test_other_misses_are_silent(factory, caplog):
    """When a key is complete or empty, the kind is cluster-scoped, or the read raises, it should not warn."""
    maps, nodes = factory.informer(CONFIG_MAPS).lister, factory.informer(NODES).lister
    await factory.wait_for_sync(timeout=10)
    assert all([is_absent(maps, "shop/db"), is_absent(maps, ""), is_absent(nodes, "n2")])
    with pytest.raises(NotFoundError):
        maps.get("web")
    assert not warnings(caplog)


@pytest.mark.parametrize("known_bad", [set(), {"a", "shop/a"}])
@pytest.mark.parametrize("namespaces", [[], [""], ["", "shop"]])
async def test_source_without_namespaces_is_silent(caplog, namespaces, known_bad):
    """When a custom source is empty or has a row without a namespace, it should not warn about a missing name."""
    rows = Scripted([widget("a", namespace=each) for each in namespaces])
    async with SharedInformer(DegradedListerWatcher(rows, checks=[checks.known_bad(known_bad)])) as hosts:
        await hosts.wait_for_sync(timeout=10)
        assert len(hosts.lister.withheld() if known_bad else hosts.lister) == len(namespaces)
        assert is_absent(hosts.lister, "b")
    assert not warnings(caplog)
