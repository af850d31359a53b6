"""When a drain sends its requests and steps in rare situations, and what it counts, on the virtual clock."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import Drainer, EvictionMetrics, EvictionThrottle, Requeue, drain
from informer import InformerFactory
from informer.testing import faults, match
from informer.testing.eviction import BUDGETS, budget

from .simulation import EVICTION, GRACE, NODES, PODS, TOLERATES, Simulation
from .test_commands import BROKEN, FORBIDDEN, failure
from .test_special_cases import damage, drain_for, drainer_of, evicted_at, in_seconds, times_of

# ---------------------------------------------------------------- places in a queue


async def test_a_later_pod_that_failed_once(server: Simulation, api: Any) -> None:
    """When the first node's evictions fail for good, one error on the next node should not block that node too."""
    nodes = server.nodes(2)
    server.budget("web", 1)
    first, second = map(server.pod, nodes)
    server.faults.add(match("create", name=first), BROKEN, times=None)
    server.faults.add(match("create", name=second), BROKEN)
    await failure(api, nodes, timeout=20)
    assert evicted_at(server, second) == 7


@pytest.mark.parametrize(("opens_at", "woken_at"), [(10, 12), (40, 40)], ids=["after a wake", "after its requeue"])
async def test_an_operator_that_abandons_a_node(server: Simulation, api: Any, opens_at: int, woken_at: int) -> None:
    """When the first node's step is two seconds overdue, the next node should get its disruption, and not before."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    _, second = map(server.pod, server.nodes(2))
    server.later(opens_at - 0.01, server.patch, BUDGETS, "web", {"status": {"disruptionsAllowed": 1}})
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        while not server.evicted:
            await drainer.step("n1")
            await asyncio.sleep(1)
    assert evicted_at(server, second) == woken_at


async def test_forgotten_during_a_step(server: Simulation, api: Any) -> None:
    """When a node is forgotten while its step is running, it should leave nothing in the queues or the throttle."""
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(2))
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    async with drainer_of(api, throttle=throttle) as drainer:
        server.later(1, drainer.forget, "n0")
        await drainer.step("n0")
        assert not throttle.snapshot()


async def test_a_failed_node_leaves_the_queue(server: Simulation, api: Any) -> None:
    """When a node fails while another of its pods is first in a queue, the next node should not wait for that pod."""
    nodes = server.nodes(2)
    server.budget("web", 0)
    forbidden, _, later = server.pod("n0", "db"), server.pod("n0"), server.pod("n1")
    server.faults.add(match("create", name=forbidden), FORBIDDEN, times=None)
    server.later(5, server.budget, "web", 1)
    await failure(api, nodes)
    assert evicted_at(server, later) == 5


async def test_a_pod_that_arrives_at_an_idle_queue(server: Simulation, api: Any) -> None:
    """When a new pod joins a PDB that needs all its pods, it should get its one request at once, as the others did."""
    server.budget("web", 0)
    server.pod(*server.nodes(1))
    server.later(5, server.pod, "n0")
    await failure(api, "n0", timeout=10)
    assert times_of(server, EVICTION) == [0, 6]  # a new pod of a workload that was sent an eviction waits a second


async def test_a_node_that_is_listed_late(server: Simulation, api: Any) -> None:
    """When the first node's pods arrive late and need no PDB, the next node should continue at that moment."""
    nodes = server.nodes(2)
    server.budget("web", 1)
    server.pod("n0", "db")
    later = server.pod("n1")
    server.faults.add(match("get", NODES, name="n0"), faults.Delay(1.5), times=2)
    await drain(api, nodes)
    assert evicted_at(server, later) == 3


# ---------------------------------------------------------------- requests


@pytest.mark.parametrize(("allowed", "times"), [(None, [1] * 5 + [2]), (6, [1, 2, 3, 4, 5, 6])])
async def test_concurrent_evictions(server: Simulation, api: Any, allowed: int | None, times: list[int]) -> None:
    """When responses are slow, a node should send five evictions at a time, but only one at a time under a PDB."""
    if allowed:
        server.budget("web", allowed)
    for node in server.nodes(1) * 6:
        server.pod(node)
    server.faults.add(EVICTION, faults.Delay(1), times=None)
    await drain(api, "n0")
    assert [at for at, _ in server.asked] == times


async def test_a_permanent_rejection_is_not_hammered(server: Simulation, api: Any) -> None:
    """When evictions are forbidden, an operator's steps should retry twice quickly, and then back off."""
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, FORBIDDEN, times=None)
    async with drainer_of(api) as drainer:
        for _ in range(10):
            await drainer.step("n0")
            await asyncio.sleep(1)
    assert times_of(server, EVICTION) == [0, 1, 2]


@pytest.mark.parametrize(("own_throttle", "times"), [(False, [0, 5, 10]), (True, [0, 8])])
async def test_the_default_retry_interval(server: Simulation, api: Any, own_throttle: bool, times: list[int]) -> None:
    """When a webhook rejects a pod, it should be retried every five seconds, unless the caller brings a throttle."""
    server.pod(*server.nodes(1))
    server.evictions.deny("later")
    throttle = EvictionThrottle(8, clock=asyncio.get_running_loop().time) if own_throttle else None
    await failure(api, "n0", timeout=12, throttle=throttle)
    assert times_of(server, EVICTION) == times


async def test_no_polls_for_rejected_pods(server: Simulation, api: Any) -> None:
    """When pods may not be watched and only wait for their PDB, the step should not ask for a poll."""
    server.create(BUDGETS, budget("web", {"app": "web"}, allowed=0))
    server.pod(*server.nodes(1))
    server.forbid(PODS, "watch")
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).requeue == Requeue.after(30)


async def test_a_slow_server_gets_more_time(server: Simulation, api: Any) -> None:
    """When listing PDBs takes seven seconds, the second attempt should wait long enough to start the watch."""
    server.pod(*server.nodes(1), stops_after=90)
    server.faults.add(match("list", BUDGETS), faults.Delay(7), times=2)
    await drain(api, "n0")
    assert times_of(server, match("watch", BUDGETS))[0] == 72


async def test_an_undecodable_pod_that_leaves_in_silence(server: Simulation, api: Any) -> None:
    """When no event tells that an undecodable pod has left, a read after 30 seconds should find that out."""
    pod = server.pod(*server.nodes(1))
    damage(server, pod)
    server.faults.add(match("watch"), faults.DropEvents(), times=None)
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0")).failed
        server.put_raw(PODS, pod, lambda version: pod_on_another_node(pod, version))
        await asyncio.sleep(29)
        assert (await drainer.step("n0")).failed
        await asyncio.sleep(1)
        assert (await drainer.step("n0")).done


def pod_on_another_node(name: str, version: str) -> bytes:
    metadata = f'"name":"{name}","namespace":"default","uid":"new","resourceVersion":"{version}"'
    return f'{{"metadata":{{{metadata}}},"spec":{{"nodeName":"elsewhere"}}}}'.encode()


@pytest.mark.parametrize(("nodes", "pool_size", "watches"), [(10, 100, 10), (11, 100, 1), (3, 8, 1)])
async def test_how_pods_are_watched(server: Simulation, api: Any, nodes: int, pool_size: int, watches: int) -> None:
    """When there are over ten nodes, or the connection pool is small, one watch should cover the pods of all nodes."""
    api.configuration.connection_pool_maxsize = pool_size
    await drain(api, server.nodes(nodes))
    assert len({request.query["fieldSelector"] for request in server.watches(PODS)}) == watches


async def test_the_nodes_may_not_be_watched(server: Simulation, api: Any) -> None:
    """When only pods may be watched, the drain should poll, and so notice an uncordon within seconds."""
    server.pod(*server.nodes(1), stops_after=9)
    server.forbid(NODES, "watch")
    server.later(2.5, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0")
    assert times_of(server, match("patch", NODES)) == [0, 3]


# ---------------------------------------------------------------- the last ready pod


async def test_busy_controllers(server: Simulation, api: Any) -> None:
    """When many pods were just evicted, the last ready pod should give their controllers time to replace them all."""
    nodes = server.nodes(2)
    for _ in range(20):
        server.pod("n0", "batch")
    _, last = map(server.pod, nodes)
    async with drainer_of(api, keep_one_ready=True) as drainer:
        await drainer.step("n0")
        while evicted_at(server, last) is None:
            await drainer.step("n0")
            await asyncio.sleep((await drainer.step("n1")).requeue.delay or 0)
    assert evicted_at(server, last) == pytest.approx(21 * 0.1 + 2)


async def test_another_eviction_restarts_the_wait(server: Simulation, api: Any) -> None:
    """When another pod is evicted while a replacement is not ready, the last ready pod should wait a minute from then."""
    nodes = server.nodes(3)
    _, last = (server.pod(node, moves_to=("spare", None)) for node in nodes[:2])
    server.budget("db", 0)
    server.pod("n2", "db")
    server.later(20, server.budget, "db", 1)
    await drain(api, nodes)
    assert evicted_at(server, last) == pytest.approx(20 + 0.1 + 62)


async def test_a_replica_whose_eviction_is_ignored(server: Simulation, api: Any) -> None:
    """When the other replica's eviction is accepted without effect, the last one should wait a default grace period."""
    nodes = server.nodes(2)
    server.pod("n0", webhook="swallows")
    last = server.pod("n1")
    await drain_for(40, api, nodes, throttle=EvictionThrottle(3600, clock=asyncio.get_running_loop().time))
    assert evicted_at(server, last) == GRACE + 2


# ---------------------------------------------------------------- reports and metrics


async def test_a_pod_with_finalizers(server: Simulation, api: Any) -> None:
    """When a terminating pod has finalizers, the report should name them."""
    server.edit(server.pod(*server.nodes(1), stops_after=None), finalizers=["a.test/x", "b.test/y"])
    assert "(terminating, with finalizers a.test/x b.test/y)" in str(await failure(api, "n0", timeout=3))


async def test_a_step_after_the_deadline_reports_untried_pods(server: Simulation, api: Any) -> None:
    """When the deadline has passed before any eviction, the pods should be reported as not tried."""
    server.pod(*server.nodes(1))
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0", deadline=in_seconds(0))).blocked == {"default/web-0": "not tried yet"}


async def test_a_pod_that_was_terminating_before(server: Simulation, api: Any) -> None:
    """When a pod on an unreachable node began terminating earlier, the wait should end with its grace period."""
    server.delete(PODS, server.pod(*server.nodes(1), stops_after=None))
    server.report("n0", "Unknown")
    await asyncio.sleep(20)
    await drain(api, "n0")
    assert server.elapsed == GRACE + 1  # its deletion timestamp is rounded down


async def test_the_volume_of_a_returned_pod(server: Simulation, api: Any) -> None:
    """When a replacement returns with the evicted pod's claim, the drain should not wait for that volume."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "disk"}}]
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES, volumes=volumes)
    server.attach("n0", "disk", 0)
    node = (await drain(api, "n0")).nodes["n0"]
    assert (node.left, node.volumes, server.elapsed) == (("default/web-1",), (), 0.5)


async def test_what_is_counted(server: Simulation, api: Any) -> None:
    """When a pod is gone before a slow response, and then the server is overloaded, the metrics should say so."""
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


async def test_the_resume_latency(server: Simulation, api: Any) -> None:
    """When an operator steps one second after a PDB has begun to allow the eviction, that latency should be recorded."""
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


async def test_a_wake_function_that_is_async(api: Any) -> None:
    """When `wake` is a coroutine function, which would never be awaited, the `Drainer` should reject it."""

    async def wake(_node: str) -> None:
        pass

    async with InformerFactory(api) as factory:
        with pytest.raises(TypeError, match="wake must be a plain function"):
            Drainer(factory, wake=wake)


async def test_a_disruption_that_was_never_counted(server: Simulation, api: Any) -> None:
    """When a PDB has not counted an accepted eviction for 2 s, the next step should use the disruption at once."""
    server.nodes(1)
    server.budget("web", 1)
    server.pod("n0", webhook="takes over")
    waiting = server.pod("n0")
    server.pod("n0", "other", stops_after=2.2)  # its removal causes a step
    server.later(0.5, server.patch, BUDGETS, "web", {"status": {"currentHealthy": 101}})  # rechecks at 1.5 s and 2.5 s
    await drain(api, "n0")
    assert [at for at, _, name in server.evicted if name == waiting] == [pytest.approx(2.2)]
