"""The programs of docs/custom-sources.md do what the page says."""

import asyncio
import re
from collections.abc import AsyncIterator
from typing import Any

import pytest

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    Item,
    KubeObject,
    ListOptions,
    NotFollowedError,
    SharedInformer,
)
from informer.resources import PODS
from informer.testing import FakeApiServer
from tests.docs.pages import page, program

PAGE = "custom-sources"


async def test_invalid_and_known_bad_pools_are_quarantined(capsys: pytest.CaptureFixture[str]) -> None:
    """When one of three NodePools has an invalid duration and another is on a denylist, the example informer in
    docs/custom-sources.md should quarantine both as invalid. It should deliver only the remaining NodePool.
    """
    names = program(PAGE, "node_pools")
    resource = names["NODEPOOLS"]
    async with FakeApiServer([resource]) as server, server.api_client() as api:
        for name, timeout in {"pool-a": "1", "pool-b": "10m", "pool-c": "10m"}.items():
            pool = {"metadata": {"name": name, "namespace": "clusters"}, "spec": {"nodeDrainTimeout": timeout}}
            server.create(resource, pool)
        async with names["node_pools"](api, "clusters", {"clusters/pool-b"}) as pools:
            await pools.wait_for_sync(timeout=5)
            await asyncio.sleep(1)
    assert capsys.readouterr().out.splitlines() == ["quarantined pool-a", "quarantined pool-b", "serving pool-c"]


class Inventory:
    """The inventory that the page describes."""

    def __init__(self) -> None:
        self.history: list[dict[str, Any]] = []
        self.oldest_revision = self.snapshots = self.revision = 0
        self.breaks_after_each_transaction = False

    def write(self, *names: str, **columns: Any) -> None:
        self.revision += 1
        self.history += [{"id": name, "revision": self.revision, **columns} for name in names]

    async def snapshot(self) -> tuple[list[dict[str, Any]], int]:
        self.snapshots += 1
        latest = {row["id"]: row for row in self.history}
        return [row for row in latest.values() if not row.get("gone")], self.revision

    async def changes(self, after: int, seconds: float) -> AsyncIterator[list[dict[str, Any]]]:
        for _ in range(int(seconds)):
            await asyncio.sleep(1)
            for revision in range(max(after, self.oldest_revision) + 1, self.revision + 1):
                after = revision
                yield [row for row in self.history if row["revision"] == revision]
                if self.breaks_after_each_transaction:
                    raise ConnectionError


async def test_custom_source_keeps_the_cache_equal_to_the_inventory() -> None:
    """When an informer watches a host database through the `hosts_source` example in docs/custom-sources.md, its cache
    should mirror that database. If the database compacts its change history, the informer should relist, as after a
    410.
    """
    inventory = Inventory()
    inventory.write("db-1", port=22)
    async with SharedInformer(program(PAGE, "hosts_source")["hosts_source"](inventory)) as hosts:
        await hosts.wait_for_sync(timeout=5)
        assert hosts.lister.get("db-1")["port"] == 22
        inventory.write("db-2", port=22)
        inventory.write("db-1", gone=True)
        await asyncio.sleep(5)
        assert ([*hosts.lister], inventory.snapshots) == (["db-2"], 1)

        inventory.write("db-3", port=22)
        inventory.oldest_revision = 4
        await hosts.wait_until("db-3", bool, timeout=700)
        assert inventory.snapshots == 2


async def test_broken_connections_lose_no_row_of_a_transaction() -> None:
    """When the `hosts_source` example in docs/custom-sources.md loses its database connection after every multi-row
    transaction, an informer that uses it should miss no change. Delete handlers should still receive each deleted row's
    fields.
    """
    inventory, deleted = Inventory(), []
    inventory.breaks_after_each_transaction = True
    async with SharedInformer(program(PAGE, "hosts_source")["hosts_source"](inventory)) as hosts:
        await hosts.add_handler(on_delete=lambda host: deleted.append((host.name, host["port"]))).wait_for_sync()
        inventory.write("a", "b", "c", port=22)
        inventory.write("a", "b", gone=True)
        await asyncio.sleep(30)
        assert ([*hosts.lister], deleted, inventory.snapshots) == (["c"], [("a", 22), ("b", 22)], 1)


async def test_whole_list_recipes_keep_the_rows_apart() -> None:
    """When the recipes of "Act on a whole list" read from `hosts_source`, they should return one entry for each row,
    and keep the entry of a quarantined row but not that of a deleted one.
    """
    recipes, inventory = program("degraded-mode", "stop_if_incomplete"), Inventory()
    for name in "abc":
        inventory.write(name, spec={"host": name})
    source = program(PAGE, "hosts_source")["hosts_source"](inventory)
    async with SharedInformer(DegradedListerWatcher(source, model=recipes["Route"])) as hosts:
        await hosts.wait_for_sync(timeout=5)
        published = recipes["stop_if_incomplete"](hosts.lister)
        assert sorted(published.values()) == ["a", "b", "c"]

        inventory.write("a", spec={"hots": "a"})
        inventory.write("b", gone=True)
        await asyncio.sleep(5)
        assert sorted(recipes["keep_published"](hosts.lister, published).values()) == ["a", "c"]
        assert sorted(recipes["use_last_valid"](hosts.lister).values()) == ["a", "c"]


class Forwarding:
    def __init__(self, source: Any) -> None:
        self.source = source

    def __getattr__(self, name: str) -> Any:
        return getattr(self.source, name)


async def test_wrapper_with_getattr_keeps_the_namespace() -> None:
    """When a wrapper forwards unknown attributes to a source of one namespace, a list of another namespace should raise
    `NotFollowedError`.
    """
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        server.create(PODS, {"metadata": {"name": "listed", "namespace": "x"}})
        source: Any = Forwarding(ApiListerWatcher(api, PODS, namespace="x"))
        async with SharedInformer(DegradedListerWatcher(source)) as pods:
            await pods.wait_for_sync(timeout=5)
            assert [*pods.lister] == ["x/listed"]
            with pytest.raises(NotFollowedError):
                pods.lister.list(namespace="y", require_complete=True)


async def test_item_that_is_built_by_hand_matches_the_librarys() -> None:
    """When an `Item` is built from JSON bytes as the guide says, it should match the one that `ApiListerWatcher` lists."""
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        server.create(PODS, {"metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}}})
        (listed,) = (await ApiListerWatcher(api, PODS).list(ListOptions())).items
    parse, build = re.findall(r"`(obj = .*?|Item\(.*?)`", page(PAGE))
    names = {"Item": Item, "KubeObject": KubeObject, "raw": listed.object.raw}
    exec(f"{parse}; item = {build}", names)
    fields = ("key", "uid", "resource_version", "labels", "object")
    assert [getattr(names["item"], name) for name in fields] == [getattr(listed, name) for name in fields]
