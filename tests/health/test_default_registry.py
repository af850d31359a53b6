"""A test suite may replace `prometheus_client.REGISTRY`, with a different registry for each test."""

import prometheus_client
from prometheus_client import CollectorRegistry, generate_latest

from eviction import EvictionMetrics, EvictionThrottle
from informer.controller import Manager
from informer.resources import PODS
from informer.testing import FakeApiServer


async def test_each_patch_of_the_default_registry_is_honoured(monkeypatch, caplog):
    """When the default registry is patched again, it should export on the new one, and recognize it as the default."""
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", "metrics")  # Informers and evictions then warn about the default.
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        for _ in range(2):
            caplog.clear()
            monkeypatch.setattr(prometheus_client, "REGISTRY", registry := CollectorRegistry())
            async with Manager("test", api=api, leader_election=False, port=None, handle_signals=False) as manager:
                manager.factory.informer(PODS)
                await manager.factory.wait_for_sync(timeout=60)
                assert b'resource="pods' in generate_latest(registry)
                await manager.stop()
            EvictionMetrics(registry, throttle=EvictionThrottle())
            assert caplog.text.count("PROMETHEUS_MULTIPROC_DIR") == 2
