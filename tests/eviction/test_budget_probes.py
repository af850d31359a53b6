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
    """When a PDB allows no disruption but has enough healthy pods, `BudgetIndex` should skip the eviction of a ready
    pod and still try an unready pod.
    """
    world.index.set(budget(currentHealthy=1, desiredHealthy=1))
    unready = pod("web-1", ready=False)
    assert tried(world, FIRST, unready) == [unready]


def test_pods_take_turns_as_the_probe(world) -> None:
    """When the server rejects each probe (an eviction sent although the cached PDB blocks it), `BudgetIndex` should
    choose the least recently tried pod for the next probe.
    """
    for expected in (FIRST, SECOND, FIRST):
        world.clock.advance(30)
        assert tried(world, FIRST, SECOND) == [expected]
        respond(world, expected, BLOCKED)


def test_a_probe_is_reserved_for_five_seconds(world) -> None:
    """When it is another node's turn to send a probe (an eviction sent although the cached PDB blocks it),
    `BudgetIndex` should wait five seconds for that node, and then let this node send the probe.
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
    """When a PDB update allows no disruption, `BudgetIndex` should restart the 30 s wait for the next trial eviction
    only if the PDB allowed disruptions before that update.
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
    """When a PDB requires all of its pods and one becomes unhealthy, `BudgetIndex` should call `wake` for the waiting
    node without shortening that node's retry delay.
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
    """When a pod has run to completion, `release_finished` should shorten its node's retry delay only if a PDB blocked
    that pod while it was running.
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
    """When the server accepts the eviction of a running pod, `BudgetIndex` should decrement the cached
    `disruptionsAllowed`. If that was already 0, the cache is stale, so it should wake the other waiting nodes.
    """
    world.index.set(budget(allowed=allowed))
    world.block("n2", SECOND)
    respond(world, evicted, None)
    assert (world.index.headroom(("default", "web")), world.take_woken()) == (headroom, woken)
