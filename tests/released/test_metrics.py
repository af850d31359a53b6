"""The series that dashboards and alerts ask for."""

import asyncio

from eviction import EvictionMetrics, EvictionThrottle, PodRef, evict_node
from informer.testing.eviction import PODS, FakeEvictions
from tests.released.shop_operator import SHOPS, reconcile

METRICS = {
    ("eviction_attempts_total", "counter", "result"),
    ("eviction_blocked_keys", "gauge", ""),
    ("eviction_oldest_block_seconds", "gauge", ""),
    ("eviction_request_seconds_count", "histogram", ""),
    ("eviction_resume_latency_seconds_count", "histogram", ""),
    ("eviction_throttled_total", "counter", "reason"),
    ("informer_decode_failures_total", "counter", "informer,resource"),
    ("informer_events_total", "counter", "informer,resource,type"),
    ("informer_handler_backlog", "gauge", "informer,resource"),
    ("informer_leader", "gauge", "manager"),
    ("informer_live", "gauge", "informer,resource"),
    ("informer_longest_run_seconds", "gauge", "controller"),
    ("informer_merged_changes_total", "counter", "informer,resource"),
    ("informer_objects", "gauge", "informer,resource"),
    ("informer_quarantined_objects", "gauge", "informer,resource"),
    ("informer_queue_depth", "gauge", "controller"),
    ("informer_queue_seconds_count", "histogram", "controller"),
    ("informer_reconcile_seconds_count", "histogram", "controller"),
    ("informer_reconcile_total", "counter", "controller,result"),
    ("informer_requests_total", "counter", "informer,outcome,resource,verb"),
    ("informer_seconds_since_contact", "gauge", "informer,resource"),
    ("informer_synced", "gauge", "informer,resource"),
    ("informer_unseen_write_seconds_count", "histogram", "controller"),
    ("informer_workers", "gauge", "controller"),
    ("informer_workers_active", "gauge", "controller"),
}


async def test_metrics(server, api, start, registry):
    """When an operator has reconciled and evicted, each series should be there with its type and exactly its labels."""
    manager = await start(max_backlog=1)
    shops = manager.factory.informer(SHOPS)
    manager.controller(shops, reconcile)

    async def slow(_shop):
        await asyncio.sleep(60)

    shops.add_handler(on_add=slow, on_update=lambda _old, _new: None)
    await asyncio.sleep(1)
    server.create(SHOPS, {"metadata": {"name": "a"}, "spec": {"domain": "a.example"}})
    for number in range(5):
        await asyncio.sleep(1)
        server.patch(SHOPS, "a", {"spec": {"domain": f"{number}.example"}})
    FakeEvictions(server).deny("not now", code=429)
    pod, throttle = server.create(PODS, {"metadata": {"name": "a"}}), EvictionThrottle(clock=lambda: 0.0)
    metrics = EvictionMetrics(registry, throttle=throttle)
    for _ in range(2):
        await evict_node(api, "node-1", [PodRef.of(pod)], throttle=throttle, metrics=metrics)
    found = {
        (sample.name, family.type, ",".join(sorted(sample.labels)))
        for family in registry.collect()
        for sample in family.samples
    }
    assert METRICS - found == set()
    assert registry.get_sample_value("informer_leader", {"manager": "shops"}) == 1
    assert registry.get_sample_value("informer_reconcile_total", {"controller": "shops", "result": "success"}) >= 1
