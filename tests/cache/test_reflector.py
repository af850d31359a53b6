"""`informer.reflector`: every row of the table of list, watch and relist, as requests in time and calls of a store."""

import asyncio
from itertools import repeat
from typing import Any, Literal

import pytest

from informer._core.errors import ApiError, InformerError, ItemTooLargeError, StreamBrokenError
from informer._core.objects import KubeObject
from informer._listerwatcher.protocol import Bookmark, Page
from tests.cache.reflecting import (
    EXPIRED,
    FIRST,
    FOREVER,
    GONE,
    KEEP_VERSION,
    NO_KIND,
    NO_TOKEN,
    START,
    STREAM,
    WORDINGS,
    AnyServer,
    Source,
    deleted,
    final_bookmark,
    item,
    page,
    running,
    withheld,
)

# ---------------------------------------------------------------------- the table

type Row = tuple[str, list[Any], list[tuple[float, str]], list[str]]
ROWS: list[Row] = [
    # ------------------------------------------------------------------ first LIST and clean ends
    ("first LIST, then WATCH", [START], [FIRST, (0, "WATCH '10'")], ["all 10: a"]),
    (
        "events, clean end",
        [START, [item("b", "11"), item("a", "12"), deleted("b", "13")]],
        [FIRST, (0, "WATCH '10'"), (0, "WATCH '13'")],
        ["all 10: a", "item b 11", "item a 12", "deleted b 13"],
    ),
    ("clean end after a second", [START, [1.0], [400.0]], [FIRST, (0, "WATCH '10'"), (1, "WATCH '10'"), (401, "WATCH '10'")], ["all 10: a"]),
    ("versions are opaque", [START, [item("b", "9"), item("c", "abc-7")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH 'abc-7'")], ["all 10: a", "item b 9", "item c abc-7"]),
    # ------------------------------------------------------------------ what moves the version
    ("a bookmark", [START, [Bookmark("12")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'")], ["all 10: a", "bookmark 12"]),
    ("a bookmark without version", [START, [Bookmark("")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '10'")], ["all 10: a", "bookmark "]),
    ("a withheld object", [START, [withheld("b", "11")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '11'")], ["all 10: a", "withheld b 11"]),
    ("an unidentifiable object", [START, [Bookmark("11", unidentifiable=1)]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '11'")], ["all 10: a", "bookmark 11"]),
    (
        "a delete with the object's last version",
        [START, [item("b", "11"), item("c", "12"), deleted("b", "11"), ApiError("reset")]],
        [FIRST, (0, "WATCH '10'"), (0.8, "WATCH '12'")],
        ["all 10: a", "item b 11", "item c 12", "deleted b 11"],
    ),
    ("an object without version", [START, [item("b", "")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '10'")], ["all 10: a", "item b"]),
    ("a delete without version", [START, [deleted("a", "")]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '10'")], ["all 10: a", "deleted a"]),
    # ------------------------------------------------------------------ short empty watches
    (
        "three short empty watches",
        [START, [], [0.05], [0.05], page("10", "a")],
        [FIRST, (0, "WATCH '10'"), (0.8, "WATCH '10'"), (2.45, "WATCH '10'"), (5.7, "LIST '10' all"), (5.7, "WATCH '10'")],
        ["all 10: a", "all 10: a"],
    ),
    (
        "short watches, but not in a row",
        [START, [], [], [1.0], [], []],
        [FIRST, (0, "WATCH '10'"), (0.8, "WATCH '10'"), (2.4, "WATCH '10'"), (3.4, "WATCH '10'"), (6.6, "WATCH '10'"), (13.0, "WATCH '10'")],
        ["all 10: a"],
    ),
    # ------------------------------------------------------------------ 410
    ("410 at the opening: at once", [START, EXPIRED, page("20", "b")], [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "WATCH '20'")], ["all 10: a", "all 20: b"]),
    (
        "410 in the stream: at once",
        [START, [item("b", "11"), 5, GONE], page("20", "b")],
        [FIRST, (0, "WATCH '10'"), (5, "LIST '' 500"), (5, "WATCH '20'")],
        ["all 10: a", "item b 11", "all 20: b"],
    ),
    (
        "410 again and again: growing",
        [START, EXPIRED, page("20"), [EXPIRED], page("30"), EXPIRED, page("40"), EXPIRED],
        [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "WATCH '20'"), (0.8, "LIST '' 500"), (0.8, "WATCH '30'"), (2.4, "LIST '' 500"), (2.4, "WATCH '40'"), (5.6, "LIST '' 500")],
        ["all 10: a", "all 20:", "all 30:", "all 40:"],
    ),
    (
        "410 again after a healthy watch: at once",
        [START, EXPIRED, page("20"), [10, EXPIRED], page("30")],
        [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "WATCH '20'"), (10, "LIST '' 500"), (10, "WATCH '30'")],
        ["all 10: a", "all 20:", "all 30:"],
    ),
    (
        "410 on the LIST itself",
        [START, EXPIRED, EXPIRED, EXPIRED, page("20")],
        [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0.8, "LIST '' 500"), (2.4, "LIST '' 500"), (2.4, "WATCH '20'")],
        ["all 10: a", "all 20:"],
    ),
    ("410 on the first LIST", [EXPIRED, START], [FIRST, (0, "LIST '' 500"), (0, "WATCH '10'")], ["all 10: a"]),
    (
        "410 on a later LIST",
        [START, StreamBrokenError("x"), EXPIRED, page("20")],
        [FIRST, (0, "WATCH '10'"), (0.8, "LIST '10' all"), (0.8, "LIST '' 500"), (0.8, "WATCH '20'")],
        ["all 10: a", "all 20:"],
    ),
    # ------------------------------------------------------------------ too large
    *[
        (
            f"too large, wording {number}, WATCH",
            [START, error, page("8", "a")],
            [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "WATCH '8'")],
            ["all 10: a", "all 8: a"],
        )
        for number, error in enumerate(WORDINGS, 1)
    ],
    *[
        (
            f"too large, wording {number}, LIST",
            [START, StreamBrokenError("x"), error, page("8", "a")],
            [FIRST, (0, "WATCH '10'"), (0.8, "LIST '10' all"), (0.8, "LIST '' 500"), (0.8, "WATCH '8'")],
            ["all 10: a", "all 8: a"],
        )
        for number, error in enumerate(WORDINGS, 1)
    ],
    # ------------------------------------------------------------------ 404
    (
        "404 on WATCH and LIST",
        [START, NO_KIND, NO_KIND, NO_KIND, page("5", "a")],
        [FIRST, (0, "WATCH '10'"), (0.8, "LIST '' 500"), (2.4, "LIST '' 500"), (5.6, "LIST '' 500"), (5.6, "WATCH '5'")],
        ["all 10: a", "all 5: a"],
    ),
    # ------------------------------------------------------------------ refused WATCH: the version stays
    *[
        (
            f"WATCH refused: {error!r:.60}",
            [START, [item("b", "11")], error, error, error, [item("c", "12")]],
            [FIRST, (0, "WATCH '10'"), (0, "WATCH '11'"), (0.8, "WATCH '11'"), (2.4, "WATCH '11'"), (5.6, "WATCH '11'"), (5.6, "WATCH '12'")],
            ["all 10: a", "item b 11", "item c 12"],
        )
        for error in KEEP_VERSION
    ],
    *[
        (f"stream broken by: {error!r:.60}", [START, [item("b", "11"), error]], [FIRST, (0, "WATCH '10'"), (0.8, "WATCH '11'")], ["all 10: a", "item b 11"])
        for error in KEEP_VERSION
    ],
    *[
        (f"first LIST refused: {error!r:.60}", [error, error, START], [FIRST, (0.8, "LIST '' 500"), (2.4, "LIST '' 500"), (2.4, "WATCH '10'")], ["all 10: a"])
        for error in KEEP_VERSION
    ],
    (
        "the client cancels what waits for it",
        [asyncio.CancelledError(), START, asyncio.CancelledError(), [item("b", "11"), asyncio.CancelledError()]],
        [FIRST, (0.8, "LIST '' 500"), (0.8, "WATCH '10'"), (2.4, "WATCH '10'"), (5.6, "WATCH '11'")],
        ["all 10: a", "item b 11"],
    ),
    # ------------------------------------------------------------------ lost events
    ("an event was lost", [START, [item("b", "11"), StreamBrokenError("x")], page("12")], [FIRST, (0, "WATCH '10'"), (0.8, "LIST '11' all"), (0.8, "WATCH '12'")], ["all 10: a", "item b 11", "all 12:"]),
    ("a line was too large", [START, [ItemTooLargeError("x")], page("12")], [FIRST, (0, "WATCH '10'"), (0.8, "LIST '10' all"), (0.8, "WATCH '12'")], ["all 10: a", "all 12:"]),
    # ------------------------------------------------------------------ pages
    (
        "pages",
        [page("10", "a", token="t1"), page("10", "b", token="t2"), page("10", "c")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "PAGE t2 500 -"), (0, "WATCH '10'")],
        ["all 10: a b c"],
    ),
    (
        "pages of several versions: the first counts",
        [page("10", "a", token="t1"), page("12", "b")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "WATCH '10'")],
        ["all 10: a b"],
    ),
    (
        "pages at first: pages later",
        [page("10", "a", token="t1"), page("10"), [StreamBrokenError("x")], page("20", "b", token="t2"), page("20", "c")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "WATCH '10'"), (0.8, "LIST '' 500"), (0.8, "PAGE t2 500 -"), (0.8, "WATCH '20'")],
        ["all 10: a", "all 20: b c"],
    ),
    (
        "pages of a newest list only: no limit later",
        [START, EXPIRED, page("20", "a", token="t1"), page("20"), [StreamBrokenError("x")]],
        [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "PAGE t1 500 -"), (0, "WATCH '20'"), (0.8, "LIST '20' all")],
        ["all 10: a", "all 20: a"],
    ),
    (
        "the first expired token",
        [page("10", "a", "b", token="t1"), NO_TOKEN, page("76", "a", token="t2"), page("76", "c")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "LIST '' 500"), (0, "PAGE t2 500 -"), (0, "WATCH '76'")],
        ["all 76: a c"],
    ),
    (
        "the second expired token",
        [page("10", "a", "b", token="t1"), NO_TOKEN, page("76", "a", token="t2"), NO_TOKEN, page("80", "a", "d")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "LIST '' 500"), (0, "PAGE t2 500 -"), (0, "LIST '' all"), (0, "WATCH '80'")],
        ["all 80: a d"],
    ),
    (
        "a server that pages what was to come whole",
        [page("10", token="t1"), NO_TOKEN, page("76", token="t2"), NO_TOKEN, page("80", token="t3"), NO_TOKEN, page("90", "a")],
        [FIRST, (0, "PAGE t1 500 -"), (0, "LIST '' 500"), (0, "PAGE t2 500 -"), (0, "LIST '' all"), (0, "PAGE t3 all -"), (0, "LIST '' 500"), (0, "WATCH '90'")],
        ["all 90: a"],
    ),
    (
        "a page fails otherwise",
        [page("10", "a", token="t1"), ApiError("no", status=503), page("12", "b")],
        [FIRST, (0, "PAGE t1 500 -"), (0.8, "LIST '' 500"), (0.8, "WATCH '12'")],
        ["all 12: b"],
    ),
    ("a list without version", [page("", "a"), START], [FIRST, (0.8, "LIST '' 500"), (0.8, "WATCH '10'")], ["all 10: a"]),
    ("a later list without version", [START, EXPIRED, page(""), page("12")], [FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0.8, "LIST '' 500"), (0.8, "WATCH '12'")], ["all 10: a", "all 12:"]),
    (
        "the same token again",
        [page("10", "a", token="t1"), page("10", "b", token="t1"), START],
        [FIRST, (0, "PAGE t1 500 -"), (0.8, "LIST '' 500"), (0.8, "WATCH '10'")],
        ["all 10: a"],
    ),
    (
        "tokens in a circle, again and again: at last without pages",
        [page("10", "a", token="t1"), page("10", "b", token="t2"), page("10", "c", token="t1")] * 2 + [START],
        [FIRST, (0, "PAGE t1 500 -"), (0, "PAGE t2 500 -"), (0.8, "LIST '' 500"), (0.8, "PAGE t1 500 -"), (0.8, "PAGE t2 500 -"), (2.4, "LIST '' all"), (2.4, "WATCH '10'")],
        ["all 10: a"],
    ),
    (
        "the same page under another token",
        [page("10", "a", token="t1"), page("10", "a"), START],
        [FIRST, (0, "PAGE t1 500 -"), (0.8, "LIST '' 500"), (0.8, "WATCH '10'")],
        ["all 10: a"],
    ),
    # ------------------------------------------------------------------ the check of the server's version
    (
        "deaf, restored",
        [START, [Bookmark("12")], [...], page("5", "x"), page("5", "z")],
        [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'"), (300, "LIST '' 1"), (300, "LIST '' 500"), (300, "WATCH '5'")],
        ["all 10: a", "bookmark 12", "all 5: z"],
    ),
    (
        "deaf, all is well",
        [START, [Bookmark("12")], [...], page("12"), [...], page("13")],
        [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'"), (300, "LIST '' 1"), (300, "WATCH '12'"), (600, "LIST '' 1"), (600, "WATCH '12'")],
        ["all 10: a", "bookmark 12"],
    ),
    (
        "deaf, the probe fails",
        [START, [Bookmark("12")], [...], ApiError("no", status=503)],
        [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'"), (300, "LIST '' 1"), (300.8, "WATCH '12'")],
        ["all 10: a", "bookmark 12"],
    ),
    (
        "an unidentifiable object is no bookmark of the server's",
        [START, [Bookmark("12", unidentifiable=1)], [...]],
        [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'"), (300, "WATCH '12'")],
        ["all 10: a", "bookmark 12"],
    ),
    ("quiet, without bookmarks ever", [START, [...], [...]], [FIRST, (0, "WATCH '10'"), (300, "WATCH '10'"), (600, "WATCH '10'")], ["all 10: a"]),
    ("quiet, but cut short", [START, [Bookmark("12")], [200]], [FIRST, (0, "WATCH '10'"), (0, "WATCH '12'"), (200, "WATCH '12'")], ["all 10: a", "bookmark 12"]),
    # ------------------------------------------------------------------ silence
    (
        "three bookmarks, three missing",
        [START, [60, Bookmark("12"), 60, Bookmark("13"), 60, Bookmark("14"), FOREVER]],
        [FIRST, (0, "WATCH '10'"), (390.8, "WATCH '14'")],
        ["all 10: a", "bookmark 12", "bookmark 13", "bookmark 14"],
    ),
    (
        "two bookmarks, silence",
        [START, [60, Bookmark("12"), 60, Bookmark("13"), FOREVER]],
        [FIRST, (0, "WATCH '10'")],
        ["all 10: a", "bookmark 12", "bookmark 13"],
    ),
]  # fmt: skip


@pytest.mark.quick_cases(8)
@pytest.mark.parametrize(
    ("answers", "requests", "store_calls"), [row[1:] for row in ROWS], ids=[row[0] for row in ROWS]
)
async def test_reflector_rewatches_or_relists_according_to_the_response(
    answers: list[Any], requests: list[tuple[float, str]], store_calls: list[str]
) -> None:
    """When the server responds as scripted in a row of the table `ROWS`, the reflector should make exactly that row's
    requests and store updates. For example, a first 410 should cause an immediate relist.
    """
    async with running(Source([*answers])) as one:
        await one.until(890)
        assert one.source.calls == [(pytest.approx(time), text) for time, text in requests]
        assert [call.rstrip() for call in one.store.calls] == [call.rstrip() for call in store_calls]
        assert not one.source.answers


STREAMED: list[Row] = [
    (
        "marked",
        [[item("a", "7"), item("b", "3"), final_bookmark("10"), item("c", "11")]],
        [STREAM, (0, "WATCH '11'")],
        ["all 10: a b", "item c 11"],
    ),
    ("empty", [[final_bookmark("10"), ...]], [STREAM, (300, "WATCH '10'")], ["all 10:"]),
    ("withheld before the mark is present", [[item("a", "7"), withheld("b", "8"), final_bookmark("10")]], [STREAM, (0, "WATCH '10'")], ["all 10: a b!"]),
    ("bad, then good before the mark", [[withheld("b", "8"), item("b", "9"), final_bookmark("10")]], [STREAM, (0, "WATCH '10'")], ["all 10: b"]),
    ("deleted before the mark is gone", [[item("a", "7"), item("b", "8"), deleted("a", "9"), final_bookmark("10")]], [STREAM, (0, "WATCH '10'")], ["all 10: b"]),
    ("a mark without version", [[item("a", "7"), final_bookmark("")], [final_bookmark("10")]], [STREAM, (0.8, "STREAM ''"), (0.8, "WATCH '10'")], ["all 10:"]),
    ("a bookmark without the mark does not end it", [[item("a", "7"), Bookmark("8"), item("b", "9"), final_bookmark("10")]], [STREAM, (0, "WATCH '10'")], ["all 10: a b"]),
    (
        "a broken stream starts anew",
        [[item("a", "7"), Bookmark("8"), ApiError("reset")], [item("b", "9"), final_bookmark("10")]],
        [STREAM, (0.8, "STREAM ''"), (0.8, "WATCH '10'")],
        ["all 10: b"],
    ),
    *[
        (
            f"refused with {status}",
            [ApiError("sendInitialEvents is forbidden", status=status), START, EXPIRED, page("20", "b")],
            [STREAM, FIRST, (0, "WATCH '10'"), (0, "LIST '' 500"), (0, "WATCH '20'")],
            ["all 10: a", "all 20: b"],
        )
        for status in (400, 405, 422)
    ],
    (
        "two ends without the mark",
        [[item("a", "7")], [item("a", "7")], START, EXPIRED, page("20")],
        [STREAM, (0.8, "STREAM ''"), (2.4, "LIST '' 500"), (2.4, "WATCH '10'"), (2.4, "LIST '' 500"), (2.4, "WATCH '20'")],
        ["all 10: a", "all 20:"],
    ),
    (
        "two streams cut before the mark",
        [[item("a", "7"), ApiError("reset")], [ConnectionResetError("reset")], START],
        [STREAM, (0.8, "STREAM ''"), (2.4, "LIST '' 500"), (2.4, "WATCH '10'")],
        ["all 10: a"],
    ),
    (
        "60 s of silence",
        [[5, item("a", "7"), FOREVER], START, EXPIRED],
        [STREAM, (65, "LIST '' 500"), (65, "WATCH '10'"), (65, "LIST '' 500")],
        ["all 10: a"],
    ),
    ("59 s of silence", [[59, item("a", "7"), 59, final_bookmark("10"), 200, item("b", "11")]], [STREAM, (318, "WATCH '11'")], ["all 10: a", "item b 11"]),
    (
        "may list but not watch",
        [ApiError("no", status=403), START, ApiError("no", status=403)],
        [STREAM, (0.8, "LIST '' 500"), (0.8, "WATCH '10'"), (2.4, "WATCH '10'")],
        ["all 10: a"],
    ),
    (
        "overloaded",
        [ApiError("no", status=429), ApiError("no", status=429), [item("a", "7"), final_bookmark("10")]],
        [STREAM, (0.8, "STREAM ''"), (2.4, "STREAM ''"), (2.4, "WATCH '10'")],
        ["all 10: a"],
    ),
    (
        "expired later",
        [[item("a", "7"), final_bookmark("10")], EXPIRED, [item("b", "19"), final_bookmark("20")]],
        [STREAM, (0, "WATCH '10'"), (0, "STREAM ''"), (0, "WATCH '20'")],
        ["all 10: a", "all 20: b"],
    ),
    (
        "an event lost later",
        [[final_bookmark("10"), StreamBrokenError("x")], [item("b", "19"), final_bookmark("20")]],
        [STREAM, (0.8, "STREAM '10'"), (0.8, "WATCH '20'")],
        ["all 10:", "all 20: b"],
    ),
    (
        "broken right after the mark: no unmarked end",
        [[final_bookmark("10"), ApiError("reset")], [StreamBrokenError("x")], [ApiError("reset")], [final_bookmark("20")]],
        [STREAM, (0.8, "WATCH '10'"), (2.4, "STREAM '10'"), (5.6, "STREAM '10'"), (5.6, "WATCH '20'")],
        ["all 10:", "all 20:"],
    ),
]  # fmt: skip


@pytest.mark.parametrize(
    ("answers", "requests", "store_calls"), [row[1:] for row in STREAMED], ids=[row[0] for row in STREAMED]
)
async def test_streaming_list_fills_the_store_or_falls_back_to_a_list(
    answers: list[Any], requests: list[tuple[float, str]], store_calls: list[str]
) -> None:
    """When the reflector starts with a streaming list (WatchList), it should fill the store once the initial-events-end
    bookmark arrives. If the server forbids the watch or never sends that bookmark, the reflector should fall back to an
    ordinary LIST.
    """
    async with running(Source([*answers]), initial_list="stream") as one:
        await one.until(590)
        assert one.source.calls == [(pytest.approx(time), text) for time, text in requests]
        assert one.store.calls == store_calls
        assert not one.source.answers


@pytest.mark.quick_cases(17)
@pytest.mark.parametrize(
    "error",
    [
        *(
            ApiError("no", status=status)
            for status in (0, 400, 401, 403, 404, 405, 410, 418, 422, 429, 500, 502, 503, 504)
        ),
        TimeoutError(),
        ConnectionResetError("reset"),
        ValueError("of a strict source"),
    ],
    ids=repr,
)
@pytest.mark.parametrize("opened", [False, True])
@pytest.mark.parametrize("initial_list", ["stream", "auto"])
async def test_three_failed_streaming_lists_fall_back_to_a_list(
    error: Exception, opened: bool, initial_list: Literal["stream", "auto"]
) -> None:
    """When streaming lists (WatchList) keep failing, whatever the error, the reflector should fall back to an ordinary
    LIST after at most three attempts.
    """
    streams = repeat([item("a", "7"), error] if opened else error)
    async with running(AnyServer([], lists=repeat(START), streams=streams), initial_list=initial_list) as one:
        await one.until(10)
        texts = [text for _, text in one.source.calls]
        assert one.store.calls[0] == "all 10: a"
        assert sum(text.startswith("STREAM") for text in texts) <= 3
        assert len([text for text in texts if text.startswith("LIST")]) >= 1


async def test_auto_falls_back_after_ten_silent_seconds() -> None:
    """When `initial_list="auto"` tries a streaming list (WatchList) and the server sends nothing for 10 s, the
    reflector should fall back to a LIST.
    """
    async with running(Source([[FOREVER], START]), initial_list="auto") as one:
        await one.until(60)
        assert one.source.calls == [STREAM, (10, "LIST '' 500"), (10, "WATCH '10'")]


async def test_unidentifiable_objects_are_counted() -> None:
    """When a list or watch contains objects without a readable namespace/name, the reflector should count them, so that
    the cache knows that it is incomplete.
    """
    pages: list[Page[KubeObject]] = [Page([], "10", "t", unidentifiable=1), Page([], "10", "", unidentifiable=2)]
    async with running(Source([*pages, [Bookmark("11", unidentifiable=1)]])) as one:
        await one.until(1)
        assert one.store.unidentifiable == 4
    async with running(
        Source([[Bookmark("7", unidentifiable=1), item("a", "8"), final_bookmark("10")]]), initial_list="stream"
    ) as one:
        await asyncio.sleep(1)
        assert one.store.unidentifiable == 1
        assert one.source.calls[1][1] == "WATCH '10'"


# ---------------------------------------------------------------------- ends


@pytest.mark.parametrize(
    ("answers", "initial_list"),
    [
        ([5, START], "list"),
        ([5, Page([], "10")], "list"),
        ([[5, item("a", "7"), final_bookmark("10"), FOREVER]], "stream"),
    ],
)
async def test_store_error_during_a_list_stops_the_reflector(
    answers: list[Any], initial_list: Literal["list", "stream"]
) -> None:
    """When the store raises an exception while it takes in the listed objects, the reflector should stop with that
    exception instead of retrying.
    """
    bug = RuntimeError("a bug")
    with pytest.raises(RuntimeError, match="a bug") as caught:
        async with running(Source([*answers]), initial_list=initial_list) as one:
            one.store.error = bug
            waiting = asyncio.create_task(one.reflector.relist())
            await asyncio.sleep(6)
            assert one.task.done()
    assert caught.value is bug
    with pytest.raises(InformerError, match="stopped"):
        await waiting


@pytest.mark.parametrize("event", [item("b", "11"), withheld("b", "11"), deleted("a", "11"), Bookmark("11")], ids=str)
async def test_store_error_during_an_event_stops_the_reflector(event: Any) -> None:
    """When the store raises an exception while applying a watch event, the reflector should close the watch and stop
    with that exception.
    """
    source = Source([START, [5, event, FOREVER]])
    bug = RuntimeError("a bug")
    with pytest.raises(RuntimeError, match="a bug") as caught:
        async with running(source) as one:
            await one.until(1)
            one.store.error = bug
            await one.until(6)
            assert source.open == 0
    assert caught.value is bug


@pytest.mark.quick_cases(16)
@pytest.mark.parametrize("turns", range(30))
@pytest.mark.parametrize("initial_list", ["list", "stream"])
async def test_cancellation_at_any_point_leaves_nothing_open(
    turns: int, initial_list: Literal["list", "stream"]
) -> None:
    """When the reflector is cancelled in any iteration of the event loop, it should stop at once and close its watch."""
    answers = {
        "list": [page("10", "a", token="t"), page("10", "b"), [item("c", "11"), item("d", "12")], EXPIRED, START],
        "stream": [
            [item("a", "9"), final_bookmark("10"), item("c", "11")],
            EXPIRED,
            [item("a", "9"), final_bookmark("20")],
        ],
    }[initial_list]
    source = Source([*answers])
    before = asyncio.all_tasks()
    async with running(source, initial_list=initial_list):
        for _ in range(turns):
            await asyncio.sleep(0)
    assert source.open == 0
    assert asyncio.all_tasks() == before
    calls = len(source.calls)
    await asyncio.sleep(1000)
    assert len(source.calls) == calls
