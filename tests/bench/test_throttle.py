"""The figures that docs/performance.md gives for `evict_node`."""

import pytest

from tests.bench import throttle

pytestmark = pytest.mark.long


async def test_evicted_pod_costs_about_one_request():
    """When the list is fresh, it should send at most 1.2 requests for each pod, including API discovery."""
    assert 1 <= await throttle.requests_per_pod() <= 1.2


async def test_no_request_starts_during_a_retry_after():
    """When a lookup gets a Retry-After, it should start no request for any node until that is over."""
    assert await throttle.requests_during_retry_after() == 0


async def test_hanging_lookups_cost_a_pass_five_seconds():
    """When every lookup hangs, it should make a pass over all nodes in the time of one lookup."""
    assert await throttle.longest_pass_seconds() == pytest.approx(5, abs=0.5)
