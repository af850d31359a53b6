"""What the reflector accepts as a sign of a working watch, and when it reconnects or lists instead."""

import asyncio
import math
from unittest.mock import patch

import pytest

from informer import ApiError, Bookmark
from informer._cache.idle_timeout import IdleTimeout
from informer._cache.list_schedule import RELIST_RETRY_SECONDS
from tests.cache.reflecting import FIRST, FOREVER, START, Running, Source, item, page, running

DOWN = ApiError("the connection broke", reason="ConnectionError")
WITH_BOOKMARK = [Bookmark("10"), ...]


def last_contact(run: Running) -> float:
    """Return the time of the last contact, on the same scale as `Source.calls`."""
    return round(run.connection.last_contact - 1000, 6)


def list_times(source: Source) -> list[float]:
    """Return the times of all lists, without the version checks."""
    return [time for time, call in source.calls if call.startswith("LIST") and not call.endswith(" 1")]


async def test_reconnect_replaces_only_a_watch_that_is_silent_for_long_enough() -> None:
    """When `Reflector.reconnect(silent_for=10)` is called, it should reopen the watch only if nothing has arrived for
    10 s. The new watch should request the full `timeoutSeconds` again.
    """
    source = Source([START])
    async with running(source) as run:
        run.reflector.reconnect(silent_for=10)
        for time in (9, 10, 11):
            await run.until(time)
            run.reflector.reconnect(silent_for=10)
    assert source.calls == [FIRST, (0, "WATCH '10'"), (10, "WATCH '10'")]
    assert source.options[2].timeout == source.options[1].timeout


@pytest.mark.parametrize("responses", [[[50, DOWN]], [WITH_BOOKMARK, [...], DOWN]], ids=["watch", "version check"])
async def test_failure_does_not_postpone_the_periodic_list(responses: list) -> None:
    """When a reflector is configured to relist periodically and a request fails between two relists, the next relist
    should still happen on schedule.
    """
    source = Source([START, *responses])
    async with running(source, relist_period=1000) as run:
        await run.until(901)
    assert list_times(source) == [0, 900]


async def test_failed_periodic_list_is_retried_with_exponential_backoff() -> None:
    """When a periodic relist keeps failing, the reflector should retry it after 60 s, and then after another 120 s."""
    source = Source([START, FOREVER, DOWN, FOREVER, DOWN])
    async with running(source, relist_period=1000) as run:
        await run.until(901 + 3 * RELIST_RETRY_SECONDS)
    assert list_times(source) == [0, 900, 900 + RELIST_RETRY_SECONDS, 900 + 3 * RELIST_RETRY_SECONDS]


@pytest.mark.parametrize(("silent_watch", "contact"), [([...], 600), ([..., DOWN], 300)])
async def test_cache_counts_as_fresh_only_if_an_idle_watch_ended_without_error(
    silent_watch: list, contact: float
) -> None:
    """When a watch delivered no events and the server's resourceVersion turns out to be unchanged, the reflector should
    consider its cache up to date only if that watch ended without an error.
    """
    source = Source([START, WITH_BOOKMARK, silent_watch, page("10"), *[DOWN] * 10])
    async with running(source) as run:
        await run.until(605)
        assert source.calls[3][1] == "LIST '' 1"
        assert last_contact(run) == contact


async def test_watches_that_open_and_then_fail_stop_counting_as_a_sign_of_life() -> None:
    """When the server keeps accepting watches that then fail without an event, the reflector should count only the
    first two as a sign of life. Otherwise this server would look healthy forever.
    """
    source = Source([START, [5, DOWN], [5, DOWN]])
    async with running(source) as run:
        await run.until(20)
        _, _, (second_watch, _), _ = source.calls
        assert last_contact(run) == second_watch


@pytest.mark.parametrize(("after", "contact"), [(0.5, 0), (1, 1)])
async def test_bookmark_counts_as_contact_after_one_second(after: float, contact: float) -> None:
    """When a bookmark with an unchanged resource version arrives, the reflector should count it as a sign of life only
    if the watch is at least a second old. During its first second, a watch may only be replaying old events.
    """
    async with running(Source([START, [after, Bookmark("10"), FOREVER]])) as run:
        await run.until(5)
        assert last_contact(run) == contact


async def test_first_change_resets_the_failure_count() -> None:
    """When a watch fails and the next watch delivers an event, the reflector should reset its count of consecutive
    failures at once.
    """
    async with running(Source([START, DOWN, [3, item("a", "11"), FOREVER]])) as run:
        await run.until(2)
        assert run.connection.failures == 1
        await run.until(5)
        assert run.connection.failures == 0


async def test_short_watches_that_make_progress_cause_no_list() -> None:
    """When three watches in a row each deliver a new event and then fail, the reflector should resume from the latest
    event each time, without a relist.
    """
    source = Source([START, *([item("a", version), DOWN] for version in ("11", "12", "13"))])
    async with running(source) as run:
        await run.until(30)
    assert [call for _, call in source.calls[1:]] == ["WATCH '10'", "WATCH '11'", "WATCH '12'", "WATCH '13'"]


@pytest.mark.parametrize(("broken", "failing"), [(1, False), (2, True)])
async def test_opening_a_watch_after_repeated_failures_is_not_yet_a_recovery(broken: int, failing: bool) -> None:
    """When watches have broken repeatedly and a LIST has failed too, the reflector should still report its connection
    as failing after a new watch opens but has delivered nothing yet.
    """
    source = Source([START, DOWN, *[[DOWN]] * (broken - 1), [600, DOWN], DOWN])
    async with running(source) as run:
        await run.until(620)
        assert len(list_times(source)) == 2
        assert source.open == 1
        assert run.connection.failing is failing


@pytest.mark.parametrize("intervals", [(1, 1), (10, 20)])
async def test_missing_bookmarks_are_reported_as_a_timeout(intervals: tuple[int, int]) -> None:
    """When bookmarks arrive regularly and then stop, the reflector should report a Timeout error. Regularly means that
    the intervals are at least a second long and differ by at most a factor of two.
    """
    bookmark, (first, second) = Bookmark("10"), intervals
    async with running(Source([START, [bookmark, first, bookmark, second, bookmark, FOREVER]])) as run:
        await run.until(101)
        assert run.connection.last_error.reason == "Timeout"


async def test_unlimited_silence_sets_no_timer() -> None:
    """When `IdleTimeout.allow(math.inf)` lets a watch stay silent forever, it should schedule no timer on the event
    loop.
    """
    async with IdleTimeout() as idle:
        with patch.object(asyncio.get_running_loop(), "call_at") as call_at:
            idle.allow(math.inf)
    call_at.assert_not_called()
