"""Half-open connections, and inconsistent API servers behind a load balancer."""

import asyncio
import logging
import os
import random
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from yarl import URL

from informer import InformerFactory, InformerOptions, KubeObject, Resource, SharedInformer
from informer.testing import End, FakeApiServer, FakeListerWatcher, faults, match
from informer.testing.faults import Exchange, Proceed
from tests.balancer import Balancer, balancer
from tests.clients import CLIENTS, open_client
from tests.sending import request
from tests.support import CLUSTERS, WIDGETS

FAULT_EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "12"))
FAILURE = faults.status_answer(500, "InternalError", "no")


@pytest.fixture(autouse=True)
def _same_jitter() -> None:
    random.seed(39)


@pytest.fixture
async def server() -> AsyncIterator[FakeApiServer]:
    async with FakeApiServer([WIDGETS], bookmark_period=None) as server:
        create(server, "first")
        yield server


def now() -> float:
    return asyncio.get_running_loop().time()


def create(server: FakeApiServer, name: str) -> None:
    server.create(WIDGETS, {"metadata": {"name": name, "namespace": "a"}})


async def seconds_until_seen(server: FakeApiServer, informer: SharedInformer[KubeObject], name: str) -> float:
    create(server, name)
    began = now()
    await informer.wait_until(f"a/{name}", bool, timeout=2000)
    return now() - began


@asynccontextmanager
async def synced_informer(
    url: str, package: str = "kubernetes_asyncio", options: InformerOptions | None = None, **scope: Any
) -> AsyncIterator[SharedInformer[KubeObject]]:
    async with open_client(package, url) as api, InformerFactory(api, options=options or InformerOptions()) as factory:
        informer = factory.informer(WIDGETS, **scope)
        await informer.wait_for_sync(timeout=10)
        await asyncio.sleep(1)
        yield informer


def port_of(server: FakeApiServer) -> int:
    return URL(server.url).port


def url_of(front: Balancer) -> str:
    return f"http://127.0.0.1:{front.port}"


# ---------------------------------------------------------------------- a healthy server with nothing to say


@pytest.mark.long
@pytest.mark.ticking_too
@pytest.mark.parametrize("watch_timeout", [10, 300])
async def test_idle_watch_stays_live_without_a_relist(server: FakeApiServer, watch_timeout: float) -> None:
    """When a healthy server sends no events or bookmarks, the informer should keep reporting its health as `live` and
    not relist.
    """
    reports: list[object] = []
    options = InformerOptions(
        watch_timeout=watch_timeout, on_unhealthy=reports.append, unhealthy_after=2 * watch_timeout
    )
    async with synced_informer(server.url, options=options) as informer:
        for _ in range(20):
            await asyncio.sleep(watch_timeout / 3)
            assert (informer.health.state, informer.health.last_error) == ("live", None)
    assert (len(server._list_requests()), reports) == (1, [])


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("watch_timeout", "is_cut"), [(300, True), (14, False)])
async def test_short_watch_timeout_avoids_a_proxy_idle_timeout(
    server: FakeApiServer, caplog: pytest.LogCaptureFixture, watch_timeout: float, is_cut: bool
) -> None:
    """When a proxy drops every watch after 30 s, setting `watch_timeout` low enough for watches to end before then
    should let the informer run without warnings or relists.
    """

    async def cut(exchange: Exchange, proceed: Proceed) -> None:
        try:
            await asyncio.wait_for(proceed(), 30)
        except TimeoutError:
            await faults.NoAnswer(End.DROP)(exchange, proceed)

    server.faults.add(match("watch"), cut, times=None)
    async with synced_informer(server.url, options=InformerOptions(watch_timeout=watch_timeout)) as informer:
        await asyncio.sleep(300)
        assert await seconds_until_seen(server, informer, "late") < 5
    assert any(one.levelno >= logging.WARNING for one in caplog.records) is is_cut
    assert (len(server._list_requests()) > 1) is is_cut


async def test_healthy_idle_watch_is_not_reopened(server: FakeApiServer) -> None:
    """When an idle watch receives regular bookmarks, the informer should keep it open instead of treating the
    connection as dead. A watch on an in-memory fake should stay open even without bookmarks.
    """
    server.watch_rules.bookmark_period = 60
    in_memory = FakeListerWatcher(WIDGETS)
    async with synced_informer(server.url), SharedInformer(in_memory):
        await asyncio.sleep(295)
        assert len(server._open_watches()) == in_memory.count("watch") == 1


async def test_slowly_arriving_event_keeps_the_connection(server: FakeApiServer) -> None:
    """When a watch event trickles in over more than 100 seconds, the informer should keep reading it instead of
    treating the connection as dead and reconnecting.
    """
    server.faults.add(match("watch"), faults.Drip(bytes_per_second=2, chunk=40), times=None)
    async with synced_informer(server.url) as informer:
        assert await seconds_until_seen(server, informer, "slow") > 100
        assert len(server._open_watches()) == 1


@pytest.mark.long
@pytest.mark.parametrize(("compaction", "first_bookmarks"), [(60, None), (300, 60)])
async def test_reopening_idle_watches_adds_at_most_two_relists_under_compaction(
    server: FakeApiServer, compaction: int, first_bookmarks: float | None
) -> None:
    """When the informer reconnects an idle watch, its resourceVersion may have been compacted, which forces a relist.
    Even without bookmarks, such reconnections should add at most two relists in two hours.
    """
    server.add_resource(CLUSTERS)
    server.watch_rules.bookmark_period = first_bookmarks
    unrenewed = FakeListerWatcher(WIDGETS, cluster=server)
    async with synced_informer(server.url) as informer, SharedInformer(unrenewed):
        server.watch_rules.bookmark_period = None
        for number in range(7200 // compaction):
            await asyncio.sleep(compaction)
            server.create(CLUSTERS, {"metadata": {"name": f"c{number}"}})
            server.compact()
        assert informer.health.last_error is None
    whole = [one for one in server._list_requests() if one.query.get("limit") != "1"]
    assert len(whole) <= unrenewed.count("list") + 2  # the lengths of their watches are random


# ---------------------------------------------------------------------- a dead connection


@pytest.mark.long
@pytest.mark.ticking_too
@pytest.mark.parametrize("bookmarks", [60, None])
async def test_dead_connection_is_replaced_within_75_seconds(
    server: FakeApiServer, bookmarks: float | None, caplog: pytest.LogCaptureFixture
) -> None:
    """When a watch's connection silently stops delivering data, the informer should still see the next change within 75
    s, without logging an error or relisting.
    """
    server.watch_rules.bookmark_period = bookmarks
    async with synced_informer(server.url) as informer:
        for number in range(FAULT_EXAMPLES):
            await asyncio.sleep(random.uniform(6, 400))
            if number % 2:  # shortly before its end
                last = server._open_watches()[-1]
                await asyncio.sleep(last.time + int(last.query["timeoutSeconds"]) - random.uniform(1, 50) - now())
            server.end_watches(end=End.STALL)
            assert await seconds_until_seen(server, informer, f"w{number}") < 75.1
    assert len(server._list_requests()) == 1
    assert not [one for one in caplog.records if one.levelno >= logging.INFO]


async def test_version_that_expired_on_a_dead_connection_relists_at_once(server: FakeApiServer) -> None:
    """When a watch's connection dies silently and its resourceVersion is compacted in the meantime, the informer should
    relist without backoff after reconnecting, even if this happens three times in a row.
    """
    server.watch_rules.bookmark_period = 60
    async with synced_informer(server.url) as informer:
        await asyncio.sleep(60)
        for name in "abc":
            server.end_watches(end=End.STALL)
            create(server, name)
            server.compact()
            await informer.wait_until(f"a/{name}", bool, timeout=77)
            await asyncio.sleep(1)


async def test_dead_connection_is_still_detected_after_a_hung_reconnect(server: FakeApiServer) -> None:
    """When an attempt to replace a silently dead watch connection hangs, the informer should recover, and still detect
    the next dead connection within 75 s.
    """
    async with synced_informer(server.url, options=InformerOptions(watch_timeout=80)) as informer:
        server.faults.add(match("watch"), faults.NoAnswer())
        server.end_watches(end=End.STALL)
        await seconds_until_seen(server, informer, "a")
        server.end_watches(end=End.STALL)
        assert await seconds_until_seen(server, informer, "b") < 75.1


@pytest.mark.long
async def test_reconnects_of_many_dead_watches_are_spread_out(server: FakeApiServer) -> None:
    """When an informer watches 60 namespaces and all 60 watches hang at once, it should reopen them within 90 s, a few
    per second rather than in one burst.
    """
    async with synced_informer(server.url, namespace=[f"n{number}" for number in range(60)]):
        server.end_watches(end=End.STALL)
        await asyncio.sleep(89)
        renewals = server._open_watches()[60:]
        assert len({one.namespace for one in renewals}) == len(renewals) == 60
        assert max(Counter(int(one.time) for one in renewals).values()) <= 6


async def test_buffering_proxy_delays_events_without_causing_a_relist(server: FakeApiServer) -> None:
    """When a proxy holds back all events of a watch until the watch times out, the informer should receive the events
    at that point, without a relist.
    """

    async def hold_back(exchange: Exchange, proceed: Proceed) -> None:
        end, held = now() + int(exchange.request.query["timeoutSeconds"]), bytearray()

        async def hold(data: bytes, send: Any) -> None:
            held.extend(data)
            if now() >= end - 2.5:  # the last bookmark
                await send(bytes(held))

        exchange._filters.append(hold)
        await proceed()

    server.watch_rules.bookmark_period = 60
    server.faults.add(match("watch"), hold_back, times=None)
    async with synced_informer(server.url) as informer:
        for name in "abc":
            assert await seconds_until_seen(server, informer, name) <= 605
    assert len(server._list_requests()) == 1


# ---------------------------------------------------------------------- watches that open, and bring nothing


@pytest.mark.long
@pytest.mark.ticking_too
@pytest.mark.parametrize("cure", ["list", "watch"])
async def test_watch_that_opens_and_breaks_does_not_count_as_live(server: FakeApiServer, cure: str) -> None:
    """When every watch is reset before it delivers an event and relists fail too, the informer should not report its
    health as `live` until its cache has caught up.
    """
    server.watch_rules.bookmark_period = 60
    async with synced_informer(server.url) as informer:
        await asyncio.sleep(70)
        watches = server.faults.add(match("watch"), faults.Script(faults.Wait(40), End.RESET), times=None)
        whole_lists = match("list", when=lambda one: one.query.get("limit") != "1")
        lists = server.faults.add(whole_lists, FAILURE, times=2 if cure == "list" else None)
        server.end_watches(end=End.RESET)
        create(server, "new")
        await server.wait_until(lambda: lists.hits == 1, timeout=200)
        for seconds in range(0, 1000, 10):
            await asyncio.sleep(10)
            assert (informer.health.state == "live") <= ("a/new" in informer.lister)
            if cure == "watch" and seconds == 700:
                server.faults.remove(watches)
        assert "a/new" in informer.lister
        await server.wait_until(lambda: informer.health.state == "live", timeout=100)


# ---------------------------------------------------------------------- two servers


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("package", CLIENTS)
@pytest.mark.parametrize("watch_timeout", [10, 300])
async def test_watch_moves_away_from_a_stale_api_server(
    server: FakeApiServer, package: str, watch_timeout: float
) -> None:
    """When a watch stays silent because it reached the stale one of two load-balanced API servers, the informer should
    retry on a new connection, so that the load balancer can pick the other server.
    """
    async with FakeApiServer([WIDGETS], bookmark_period=None) as frozen:
        create(frozen, "first")
        async with (
            balancer(port_of(frozen), port_of(server)) as front,
            synced_informer(url_of(front), package, InformerOptions(watch_timeout=watch_timeout)) as informer,
        ):
            assert frozen.open_watches() == 1
            assert await seconds_until_seen(server, informer, "new") <= min(75, 2 * watch_timeout)


@pytest.mark.long
@pytest.mark.parametrize("initial_list", ["list", "stream"])
@pytest.mark.parametrize("relist", [False, True])
async def test_crd_missing_from_one_api_server_causes_no_deletions(
    server: FakeApiServer, initial_list: Any, relist: bool
) -> None:
    """When a load balancer temporarily routes requests to an API server that lacks a CRD, the informer should not treat
    its cached objects as deleted, even if configured to tolerate a missing CRD (`optional=True`).
    """
    deleted: list[KubeObject] = []
    async with (
        FakeApiServer([CLUSTERS]) as older,
        balancer(port_of(server)) as front,
        synced_informer(url_of(front), options=InformerOptions(initial_list=initial_list), optional=True) as informer,
    ):
        informer.add_handler(on_delete=deleted.append)
        for name in "ab":  # the two spells do not add up
            front.ports = [port_of(older)]
            await front.cut()
            listed = asyncio.ensure_future(informer.relist() if relist else asyncio.sleep(0))
            await asyncio.sleep(500)
            assert "another may have it" in str(informer.health.last_error)
            assert (informer.health.state, informer.health.installed) == ("failing", True)
            front.ports = [port_of(server)]
            assert await seconds_until_seen(server, informer, name) < 125  # an idle connection may lead there once more
            await listed
    assert (deleted, len(informer.lister)) == ([], 3)


async def test_optional_kind_is_found_on_the_second_api_server(server: FakeApiServer) -> None:
    """When an informer tolerates a missing CRD (`optional=True`) and first reaches an API server that lacks it, the
    informer should retry until the load balancer picks a server that has the CRD.
    """
    async with (
        FakeApiServer([CLUSTERS]) as older,
        balancer(port_of(older), port_of(server)) as front,
        open_client("kubernetes_asyncio", url_of(front)) as api,
        InformerFactory(api) as factory,
    ):
        informer = factory.informer(WIDGETS, optional=True)
        for _ in range(8):  # other requests keep a connection open
            await asyncio.sleep(4.1)
            await request(api, "GET", "/version", timeout=5)
        assert "a/first" in informer.lister


@pytest.mark.parametrize("group", ["example.test", "gateway.networking.k8s.io"])
async def test_deleted_crd_empties_the_cache_even_if_delete_events_are_missed(group: str) -> None:
    """When a CRD is deleted and the watch misses the DELETED events of its objects, an informer configured to tolerate
    a missing CRD should still empty its cache at once.
    """
    routes = Resource(group, "v1", "routes", kind="Route")
    async with FakeApiServer([routes]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(routes, {"metadata": {"name": "r", "namespace": "a"}})
        informer = factory.informer(routes, namespace="a", optional=True)
        await informer.wait_for_sync(timeout=10)
        with server.drop_events():
            server.remove_resource(routes)
        await asyncio.sleep(1)
        assert (informer.health.state, informer.health.installed, len(informer.lister)) == ("live", False, 0)
        assert server.role("operator", namespace="a").count("resources:") == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("group", "plural", "answer"),
    [
        ("example.test", "customresourcedefinitions", faults.status_answer(403, "Forbidden", "no")),
        ("example.test", "customresourcedefinitions", faults.Answer(404, "no route")),
        ("example.test", "customresourcedefinitions", faults.Answer(200, {"spec": {}})),
        ("example.test", "apiservices", faults.status_answer(403, "Forbidden", "no")),
        ("example.test", "apiservices", faults.Answer(200, {"spec": {"service": {"name": "extension"}}})),
        ("resource.k8s.io", "apiservices", faults.Pass()),
        ("policy", "apiservices", faults.Pass()),
    ],
)
async def test_unconfirmed_uninstall_empties_the_cache_after_ten_minutes(
    group: str, plural: str, answer: faults.Fault
) -> None:
    """When a resource starts returning 404 but its removal cannot be confirmed, an informer configured to tolerate a
    missing CRD should wait ten minutes before emptying its cache.
    """
    routes = Resource(group, "v1", "routes", kind="Route")
    async with FakeApiServer([routes]) as server, server.api_client() as api, InformerFactory(api) as factory:
        server.create(routes, {"metadata": {"name": "r"}})
        server.faults.add(match("get", when=lambda one: one.plural == plural), answer, times=None)
        informer = factory.informer(routes, optional=True)
        await informer.wait_for_sync(timeout=10)
        with server.drop_events():
            server.remove_resource(routes)
        await asyncio.sleep(590)
        assert len(informer.lister) == 1
        await asyncio.sleep(80)
        assert (informer.health.state, informer.health.installed, len(informer.lister)) == ("live", False, 0)
