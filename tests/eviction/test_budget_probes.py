"""BudgetIndex: which pods are tried although their PDB blocks, and what the index learns from the responses."""

from __future__ import annotations

from typing import Any

import pytest

from eviction import PodRef, Refusal, RefusalKind

from .evicting import BLOCKED
from .test_budgets import IndexHarness, budget, pod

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
    world.index.learn_answer(ref, refusal, since=world.throttle.mark())


def tried(world: IndexHarness, *pods: PodRef) -> list[PodRef]:
    skipped = world.index.predict_refusals(pods)
    return [ref for ref in pods if ref not in skipped]


def test_unready_pod_is_chosen_if_its_pdb_has_enough_healthy_pods(world) -> None:
    """When a PDB with enough healthy pods but `disruptionsAllowed: 0` covers a ready and an unready pod, the PDB cache
    should choose only the unready pod for eviction. Kubernetes permits that eviction.
    """
    world.index.set(budget(currentHealthy=1, desiredHealthy=1))
    unready = pod("web-1", ready=False)
    assert tried(world, FIRST, unready) == [unready]


def test_periodic_eviction_attempts_alternate_between_blocked_pods(world) -> None:
    """When a PDB keeps blocking two pods, the PDB cache should permit one eviction attempt every 30 s, alternating
    between the pods. These attempts reveal whether the cached PDB is stale.
    """
    for expected in (FIRST, SECOND, FIRST):
        world.clock.advance(30)
        assert tried(world, FIRST, SECOND) == [expected]
        respond(world, expected, BLOCKED)


def test_periodic_attempt_is_reserved_for_the_next_pod_for_five_seconds(world) -> None:
    """When a PDB blocks two pods and only the first has been tried, the PDB cache should reserve the next periodic
    eviction attempt for the second. If that attempt goes unused for five seconds, the first pod may be retried.
    """
    respond(world, FIRST, BLOCKED)
    world.block("n2", SECOND)
    world.clock.advance(35)
    assert (tried(world, FIRST), tried(world, SECOND)) == ([], [SECOND])
    assert world.index.recheck_in([FIRST]) == 1
    world.clock.advance(1)
    assert tried(world, FIRST) == [FIRST]


@pytest.mark.parametrize(("allowed_before", "expected"), [(0, 20), (1, 30)])
def test_retry_timer_starts_when_the_pdb_begins_to_block(allowed_before, expected) -> None:
    """When a PDB's `disruptionsAllowed` drops from 1 to 0, the PDB cache should schedule an eviction attempt 30 s
    later, in case its copy goes stale. An update that leaves the value at 0 should not restart that timer.
    """
    world = IndexHarness()
    world.index.set(budget(allowed=allowed_before))
    world.clock.advance(10)
    world.index.set(budget())
    assert world.index.recheck_in([FIRST, pod("free", {})]) == expected


@pytest.mark.parametrize(("refusal", "expected"), [(BLOCKED, [SECOND]), (TIMED_OUT, [FIRST, SECOND])])
def test_each_pod_is_tried_once_under_a_permanently_blocking_pdb(world, refusal, expected) -> None:
    """When a PDB requires all of its pods to stay available, the PDB cache should still permit one eviction attempt per
    pod, because a webhook may react by migrating the pod. A request that times out does not count.
    """
    world.index.set(needs_all_pods())
    respond(world, FIRST, refusal)
    assert tried(world, FIRST, SECOND) == expected


@pytest.mark.parametrize(("healthy", "woken"), [(2, []), (1, ["n1"])])
def test_node_is_enqueued_if_a_permanently_blocking_pdb_loses_a_pod(world, healthy, woken) -> None:
    """When a PDB permanently blocks a node's drain and its `currentHealthy` drops, the PDB cache should enqueue that
    node without shortening its eviction retry delay. The blocked pod may have completed, which only a reconcile can
    find out.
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
    """When a PDB blocked a running pod that has since completed, `BudgetIndex.release_finished` should let evictions on
    its node resume after 1 s instead of 30 s. Nothing should change if the pod still runs, was never blocked, or
    completed before its rejection.
    """
    respond(world, rejected, BLOCKED)
    world.block("n1", waiting)
    world.index.release_finished("n1", [current])
    assert world.throttle.peek("n1").retry_in == retry_in


@pytest.mark.parametrize(
    ("allowed", "evicted", "headroom", "woken"),
    [(0, FIRST, None, ["n2"]), (1, FIRST, 0, []), (0, FINISHED, 0, []), (1, FINISHED, 1, [])],
)
def test_an_accepted_eviction_corrects_the_cached_status(world, allowed, evicted, headroom, woken) -> None:
    """When a running pod's eviction is accepted, the PDB cache should decrement its copy of `disruptionsAllowed`. If
    that copy was already 0, it was stale, so another node that waits for the same PDB should be enqueued.
    """
    world.index.set(budget(allowed=allowed))
    world.block("n2", SECOND)
    respond(world, evicted, None)
    assert (world.index.headroom(("default", "web")), world.take_woken()) == (headroom, woken)
