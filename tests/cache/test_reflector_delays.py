"""How long the reflector waits between requests: backoff, Retry-After and the limiter."""

import asyncio
from itertools import pairwise, repeat

import pytest

from informer._cache.backoff import Limiter
from informer._core.errors import ApiError, StreamBrokenError
from informer._listerwatcher.protocol import WatchOptions
from tests.cache.reflecting import (
    EXPIRED,
    FIRST,
    NO_TOKEN,
    START,
    AnyServer,
    Source,
    item,
    page,
    running,
)


@pytest.mark.parametrize(("retry_after", "second"), [(7.0, 7.0), (0.5, 0.8), (86400.0, 300.0)])
async def test_retry_after_is_honored_up_to_five_minutes(retry_after: float, second: float) -> None:
    """When a 429 has a Retry-After, the reflector should wait for the longer of that time and its own backoff delay,
    but at most five minutes.
    """
    refusal = ApiError("no", status=429, retry_after=retry_after)
    async with running(Source([refusal, refusal, START])) as one:
        await one.until(700)
        times = [time for time, _ in one.source.calls]
        assert times[:3] == [0, pytest.approx(second), pytest.approx(second + max(second, 1.6))]


async def test_lists_and_watches_share_one_backoff() -> None:
    """When first lists and then watches fail, the reflector should keep doubling one shared retry delay, up to 30 s,
    instead of starting a new backoff for the watches.
    """
    no = ApiError("no", status=503)
    async with running(Source([no, no, START, no, [StreamBrokenError("x")], no, no, no, no])) as one:
        await one.until(200)
        times = [time for time, _ in one.source.calls]
        # The last is the overdue list, once the watch before it has proved the server healthy.
        assert times == pytest.approx([0, 0.8, 2.4, 2.4, 5.6, 12.0, 24.8, 50.4, 80.4, 110.4, 140.4])


@pytest.mark.parametrize(("lived", "delay"), [(9, 3.2), (10, 0.8), (100, 0.8)])
async def test_healthy_watch_resets_the_backoff(lived: float, delay: float) -> None:
    """When a watch stays open for 10 s before it fails, the reflector should restart its backoff at the shortest delay.
    After a watch of only 9 s, the delay should keep growing.
    """
    no = ApiError("no", status=503)
    async with running(Source([no, no, START, [lived, no]])) as one:
        await one.until(150)
        assert one.source.calls[-1] == (pytest.approx(2.4 + lived + delay), "WATCH '10'")


async def test_failing_watches_cause_ever_rarer_relists() -> None:
    """When every watch fails without advancing the resource version, the reflector should back off, and relist after
    the third failure, after the sixth, and then every 10 minutes.
    """
    broken = [item("b", "11"), ApiError("reset")]
    async with running(AnyServer([], lists=repeat(page("11", "a", "b")), streams=repeat(broken))) as one:
        await one.until(3600)
        calls = one.source.calls
        assert [text for _, text in calls[:9]] == [
            FIRST[1],
            *["WATCH '11'"] * 3,
            "LIST '11' all",
            *["WATCH '11'"] * 3,
            "LIST '' 500",
        ]
        assert len(calls) < 140
        lists = [time for time, text in calls if text.startswith("LIST")]
        assert len(lists) <= 9
        assert all(600 <= later - earlier < 640 for earlier, later in pairwise(lists[2:]))


async def test_jitter_spreads_retries_and_watch_timeouts() -> None:
    """When two reflectors get the same 503 errors, jitter should make them retry at different times and request
    different watch timeouts.
    """
    times, timeouts = [], []
    for chance in (0.25, 0.75):
        begin = asyncio.get_running_loop().time() - 1000.0
        source = Source([ApiError("no", status=503)] * 2 + [START])
        async with running(source, chance=chance):
            await asyncio.sleep(20)
        times.append([round(time - begin, 3) for time, _ in source.calls])
        assert isinstance(source.options[-1], WatchOptions)
        timeouts.append(source.options[-1].timeout)
    assert times == [[0, 1.0, 3.0, 3.0], [0, 1.4, 4.2, 4.2]]
    assert timeouts == [375, 525]


async def test_watches_that_end_at_once_are_rate_limited() -> None:
    """When the server ends every watch immediately, the reflector should send at most ten requests in 30 s."""
    source = Source([START, *[[]] * 500])
    async with running(source, limiter=Limiter()) as one:
        await one.until(30)
        assert 3 < len(source.calls) <= 10


async def test_rate_limit_applies_without_failures() -> None:
    """When the server cleanly closes every watch right after one event, the reflector should rate-limit its reconnects
    instead of spinning, even though no request has failed.
    """
    source = Source([START, *[[item("b", "11")]] * 500])
    async with running(source, limiter=Limiter()) as one:
        await one.until(61)
        assert [time for time, _ in source.calls] == [0, 0, 0, 0, 0, *range(6, 61, 6)]


async def test_rate_limit_counts_lists_but_not_pages() -> None:
    """When a LIST has 50 pages, the reflector's client-side rate limiter should count it as one request. A LIST that
    restarts from its first page should count again.
    """
    many = [page("10", token=f"t{number}") for number in range(50)]
    source = Source([*many, NO_TOKEN, *many, NO_TOKEN, page("20"), *[[item("b", "11")]] * 4])
    async with running(source, limiter=Limiter()) as one:
        await one.until(20)
        starts = [(time, text) for time, text in source.calls if not text.startswith("PAGE")]
        assert starts == [
            (0, "LIST '' 500"),
            (0, "LIST '' 500"),
            (0, "LIST '' all"),
            (0, "WATCH '20'"),
            (0, "WATCH '11'"),
            (6, "WATCH '11'"),
            (12, "WATCH '11'"),
            (18, "WATCH '11'"),
        ]


async def test_endless_empty_pages_fail_the_list() -> None:
    """When the server sends endless empty pages, each with a new continue token, the reflector should abandon the LIST
    after 100 pages, and retry it with exponential backoff.
    """
    pages = iter([page("10", token=f"t{number}") for number in range(10_000)])
    async with running(AnyServer([], lists=pages)) as one:
        await one.until(60)
        starts = [time for time, text in one.source.calls if text.startswith("LIST")]
        assert starts == pytest.approx([0, 0.8, 2.4, 5.6, 12.0, 24.8, 50.4])
        assert len(one.source.calls) == 100 * len(starts)


async def test_a_few_empty_pages_are_accepted() -> None:
    """When a paginated LIST starts with 90 empty pages, the reflector should follow their continue tokens and sync
    normally.
    """
    async with running(Source([*(page("10", token=f"t{number}") for number in range(90)), START])) as one:
        await one.until(1)
        assert one.store.calls == ["all 10: a"]


async def test_only_consecutive_empty_pages_count_toward_the_limit() -> None:
    """When a paginated LIST has hundreds of empty pages, but at most 99 in a row, the reflector should sync. It
    abandons a LIST only after 100 consecutive empty pages.
    """
    pages = [page("10", *([] if number % 100 else [f"p{number}"]), token=f"t{number}") for number in range(300)]
    async with running(Source([*pages, START])) as one:
        await one.until(1)
        assert one.store.calls == ["all 10: p0 p100 p200 a"]


async def test_watches_that_break_early_do_not_reset_the_backoff() -> None:
    """When every watch delivers an event but fails after only 6 s, the reflector should keep increasing its retry delay
    instead of treating the server as recovered.
    """
    watches = [[6, item("a", str(version)), ApiError("reset")] for version in (11, 12, 13)]
    async with running(Source([START, *watches])) as one:
        await one.until(30)
        assert [time for time, _ in one.source.calls] == pytest.approx([0, 0, 6.8, 14.4, 23.6])


@pytest.mark.parametrize(("delay", "watched"), [(5, 25), (40, 40), (200, 60)])
async def test_watch_resumes_before_a_failed_relist_is_retried(delay: float, watched: float) -> None:
    """When a periodic relist gets a 429 with Retry-After, the reflector should wait as asked, then watch for a while to
    let the cache catch up, and only then retry the LIST.
    """
    source = Source([START, [...], ApiError("no", status=429, retry_after=delay)])
    async with running(source, relist_period=30.0) as one:
        await one.until(400)
        assert source.calls[3:] == [(27 + delay, "WATCH '10'"), (27 + delay + watched, "LIST '' 500")]


@pytest.mark.parametrize(
    ("status", "retry_after", "retried"), [(503, None, 0.1), (429, None, 0.8), (429, 0.5, 0.5), (503, 86400, 300)]
)
async def test_retry_now_honors_the_delay_of_an_overloaded_server(
    status: int, retry_after: float | None, retried: float
) -> None:
    """When a caller tries to skip the reflector's backoff with `retry_now()`, the reflector should keep waiting only if
    the server asked it to slow down with a 429 or Retry-After.
    """
    async with running(Source([ApiError("no", status=status, retry_after=retry_after)])) as one:
        await one.until(0.1)
        one.reflector.retry_now()
        await one.until(400)
        assert [time for time, _ in one.source.calls] == pytest.approx([0, retried])


async def test_repeated_410_relists_with_backoff() -> None:
    """When every WATCH answers 410 at once, LISTs should be spaced by growing delays: no more than 8 in a minute."""
    source = Source([answer for number in range(200) for answer in (page(str(number + 1)), [EXPIRED])])
    async with running(source, limiter=Limiter()) as one:
        await one.until(60)
        assert 4 <= sum("LIST" in text for _, text in source.calls) <= 8
