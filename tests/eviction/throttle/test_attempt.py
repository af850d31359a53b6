"""`EvictionThrottle.attempt`: one call that takes the permit, runs the program's `evict`, and returns the requeue."""

import asyncio
import math
from datetime import UTC, datetime
from functools import partial
from unittest.mock import Mock

import pytest
from attrs import evolve
from kubernetes_asyncio.client import ApiException

from eviction import BudgetIndex, Deadline, PassResults, Refusal, RefusalKind, Requeue, classify_refusal
from informer.testing.eviction import budget
from tests.eviction.evicting import BLOCKED, pod

WEB = pod("web-0", labels={"app": "web"})
GONE = Refusal(RefusalKind.GONE, "not found")
START = datetime(2026, 1, 1, tzinfo=UTC)


def test_blocked_node_is_tried_once_in_30_seconds_and_delays_no_neighbour(throttle, clock):
    """When a pass runs every second, it should try a blocked node once in 30 s, and its neighbour in every pass."""
    attempts = {"blocked": [], "free": []}

    def evict(node):
        attempts[node].append(second)
        return [BLOCKED] if node == "blocked" else []

    for second in range(61):
        assert throttle.attempt("blocked", evict) == Requeue.after(30 - second % 30)
        assert throttle.attempt("free", evict) == Requeue.DONE
        clock.advance(1)
    assert attempts == {"blocked": [0, 30, 60], "free": [*range(61)]}


@pytest.mark.parametrize("timeout", [0.3, 10, 30.1, 59.9, 600])
def test_deadline_of_a_blocked_node_is_noticed_on_time(throttle, clock, timeout):
    """When a loop sleeps for each requeue, it should notice a blocked node's deadline within 0.2 s, in few passes."""
    deadline, began, passes = Deadline.since(START, timeout, now=START, clock=clock), clock.now, 0
    while not deadline.expired:
        results = PassResults(floor=1.0, clock=clock)
        with results.collect("n1", deadline=deadline) as report:
            report(throttle.attempt("n1", lambda _node: [BLOCKED]))
        clock.advance(results.requeue.delay)
        passes += 1
    assert clock.now - began == pytest.approx(timeout, abs=0.2)
    assert passes == math.ceil(timeout / 30)


@pytest.mark.parametrize(("refusals", "delay"), [([GONE], None), ([GONE, BLOCKED], 30), ([BLOCKED, GONE], 30)])
def test_every_refusal_counts(throttle, refusals, delay):
    """When one pod is gone, it should still make the node wait if another pod is blocked."""
    assert throttle.attempt("n1", lambda _node: iter(refusals)).delay == delay


def test_exception_propagates_and_makes_the_node_wait(throttle):
    """When `evict` raises, it should pass the exception on, and not call `evict` again for an interval."""
    evict = Mock(side_effect=ConnectionError)
    with pytest.raises(ConnectionError):
        throttle.attempt("n1", evict)
    assert (throttle.attempt("n1", evict), evict.call_count) == (Requeue.after(30), 1)


async def coroutine_function(_node):
    return []


async def generator_function(_node):
    yield BLOCKED


@pytest.mark.parametrize("function", [coroutine_function, generator_function])
@pytest.mark.parametrize(
    "wrap", [lambda it: it, partial, lambda it: lambda node: it(str(node))], ids=["bare", "partial", "lambda"]
)
def test_asynchronous_function_is_refused(throttle, function, wrap):
    """When `evict` is asynchronous, it should raise and name the alternative, instead of reporting a success."""
    with pytest.raises(TypeError, match=r"use attempt_async\(\)"):
        throttle.attempt("n1", wrap(function))


@pytest.mark.parametrize("evict", [[], lambda _node: None, lambda _node: BLOCKED, lambda _node: [ValueError()]])
def test_anything_but_refusals_is_refused(throttle, evict):
    """When `evict` is no function, or produces something other than refusals, it should raise."""
    with pytest.raises(TypeError, match="evict must "):
        throttle.attempt("n1", evict)


def test_block_is_logged_when_it_begins(throttle, clock, caplog):
    """When a node is blocked for several attempts, it should log the pod once, and again after a success."""
    blocked = [evolve(BLOCKED, pod=WEB)]
    for refusals in (blocked, blocked, [GONE], [BLOCKED]):
        throttle.attempt("n1", Mock(return_value=refusals))
        clock.advance(30)
    assert caplog.messages == [
        f"n1: 1 pod not evicted: {name} (disruption budget web allows no disruption)" for name in (WEB.key, "a pod")
    ]


@pytest.mark.parametrize("in_flight", [False, True])
def test_index_ends_the_delay(throttle, in_flight):
    """When a PDB begins to allow a disruption during or after the request, it should wake the node a second later."""
    woken = []
    budgets = BudgetIndex(throttle, wake=woken.append)
    budgets.set(budget("web", {"app": "web"}, allowed=0, namespace="default"))
    allow = partial(budgets.set, budget("web", {"app": "web"}, allowed=1, namespace="default"))

    def evict(_node):
        if in_flight:
            allow()
        yield evolve(BLOCKED, pod=WEB)

    assert throttle.attempt("n1", evict, budgets=budgets).delay == (1 if in_flight else 30)
    if not in_flight:
        allow()
    assert (woken, throttle.peek("n1").retry_in) == (["n1"], 1)


def test_index_needs_the_pod(throttle):
    """When a PDB's refusal lacks its pod, so that the index could never wake the node, it should raise and still throttle."""
    with pytest.raises(ValueError, match=r"classify_refusal\(error, pod\)"):
        throttle.attempt("n1", lambda _node: [BLOCKED], budgets=BudgetIndex(throttle, wake=print))
    assert throttle.peek("n1").retry_in == 30


def test_refusal_knows_its_pod():
    """When `classify_refusal` is given a pod in any form, it should keep a reference to it."""
    body = {"metadata": {"name": WEB.name, "namespace": WEB.namespace, "uid": WEB.uid}}
    assert [classify_refusal(ApiException(500), given).pod for given in (WEB, body, None)] == [WEB, WEB, None]


def test_generator_must_not_return_its_refusals(throttle):
    """When a generator returns a refusal instead of yielding it, it should raise and still throttle."""

    def evict(_node):
        yield GONE
        return [BLOCKED]

    with pytest.raises(TypeError, match="yield each refusal"):
        throttle.attempt("n1", evict)
    assert throttle.peek("n1").retry_in == 30


# ---------------------------------------------------------------- attempt_async


async def returns_a_list(_node):
    return [GONE, evolve(BLOCKED, pod=WEB)]


async def yields(node):
    for refusal in await returns_a_list(node):
        yield refusal


@pytest.mark.parametrize("function", [returns_a_list, yields])
@pytest.mark.parametrize(
    "wrap", [lambda it: it, partial, lambda it: lambda node: it(str(node))], ids=["bare", "partial", "lambda"]
)
async def test_asynchronous_attempt_throttles_logs_and_wakes(throttle, clock, caplog, function, wrap):
    """When an asynchronous `evict` is blocked, it should make the node wait, log the pod, and let the index wake it."""
    woken = []
    budgets = BudgetIndex(throttle, wake=woken.append)
    budgets.set(budget("web", {"app": "web"}, allowed=0, namespace="default"))
    for delay in (30, 20):
        assert await throttle.attempt_async("n1", wrap(function), budgets=budgets) == Requeue.after(delay)
        clock.advance(10)
    assert caplog.messages == ["n1: 1 pod not evicted: default/web-0 (disruption budget web allows no disruption)"]
    budgets.set(budget("web", {"app": "web"}, allowed=1, namespace="default"))
    assert woken == ["n1"]
    assert await throttle.attempt_async("n1", coroutine_function, budgets=budgets) == Requeue.DONE


@pytest.mark.parametrize(("refusals", "delay"), [([], 30), ([GONE], 30), ([evolve(BLOCKED, retry_after=90)], 90)])
async def test_cancelled_attempt_counts(throttle, caplog, refusals, delay):
    """When `attempt_async` is cancelled, it should close the generator, keep its refusals, and make the node wait."""
    closed = []

    async def evict(node):
        try:
            for refusal in refusals:
                yield refusal
            await asyncio.sleep(3600)
        finally:
            closed.append(node)

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(throttle.attempt_async("n1", evict), 5)
    denied = throttle.peek("n1")
    assert (closed, denied.retry_in, denied.reason != "in flight") == (["n1"], delay, True)
    assert len(caplog.messages) == sum(refusal.blocks for refusal in refusals)


async def test_generator_is_closed_after_a_wrong_item(throttle):
    """When an asynchronous generator yields an exception instead of a refusal, it should close the generator and raise."""
    closed = []

    async def evict(node):
        try:
            yield ValueError()
        finally:
            closed.append(node)

    with pytest.raises(TypeError, match="must yield Refusal objects"):
        await throttle.attempt_async("n1", evict)
    assert closed == ["n1"]


def blocking_generator(_node):
    yield BLOCKED


async def returns_nothing(_node):
    pass


@pytest.mark.parametrize("evict", [[], blocking_generator, lambda _node: [], returns_nothing])
async def test_asynchronous_attempt_refuses_other_functions(throttle, evict):
    """When `evict` is no function, blocks, or returns None, `attempt_async` should raise instead of reporting a success."""
    with pytest.raises(TypeError, match="evict must "):
        await throttle.attempt_async("n1", evict)


async def test_concurrent_attempts_call_evict_once(throttle):
    """When two tasks attempt the same node, it should call `evict` in only one of them."""
    evict = Mock(side_effect=lambda _node: asyncio.sleep(1, []))
    requeues = await asyncio.gather(*(throttle.attempt_async("n1", evict) for _ in range(2)))
    assert (requeues, evict.call_count) == ([Requeue.DONE, Requeue.after(30)], 1)
