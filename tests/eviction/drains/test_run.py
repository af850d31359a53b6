"""How a drain of several nodes ends, and what it reports."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from eviction import NodeProgress, Requeue, drain
from informer.testing import faults, match

from .observing import drain_for, drainer_of, in_seconds
from .simulation import PODS, TOLERATES, Simulation
from .test_commands import failure


async def test_cancelled_before_any_eviction(server: Simulation, api: Any) -> None:
    """When a drain is cancelled while it lists the pods, it should not report that the node has no pod to evict."""
    server.pod(*server.nodes(1))
    server.faults.add(match("list", PODS), faults.NoAnswer(), times=None)
    heard: list[NodeProgress] = []
    await drain_for(8, api, "n0", on_progress=heard.append)
    assert heard == []


async def test_the_error_for_a_single_node(server: Simulation, api: Any) -> None:
    """When the only node fails, the error should be that node's line alone."""
    assert str(await failure(api, "n9")) == "n9: the node does not exist"


async def test_a_node_that_keeps_getting_pods(server: Simulation, api: Any) -> None:
    """When two drained nodes get a new pod whenever the other has finished, it should go back three times only."""
    nodes = server.nodes(2)
    server.pod("n1", "db", stops_after=2)
    server.later(1, server.pod, "n0", "late")

    def on_progress(progress: NodeProgress) -> None:
        if progress.done and server.elapsed > 2:
            server.pod("n1" if progress.node == "n0" else "n0", f"late{len(server.evicted)}")

    await drain(api, nodes, on_progress=on_progress)
    assert [node for _, node, _ in server.evicted] == ["n1", "n0", "n1", "n0"]


@pytest.mark.parametrize(("seconds", "requeue"), [(100, Requeue.after(30)), (2, Requeue.DONE)])
async def test_a_strict_failure_is_checked_again(server: Simulation, api: Any, seconds: int, requeue: Requeue) -> None:
    """When `strict` fails a node, a step should ask for another one only before the deadline."""
    server.pod(*server.nodes(1), comes_back=True, tolerations=TOLERATES)
    async with drainer_of(api, strict=True) as drainer:
        deadline = in_seconds(seconds)
        await drainer.step("n0", deadline=deadline)
        await asyncio.sleep(3)
        progress = await drainer.step("n0", deadline=deadline)
    assert (progress.failed, progress.requeue) == (True, requeue)
