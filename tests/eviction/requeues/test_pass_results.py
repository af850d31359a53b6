"""PassResults: when to run the next pass, whatever happened in this one."""

import asyncio
import itertools
import math
import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eviction import Deadline, PassResults, Requeue
from tests.eviction.evicting import Clock

START = datetime(2026, 1, 1, tzinfo=UTC)


def test_elapsed_time_is_subtracted_from_delays() -> None:
    """When a reconcile requests a requeue after 30 s and then runs for another 20 s, the resulting delay should be 10
    s. If it runs for 40 s, the requeue should be immediate.
    """
    clock = Clock()
    results = PassResults(clock=clock)
    results.add("a", Requeue.after(30))
    clock.advance(20)
    results.add("b", Requeue.after(30))
    assert (results.requeue, results.source) == (Requeue.after(10), "a")
    clock.advance(20)
    assert (results.requeue, results.source) == (Requeue.NOW, "a")


@given(st.lists(st.tuples(st.floats(0, 1000), st.floats(0.001, 1000)), min_size=1), st.floats(0, 1000))
def test_requeue_that_is_due_first_wins(reports: list[tuple[float, float]], rest: float) -> None:
    """When one reconcile handles several nodes and each asks for a requeue, the reconcile should be requeued at the
    earliest due time. Each delay counts from the moment it was requested.
    """
    clock = Clock(0.0)
    results = PassResults(clock=clock)
    for number, (lasted, delay) in enumerate(reports):
        clock.advance(lasted)
        results.add(number, Requeue.after(delay))
    moments = [sum(lasted for lasted, _ in reports[: number + 1]) + delay for number, (_, delay) in enumerate(reports)]
    clock.advance(rest)
    assert results.requeue.delay == pytest.approx(max(0.0, min(moments) - clock.now), abs=1e-6)


def test_microseconds_on_the_real_clock_do_not_shorten_a_requeue_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    """When a reconcile requests a requeue after 30 s and ends microseconds later on the default clock, the resulting
    delay should be exactly 30 s, not 29.9999 s.
    """
    defaults, ticking = PassResults.__init__.__kwdefaults__, itertools.count(1000.0, 50e-6).__next__
    assert defaults["clock"] is time.monotonic
    monkeypatch.setitem(defaults, "clock", ticking)
    monkeypatch.setattr("eviction._requeues.pass_results.time", SimpleNamespace(monotonic=ticking))
    results = PassResults()
    results.add("b", Requeue.after(30))
    results.add("a", Requeue.after(30))
    assert (results.requeue, results.source) == (Requeue.after(30), "a")


@pytest.mark.parametrize("by", ["add", "collect", "report"])
def test_deadline_expiring_during_a_reconcile_requeues_immediately(by: str) -> None:
    """When a drain's deadline passes in the middle of a reconcile, the reconcile should be requeued immediately so that
    the controller can handle the timeout, even if a minimum requeue delay is configured.
    """
    clock = Clock()
    deadline = Deadline.since(START, 10, now=START, clock=clock)

    def one_pass(report_at: float, lasts: float) -> Requeue:
        results = PassResults(floor=5, clock=clock)
        clock.advance(report_at)
        if by == "add":
            results.add("a", Requeue.after(30), deadline=deadline)
        else:
            with results.collect("a", deadline=deadline if by == "collect" else None) as report:
                report(Requeue.after(30) if by == "collect" else deadline.clamp(Requeue.after(30)))
        clock.advance(lasts - report_at)
        return results.requeue

    reported_before = clock.now
    assert one_pass(report_at=2, lasts=25) == Requeue.NOW
    assert one_pass(report_at=1, lasts=1) == Requeue.after(16)  # as long as the deadline has been overdue
    clock.now = reported_before
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    assert one_pass(report_at=12, lasts=25) == Requeue.NOW
    assert one_pass(report_at=1, lasts=1) == Requeue.after(16)  # as long as the deadline has been overdue


def test_nested_results_keep_their_deadline() -> None:
    """When a controller combines requeue requests per node pool and then per cluster, a drain timeout in 3 s should
    still cause a requeue in 3 s, overriding the cluster's 5 s minimum delay.
    """
    clock = Clock()
    cluster, pool = PassResults(floor=5, clock=clock), PassResults(clock=clock)
    pool.add("node", Requeue.after(30), deadline=Deadline.since(START, 3, now=START, clock=clock))
    cluster.add("pool", pool.requeue)
    assert cluster.requeue == Requeue.after(3)


def test_exception_for_a_node_causes_a_requeue() -> None:
    """When the library catches an exception from a user's code for draining one node, it should request a retry after
    30 s, or at the drain's deadline if that comes first.
    """
    clock = Clock()
    results = PassResults(clock=clock)
    with results.collect("a"):
        raise ValueError("a is broken")
    assert (results.requeue, results.source) == (Requeue.after(30), "a")
    with results.collect("b", deadline=Deadline.since(START, 10, now=START, clock=clock)):
        raise ValueError("b is broken")
    assert (results.requeue, results.source) == (Requeue.after(10), "b")


def test_errors_after_the_deadline_cause_no_hot_loop() -> None:
    """When a reconcile raises an exception for a node whose drain timed out in an earlier reconcile, it should be
    requeued after the usual 30 s. Immediate requeues would cause a hot loop.
    """
    clock = Clock()
    deadline = Deadline.since(START, 10, now=START, clock=clock)

    def failing_pass() -> Requeue:
        results = PassResults(clock=clock)
        clock.advance(11)
        with results.collect("a", deadline=deadline):
            raise ValueError("a is broken")
        return results.requeue

    assert [failing_pass(), failing_pass()] == [Requeue.NOW, Requeue.after(30)]


def test_exception_keeps_all_reported_requeues() -> None:
    """When a reconcile handles several nodes, and the code for one node requests a requeue and then raises, the library
    should record the exception and still honor that requeue.
    """
    results = PassResults(clock=Clock())
    with results.collect("a") as report:
        report(Requeue.after(30))
    with results.collect("b") as report:
        report(Requeue.after(5))
        raise ValueError("b is broken")
    with results.collect("c") as report:
        report(Requeue.after(9))
    assert (results.requeue, results.source) == (Requeue.after(5), "b")
    assert str(results.errors["b"]) == "b is broken"
    with pytest.raises(ExceptionGroup) as caught:
        results.raise_errors()
    assert [str(error) for error in caught.value.exceptions] == ["b is broken"]


def test_two_exceptions_for_one_node_are_both_reported() -> None:
    """When the library catches two exceptions for the same node during one reconcile, it should report both to the
    caller in an ExceptionGroup instead of losing the first.
    """
    results = PassResults(clock=Clock())
    for text in ("one", "two"):
        with results.collect("a"):
            raise ValueError(text)
    error = results.errors["a"]
    assert isinstance(error, ExceptionGroup)
    assert [str(one) for one in error.exceptions] == ["one", "two"]
    with pytest.raises(ExceptionGroup) as caught:
        results.raise_errors()
    assert len(caught.value.exceptions) == 2


def test_errors_are_in_the_order_of_the_first_failures() -> None:
    """When parts fail in another order than they began, `errors` should list them in the order of their first failures."""
    results = PassResults(clock=Clock())
    with results.collect("a"):
        for source in "cbc":
            with results.collect(source):
                raise ValueError(source)
        raise ValueError("a")
    assert [*results.errors] == ["c", "b", "a"]


def test_raise_errors_is_a_no_op_after_a_successful_reconcile() -> None:
    """When no exception was caught during a reconcile, `PassResults.raise_errors` should return normally, because it
    has nothing to re-raise.
    """
    PassResults().raise_errors()


@pytest.mark.parametrize("error", [asyncio.CancelledError, KeyboardInterrupt, SystemExit, GeneratorExit])
def test_cancellation_is_never_swallowed(error: type[BaseException]) -> None:
    """When CancelledError, SystemExit or the like is raised inside the `PassResults.collect` context manager, the
    exception should propagate. That context manager catches only ordinary errors.
    """
    results = PassResults(clock=Clock())

    def part() -> None:
        with results.collect("a") as report:
            report(Requeue.NOW)
            raise error

    with pytest.raises(error):
        part()
    assert (dict(results.errors), results.requeue) == ({}, Requeue.NOW)


async def test_cancelled_reconcile_does_not_continue_with_the_next_node() -> None:
    """When a task loops over nodes and catches each node's errors with `PassResults.collect`, cancelling the task
    should end it with CancelledError instead of moving on to the next node.
    """

    async def one_pass() -> None:
        results = PassResults(clock=Clock())
        for source in "ab":
            with results.collect(source):
                await asyncio.sleep(3600)

    task = asyncio.create_task(one_pass())
    await asyncio.sleep(1)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


@pytest.mark.parametrize(
    ("wanted", "floor", "ceiling", "left", "expected"),
    [
        (Requeue.NOW, 2, None, None, Requeue.after(2)),
        (Requeue.after(90), 0, 60, None, Requeue.after(60)),
        (Requeue.DONE, 2, 60, None, Requeue.DONE),
        (Requeue.after(30), 0, None, 10, Requeue.after(10)),
        (Requeue.after(2), 5, None, 3, Requeue.after(3)),
        (Requeue.NOW, 5, None, 3, Requeue.after(3)),
        (Requeue.DONE, 5, None, 3, Requeue.after(3)),
        (Requeue.after(9), 2, None, 0, Requeue.after(2)),
        (Requeue.NOW, 0, None, 0, Requeue.NOW),
    ],
)
@pytest.mark.parametrize("by", ["add", "report"])
def test_requeue_delay_stays_within_its_limits_unless_a_deadline_is_sooner(
    wanted: Requeue, floor: float, ceiling: float | None, left: float | None, expected: Requeue, by: str
) -> None:
    """When a controller configures a minimum and a maximum requeue delay, every delay should be clamped to that range.
    Only a drain that is about to time out may be requeued sooner than the minimum.
    """
    deadline = None
    if left is not None:
        start = datetime(2026, 1, 1, tzinfo=UTC)
        deadline = Deadline.since(start, left, zero="expired", now=start, clock=Clock())
    results = PassResults(floor=floor, ceiling=ceiling, clock=Clock())
    if by == "add":
        results.add("a", wanted, deadline=deadline)
    else:
        with results.collect("a") as report:
            report(wanted if deadline is None else deadline.clamp(wanted))
    assert results.requeue == expected
    results.add("z", Requeue.after(1000))
    if expected != Requeue.DONE:
        assert (results.requeue, results.source) == (expected, "a")


@pytest.mark.parametrize("bounds", [{"floor": -1}, {"floor": math.nan}, {"ceiling": True}, {"floor": 5, "ceiling": 2}])
def test_invalid_minimum_or_maximum_requeue_delay_is_rejected(bounds: dict[str, Any]) -> None:
    """When a caller configures an invalid minimum or maximum requeue delay, as in `PassResults(floor=-1)`, the
    constructor should raise a ValueError that names the argument.
    """
    with pytest.raises(ValueError, match=next(iter(bounds))):
        PassResults(**bounds)


@pytest.mark.parametrize(("block_seconds", "expected"), [(0, 10), (8, 2), (25, 0)])
def test_drain_timeout_shortens_the_requeue_delay_of_another_drain(clock, block_seconds, expected) -> None:
    """When one reconcile drains two nodes, where node A times out in 10 s and node B wants a retry in 60 s, the
    reconcile should be requeued at node A's timeout.
    """
    results = PassResults(floor=5, clock=clock)
    results.add("b", Requeue.after(60))
    with results.collect("a", deadline=Deadline.since(START, 10, now=START, clock=clock)):
        clock.advance(block_seconds)
    assert (results.requeue, results.source) == (Requeue.after(expected), "a")


def test_unset_or_expired_timeout_keeps_the_requeue_delay_of_another_drain(clock) -> None:
    """When a reconcile skips node A and requests a 60 s requeue for node B, an unset or already expired drain timeout
    on node A should not shorten the 60 s.
    """
    expired = Deadline.since(START, 10, now=START, clock=clock)
    results = PassResults(clock=clock)
    clock.advance(10)
    for deadline in (None, Deadline(), expired):
        with results.collect("a", deadline=deadline):
            continue
    results.add("b", Requeue.after(60))
    assert results.requeue == Requeue.after(60)


def test_upcoming_drain_timeout_alone_causes_no_requeue(clock) -> None:
    """When a reconcile finishes draining one node and skips another, it should not be requeued merely because the
    skipped node's drain has a deadline coming up. That node may already be drained.
    """
    results = PassResults(clock=clock)
    results.add("a", Requeue.DONE)
    with results.collect("b", deadline=Deadline.since(START, 10, now=START, clock=clock)):
        pass
    assert (results.requeue, results.source) == (Requeue.DONE, None)


def test_number_in_place_of_a_requeue_raises_type_error() -> None:
    """When a caller passes a requeue delay to `PassResults.add` as a plain number, the method should raise a TypeError
    that suggests writing `Requeue.after(seconds)`.
    """
    with pytest.raises(TypeError, match=r"^requeue must be a Requeue or None, not int; .*Requeue\.after\(seconds\)"):
        PassResults().add("a", 30)  # type: ignore[arg-type]  # the mistake under test


def test_equal_minimum_and_maximum_give_a_fixed_requeue_delay(clock) -> None:
    """When the minimum and maximum requeue delays are both set to 5 s, a reconcile that requests an immediate requeue
    should be requeued after 5 s.
    """
    results = PassResults(floor=5, ceiling=5, clock=clock)
    results.add("a", Requeue.NOW)
    assert results.requeue == Requeue.after(5)


def test_finished_node_does_not_cancel_the_requeue_of_another(clock) -> None:
    """When one reconcile drains two nodes, and the first drain is done while the second asks to requeue after 5 s, the
    combined result should be a requeue after 5 s.
    """
    results = PassResults(clock=clock)
    results.add("a", Requeue.DONE)
    results.add("b", Requeue.after(5))
    assert results.requeue == Requeue.after(5)


def test_requeue_delay_counts_down_exactly_on_a_fake_clock(clock) -> None:
    """When a reconcile requests a requeue after 1 s and then runs for another 1/16 s on a fake clock, it should be
    requeued after exactly 15/16 s.
    """
    results = PassResults(clock=clock)
    results.add("a", Requeue.after(1))
    clock.advance(0.0625)
    assert results.requeue == Requeue.after(0.9375)


@pytest.mark.parametrize(("pass_seconds", "expected"), [(0, 2), (3, 0)])
def test_an_expired_deadline_does_not_hide_another_one(pass_seconds: float, expected: float) -> None:
    """When a requeue is clamped by an expired deadline and by a later one, it should be due at the later one."""
    clock, start = Clock(), datetime(2026, 1, 1, tzinfo=UTC)
    soft, hard = (Deadline.since(start, timeout, now=start, clock=clock) for timeout in (5, 12))
    clock.advance(10)
    results = PassResults(floor=30, clock=clock)
    clock.advance(pass_seconds)
    results.add("n1", hard.clamp(Requeue.after(30)), deadline=soft)
    assert results.requeue.delay == expected


def test_repr_shows_the_earliest_requeue() -> None:
    """When the results are printed, it should show the earliest requeue, its source and the number of failed parts."""
    results = PassResults(retry_errors_in=timedelta(seconds=7), clock=Clock())
    with results.collect("n1"):
        raise OSError
    assert repr(results) == "<PassResults requeue=Requeue(delay=7.0) source='n1' errors=1>"
