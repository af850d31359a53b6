"""reflector_test.go: which requests are sent, when, and what they do to the store."""

import asyncio
import logging
import tracemalloc

import pytest

from informer import (
    ApiError,
    ApiListerWatcher,
    Bookmark,
    DegradedListerWatcher,
    InformerOptions,
    KubeObject,
    NotSyncedError,
    SharedInformer,
    WatchOptions,
)
from informer._cache.backoff import RetryDelays
from informer._client.decoder import ItemDecoder
from informer._client.list_reader import ListReader
from informer.testing import End, FakeApiServer, FakeListerWatcher, faults, match
from informer.testing.faults import Script, Wait

from .support import (
    BROKEN,
    PODS,
    SILENCE,
    Scripted,
    gone,
    line,
    mark,
    names,
    page,
    pod,
    pods,
    reflecting,
    running_informer,
    settle,
    tasks,
    tree,
)

EXPIRED = ApiError("too old resource version", status=410, reason="Expired")
TOO_MANY = ApiError("slow down", status=429, reason="TooManyRequests")
INTERNAL = ApiError("etcdserver: no leader", status=500, reason="InternalError")


class Counting(RetryDelays):
    """A backoff that counts how often it is asked."""

    asked = 0

    def next(self, retry_after: float | None = None) -> float:
        Counting.asked += 1
        return super().next(retry_after)


# ---------------------------------------------------------------- life


@pytest.mark.upstream("reflector_test.go: CloseWatchChannelOnError", verdict="same")
async def test_error_event_without_a_status_restarts_the_watch(server: FakeApiServer) -> None:
    """When an ERROR event holds a Pod instead of a Status, the stream should be closed at once and another one opened."""
    server.faults.add(match("watch", PODS), Script(line("ERROR", tree("a", "2")), Wait(3600.0), End.CLOSE))
    async with (
        server.api_client() as api,
        running_informer(ApiListerWatcher(api, PODS)) as (informer, delivered),
    ):
        await asyncio.sleep(0.5)
        assert server.open_connections == 0
        assert "ERROR event without a Status" in (informer.health.last_error or "")
        await asyncio.sleep(5)
        assert len(server._open_watches(PODS)) == 2
        assert delivered == []
        assert informer.health.state == "live"


@pytest.mark.upstream("reflector_test.go: RunUntil", verdict="same")
async def test_stop_closes_the_stream() -> None:
    """When the informer stops, it should end its task and close the open watch."""
    source = Scripted(watches=[[pod("a", "2"), SILENCE]])
    async with running_informer(source) as (_, delivered):
        assert delivered == ["add a@2"]
        assert (source.opened, source.closed) == (1, 0)
    assert (source.opened, source.closed) == (1, 1)
    assert not tasks()


@pytest.mark.upstream("reflector_test.go: WatchStoppedBefore", verdict="same")
async def test_informer_stopped_at_once_sends_nothing() -> None:
    """When the informer is stopped before its task has run, it should send no request."""
    source = Scripted()
    async with SharedInformer(source):
        pass
    await asyncio.sleep(60)
    assert source.asked == []


@pytest.mark.upstream("reflector_test.go: WatchStoppedAfter", verdict="same")
@pytest.mark.upstream("reflector_test.go: HandleWatchStoppedBefore / After", verdict="same")
@pytest.mark.parametrize("seconds", [0.0, 0.01, 100.0])
async def test_stop_closes_a_silent_watch(seconds: float) -> None:
    """When the informer is stopped while its watch is idle, it should close that watch and not open another."""
    source = Scripted()
    async with running_informer(source):
        await asyncio.sleep(seconds)
    assert source.asked == ["LIST rv= limit=500", "WATCH rv=1"]
    assert (source.opened, source.closed) == (1, 1)


@pytest.mark.upstream("reflector_test.go: StopWatch", verdict="same")
async def test_no_event_is_delivered_after_the_informer_stops() -> None:
    """When the informer is stopped while its watch still has an event to come, that event should never reach the
    handlers.
    """
    source = Scripted(watches=[[pod("a", "2"), 1.0, pod("b", "3"), SILENCE]])
    async with running_informer(source) as (_, delivered):
        pass
    await asyncio.sleep(10)
    assert delivered == ["add a@2"]


# ---------------------------------------------------------------- resync


@pytest.mark.upstream("reflector_test.go: ReflectorResyncChan", verdict="same")
async def test_resync_redelivers_every_object_without_a_request() -> None:
    """When the resync period elapses, the informer should deliver every cached object to its handlers again, without a
    request to the API server.
    """
    source = Scripted([page("1", *pods("a"))])
    async with running_informer(source, resync_period=1.0) as (_, delivered):
        await asyncio.sleep(2.5)
    assert delivered == ["add a@1 initial", "resync a@1", "resync a@1"]
    assert len(source.asked) == 2


@pytest.mark.upstream(
    "reflector_test.go: ReflectorResync",
    verdict="different",
    reason="a resync is no store operation that may fail: it tells handlers again. A handler that raises is logged, and the next resync comes; upstream a failed one ends the watch",
)
async def test_handler_error_does_not_stop_resyncs(caplog: pytest.LogCaptureFixture) -> None:
    """When a handler fails in a resync, the resyncs and the watch should go on."""
    source = Scripted([page("1", *pods("a"))])
    informer: SharedInformer[KubeObject] = SharedInformer(source, options=InformerOptions(resync_period=1.0))
    seen: list[str] = []

    def fail(old: KubeObject, new: KubeObject) -> None:
        seen.append(new.name)
        raise ValueError("no")

    informer.add_handler(on_update=fail)
    async with informer:
        await asyncio.sleep(3.5)
        assert informer.health.state == "live"
    assert seen == ["a"] * 3
    assert source.asked == ["LIST rv= limit=500", "WATCH rv=1"]
    assert [one.levelno for one in caplog.records] == [logging.ERROR]


# ---------------------------------------------------------------- a watch and its end


@pytest.mark.upstream(
    "reflector_test.go: HandleWatchResultChanClosedBefore / After",
    verdict="different",
    reason="one short empty watch is asked for again as a watch, with backoff; only three in a row lead to a LIST (kubernetes#104171), which costs the server most",
)
@pytest.mark.parametrize("seconds", [0.0, 0.01], ids=["at once", "after 10 ms"])
async def test_empty_watches_count_as_failures(seconds: float) -> None:
    """When watches end immediately without an event, the informer should close each, count it as a failure, and relist
    after the third.
    """
    source = Scripted([page("1")], [[seconds]] * 3)
    async with running_informer(source) as (informer, _):
        await asyncio.sleep(0.5)
        assert "ended after 0.0 s without an event" in (informer.health.last_error or "")
        assert informer.health.consecutive_failures == 1
        await asyncio.sleep(60)
        assert source.asked == ["LIST rv= limit=500", *["WATCH rv=1"] * 3, "LIST rv=1", "WATCH rv=1"]
        assert (source.opened, source.closed) == (4, 3)


@pytest.mark.upstream(
    "reflector_test.go: WatchHandler",
    verdict="different",
    reason="the kind is not judged (items of built-in kinds carry none, kubernetes#3030) unless `decode` or a check does; then the object is withheld and the version moves on, while upstream leaves it out without moving",
)
async def test_watch_events_update_the_cache_except_for_an_invalid_object() -> None:
    """When a watch of Pods delivers a stray Service that fails to decode, the informer should report it as invalid and
    still apply the Pod events that follow.
    """

    def decode(obj: KubeObject) -> KubeObject:
        if obj["kind"] != "Pod":
            raise ValueError("no Pod")
        return obj

    service = pod("web", "5").object.raw.replace(b'"kind": "Pod"', b'"kind": "Service"')
    alien = pod("web", "5")
    alien = type(alien)(alien.key, alien.uid, "5", {}, KubeObject.parse(service))
    source = Scripted(
        [page("1", *pods("foo", "bar")), page("60", pod("bar", "55"), pod("baz", "32"))],
        [[alien, gone("foo", "6"), pod("bar", "55"), pod("baz", "32"), 1.0, BROKEN]],
    )
    async with running_informer(DegradedListerWatcher(source, decode=decode)) as (informer, delivered):
        assert names(informer) == ["bar", "baz"]
        assert informer.lister.get("bar", namespace="default").resource_version == "55"
        assert [entry.key for entry in informer.lister.withheld()] == ["default/web"]
        await asyncio.sleep(5)
        assert source.versions("LIST") == ["", "32"]
    assert delivered[2:] == ["quarantined web", "delete foo@6", "update bar@1 to bar@55", "add baz@32"]


@pytest.mark.upstream("reflector_test.go: ResourceVersionUpdate", verdict="same")
async def test_every_event_advances_the_version() -> None:
    """When the informer receives an ADDED, MODIFIED, DELETED or BOOKMARK event, it should advance its cache's
    resourceVersion to that of the event.
    """
    source = Scripted(
        [page("1")],
        [[pod("a", "10"), 1.0, pod("a", "20"), 1.0, Bookmark("30"), 1.0, gone("a", "40"), SILENCE]],
    )
    async with running_informer(source) as (informer, _):
        for version in (10, 20, 30, 40):
            await informer.wait_for_version(str(version), timeout=0.1)
            with pytest.raises(TimeoutError):
                await informer.wait_for_version(str(version + 1), timeout=0.1)
            await asyncio.sleep(0.9)


@pytest.mark.upstream(
    "reflector_test.go: WatchTimeout",
    verdict="different",
    reason="the same figures, but they are no knob: a shorter timeout only costs requests, and a longer one hides dead connections",
)
@pytest.mark.parametrize(("rng", "seconds"), [(0.0, 300), (0.5, 450), (0.999, 599)])
async def test_watch_requests_a_timeout_of_300_to_600_seconds(server: FakeApiServer, rng: float, seconds: int) -> None:
    """When a watch is opened, it should request a random timeout between 300 and 600 s."""
    source = Scripted()
    async with reflecting(source, rng=lambda: rng):
        await settle()
    [options] = [options for options, _ in source.calls if isinstance(options, WatchOptions)]
    async with server.api_client() as api, ApiListerWatcher(api, PODS).watch(options):
        [request] = server._open_watches(PODS)
    assert request.query["timeoutSeconds"] == str(seconds)


@pytest.mark.upstream("reflector_test.go: ReplacesStoreOnUnsafeDelete", verdict="same")
async def test_storage_read_error_causes_a_relist() -> None:
    """When a watch fails with StorageReadError, the informer should relist, and deliver a deletion for the object that
    the server no longer lists.
    """
    unreadable = ApiError("object foo could not be read", status=500, reason="StorageReadError")
    source = Scripted(
        [page("3", *pods("a", "b", "c")), page("5", *pods("a", "b", "c"))], [[pod("foo", "4"), unreadable]]
    )
    async with running_informer(source) as (informer, delivered):
        await asyncio.sleep(5)
        assert source.asked == ["LIST rv= limit=500", "WATCH rv=3", "LIST rv=4", "WATCH rv=5"]
        assert names(informer) == ["a", "b", "c"]
    assert delivered[3:] == ["add foo@4", "delete foo@4 unknown"]


# ---------------------------------------------------------------- list and watch


@pytest.mark.upstream("reflector_test.go: ListAndWatch: streaming list on", verdict="same")
async def test_streaming_list_continues_as_the_watch(server: FakeApiServer) -> None:
    """When the informer uses a streaming list (WatchList), it should receive both the initial objects and later changes
    through a single watch request.
    """
    script = [
        line("ADDED", tree("foo", "1")),
        line("BOOKMARK", mark("1")),
        line("MODIFIED", tree("foo", "2")),
        *(line("ADDED", tree(name, version)) for name, version in (("bar", "3"), ("baz", "4"), ("qux", "5"))),
    ]
    server.faults.add(match("watch", PODS), Script(*script, End.STALL))
    async with (
        server.api_client() as api,
        running_informer(ApiListerWatcher(api, PODS), initial_list="stream") as (_, delivered),
    ):
        await settle()
        [request] = server.requests
    assert 300 <= int(request.query["timeoutSeconds"]) < 600
    assert {name: text for name, text in request.query.items() if name != "timeoutSeconds"} == {
        "watch": "true",
        "allowWatchBookmarks": "true",
        "sendInitialEvents": "true",
        "resourceVersionMatch": "NotOlderThan",
        "resourceVersion": "",
    }
    assert delivered == ["add foo@1 initial", "update foo@1 to foo@2", "add bar@3", "add baz@4", "add qux@5"]


@pytest.mark.upstream("reflector_test.go: ListAndWatch: streaming list off", verdict="same")
@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: gate off", verdict="same")
async def test_watch_starts_at_the_version_of_the_list(server: FakeApiServer) -> None:
    """When an informer starts without a streaming list, it should LIST the latest state, and then WATCH from the
    resource version of that list.
    """
    server.create(PODS, {"metadata": {"name": "foo"}})
    version = server.resource_version
    async with server.api_client() as api, running_informer(ApiListerWatcher(api, PODS)):
        listed, watched = server.requests
    assert listed.query == {"resourceVersion": "", "limit": "500"}
    assert 300 <= int(watched.query["timeoutSeconds"]) < 600
    assert {name: text for name, text in watched.query.items() if name != "timeoutSeconds"} == {
        "watch": "true",
        "allowWatchBookmarks": "true",
        "resourceVersion": version,
    }


@pytest.mark.upstream("reflector_test.go: ListAndWatchWithErrors", verdict="same")
async def test_store_matches_the_server_after_each_error() -> None:
    """When a LIST fails and later a WATCH fails, the cache should match the server again after each retry succeeds."""
    source = FakeListerWatcher(PODS)
    source.create("a")
    async with running_informer(source) as (informer, _):
        with source.cluster.drop_events():
            source.create("b")
        await informer.relist()
        assert names(informer) == ["a", "b"]
        with source.cluster.drop_events():
            source.delete("a")
        source.fail_lists(INTERNAL)
        await informer.relist()
        assert "no leader" in (informer.health.last_error or "")
        assert names(informer) == ["b"]
        source.fail_watches(ApiError("no watch today", status=503))
        source.drop_watches()
        await asyncio.sleep(7)  # the limiter lets one request start every 6 s by now
        assert "no watch today" in (informer.health.last_error or "")
        source.create("c")
        await asyncio.sleep(30)
        assert names(informer) == ["b", "c"]
        await informer.relist()
        assert names(informer) == ["b", "c"]


# ---------------------------------------------------------------- backoff


@pytest.mark.upstream("reflector_test.go: ListAndWatchInitConnBackoff", verdict="same")
@pytest.mark.parametrize("times", [5, 40])
async def test_refused_connections_back_off_exponentially(times: int) -> None:
    """When watch connections are refused repeatedly, the reflector should double its retry delay up to 30 s, and try a
    LIST after ten minutes.
    """
    source = Scripted(watches=[ConnectionRefusedError("refused")] * times)
    async with reflecting(source):
        await asyncio.sleep(40 * 30)
    expected = [min(0.8 * 2**step, 30.0) for step in range(times)]
    asked, delays = [*source.asked], [*source.delays]
    if times == 40:
        listed = asked.index("LIST rv=1")
        del asked[listed]
        assert delays.pop(listed) == 0.0
        assert 600 <= sum(delays[:listed]) < 630
    assert delays == [0.0, *(round(delay, 3) for delay in expected)]
    assert asked == ["LIST rv= limit=500", *["WATCH rv=1"] * (times + 1)]


@pytest.mark.upstream("reflector_test.go: NewReflectorWithCustomBackoff", verdict="same")
async def test_custom_backoff_is_used() -> None:
    """When a reflector has a custom backoff and its watches keep failing, the delays between retries should be exactly
    those that the backoff specifies.
    """
    source = Scripted(watches=[ConnectionRefusedError("refused")] * 5)
    async with reflecting(source, backoff=RetryDelays(base=0.01, cap=0.1, rng=lambda: 0.0)):
        await asyncio.sleep(1)
    assert source.delays == [0.0, 0.01, 0.02, 0.04, 0.08, 0.1]


@pytest.mark.upstream("reflector_test.go: BackoffOnTooManyRequests", verdict="same")
async def test_each_429_advances_the_backoff_once() -> None:
    """When one watch is rejected with HTTP 429 and the next gets a 429 as an ERROR event, the reflector should back off
    once for each, for 0.8 s and then 1.6 s.
    """
    Counting.asked = 0
    source = Scripted(watches=[TOO_MANY, [TOO_MANY], [5.0]])
    async with reflecting(source, backoff=Counting(rng=lambda: 0.0)):
        await asyncio.sleep(10)
    assert Counting.asked == 2
    assert source.delays == [0.0, 0.8, 1.6, 5.0]


@pytest.mark.upstream("reflector_test.go: NoRelistOnTooManyRequests", verdict="same")
async def test_429_on_a_watch_causes_no_relist() -> None:
    """When the API server rejects a watch four times with 429, the informer should keep retrying from the same
    resourceVersion, without relisting.
    """
    source = Scripted(watches=[TOO_MANY] * 4)
    async with running_informer(source):
        await asyncio.sleep(300)
    assert source.asked == ["LIST rv= limit=500", *["WATCH rv=1"] * 5]


@pytest.mark.upstream(
    "reflector_test.go: RetryInternalError",
    verdict="different",
    reason="there is no window after which a LIST follows (upstream's is 0 by default, so it lists at once): each InternalError takes a step of the backoff; a LIST follows the third and the sixth watch in a row that brought nothing, then one each ten minutes, since it costs a struggling server most",
)
async def test_internal_errors_restart_the_watch_with_backoff() -> None:
    """When every watch ends with an InternalError, the reflector should reopen the watch with exponential backoff. It
    should relist only occasionally, because a LIST is expensive for a struggling server.
    """
    source = Scripted(watches=[[1.0, INTERNAL]] * 31)
    async with reflecting(source):
        await asyncio.sleep(1200)
    watches = ["WATCH rv=1"] * 3
    assert source.asked[:9] == ["LIST rv= limit=500", *watches, "LIST rv=1", *watches, "LIST rv= limit=500"]
    assert source.asked[9:].count("LIST rv=1") == 1
    delays = [delay for delay in source.delays if delay]
    assert delays[:6] == [1.8, 2.6, 4.2, 7.4, 13.8, 26.6]
    assert set(delays[6:]) == {31.0}


# ---------------------------------------------------------------- which list


@pytest.mark.upstream("reflector_test.go: WatchListPageSize", verdict="same")
@pytest.mark.parametrize(("page_size", "limit"), [(None, "limit=500"), (4, "limit=4")])
async def test_all_pages_use_the_same_limit(page_size: int | None, limit: str) -> None:
    """When a LIST is paginated, the informer should request every page with the same limit, and cache the objects of
    all pages.
    """
    letters = "abcdefghij"
    source = Scripted(
        [
            page("10", *pods(*letters[:4]), token="C1"),
            page("10", *pods(*letters[4:8]), token="C2"),
            page("10", *pods(*letters[8:])),
        ]
    )
    async with running_informer(source, page_size=page_size) as (informer, _):
        assert names(informer) == [*letters]
        assert source.asked[:3] == [f"LIST rv= {limit}", f"LIST {limit} continue=C1", f"LIST {limit} continue=C2"]


@pytest.mark.upstream("reflector_test.go: NotPaginatingNotConsistentReads", verdict="same")
async def test_list_at_a_version_has_no_limit() -> None:
    """When the informer relists at a specific resource version, it should send no `limit` parameter."""
    source = Scripted([page("10")], [[BROKEN]])
    async with running_informer(source):
        await asyncio.sleep(5)
    assert source.asked[2] == "LIST rv=10"


@pytest.mark.upstream(
    "reflector_test.go: PaginatingNonConsistentReadsIfWatchCacheDisabled",
    verdict="stricter",
    reason="they are pages of the newest state: a limit beside a version brings exactly the state that the cache has",
)
async def test_relist_is_paginated_if_the_first_list_had_several_pages() -> None:
    """When the first LIST had several pages, a relist should be paginated too, with `limit=500` and an empty resource
    version.
    """
    source = Scripted([page("10", *pods("a"), token="C1"), page("10", *pods("b"))], [[BROKEN]])
    async with running_informer(source):
        await asyncio.sleep(5)
    assert source.asked[3] == "LIST rv= limit=500"


@pytest.mark.upstream("reflector_test.go: ResyncWithResourceVersion", verdict="same")
async def test_second_list_asks_for_the_version_reached() -> None:
    """When a watch breaks before any event and the informer relists, the new LIST should request the resource version
    that the first LIST returned.
    """
    source = Scripted([page("10", *pods(*"abcd")), page("11", *pods(*"abcdefgh"))], [[1.0, BROKEN]])
    async with running_informer(source) as (informer, _):
        assert names(informer) == [*"abcd"]
        await asyncio.sleep(5)
        assert source.versions("LIST") == ["", "10"]
        assert names(informer) == [*"abcdefgh"]


@pytest.mark.upstream("reflector_test.go: ExpiredExactResourceVersion", verdict="same")
async def test_expired_version_lists_the_latest_state_at_once() -> None:
    """When a relist at a specific resource version gets 410, the informer should list the latest state without delay."""
    source = Scripted([page("10", *pods(*"abcd")), EXPIRED, page("11", *pods(*"abcdefgh"))], [[BROKEN]])
    async with running_informer(source) as (informer, _):
        await asyncio.sleep(5)
        assert source.versions("LIST") == ["", "10", ""]
        assert source.delays[-2] == 0.0
        assert names(informer) == [*"abcdefgh"]


@pytest.mark.upstream(
    "reflector_test.go: FullListIfExpired",
    verdict="different",
    reason="the first expired token begins the LIST anew, the second asks once for everything in one answer: the newest state either way, and a full answer only where pages cannot be had",
)
async def test_expired_continue_tokens_end_in_an_unpaginated_list() -> None:
    """When a continue token expires during a paginated LIST, the informer should start again from the first page. If a
    token expires again, the informer should send a LIST without pagination.
    """
    source = Scripted(
        [
            page("10", *pods("a"), token="C1"),
            EXPIRED,
            page("11", *pods("b"), token="C2"),
            EXPIRED,
            page("12", *pods("c", "d")),
        ]
    )
    async with running_informer(source) as (informer, delivered):
        assert names(informer) == ["c", "d"]
        assert source.asked[:5] == [
            "LIST rv= limit=500",
            "LIST limit=500 continue=C1",
            "LIST rv= limit=500",
            "LIST limit=500 continue=C2",
            "LIST rv=",
        ]
        assert delivered == ["add c@1 initial", "add d@1 initial"]


@pytest.mark.upstream(
    "reflector_test.go: FullListIfTooLarge",
    verdict="stricter",
    reason="the first such answer is met at once, as upstream; each further one before a watch has proved healthy takes a step of the backoff",
)
async def test_too_large_version_lists_the_latest_state() -> None:
    """When a LIST fails with "Too large resource version", whether the Status says so in its message or in a cause, the
    reflector should list the latest state instead.
    """
    by_cause = ApiError("x", status=504, reason="Timeout", causes=[{"reason": "ResourceVersionTooLarge"}])
    by_cause_text = ApiError("x", status=504, reason="Timeout", causes=[{"message": "Too large resource version"}])
    by_text = ApiError("Too large resource version: 40, current: 39", status=504, reason="Timeout")
    source = Scripted(
        [page("20"), by_cause, page("30"), by_cause_text, page("40"), by_text, page("50")], [[BROKEN]] * 3
    )
    async with reflecting(source):
        await asyncio.sleep(60)
    assert source.versions("LIST") == ["", "20", "", "30", "", "40", ""]
    lists = [time for (options, time), text in zip(source.calls, source.asked, strict=True) if text[:4] == "LIST"]
    assert lists[2] == lists[1]
    assert lists[4] - lists[3] >= 0.8


# ---------------------------------------------------------------- what is in a list


@pytest.mark.upstream("reflector_test.go: ListExtract", verdict="same")
async def test_objects_of_a_page_are_freed_one_by_one() -> None:
    """When only one of the 100 objects of a LIST response is still referenced, the memory of the other 99 should be
    freed.
    """
    items = b",".join(pod(f"p{n}", "1", spec={"filler": "x" * 10_000}).object.raw for n in range(100))
    body = bytearray(b'{"kind":"PodList","metadata":{"resourceVersion":"1"},"items":[' + items + b"]}")
    answer, found = asyncio.StreamReader(), []
    answer.feed_data(body)
    answer.feed_eof()
    tracemalloc.start()
    try:
        await ListReader(answer.read, ItemDecoder(PODS, 1 << 20), found.append).read()
        assert tracemalloc.get_traced_memory()[0] > 1_000_000
        del found[1:], body
        assert tracemalloc.get_traced_memory()[0] < 50_000
    finally:
        tracemalloc.stop()
    assert found[0].key == "default/p0"


@pytest.mark.upstream(
    "reflector_test.go: RespectStoreTransformer",
    verdict="stricter",
    reason="each object is decoded once, not once for the temporary store and once more for the real one",
)
@pytest.mark.upstream("delta_fifo_test.go, the_real_fifo_test.go: transformer", verdict="same")
async def test_decode_is_called_once_each_time_an_object_is_received() -> None:
    """When a user supplies a `decode` function, like a transform in client-go, the informer should call it exactly once
    each time the server sends an object in a list or watch.
    """
    decoded: list[str] = []

    def decode(obj: KubeObject) -> str:
        decoded.append(f"{obj.name}@{obj.resource_version}")
        return obj.name.upper()

    source = FakeListerWatcher(PODS)
    first = [source.create(name).resource_version for name in ("a", "b")]
    async with running_informer(DegradedListerWatcher(source, decode=decode), initial_list="stream") as (
        informer,
        delivered,
    ):
        third = source.create("c").resource_version
        await settle()
        assert sorted(informer.lister.list()) == ["A", "B", "C"]
        assert decoded == [f"a@{first[0]}", f"b@{first[1]}", f"c@{third}"]
        with source.cluster.drop_events():
            source.delete("a")
        await informer.relist()
        await settle()
        assert len(decoded) == 5  # b and c again, from the list; never a
    assert delivered == ["add A initial", "add B initial", "add C", "delete A unknown"]


@pytest.mark.upstream("reflector_test.go: IsUnsupportedTableObject", verdict="same")
@pytest.mark.parametrize(
    ("version", "refused"),
    [("meta.k8s.io/v1", True), ("meta.k8s.io/v1beta1", True), ("furniture.example.test/v1", False)],
)
async def test_meta_table_response_is_rejected(server: FakeApiServer, version: str, refused: bool) -> None:
    """When a LIST returns a `meta.k8s.io` Table instead of a list, the informer should report an error and not sync. A
    kind named Table from another API group should be accepted.
    """
    body = {"kind": "Table", "apiVersion": version, "metadata": {"resourceVersion": "1"}, "items": [tree("a", "1")]}
    server.faults.add(match("list", PODS), faults.Answer(200, body), times=None)
    async with (
        server.api_client() as api,
        running_informer(ApiListerWatcher(api, PODS), sync=False) as (informer, _),
    ):
        await asyncio.sleep(1)
        if refused:
            with pytest.raises(NotSyncedError):
                informer.lister.list()
            assert "expected a list, got a Table" in (informer.health.last_error or "")
        else:
            assert names(informer) == ["a"]
