"""The status codes and bodies that `readiness` and `liveness` return for kubelet probes."""

from collections.abc import Callable

import pytest
from attrs import frozen

from informer import ApiError, DegradedListerWatcher, Health, Resource, SharedInformer, checks, liveness, readiness
from informer._health.status import State
from informer.testing import FakeListerWatcher
from tests.support import WIDGETS

PODS = Resource.parse("pods.v1")


@frozen
class StubInformer:
    """An informer with a fixed health."""

    health: Health
    resource: Resource = PODS
    name: str = ""


def stub(state: State, *, synced: bool, error: str | None = None, quarantined: int = 0) -> StubInformer:
    return StubInformer(Health(state, synced, synced and not quarantined, quarantined, 0.0, error, None, 0))


@pytest.mark.parametrize(
    ("informer", "ready", "live", "line"),
    [
        (stub("starting", synced=False), 503, 200, "pods.v1: starting, not synced\n"),
        (
            stub("failing", synced=False, error="403 Forbidden: no"),
            503,
            200,
            "pods.v1: failing, not synced, last error: 403 Forbidden: no\n",
        ),
        (stub("live", synced=True, error="over"), 200, 200, "pods.v1: live, synced\n"),
        (stub("live", synced=True, quarantined=3), 200, 200, "pods.v1: live, synced, 3 withheld\n"),
        (stub("stale", synced=True), 200, 200, "pods.v1: stale, synced\n"),
        (stub("failing", synced=True, error="x"), 200, 200, "pods.v1: failing, synced, last error: x\n"),
        (stub("stopped", synced=True), 200, 503, "pods.v1: stopped, synced\n"),
    ],
    ids=["starting", "refused", "live", "degraded", "stale", "failing", "stopped"],
)
def test_ready_means_synced_and_live_means_not_stopped(
    informer: StubInformer, ready: int, live: int, line: str
) -> None:
    """When `readiness` and `liveness` are called for an informer, `readiness` should return 200 once the informer has
    synced, and `liveness` should return 200 unless it has stopped. Otherwise they return 503.
    """
    assert readiness(informer) == (ready, line)
    assert liveness(informer) == (live, line)


def test_one_unhealthy_informer_fails_the_probe() -> None:
    """When `readiness` or `liveness` is given several informers and one is unhealthy, it should return 503, with one
    line per informer in the body.
    """
    good, bad = stub("live", synced=True), stub("starting", synced=False)
    assert readiness(good, bad) == (503, "pods.v1: live, synced\npods.v1: starting, not synced\n")
    assert readiness(good, good)[0] == 200
    assert liveness(good, stub("stopped", synced=True))[0] == 503


def test_probe_lines_use_informer_names() -> None:
    """When two informers of the same resource have different names, the responses of `readiness` and `liveness` should
    identify each informer by its name.
    """
    health = stub("live", synced=True).health
    one, other = StubInformer(health, name="pods.v1 (ns=a)"), StubInformer(health, name="pods.v1 (ns=b)")
    assert readiness(one, other) == (200, "pods.v1 (ns=a): live, synced\npods.v1 (ns=b): live, synced\n")
    assert liveness(other) == (200, "pods.v1 (ns=b): live, synced\n")


def test_readiness_response_identifies_a_nameless_informer_by_its_resource() -> None:
    """When a readiness probe checks a custom informer that has no `name` attribute, the response body should identify
    the informer by its resource, such as "widgets.v1.example.test".
    """

    @frozen
    class Nameless:
        health: Health = stub("live", synced=True).health
        resource: Resource = WIDGETS

    assert readiness(Nameless()) == (200, "widgets.v1.example.test: live, synced\n")


def test_no_informers_is_live_but_not_ready() -> None:
    """When the probe functions are called without any informer, `readiness` should return 503 and `liveness` should
    return 200.
    """
    assert readiness() == (503, "no informers\n")
    assert liveness() == (200, "no informers\n")


async def test_probes_track_sync_and_stop() -> None:
    """When an informer starts, syncs and stops, `readiness` should return 200 from the sync onward, and `liveness`
    should return 200 until the stop.
    """
    source = FakeListerWatcher(WIDGETS)
    source.create("a", {"timeout": "1"})
    source.fail_lists(ApiError("down", status=503), None)
    informer = SharedInformer(DegradedListerWatcher(source, checks=[checks.duration("spec.timeout")]))
    assert (readiness(informer)[0], liveness(informer)[0]) == (503, 200)
    async with informer:
        assert (readiness(informer)[0], liveness(informer)[0]) == (503, 200)
        await informer.wait_for_sync(timeout=60)
        assert readiness(informer) == (200, "widgets.v1.example.test: live, synced, 1 withheld\n")
        source.fail_watches(*[ApiError("down", status=503)] * 3)
        source.drop_watches(ApiError("gone"))
        assert (readiness(informer)[0], liveness(informer)[0]) == (200, 200)
    assert (readiness(informer)[0], liveness(informer)[0]) == (200, 503)


@pytest.mark.parametrize("probe", [readiness, liveness])
def test_list_of_informers_raises_type_error(probe: Callable[..., object]) -> None:
    """When `readiness` or `liveness` is given a list of informers instead of separate arguments, it should raise a
    TypeError that suggests unpacking the list with `*`.
    """
    with pytest.raises(
        TypeError, match=r"each argument must be one informer, not list; .* readiness\(\*factory.informers\)"
    ):
        probe([stub("live", synced=True)])
