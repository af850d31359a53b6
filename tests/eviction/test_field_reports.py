"""Eviction failures reported for other operators, reproduced as whole passes over HTTP."""

import asyncio
import itertools
import math
import time
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from kubernetes_asyncio.client import ApiClient

from eviction import (
    Deadline,
    EvictionThrottle,
    NodeResult,
    Outcome,
    PassResults,
    PodRef,
    RefusalKind,
    Requeue,
    evict_node,
    soonest,
)
from informer.testing import FakeApiServer, faults, match
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions, budget

from .evicting import BUDGET_TEXT, SEVERAL_TEXT, Clock

START = datetime(2026, 1, 1, tzinfo=UTC)


def create(server: FakeApiServer, name: str, app: str) -> PodRef:
    made = {"metadata": {"name": name, "labels": {"app": app}}, "status": {"phase": "Running"}}
    return PodRef.of(server.create(PODS, made))


def posts(server: FakeApiServer, name: str = "") -> list[float]:
    return [one.time for one in server.requests if one.subresource == "eviction" and one.name.startswith(name)]


# ---------------------------------------------------------------- a refused node


async def test_blocked_nodes_retry_every_30_seconds_without_delaying_other_nodes(
    server: FakeApiServer, evictions: FakeEvictions, api: ApiClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When an operator reconciles three nodes every 2 s and a PDB blocks two of them, each blocked node should be
    retried on its own 30 s schedule. Evictions on the third node should never be delayed.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    throttle = EvictionThrottle(30, clock=loop.time)
    one, three = create(server, "db-1", "db"), create(server, "db-3", "db")
    sizes, evicted = set(), 0
    passes: list[float] = []
    real_time = time.time
    while (now := loop.time() - began) <= 120:
        passes.append(now)
        if now == 40:
            monkeypatch.setattr(time, "time", lambda: real_time() - 3600)
        nodes = {"n1": [one], "n2": [create(server, f"web-{now:g}", "web")]}
        if 50 <= now < 80 or now >= 85:
            nodes["n3"] = [three]
        mark = throttle.mark()
        throttle.prune(set(nodes), mark=mark)
        results = PassResults(floor=2.0, clock=loop.time)
        for node, pods in nodes.items():
            result = await evict_node(api, node, pods, throttle=throttle)
            results.add(node, result.requeue)
            evicted += sum(found.outcome is Outcome.EVICTED for found in result.results)
        sizes.add((len(throttle.snapshot()), len(nodes) - 1))
        results.add("cadence", Requeue.after(2.0))
        assert results.requeue == Requeue.after(2.0)
        await asyncio.sleep(2)
    assert [at - began for at in posts(server, "db-1")] == [0, 30, 60, 90, 120]
    assert [at - began for at in posts(server, "db-3")] == [50, 86, 116]
    assert evicted == len(passes) == 61, "n2 is never delayed"
    assert sizes == {(1, 1), (2, 2)}, "the map is as large as there are live blocked nodes"


async def test_two_tasks_for_one_node_send_one_request(
    server: FakeApiServer, evictions: FakeEvictions, api: ApiClient
) -> None:
    """When two tasks share a rate limiter and call `evict_node` for the same node at once, only one of them should send
    an eviction request.
    """
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    ref = create(server, "db-1", "db")
    throttle = EvictionThrottle(30)
    await asyncio.gather(*(evict_node(api, "n1", [ref], throttle=throttle) for _ in range(2)))
    assert len(posts(server)) == 1
    await evict_node(api, "n1", [ref], throttle=EvictionThrottle(30))
    assert len(posts(server)) == 2


# ---------------------------------------------------------------- the earliest requeue

HALF, TWO, THIRTY = Requeue.after(0.5), Requeue.after(2), Requeue.after(30)
NONE = Requeue.from_result(requeue_after=0)


@pytest.mark.parametrize(
    ("requeues", "expected"),
    [
        ([None, NONE, THIRTY, TWO, TWO], TWO),
        ([None, NONE, THIRTY, TWO, TWO, Requeue.after(-1)], Requeue.NOW),
        ([HALF, THIRTY], HALF),
        ([], Requeue.DONE),
        ([None, NONE, Requeue.DONE], Requeue.DONE),
    ],
    ids=["a", "b", "c", "e empty", "e none"],
)
def test_earliest_requeue_wins_in_any_order(requeues: list[Requeue | None], expected: Requeue) -> None:
    """When a reconcile requests several requeues, such as after 30 s and after 2 s, the earliest should win, whatever
    their order. This applies to both helpers that combine requeues, `soonest` and `PassResults`.
    """
    for order in itertools.permutations(requeues):
        assert soonest(*order) == expected
        results = PassResults(clock=Clock())
        for number, wanted in enumerate(order):
            results.add(number, wanted)
        assert results.requeue == expected


@pytest.mark.quick_cases(5)
@pytest.mark.parametrize("order", list(itertools.permutations(["30", "2", "raise"])), ids="-".join)
def test_exception_for_one_node_keeps_the_requeues_of_the_others(order: tuple[str, ...]) -> None:
    """When one reconcile drains three nodes, and one drain raises while the others ask to requeue after 2 s and 30 s,
    the combined result should still be a requeue after 2 s.
    """
    results = PassResults(clock=Clock())
    for part in order:
        with results.collect(part) as report:
            report(Requeue.after(float(part)) if part != "raise" else 1 / 0)  # type: ignore[arg-type]  # it raises
    assert results.requeue == TWO
    assert list(results.errors) == ["raise"]


@pytest.mark.parametrize("value", [math.nan, math.inf, "5", True])
def test_invalid_delay_is_rejected(value: Any) -> None:
    """When `Requeue.after` is given NaN, infinity, a string or a bool, it should raise a ValueError. It should accept
    extreme but valid delays, such as a microsecond or 10,000 hours.
    """
    with pytest.raises(ValueError, match="delay"):
        Requeue.after(value)
    assert Requeue.after(timedelta(microseconds=1)) not in (Requeue.DONE, Requeue.NOW)
    assert Requeue.after(timedelta(hours=10_000)).delay == 36_000_000


# ---------------------------------------------------------------- deadlines


@pytest.mark.parametrize(
    ("at", "left", "expired"), [(0, 10.0, False), (9.9, 0.1, False), (10, 0.0, True), (15, 5.0, True)]
)
def test_requeue_is_clamped_to_the_deadline(at: float, left: float, expired: bool) -> None:
    """When a 30 s requeue would overshoot a 10 s deadline, `Deadline.clamp` should shorten it to the remaining time, or
    to the time for which the deadline has been overdue.
    """
    clock = Clock(0.0)
    deadline = Deadline.since(START, 10, now=START, clock=clock)
    clock.advance(at)
    assert deadline.clamp(THIRTY).delay == pytest.approx(left)
    assert deadline.expired is expired


@pytest.mark.parametrize(
    ("started", "timeout", "wanted", "expected"),
    [
        (0.0, None, THIRTY, 30),
        (0.0, 0, THIRTY, 30),
        (0.0, 5, TWO, 2),
        (None, 10, THIRTY, 30),
        (30.0, 10, THIRTY, 10),
        (0.0, 10, Requeue.DONE, 10),
    ],
    ids=["c none", "c zero", "d", "e", "f", "g"],
)
def test_requeue_delay_is_capped_only_if_the_drain_has_a_deadline(
    started: float | None, timeout: float | None, wanted: Requeue, expected: float
) -> None:
    """When a drain will time out before its next requeue, `Deadline.clamp` should shorten the requeue delay to the time
    left. For a drain without a start time or timeout, the delay should stay unchanged.
    """
    began = None if started is None else START + timedelta(seconds=started)
    assert Deadline.since(began, timeout, now=START, clock=Clock()).clamp(wanted).delay == expected


@pytest.mark.long
async def test_slow_requests_do_not_extend_the_deadline(server: FakeApiServer, api: ApiClient) -> None:
    """When a PDB blocks a drain that has a two-hour timeout, the drain should end after exactly two hours, even if the
    API server takes 100 s to respond to each eviction.
    """
    FakeEvictions(server)
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    server.faults.add(match(subresource="eviction"), faults.Delay(100), times=None)
    loop = asyncio.get_running_loop()
    began = loop.time()
    throttle = EvictionThrottle(20, clock=loop.time)
    ref = create(server, "db-1", "db")
    deadline = Deadline.since(START, 7200, now=START, clock=loop.time)
    while not deadline.expired:
        result = await evict_node(api, "n1", [ref], throttle=throttle, deadline=deadline)
        await asyncio.sleep(result.requeue.delay or 0)
    assert loop.time() - began == pytest.approx(7200, abs=0.01)
    assert len(posts(server)) > 100


async def test_eviction_in_flight_is_cancelled_when_the_drain_times_out(server: FakeApiServer, api: ApiClient) -> None:
    """When `evict_node` is given a deadline and an eviction request is still unanswered at that time, it should return
    immediately and close the connection.
    """
    FakeEvictions(server)
    server.faults.add(match(subresource="eviction"), faults.Delay(25))
    loop = asyncio.get_running_loop()
    began = loop.time()
    deadline = Deadline.since(START, 10, now=START, clock=loop.time)
    ref = create(server, "web-1", "web")
    result = await evict_node(api, "n1", [ref], throttle=EvictionThrottle(30, clock=loop.time), deadline=deadline)
    assert loop.time() - began == pytest.approx(10, abs=0.01)
    assert (result.requeue, result.blocked[ref].kind) == (Requeue.NOW, RefusalKind.TRANSIENT)
    await server.wait_until(lambda: server.open_connections == 0)


# ---------------------------------------------------------------- what the server answers


def bare(code: int, message: str) -> dict[str, Any]:
    return {"metadata": {}, "status": "Failure", "message": message, "code": code}


CAUSE = {"reason": "DisruptionBudget", "message": "The disruption budget web needs 2 healthy pods and has 2 currently"}
BY_CAUSE = {"kind": "Status", "apiVersion": "v1", **bare(429, BUDGET_TEXT), "details": {"causes": [CAUSE]}}
TWO_BUDGETS = {"kind": "Status", "apiVersion": "v1", **bare(500, SEVERAL_TEXT)}
MISSING = {"kind": "Status", **bare(404, 'pods "web-0" not found'), "details": {"name": "web-0", "kind": "pods"}}
TEXT = "text/plain; charset=utf-8"

ANSWERS = {
    "a": (faults.Answer(500, TWO_BUDGETS), RefusalKind.SEVERAL_BUDGETS, 300),
    "b": (faults.Answer(429, BY_CAUSE), RefusalKind.BUDGET, 30),
    "c": (faults.Answer(429, "Too many requests", content_type=TEXT, headers={"Retry-After": "1"}), RefusalKind.OVERLOADED, 1),
    "d": (faults.Answer(429, bare(429, BUDGET_TEXT)), RefusalKind.BUDGET, 30),
    "e": (faults.Answer(429, BY_CAUSE, headers={"Retry-After": "120"}), RefusalKind.BUDGET, 120),
    "f": (faults.Answer(503, "unavailable", content_type=TEXT), RefusalKind.OVERLOADED, 1),
    "g": (faults.Answer(404, MISSING), Outcome.GONE, None),
    "h 200": (faults.Answer(200, {"kind": "Status", "status": "Success"}), Outcome.EVICTED, None),
    "h 201": (faults.Answer(201, {"kind": "Status", "status": "Success"}), Outcome.EVICTED, None),
}  # fmt: skip


@pytest.mark.parametrize(("answer", "kind", "wait"), ANSWERS.values(), ids=ANSWERS)
async def test_eviction_response_determines_the_reported_cause_and_retry_delay(
    server: FakeApiServer, api: ApiClient, answer: faults.Answer, kind: str, wait: float | None
) -> None:
    """When the API server responds to an eviction, `evict_node` should classify the response and choose a requeue
    delay. For example, a 503 means overload and a retry after 1 s, while a deleted pod needs no retry.
    """
    server.faults.add(match(subresource="eviction"), answer)
    throttle = EvictionThrottle(30, clock=asyncio.get_running_loop().time)
    ref = PodRef(name="web-0", namespace="default", uid="U1")
    result = await evict_node(api, "n1", [ref], throttle=throttle)
    found = result.results[0]
    assert (found.outcome if found.refusal is None else found.refusal.kind) == kind
    assert result.requeue.delay == (1 if kind == "evicted" else wait)
    if found.refusal is not None:
        assert "n1" in result.message
        assert "default/web-0" in result.message
        assert ("budget" in result.message) is ("budget" in kind)


async def test_retry_after_is_capped_at_the_drain_deadline(server: FakeApiServer, api: ApiClient) -> None:
    """When Retry-After is 120 s and the drain's deadline is 50 s away, `evict_node` should requeue after 50 s."""
    server.faults.add(match(subresource="eviction"), ANSWERS["e"][0])
    clock = asyncio.get_running_loop().time
    deadline = Deadline.since(START, 50, now=START, clock=clock)
    ref = PodRef(name="web-0", namespace="default", uid="U1")
    result = await evict_node(api, "n1", [ref], throttle=EvictionThrottle(30, clock=clock), deadline=deadline)
    assert result.requeue == Requeue.after(50)


# ---------------------------------------------------------------- pods that are not there any more


async def test_replacement_with_the_same_name_is_not_evicted(
    server: FakeApiServer, evictions: FakeEvictions, api: ApiClient
) -> None:
    """When pod web-0 is recreated with a new UID between two eviction attempts, `evict_node` should report the old pod
    as gone, and not evict the new pod.
    """
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    throttle = EvictionThrottle(30, clock=asyncio.get_running_loop().time)
    old = create(server, "web-0", "web")

    async def one_pass() -> NodeResult:
        return await evict_node(api, "n1", [old], throttle=throttle)

    assert (await one_pass()).requeue == Requeue.after(30)
    server.delete(PODS, "web-0")
    new = create(server, "web-0", "web")
    server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})
    await asyncio.sleep(30)
    result = await one_pass()
    assert result.results[0].outcome is Outcome.GONE
    assert (result.requeue, throttle.peek("n1")) == (Requeue.DONE, None)
    assert server.get(PODS, "web-0")["metadata"]["uid"] == new.uid
    assert evictions.evicted == []
    assert b'"preconditions": {"uid": "' + old.uid.encode() in server.requests[-1].body


async def test_a_terminating_pod_is_waited_for(server: FakeApiServer, evictions: FakeEvictions, api: ApiClient) -> None:
    """When a pod has a `deletionTimestamp`, `evict_node` should report it as terminating and send no eviction."""
    server.create(PODS, {"metadata": {"name": "web-0", "finalizers": ["example.test/hold"]}})
    server.delete(PODS, "web-0")
    ref = PodRef.of(server.get(PODS, "web-0"))
    result = await evict_node(api, "n1", [ref], throttle=EvictionThrottle(30))
    assert result.results[0].outcome is Outcome.TERMINATING
    assert posts(server) == []
