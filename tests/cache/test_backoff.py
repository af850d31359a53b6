"""`informer.backoff`: how long to wait before the next request."""

import asyncio
import logging
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer._cache.backoff import RETRY_AFTER_CAP, Limiter, RetryDelays
from informer.testing._virtual import run


def test_delay_doubles_up_to_30_seconds() -> None:
    """When the reflector's requests keep failing, its retry delay should start at 0.8 s and double each time, up to 30
    s before jitter.
    """
    backoff = RetryDelays(rng=lambda: 0.0)
    assert [backoff.next() for _ in range(8)] == [0.8, 1.6, 3.2, 6.4, 12.8, 25.6, 30.0, 30.0]


def test_jitter_lengthens_each_delay_by_a_random_fraction() -> None:
    """When the random number generator returns 0.75, `RetryDelays` should lengthen each delay by 75 % as jitter."""
    backoff = RetryDelays(rng=lambda: 0.75)
    assert [backoff.next() for _ in range(2)] == [pytest.approx(1.4), pytest.approx(2.8)]


@pytest.mark.long
@given(st.lists(st.floats(0, 1, exclude_max=True), min_size=1, max_size=2000).map(iter), st.data())
def test_delay_stays_within_bounds_for_any_number_of_failures(chances: Iterator[float], data: st.DataObject) -> None:
    """When as many as 1,200 requests fail in a row, the exponential backoff should level off at 30 to 60 s, including
    jitter, instead of overflowing.
    """
    backoff = RetryDelays(rng=lambda: next(chances, 0.5))
    for step in range(data.draw(st.sampled_from([1, 5, 50, 1200]))):
        low = min(30.0, 0.8 * 2.0 ** min(step, 10))
        assert low <= backoff.next() <= 2 * low


@pytest.mark.long
@given(st.floats(1000, 1e7), st.floats(0, 1, exclude_max=True))
def test_watch_of_exactly_healthy_after_counts_as_healthy(opened: float, chance: float) -> None:
    """When a watch stays open for exactly `healthy_after` seconds, the minimum that resets the backoff, `RetryDelays`
    should count it as healthy despite floating-point rounding.
    """
    backoff = RetryDelays(rng=lambda: chance)
    for _ in range(8):
        backoff.next()
    assert backoff.survived((opened + backoff.healthy_after) - opened)


@given(st.floats(allow_nan=True, allow_infinity=True), st.floats(0, 1, exclude_max=True))
def test_any_retry_after_gives_a_bounded_delay(seconds: float, chance: float) -> None:
    """When Retry-After is an arbitrary number, `RetryDelays` should return a delay between 0.8 s and about five
    minutes.
    """
    delay = RetryDelays(rng=lambda: chance).next(seconds)
    assert 0.8 <= delay <= RETRY_AFTER_CAP + 1


@pytest.mark.parametrize(("retry_after", "low"), [(7.0, 7.0), (0.1, 0.8), (0.0, 0.8), (299.0, 299.0), (86400.0, 300.0)])
def test_retry_after_is_a_floor(retry_after: float, low: float) -> None:
    """When the server sends Retry-After, `RetryDelays` should use the longer of that value (capped at five minutes) and
    its own backoff delay, and add jitter.
    """
    assert RetryDelays(rng=lambda: 0.0).next(retry_after) == low
    assert RetryDelays(rng=lambda: 0.9).next(retry_after) > low


def test_capped_retry_after_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    """When Retry-After exceeds the cap of 300 s, `RetryDelays` should log that it waits less than the server asked. A
    value within the cap is not logged.
    """
    with caplog.at_level(logging.DEBUG):
        RetryDelays().next(300.0)
        assert not caplog.records
        RetryDelays().next(86400.0)
    assert [record.getMessage() for record in caplog.records] == ["the server asks to wait 86400 s; waiting 300 s"]


@pytest.mark.parametrize(
    ("steps", "retry_after", "lived", "reset"),
    [
        (0, None, 9.9, False),
        (0, None, 10.0, True),
        (1, None, 9.9, False),
        (1, None, 10.0, True),
        # The last delay was longer than ten seconds, so a watch has to live longer than that.
        (6, None, 25.0, False),
        (6, None, 25.7, True),
        (8, None, 29.9, False),
        (8, None, 30.1, True),
        (1, 120.0, 60.0, False),
        (1, 120.0, 121.0, True),
    ],
)
def test_long_enough_watch_resets_the_backoff(steps: int, retry_after: float | None, lived: float, reset: bool) -> None:
    """When a watch stays open for at least 10 s, and for longer than the previous retry delay, `RetryDelays` should
    reset its exponential backoff. A shorter watch should not reset the backoff.
    """
    backoff = RetryDelays(rng=lambda: 0.0)
    for _ in range(steps):
        backoff.next(retry_after)
    assert backoff.survived(lived) is reset
    assert backoff.next() == (0.8 if reset else min(30.0, 0.8 * 2**steps))


@pytest.mark.parametrize(
    ("seconds", "fail", "resets"), [(12.0, True, [3]), (8.0, False, [4]), (8.0, True, []), (7.0, False, [])]
)
def test_short_watches_add_up_to_reset_the_backoff(seconds: float, fail: bool, resets: list[int]) -> None:
    """When the server recovers but every watch is short, the backoff should still reset once the watches have been open
    long enough in total. Watches that each fail after a few seconds should not reset it.
    """
    backoff = RetryDelays(rng=lambda: 0.0)
    for _ in range(2 if resets else 1):
        for _ in range(8):
            backoff.next()
        found = []
        for number in range(1, 5):
            if backoff.survived(seconds):
                found.append(number)
                break
            if fail:
                backoff.on_failure()
        assert found == resets


def test_backoff_allows_40_to_50_requests_in_a_half_hour_outage() -> None:
    """When the API server is down for 30 minutes, the reflector's backoff should allow only 40 to 50 requests, which is
    no more than client-go sent before 0.36.
    """
    backoff = RetryDelays(rng=lambda: 0.5)
    time, attempts = 0.0, 0
    while time < 1800:
        time += backoff.next()
        backoff.survived(0.0)
        attempts += 1
    assert 40 <= attempts <= 50


# ---------------------------------------------------------------------- the limiter


async def test_rate_limit_allows_a_burst_of_five_then_one_per_period() -> None:
    """When requests arrive continuously, the reflector's rate limiter should allow five at once, and then one every 6
    s.
    """
    limiter, time = Limiter(), asyncio.get_running_loop().time
    begin = time()
    starts = []
    for _ in range(9):
        await limiter.wait()
        starts.append(time() - begin)
    assert starts == [0, 0, 0, 0, 0, 6, 12, 18, 24]


async def test_rate_limiter_burst_does_not_grow_while_idle() -> None:
    """When the reflector's rate limiter has been idle for an hour, it should allow only its usual burst of five
    requests, and delay the rest.
    """
    limiter, time = Limiter(), asyncio.get_running_loop().time
    for _ in range(5):
        await limiter.wait()
    await asyncio.sleep(3600)
    begin = time()
    for _ in range(7):
        await limiter.wait()
    assert time() - begin == 12


async def test_concurrent_waiters_are_released_one_by_one() -> None:
    """When several tasks wait on a rate limiter that allows one request every 6 s, they should proceed 6 s apart
    instead of all at once.
    """
    limiter, time = Limiter(burst=1), asyncio.get_running_loop().time
    begin = time()
    starts = []

    async def one() -> None:
        await limiter.wait()
        starts.append(time() - begin)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(4):
            tasks.create_task(one())
    assert starts == [0, 6, 12, 18]


@given(
    burst=st.integers(1, 6),
    period=st.floats(0.1, 20),
    pauses=st.lists(st.one_of(st.just(0.0), st.floats(0, 40)), max_size=30),
)
def test_rate_limit_holds_for_any_timing(burst: int, period: float, pauses: list[float]) -> None:
    """When requests arrive at random times, the token bucket `Limiter(burst, period)` should allow at most `burst`
    requests at once, plus one for every `period` seconds.
    """

    async def main() -> None:
        limiter, time = Limiter(burst=burst, period=period), asyncio.get_running_loop().time
        starts: list[float] = []
        for pause in pauses:
            await asyncio.sleep(pause)
            asked = time()
            await limiter.wait()
            starts.append(time())
            # Nor does anybody wait without need.
            assert time() == pytest.approx(asked) or len(starts) > burst
        for first in range(len(starts)):
            for last in range(first, len(starts)):
                assert last - first + 1 <= burst + (starts[last] - starts[first]) / period + 1e-6

    run(main())
