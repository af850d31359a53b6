"""Deadline: clamp a wake-up to the drain's limit."""

import math
from datetime import UTC, datetime, timedelta, timezone
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eviction import Deadline, PassResults, Requeue
from tests.eviction.evicting import Clock

START = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("start", [0.0, 1000.3, 1e6 + 0.1])
@pytest.mark.parametrize(
    ("timeout", "wanted", "expected"),
    [
        (10, Requeue.after(30), 10.0),
        (10, Requeue.after(2), 2.0),
        (10, Requeue.DONE, 10.0),
        (10, Requeue.NOW, 0.0),
        (timedelta(seconds=10), Requeue.after(30), 10.0),
        (None, Requeue.after(30), 30.0),
        (None, Requeue.DONE, None),
        (0, Requeue.after(30), 30.0),
        (0, Requeue.DONE, None),
    ],
)
def test_clamp_caps_the_requeue_delay_at_the_exact_remaining_time(
    start: float, timeout: Any, wanted: Requeue, expected: float | None
) -> None:
    """When the deadline comes before a requeue is due, `Deadline.clamp` should shorten the delay to exactly the
    remaining time, without a floating-point error.
    """
    deadline = Deadline.since(START, timeout, now=START, clock=Clock(start))
    assert deadline.clamp(wanted).delay == expected


@given(st.floats(0.001, 1e6), st.floats(0, 2e6), st.one_of(st.none(), st.floats(0, 1e6)))
def test_clamp_never_lengthens_and_is_never_negative(timeout: float, elapsed: float, wanted: float | None) -> None:
    """When `Deadline.clamp` limits a requeue delay, the result should be non-negative, and no longer than either the
    original delay or the time left until the deadline. After the deadline, the time since then is the limit.
    """
    clock = Clock(0.0)
    deadline = Deadline.since(START, timeout, now=START, clock=clock)
    clock.advance(elapsed)
    requeue = Requeue.DONE if wanted is None else Requeue.after(wanted)
    delay = deadline.clamp(requeue).delay
    left = deadline.remaining()
    assert left is not None
    assert delay is not None
    assert 0 <= left <= timeout
    assert 0 <= delay <= (left or min(abs(elapsed - timeout), 30))
    assert wanted is None or delay <= wanted
    assert deadline.expired is (left == 0)


def test_deadline_without_a_start_never_expires() -> None:
    """When `Deadline.since` is given None as its start, the deadline should never expire, even with a zero timeout."""
    for zero in ("unlimited", "expired"):
        deadline = Deadline.since(None, 0, zero=zero)
        assert (deadline.expired, deadline.remaining(), deadline.clamp(Requeue.DONE)) == (False, None, Requeue.DONE)


def test_a_start_in_the_future_leaves_at_most_the_whole_timeout() -> None:
    """When the start time is 30 s in the future because of clock skew, a `Deadline` with a 10 s timeout should have 10
    s remaining, not 40 s.
    """
    deadline = Deadline.since(START + timedelta(seconds=30), 10, now=START, clock=Clock())
    assert deadline.remaining() == 10


def test_a_restart_recomputes_from_the_stored_start() -> None:
    """When a `Deadline` is rebuilt from a stored start time, as after a restart, it should subtract the time that has
    already passed from its timeout.
    """
    deadline = Deadline.since(START, 7200, now=START + timedelta(seconds=7195), clock=Clock())
    assert deadline.remaining() == 5
    late = Deadline.since(START, 7200, now=START + timedelta(days=1), clock=Clock())
    assert (late.expired, late.remaining(), late.clamp(Requeue.after(30))) == (True, 0, Requeue.after(30))


@pytest.mark.parametrize("jump", [-86400, 86400])
def test_a_wall_clock_jump_does_not_move_a_deadline_that_exists(jump: float) -> None:
    """When the wall clock jumps, an existing deadline should keep following the monotonic clock."""
    clock = Clock()
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    clock.advance(4)
    assert deadline.remaining() == 6  # the wall clock is not asked again, so there is nothing to jump
    assert Deadline.since(START, 10, now=START + timedelta(seconds=jump), clock=clock).remaining() == (
        10 if jump < 0 else 0
    )


def test_backward_clock_does_not_extend_the_deadline() -> None:
    """When the monotonic clock jumps back an hour after a 10 s `Deadline` is created, `Deadline.remaining` should still
    return 10 s.
    """
    clock = Clock()
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    clock.advance(-3600)
    assert deadline.remaining() == 10


def test_zero_timeout_means_no_time_limit_by_default() -> None:
    """When a drain's deadline is built from a timeout of zero, it should by default mean no time limit. If the caller
    passes `zero="expired"`, the deadline should count as already passed.
    """
    assert not Deadline.since(START, 0, now=START).expired
    assert Deadline.since(START, 0, zero="expired", now=START).expired


def test_time_zones_do_not_matter() -> None:
    """When `Deadline.since` is given a start time and a current time that differ in time zone or span a DST change, it
    should count the time that really elapsed.
    """
    berlin = ZoneInfo("Europe/Berlin")
    before = datetime(2026, 3, 29, 1, 59, tzinfo=berlin)
    after = datetime(2026, 3, 29, 3, 0, tzinfo=berlin)  # one minute later
    assert Deadline.since(before, 600, now=after, clock=Clock()).remaining() == 540
    other = START.astimezone(timezone(timedelta(hours=-7)))
    assert Deadline.since(other, 10, now=START, clock=Clock()).remaining() == 10


@pytest.mark.parametrize(
    ("moment", "is_past"), [("9999-12-31T23:59:59-08:00", False), ("0001-01-01T00:00:00+01:00", True)]
)
def test_first_and_last_dates_are_accepted(moment: str, is_past: bool) -> None:
    """When a time lies outside the years 1 to 9999 in UTC, it should still count as the far past or future."""
    assert Deadline.at(moment, now=START, clock=Clock()).expired is is_past
    assert Deadline.since(moment, 10, now=START, clock=Clock()).expired is is_past


def test_earliest_returns_the_first_deadline() -> None:
    """When `Deadline.earliest` is given several deadlines, it should return the one that expires first. With no
    arguments, it should return a deadline that never expires.
    """
    clock = Clock()
    ten, five, none = (Deadline.since(START, limit, now=START, clock=clock) for limit in (10, 5, None))
    assert Deadline.earliest(ten, none, five) == five
    assert Deadline.earliest(none, none).remaining() is None
    assert Deadline.earliest().clamp(Requeue.DONE) == Requeue.DONE


@pytest.mark.parametrize("timeout", [-1, math.nan, math.inf, True, "10s", timedelta(seconds=-1)])
def test_invalid_timeout_is_rejected(timeout: Any) -> None:
    """When `Deadline.since` is given a timeout such as -1, NaN or "10s", it should raise a ValueError instead of
    creating a deadline that never expires.
    """
    with pytest.raises(ValueError, match="timeout"):
        Deadline.since(START, timeout)


@pytest.mark.parametrize("timeout", [-1, -0.001, timedelta(seconds=-1)])
@pytest.mark.parametrize("zero", ["unlimited", "expired"])
@pytest.mark.parametrize("started_at", [START, None])
def test_negative_timeout_is_rejected_whatever_zero_means(started_at: Any, zero: Any, timeout: Any) -> None:
    """When a timeout is negative, such as a user's lifetime of -1, it should raise and name both remedies."""
    with pytest.raises(ValueError, match=r"must be at least 0, not .*pass None .*Deadline\.at\(moment\)"):
        Deadline.since(started_at, timeout, zero=zero)


@pytest.mark.parametrize(("timeout", "remaining"), [(0, 0), (-0.0, 0), (timedelta(0), 0), (10, 10), (None, None)])
def test_other_timeouts_are_accepted_if_zero_means_expired(timeout: Any, remaining: float | None) -> None:
    """When zero means "expired", it should expire at once for zero, later for a positive timeout, and never for None."""
    assert Deadline.since(START, timeout, zero="expired", now=START, clock=Clock()).remaining() == remaining


def test_deadline_at_a_moment_expires_then() -> None:
    """When `Deadline.at` is given a future moment in any time zone, it should expire exactly then."""
    clock = Clock()
    moment = (START + timedelta(seconds=10)).astimezone(timezone(timedelta(hours=-7)))
    deadline = Deadline.at(moment, now=START, clock=clock)
    assert (deadline.expired, deadline.clamp(Requeue.DONE).delay) == (False, 10)
    clock.advance(10)
    assert (deadline.expired, deadline.clamp(Requeue.DONE).delay) == (True, 0)


def test_deadline_at_a_past_moment_backs_off_although_each_pass_creates_it_again() -> None:
    """When each pass calls `Deadline.at` with the same past moment, it should double the delay up to 30 s."""
    now, delays = START + timedelta(seconds=4), []
    for _ in range(5):
        delays.append(Deadline.at(START, now=now, clock=Clock()).clamp(Requeue.DONE).delay)
        now += timedelta(seconds=delays[-1])
    assert delays == [4, 8, 16, 30, 30]


def test_deadline_at_none_never_expires() -> None:
    """When `Deadline.at` is given None, it should never expire."""
    deadline = Deadline.at(None)
    assert (deadline.expired, deadline.remaining(), deadline.clamp(Requeue.DONE)) == (False, None, Requeue.DONE)


def test_deadline_at_uses_the_real_clocks_by_default() -> None:
    """When `Deadline.at` is called without `now` and `clock`, it should compare the moment with the system's time."""
    now = datetime.now(UTC)
    assert [Deadline.at(now + timedelta(days=days)).expired for days in (-1, 1)] == [True, False]


@pytest.mark.parametrize(
    ("moment", "error"), [(START.replace(tzinfo=None), ValueError), (0, TypeError), (timedelta(1), TypeError)]
)
def test_deadline_at_rejects_what_is_not_a_moment(moment: Any, error: type[Exception]) -> None:
    """When `Deadline.at` is given a naive datetime, a number or a duration, it should raise and name the argument."""
    with pytest.raises(error, match=r"^moment must"):
        Deadline.at(moment)
    with pytest.raises(error, match=r"^now must"):
        Deadline.at(START, now=moment)


def test_invalid_deadline_argument_raises_a_value_error_that_names_it() -> None:
    """When a drain deadline is created with an invalid argument, such as a start time without a time zone, the call
    should raise a ValueError that names the argument.
    """
    with pytest.raises(ValueError, match="started_at must have a time zone"):
        Deadline.since(datetime(2026, 1, 1), 10)  # noqa: DTZ001 - the mistake under test
    with pytest.raises(ValueError, match="now must have a time zone"):
        Deadline.since(START, 10, now=datetime(2026, 1, 1))  # noqa: DTZ001 - the mistake under test
    with pytest.raises(ValueError, match="zero"):
        Deadline.since(START, 10, zero="never")  # type: ignore[arg-type]  # the mistake under test


@pytest.mark.parametrize("moment", [1796000000.0, 0, datetime(2026, 1, 1, tzinfo=UTC).date(), timedelta(1), True])
def test_non_datetime_is_rejected(moment: object) -> None:
    """When `Deadline.since` is given a Unix timestamp or a date instead of a datetime, it should raise a TypeError
    that names the argument and shows how to get a datetime.
    """
    with pytest.raises(TypeError, match=r"started_at must be a timezone-aware datetime or .*datetime\.now\(UTC\)"):
        Deadline.since(moment, 60)  # type: ignore[arg-type]  # the mistake under test
    with pytest.raises(
        TypeError, match=r"now must be a timezone-aware datetime or .*datetime\.fromtimestamp\(seconds, UTC\)"
    ):
        Deadline.since(START, 60, now=moment)  # type: ignore[arg-type]  # the mistake under test


def test_the_real_clocks_are_the_default() -> None:
    """When `Deadline.since` is called without `now` and `clock`, it should use the system's clocks, so that a 60 s
    deadline that starts now has about 60 s remaining.
    """
    left = Deadline.since(datetime.now(UTC), 60).remaining()
    assert left is not None
    assert 59 < left <= 60


def test_a_timer_that_fires_a_moment_early_finds_the_deadline_expired(clock) -> None:
    """When a timer is set for a drain's deadline and fires less than a microsecond early, the deadline should already
    count as expired.
    """
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    clock.advance(10 - 1e-7)
    assert deadline.expired


@pytest.mark.parametrize("timeout", [600, 0, -1, timedelta(minutes=10), timedelta(0)])
def test_constructor_takes_no_timeout(timeout: Any) -> None:
    """When `Deadline` is given a timeout without a start, it should raise and name `Deadline.since`."""
    with pytest.raises(TypeError, match=r"use Deadline\.since\(started_at, seconds\)"):
        Deadline(timeout)


@pytest.mark.parametrize(
    ("overdue", "reported", "delay"),
    [(0, 60, 0), (4, 60, 4), (600, 60, 30), (600, 2, 2), (4, 0, 0)],
)
def test_old_deadline_backs_off(overdue: float, reported: float, delay: float) -> None:
    """When a deadline expired before the pass, it should give the time since then, at most 30 s, or a sooner report."""
    clock = Clock()
    deadline = Deadline.at(START - timedelta(seconds=overdue), now=START, clock=clock)
    results = PassResults(clock=clock)
    with results.collect("n1", deadline=deadline) as report:
        report(Requeue(reported))
    assert (deadline.expired, results.requeue.delay) == (True, delay)


@pytest.mark.parametrize(("overdue", "delay"), [(0, 0), (4, 4), (600, 30)])
def test_old_deadline_ends_a_pass_that_is_done(overdue: float, delay: float) -> None:
    """When a deadline expired before the pass, `clamp` should back off from DONE, but the pass should be DONE."""
    clock = Clock()
    deadline = Deadline.at(START - timedelta(seconds=overdue), now=START, clock=clock)
    results = PassResults(clock=clock)
    results.add("n1", Requeue.DONE, deadline=deadline)
    results.add("n2", deadline.clamp(Requeue.DONE))
    assert deadline.clamp(Requeue.DONE).delay == delay
    assert (results.requeue, results.source) == (Requeue.DONE, None)


@pytest.mark.parametrize(
    "text",
    ["2026-01-01T12:00:00Z", "2026-01-01t12:00:00z", "2026-01-01T14:00:00+02:00", "2026-01-01T12:00:00.000000000Z"],
)
def test_timestamp_of_an_object_is_accepted(clock, text):
    """When a time is an RFC 3339 string, it should count from that moment."""
    now = datetime(2026, 1, 1, 11, 59, tzinfo=UTC)
    assert Deadline.at(text, now=now, clock=clock).remaining() == 60
    assert Deadline.since(text, 600, now=now + timedelta(minutes=2), clock=clock).remaining() == 540


@pytest.mark.parametrize("text", ["", "2026-01-01", "2026-01-01T12:00:00", "2026-01-01+02:00", "10m"])
@pytest.mark.parametrize("create", [Deadline.at, lambda text: Deadline.since(text, None)])
def test_other_string_is_refused(create, text):
    """When a string is empty, a date, or a time without a zone, it should raise instead of guessing."""
    with pytest.raises(ValueError, match="must be an RFC 3339 timestamp with a time zone"):
        create(text)
