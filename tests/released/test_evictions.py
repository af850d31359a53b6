"""What the pieces of `eviction` mean."""

import asyncio

from eviction import Deadline, EvictionThrottle, PassResults, PodRef, Requeue, evict_node, soonest
from informer.testing.eviction import BUDGETS, PODS, FakeEvictions, budget


async def test_throttle(server, api):
    """When a budget refuses, its node should rest for the interval, and other nodes should go on."""
    evictions = FakeEvictions(server)
    server.create(BUDGETS, budget("db", {"app": "db"}, allowed=0))
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    db, web = (
        PodRef.of(server.create(PODS, {"metadata": {"name": app, "labels": {"app": app}}, "status": ready}))
        for app in ("db", "web")
    )
    throttle = EvictionThrottle(clock=asyncio.get_running_loop().time)
    refused = await evict_node(api, "node-1", [db], throttle=throttle)
    assert [result.refusal.kind for result in refused.results] == ["budget"]
    assert round(refused.requeue.delay) == 30
    server.patch(BUDGETS, "db", {"status": {"disruptionsAllowed": 1}})
    await evict_node(api, "node-1", [db], throttle=throttle)
    await evict_node(api, "node-2", [web], throttle=throttle)
    assert evictions.evicted == ["default/web"]
    await asyncio.sleep(31)
    await evict_node(api, "node-1", [db], throttle=throttle)
    assert evictions.evicted == ["default/web", "default/db"]


def test_earliest_wins():
    """When several parts of a pass ask to come again, the earliest should win, within its deadline and despite errors."""
    assert soonest(Requeue.after(30), Requeue.DONE, Requeue.after(5)) == Requeue.after(5)
    results = PassResults(clock=lambda: 0.0)
    results.add("slow", Requeue.after(600), deadline=Deadline(12, 0.0, lambda: 0.0))
    with results.collect("broken"):
        raise ValueError("no such pool")
    results.add("done", Requeue.DONE)
    assert (results.requeue.delay, list(results.errors)) == (12, ["broken"])
