"""reflector_watchlist_test.go and what belongs to it: streaming lists, and pages where there are none."""

import asyncio
import logging
from collections.abc import Sequence

import pytest

from informer import (
    ApiError,
    ApiListerWatcher,
    Bookmark,
    DegradedListerWatcher,
    InformerError,
    KubeObject,
    NotSyncedError,
    Page,
    SharedInformer,
)
from informer.testing import End, FakeApiServer, FakeListerWatcher, match
from informer.testing.faults import Script

from .support import (
    BROKEN,
    PODS,
    SILENCE,
    Scripted,
    Step,
    final_bookmark,
    gone,
    line,
    mark,
    names,
    page,
    pod,
    pods,
    record,
    running_informer,
    settle,
    tasks,
    tree,
)

INVALID = ApiError("sendInitialEvents is forbidden for watch", status=422, reason="Invalid")
TOO_MANY = ApiError("slow down", status=429, reason="TooManyRequests")


@pytest.mark.upstream(
    "reflector_watchlist_test.go: NewReflectorWithDisablementWatchList",
    verdict="different",
    reason="`InformerOptions.initial_list` of each informer instead of a process-wide gate; a source that cannot stream refuses with 400, 405 or 422",
)
@pytest.mark.upstream(
    "listwatch_test.go, watch_list_test.go: ToListWatcherWithWatchListSemantics (3), DoesClientNotSupportWatchListSemantics (3)",
    verdict="different",
    reason="no mark on clients and fakes, which is easily forgotten: a source that cannot stream refuses as a server does, and gets LISTs",
)
@pytest.mark.parametrize(
    ("initial_list", "can_stream", "expected"),
    [
        ("list", True, ["LIST rv= limit=500", "WATCH rv=1"]),
        ("stream", True, ["STREAM rv="]),
        ("stream", False, ["STREAM rv=", "LIST rv= limit=500", "WATCH rv=1"]),
        ("auto", True, ["STREAM rv="]),
        ("auto", False, ["STREAM rv=", "LIST rv= limit=500", "WATCH rv=1"]),
    ],
)
async def test_initial_list_option_chooses_a_streaming_or_plain_list(
    initial_list: str, can_stream: bool, expected: list[str]
) -> None:
    """When `initial_list` is "stream" or "auto", the informer should try a streaming list, and fall back to a LIST if
    the server rejects it. With "list", it should send a LIST straight away.
    """
    stream: list[Step] = [pod("a", "1"), final_bookmark("1"), SILENCE]
    watches = {"list": [], "stream": [stream], "auto": [stream]}[initial_list] if can_stream else [INVALID]
    source = Scripted([page("1", *pods("a"))], watches)
    async with running_informer(source, initial_list=initial_list) as (informer, _):
        assert names(informer) == ["a"]
        assert source.asked == expected


@pytest.mark.upstream(
    "reflector_watchlist_test.go: InitialEventsEndBookmarkTicker",
    verdict="stricter",
    reason="after 60 s without an event (10 s with `auto`) it does not only warn: it LISTs from then on, since a server that never sends the mark would keep it out for ever (kubernetes#139716)",
)
@pytest.mark.parametrize(("initial_list", "seconds"), [("stream", 60.0), ("auto", 10.0)])
async def test_silent_streaming_list_falls_back_with_a_warning(
    caplog: pytest.LogCaptureFixture, initial_list: str, seconds: float
) -> None:
    """When a streaming list goes silent before its initial-events-end bookmark, the informer should log one warning and
    fall back to a LIST. Silence on the subsequent watch should cause no warning.
    """
    source = Scripted([page("1", *pods("a"))], [[1.0, pod("a", "1"), SILENCE]])
    async with running_informer(source, initial_list=initial_list, sync=False) as (informer, _):
        await asyncio.sleep(seconds)
        assert not informer.health.synced
        await asyncio.sleep(2)
        assert names(informer) == ["a"]
        await asyncio.sleep(240)  # the watch is as silent
    assert source.asked == ["STREAM rv=", "LIST rv= limit=500", "WATCH rv=1"]
    [warning] = [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING]
    assert f"nothing came for {seconds:.0f} s" in warning


@pytest.mark.upstream("reflector_watchlist_test.go: WatchListResourceVersion", verdict="same")
@pytest.mark.parametrize(
    ("steps", "version"),
    [([], ""), ([pod("a", "1")], ""), ([pod("a", "1"), final_bookmark("2"), BROKEN], "2")],
    ids=["no events", "added only", "added and mark"],
)
async def test_broken_stream_resumes_only_from_its_final_bookmark(steps: Sequence[Step], version: str) -> None:
    """When a streaming list (WatchList) breaks before its initial-events-end bookmark, the retry should request the
    latest state. If it breaks after the bookmark, the retry should request the bookmark's resource version.
    """
    source = Scripted(watches=[steps, [final_bookmark("3"), SILENCE]])
    async with running_informer(source, initial_list="stream", sync=False):
        await asyncio.sleep(5)
    assert source.asked == ["STREAM rv=", f"STREAM rv={version}"]


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: no bookmark", verdict="same")
async def test_nothing_is_published_before_the_final_bookmark() -> None:
    """When a streaming list has sent an object but not yet its initial-events-end bookmark, the lister should raise
    NotSyncedError, and no handler should be called.
    """
    source = Scripted(watches=[[pod("a", "1"), SILENCE]])
    async with running_informer(source, initial_list="stream", sync=False) as (informer, delivered):
        await asyncio.sleep(1)
        with pytest.raises(NotSyncedError):
            informer.lister.list()
    assert delivered == []
    assert source.asked == ["STREAM rv="]


@pytest.mark.upstream(
    "reflector_watchlist_test.go: WatchList: any error falls back",
    verdict="different",
    reason="a broken connection or an overload (429, 503, 504) says nothing about streaming lists, and a LIST costs a struggling server most: it is asked for again as a stream, with backoff; 403 and 500 lead to a LIST that time, two streams that end without the mark to LIST for good",
)
async def test_streaming_list_is_retried_before_it_falls_back() -> None:
    """When a streaming list gets 503, the informer should retry it. If the next two attempts both break mid-stream, the
    informer should fall back to an ordinary LIST.
    """
    refused = ApiError("x", status=503, reason="ServiceUnavailable")
    source = Scripted([page("1", *pods("p1"))], [refused, [BROKEN], [BROKEN], [pod("p2", "2"), 1.0, BROKEN]])
    async with running_informer(source, initial_list="stream") as (informer, _):
        assert source.asked == [*["STREAM rv="] * 3, "LIST rv= limit=500", "WATCH rv=1"]
        await asyncio.sleep(30)
        assert source.asked[5:] == ["LIST rv=2", "WATCH rv=1"]
        assert names(informer) == ["p1"]


@pytest.mark.parametrize("status", [403, 500])
async def test_403_or_500_on_a_streaming_list_falls_back(status: int) -> None:
    """When a streaming list gets 403 or 500, the informer should fall back to an ordinary LIST and WATCH."""
    source = Scripted([page("1", *pods("p1"))], [ApiError("x", status=status), [SILENCE]])
    async with running_informer(source, initial_list="stream") as (informer, _):
        await asyncio.sleep(1)
        assert source.asked == ["STREAM rv=", "LIST rv= limit=500", "WATCH rv=1"]
        assert names(informer) == ["p1"]


@pytest.mark.upstream(
    "reflector_watchlist_test.go: WatchList: Invalid falls back",
    verdict="stricter",
    reason="also for 400 and 405, without a delay, and remembered: upstream asks for a streaming list again each time",
)
@pytest.mark.parametrize("status", [400, 405, 422])
async def test_unsupported_streaming_falls_back_for_good(status: int) -> None:
    """When the server rejects a streaming list as unsupported (400, 405 or 422), the informer should send an ordinary
    LIST at once, and use LIST for later relists too.
    """
    source = Scripted([page("1", *pods("p1"))], [ApiError("x", status=status), [pod("p2", "2"), 1.0, BROKEN]])
    async with running_informer(source, initial_list="stream") as (informer, _):
        assert names(informer) == ["p1", "p2"]
        assert source.delays == [0.0, 0.0]
        await asyncio.sleep(5)
    assert source.asked == ["STREAM rv=", "LIST rv= limit=500", "WATCH rv=1", "LIST rv=2", "WATCH rv=1"]


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: synced after marker", verdict="same")
async def test_final_bookmark_syncs_the_cache() -> None:
    """When a streaming list's initial-events-end bookmark arrives, the informer should cache and deliver the objects
    received so far, without any further request.
    """
    source = Scripted(watches=[[pod("p1", "1"), pod("p2", "2"), final_bookmark("2"), SILENCE]])
    async with running_informer(source, initial_list="stream") as (informer, delivered):
        assert names(informer) == ["p1", "p2"]
        await informer.wait_for_version("2", timeout=0)
    assert delivered == ["add p1@1 initial", "add p2@2 initial"]
    assert source.asked == ["STREAM rv="]


@pytest.mark.upstream(
    "reflector_watchlist_test.go: WatchList: updates and deletes during the initial phase", verdict="same"
)
async def test_changes_during_a_streaming_list_are_collapsed() -> None:
    """When objects change during a streaming list, before its initial-events-end bookmark, handlers should receive one
    add with the latest state of each, and nothing for an object that was deleted.
    """
    steps: list[Step] = [
        pod("p1", "1"),
        pod("p2", "2"),
        pod("p1", "3"),
        pod("p3", "4"),
        gone("p3", "5"),
        final_bookmark("6"),
    ]
    source = Scripted(watches=[[*steps, SILENCE]])
    async with running_informer(source, initial_list="stream") as (_, delivered):
        pass
    assert sorted(delivered) == ["add p1@3 initial", "add p2@2 initial"]


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: retries 429", verdict="same")
async def test_429_on_a_streaming_list_is_retried() -> None:
    """When a streaming list is rejected twice with 429, the informer should try it a third time instead of falling back
    to a plain LIST.
    """
    source = Scripted(watches=[TOO_MANY, TOO_MANY, [pod("p1", "1"), final_bookmark("1"), SILENCE]])
    async with running_informer(source, initial_list="stream") as (informer, _):
        assert names(informer) == ["p1"]
    assert source.asked == ["STREAM rv="] * 3


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: stream closed before the marker", verdict="same")
async def test_unfinished_streaming_list_is_discarded_and_retried() -> None:
    """When a streaming list closes before its initial-events-end bookmark, the informer should discard the objects
    received so far, and repeat the request.
    """
    source = Scripted(watches=[[pod("old", "1"), 5.0], [pod("new", "2"), final_bookmark("2"), SILENCE]])
    async with running_informer(source, initial_list="stream") as (_, delivered):
        pass
    assert source.asked == ["STREAM rv="] * 2
    assert delivered == ["add new@2 initial"]


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: stream closed after the sync", verdict="same")
async def test_finished_streaming_list_resumes_as_a_watch() -> None:
    """When a streaming list closes after its initial-events-end bookmark, the informer should open an ordinary watch
    from the last event's resource version.
    """
    source = Scripted(watches=[[pod("p1", "1"), final_bookmark("2"), pod("p3", "3"), 1.0], [pod("p4", "4"), SILENCE]])
    async with running_informer(source, initial_list="stream") as (informer, _):
        await asyncio.sleep(1)
        assert source.asked == ["STREAM rv=", "WATCH rv=3"]
        assert names(informer) == ["p1", "p3", "p4"]


@pytest.mark.upstream(
    "reflector_watchlist_test.go: WatchList: expired after the sync",
    verdict="stricter",
    reason="the newest state is asked for at once; upstream first waits and asks for the expired version again",
)
async def test_410_causes_a_new_streaming_list() -> None:
    """When the watch that follows a streaming list gets 410, the informer should relist with a new streaming list of
    the latest state.
    """
    expired = ApiError("too old", status=410, reason="Expired")
    source = Scripted(
        watches=[[pod("p1", "1"), final_bookmark("2"), 1.0], expired, [pod("p2", "9"), final_bookmark("9"), SILENCE]]
    )
    async with running_informer(source, initial_list="stream") as (informer, delivered):
        await asyncio.sleep(1)
        assert source.asked == ["STREAM rv=", "WATCH rv=2", "STREAM rv="]
        assert source.delays == [1.0, 0.0]
        assert names(informer) == ["p2"]
    assert delivered == ["add p1@1 initial", "delete p1@1 unknown", "add p2@9"]


@pytest.mark.upstream("reflector_watchlist_test.go: WatchList: annotation value false", verdict="same")
@pytest.mark.parametrize(("value", "synced"), [("true", True), ("false", False), ("True", False), ("", False)])
async def test_only_the_annotation_true_ends_a_streaming_list(server: FakeApiServer, value: str, synced: bool) -> None:
    """When a bookmark's `k8s.io/initial-events-end` annotation is anything but "true", even "True", the informer should
    not treat the streaming list as complete.
    """
    script = Script(line("ADDED", tree("p1", "1")), line("BOOKMARK", mark("2", value)), End.STALL)
    server.faults.add(match("watch", PODS), script)
    async with (
        server.api_client() as api,
        running_informer(ApiListerWatcher(api, PODS), initial_list="stream", sync=False) as (informer, _),
    ):
        await asyncio.sleep(5)
        assert informer.health.synced is synced


@pytest.mark.upstream(
    "reflector_data_consistency_detector_test.go, data_consistency_detector_test.go: ReflectorDataConsistencyDetector",
    verdict="different",
    reason="no detector that panics in production; the equality itself is the test",
)
@pytest.mark.parametrize("transformed", [False, True])
async def test_listing_and_streaming_give_equal_stores(transformed: bool) -> None:
    """When one informer loads objects with a LIST and another with a streaming list, both should cache and deliver the
    same objects, with or without a `decode` function.
    """
    stores = []
    for initial_list in ("list", "stream"):
        source = FakeListerWatcher(PODS)
        for number in range(20):
            source.create(f"p{number}", {"n": number}, labels={"odd": str(number % 2)})
        source.delete("p3")
        used = DegradedListerWatcher(source, decode=lambda obj: obj["spec"]) if transformed else source
        async with running_informer(used, initial_list=initial_list) as (informer, delivered):
            stores.append((sorted(map(str, informer.lister.list())), sorted(delivered)))
    assert stores[0] == stores[1]
    assert len(stores[0][0]) == 19


# ---------------------------------------------------------------- pages


@pytest.mark.upstream(
    "pager_test.go: ListPager_List (9)",
    verdict="different",
    reason="an expired token begins the LIST anew, the second one asks once for everything; see FullListIfExpired",
)
@pytest.mark.parametrize("pages", [0, 1, 2, 3])
async def test_list_of_any_number_of_pages_is_complete(pages: int) -> None:
    """When the initial LIST has any number of pages, the informer should cache the objects from all of them. The
    informer should also remember whether it needed several pages, and paginate a relist only in that case.
    """
    answers = [page("5", pod(f"p{n}", "1"), token=f"C{n}" if n < pages else "") for n in range(1, pages + 1)]
    source = Scripted([*(answers or [page("5")]), page("6")], [[BROKEN]])
    async with running_informer(source) as (informer, _):
        assert names(informer) == [f"p{n}" for n in range(1, pages + 1)]
        await asyncio.sleep(10)
    expected = ["LIST rv= limit=500", *(f"LIST limit=500 continue=C{n}" for n in range(1, pages)), "WATCH rv=5"]
    assert source.asked[: len(expected)] == expected
    assert source.asked[len(expected)] == ("LIST rv= limit=500" if pages > 1 else "LIST rv=5")


@pytest.mark.upstream(
    "pager_test.go: ListPager_EachListItem (8)",
    verdict="stricter",
    reason="pages are published together or not at all: nobody sees the first page of a list whose second one fails",
)
@pytest.mark.parametrize("end", ["error", "stop"])
async def test_incomplete_list_is_never_published(end: str) -> None:
    """When the second page of the first LIST fails or never arrives, the objects of the first page should reach neither
    the lister nor the handlers.
    """

    async def never() -> Page[KubeObject]:
        await asyncio.Event().wait()
        raise AssertionError

    second = OSError("reset") if end == "error" else never
    source = Scripted([page("5", *pods("a"), token="C1"), second, page("6", *pods("b"))])
    informer: SharedInformer[KubeObject] = SharedInformer(source)
    delivered = record(informer)
    async with informer:
        await asyncio.sleep(0.1)
        with pytest.raises(NotSyncedError):
            informer.lister.list()
        if end == "error":
            await informer.wait_for_sync(timeout=10)
            await settle()
    assert delivered == (["add b@1 initial"] if end == "error" else [])
    assert not tasks()
    with pytest.raises(InformerError):
        record(informer)


async def test_ordinary_bookmark_does_not_end_a_streaming_list() -> None:
    """When a streaming list closes after a bookmark that lacks the initial-events-end annotation, the informer should
    discard the objects received so far and start over, instead of resuming from that bookmark.
    """
    source = Scripted(watches=[[pod("a", "1"), Bookmark("7"), 1.0], [final_bookmark("9"), SILENCE]])
    async with running_informer(source, initial_list="stream") as (_, delivered):
        assert source.versions("STREAM") == ["", ""]
        assert delivered == []
