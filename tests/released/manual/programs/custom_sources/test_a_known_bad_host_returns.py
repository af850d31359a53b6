import asyncio
from collections.abc import AsyncIterator
from typing import Any

from informer import (
    DegradedListerWatcher,
    ListOptions,
    ListWatch,
    Resource,
    SharedInformer,
    WatchOptions,
    checks,
)
from informer.testing import run

HOSTS = Resource("inventory.example.com", "v1", "hosts", namespaced=False)
ROWS = [
    {"metadata": {"name": "good", "resourceVersion": 1}, "timeout": "10m"},
    {"metadata": {"name": "invalid", "resourceVersion": 2}, "timeout": "1"},
    {"metadata": {"name": "blocked", "resourceVersion": 3}, "timeout": "5m"},
]


async def list_rows(options: ListOptions) -> dict[str, Any]:
    return {"items": ROWS, "metadata": {"resourceVersion": 3}}


async def no_changes(options: WatchOptions) -> AsyncIterator[dict[str, Any]]:
    await asyncio.sleep(options.timeout)
    yield {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": 3}}}


def test_a_known_bad_host_returns() -> None:
    known_bad = {"blocked"}
    source = DegradedListerWatcher(
        ListWatch(HOSTS, list_rows, no_changes),
        checks=[checks.duration("timeout"), checks.known_bad(known_bad)],
    )

    async def scenario() -> None:
        async with SharedInformer(source) as hosts:
            await hosts.wait_for_sync()
            assert set(hosts.lister) == {"good"}
            assert set(source.quarantine) == {"invalid", "blocked"}

            known_bad.remove("blocked")
            await hosts.relist()
            assert set(hosts.lister) == {"good", "blocked"}

    run(scenario())
