"""PassResults: when to run the next pass, whatever happened in this one."""

from __future__ import annotations

import asyncio
import math
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eviction import Deadline, PassResults, Requeue

from .evicting import Clock

START = datetime(2026, 1, 1, tzinfo=UTC)


def test_elapsed_time_is_subtracted_from_delays() -> None:
    """When a requeue after 30 s is added to `PassResults`, `requeue` should return 10 s once 20 s have passed, and
    `Requeue.NOW` once 40 s have passed.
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
def test_the_next_pass_comes_at_the_earliest_moment(reports: list[tuple[float, float]], rest: float) -> None:
    """When requeues are reported at different times, it should requeue at the earliest due time, or now if that has
    passed.
    """
    clock = Clock(0.0)
    results = PassResults(clock=clock)
    for number, (lasted, delay) in enumerate(reports):
        clock.advance(lasted)
        results.add(number, Requeue.after(delay))
    moments = [sum(lasted for lasted, _ in reports[: number + 1]) + delay for number, (_, delay) in enumerate(reports)]
    clock.advance(rest)
    assert results.requeue.delay == pytest.approx(max(0.0, min(moments) - clock.now), abs=1e-6)


def test_a_short_pass_on_the_real_clock_returns_what_was_reported() -> None:
    """When two 30 s requeues are added to `PassResults` and the result is read microseconds later on the real clock,
    the delay should be exactly 30 s, and not 29.9999 s.
    """
    results = PassResults()
    results.add("b", Requeue.after(30))
    results.add("a", Requeue.after(30))
    assert (results.requeue, results.source) == (Requeue.after(30), "a")


@pytest.mark.parametrize("by", ["add", "collect", "report"])
def test_a_deadline_that_passes_during_the_pass_is_noticed_at_once(by: str) -> None:
    """When a deadline expires during a reconcile, `PassResults` should requeue immediately despite its minimum delay
    (`floor`). The next reconcile should respect the minimum again, to avoid a hot loop.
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
    assert one_pass(report_at=1, lasts=1) == Requeue.after(5)
    clock.now = reported_before
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    assert one_pass(report_at=12, lasts=25) == Requeue.NOW
    assert one_pass(report_at=1, lasts=1) == Requeue.after(5)


def test_nested_results_keep_their_deadline() -> None:
    """When a `PassResults` with a minimum delay of 5 s is given the result of another `PassResults` whose deadline is 3
    s away, it should requeue after 3 s, so that the deadline is not missed.
    """
    clock = Clock()
    cluster, pool = PassResults(floor=5, clock=clock), PassResults(clock=clock)
    pool.add("node", Requeue.after(30), deadline=Deadline.since(START, 3, now=START, clock=clock))
    cluster.add("pool", pool.requeue)
    assert cluster.requeue == Requeue.after(3)


def test_failed_part_is_requeued() -> None:
    """When the code inside `with results.collect(...)` raises before it requests a requeue, `PassResults` should
    requeue after 30 s. If `collect` was given an earlier `deadline`, it should requeue then.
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
    """When the code inside `with results.collect(deadline=...)` raises in every reconcile, `PassResults` should requeue
    immediately once, as the deadline expires. The next reconcile should get the normal 30 s delay.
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
    """When a `PassResults.collect` block reports a requeue and then raises, both the requeue and the exception should
    be kept.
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
    """When the work on one node raises twice inside `with results.collect(node)`, `results.errors[node]` should be an
    ExceptionGroup with both exceptions.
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


def test_no_errors_raise_nothing() -> None:
    """When no exception was collected, `PassResults.raise_errors` should not raise."""
    PassResults().raise_errors()


@pytest.mark.parametrize("error", [asyncio.CancelledError, KeyboardInterrupt, SystemExit, GeneratorExit])
def test_cancellation_is_never_swallowed(error: type[BaseException]) -> None:
    """When a `PassResults.collect` block raises CancelledError, SystemExit or the like, the exception should propagate,
    and the requeue that the block reported should be kept.
    """
    results = PassResults(clock=Clock())

    def part() -> None:
        with results.collect("a") as report:
            report(Requeue.NOW)
            raise error

    with pytest.raises(error):
        part()
    assert (dict(results.errors), results.requeue) == ({}, Requeue.NOW)


async def test_a_cancelled_pass_ends() -> None:
    """When a task is cancelled inside a `PassResults.collect` block, it should end instead of running the next block."""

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
def test_floor_and_ceiling_never_delay_a_deadline(
    wanted: Requeue, floor: float, ceiling: float | None, left: float | None, expected: Requeue, by: str
) -> None:
    """When `PassResults` has a minimum (`floor`) or maximum (`ceiling`) delay, it should apply them, but never postpone
    a requeue past an upcoming deadline.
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
def test_invalid_bounds_are_rejected(bounds: dict[str, Any]) -> None:
    """When `PassResults` is given an invalid minimum or maximum delay, such as `floor=-1` or a `floor` above the
    `ceiling`, it should raise a ValueError that names the argument.
    """
    with pytest.raises(ValueError, match=r"floor|ceiling"):
        PassResults(**bounds)


@pytest.mark.parametrize(("block_seconds", "expected"), [(0, 10), (8, 2), (25, 0)])
def test_a_part_without_a_report_is_requeued_at_its_deadline(clock, block_seconds, expected) -> None:
    """When a reconcile requests a requeue after 60 s and also has a `PassResults.collect` block with a 10 s deadline,
    it should be requeued at that deadline, even though the block itself requests nothing.
    """
    results = PassResults(floor=5, clock=clock)
    results.add("b", Requeue.after(60))
    with results.collect("a", deadline=Deadline.since(START, 10, now=START, clock=clock)):
        clock.advance(block_seconds)
    assert (results.requeue, results.source) == (Requeue.after(expected), "a")


def test_a_skipped_part_without_an_upcoming_deadline_is_not_requeued(clock) -> None:
    """When a reconcile requests a requeue after 60 s, a `PassResults.collect` block that requests nothing and has no
    upcoming deadline should not shorten that delay.
    """
    expired = Deadline.since(START, 10, now=START, clock=clock)
    results = PassResults(clock=clock)
    clock.advance(10)
    for deadline in (None, Deadline(), expired):
        with results.collect("a", deadline=deadline):
            continue
    results.add("b", Requeue.after(60))
    assert results.requeue == Requeue.after(60)


def test_a_pass_that_skips_every_part_is_done(clock) -> None:
    """When nothing in a reconcile requests a requeue, `PassResults` should return `Requeue.DONE` (no requeue), even if
    one of its `collect` blocks was given a deadline.
    """
    results = PassResults(clock=clock)
    results.add("a", Requeue.DONE)
    with results.collect("b", deadline=Deadline.since(START, 10, now=START, clock=clock)):
        pass
    assert (results.requeue, results.source) == (Requeue.DONE, None)


def test_a_number_in_place_of_a_requeue_names_the_argument() -> None:
    """When `PassResults.add` is given a number, it should raise a TypeError that suggests `Requeue.after(seconds)`."""
    with pytest.raises(TypeError, match=r"^requeue must be a Requeue or None, not int; .*Requeue\.after\(seconds\)"):
        PassResults().add("a", 30)  # type: ignore[arg-type]  # the mistake under test


def test_equal_bounds_give_a_fixed_delay(clock) -> None:
    """When the minimum (`floor`) and maximum (`ceiling`) delay are both 5 s, `PassResults` should requeue after 5 s."""
    results = PassResults(floor=5, ceiling=5, clock=clock)
    results.add("a", Requeue.NOW)
    assert results.requeue == Requeue.after(5)


def test_a_finished_part_does_not_hide_later_parts(clock) -> None:
    """When `Requeue.DONE` is added before a requeue after 5 s, `PassResults` should still requeue after 5 s."""
    results = PassResults(clock=clock)
    results.add("a", Requeue.DONE)
    results.add("b", Requeue.after(5))
    assert results.requeue == Requeue.after(5)


def test_a_custom_clock_has_no_tolerance(clock) -> None:
    """When `PassResults` has an injected clock, it should subtract even a very short elapsed time from a requeue delay.
    For example, 1 s becomes 0.9375 s after 0.0625 s.
    """
    results = PassResults(clock=clock)
    results.add("a", Requeue.after(1))
    clock.advance(0.0625)
    assert results.requeue == Requeue.after(0.9375)
