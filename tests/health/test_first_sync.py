"""What a caller of `wait_for_sync` sees if the informer yields to the event loop at every opportunity."""

import pytest
from prometheus_client import CollectorRegistry

from informer import InformerFactory, InformerOptions, liveness, readiness
from informer.testing import FakeApiServer, faults, match
from tests.support import WIDGETS


@pytest.mark.long
@pytest.mark.parametrize("namespaces", [None, ["a", "b"]], ids=["cluster", "namespaces"])
@pytest.mark.parametrize(("initial_list", "verb"), [("list", "list"), ("stream", "watch")])
async def test_health_shows_the_first_list_when_wait_for_sync_returns(monkeypatch, initial_list, verb, namespaces):
    """When the first list fails once and then succeeds on a busy machine, the health, the probes and the metrics should
    show that success as soon as `wait_for_sync` returns.
    """
    monkeypatch.setattr("informer._core.concurrency.aio.TimeSlice.expired", lambda _self: True)
    registry, scopes = CollectorRegistry(), namespaces or [""]
    options = InformerOptions(registry=registry, initial_list=initial_list)

    def total(name, **labels):
        samples = [sample for family in registry.collect() for sample in family.samples if sample.name == name]
        return sum(sample.value for sample in samples if labels.items() <= sample.labels.items())

    async with FakeApiServer([WIDGETS]) as server, server.api_client() as api:
        for number in range(2000):
            server.create(WIDGETS, {"metadata": {"name": f"w{number}", "namespace": "ab"[number % 2]}})
        for namespace in scopes:
            server.faults.add(match(verb, namespace=namespace), faults.status_answer(429, "TooManyRequests", "later"))
        async with InformerFactory(api, options=options) as factory:
            widgets = factory.informer(WIDGETS, namespace=namespaces)
            await widgets.wait_for_sync(timeout=60)

            assert (widgets.health.state, widgets.health.consecutive_failures) == ("live", 0)
            for status, body in (readiness(widgets), liveness(widgets)):
                assert (status, body.endswith(": live, synced\n")) == (200, True)
            assert total("informer_live") == total("informer_requests_total", outcome="429") == len(scopes)
            # A streaming list continues as a watch, which is counted when it ends.
            assert total("informer_requests_total", outcome="ok") == (len(scopes) if verb == "list" else 0)
