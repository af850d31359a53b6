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


def test_a_spared_pod_is_never_skipped(world) -> None:
    """When a PDB has enough healthy pods but `disruptionsAllowed: 0`, `BudgetIndex` (the PDB cache) should still choose
    an unready pod for eviction, as Kubernetes permits. It should skip the ready pod.
    """
    world.index.set(budget(currentHealthy=1, desiredHealthy=1))
    unready = pod("web-1", ready=False)
    assert tried(world, FIRST, unready) == [unready]


def test_pods_take_turns_as_the_probe(world) -> None:
    """When a PDB keeps blocking two pods, `BudgetIndex` (the PDB cache) should alternate between them for its probes. A
    probe is an eviction that is sent every 30 s in case the cached PDB is stale.
    """
    for expected in (FIRST, SECOND, FIRST):
        world.clock.advance(30)
        assert tried(world, FIRST, SECOND) == [expected]
        respond(world, expected, BLOCKED)


def test_a_probe_is_reserved_for_five_seconds(world) -> None:
    """When it is node n2's turn to probe a blocking PDB, `BudgetIndex` (the PDB cache) should wait five seconds for n2
    before it lets n1 probe instead. A probe is an eviction that is sent in case the cached PDB is stale.
    """
    respond(world, FIRST, BLOCKED)
    world.block("n2", SECOND)
    world.clock.advance(35)
    assert (tried(world, FIRST), tried(world, SECOND)) == ([], [SECOND])
    assert world.index.recheck_in([FIRST]) == 1
    world.clock.advance(1)
    assert tried(world, FIRST) == [FIRST]


@pytest.mark.parametrize(("allowed_before", "expected"), [(0, 20), (1, 30)])
def test_the_next_probe_counts_from_when_the_pdb_began_to_block(allowed_before, expected) -> None:
    """When a PDB's `disruptionsAllowed` goes from 1 to 0, `BudgetIndex` should restart its 30 s probe timer, but not
    for an update from 0 to 0. A probe is an eviction that is sent in case the cached PDB is stale.
    """
    world = IndexHarness()
    world.index.set(budget(allowed=allowed_before))
    world.clock.advance(10)
    world.index.set(budget())
    assert world.index.recheck_in([FIRST, pod("free", {})]) == expected


@pytest.mark.parametrize(("refusal", "expected"), [(BLOCKED, [SECOND]), (TIMED_OUT, [FIRST, SECOND])])
def test_a_pdb_that_needs_all_pods_has_each_tried_once(world, refusal, expected) -> None:
    """When a PDB requires all of its pods to stay available, `BudgetIndex` should still try to evict each pod once. A
    request that times out does not count as that attempt.
    """
    world.index.set(needs_all_pods())
    respond(world, FIRST, refusal)
    assert tried(world, FIRST, SECOND) == expected


@pytest.mark.parametrize(("healthy", "woken"), [(2, []), (1, ["n1"])])
def test_a_pdb_that_needs_all_pods_wakes_nodes_when_it_loses_one(world, healthy, woken) -> None:
    """When a PDB requires all of its pods and one of them becomes unhealthy, `BudgetIndex` should call its `wake`
    callback to enqueue the blocked node. The node's next eviction should still wait the full 30 s.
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
def test_a_blocked_pod_that_finishes_releases_its_node(world, rejected, waiting, current, retry_in) -> None:
    """When a PDB blocked a running pod that has since completed, `BudgetIndex.release_finished` should cut the node's
    retry delay from 30 s to 1 s. Any other pod should leave the delay unchanged.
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
    """When the server accepts the eviction of a running pod, `BudgetIndex` should decrement the PDB's cached
    `disruptionsAllowed`. A value that was already 0 must be stale, so the other blocked nodes should be told to retry.
    """
    world.index.set(budget(allowed=allowed))
    world.block("n2", SECOND)
    respond(world, evicted, None)
    assert (world.index.headroom(("default", "web")), world.take_woken()) == (headroom, woken)
