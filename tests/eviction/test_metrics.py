"""EvictionMetrics on a registry that is passed in."""

from unittest.mock import AsyncMock, Mock

import pytest
from prometheus_client import CollectorRegistry

from eviction import BudgetIndex, EvictionMetrics, EvictionThrottle, PodRef, Refusal, RefusalKind, drain, evict_node
from tests.eviction.budgets.test_budgets import budget
from tests.eviction.budgets.test_budgets import pod as labelled

from .drains.simulation import Simulation
from .evicting import BLOCKED, GONE, OVERLOAD, Clock, FakeApi, pdb_rejection


async def test_eviction_metrics_have_no_node_or_pod_labels() -> None:
    """When `evict_node` is given `EvictionMetrics`, it should record attempts, throttled calls and latencies without
    node or pod names in the labels.
    """
    clock, registry = Clock(), CollectorRegistry()
    throttle = EvictionThrottle(30, clock=clock)
    metrics = EvictionMetrics(registry, throttle=throttle)
    index = BudgetIndex(throttle, wake=lambda _key: None, metrics=metrics)
    api = FakeApi({"web-0": pdb_rejection(), "gone": GONE})
    index.set(budget(allowed=1))

    async def one_pass(*pods: PodRef) -> None:
        await evict_node(api, "node-1", pods, throttle=throttle, budgets=index, metrics=metrics)

    await one_pass(labelled("web-0"), labelled("gone", {}), labelled("free", {}), labelled("old", {}, terminating=True))
    for _ in range(4):
        clock.advance(2)
        await one_pass(labelled("web-0"))

    def value(name: str, **labels: str) -> float | None:
        return registry.get_sample_value(name, labels)

    assert value("eviction_attempts_total", result="evicted") == 1
    assert value("eviction_attempts_total", result="gone") == 1
    assert value("eviction_attempts_total", result="budget") == 1
    assert value("eviction_throttled_total", reason="interval") == 4
    assert value("eviction_request_seconds_count") == 3
    assert value("eviction_blocked_keys") == 1
    assert value("eviction_oldest_block_seconds") == 8
    index.set(budget(allowed=1))
    clock.advance(0.75)
    api.answers = {}
    await one_pass(labelled("web-0"))
    assert value("eviction_resume_latency_seconds_sum") == 0.75
    assert value("eviction_blocked_keys") == 0
    assert value("eviction_oldest_block_seconds") == 0
    names = {label for family in registry.collect() for sample in family.samples for label in sample.labels.values()}
    assert not any("node" in name or "web" in name for name in names)


async def test_metrics_count_evictions_rejected_or_postponed_by_overload() -> None:
    """When an overloaded API server rejects one eviction and `evict_node` therefore postpones the next, the Prometheus
    counter `eviction_attempts_total` should count the first and `eviction_throttled_total` the second.
    """
    registry, throttle = CollectorRegistry(), EvictionThrottle(30, clock=Clock())
    metrics = EvictionMetrics(registry, throttle=throttle)
    api = FakeApi({"a": OVERLOAD})
    for node in ("n1", "n2"):
        await evict_node(api, node, [labelled("a")], throttle=throttle, metrics=metrics)
    assert registry.get_sample_value("eviction_attempts_total", {"result": "overloaded"}) == 1
    assert registry.get_sample_value("eviction_throttled_total", {"reason": "overload"}) == 1


def test_unblocked_nodes_that_are_never_retried_leak_no_memory() -> None:
    """When `EvictionMetrics` is timing how quickly drains resume after a PDB stops blocking, and 10,000 drains never
    resume, it should discard their timestamps after ten minutes instead of leaking memory.
    """
    clock = Clock()
    metrics = EvictionMetrics(CollectorRegistry(), throttle=EvictionThrottle(30, clock=clock))
    for number in range(10_000):
        metrics.released(number)
        clock.advance(1)
    assert len(metrics._released) <= 602


def test_duplicate_registration_is_rejected() -> None:
    """When a second `EvictionMetrics` is created on the same Prometheus registry, it should raise a ValueError."""
    registry, throttle = CollectorRegistry(), EvictionThrottle()
    EvictionMetrics(registry, throttle=throttle)
    with pytest.raises(ValueError, match="Duplicated"):
        EvictionMetrics(registry, throttle=throttle)


@pytest.mark.parametrize(("seconds", "recorded"), [(600, 600), (601, 0)])
def test_resume_latency_above_ten_minutes_is_not_recorded(throttle, clock, seconds, recorded) -> None:
    """When a drain resumes more than ten minutes after a PDB stopped blocking it, the metric
    `eviction_resume_latency_seconds` should omit that delay. A delay of exactly ten minutes should be recorded.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=throttle)
    metrics.released("n1")
    clock.advance(seconds)
    metrics.passed("n1", blocked=False)
    assert registry.get_sample_value("eviction_resume_latency_seconds_sum") == recorded


def test_key_whose_attempts_raise_counts_as_blocked(throttle, clock) -> None:
    """When the program's `evict` keeps raising, it should count the key as blocked since the first exception."""
    registry = CollectorRegistry()
    EvictionMetrics(registry, throttle=throttle)
    for seconds in (30, 10):
        with pytest.raises(ValueError, match="unmanaged"):
            throttle.attempt("n1", Mock(side_effect=ValueError("unmanaged")))
        clock.advance(seconds)
    value = registry.get_sample_value
    assert (value("eviction_blocked_keys"), value("eviction_oldest_block_seconds")) == (1, 40)


async def test_gauges_cover_the_throttle_of_evict_node(throttle) -> None:
    """When `evict_node` has another throttle than its metrics, it should count that throttle's keys too."""
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle())
    await evict_node(FakeApi({"a": pdb_rejection()}), "n1", [labelled("a")], throttle=throttle, metrics=metrics)
    assert registry.get_sample_value("eviction_blocked_keys") == 1


# ---------------------------------------------------------------- EvictionThrottle(registry=…)


async def test_throttle_exports_its_attempts(clock) -> None:
    """When a throttle has a registry, it should export the gauges, and count the refusals and postponements."""
    registry = CollectorRegistry()
    throttle, value = EvictionThrottle(clock=clock, registry=registry), registry.get_sample_value
    refusals = [BLOCKED, Refusal(RefusalKind.REPLACED, "another pod has that name")]
    for _ in range(2):
        throttle.attempt("n1", Mock(return_value=refusals))
        await throttle.attempt_async("n2", AsyncMock(return_value=refusals))
        clock.advance(10)
    assert (value("eviction_blocked_keys"), value("eviction_oldest_block_seconds")) == (2, 20)
    assert [value("eviction_attempts_total", {"result": result}) for result in ("budget", "gone")] == [2, 2]
    assert value("eviction_throttled_total", {"reason": "interval"}) == 2


@pytest.mark.parametrize("passes_metrics", [False, True])
async def test_throttles_and_metrics_share_a_registry(clock, passes_metrics) -> None:
    """When several throttles and an `EvictionMetrics` share a registry, it should count each request and key once."""
    registry = CollectorRegistry()
    first = EvictionThrottle(clock=clock, registry=registry)
    metrics = EvictionMetrics(registry, throttle=first)
    second = EvictionThrottle(clock=clock, registry=registry)
    api, value = FakeApi({"a": pdb_rejection()}), registry.get_sample_value
    for throttle in (first, second) * 2:
        await evict_node(api, "n1", [labelled("a")], throttle=throttle, metrics=metrics if passes_metrics else None)
    assert value("eviction_attempts_total", {"result": "budget"}) == value("eviction_request_seconds_count") == 2
    assert value("eviction_throttled_total", {"reason": "interval"}) == value("eviction_blocked_keys") == 2


def test_dropped_throttle_leaves_the_gauges(clock) -> None:
    """When each drain of a node has a throttle of its own, it should count only the throttle that is still in use."""
    registry = CollectorRegistry()
    for _ in range(3):
        throttle = EvictionThrottle(clock=clock, registry=registry)
        throttle.attempt("n1", lambda _node: [BLOCKED])
    assert registry.get_sample_value("eviction_blocked_keys") == 1


async def test_drain_records_on_the_registry_of_its_throttle(clock) -> None:
    """When `drain` is given a throttle with a registry, it should count its evictions there."""
    registry = CollectorRegistry()
    async with Simulation() as server, server.api_client() as api:
        server.pod(*server.nodes(1))
        await drain(api, "n0", throttle=EvictionThrottle(clock=clock, registry=registry))
    assert registry.get_sample_value("eviction_attempts_total", {"result": "evicted"}) == 1


def test_registry_must_be_a_registry() -> None:
    """When `registry` is something else, it should raise."""
    with pytest.raises(TypeError, match="registry must be a CollectorRegistry, not bool"):
        EvictionThrottle(registry=True)
