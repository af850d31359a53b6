"""When a drain reads its node, and what it does if that fails."""

import asyncio
from typing import Any

import pytest

from eviction import drain
from informer.testing import faults, match

from .observing import drainer_of, evicted_at, in_seconds, times_of
from .simulation import NODES, Simulation
from .test_commands import INTERNAL_ERROR


async def test_uncordoned_node_gets_no_evictions_while_reads_fail(server: Simulation, api: Any) -> None:
    """When the watch reports that someone uncordoned the node, and GETs of the node then fail, `drain` should evict no
    pod until it has cordoned the node again.
    """
    server.budget("web", 0)
    pod = server.pod(*server.nodes(1))
    server.later(2, lambda: server.faults.add(match("get", NODES), INTERNAL_ERROR, times=3))
    server.later(2, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    server.later(3, server.budget, "web", 1)
    await drain(api, "n0")
    assert evicted_at(server, pod) == 9


async def test_uncordon_is_still_reverted_after_a_cancelled_reconcile(server: Simulation, api: Any) -> None:
    """When someone uncordons a node mid-drain and the reconcile that would restore the cordon is cancelled, the next
    reconcile should cordon the node again.
    """
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api) as drainer:
        await drainer.step("n0")
        await asyncio.sleep(0.6)
        assert (await drainer.step("n0")).detaching
        server.patch(NODES, "n0", {"spec": {"unschedulable": None}})
        await asyncio.sleep(0.1)
        server.faults.add(match("get", NODES), faults.NoAnswer())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(drainer.step("n0"), 0.1)
        await drainer.step("n0")
    assert server.cordoned("n0")


async def test_empty_node_is_done_if_the_deadline_interrupts_a_poll(server: Simulation, api: Any) -> None:
    """When all pods are gone and a drain's deadline expires while it is checking for attached volumes, the drain should
    still report success if the caller accepts attached volumes.
    """
    server.pod(*server.nodes(1), detaches_after=900)
    async with drainer_of(api, volume_timeout=60) as drainer:
        deadline = in_seconds(5)
        for pause in (1, 2):
            await drainer.step("n0", deadline=deadline)
            await asyncio.sleep(pause)
        server.faults.add(match("get", NODES), faults.NoAnswer())
        assert (await drainer.step("n0", deadline=deadline)).done


@pytest.mark.long
async def test_occasional_uncordons_are_always_reverted(server: Simulation, api: Any) -> None:
    """When someone uncordons the node every 40 seconds, the drain should keep cordoning it."""
    server.pod(*server.nodes(1), stops_after=170)
    for number in range(1, 5):
        server.later(40 * number, server.patch, NODES, "n0", {"spec": {"unschedulable": None}})
    await drain(api, "n0")
    assert times_of(server, match("patch", NODES)) == [0, 40, 80, 120, 160]
