"""How many `Drainer`s of one factory may drain the same node."""

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from eviction import Drainer
from informer import InformerFactory, InformerOptions

from .simulation import Simulation


@pytest.fixture
async def factory(api: Any) -> AsyncIterator[InformerFactory]:
    async with InformerFactory(api, options=InformerOptions(registry=CollectorRegistry())) as factory:
        yield factory


@pytest.fixture
async def blocked_nodes(server: Simulation) -> list[str]:
    server.budget("web", 0)
    nodes = server.nodes(10)
    for node in nodes:
        server.pod(node)
    return nodes


def new_drainer(factory: InformerFactory, **options: Any) -> Drainer:
    return Drainer(factory, wake=lambda _: None, **options)


@pytest.mark.long
@pytest.mark.usefixtures("blocked_nodes")
async def test_drainer_in_each_reconcile_is_refused(server: Simulation, factory: InformerFactory) -> None:
    """When each reconcile creates a Drainer, it should raise from the sixth on, and keep nothing of those that raised."""
    for _ in range(5):
        assert (await new_drainer(factory).step("n0")).blocked
    await asyncio.sleep(2)
    tasks, requests, references = len(asyncio.all_tasks()), len(server.requests), []
    for _ in range(10):
        drainer = new_drainer(factory)
        references.append(weakref.ref(drainer))
        with pytest.raises(RuntimeError, match=r"5 other Drainers .* 'n0'; create one Drainer outside .* or close\(\)"):
            await drainer.step("n0")
    del drainer
    gc.collect()
    assert [reference() for reference in references] == [None] * 10
    assert (len(asyncio.all_tasks()), len(server.requests)) == (tasks, requests)


@pytest.mark.long
async def test_job_may_escalate_its_options(server: Simulation, factory: InformerFactory) -> None:
    """When a job tries a drain three times and then twice with stronger options, it should drain the node."""
    server.budget("web", 0)
    server.pod(*server.nodes(1), owner="")
    for options in ({}, {}, {}, {"force": True}):
        assert (await new_drainer(factory, **options).step("n0")).blocked
    last = new_drainer(factory, force=True, disable_eviction=True)
    assert (await last.step("n0")).evicted
    await asyncio.sleep(1)
    assert (await last.step("n0")).done


@pytest.mark.long
@pytest.mark.parametrize("difference", ["node", "selector", "closed", "forgotten", "abandoned"])
async def test_unrelated_drainers_do_not_count(
    factory: InformerFactory, blocked_nodes: list[str], difference: str
) -> None:
    """When the other Drainers drain other pods, or have given up their drains, it should let a tenth one drain."""
    for node in blocked_nodes:
        drainer = new_drainer(factory, pod_selector=f"app!={node}" if difference == "selector" else "")
        assert (await drainer.step(node if difference == "node" else "n0")).blocked
        if difference == "closed":
            await drainer.close()
        elif difference == "forgotten":
            drainer.forget("n0")
        elif difference == "abandoned":
            await asyncio.sleep(601)


@pytest.mark.long
@pytest.mark.usefixtures("blocked_nodes")
async def test_drainers_of_other_factories_do_not_count(api: Any, factory: InformerFactory) -> None:
    """When five Drainers drain a node, it should still let a Drainer of another factory drain a node of that name."""
    for _ in range(5):
        await new_drainer(factory).step("n0")
    async with InformerFactory(api) as other:
        assert (await new_drainer(other).step("n0")).blocked


@pytest.mark.long
@pytest.mark.parametrize("has_volume", [False, True], ids=["empty", "with an accepted volume"])
async def test_finished_drains_do_not_count(server: Simulation, factory: InformerFactory, has_volume: bool) -> None:
    """When ten Drainers finish the drain of a node one after another, it should refuse none of them."""
    server.nodes(1)
    if has_volume:
        server.attach("n0", "data", 0)
    for _ in range(10):
        drainer = new_drainer(factory, volume_timeout=1)
        await drainer.step("n0")
        await asyncio.sleep(1)
        progress = await drainer.step("n0")
        assert (progress.done, bool(progress.volumes)) == (True, has_volume)
