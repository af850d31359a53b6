"""What the metrics of a drain count."""

from __future__ import annotations

import asyncio
from typing import Any

from prometheus_client import CollectorRegistry

from eviction import EvictionMetrics, EvictionThrottle
from informer.testing import faults
from informer.testing.eviction import BUDGETS, budget

from .observing import drainer_of
from .simulation import EVICTION, Simulation


async def test_metrics_count_missing_pods_and_overloads(server: Simulation, api: Any) -> None:
    """When a `Drainer` evicts a pod that was just deleted, the metrics should count an attempt with `result="gone"`. An
    eviction postponed by an overloaded API server should count as throttled with `reason="overload"`.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))
    nodes = server.nodes(2)
    gone, _ = map(server.pod, nodes)
    server.faults.add(EVICTION, faults.Delay(2))
    server.later(1, server.remove, gone)
    async with drainer_of(api, metrics=metrics) as drainer:
        await drainer.step("n0")
        server.evictions.overload(retry_after=9)
        for _ in range(2):
            await drainer.step("n1")
    assert registry.get_sample_value("eviction_attempts_total", {"result": "gone"}) == 1
    assert registry.get_sample_value("eviction_request_seconds_sum") == 2
    assert registry.get_sample_value("eviction_throttled_total", {"reason": "overload"}) == 1


async def test_resume_latency_is_recorded(server: Simulation, api: Any) -> None:
    """When `Drainer.step` evicts a pod one second after its PDB stopped blocking, `eviction_resume_latency_seconds`
    should record one second.
    """
    registry = CollectorRegistry()
    metrics = EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    server.pod(*server.nodes(1))
    async with drainer_of(api, metrics=metrics) as drainer:
        await drainer.step("n0")
        server.patch(BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})
        await asyncio.sleep(1)
        await drainer.step("n0")
    assert registry.get_sample_value("eviction_resume_latency_seconds_sum") == 1
