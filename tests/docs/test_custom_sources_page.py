"""The programs of docs/custom-sources.md do what the page says."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from informer import InformerFactory, SharedInformer
from informer.resources import CONFIG_MAPS
from informer.testing import FakeApiServer
from tests.docs.pages import blocks, program

PAGE = "custom-sources"


async def test_node_pools(capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture) -> None:
    """When a key is added and removed as the page shows, the handlers should be called and the quoted lines logged."""
    names, set_known_bad = program(PAGE, "node_pools"), program(PAGE, "set_known_bad")["set_known_bad"]
    resource, known_bad = names["NODEPOOLS"], set[str]()
    async with FakeApiServer([resource]) as server, server.api_client() as api:
        for name, timeout in {"pool-a": "1", "pool-b": "10m"}.items():
            pool = {"metadata": {"name": name, "namespace": "clusters"}, "spec": {"nodeDrainTimeout": timeout}}
            server.create(resource, pool)
        async with names["node_pools"](api, "clusters", known_bad) as pools:
            await pools.wait_for_sync(timeout=5)
            caplog.clear()
            await set_known_bad(pools, known_bad, {"clusters/pool-b"})
            await set_known_bad(pools, known_bad, set())
            await asyncio.sleep(1)
    printed = capsys.readouterr().out.splitlines()
    assert printed == ["quarantined pool-a", "serving pool-b", "quarantined pool-b", "serving pool-b"]
    logged = [
        f"{record.levelname} {record.getMessage()}" for record in caplog.records if "pool-b" in record.getMessage()
    ]
    assert logged == blocks(PAGE, "text")[0].splitlines()


async def test_keys_from_a_config_map(caplog: pytest.LogCaptureFixture) -> None:
    """When the ConfigMap is edited, emptied and deleted, the quarantined objects should follow its keys."""
    resource = program(PAGE, "node_pools")["NODEPOOLS"]
    async with FakeApiServer([resource, CONFIG_MAPS]) as server, server.api_client() as api:
        for name in "abc":
            server.create(resource, {"metadata": {"name": name, "namespace": "x"}})
        server.create(CONFIG_MAPS, {"metadata": {"name": "known-bad", "namespace": "ops"}, "data": {"keys": "x/a\n"}})
        async with InformerFactory(api) as factory:
            pools = await program(PAGE, "guarded_informer")["guarded_informer"](factory, resource, "ops")
            await pools.wait_for_sync(timeout=5)
            assert sorted(pools.lister) == ["x/b", "x/c"]
            for data, served in [({"keys": "x/b\r\n\nx/c "}, "a"), (None, "abc"), ({"keys": "x/c"}, "ab")]:
                server.patch(CONFIG_MAPS, "known-bad", {"data": data}, namespace="ops")
                await asyncio.sleep(30)
                assert sorted(pools.lister) == [f"x/{name}" for name in served]
            server.delete(CONFIG_MAPS, "known-bad", namespace="ops")
            await asyncio.sleep(30)
            assert len(pools.lister) == 3
    assert ("never match" in caplog.text, "handler" in caplog.text) == (False, False)


async def test_the_warning(caplog: pytest.LogCaptureFixture) -> None:
    """When keys can never match, the informer should log the line that the page quotes."""
    names = program(PAGE, "node_pools")
    async with FakeApiServer([names["NODEPOOLS"]]) as server, server.api_client() as api:
        async with names["node_pools"](api, "clusters", {"pool-b", "clusters/pool-b\n"}) as pools:
            await pools.wait_for_sync(timeout=5)
    assert [f"WARNING {message}\n" for message in caplog.messages] == [blocks(PAGE, "text")[1]]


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


async def test_hosts() -> None:
    """When the inventory changes, or has forgotten a revision, the page's source should keep the cache equal to it."""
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


async def test_transactions() -> None:
    """When rows share a revision and the connection keeps breaking, no row should be lost or reach a handler in part."""
    inventory, deleted = Inventory(), []
    inventory.breaks_after_each_transaction = True
    async with SharedInformer(program(PAGE, "hosts_source")["hosts_source"](inventory)) as hosts:
        await hosts.add_handler(on_delete=lambda host: deleted.append((host.name, host["port"]))).wait_for_sync()
        inventory.write("a", "b", "c", port=22)
        inventory.write("a", "b", gone=True)
        await asyncio.sleep(30)
        assert ([*hosts.lister], deleted, inventory.snapshots) == (["c"], [("a", 22), ("b", 22)], 1)


def test_the_unit_test() -> None:
    """When a reader runs the page's unit test, it should pass without a server."""
    program(PAGE, "test_a_known_bad_host_returns")["test_a_known_bad_host_returns"]()
