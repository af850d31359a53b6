"""What the progress of a node says about pods that have not left."""

import asyncio
from typing import Any

import pytest

from eviction import DrainError, drain

from .observing import drainer_of, in_seconds
from .simulation import GRACE, PODS, Simulation
from .test_commands import failing_drain


async def test_drain_error_names_the_finalizers_of_a_stuck_pod(server: Simulation, api: Any) -> None:
    """When `drain` times out because a pod is stuck in Terminating, the error message should name that pod's
    finalizers.
    """
    server.edit(server.pod(*server.nodes(1), stops_after=None), finalizers=["a.test/x", "b.test/y"])
    assert "(terminating, with finalizers a.test/x b.test/y)" in str(await failing_drain(api, "n0", timeout=3))


async def test_drain_started_after_its_deadline_reports_pods_as_not_tried(server: Simulation, api: Any) -> None:
    """When a node's drain is started with a deadline that has already passed, it should report the pods on that node as
    "not tried yet".
    """
    server.pod(*server.nodes(1))
    async with drainer_of(api) as drainer:
        assert (await drainer.step("n0", deadline=in_seconds(0))).blocked == {"default/web-0": "not tried yet"}


async def test_wait_counts_from_the_original_deletion(server: Simulation, api: Any) -> None:
    """When a pod on an unreachable node was deleted 20 s before the drain began, `drain` should wait only for the rest
    of the pod's grace period.
    """
    server.delete(PODS, server.pod(*server.nodes(1), stops_after=None))
    server.report("n0", "Unknown")
    await asyncio.sleep(20)
    with pytest.raises(DrainError, match="1 pod unconfirmed"):
        await drain(api, "n0")
    assert server.elapsed == GRACE + 1  # its deletion timestamp is rounded down
