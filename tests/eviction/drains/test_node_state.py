"""How `NodeState` merges lists and events, and what it shares with other drains. It needs no loop and no server."""

import math

import msgspec
import pytest

from eviction._drains.decide.node_state import NodeState
from eviction._drains.decide.options import DrainOptions
from eviction._drains.decide.replicas import ReplicaTracker
from eviction._drains.objects import Node, Pod, PodList

OPTIONS = DrainOptions.from_arguments(
    pod_selector="",
    last="",
    grace_period=None,
    skip_wait_for_delete_timeout=None,
    force=True,
    delete_emptydir_data=False,
    ignore_daemonsets=True,
    critical_last=True,
    keep_one_ready=False,
    disable_eviction=False,
    strict=False,
)
NODE = msgspec.convert({"metadata": {"name": "n0", "uid": "n0"}}, Node)


def pod_at(version: str) -> Pod:
    metadata = {"name": "web", "namespace": "default", "uid": "web", "resourceVersion": version}
    return msgspec.convert({"metadata": metadata, "spec": {"nodeName": "n0"}}, Pod)


@pytest.mark.parametrize(
    ("listed", "event", "is_applied"),
    [("10", "9", False), ("10", "10", False), ("10", "11", True), ("10", "a9", True), ("a9", "10", True)],
)
def test_event_older_than_the_list_is_ignored(listed: str, event: str, is_applied: bool) -> None:
    """When a pod's watch event has a resourceVersion no newer than that of the last LIST, the drain should ignore the
    event. If either resourceVersion is not numeric, the drain should apply the event.
    """
    state = NodeState("n0", OPTIONS)
    state.on_list(NODE, PodList([], {}, listed), 0, server_ahead_seconds=0)
    state.on_event(pod_at(event), 1, deleted=False)
    assert bool(state.pending()) is is_applied


def test_pod_arrival_lookup_still_works_after_another_drain_sees_it_deleted() -> None:
    """When two drains of one node overlap and the newer drain sees that a pod was deleted, the older drain should not
    crash on looking up when that pod arrived on the node.
    """
    forgotten = NodeState("n0", OPTIONS)
    forgotten.on_list(NODE, PodList([pod_at("1")], {}, "1"), 0, server_ahead_seconds=0)
    current = NodeState("n0", OPTIONS, returning_pods=forgotten.returning_pods)
    current.on_list(NODE, PodList([], {}, "2"), 1, server_ahead_seconds=0)
    assert forgotten.returning_pods.arrived_at(*forgotten.pending()) == -math.inf


def test_records_of_evicted_pods_are_cleaned_up_every_ten_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    """When 15 node drains finish one minute apart, the in-memory records of evicted pods should be cleaned up only
    about every ten minutes, and not after each drain.
    """
    sweeps: list[float] = []
    sweep = ReplicaTracker._sweep

    def record(tracker: ReplicaTracker, now: float) -> None:
        sweeps.append(now)
        sweep(tracker, now)

    monkeypatch.setattr(ReplicaTracker, "_sweep", record)
    replicas = ReplicaTracker()
    for minute in range(15):
        NodeState(f"n{minute}", OPTIONS, replicas=replicas).close(60 * minute)
    assert len(sweeps) == 2
