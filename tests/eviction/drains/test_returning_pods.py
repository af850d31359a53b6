"""Which pods that tolerate the cordon stay on the node as replacements."""

import asyncio
from typing import Any

import pytest

from eviction import drain
from informer.testing import SubresourceCall, faults, match

from .observing import drainer_of, times_of
from .simulation import EVICTION, NODES, PODS, TOLERATES, Simulation
from .test_commands import failing_drain


@pytest.mark.long
@pytest.mark.parametrize(
    ("webhook", "stays"),
    [("swallows", True), ("takes over and denies", True), ("migrates and denies", False)],
    ids=["accepted, and the pod is still running", "denied, and the pod is orphaned", "denied without any effect"],
)
async def test_new_replica_stays_only_if_it_may_replace_an_evicted_pod(
    server: Simulation, api: Any, webhook: str, stays: bool
) -> None:
    """When a new replica that tolerates the cordon lands on a draining node, `drain` should evict it unless it may be
    the replacement of an evicted pod. Evicting replacements would loop forever.
    """
    server.pod(*server.nodes(1), webhook=webhook, tolerations=TOLERATES)
    server.later(0.5, lambda: server.pod("n0", tolerations=TOLERATES))
    assert (await drain(api, "n0", timeout=100)).nodes["n0"].left == (("default/web-1",) if stays else ())


async def test_replacement_pod_is_not_evicted_even_if_watch_events_are_lost(server: Simulation, api: Any) -> None:
    """When an evicted pod that tolerates the cordon is recreated on the same node, `drain` should leave the new pod
    there, even if all watch events are lost. Evicting each replacement would never end.
    """
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    server.faults.add(match("watch"), faults.DropEvents(), times=None)
    assert (await drain(api, "n0", timeout=100)).nodes["n0"].left == ("default/web-1",)


async def test_slow_eviction_response_does_not_get_the_replacement_evicted(server: Simulation, api: Any) -> None:
    """When an evicted pod's replacement tolerates the cordon and lands on another draining node, `drain` should leave
    it there to avoid an eviction loop. This holds even if the eviction request has not returned yet.
    """

    async def respond_late(call: SubresourceCall) -> tuple[int, Any]:
        response = await server.evictions(call)
        await asyncio.sleep(3 if call.name.startswith("web") else 0)
        return response

    nodes = server.nodes(2)
    server.add_subresource(PODS, "eviction", respond_late)
    server.pod("n0", moves_to=("n1", 0), stops_after=5, tolerations=TOLERATES)
    server.pod("n1", "db", stops_after=9)
    assert (await drain(api, nodes, keep_one_ready=False)).nodes["n1"].left == ("default/web-2",)


async def test_pod_recreated_after_a_manual_delete_still_blocks_the_drain(server: Simulation, api: Any) -> None:
    """When a PDB blocks a pod's eviction, and someone deletes that pod and it is recreated on the same node, `drain`
    should fail and report the new pod as blocked.
    """
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    server.later(2, server.delete, PODS, pod)
    node = (await failing_drain(api, "n0", timeout=10)).result.nodes["n0"]
    assert (list(node.blocked), node.left) == (["default/web-1"], ())


async def test_new_pod_of_another_workload_is_evicted(server: Simulation, api: Any) -> None:
    """When `drain` has evicted a pod and an unrelated pod that tolerates the cordon then lands on the node, `drain`
    should evict the new pod too.
    """
    server.pod(*server.nodes(1), stops_after=5, tolerations=TOLERATES)
    server.later(1, lambda: server.pod("n0", "debug", tolerations=TOLERATES))
    assert (await drain(api, "n0")).nodes["n0"].evicted == ("default/web-0", "default/debug-1")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("toleration", "stays"),
    [
        ({"key": "node.kubernetes.io/unschedulable"}, True),
        ({"key": "node.kubernetes.io/unschedulable", "operator": "Equal", "value": "yes"}, False),
        ({"key": "node.kubernetes.io/not-ready", "operator": "Exists"}, False),
        ({"operator": "Exists", "effect": "NoExecute"}, False),
    ],
)
async def test_recreated_pod_is_exempt_from_eviction_only_if_it_tolerates_the_cordon(
    server: Simulation, api: Any, toleration: Any, stays: bool
) -> None:
    """When an evicted pod is recreated on the same node, the drain should exempt the new pod from eviction only if it
    tolerates the cordon's `node.kubernetes.io/unschedulable:NoSchedule` taint.
    """
    server.pod(*server.nodes(1), comes_back=True, tolerations=[toleration])
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(0.2)
        assert bool((await drainer.step("n0")).left) is stays


async def test_strict_drain_waits_to_see_if_an_evicted_pod_is_recreated(server: Simulation, api: Any) -> None:
    """When a drain must leave no pod behind (`strict=True`) and has evicted a pod that tolerates the cordon, it should
    wait two extra seconds in case the pod is recreated on the node.
    """
    server.pod(*server.nodes(1), tolerations=TOLERATES)
    await drain(api, "n0", strict=True)
    assert server.elapsed == 2.5


async def test_recreated_pod_fails_the_drain_after_three_evictions(server: Simulation, api: Any) -> None:
    """When a pod does not tolerate the cordon, yet its controller recreates it on the same node after every eviction,
    `drain` should fail after exactly three evictions.
    """
    server.pod(*server.nodes(1), comes_back=True)
    await failing_drain(api, "n0")
    assert times_of(server, EVICTION) == [0, 1, 2]


@pytest.mark.long
@pytest.mark.parametrize("may_watch", [True, False])
async def test_replacement_is_not_expected_for_ever_without_the_node_watch(
    server: Simulation, api: Any, may_watch: bool
) -> None:
    """When a pod is found an hour after a drain, it should stay only if a watch shows that the node stayed cordoned."""
    server.pod(*server.nodes(1), tolerations=TOLERATES)
    if not may_watch:
        forbidden = faults.Answer(403, '{"kind":"Status","code":403,"reason":"Forbidden","message":"no"}')
        for verb in ("list", "watch"):
            server.faults.add(match(verb, NODES), forbidden, times=None)
    async with drainer_of(api) as drainer:
        for _ in range(2):
            progress = await drainer.step("n0")
            while not progress.done:
                await asyncio.sleep(progress.requeue.delay)
                progress = await drainer.step("n0")
            await asyncio.sleep(3600)
            server.pod("n0", tolerations=TOLERATES)
    assert progress.left == (("default/web-1",) if may_watch else ())
