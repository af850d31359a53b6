"""EvictionThrottle: how often the evictions of a key are tried."""

import asyncio
import contextlib
import gc
import itertools
import math
import time
import tracemalloc
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from eviction import Denied, EvictionThrottle, Permit, Refusal, RefusalKind, Requeue
from tests.eviction.evicting import BLOCKED, Clock


def take(throttle: EvictionThrottle, key: Any) -> Permit:
    permit = throttle.acquire(key)
    assert permit, permit
    return permit


def block(throttle: EvictionThrottle, key: Any, refusal: Refusal = BLOCKED) -> None:
    with take(throttle, key) as permit:
        permit.refused(refusal)


def denied(throttle: EvictionThrottle, key: Any) -> Denied:
    answer = throttle.acquire(key)
    assert isinstance(answer, Denied)
    return answer


def refusal(kind: RefusalKind, retry_after: float | None = None) -> Refusal:
    return Refusal(kind, "text", retry_after=retry_after)


# ---------------------------------------------------------------- one key


def test_releasing_an_expired_delay_keeps_the_blocked_duration(throttle: EvictionThrottle, clock: Clock) -> None:
    """When `EvictionThrottle.release` is called to end a node's eviction backoff, but the backoff has already expired,
    the throttle should not forget how long that node's drain has been blocked.
    """
    block(throttle, "n1")
    clock.advance(30.001)
    throttle.release("n1", min_gap=0)
    block(throttle, "n1")
    assert denied(throttle, "n1").blocked_for == pytest.approx(30.001)


def test_rejected_eviction_delays_its_node_for_the_retry_interval(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a PDB blocks an eviction, a rate limiter with a 30 s retry interval should deny further attempts on that
    node for 30 s and report the time left.
    """
    block(throttle, "n1")
    clock.advance(29.9)
    answer = denied(throttle, "n1")
    assert (answer.key, answer.reason, answer.refusal) == ("n1", "interval", BLOCKED)
    assert answer.retry_in == pytest.approx(0.1)
    clock.advance(0.1)
    take(throttle, "n1")


def test_retry_is_allowed_exactly_when_the_interval_ends(throttle: EvictionThrottle, clock: Clock) -> None:
    """When exactly 30 s have passed since a PDB blocked an eviction, a rate limiter with a 30 s retry interval should
    allow the retry.
    """
    block(throttle, "n1")
    clock.advance(30)
    assert throttle.peek("n1") is None
    assert throttle.acquire("n1")


@pytest.mark.parametrize("start", [0.1, 1000.3, 86399.7])
def test_float_rounding_does_not_prolong_the_retry_delay(start: float) -> None:
    """When a rejected eviction must wait 30 s and the clock advances 300 times by 0.1 s, `EvictionThrottle` should
    allow the retry despite floating-point rounding.
    """
    clock = Clock(start)
    throttle = EvictionThrottle(30, clock=clock)
    block(throttle, "n1")
    for _ in range(300):
        clock.advance(0.1)
    assert throttle.acquire("n1")


def test_successful_retry_clears_the_earlier_rejection(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an eviction on a node is rejected and its retry succeeds, `EvictionThrottle` should forget the rejection and
    allow further evictions on that node immediately.
    """
    block(throttle, "n1")
    clock.advance(30)
    with take(throttle, "n1") as permit:
        permit.succeeded()
    assert throttle.peek("n1") is None
    assert throttle.snapshot() == []
    take(throttle, "n1")
    assert denied(throttle, "n1").refusal is None


def test_blocked_node_does_not_delay_other_nodes(throttle: EvictionThrottle) -> None:
    """When a PDB blocks an eviction on one node, `EvictionThrottle` should still allow evictions on another node
    immediately.
    """
    block(throttle, "n1")
    for _ in range(3):
        with take(throttle, "n2") as permit:
            permit.succeeded()


@pytest.mark.parametrize("first", ["refused", "succeeded"])
def test_partly_blocked_drain_attempt_delays_the_retry(throttle: EvictionThrottle, first: str) -> None:
    """When an attempt to drain a node evicts one pod but a PDB blocks another, `EvictionThrottle` should delay the next
    attempt, whichever result is reported first.
    """
    with take(throttle, "n1") as permit:
        answers: list[Callable[[], None]] = [lambda: permit.refused(BLOCKED), permit.succeeded]
        for answer in answers if first == "refused" else reversed(answers):
            answer()
    assert denied(throttle, "n1").refusal == BLOCKED


@pytest.mark.parametrize("error", [None, RuntimeError, asyncio.CancelledError, KeyboardInterrupt])
def test_attempt_without_a_reported_outcome_delays_the_retry(
    throttle: EvictionThrottle, error: type[BaseException] | None
) -> None:
    """When a caller gets the rate limiter's permission to evict a node's pods but never tells it the outcome, the
    limiter should assume failure and delay the next attempt by 30 s.
    """

    def leave() -> None:
        with take(throttle, "n1"):
            if error is not None:
                raise error

    if error is None:
        leave()
    else:
        with pytest.raises(error):
            leave()
    assert denied(throttle, "n1").retry_in == 30


def test_exception_after_success_delays_the_retry(throttle: EvictionThrottle) -> None:
    """When an attempt to drain a node reports success but then raises an exception, `EvictionThrottle` should treat the
    attempt as failed and delay the next one.
    """

    def attempt() -> None:
        with take(throttle, "n1") as permit:
            permit.succeeded()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        attempt()
    assert denied(throttle, "n1").reason == "interval"


def test_last_rejection_stays_visible_between_attempts(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a PDB keeps rejecting a node's evictions, `EvictionThrottle` should report the last rejection both between
    and during retries, so that a status condition showing it does not flap.
    """
    block(throttle, "n1")
    seen = []
    for _ in range(20):
        clock.advance(2)
        answer = throttle.acquire("n1")
        if answer:
            peeked = throttle.peek("n1")
            assert peeked is not None
            assert peeked.reason == "in flight"
            seen.append(peeked.refusal)
            answer.refused(BLOCKED)
        else:
            seen.append(answer.refusal)
    assert seen == [BLOCKED] * 20


def test_blocked_duration_counts_from_the_first_rejection(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a node's evictions are rejected four times, 30 s apart, `EvictionThrottle` should report that the node has
    been blocked for 90 s.
    """
    for _ in range(3):
        block(throttle, "n1")
        clock.advance(30)
    block(throttle, "n1")
    assert denied(throttle, "n1").blocked_for == 90


def test_peek_returns_a_falsy_object_for_a_node_that_must_wait(throttle: EvictionThrottle) -> None:
    """When a node must wait before its next eviction, `EvictionThrottle.peek` should return a `Denied` object, which is
    falsy but not None.
    """
    block(throttle, "n1")
    found = throttle.peek("n1")
    assert found is not None
    assert not found
    assert bool(take(throttle, "n2")) is True


def test_a_recreated_node_is_tried_at_once(throttle: EvictionThrottle) -> None:
    """When nodes are identified by `(name, uid)` and a blocked node is recreated with a new uid, the throttle should
    not apply the old node's retry delay to the new one.
    """
    block(throttle, ("n1", "uid-a"))
    assert throttle.acquire(("n1", "uid-b"))
    assert not throttle.acquire(("n1", "uid-a"))


def test_blocked_eviction_may_be_retried_at_once_after_a_restart(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an operator restarts and creates a new rate limiter, that limiter should allow one immediate retry of a
    blocked eviction. If the retry is blocked too, the next one should have to wait.
    """
    block(throttle, "n1")
    restarted = EvictionThrottle(30, clock=clock)
    block(restarted, "n1")
    assert not restarted.acquire("n1")


@pytest.mark.parametrize("interval", [30, 0])
def test_drain_attempt_requests_a_requeue_unless_it_succeeded(clock: Clock, interval: float) -> None:
    """When an attempt to drain a node fails, `EvictionThrottle` should give the caller a requeue delay that lasts until
    a retry is allowed. A successful attempt should need no requeue.
    """
    throttle = EvictionThrottle(interval, clock=clock)
    expected = Requeue.after(30 if interval else 1)
    with take(throttle, "n1") as permit:
        permit.succeeded()
    assert permit.requeue == Requeue.DONE
    with take(throttle, "n1") as permit:
        permit.refused(BLOCKED)
        permit.succeeded()
    assert permit.requeue == expected
    with take(throttle, "n2") as permit:
        pass  # an answer was forgotten
    assert permit.requeue == expected
    clock.advance(10)
    if interval:
        assert permit.requeue == denied(throttle, "n2").requeue == Requeue.after(20)


LOSSES = {
    "forget": lambda throttle, _: throttle.forget("n1"),
    "prune": lambda throttle, _: throttle.prune((), mark=throttle.mark()),
    "a newer permit": lambda throttle, _: block(throttle, "n1"),
    "expiry": lambda throttle, clock: (clock.advance(86400), take(throttle, "n2")),
}


@pytest.mark.parametrize("lose_entry", LOSSES.values(), ids=LOSSES)
def test_successful_attempt_needs_no_requeue_after_throttle_state_is_dropped(throttle, clock, lose_entry) -> None:
    """When an attempt to drain a node has succeeded, its result should remain "do not requeue", even after
    `EvictionThrottle` drops or replaces the backoff state that it keeps for that node.
    """
    with take(throttle, "n1") as permit:
        permit.succeeded()
    lose_entry(throttle, clock)
    assert permit.requeue == Requeue.DONE


@pytest.mark.parametrize("fails_by", ["a rejection", "an exception"])
def test_partly_failed_attempt_is_requeued_even_if_its_backoff_was_reset(throttle, fails_by) -> None:
    """When an attempt to drain a node evicts one pod and fails on the next, the attempt should ask for a requeue, even
    if `EvictionThrottle.forget` reset the node's backoff in between.
    """
    with contextlib.suppress(ZeroDivisionError), take(throttle, "n1") as permit:
        permit.succeeded()
        throttle.forget("n1")
        if fails_by == "an exception":
            raise ZeroDivisionError
        permit.refused(BLOCKED)
    assert permit.requeue == Requeue.NOW


# ---------------------------------------------------------------- several at once, and late answers


async def test_only_one_of_fifty_concurrent_tasks_may_evict_from_a_node(throttle: EvictionThrottle) -> None:
    """When fifty tasks call `EvictionThrottle.acquire` for the same node at once, only one should be allowed to evict."""

    async def one() -> bool:
        await asyncio.sleep(0)
        answer = throttle.acquire("n1")
        if not answer:
            assert answer.reason == "in flight"
            assert answer.retry_in <= 30
            return False
        with answer as permit:
            await asyncio.sleep(1)
            permit.refused(BLOCKED)
        return True

    answers = await asyncio.gather(*(one() for _ in range(50)))
    assert sum(answers) == 1


def test_unfinished_attempt_blocks_other_attempts_for_120_seconds(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a caller starts an attempt to drain a node and never reports a result, `EvictionThrottle` should deny other
    attempts on that node for 120 s and no longer.
    """
    take(throttle, "n1")
    clock.advance(119)
    assert denied(throttle, "n1").reason == "in flight"
    clock.advance(1)
    take(throttle, "n1")


def test_retry_delay_of_an_abandoned_attempt_counts_from_its_start(clock: Clock) -> None:
    """When an attempt to drain a node never reports a result, `EvictionThrottle` should count the retry delay from the
    start of that attempt. With a 300 s delay, 100 s remain after 200 s.
    """
    throttle = EvictionThrottle(300, clock=clock)
    take(throttle, "n1")
    clock.advance(200)
    answer = denied(throttle, "n1")
    assert (answer.reason, answer.retry_in) == ("interval", 100)


@pytest.mark.parametrize("second", ["succeeded", "refused", "in flight"])
def test_result_of_a_timed_out_attempt_is_ignored_once_another_begins(
    throttle: EvictionThrottle, clock: Clock, second: str
) -> None:
    """When an attempt to drain a node times out and a second attempt begins, `EvictionThrottle` should ignore any
    result that the first attempt reports afterwards.
    """
    late = take(throttle, "n1")
    clock.advance(120)
    permit = take(throttle, "n1")
    if second == "succeeded":
        permit.succeeded()
    elif second == "refused":
        permit.refused(BLOCKED)
    before = throttle.peek("n1")
    clock.advance(1)
    late.refused(refusal(RefusalKind.BUDGET, 250))
    late.succeeded()
    late.__exit__(None, None, None)
    after = throttle.peek("n1")
    assert (before is None) is (after is None)
    if before is not None and after is not None:
        assert (after.reason, after.refusal) == (before.reason, before.refusal)
        assert after.retry_in <= before.retry_in


def test_timed_out_attempt_does_not_restart_a_backoff_that_was_reset(throttle: EvictionThrottle, clock: Clock) -> None:
    """When `EvictionThrottle.forget` has reset a node's eviction backoff, an old, timed-out drain attempt should not
    put the node back into backoff by reporting a blocked eviction.
    """
    late = take(throttle, "n1")
    clock.advance(120)
    throttle.forget("n1")
    late.refused(BLOCKED)
    assert throttle.peek("n1") is None
    assert throttle.snapshot() == []


def test_only_the_newest_drain_attempt_can_start_a_backoff(throttle: EvictionThrottle) -> None:
    """When two attempts to drain the same node overlap and each reports a blocked eviction, `EvictionThrottle` should
    ignore the older attempt and back off only for the newer one.
    """
    first = take(throttle, "n1")
    first.succeeded()
    second = take(throttle, "n1")
    second.succeeded()
    first.refused(BLOCKED)
    assert throttle.peek("n1") is None
    second.refused(BLOCKED)
    assert throttle.peek("n1") is not None


# ---------------------------------------------------------------- pruning


def test_prune_drops_unlisted_keys(throttle: EvictionThrottle) -> None:
    """When a blocked node is missing from the live nodes passed to `EvictionThrottle.prune`, its retry delay should be
    dropped, so that it can be tried at once if it rejoins.
    """
    block(throttle, "n1")
    block(throttle, "n2")
    throttle.prune({"n1"}, mark=throttle.mark())
    assert [entry.key for entry in throttle.snapshot()] == ["n1"]
    assert throttle.acquire("n2")


PRUNE_STEPS = ("mark", "list", "acquire", "refuse", "prune")


@pytest.mark.parametrize("order", [o for o in itertools.permutations(PRUNE_STEPS) if o.index("mark") < o.index("list") < o.index("prune") and o.index("acquire") < o.index("refuse")], ids="-".join)  # fmt: skip
@pytest.mark.parametrize("known", [True, False], ids=["known before", "new"])
def test_prune_keeps_a_node_that_is_newer_than_the_node_list(clock: Clock, order: tuple[str, ...], known: bool) -> None:
    """When a controller lists nodes and calls `EvictionThrottle.prune` to clean up after deleted ones, a node created
    just after the listing should not lose its eviction backoff.
    """
    throttle = EvictionThrottle(30, clock=clock)
    block(throttle, "left")
    if known:
        block(throttle, "n1")
        clock.advance(30)
    exists = known
    mark = 0
    live: set[str] = set()
    permit: Permit | None = None
    for step in order:
        match step:
            case "mark":
                mark = throttle.mark()
            case "list":
                live = {"n1"} if exists else set()
            case "acquire":
                exists = True
                permit = take(throttle, "n1")
            case "refuse":
                assert permit is not None
                permit.refused(BLOCKED)
            case "prune":
                throttle.prune(live, mark=mark)
    assert throttle.peek("n1") is not None, "a fresh entry was lost"
    assert "left" not in [entry.key for entry in throttle.snapshot()]


def test_prune_and_forget_spare_what_is_in_flight(throttle: EvictionThrottle) -> None:
    """When a node's evictions are in flight, `EvictionThrottle` should keep tracking that node, even if its cleanup
    methods `prune` and `forget` are asked to remove it.
    """
    permit = take(throttle, "n1")
    throttle.prune([], mark=throttle.mark())
    throttle.forget("n1")
    assert denied(throttle, "n1").reason == "in flight"
    permit.refused(BLOCKED)
    assert denied(throttle, "n1").reason == "interval"
    throttle.forget("n1")
    assert throttle.acquire("n1")


@pytest.mark.parametrize("live", [None, "n1", 5, iter(["n1"])])
def test_prune_rejects_a_non_collection(throttle: EvictionThrottle, live: Any) -> None:
    """When `EvictionThrottle.prune` is given None, a string or an iterator instead of a collection of live nodes, it
    should raise a TypeError instead of dropping every node's retry delay.
    """
    block(throttle, "n1")
    with pytest.raises(TypeError, match="collection of keys"):
        throttle.prune(live, mark=throttle.mark())
    assert throttle.peek("n1") is not None


# ---------------------------------------------------------------- memory


@pytest.mark.exhaustive
@pytest.mark.long
def test_memory_stays_bounded_for_a_million_nodes_without_cleanup(clock: Clock) -> None:
    """When a caller starts drain attempts on a million different nodes and never cleans up, `EvictionThrottle` should
    keep only the nodes of the last few minutes in memory.
    """
    throttle = EvictionThrottle(30, clock=clock)
    for number in range(1_000_000):
        throttle.acquire(number)
        clock.now += 0.01
    # 100 keys a second; one lives for 120 s as a reservation and 30 s as a memory, doubled by the pace of the sweep
    assert len(throttle._table._entries) < 40_000
    assert len(throttle._table._queue) < 40_000
    block(throttle, "still works")
    assert not throttle.acquire("still works")


def test_successfully_drained_nodes_are_dropped_from_memory(clock: Clock) -> None:
    """When evictions succeed on 10,000 different nodes, one node per second, `EvictionThrottle` should keep fewer than
    100 of those nodes in memory.
    """
    throttle = EvictionThrottle(30, clock=clock)
    for number in range(10_000):
        with take(throttle, number) as permit:
            permit.succeeded()
        clock.advance(1)
    assert len(throttle._table._entries) < 100
    assert len(throttle._table._queue) < 100


def test_repeated_rejections_on_one_node_leak_no_memory(throttle: EvictionThrottle, clock: Clock) -> None:
    """When evictions on the same node are rejected 5,000 times, `EvictionThrottle` should store only one record for
    that node.
    """
    for _ in range(5_000):
        block(throttle, "n1")
        clock.advance(30)
    assert len(throttle._table._entries) == 1
    assert len(throttle._table._queue) <= 2


@pytest.mark.long
@pytest.mark.parametrize("number", [10_000, 45_000], ids=["ordinary", "right after the dict grew"])
def test_blocked_node_takes_at_most_250_bytes(number: int) -> None:
    """When PDBs block evictions on 10,000 or 45,000 nodes, `EvictionThrottle` should use at most 250 bytes per node to
    track their retry delays.
    """
    throttle = EvictionThrottle(30)
    keys = [f"node-{index}" for index in range(number)]
    gc.collect()
    tracemalloc.start()
    try:
        for key in keys:
            block(throttle, key)
        held, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert held / number <= 250


class Counting:
    """A key that counts how often it is hashed and compared: the work of a lookup, without a stopwatch."""

    work = 0

    def __init__(self, number: int) -> None:
        self.number = number

    def __hash__(self) -> int:
        type(self).work += 1
        return hash(self.number)

    def __eq__(self, other: object) -> bool:
        type(self).work += 1
        return isinstance(other, Counting) and self.number == other.number


def test_rate_limiter_cost_does_not_grow_with_the_number_of_nodes() -> None:
    """When the eviction rate limiter tracks 100,000 nodes, asking it for permission to drain another should cost about
    as much as with ten nodes.
    """
    work = {}
    for size in (10, 100_000):
        throttle = EvictionThrottle(30, clock=Clock())
        for number in range(size):
            throttle.acquire(Counting(number))
        Counting.work = 0
        for number in range(size, size + 1000):
            throttle.acquire(Counting(number))
        work[size] = Counting.work
    assert work[100_000] <= work[10] * 1.2
    assert work[10] <= 6_000


@pytest.mark.parametrize("pass_seconds", [15, 600])
@pytest.mark.parametrize("options", [{}, {"max_interval": 5}, {"factor": 2, "max_interval": 5}])
def test_blocked_duration_keeps_counting_between_infrequent_retries(clock, options, pass_seconds) -> None:
    """When a PDB keeps blocking a node's drain, `EvictionThrottle` should measure the time spent blocked from the very
    first attempt, even if attempts are ten minutes apart.
    """
    throttle = EvictionThrottle(5, clock=clock, **options)
    for _ in range(20):
        clock.advance(pass_seconds)
        block(throttle, "n1")
        block(throttle, "n2")
    assert [entry.blocked_for for entry in throttle.snapshot()] == [19 * pass_seconds] * 2


def test_blocked_nodes_that_are_never_retried_are_dropped_from_memory(throttle, clock) -> None:
    """When a PDB blocks an eviction on a different node every minute and none is ever retried, `EvictionThrottle`
    should keep only the recent nodes in memory.
    """
    for number in range(1000):
        block(throttle, number)
        clock.advance(60)
    assert len(throttle._table._entries) < 25


# ---------------------------------------------------------------- time


@pytest.mark.parametrize("jump", [-86400.0, 86400.0, -3600.0, 3600.0])
def test_wall_clock_jump_does_not_change_the_retry_delay(
    monkeypatch: pytest.MonkeyPatch, clock: Clock, jump: float
) -> None:
    """When a rejected eviction must wait 30 s for its retry, a jump of the wall clock should neither shorten nor
    lengthen the wait.
    """
    throttle = EvictionThrottle(30, clock=clock)
    block(throttle, "n1")
    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + jump)
    clock.advance(29)
    assert denied(throttle, "n1").retry_in == 1
    clock.advance(1)
    assert throttle.acquire("n1")


@pytest.mark.parametrize("back", [1.0, 3600.0, 1e9])
def test_backward_clock_jump_does_not_extend_the_retry_delay(
    throttle: EvictionThrottle, clock: Clock, back: float
) -> None:
    """When the clock jumps backwards after an eviction was rejected, `EvictionThrottle` should still allow a retry
    within the normal 30 s.
    """
    block(throttle, "n1")
    clock.advance(-back)
    assert denied(throttle, "n1").retry_in <= 30
    clock.advance(30)
    assert throttle.acquire("n1")


# ---------------------------------------------------------------- pacing


@pytest.mark.parametrize(
    ("refused", "wait", "reason"),
    [
        (refusal(RefusalKind.BUDGET), 30, "interval"),
        (refusal(RefusalKind.BUDGET, 120), 120, "retry-after"),
        (refusal(RefusalKind.BUDGET, 5), 30, "interval"),
        (refusal(RefusalKind.BUDGET, 30), 30, "interval"),
        (refusal(RefusalKind.BUDGET, 10_000), 300, "retry-after"),
        (refusal(RefusalKind.BUDGET, math.inf), 300, "retry-after"),
        (refusal(RefusalKind.BUDGET, math.nan), 30, "interval"),
        (refusal(RefusalKind.BUDGET, -5), 30, "interval"),
        (refusal(RefusalKind.BUDGET_SYNC_FAILED), 30, "interval"),
        (refusal(RefusalKind.BUDGET_NOT_OBSERVED), 10, "interval"),
        (refusal(RefusalKind.BUDGET_NOT_OBSERVED, 0), 10, "interval"),
        (refusal(RefusalKind.BUDGET_NOT_OBSERVED, 4), 4, "retry-after"),
        (refusal(RefusalKind.WEBHOOK_WAIT), 30, "interval"),
        (refusal(RefusalKind.CONFLICT), 30, "interval"),
        (refusal(RefusalKind.NAMESPACE_TERMINATING), 10, "interval"),
        (refusal(RefusalKind.TRANSIENT), 1, "interval"),
        (refusal(RefusalKind.TRANSIENT, 10), 10, "retry-after"),
        (refusal(RefusalKind.SEVERAL_BUDGETS), 300, "interval"),
        (refusal(RefusalKind.FORBIDDEN), 300, "interval"),
        (refusal(RefusalKind.INVALID), 300, "interval"),
        (Refusal(RefusalKind.FORBIDDEN, "Unauthorized", status=401), 1, "interval"),  # the token has expired
    ],
    ids=lambda value: (
        f"{value.kind}, retry after {value.retry_after}, {value.status}" if isinstance(value, Refusal) else str(value)
    ),
)
def test_each_rejection_kind_has_its_delay(
    throttle: EvictionThrottle, refused: Refusal, wait: float, reason: str
) -> None:
    """When an eviction is rejected, the wait before retrying that node should depend on the cause and on Retry-After.
    For example, a blocking PDB means 30 s, or 120 s with `Retry-After: 120`.
    """
    block(throttle, "n1", refused)
    answer = denied(throttle, "n1")
    assert (answer.retry_in, answer.reason) == (wait, reason)
    assert throttle.acquire("n2"), "it arms its own key alone"


@pytest.mark.parametrize("kind", [RefusalKind.GONE, RefusalKind.REPLACED])
def test_deleted_pod_causes_no_retry_delay(throttle: EvictionThrottle, kind: RefusalKind) -> None:
    """When an eviction fails because the pod was already deleted or replaced, `EvictionThrottle` should allow further
    evictions on that pod's node immediately.
    """
    block(throttle, "n1", refusal(kind))
    assert throttle.acquire("n1")


@pytest.mark.parametrize("kind", [RefusalKind.GONE, RefusalKind.REPLACED])
def test_node_stays_reserved_when_a_drain_finds_a_pod_already_deleted(throttle, kind) -> None:
    """When a task that is draining a node finds one pod already deleted, `EvictionThrottle` should still prevent a
    concurrent drain of that node. The task may have more pods to evict.
    """
    with take(throttle, "n1") as permit:
        permit.refused(refusal(kind))
        assert denied(throttle, "n1").reason == "in flight"
        permit.refused(BLOCKED)
    assert (denied(throttle, "n1").refusal, permit.requeue) == (BLOCKED, Requeue.after(30))


def test_a_pod_that_is_gone_does_not_reset_the_backoff(clock) -> None:
    """When a PDB keeps blocking a drain, `EvictionThrottle` should keep doubling the retry delay, even if each attempt
    also finds a pod already deleted, which normally counts as a success.
    """
    throttle = EvictionThrottle(10, factor=2, clock=clock)
    for delay in (10, 20, 40):
        with take(throttle, "n1") as permit:
            permit.refused(refusal(RefusalKind.GONE))
            permit.refused(BLOCKED)
        assert permit.requeue == Requeue.after(delay)
        clock.advance(delay)


def test_attempt_with_only_deleted_pods_succeeds(throttle) -> None:
    """When an eviction fails only because the pod is already deleted, `EvictionThrottle` should treat it as a success
    and not delay further evictions from that node.
    """
    with take(throttle, "n1") as permit:
        permit.refused(refusal(RefusalKind.GONE))
        assert permit.requeue == Requeue.DONE
    assert (permit.requeue, throttle.peek("n1")) == (Requeue.DONE, None)
    permit = take(throttle, "n1")
    permit.refused(refusal(RefusalKind.GONE))
    assert (permit.requeue, throttle.peek("n1")) == (Requeue.DONE, None)


def test_exception_after_a_deleted_pod_delays_the_retry(throttle) -> None:
    """When an attempt to drain a node finds a pod already deleted and then raises, `EvictionThrottle` should delay the
    retry. A deleted pod counts as a success, but must not hide the exception.
    """
    with contextlib.suppress(ZeroDivisionError), take(throttle, "n1") as permit:
        permit.refused(refusal(RefusalKind.GONE))
        raise ZeroDivisionError
    assert permit.requeue == denied(throttle, "n1").requeue == Requeue.after(30)


def test_transient_errors_back_off_up_to_the_interval(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a node's evictions keep failing with transient errors, the throttle should double the retry delay from 1 s
    up to its 30 s interval.
    """
    waits = []
    for _ in range(7):
        block(throttle, "n1", refusal(RefusalKind.TRANSIENT))
        waits.append(denied(throttle, "n1").retry_in)
        clock.advance(waits[-1])
    assert waits == [1, 2, 4, 8, 16, 30, 30]


@pytest.mark.parametrize("order", [1, -1])
def test_misconfigured_pod_does_not_delay_the_retry_of_another(throttle: EvictionThrottle, order: int) -> None:
    """When a PDB temporarily blocks a pod's eviction, the retry should be allowed after the usual 30 s, even if another
    pod on that node cannot be evicted at all because it matches two PDBs.
    """
    with take(throttle, "n1") as permit:
        for kind in [RefusalKind.SEVERAL_BUDGETS, RefusalKind.BUDGET][::order]:
            permit.refused(refusal(kind))
    answer = denied(throttle, "n1")
    assert answer.retry_in == 30
    assert answer.refusal is not None
    assert answer.refusal.kind is RefusalKind.BUDGET


def test_node_waits_for_the_longest_retry_after(throttle: EvictionThrottle) -> None:
    """When two evictions on a node are rejected, one with `Retry-After: 120` and one with `Retry-After: 4`, the next
    attempt on that node should wait 120 s.
    """
    with take(throttle, "n1") as permit:
        permit.refused(refusal(RefusalKind.BUDGET, 120))
        permit.refused(refusal(RefusalKind.BUDGET_NOT_OBSERVED, 4))
    assert denied(throttle, "n1").retry_in == 120


def test_backoff_grows_to_its_cap_and_adds_jitter(clock: Clock) -> None:
    """When evictions keep being rejected, a retry delay of 10 s with `factor=3` and `max_interval=50` should grow to 30
    s and then stay at 50 s. Jitter should be added on top, even above the maximum.
    """
    throttle = EvictionThrottle(10, factor=3, max_interval=50, jitter=0.5, clock=clock, rng=lambda: 1.0)
    waits = []
    for _ in range(4):
        block(throttle, "n1")
        waits.append(denied(throttle, "n1").retry_in)
        clock.advance(waits[-1] + 5)  # the next pass is a little late, and must not take it for a first refusal
    assert waits == pytest.approx([15, 45, 75, 75])


def test_jitter_scales_with_the_random_number(clock) -> None:
    """When blocked evictions are retried after 40 s plus up to 20 s of jitter, a random number of 0.5 should give a
    delay of 50 s.
    """
    throttle = EvictionThrottle(40, jitter=0.5, clock=clock, rng=lambda: 0.5)
    block(throttle, "n1")
    assert denied(throttle, "n1").retry_in == 50


def test_the_largest_factor_is_accepted(clock) -> None:
    """When the exponential backoff for evictions starts at 1 s and uses the largest allowed `factor`, 100, the retry
    delay after a second rejection should be 100 s.
    """
    throttle = EvictionThrottle(1, factor=100, clock=clock)
    block(throttle, "n1")
    clock.advance(1)
    block(throttle, "n1")
    assert denied(throttle, "n1").retry_in == 100


# ---------------------------------------------------------------- overload


def test_overload_pauses_evictions_on_all_nodes(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an overloaded API server rejects an eviction on one node, evictions on all nodes should be paused until the
    response's Retry-After has passed.
    """
    block(throttle, "n1", refusal(RefusalKind.OVERLOADED, 5))
    answer = denied(throttle, "n2")
    assert (answer.reason, answer.retry_in) == ("overload", 5)
    clock.advance(5)
    assert throttle.acquire("n1")
    assert throttle.acquire("n2")


def test_overload_without_retry_after_backs_off_from_1_to_30_seconds(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an overloaded API server keeps rejecting evictions without Retry-After, `EvictionThrottle` should pause
    evictions on all nodes for 1 s, doubling up to 30 s. A successful eviction should reset that backoff.
    """
    waits = []
    for number in range(7):
        block(throttle, f"n{number}", refusal(RefusalKind.OVERLOADED))
        waits.append(denied(throttle, "other").retry_in)
        clock.advance(waits[-1])
    assert waits == [1, 2, 4, 8, 16, 30, 30]
    clock.advance(1)
    with take(throttle, "fine") as permit:
        permit.succeeded()
    clock.advance(1)
    block(throttle, "n1", refusal(RefusalKind.OVERLOADED))
    assert denied(throttle, "other").retry_in == 1


def test_concurrent_overload_responses_count_once(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an overloaded API server rejects twenty concurrent evictions, `EvictionThrottle` should back off for 1 s, as
    for a single rejection, instead of doubling the delay for each.
    """
    permits = [take(throttle, number) for number in range(20)]
    for permit in permits:
        permit.refused(refusal(RefusalKind.OVERLOADED))
    assert denied(throttle, "other").retry_in == 1


def test_pdb_rejection_is_still_reported_during_an_overload(throttle: EvictionThrottle, clock: Clock) -> None:
    """When a PDB blocks a node's drain and the API server then becomes overloaded, `EvictionThrottle.acquire` should
    still return the PDB error as that node's last error. Otherwise status conditions would flap.
    """
    block(throttle, "n1")
    clock.advance(29)
    block(throttle, "n2", refusal(RefusalKind.OVERLOADED, 20))
    answer = denied(throttle, "n1")
    assert (answer.reason, answer.retry_in, answer.refusal) == ("overload", 20, BLOCKED)


def test_pdb_rejection_is_still_reported_if_an_overload_postpones_the_retry(throttle, clock) -> None:
    """When a PDB-blocked drain is due for a retry but the API server is overloaded, `EvictionThrottle.acquire` should
    deny the retry and still return the original PDB error.
    """
    block(throttle, "n1")
    block(throttle, "n2", refusal(RefusalKind.OVERLOADED, 60))
    clock.advance(40)
    assert denied(throttle, "n1") == Denied("n1", "overload", 20, BLOCKED, 40)


def test_eviction_sent_before_an_overload_does_not_reset_the_backoff(throttle, clock) -> None:
    """When the API server reports an overload and an eviction sent earlier then succeeds, `EvictionThrottle` should not
    take that as a recovery. Another overload response should still double the backoff from 1 s to 2 s.
    """
    earlier = take(throttle, "n1")
    block(throttle, "n2", refusal(RefusalKind.OVERLOADED))
    earlier.succeeded()
    clock.advance(1)
    block(throttle, "n2", refusal(RefusalKind.OVERLOADED))
    assert denied(throttle, "other").retry_in == 2


@pytest.mark.parametrize(("kind", "pause"), [(RefusalKind.BUDGET, 1), (RefusalKind.TRANSIENT, 2)])
def test_overload_backoff_is_reset_by_pdb_rejection_not_by_transient_error(throttle, clock, kind, pause) -> None:
    """When evictions are backing off from an overloaded API server, a rejection by a PDB should reset that backoff,
    because it shows that the server works again. A transient error should not reset it.
    """
    block(throttle, "n1", refusal(RefusalKind.OVERLOADED))
    clock.advance(1)
    block(throttle, "n2", refusal(kind))
    block(throttle, "n1", refusal(RefusalKind.OVERLOADED))
    assert denied(throttle, "other").retry_in == pause


@pytest.mark.parametrize("kind", [RefusalKind.BUDGET, RefusalKind.OVERLOADED])
def test_an_equally_long_delay_keeps_the_first_reason(throttle, kind) -> None:
    """When two evictions on a node fail for different reasons and each requires a 30 s wait, `EvictionThrottle` should
    give the first failure as the reason for the wait.
    """
    with take(throttle, "n1") as permit:
        permit.refused(refusal(RefusalKind.TRANSIENT, 30))
        permit.refused(refusal(kind, 30))
    assert denied(throttle, "n1").reason == "retry-after"


# ---------------------------------------------------------------- release


def test_early_retry_still_waits_one_second_after_a_rejection(throttle: EvictionThrottle, clock: Clock) -> None:
    """When an eviction is rejected and the caller immediately requests an early retry with `EvictionThrottle.release`,
    the retry should still wait for 1 s, the default `min_gap`.
    """
    block(throttle, "n1")
    throttle.release("n1")
    assert denied(throttle, "n1").retry_in == 1
    clock.advance(1)
    assert throttle.acquire("n1")


def test_shortening_a_backoff_never_lengthens_it(throttle: EvictionThrottle, clock: Clock) -> None:
    """When `EvictionThrottle.release` is asked to shorten a node's eviction backoff to 60 s, but the backoff is only 30
    s, the backoff should stay unchanged.
    """
    block(throttle, "n1")
    clock.advance(29)
    throttle.release("n1", min_gap=60)
    assert denied(throttle, "n1").retry_in == 1


@pytest.mark.parametrize("refused", [refusal(RefusalKind.BUDGET, 60), refusal(RefusalKind.OVERLOADED, 60)])
def test_retry_after_delay_cannot_be_ended_early(throttle: EvictionThrottle, clock: Clock, refused: Refusal) -> None:
    """When the API server rejects an eviction with a Retry-After, `EvictionThrottle` should enforce the full delay,
    even if `release()` is called to end it early.
    """
    block(throttle, "n1", refused)
    clock.advance(10)
    throttle.release("n1")
    assert denied(throttle, "n1").retry_in == 50


def test_ending_the_backoff_of_an_unknown_or_busy_node_is_a_no_op(throttle: EvictionThrottle) -> None:
    """When `EvictionThrottle.release` is called to end a node's eviction backoff, it should do nothing if the node is
    unknown or still has an eviction in flight.
    """
    throttle.release("unknown")
    take(throttle, "n1")
    throttle.release("n1", min_gap=0)
    assert denied(throttle, "n1").reason == "in flight"


@pytest.mark.parametrize(
    ("rejections", "expected"),
    [
        ([refusal(RefusalKind.BUDGET, 20)], 20),
        ([refusal(RefusalKind.BUDGET, 30)], 30),
        ([refusal(RefusalKind.FORBIDDEN, 20)], 20),
        ([refusal(RefusalKind.BUDGET, 20), refusal(RefusalKind.BUDGET, 5), BLOCKED], 20),
        ([refusal(RefusalKind.BUDGET_NOT_OBSERVED, 10), BLOCKED], 10),
        ([refusal(RefusalKind.FORBIDDEN, 20), BLOCKED], 1),  # The temporary rejection replaces the permanent one.
    ],
)
def test_early_retry_still_waits_for_retry_after(throttle, rejections, expected) -> None:
    """When an eviction is rejected with `Retry-After: 20`, its retry should wait 20 s, even if the caller requests an
    early retry with `EvictionThrottle.release`. A 403's Retry-After is ignored if a PDB blocks another eviction in the
    same attempt.
    """
    for key, ordered in enumerate(itertools.permutations(rejections)):
        with take(throttle, key) as permit:
            for rejection in ordered:
                permit.refused(rejection)
        throttle.release(key)
        assert denied(throttle, key).retry_in == expected


# ---------------------------------------------------------------- off, and bad input


def test_zero_retry_interval_disables_throttling(clock: Clock) -> None:
    """When `EvictionThrottle` is created with a retry interval of 0, it should allow rejected evictions to be retried
    immediately.
    """
    throttle = EvictionThrottle(0, clock=clock)
    for _ in range(3):
        block(throttle, "n1")
        block(throttle, "n2", refusal(RefusalKind.OVERLOADED, 60))
    assert throttle.peek("n1") is None
    assert throttle.snapshot() == []


@pytest.mark.parametrize("value", [-1, -0.001, math.nan, math.inf, -math.inf, True, False, "30", None, 10**400])
@pytest.mark.parametrize("name", ["interval", "factor", "max_interval", "jitter"])
def test_invalid_numbers_are_rejected_by_name(name: str, value: Any) -> None:
    """When `EvictionThrottle` is created with an invalid number, such as `interval=-1`, it should raise a ValueError
    that names the argument.
    """
    with pytest.raises(ValueError, match=name):
        EvictionThrottle(**{name: value})


def test_default_interval_is_30_seconds() -> None:
    """When `EvictionThrottle` is created without arguments, it should delay the retry of a rejected eviction by 30 s,
    because a default of zero would cause hot loops.
    """
    throttle = EvictionThrottle()
    block(throttle, "n1")
    assert 29 < denied(throttle, "n1").retry_in <= 30


def test_invalid_rate_limiter_argument_raises_an_explanatory_error(throttle: EvictionThrottle) -> None:
    """When the eviction rate limiter gets an invalid argument, such as a list instead of a node name, it should raise
    an error that explains the mistake, and remain usable.
    """
    with pytest.raises(TypeError, match="classify_refusal"):
        take(throttle, "n1").refused(ValueError("429"))  # type: ignore[arg-type]  # the mistake under test
    with pytest.raises(TypeError, match="unhashable"):
        throttle.acquire(["n1"])  # type: ignore[arg-type]  # the mistake under test
    with pytest.raises(ValueError, match="min_gap"):
        throttle.release("n1", min_gap=-1)
    with pytest.raises(ValueError, match="factor"):
        EvictionThrottle(factor=1e6)
    assert throttle.acquire("n2")


def test_the_snapshot_is_sorted(throttle: EvictionThrottle) -> None:
    """When `EvictionThrottle.snapshot` lists the nodes that are waiting to retry an eviction, it should sort them by
    `str()` of their identifiers, which may mix strings, tuples and numbers.
    """
    for key in ["n3", ("n1", "uid"), "n2", 7]:
        block(throttle, key)
    assert [str(entry.key) for entry in throttle.snapshot()] == sorted(["n3", "('n1', 'uid')", "n2", "7"])


def test_with_statement_on_a_denied_attempt_raises_type_error(throttle) -> None:
    """When a user writes `with throttle.acquire(node):` while the node's evictions are in backoff, the block should not
    run. A TypeError should tell the user to check first whether `acquire` succeeded.
    """
    block(throttle, "n1")
    with pytest.raises(TypeError, match=r"'n1' has to wait.*`if permit:`"), throttle.acquire("n1"):
        pytest.fail("the block must not run")


@pytest.mark.parametrize(
    "failure", [Refusal(RefusalKind.TRANSIENT, ""), Refusal(RefusalKind.FORBIDDEN, "", status=401)]
)
def test_transient_backoff_counts_only_consecutive_failures(throttle, clock, failure) -> None:
    """When a request fails after a PDB has blocked the node for a while, it should back off from one second."""
    overload = Refusal(RefusalKind.OVERLOADED, "", retry_after=7)
    delays = []
    for refusal in [BLOCKED, BLOCKED, failure, failure, overload, failure, BLOCKED, failure]:
        with take(throttle, "n1") as permit:
            permit.refused(refusal)
            permit.refused(refusal)
        delays.append(permit.requeue.delay)
        clock.advance(30)
    assert delays == [30, 30, 1, 2, 7, 4, 30, 1]


def test_jitter_is_drawn_once_per_attempt(clock) -> None:
    """When many rejections are reported on one permit, it should use a single random number for all of them."""
    throttle = EvictionThrottle(30, jitter=0.5, clock=clock, rng=itertools.cycle([0.0, 1.0, 0.5]).__next__)
    for expected in (30, 45, 37.5):
        with take(throttle, "n1") as permit:
            for _ in range(30):
                permit.refused(BLOCKED)
        assert permit.requeue.delay == expected
        clock.advance(expected)


@pytest.mark.parametrize("other_keys", [0, 50])
def test_peek_and_acquire_agree_about_an_expired_rejection(throttle, clock, other_keys) -> None:
    """When a key's rejection is too old to be remembered during an overload, it should show the overload instead."""
    for key in [*range(other_keys), "n1"]:
        block(throttle, key)
    clock.advance(600)
    overload = Refusal(RefusalKind.OVERLOADED, "", retry_after=200)
    block(throttle, "n2", overload)
    clock.advance(120)
    assert throttle.peek("n1") == throttle.acquire("n1") == Denied("n1", "overload", 80, overload)


def test_repr_shows_the_settings_and_the_number_of_keys() -> None:
    """When a throttle is printed, it should show its settings in seconds and how many keys it remembers."""
    throttle = EvictionThrottle(timedelta(seconds=5), max_interval=timedelta(minutes=1))
    block(throttle, "n1")
    assert repr(throttle) == "<EvictionThrottle interval=5 factor=1 max_interval=60 jitter=0 keys=1>"
