"""Unreachable nodes with the taint `out-of-service`, whose pods and volumes the control plane removes."""

import asyncio
import math
from typing import Any

import pytest

from eviction import drain

from .simulation import GRACE, NODES, PODS, Simulation
from .test_leftovers import dead_node, failed_node


def taint(server: Simulation, key: str = "node.kubernetes.io/out-of-service") -> None:
    server.patch(NODES, "n0", {"spec": {"taints": [{"key": key, "value": "nodeshutdown", "effect": "NoExecute"}]}})


@pytest.mark.long
@pytest.mark.parametrize("strict", [False, True])
async def test_drain_waits_for_the_control_plane(server: Simulation, api: Any, strict: bool) -> None:
    """When the control plane removes a pod late and then detaches its volume, it should pass the dry run and the drain."""
    pod = dead_node(server, detaches_after=100)
    taint(server)
    server.later(GRACE + 100, server.remove, pod)
    assert not (await drain(api, "n0", strict=strict, dry_run=True)).nodes["n0"].failed
    assert (str(await drain(api, "n0", strict=strict)), server.attached) == ("n0: drained", {})


@pytest.mark.long
@pytest.mark.coarse_too
@pytest.mark.parametrize(("terminating_for", "seconds"), [(0, GRACE + 120), (3600, 120)])
async def test_pod_that_stays_fails_the_node(server: Simulation, api: Any, terminating_for: int, seconds: int) -> None:
    """When a finalizer holds a pod, it should fail 120 s after the later of the grace period and the drain's start."""
    pod = dead_node(server)
    taint(server)
    if terminating_for:
        server.delete(PODS, pod)
        await asyncio.sleep(terminating_for)
    node = await failed_node(api)
    assert (node.unconfirmed, node.timed_out) == ((f"default/{pod}",), False)
    assert server.elapsed - terminating_for == pytest.approx(seconds, abs=0.1)


@pytest.mark.long
async def test_volume_that_stays_fails_the_node(server: Simulation, api: Any) -> None:
    """When a volume is never detached from the node, it should fail after 120 s."""
    server.attach(*server.nodes(1), "data", math.inf)
    server.report("n0", "Unknown")
    taint(server)
    assert ((await failed_node(api)).volumes, server.elapsed) == (("data",), pytest.approx(120))


async def test_taint_counts_if_it_is_added_during_the_drain(server: Simulation, api: Any) -> None:
    """When the node is tainted just before the grace period ends, it should wait for the pod's removal."""
    server.later(GRACE + 20, server.remove, dead_node(server))
    server.later(GRACE - 1, taint, server)
    assert (str(await drain(api, "n0")), server.elapsed) == ("n0: drained", GRACE + 20)


async def test_other_taints_do_not_prolong_the_drain(server: Simulation, api: Any) -> None:
    """When an unreachable node has only another taint, it should fail after the grace period."""
    dead_node(server)
    taint(server, "node.kubernetes.io/unreachable")
    assert ((await failed_node(api)).timed_out, server.elapsed) == (False, GRACE)


async def test_callers_limits_still_apply(server: Simulation, api: Any) -> None:
    """When the caller accepts a terminating pod after 10 s, it should not wait for the control plane any longer."""
    dead_node(server)
    taint(server)
    assert ((await drain(api, "n0", skip_wait_for_delete_timeout=10)).done, server.elapsed) == (True, GRACE + 10)


@pytest.mark.long
async def test_reachable_node_is_awaited_despite_the_taint(server: Simulation, api: Any) -> None:
    """When a node with the taint has a working kubelet, it should wait for a slow pod without a limit."""
    server.pod(*server.nodes(1), stops_after=900)
    taint(server)
    assert ((await drain(api, "n0")).done, server.elapsed) == (True, 900)
