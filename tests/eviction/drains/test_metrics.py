"""What the metrics of a drain count."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any

import prometheus_client
import pytest
from prometheus_client import CollectorRegistry

from eviction import Drainer, EvictionMetrics, EvictionThrottle, drain
from informer import InformerFactory, InformerOptions
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .observing import drainer_of, in_seconds
from .simulation import EVICTION, NODES, Simulation
from .test_commands import INTERNAL_ERROR, failing_drain


def drains(registry: CollectorRegistry) -> tuple[float | None, ...]:
    """Return the numbers of draining nodes, of failed nodes and of timeouts."""
    value = registry.get_sample_value
    nodes = (value("eviction_nodes", {"state": state}) for state in ("draining", "failed"))
    return (*nodes, value("eviction_drain_timeouts_total"))


def factory_of(api: Any, registry: CollectorRegistry) -> InformerFactory:
    return InformerFactory(api, options=InformerOptions(registry=registry))


def metrics_of(registry: CollectorRegistry) -> EvictionMetrics:
    return EvictionMetrics(registry, throttle=EvictionThrottle(clock=asyncio.get_running_loop().time))


@pytest.mark.long
async def test_drainer_counts_its_nodes_by_default(server: Simulation, api: Any) -> None:
    """When a `Drainer` gets no metrics, it should count its unfinished drains on its factory's registry."""
    registry, nodes = CollectorRegistry(), server.nodes(4)
    unmanaged, slow = server.pod("n0", owner=""), server.pod("n1", stops_after=None)
    server.pod("n2", stops_after=None)
    async with factory_of(api, registry) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        assert drains(registry) == (0, 0, 0)
        for node in (*nodes, "missing"):
            await drainer.step(node)
            await asyncio.sleep(10)
        assert (drains(registry), registry.get_sample_value("eviction_oldest_drain_seconds")) == ((2, 1, 0), 40)

        for node, pod in ("n0", unmanaged), ("n1", slow):
            server.remove(pod)
            await asyncio.sleep(1)
            await drainer.step(node)
        assert (drains(registry), registry.get_sample_value("eviction_oldest_drain_seconds")) == ((1, 0, 0), 32)
        drainer.forget("n2")
        assert (drains(registry), registry.get_sample_value("eviction_oldest_drain_seconds")) == ((0, 0, 0), 0)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("seconds", [0, 5], ids=["before the first step", "later"])
async def test_timeout_counts_once(server: Simulation, api: Any, seconds: int) -> None:
    """When a drain gets several steps after its deadline, it should count one timeout."""
    registry, deadline = CollectorRegistry(), in_seconds(seconds)
    server.pod(*server.nodes(1), stops_after=None)
    async with factory_of(api, registry) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        for _ in range(3):
            await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(10)
        assert drains(registry) == (0, 1, 1)


@pytest.mark.long
async def test_timeout_counts_once_although_steps_are_rare(server: Simulation, api: Any) -> None:
    """When a timed-out drain is forgotten between its steps, it should count one timeout, and still show as failed."""
    registry, deadline = CollectorRegistry(), in_seconds(5)
    server.pod(*server.nodes(1), stops_after=None)
    async with factory_of(api, registry) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        for seconds in (0, 5, 601, 900):
            await asyncio.sleep(seconds)
            await drainer.step("n0", deadline=deadline)
        assert drains(registry) == (0, 1, 1)


@pytest.mark.long
async def test_each_drain_of_a_node_counts_its_timeout(server: Simulation, api: Any) -> None:
    """When a drain begins an hour after its deadline, and later drains of the node time out too, it should count each."""
    registry, long_ago = CollectorRegistry(), in_seconds(0)
    server.pod(*server.nodes(1), stops_after=None)
    async with factory_of(api, registry) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        await asyncio.sleep(3600)
        await drainer.step("n0", deadline=long_ago)
        assert drains(registry) == (0, 1, 1)

        drainer.forget("n0")
        await drainer.step("n0", deadline=long_ago)
        assert drains(registry) == (0, 1, 2)

        await asyncio.sleep(601)
        deadline = in_seconds(5)
        for _ in range(2):
            await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(5)
        assert drains(registry) == (0, 1, 3)


async def test_node_that_was_drained_in_time_counts_no_timeout(server: Simulation, api: Any) -> None:
    """When the first read after a restart fails, and the node then turns out to be drained, it should count no timeout."""
    registry = CollectorRegistry()
    server.patch(NODES, *server.nodes(1), {"spec": {"unschedulable": True}})
    server.faults.add(match("get", NODES), INTERNAL_ERROR)
    async with factory_of(api, registry) as factory:
        drainer = Drainer(factory, wake=lambda _: None)
        assert (await drainer.step("n0", deadline=in_seconds(0))).timed_out
        await asyncio.sleep(1)
        assert ((await drainer.step("n0", deadline=in_seconds(0))).done, drains(registry)) == (True, (0, 0, 0))


@pytest.mark.long
@pytest.mark.parametrize("position", [0, 1, 2])
async def test_drainers_and_one_eviction_metrics_add_up(server: Simulation, api: Any, position: int) -> None:
    """When `Drainer`s and an `EvictionMetrics` share a registry, in any order, each should count until it stops."""
    registry, nodes = CollectorRegistry(), server.nodes(3)
    server.budget("web", 0)
    async with AsyncExitStack() as stack:
        drainers = []
        for index, node in enumerate(nodes):
            server.pod(node)
            factory = await stack.enter_async_context(factory_of(api, registry))
            metrics = metrics_of(registry) if index == position else None
            drainers.append(Drainer(factory, wake=lambda _: None, metrics=metrics))
            await drainers[-1].step(node)

        def counts() -> tuple[float | None, ...]:
            return drains(registry)[0], registry.get_sample_value("eviction_blocked_keys")

        assert (counts(), registry.get_sample_value("eviction_attempts_total", {"result": "budget"})) == ((3, 3), 3)
        await drainers[position].close()
        assert counts() == (2, 2)
    assert counts() == (0, 0)


async def test_drainer_without_metrics_keeps_its_own_throttle(server: Simulation, api: Any) -> None:
    """When the registry already has an `EvictionMetrics`, a `Drainer` that was not given it should not use its throttle."""
    registry = CollectorRegistry()
    metrics = metrics_of(registry)
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    async with factory_of(api, registry) as factory:
        await Drainer(factory, wake=lambda _: None).step("n0")
        assert (registry.get_sample_value("eviction_blocked_keys"), [*metrics.throttle.snapshot()]) == (1, [])


async def test_default_export_does_not_warn_of_multiprocess_mode(
    api: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """When a `Drainer` exports on the global registry in multiprocess mode, it should leave the warning to informers."""
    monkeypatch.setattr(prometheus_client, "REGISTRY", registry := CollectorRegistry())
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", "metrics")
    async with factory_of(api, registry) as factory:
        Drainer(factory, wake=lambda _: None)
    assert (drains(registry), caplog.messages) == ((0, 0, 0), [])


@pytest.mark.long
async def test_running_drain_counts_each_node_once(server: Simulation, api: Any) -> None:
    """When `drain` has a failed, a blocked and a waiting node, it should count them until it returns."""
    registry, nodes = CollectorRegistry(), server.nodes(4)
    server.pod("n1", owner="")
    server.pod("n2", stops_after=None)
    metrics = metrics_of(registry)
    await drain(api, nodes, dry_run=True, metrics=metrics)
    draining = asyncio.create_task(failing_drain(api, nodes, parallel=1, metrics=metrics))
    await asyncio.sleep(10)
    assert (drains(registry), registry.get_sample_value("eviction_oldest_drain_seconds")) == ((2, 1, 0), 10)
    await draining
    assert drains(registry) == (0, 0, 2)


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
