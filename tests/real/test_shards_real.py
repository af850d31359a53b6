"""Replicas that share the work, on servers that select shards themselves (KEP-5866) and on those that do not."""

import asyncio
import itertools
import json
import sys
import uuid
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest
from attrs import Factory, define

from informer import ApiListerWatcher, Item, ListOptions, Resource, Shard, WatchOptions
from tests.real.clusters import Cluster
from tests.real.servers import OwnServer, own_server

pytestmark = pytest.mark.real

ROOT = Path(__file__).parents[2]
SECONDS = 180.0  # until replicas have started and caught up, on a machine that is busy with other things


@pytest.fixture(scope="module")
def selecting_server() -> Iterator[OwnServer]:
    """A server that selects shards itself."""
    flags = "--feature-gates=ShardedListAndWatch=true"
    with own_server("crd", flags) as made:
        yield made


@define(eq=False)
class Widgets:
    """The widgets of one test, each with an owner, whose uid comes before its own in the answers of the server.

    Attributes:
        uids: by name, also of those that were deleted.
        numbers: by name, what is in the spec of those that exist.
    """

    cluster: Cluster
    resource: Resource
    namespace: str
    uids: dict[str, str] = Factory(dict)
    numbers: dict[str, int] = Factory(dict)
    _names: Iterator[str] = Factory(lambda: (f"w{number}" for number in itertools.count()))

    async def create(self) -> str:
        """One more; returns its uid."""
        name = next(self._names)
        owner = {"apiVersion": "example.test/v1", "kind": "Owner", "name": "owner", "uid": str(uuid.uuid4())}
        metadata = {"name": name, "namespace": self.namespace, "ownerReferences": [owner]}
        made = await self.cluster.create(self.resource, {"metadata": metadata, "spec": {"number": 0}})
        self.uids[name], self.numbers[name] = made["metadata"]["uid"], 0
        return self.uids[name]

    async def create_for_each(self, shards: Sequence[Shard]) -> list[str]:
        """Create widgets until each shard has one of them; returns their names in the order of the shards."""
        found: dict[Shard, str] = {}
        while len(found) < len(shards):  # the server chooses the uids
            uid = await self.create()
            found |= {shard: [*self.uids][-1] for shard in shards if shard.has(uid)}
        return [found[shard] for shard in shards]

    async def change(self, name: str) -> None:
        self.numbers[name] += 1
        spec = {"spec": {"number": self.numbers[name]}}
        await self.cluster.patch(self.resource, name, spec, namespace=self.namespace)

    async def delete(self, name: str) -> None:
        await self.cluster.delete(self.resource, name, namespace=self.namespace)
        del self.numbers[name]

    def of(self, shard: Shard, *, also_deleted: bool = False) -> set[str]:
        """The names of those in a shard."""
        return {name for name in (self.uids if also_deleted else self.numbers) if shard.has(self.uids[name])}


async def _widgets(cluster: Cluster) -> Widgets:
    return Widgets(cluster, await cluster.widgets(), await cluster.namespace())


async def _list_and_watch(widgets: Widgets, *, limit: int) -> None:
    """Ask for the part of each of three shards, in pages and by a watch."""
    shards = [Shard(index, 3) for index in range(3)]
    await widgets.create_for_each(shards)
    for _ in range(10):
        await widgets.create()
    for shard in shards:
        source = ApiListerWatcher(widgets.cluster.client, widgets.resource, shard=shard)
        pages = [await source.list(ListOptions(limit=limit))]
        while token := pages[-1].continue_token:
            pages.append(await source.list(ListOptions(limit=limit, continue_token=token)))
        listed = [item.object.name for page in pages for item in page.items if isinstance(item, Item)]
        assert sorted(listed) == sorted(widgets.of(shard))
        watched: list[str] = []
        async with asyncio.timeout(SECONDS), source.watch(WatchOptions(resource_version="0", timeout=600)) as events:
            async for event in events:
                watched += [event.object.name] if isinstance(event, Item) else []
                if len(watched) == len(listed):
                    break
        assert sorted(watched) == sorted(listed)


async def _sent(widgets: Widgets, shard: Shard) -> set[str]:
    """The names of what the server itself sends for a shard."""
    query = urlencode({"shardSelector": shard.selector})
    found = await widgets.cluster.request("GET", f"{widgets.resource.path()}?{query}")
    return {item["metadata"]["name"] for item in found["items"]}


async def test_each_object_is_in_exactly_one_shard(cluster: Cluster) -> None:
    """When a resource is split into shards and the server cannot filter by shard, client-side filtering should put each
    listed or watched object in exactly one shard.
    """
    widgets = await _widgets(cluster)
    await _list_and_watch(widgets, limit=4)


async def test_server_side_sharding_matches_client_side_sharding(selecting_server: OwnServer, package: str) -> None:
    """When objects are split into three shards by hash and a LIST asks for one shard (`shardSelector`, KEP-5866), the
    API server should return exactly the objects that this library assigns to that shard.
    """
    async with selecting_server.cluster(package) as cluster:
        widgets = await _widgets(cluster)
        await _list_and_watch(widgets, limit=4)
        for index in range(3):
            assert await _sent(widgets, Shard(index, 3)) == widgets.of(Shard(index, 3))


# ---------------------------------------------------------------------- replicas as processes


@define(eq=False)
class Replica:
    """A process that follows one shard, and what it has reported.

    Attributes:
        known: by name, the numbers of the widgets that it has.
        named: all that it has ever reported.
    """

    shard: Shard
    process: asyncio.subprocess.Process
    known: dict[str, int] = Factory(dict)
    named: set[str] = Factory(set)

    async def read_until(self, name: str) -> None:
        """Read its reports until it has this widget. They come in the order of the changes."""
        assert self.process.stdout is not None
        while name not in self.known:
            line = await self.process.stdout.readline()
            assert line, f"replica {self.shard} has ended"
            what, changed, number = json.loads(line)
            self.named.add(changed)
            if what == "Removed":
                del self.known[changed]
            else:
                assert (changed in self.known) == (what == "Updated")
                self.known[changed] = number


@asynccontextmanager
async def _running(widgets: Widgets, shard: Shard, initial_list: str) -> AsyncIterator[Replica]:
    """A replica that is killed at the end."""
    arguments = (
        str(widgets.cluster.kubeconfig),
        widgets.resource.group,
        str(shard.index),
        str(shard.total),
        initial_list,
    )
    command = (sys.executable, "-m", "tests.real.replica", *arguments)
    process = await asyncio.create_subprocess_exec(*command, cwd=ROOT, stdout=asyncio.subprocess.PIPE)
    try:
        yield Replica(shard, process)
    finally:
        process.kill()
        await process.communicate()


async def _agree(widgets: Widgets, *replicas: Replica) -> None:
    """Every widget is with the replica of its shard, as it is now, and with no other."""
    async with asyncio.timeout(SECONDS):
        # The first may be in the middle of the list that a replica begins with, the second is after all others.
        for _ in range(2):
            last = await widgets.create_for_each([replica.shard for replica in replicas])
            for replica, name in zip(replicas, last, strict=True):
                await replica.read_until(name)
    for replica in replicas:
        assert replica.known == {name: widgets.numbers[name] for name in widgets.of(replica.shard)}
        assert replica.named <= widgets.of(replica.shard, also_deleted=True)
    assert sorted(name for replica in replicas for name in replica.known) == sorted(widgets.numbers)


async def _share(cluster: Cluster) -> None:
    """Three replicas through creates, updates, deletes and the death of one of them."""
    widgets = await _widgets(cluster)
    one, two, three = (Shard(index, 3) for index in range(3))

    async def trouble() -> None:
        """Delete one widget of each shard, and change the others."""
        for name in await widgets.create_for_each([one, two, three]):
            await widgets.delete(name)
        for name in [*widgets.numbers]:
            await widgets.change(name)

    await trouble()
    async with _running(widgets, one, "list") as first, _running(widgets, two, "stream") as second:
        async with _running(widgets, three, "auto") as third:
            await _agree(widgets, first, second, third)
            await trouble()
            await _agree(widgets, first, second, third)
        await trouble()
        async with _running(widgets, three, "list") as third:
            await _agree(widgets, first, second, third)


@pytest.mark.one_client
async def test_each_object_belongs_to_exactly_one_replica(crd: Cluster) -> None:
    """When objects are sharded across three processes, each object should belong to exactly one process, even after a
    process is killed.
    """
    await _share(crd)


async def test_each_object_belongs_to_one_replica_with_server_side_sharding(selecting_server: OwnServer) -> None:
    """When three replicas of an operator each ask the API server for a different third of the objects (server-side
    sharding, KEP-5866), every object should end up in exactly one replica's cache.
    """
    async with selecting_server.cluster() as cluster:
        await _share(cluster)
