"""Requeue and soonest: the earliest wake-up wins, whatever the order."""

import itertools
import math
import subprocess
import sys
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from eviction import PassResults, Requeue, soonest
from tests.eviction.evicting import Clock
from tests.processes import CHILD_SECONDS

REQUEUES = st.one_of(st.none(), st.just(Requeue.DONE), st.just(Requeue.NOW), st.floats(1e-6, 1e9).map(Requeue.after))


@pytest.mark.parametrize(
    ("delay", "expected"),
    [
        (30, 30.0),
        (0.5, 0.5),
        (timedelta(microseconds=1), 1e-6),
        (timedelta(hours=10_000), 36_000_000.0),
        (0, 0.0),
        (-0.0, 0.0),
        (-1, 0.0),
        (timedelta(seconds=-5), 0.0),
    ],
)
def test_non_positive_delay_means_now(delay: Any, expected: float) -> None:
    """When a reconcile asks to run again with `Requeue.after(delay)`, a zero or negative delay should mean
    "immediately" rather than "never". A positive delay should be kept, however small.
    """
    assert Requeue.after(delay).delay == expected
    assert (Requeue.after(delay) == Requeue.NOW) is (expected == 0)
    assert Requeue.after(delay) != Requeue.DONE


@pytest.mark.parametrize("value", [math.nan, math.inf, -math.inf, "5", "", True, False, None, b"1", [], 10**400])
def test_invalid_delay_is_rejected(value: Any) -> None:
    """When a requeue delay is not a finite number, such as NaN or "5", creating a `Requeue` with that delay should
    raise a ValueError.
    """
    with pytest.raises(ValueError, match="finite number of seconds"):
        Requeue.after(value)
    with pytest.raises(ValueError, match="finite number of seconds"):
        Requeue.from_result(requeue_after=value)
    if value is not None:
        with pytest.raises(ValueError, match=r"Requeue\.delay"):
            Requeue(value)


@pytest.mark.parametrize(
    ("requeue_after", "requeue", "expected"),
    [
        (0, False, Requeue.DONE),
        (0, True, Requeue.NOW),
        (30, False, Requeue.after(30)),
        (30, True, Requeue.after(30)),
        (-1, False, Requeue.NOW),
    ],
)
def test_from_result_follows_controller_runtime(requeue_after: float, requeue: bool, expected: Requeue) -> None:
    """When `Requeue.from_result` converts the fields of a controller-runtime `Result`, `requeue_after=0` should mean no
    requeue unless `requeue=True`. A negative `requeue_after` should mean now.
    """
    assert Requeue.from_result(requeue_after=requeue_after, requeue=requeue) == expected


def test_requeues_have_no_order_and_no_negative_delay() -> None:
    """When a caller compares two reconcile results (`Requeue` objects) with `<`, the comparison should raise a
    TypeError. Constructing a result with a negative delay, `Requeue(-1.0)`, should raise a ValueError.
    """
    with pytest.raises(TypeError):
        Requeue.NOW < Requeue.DONE  # type: ignore[operator]  # noqa: B015 - the mistake under test
    with pytest.raises(ValueError, match="at least 0"):
        Requeue(-1.0)


@given(st.lists(REQUEUES, max_size=6), st.randoms(use_true_random=False))
def test_soonest_does_not_depend_on_order(items: list[Requeue | None], rng: Any) -> None:
    """When `soonest` combines several requeue delays, it should return the shortest, whatever their order. Combining
    them in groups, as in `soonest(soonest(a, b), soonest(c))`, should give the same result.
    """
    shuffled = list(items)
    rng.shuffle(shuffled)
    expected = soonest(*items)
    assert soonest(*shuffled) == expected
    for cut in range(len(items) + 1):
        assert soonest(soonest(*items[:cut]), soonest(*items[cut:])) == expected
    delays = [item.delay for item in items if item is not None and item.delay is not None]
    assert expected.delay == (min(delays) if delays else None)


def test_earliest_requeue_wins_in_any_order() -> None:
    """When one reconcile handles several nodes and they ask for different requeue delays, the reconcile should be
    requeued after the shortest delay, whatever the order of the nodes.
    """
    requeues = {"a": Requeue.after(30), "b": Requeue.after(2), "c": Requeue.after(2), "d": None, "e": Requeue.DONE, "f": Requeue.after(9)}  # fmt: skip
    seen = set()
    for order in itertools.permutations(requeues):
        results = PassResults(clock=Clock())
        for source in order:
            results.add(source, requeues[source])
        seen.add((results.requeue, results.source, soonest(*(requeues[source] for source in order))))
    assert seen == {(Requeue.after(2), "b", Requeue.after(2))}


@pytest.mark.parametrize("items", [(), (None,), (None, Requeue.DONE)])
def test_combining_no_requeue_requests_gives_no_requeue(items: tuple[Requeue | None, ...]) -> None:
    """When a reconcile collects requeue requests from the nodes that it handles and no node asks for a requeue, the
    reconcile should not be requeued.
    """
    assert soonest(*items) == Requeue.DONE
    results = PassResults()
    for item in items:
        results.add("x", item)
    assert (results.requeue, results.source) == (Requeue.DONE, None)


@pytest.mark.parametrize("value", [30, "x", 0])
def test_bare_number_is_rejected_as_a_requeue_request(value: Any) -> None:
    """When a caller requests a requeue with a bare number instead of `Requeue.after(seconds)`, the call should raise a
    TypeError, because 0 could mean either now or never.
    """
    with pytest.raises(TypeError, match=r"Requeue\.after"):
        soonest(Requeue.NOW, value)
    with pytest.raises(TypeError, match=r"Requeue\.after"):
        PassResults().add("x", value)


def test_picking_the_earliest_requeue_takes_linear_time() -> None:
    """When `soonest` picks the earliest of many requeue requests, its cost should grow linearly with their number. The
    test measures cost by counting reads of their `delay` attribute.
    """
    looks = 0

    class Looked(Requeue):
        def __getattribute__(self, name: str) -> Any:
            nonlocal looks
            looks += name == "delay"
            return super().__getattribute__(name)

    work = []
    for size in (1_000, 10_000):
        looks = 0
        soonest(*[Looked(float(number)) for number in range(size)])
        work.append(looks)
    assert work[1] == 10 * work[0]


SCRIPT = """
from eviction import *
clock = lambda: 0.0
requeues = {f"pool-{number}": Requeue.after(2 + number % 3) for number in range(20)}
results = PassResults()
for source in set(requeues):
    results.add(source, requeues[source])
throttle = EvictionThrottle(30, clock=clock)
for key in {f"node-{number}" for number in range(20)}:
    with throttle.acquire(key) as permit:
        permit.refused(Refusal(RefusalKind.BUDGET, key))
pods = {PodRef(name=f"web-{number}", namespace="default", uid=f"u{number}") for number in range(9)}
blocked = tuple(EvictResult(pod, Outcome.REFUSED, Refusal(RefusalKind.BUDGET, "x", "web")) for pod in pods)
print(results.requeue, results.source, [entry.key for entry in throttle.snapshot()])
print(NodeResult("n1", Requeue.DONE, blocked, None).message)
"""


@pytest.mark.long
def test_requeues_and_messages_do_not_depend_on_the_hash_seed() -> None:
    """When the same blocked nodes and pods reach the eviction library in a different order, its requeue delay and
    status message should stay the same. The test varies the order with `PYTHONHASHSEED`.
    """
    seen = {
        subprocess.run(
            [sys.executable, "-c", SCRIPT],
            env={"PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            check=True,
            timeout=CHILD_SECONDS,
        ).stdout
        for seed in ("0", "1", "42")
    }
    assert len(seen) == 1
    assert "pool-0 " in seen.pop()


def test_done_is_neither_true_nor_false() -> None:
    """When a program tests a requeue for truth, it should raise for `DONE`, and be true for any delay."""
    assert all([Requeue.NOW, Requeue.after(5)])
    with pytest.raises(TypeError, match=r"test `requeue\.delay is None`"):
        bool(Requeue.DONE)
