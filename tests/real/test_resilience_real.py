"""Informers under API server crashes, changed flags, compaction and etcd restores.

The servers here belong to these tests alone. Recoveries take the real time of backoff and limiter.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager

import aiohttp
import pytest
from kubernetes_asyncio.client import ApiException

from informer import ApiListerWatcher, InformerOptions, KubeObject, ListerWatcher, ListOptions, Page, Removed, Resource
from tests.real.clusters import CRDS, GIVE_UP_SECONDS, MERGE, Cluster
from tests.real.servers import OwnServer, own_server
from tests.real.watching import Counting, Followed, followed, on_server, until

pytestmark = pytest.mark.real

MANY = 5000
CHANGED = 1500
"""So many of them while the server dies: each is a request or two."""
WRITERS = 8
WITHOUT_CACHE = "--watch-cache=false"


@pytest.fixture(scope="module")
def server() -> Iterator[OwnServer]:
    """An API server, killed and restored as the tests like."""
    with own_server("cluster", controllers=False) as made:
        yield made


@pytest.fixture
async def cluster(server: OwnServer, package: str) -> AsyncIterator[Cluster]:
    async with server.cluster(package) as made:
        yield made


@asynccontextmanager
async def informer_of(
    cluster: Cluster, widgets: Resource, options: InformerOptions | None = None
) -> AsyncIterator[Followed]:
    """With a client of its own, as an operator has it."""
    api = Counting(await cluster.api_client())
    async with followed(ApiListerWatcher(api, widgets), api, options=options) as made:
        yield made


async def insist(cluster: Cluster, method: str, path: str, body: object = None, *, content_type: str = "") -> None:
    """Write for as long as it takes. What an attempt without an answer has done already is done."""
    name = path.rpartition("/")[2]
    async with asyncio.timeout(GIVE_UP_SECONDS):
        while True:
            try:
                await cluster.request(method, path, body, content_type=content_type or "application/json")
            except ApiException as error:
                if error.status == 409 or (method == "DELETE" and error.status == 404 and name in str(error.reason)):
                    return
                if error.status not in {404, 429, 500, 503, 504}:  # 404 of the whole resource: it has just started
                    raise
            except aiohttp.ClientError, OSError:
                pass
            else:
                return
            await asyncio.sleep(0.2)


async def change(
    cluster: Cluster, widgets: Resource, namespace: str, numbers: Sequence[int], done: list[int], *, to: int = 1
) -> None:
    """Each of these objects: one of ten is deleted, one deleted and created, the others patched; a few at a time."""
    todo = iter(numbers)

    async def write() -> None:
        for number in todo:
            name = f"w{number:04}"
            path = widgets.path(namespace, name)
            if number % 10 < 2:
                await insist(cluster, "DELETE", path)
            if number % 10 == 1:
                obj = {
                    "apiVersion": f"{widgets.group}/v1",
                    "kind": "Widget",
                    "metadata": {"name": name},
                    "spec": {"n": to},
                }
                await insist(cluster, "POST", widgets.path(namespace), obj)
            elif number % 10:
                await insist(cluster, "PATCH", path, {"spec": {"n": to}}, content_type=MERGE)
            done.append(number)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(WRITERS):
            tasks.create_task(write())


async def start(
    server: OwnServer, cluster: Cluster, widgets: Resource, seen: Followed, flags: str | None = None
) -> None:
    """Start the server again. The informer reaches it once it serves everything: a 404 in between would cost a LIST."""
    with seen.api.cut_off():
        await server.start(flags)
        await cluster.served(widgets)


async def started(server: OwnServer, flags: str) -> None:
    """The server with these flags: the test before may have left others."""
    if server.api.flags != flags:
        server.kill()
        await server.start(flags)


async def test_no_change_is_lost_when_the_server_is_killed(server: OwnServer, cluster: Cluster) -> None:
    """When the server is killed and restarted while many of 5,000 objects change, the informer should catch up with at
    most one relist.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await server.fill(cluster, widgets, namespace, MANY)
    async with informer_of(cluster, widgets) as seen:
        await until(lambda: len(seen.informer.lister) == MANY)
        done: list[int] = []
        writing = asyncio.create_task(change(cluster, widgets, namespace, range(CHANGED), done))
        await until(lambda: len(done) > CHANGED / 3)
        server.kill()
        await seen.failing("Connect")
        assert seen.informer.lister.get(f"w{MANY - 1:04}", namespace=namespace).uid, "it can still be read"
        await start(server, cluster, widgets, seen)
        await writing
        await seen.in_step(cluster.client)
        assert len(seen.informer.lister) == MANY - CHANGED / 10
        assert seen.states[-3:] == ["live", "failing", "live"]
        assert seen.api.begun["list"] <= 2


@pytest.mark.one_client
async def test_informer_recovers_after_its_crd_is_recreated(cluster: Cluster) -> None:
    """When a CRD is deleted and recreated, the informer should remove the old objects, report the 404 in its health,
    and then add the new objects.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    objects = [{"metadata": {"name": f"w{n}", "namespace": namespace}, "spec": {"n": n}} for n in range(20)]
    for body in objects:
        await cluster.create(widgets, body)
    async with informer_of(cluster, widgets) as seen:
        await until(lambda: len(seen.informer.lister) == 20)
        before = {obj.uid for obj in seen.informer.lister.list()}
        name = f"widgets.{widgets.group}"
        crd = await cluster.get(CRDS, name)
        await cluster.delete(CRDS, name)
        await cluster._gone(name)
        await seen.failing("404")
        assert seen.informer.health.synced
        await cluster.install({"metadata": {"name": name}, "spec": crd["spec"]}, widgets)
        for body in objects:
            await cluster.create(widgets, body)
        await seen.in_step(cluster.client)
        assert not before & {obj.uid for obj in seen.informer.lister.list()}
        assert {c.object.uid for c in seen.replay.calls if isinstance(c, Removed)} == before
        assert seen.states[-3:] == ["live", "failing", "live"]


@pytest.mark.one_client
async def test_etcd_restore_is_detected_and_rolls_the_cache_back(
    server: OwnServer, cluster: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """When etcd is restored from an older backup, the informer should detect that without an error from the server, and
    roll its cache back.
    """
    monkeypatch.setattr(
        "informer._cache.restore_check.SILENT_SECONDS", 7.0
    )  # only as long without a word makes it suspicious
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await server.fill(cluster, widgets, namespace, 300)
    async with informer_of(cluster, widgets, InformerOptions(watch_timeout=8.0)) as seen:
        await until(lambda: len(seen.informer.lister) == 300)
        reflector = seen.informer._runtime.scopes[""].reflector
        assert reflector is not None
        writes = 0
        async with asyncio.timeout(GIVE_UP_SECONDS):
            while (
                not reflector._state.restore_check.sends_bookmarks
            ):  # which come only to a watch that has brought something
                writes += 1
                await cluster.patch(widgets, "w0002", {"spec": {"n": writes}}, namespace=namespace)
                await asyncio.sleep(1)
        await seen.in_step(cluster.client)
        before = seen.versions
        copy = await asyncio.to_thread(server.back_up)
        await change(cluster, widgets, namespace, range(300), [])
        await seen.in_step(cluster.client)
        reached = int(reflector._state.version)
        server.kill()
        await asyncio.to_thread(server.restore, copy)
        await seen.failing("Connect")
        await start(server, cluster, widgets, seen)
        there = await on_server(cluster.client, widgets)
        assert {key: obj["metadata"]["resourceVersion"] for key, obj in there.items()} == before
        patched = await cluster.patch(widgets, "w0005", {"spec": {"n": 7}}, namespace=namespace)
        assert int(patched["metadata"]["resourceVersion"]) < reached, "the new versions have not caught up with the old"
        await seen.in_step(cluster.client)
        assert seen.informer.lister.get("w0005", namespace=namespace)["spec"]["n"] == 7
        assert "the server's version went back" in caplog.text
        assert seen.states[-3:] == ["live", "failing", "live"]


@pytest.mark.one_client
async def test_informers_work_after_the_watch_cache_is_disabled(server: OwnServer, cluster: Cluster) -> None:
    """When the server restarts without its watch cache, a running informer should recover, and a new informer should
    sync with a paginated LIST.
    """
    await started(server, "")
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await server.fill(cluster, widgets, namespace, 1200)
    async with informer_of(cluster, widgets) as seen:
        await until(lambda: len(seen.informer.lister) == 1200)
        server.kill()
        await seen.failing("Connect")
        await start(server, cluster, widgets, seen, WITHOUT_CACHE)
        await change(cluster, widgets, namespace, range(200), [])
        async with informer_of(cluster, widgets) as fresh:
            await fresh.in_step(cluster.client)
            assert fresh.api.verbs["list"] == 3
        await seen.in_step(cluster.client)
        assert seen.states[-3:] == ["live", "failing", "live"]
        assert seen.api.begun["list"] <= 2


class SlowPages:
    """Waits between the pages of a LIST until etcd has forgotten the first."""

    def __init__(self, inner: ListerWatcher[KubeObject], forgotten: Callable[[], Awaitable[None]]) -> None:
        self._inner = inner
        self._forgotten = forgotten
        self.resource = inner.resource
        self.watch = inner.watch

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        page = await self._inner.list(options)
        if page.continue_token:
            await self._forgotten()
        return page


@pytest.mark.one_client
async def test_frequent_compaction_stops_neither_watch_nor_list(server: OwnServer, cluster: Cluster) -> None:
    """When etcd is compacted every second under write load, an open watch should continue, and a paginated LIST should
    finish.
    """
    await started(server, WITHOUT_CACHE)  # pages come from etcd itself then
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    await server.fill(cluster, widgets, namespace, MANY)

    compacted = 0
    enough = asyncio.Event()  # the writers are not cancelled, because the server may store a cancelled write later

    async def compact() -> None:
        nonlocal compacted
        while not enough.is_set():
            await change(
                cluster, widgets, namespace, [12], [], to=time.monotonic_ns()
            )  # there must be something to forget
            await server.api.compact()
            compacted += 1
            await asyncio.sleep(1)

    async def forgotten() -> None:
        wanted = compacted + 2  # the next one may have begun before
        await until(lambda: compacted >= wanted)

    async def write() -> None:
        while not enough.is_set():
            await change(cluster, widgets, namespace, range(2, 10), [], to=time.monotonic_ns())
            await asyncio.sleep(0.1)

    async with informer_of(cluster, widgets) as seen:
        trouble = [asyncio.create_task(one) for one in (compact(), write())]
        try:
            api = Counting(await cluster.api_client())
            async with followed(SlowPages(ApiListerWatcher(api, widgets), forgotten), api) as fresh:
                assert len(fresh.informer.lister) == MANY
                assert api.statuses[410] >= 1, "its continue tokens did expire"
                assert api.begun["list"] <= 3
        finally:
            enough.set()
            await asyncio.gather(*trouble)
        await seen.in_step(cluster.client)
        assert seen.states[seen.states.index("live") :] == ["live"]
        assert seen.api.verbs["watch"] == 1
