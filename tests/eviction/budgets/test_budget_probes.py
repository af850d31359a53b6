"""BudgetIndex: which pods are tried although their PDB blocks, and what the index learns from the responses."""

from typing import Any

import pytest

from eviction import PodRef, Refusal, RefusalKind
from tests.eviction.budgets.test_budgets import IndexHarness, budget, pod
from tests.eviction.evicting import BLOCKED

FIRST, SECOND = pod("web-0"), pod("web-1")
FINISHED = pod("web-0", phase="Succeeded")
TIMED_OUT = Refusal(RefusalKind.TRANSIENT, "timed out")


@pytest.fixture
def world() -> IndexHarness:
    """Return an index whose only PDB allows no disruption."""
    world = IndexHarness()
    world.index.set(budget())
    return world


def needs_all_pods(healthy: int = 2) -> dict[str, Any]:
    return budget(expectedPods=2, desiredHealthy=2, currentHealthy=healthy)


def respond(world: IndexHarness, ref: PodRef, refusal: Refusal | None) -> None:
    world.index._learn_answer(ref, refusal, since=world.throttle.mark())


def tried(world: IndexHarness, *pods: PodRef) -> list[PodRef]:
    skipped = world.index.predict_refusals(pods)
    return [ref for ref in pods if ref not in skipped]


def test_unready_pod_is_evictable_if_its_pdb_has_enough_healthy_pods(world) -> None:
    """When a PDB has enough healthy pods but `disruptionsAllowed: 0`, the library should predict that an unready pod
    can be evicted and a ready pod cannot, as in Kubernetes.
    """
    world.index.set(budget(currentHealthy=1, desiredHealthy=1))
    unready = pod("web-1", ready=False)
    assert tried(world, FIRST, unready) == [unready]


def test_periodic_eviction_attempts_alternate_between_blocked_pods(world) -> None:
    """When a PDB keeps blocking the eviction of two pods, the library should allow one eviction attempt every 30 s,
    alternating between the two pods.
    """
    for expected in (FIRST, SECOND, FIRST):
        world.clock.advance(30)
        assert tried(world, FIRST, SECOND) == [expected]
        respond(world, expected, BLOCKED)


def test_retry_waits_five_seconds_if_it_is_another_pods_turn(world) -> None:
    """When two pods blocked by one PDB take turns at eviction attempts, the library should reserve the next attempt for
    the pod whose turn it is. After five seconds, the other pod may take it.
    """
    respond(world, FIRST, BLOCKED)
    world.block("n2", SECOND)
    world.clock.advance(35)
    assert (tried(world, FIRST), tried(world, SECOND)) == ([], [SECOND])
    assert world.index._recheck_in([FIRST]) == 1
    world.clock.advance(1)
    assert tried(world, FIRST) == [FIRST]


@pytest.mark.parametrize(("allowed_before", "expected"), [(0, 20), (1, 30)])
def test_retry_timer_starts_when_the_pdb_begins_to_block(allowed_before, expected) -> None:
    """When a PDB blocks a pod's eviction, the library should count its default 30 s retry delay from when
    `disruptionsAllowed` dropped to 0, and not from the PDB's latest update.
    """
    world = IndexHarness()
    world.index.set(budget(allowed=allowed_before))
    world.clock.advance(10)
    world.index.set(budget())
    assert world.index._recheck_in([FIRST, pod("free", {})]) == expected


@pytest.mark.parametrize(("refusal", "expected"), [(BLOCKED, [SECOND]), (TIMED_OUT, [FIRST, SECOND])])
def test_each_pod_is_tried_once_under_a_permanently_blocking_pdb(world, refusal, expected) -> None:
    """When a PDB blocks permanently, the library should still let each pod's eviction reach the API server once. Some
    operators, such as KubeVirt, take even a rejected eviction as the signal to move a pod.
    """
    world.index.set(needs_all_pods())
    respond(world, FIRST, refusal)
    assert tried(world, FIRST, SECOND) == expected


@pytest.mark.parametrize(("healthy", "woken"), [(2, []), (1, ["n1"])])
def test_node_is_enqueued_if_a_permanently_blocking_pdb_loses_a_healthy_pod(world, healthy, woken) -> None:
    """When a PDB permanently blocks a pod's eviction and `currentHealthy` drops, the library should enqueue the pod's
    node. The drop may mean that the pod has completed, and PDBs do not protect completed pods.
    """
    world.index.set(needs_all_pods())
    world.block("n1")
    world.index.set(needs_all_pods(healthy))
    assert (world.take_woken(), world.throttle.peek("n1").retry_in) == (woken, 30)


@pytest.mark.parametrize(
    ("rejected", "waiting", "current", "retry_in"),
    [
        pytest.param(FIRST, SECOND, FINISHED, 1, id="rejected, then finished"),
        pytest.param(SECOND, FIRST, FINISHED, 1, id="skipped, then finished"),
        pytest.param(FIRST, FIRST, FIRST, 30, id="still running"),
        pytest.param(SECOND, SECOND, FINISHED, 30, id="never blocked"),
        pytest.param(FINISHED, SECOND, FINISHED, 30, id="finished before its rejection"),
    ],
)
def test_eviction_is_retried_sooner_once_a_blocked_pod_completes(world, rejected, waiting, current, retry_in) -> None:
    """When a PDB has blocked a pod's eviction and the pod then completes, the retry delay should drop from 30 s to 1 s.
    PDBs do not protect completed pods.
    """
    respond(world, rejected, BLOCKED)
    world.block("n1", waiting)
    world.index._release_finished("n1", [current])
    assert world.throttle.peek("n1").retry_in == retry_in


@pytest.mark.parametrize(
    ("allowed", "evicted", "headroom", "woken"),
    [(0, FIRST, None, ["n2"]), (1, FIRST, 0, []), (0, FINISHED, 0, []), (1, FINISHED, 1, [])],
)
def test_an_accepted_eviction_corrects_the_cached_status(world, allowed, evicted, headroom, woken) -> None:
    """When a running pod's eviction is accepted, the cached `disruptionsAllowed` of its PDB should be decremented, or
    discarded as stale if it was already 0.
    """
    world.index.set(budget(allowed=allowed))
    world.block("n2", SECOND)
    respond(world, evicted, None)
    assert (world.index._budgets["default", "web"].headroom, world.take_woken()) == (headroom, woken)
