"""Summarize the state of a node's pods as a `NodeProgress`."""

import math
from collections.abc import Iterable
from typing import Final

from eviction._drains.decide.node_state import NodeState
from eviction._drains.decide.options import DrainOptions
from eviction._drains.decide.ordering import waiting_for_others
from eviction._drains.decide.pod_state import LEAVING, PodState, State
from eviction._drains.progress import Block, BlockReason, NodeProgress, with_blocks
from informer._core.concurrency.timers import EARLY

_GOES_LAST: Final = Block(BlockReason.HELD_BACK, "goes last, when the other pods are gone")
_MAY_BE_RUNNING: Final = "pods may still be running"


def report_pods(state: NodeState, now: float) -> NodeProgress:
    """Return the progress of a node as far as its pods are concerned.

    The result is never `done`. That requires a fresh list of the pods, and only the `Drainer` knows whether it has one.
    """
    pending = state.pending()
    leaving = state.leaving(now)
    unconfirmed = state.unconfirmed(now)
    held_back = waiting_for_others(state, now)

    # While any pod needs consent, nothing on the node is evicted. Report only the pods that a person has to look at.
    blocking = [pod for pod in pending if pod.state is State.NEEDS_CONSENT]
    if blocking:
        blocks = {pod.ref.key: pod.block for pod in blocking}
    else:
        blocking = pending + leaving
        blocks = {pod.ref.key: _GOES_LAST if pod in held_back else pod.block for pod in blocking}
    blocks |= {
        key: Block(BlockReason.UNREADABLE, f"cannot be read: {error}") for key, error in state.unreadable.items()
    }

    # A pod that cannot be decoded fails the drain, but only after every pod that could still leave has done so.
    only_unreadable_remain = bool(state.unreadable) and (held_back | unconfirmed).issuperset(blocking)
    only_unconfirmed_remain = bool(blocking) and unconfirmed.issuperset(blocking)
    # An unreachable node may never come back, so the drain waits for it only if something limits that wait.
    has_time_limit = min(state.deadline_at, state.options.skip_after_seconds) < math.inf
    expects_removal = any(now + EARLY < state.removal_expected_by(pod) for pod in unconfirmed.intersection(blocking))
    would_wait_forever = only_unconfirmed_remain and not (has_time_limit or expects_removal)
    not_waited_for = {pod for pod in state.pods if pod.state in LEAVING}.difference(leaving)
    progress = NodeProgress(
        state.name,
        failed=only_unreadable_remain or would_wait_forever or any(pod.needs_human for pod in pending),
        problem=may_be_running(state.options) if only_unconfirmed_remain else "",
        evicted=tuple(state.evicted.values()),
        left=_keys(pod for pod in state.pods if pod.state is State.RETURNED),
        unconfirmed=_keys(unconfirmed),
        skipped=_keys(not_waited_for - unconfirmed),
    )
    return with_blocks(progress, blocks)


def may_be_running(options: DrainOptions) -> str:
    """Return the `NodeProgress.problem` of an unreachable node that has pods, with the argument that would accept them."""
    if options.strict or options.skip_after_seconds < math.inf:
        return _MAY_BE_RUNNING
    return f"{_MAY_BE_RUNNING}: skip_wait_for_delete_timeout= accepts that, even on a reachable node"


def _keys(pods: Iterable[PodState]) -> tuple[str, ...]:
    return tuple(sorted(pod.ref.key for pod in pods))
