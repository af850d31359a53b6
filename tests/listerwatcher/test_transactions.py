"""Watches of a `ListWatch` that are interrupted among changes that share a version."""

import asyncio
from contextlib import suppress

import pytest

from informer import InformerError, ListWatch, Resource, SharedInformer
from informer._core.concurrency.aio import TimeSlice
from tests.docs.pages import program

HOSTS = Resource("inventory.test", "v1", "hosts", namespaced=False)
ROWS = 20


@pytest.fixture(autouse=True)
def yield_after_each_row(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TimeSlice, "expired", lambda _: True)


class Inventory:
    """A client with a single transaction, whose generator yields inside `asyncio.timeout`."""

    oldest_revision = 0

    def __init__(self, *, times_out: bool = False) -> None:
        self.times_out = times_out
        self.committed = asyncio.Event()
        self.rows = [{"id": number, "revision": 2} for number in range(ROWS)]
        self.lists = self.watches = 0

    async def snapshot(self):
        self.lists += 1
        return (self.rows, 2) if self.committed.is_set() else ([], 1)

    async def changes(self, after, seconds):
        self.watches += 1
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds) as timeout:
                await self.committed.wait()
                if after == 1:
                    if self.times_out:
                        timeout.reschedule(0)
                    yield self.rows
                await asyncio.Event().wait()

    def informer(self) -> SharedInformer:
        return SharedInformer(program("custom-sources", "hosts_source")["hosts_source"](self))


async def list_nothing(_options):
    return {"items": [], "metadata": {"resourceVersion": 1}}


@pytest.mark.parametrize("turns", [0, 1, 2, ROWS - 1, ROWS, ROWS + 1])
async def test_reconnect_waits_for_the_end_of_a_transaction(turns: int) -> None:
    """When `reconnect` is called just before or during a transaction, it should lose no row and cause no list."""
    inventory = Inventory()
    async with inventory.informer() as hosts:
        await asyncio.sleep(5)
        inventory.committed.set()
        for _ in range(turns):
            await asyncio.sleep(0)
        hosts.reconnect(silent_for=0)
        await asyncio.sleep(5)
        assert (len(hosts.lister), inventory.lists, inventory.watches) == (ROWS, 1, 2)


async def test_relist_does_not_wait_for_the_end_of_a_transaction() -> None:
    """When `relist` follows a postponed `reconnect`, it should end the watch at once, because a source may never pause."""
    numbers = iter(range(1000))

    async def watch(_options):
        for number in numbers:
            yield {"type": "ADDED", "object": {"metadata": {"name": number, "resourceVersion": 2}}}

    async with SharedInformer(ListWatch(HOSTS, list_nothing, watch)) as hosts:
        await hosts.wait_until("0", bool)
        hosts.reconnect(silent_for=0)
        await hosts.relist()
        assert next(numbers) < 20


async def test_documented_source_survives_a_timeout_during_a_transaction() -> None:
    """When the client's timeout expires during a transaction, the source in docs/custom-sources.md should lose no row."""
    inventory = Inventory(times_out=True)
    async with inventory.informer() as hosts:
        await asyncio.sleep(5)
        inventory.committed.set()
        await asyncio.sleep(30)
        assert (len(hosts.lister), hosts.health.state) == (ROWS, "live")


async def test_error_names_the_generator_that_was_not_closed() -> None:
    """When the timeout of a generator that nothing closes cancels the reflector, the error should suggest `aclosing`."""
    inventory = Inventory(times_out=True)
    inventory.committed.set()

    async def watch(options):
        async for _ in inventory.changes(1, options.timeout):
            yield {"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": 2}}}

    with pytest.raises(InformerError, match=r"cancelled by other code.*aclosing"):
        async with SharedInformer(ListWatch(HOSTS, list_nothing, watch)):
            await asyncio.sleep(5)
