"""A blocking informer's methods and `max_backoff`, through restarts of the API server and a compaction of etcd."""

import asyncio
import threading
from asyncio import to_thread
from contextlib import contextmanager

import pytest

from informer import InformerOptions, Removed, blocking, checks
from informer._cache.backoff import RetryDelays
from informer.resources import CONFIG_MAPS
from tests.blocking.support import Calls, open_client
from tests.real.clusters import GIVE_UP_SECONDS
from tests.real.servers import own_server
from tests.real.watching import until

pytestmark = [pytest.mark.real, pytest.mark.one_client]


@pytest.fixture(autouse=True)
def _short_backoff():
    """Replaces the fixture that shortens every backoff, because here the option must do that."""


@pytest.fixture(scope="module")
def server():
    with own_server("cluster", controllers=False) as made:
        yield made


@pytest.fixture
async def cluster(server):
    async with server.cluster() as made:
        yield made


@contextmanager
def running_factory(kind, server):
    with (
        open_client(kind, server.directory / "kubeconfig") as client,
        blocking.InformerFactory(client, options=InformerOptions(max_backoff=1)) as factory,
    ):
        yield factory


@pytest.fixture
def delays(monkeypatch):
    """The backoff delays that informers have chosen, except where the server has asked for a delay."""
    chosen, choose = [], RetryDelays.next

    def record(self, retry_after=None):
        delay = choose(self, retry_after)
        if retry_after is None:
            chosen.append(delay)
        return delay

    monkeypatch.setattr(RetryDelays, "next", record)
    return chosen


async def create(cluster, namespace, name):
    return await cluster.create(CONFIG_MAPS, {"metadata": {"name": name, "namespace": namespace}})


async def test_calls_made_during_an_outage_finish_once_the_server_is_back(server, cluster, delays):
    """When methods such as `relist` are called on a synchronous informer while the API server is down, the calls should
    succeed once the server is back.
    """
    first, second = await cluster.namespace(), await cluster.namespace()
    await create(cluster, first, "bad")
    await create(cluster, second, "other")
    known_bad = set()
    with running_factory("official", server) as factory:
        maps = factory.informer(CONFIG_MAPS, namespace=[first], checks=[checks.known_bad(known_bad)])
        await to_thread(maps.wait_for_sync, timeout=GIVE_UP_SECONDS)
        async with server.api.down():
            await until(lambda: maps.health.consecutive_failures >= 3)  # By default, the third delay exceeds 3 s.
            known_bad.add(f"{first}/bad")
            calls = asyncio.gather(
                to_thread(maps.relist),
                to_thread(maps.add_namespace, second),
                to_thread(maps.wait_until, f"{first}/new", bool),
            )
        written = await create(cluster, first, "new")
        assert maps.selects(written)
        version = written["metadata"]["resourceVersion"]
        await to_thread(maps.wait_for_version, version, timeout=GIVE_UP_SECONDS, namespace=first)
        assert maps.lister[f"{first}/new"].resource_version == version
        await asyncio.wait_for(calls, GIVE_UP_SECONDS)

        assert max(delays) <= 2  # 1 s, and up to 100 % of jitter
        assert [entry.name for entry in factory.quarantined()] == ["bad"]
        assert {*maps.lister} == {f"{first}/new", f"{second}/other"}
        maps.remove_namespace(second)
        assert [*maps.lister] == [f"{first}/new"]
        factory.remove_informer(maps)
        assert (maps.stopped(), factory.informers) == (None, [])


async def test_missed_deletion_is_reported_after_compaction(server, cluster, delays):
    """When a synchronous (non-asyncio) informer misses a deletion and etcd is then compacted, the informer should still
    send its handlers a delete event, with the last cached object and `final_state_unknown` set.
    """
    namespace = await cluster.namespace()
    old = await create(cluster, namespace, "goes")
    changes, stalled, release = Calls(), threading.Event(), threading.Event()

    def stall(obj):
        """Block the informer's thread, so that the informer misses what happens meanwhile."""
        if obj.name == "stall":
            stalled.set()
            release.wait(GIVE_UP_SECONDS)
        return []

    with running_factory("connection", server) as factory:
        maps = factory.informer(CONFIG_MAPS, namespace=namespace)
        maps.add_index("stall", stall)
        handler = maps.add_handler(on_change=lambda change: isinstance(change, Removed) and changes.put(change))
        await to_thread(handler.wait_for_sync, timeout=GIVE_UP_SECONDS)
        assert (handler.has_synced, handler.backlog, maps.backlog) == (True, 0, 0)
        gone = asyncio.create_task(to_thread(maps.wait_until, f"{namespace}/goes", lambda obj: obj is None))
        await create(cluster, namespace, "stall")
        await until(stalled.is_set)

        async with server.api.down():  # This ends the watch, whose connection would otherwise buffer the events.
            pass
        await cluster.patch(CONFIG_MAPS, "goes", {"data": {"final": "state"}}, namespace=namespace)
        await cluster.delete(CONFIG_MAPS, "goes", namespace=namespace)
        await server.api.compact()
        async with server.api.down():  # The server's watch cache forgets the old versions too.
            release.set()
            await until(lambda: maps.health.consecutive_failures >= 3)

        assert await asyncio.wait_for(gone, GIVE_UP_SECONDS) is None
        removed = await to_thread(changes.next)
        assert removed.final_state_unknown
        assert removed.object.resource_version == old["metadata"]["resourceVersion"]
        assert max(delays) <= 2

        maps.reconnect(silent_for=0)
        written = await create(cluster, namespace, "new")
        await to_thread(maps.wait_for_version, written["metadata"]["resourceVersion"], timeout=GIVE_UP_SECONDS)
        assert {obj.name for obj in maps.lister.list()} == {"stall", "new"}
