"""`Drainer.close`: what a closed `Drainer` leaves on its factory."""

import asyncio
import gc
import weakref

import pytest

from eviction import Drainer, EvictionThrottle
from informer import InformerFactory
from informer.testing import faults

from .simulation import EVICTION


@pytest.fixture
async def factory(api):
    factory = InformerFactory(api)
    await factory.start()
    yield factory
    await factory.stop()


def handlers(factory):
    return sum(len(informer._runtime.registrations) for informer in factory.informers)


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("names_its_node", [False, True])
async def test_closed_drainers_leak_nothing(server, factory, names_its_node):
    """When ten Drainers are used and closed while another on the same informer factory stays open, the closed ones
    should leave no event handler or task behind, and be garbage collected.
    """
    nodes = server.nodes(11)
    server.budget("web", 0)
    for node in nodes:
        server.pod(node)
    staying = Drainer(factory, wake=lambda _: None)
    await staying.step(nodes.pop())
    await asyncio.sleep(2)
    informers, tasks, references = factory.informers, len(asyncio.all_tasks()), []
    for node in nodes:
        drainer = Drainer(factory, wake=lambda _: None, nodes=[node] if names_its_node else None)
        assert (await drainer.step(node)).blocked
        await drainer.close()
        references.append(weakref.ref(drainer))
    del drainer
    await asyncio.sleep(2)
    gc.collect()
    assert (factory.informers, handlers(factory)) == (informers, 3)
    assert len(asyncio.all_tasks()) <= tasks
    assert [reference() for reference in references] == [None] * 10


async def test_the_other_drainer_keeps_working(server, factory):
    """When two Drainers share informers and one is closed, only the open one should still react to PDB updates. Closing
    that one too should stop the informers.
    """
    server.budget("web", 0)
    woken = []
    first, second = Drainer(factory, wake=woken.append), Drainer(factory, wake=woken.append)
    for drainer, node in zip((first, second), server.nodes(2), strict=True):
        server.pod(node)
        await drainer.step(node)
    await first.close()
    woken.clear()
    server.budget("web", 2)
    await asyncio.sleep(1)
    assert set(woken) == {"n1"}
    assert (await second.step("n1")).evicted
    await second.close()
    assert (factory.informers, server.cordoned("n0")) == ([], True)


@pytest.mark.long
async def test_close_cancels_the_retries_of_blocked_evictions(server, factory):
    """When an operator stops its node drains with `Drainer.close` while a PDB is blocking evictions, all pending
    retries of those evictions should be cancelled.
    """
    server.budget("web", 0)
    woken, throttle = [], EvictionThrottle(clock=asyncio.get_running_loop().time)
    drainer = Drainer(factory, wake=woken.append, throttle=throttle)
    for node in server.nodes(3):
        server.pod(node)
        await drainer.step(node)
    assert throttle.snapshot()
    woken.clear()
    await drainer.close()
    assert throttle.snapshot() == []
    await asyncio.sleep(3600)
    assert woken == []


@pytest.mark.parametrize("seconds", [0, 1])
async def test_close_waits_for_a_running_step(server, factory, seconds):
    """When `Drainer.close` is called while `Drainer.step` is running, it should wait for that call to finish, and leave
    no informer running.
    """
    server.pod(*server.nodes(1))
    server.faults.add(EVICTION, faults.Delay(3))
    drainer = Drainer(factory, wake=lambda _: None)
    step = asyncio.create_task(drainer.step("n0"))
    await asyncio.sleep(seconds)
    await drainer.close()
    assert (step.result().evicted, factory.informers) == (("default/web-0",), [])


@pytest.mark.parametrize("state", ["unused", "used", "its factory has stopped"])
async def test_step_after_close_raises(server, factory, state):
    """When `Drainer.step` is called after `close`, it should raise a RuntimeError without cordoning the node. Calling
    `close` twice concurrently should be harmless.
    """
    server.nodes(2)
    drainer = Drainer(factory, wake=lambda _: None)
    if state != "unused":
        await drainer.step("n0")
    if state == "its factory has stopped":
        await factory.stop()
    await asyncio.gather(drainer.close(), drainer.close())
    with pytest.raises(RuntimeError, match=r"after close\(\); create a new Drainer"):
        await drainer.step("n1")
    assert (server.cordoned("n1"), handlers(factory)) == (False, 0)


async def test_dropped_drainers_leak_nothing(server, factory):
    """When each reconcile makes a Drainer for a drained node, the collected ones should leave no task or watch behind."""
    (node,) = server.nodes(1)
    tasks = len(asyncio.all_tasks())
    for _ in range(10):
        assert (await Drainer(factory, wake=lambda _: None, nodes=[node]).step(node)).done
    assert factory.informers
    gc.collect()
    await asyncio.sleep(2)
    assert factory.informers == []
    assert len(asyncio.all_tasks()) <= tasks + 2  # the fake server's side of the idle connections


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("turns", range(6))
async def test_new_drainer_starts_while_a_dropped_one_is_closed(server, factory, turns):
    """When a Drainer starts while a collected one is being closed, the new one should have live watches."""
    drained, blocked = server.nodes(2)
    server.budget("web", 0)
    server.pod(blocked)
    await Drainer(factory, wake=lambda _: None).step(drained)
    woken = []
    drainer = Drainer(factory, wake=woken.append)
    stepping = asyncio.create_task(drainer.step(blocked))
    for _ in range(turns * 8):
        await asyncio.sleep(0)
    gc.collect()
    assert (await stepping).blocked
    await asyncio.sleep(2)
    woken.clear()
    server.budget("web", 1)
    await asyncio.sleep(1)
    assert (set(woken), handlers(factory)) == ({blocked}, 3)


async def test_drainer_with_an_unfinished_drain_is_not_collected(server, factory):
    """When only its unfinished drain refers to a Drainer, it should still wake the node when the PDB opens."""
    (node,) = server.nodes(1)
    server.budget("web", 0)
    server.pod(node)
    woken = []
    await Drainer(factory, wake=woken.append).step(node)
    gc.collect()
    await asyncio.sleep(2)
    woken.clear()
    server.budget("web", 1)
    await asyncio.sleep(1)
    assert set(woken) == {node}


async def test_drainer_keeps_no_stopped_factory_alive(server, api):
    """When a factory has stopped, it should be collected together with a Drainer that was never closed."""
    (node,) = server.nodes(1)
    async with InformerFactory(api) as factory:
        drainer = Drainer(factory, wake=lambda _, factory=factory: None)
        await drainer.step(node)
    references = weakref.ref(factory), weakref.ref(drainer)
    del factory, drainer
    await asyncio.sleep(1)
    gc.collect()
    assert [reference() for reference in references] == [None, None]


async def test_drainer_is_collected_after_its_factory_has_stopped(server, factory):
    """When a Drainer is collected after its factory has stopped, it should start no task."""
    (node,) = server.nodes(1)
    drainer = Drainer(factory, wake=lambda _: None)
    await drainer.step(node)
    await factory.stop()
    tasks, reference = asyncio.all_tasks(), weakref.ref(drainer)
    del drainer
    gc.collect()
    await asyncio.sleep(0)
    assert (reference(), asyncio.all_tasks() - tasks) == (None, set())
