"""Summarize the state of a node's pods as a `NodeProgress`."""

from __future__ import annotations

from typing import Final

from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.ordering import waiting_for_others
from eviction.drains.decide.pod_state import LEAVING, State
from eviction.drains.progress import NodeProgress

_GOES_LAST: Final = "goes last, when the other pods are gone"


def report_pods(state: NodeState, now: float) -> NodeProgress:
    """Return the progress of a node as far as its pods are concerned.

    The result is never `done`. That requires a fresh list of the pods, and only the `Drainer` knows whether it has one.
    """
    pending = state.pending()
    leaving = state.leaving(now)
    held_back = waiting_for_others(state, now)

    # While any pod needs consent, nothing on the node is evicted. Report only the pods that a person has to look at.
    blocking = [pod for pod in pending if pod.state is State.NEEDS_CONSENT]
    if blocking:
        reasons = {pod.ref.key: pod.reason for pod in blocking}
    else:
        blocking = pending + leaving
        reasons = {pod.ref.key: _GOES_LAST if pod in held_back else pod.reason for pod in blocking}
    reasons |= {key: f"cannot be read: {error}" for key, error in state.unreadable.items()}

    # A pod that cannot be decoded fails the drain, but only after every pod that could still leave has done so.
    only_unreadable_remain = bool(state.unreadable) and held_back.issuperset(blocking)
    not_waited_for = {pod for pod in state.pods if pod.state in LEAVING}.difference(leaving)
    given_up = tuple(sorted(pod.ref.key for pod in not_waited_for))
    return NodeProgress(
        state.name,
        failed=only_unreadable_remain or any(pod.needs_human for pod in pending),
        blocked=reasons,
        evicted=tuple(state.evicted.values()),
        left=tuple(sorted(pod.ref.key for pod in state.pods if pod.state is State.RETURNED)),
        unconfirmed=given_up if state.unreachable else (),
        skipped=() if state.unreachable else given_up,
    )
