"""The series that users' dashboards and alerts query. Renaming one, or changing its type or labels, breaks them."""

import asyncio

from prometheus_client import CollectorRegistry

from eviction import EvictionMetrics, EvictionThrottle, PodRef, evict_node
from informer import InformerOptions
from informer.testing import FakeApiServer
from informer.testing.eviction import PODS, FakeEvictions
from tests.controller.operating import WEBSITES, operating, website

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


async def test_series_keep_their_names_types_and_labels():
    """When an operator has reconciled and evicted, each series should be there with its type and exactly its labels."""

    async def reconcile(site, context):
        await context.patch_status(site["spec"])

    async def slow(_site):
        await asyncio.sleep(60)

    registry = CollectorRegistry()
    settings = {"options": InformerOptions(registry=registry, max_backlog=1)}
    async with (
        FakeApiServer([WEBSITES, PODS]) as server,
        operating(server, reconcile, manager=settings) as (manager, _),
    ):
        manager.factory.informer(WEBSITES).add_handler(on_add=slow, on_update=lambda _old, _new: None)
        await asyncio.sleep(1)
        server.create(WEBSITES, website())
        for number in range(5):
            await asyncio.sleep(1)
            server.patch(WEBSITES, "a", {"spec": {"domain": f"{number}.test"}}, namespace="shop")

        FakeEvictions(server).deny("not now", code=429)
        pod = PodRef.of(server.create(PODS, {"metadata": {"name": "a"}}))
        throttle = EvictionThrottle(clock=lambda: 0.0)
        metrics = EvictionMetrics(registry, throttle=throttle)
        for _ in range(2):
            await evict_node(manager.api, "node-1", [pod], throttle=throttle, metrics=metrics)

        found = {
            (sample.name, family.type, ",".join(sorted(sample.labels)))
            for family in registry.collect()
            for sample in family.samples
        }
        assert METRICS - found == set()
        assert registry.get_sample_value("informer_leader", {"manager": "websites"}) == 1
        assert (
            registry.get_sample_value("informer_reconcile_total", {"controller": "websites", "result": "success"}) >= 1
        )
