"""Order the evictions on one node, so that a storage or network plugin outlives the pods that depend on it.

- Ordinary pods wait for no other pod.
- Pods that the `last` selector matches wait until all ordinary pods are gone, however long that takes.
- Critical pods wait only while an ordinary pod is making progress, and at most until `critical_wait_ends_at`. Waiting
  for a blocked pod could deadlock: Longhorn, for example, deletes a blocking PDB only after a critical pod has been
  evicted.
"""

import math
from typing import Final

from eviction._drains.decide.node_state import NodeState
from eviction._drains.decide.pod_state import LEAVING, Order, PodState
from informer._core.concurrency.timers import EARLY

_REMOVAL_SECONDS: Final = 5.0
"""The time to allow after a grace period for the kubelet to kill and remove a pod, and for the drain to notice."""
_OVERRUN_SHARE: Final = 0.5
"""The share of its grace period by which a pod is assumed to outlast it, as long as nothing better is known.

A larger share would prevent more timeouts, but would leave `keep_one_ready` no time at all under common timeouts.
"""
_STALLED_SECONDS: Final = 600.0
"""Without a deadline, critical pods stop waiting when no pod on their node has been evicted for this long."""


def evictable(state: NodeState, now: float) -> list[PodState]:
    """Return the pending pods of a node that do not have to wait for other pods on that node."""
    pending = state.pending()
    if all(pod.order is Order.ORDINARY for pod in pending):
        return pending

    # On an unreachable node, a pod is never seen to stop, so others wait only for its grace period (cluster-api#1870).
    stopping = set(state.leaving(now)) - state.unconfirmed(now)
    ordinary = [pod for pod in (*pending, *stopping) if pod.order is Order.ORDINARY]
    waiting: set[Order] = set()
    if ordinary or state.unreadable:  # a pod that cannot be decoded may be an ordinary pod
        waiting.add(Order.LAST)
    is_progressing = any(pod.state in LEAVING or pod.only_needs_time(now) for pod in ordinary)
    if is_progressing and now + EARLY < critical_wait_ends_at(state, now):
        waiting.add(Order.CRITICAL)
    return [pod for pod in pending if pod.order not in waiting]


def waiting_for_others(state: NodeState, now: float) -> set[PodState]:
    """Return the pending pods of a node that have to wait for other pods on that node."""
    return set(state.pending()).difference(evictable(state, now))


def critical_wait_ends_at(state: NodeState, now: float) -> float:
    """Return when a node's system-critical pods stop waiting for its other pods, even if those are still there."""
    if state.deadline_at < math.inf:
        return state.halftime
    stalled_at = max(state.began_at, state.last_evicted_at) + _STALLED_SECONDS
    # A pod that is still within a long grace period has not stalled.
    grace_ends = [pod.grace_ends_at for pod in state.leaving(now) if pod.grace_ends_at < math.inf]
    return max([stalled_at, *grace_ends])


def latest_eviction_time(state: NodeState, pod: PodState) -> float:
    """Return until when `keep_one_ready` may hold a pod back without making the drain miss its deadline.

    The time that is reserved before the deadline is the sum of:

    - The pod's grace period, plus 5 s.
    - Another half of that grace period, unless all other replicas have terminated within their grace period plus 5 s.
    - The longest grace period among the pods on the same node that must be evicted after this pod.

    No time is reserved for finalizers, for detaching volumes, or for nodes that are still queued because of `parallel`.
    """
    grace_seconds = state.options.grace_seconds(pod.pod)
    reserved_seconds = grace_seconds + _REMOVAL_SECONDS
    if not state.replicas.others_left_on_time(pod, _REMOVAL_SECONDS):
        # Pods often outlast their grace period, for example while volumes are unmounted. Allow for that until the other
        # replicas have shown that this workload terminates on time.
        reserved_seconds += grace_seconds * _OVERRUN_SHARE
    if pod.order is Order.ORDINARY:
        # Critical and last pods wait for this pod, so their grace periods have to fit in after its own.
        successors = [other for other in state.pending() if other.order is not Order.ORDINARY]
        reserved_seconds += max((state.options.grace_seconds(other.pod) for other in successors), default=0)
    return state.deadline_at - reserved_seconds
