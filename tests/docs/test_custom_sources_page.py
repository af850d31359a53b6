"""The programs of docs/custom-sources.md do what the page says."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from informer import SharedInformer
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


class Inventory:
    """The inventory that the page describes."""

    def __init__(self) -> None:
        self.history: list[dict[str, Any]] = []
        self.oldest_revision = self.snapshots = 0

    def write(self, name: str, **columns: Any) -> None:
        self.history.append({"id": name, "revision": len(self.history) + 1, **columns})

    async def snapshot(self) -> tuple[list[dict[str, Any]], int]:
        self.snapshots += 1
        latest = {row["id"]: row for row in self.history}
        return [row for row in latest.values() if not row.get("gone")], len(self.history)

    async def changes(self, after: int, seconds: float) -> AsyncIterator[dict[str, Any]]:
        for _ in range(int(seconds)):
            await asyncio.sleep(1)
            for row in self.history[max(after, self.oldest_revision) :]:
                after = row["revision"]
                yield row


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


def test_the_unit_test() -> None:
    """When a reader runs the page's unit test, it should pass without a server."""
    program(PAGE, "test_a_known_bad_host_returns")["test_a_known_bad_host_returns"]()
