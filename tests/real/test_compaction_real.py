"""Lists and watches on a server whose etcd forgets old versions."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from informer import (
    Added,
    ApiError,
    ApiListerWatcher,
    Change,
    DegradedListerWatcher,
    KubeObject,
    ListerWatcher,
    ListOptions,
    Page,
    Quarantined,
    Removed,
    Resource,
    SharedInformer,
    Updated,
    WatchOptions,
    checks,
)
from tests.real.clusters import GIVE_UP_SECONDS, NAMESPACES, Cluster
from tests.real.servers import OwnServer, own_server
from tests.real.watching import Counting, until

pytestmark = pytest.mark.real

# Since 1.34 the watch cache serves pages too, and does not notice a compaction that the API server has not made itself.
without_watch_cache = pytest.mark.parametrize("server", ["--watch-cache=false"], indirect=True)


@pytest.fixture(scope="module")
def server(request: pytest.FixtureRequest) -> Iterator[OwnServer]:
    with own_server("cluster", getattr(request, "param", ""), controllers=False) as made:
        yield made


@pytest.fixture
async def cluster(server: OwnServer, package: str) -> AsyncIterator[Cluster]:
    async with server.cluster(package) as made:
        yield made


class SmallPages:
    """Lists in pages of two from etcd itself, and lets something happen behind the first page."""

    def __init__(self, inner: ListerWatcher[KubeObject], between: Any) -> None:
        self._inner = inner
        self._between = between
        self.pages: list[tuple[str, int | None]] = []

    @property
    def resource(self) -> Resource:
        return self._inner.resource

    async def list(self, options: ListOptions, /) -> Page[KubeObject]:
        limit = None if options.limit is None else 2
        version = None if options.continue_token else ""
        self.pages.append(((options.continue_token and "more") or "first", limit))
        page = await self._inner.list(
            ListOptions(resource_version=version, limit=limit, continue_token=options.continue_token)
        )
        if page.continue_token:
            await self._between()
        return page

    def watch(self, options: WatchOptions, /) -> Any:
        return self._inner.watch(options)


@without_watch_cache
async def test_compaction_between_pages_restarts_the_list(server: OwnServer, cluster: Cluster) -> None:
    """When etcd is compacted between the pages of a LIST, the informer should list again and have every object once."""
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    for number in range(5):
        await cluster.create(widgets, {"metadata": {"name": f"w{number}", "namespace": namespace}, "spec": {}})
    changed = 0

    async def compact() -> None:
        nonlocal changed
        changed += 1
        body = {"metadata": {"name": f"late{changed}", "namespace": namespace}, "spec": {}}
        await cluster.create(widgets, body)
        await server.api.compact()

    source = SmallPages(ApiListerWatcher(cluster.client, widgets), compact)
    changes: list[Change[KubeObject]] = []
    async with SharedInformer(source) as informer:
        informer.add_handler(on_change=changes.append)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        names = {obj.name for obj in informer.lister.list()}
        assert names == {f"w{n}" for n in range(5)} | {f"late{n + 1}" for n in range(changed)}
        await until(lambda: len(changes) == len(names))
        assert all(isinstance(change, Added) for change in changes)
    assert source.pages[-1] == ("first", None), "the second expired token leads to one list without pages"


@without_watch_cache
async def test_compacted_continue_token_raises_an_expired_error(server: OwnServer, cluster: Cluster) -> None:
    """When the snapshot behind a continue token was compacted away, the LIST should raise an ApiError with `expired`
    set.
    """
    source = ApiListerWatcher(cluster.client, NAMESPACES)
    for _ in range(2):
        await cluster.namespace()
    page = await source.list(ListOptions(limit=1))
    await cluster.namespace()
    await server.api.compact()
    with pytest.raises(ApiError) as caught:
        await source.list(ListOptions(limit=1, continue_token=page.continue_token))
    assert (caught.value.status, caught.value.expired) == (410, True)


async def test_watch_from_a_compacted_version_raises_an_expired_error(server: OwnServer, cluster: Cluster) -> None:
    """When a watch starts from a compacted resourceVersion, it should raise an ApiError with `expired` set."""
    source = ApiListerWatcher(cluster.client, await cluster.widgets())
    await server.api.compact()
    # Version 1 is also older than the history that a server keeps in memory of a resource made a moment ago.
    with pytest.raises(ApiError) as caught:
        async with source.watch(WatchOptions(resource_version="1", timeout=60)) as events:
            async for _ in events:
                pass
    assert caught.value.expired


@pytest.mark.one_client
async def test_handlers_receive_only_the_changes_missed_in_an_outage(server: OwnServer, cluster: Cluster) -> None:
    """When objects change and etcd is compacted while an informer is disconnected from the API server, the informer
    should relist and call its event handlers only for the objects that were added, updated or deleted.
    """
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    for name in ("stays", "changes", "goes"):
        await cluster.create(widgets, {"metadata": {"name": name, "namespace": namespace}, "spec": {"n": 1}})
    api = Counting(await cluster.api_client())
    changes: list[Change[KubeObject]] = []
    source = DegradedListerWatcher(ApiListerWatcher(api, widgets), checks=[checks.duration("spec.drainTimeout")])
    async with SharedInformer(source) as informer:
        informer.add_handler(on_change=changes.append)
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        await until(lambda: api.verbs["watch"] == 1 and len(changes) == 3)
        changes.clear()
        with api.cut_off():
            async with server.api.down():
                await until(lambda: informer.health.state == "failing")
                assert informer.lister.get("goes", namespace=namespace).uid, "the last known state can still be read"
            await cluster.served(widgets)
            await cluster.patch(widgets, "changes", {"spec": {"n": 2}}, namespace=namespace)
            await cluster.delete(widgets, "goes", namespace=namespace)
            await cluster.create(widgets, {"metadata": {"name": "new", "namespace": namespace}, "spec": {"n": 1}})
            await server.api.compact()
            async with server.api.down():
                pass
            await cluster.served(widgets)
        await until(lambda: informer.health.state == "live" and len(changes) >= 3)
        told = {(type(change), _name(change)) for change in changes}
        assert told == {(Removed, "goes"), (Updated, "changes"), (Added, "new")}
        assert {obj.name for obj in informer.lister.list()} == {"stays", "changes", "new"}
        assert api.verbs["list"] == 2, "the old version is refused as expired, which costs one LIST"


def _name(change: Change[KubeObject]) -> str:
    match change:
        case Added(obj) | Removed(obj):
            return obj.name
        case Updated(_, new):
            return new.name
        case Quarantined(_, entry):
            return entry.key


async def test_watch_survives_compaction(server: OwnServer, cluster: Cluster) -> None:
    """When etcd is compacted during a watch, the open watch should go on, with no second LIST."""
    widgets, namespace = await cluster.widgets(), await cluster.namespace()
    api = Counting(cluster.client)
    async with SharedInformer(ApiListerWatcher(api, widgets)) as informer:
        await informer.wait_for_sync(timeout=GIVE_UP_SECONDS)
        for number in range(3):
            made = await cluster.create(
                widgets, {"metadata": {"name": f"w{number}", "namespace": namespace}, "spec": {}}
            )
            await server.api.compact()
            await informer.wait_for_version(made["metadata"]["resourceVersion"], timeout=GIVE_UP_SECONDS)
        assert len(informer.lister) == 3
        assert api.verbs == {"list": 1, "watch": 1}
        assert informer.health.state == "live"
