"""Decide which pods may be asked to go now. `decide` is the only place that does, and it is a pure function.

Nodes that share a budget take turns: the first gets all the headroom it needs, the second what is left, and so on. So the first
machine is free early, and no two nodes ask the server for the same headroom.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

from attrs import define, field

from eviction.decide.budget import Budget
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.pod_state import PATIENCE_SECONDS, PENDING, PodState, State
from informer.core.timers import EARLY

_RECHECK_SECONDS: Final = 1.0


class Claim(NamedTuple):
    """The pods of one node that need a budget."""

    node: NodeState
    pods: Sequence[PodState]


@define
class BudgetQueue:
    """The nodes that wait for one budget.

    Attributes:
        claims: By the name of the node.
        probe_at: When to ask although the budget is closed; None if it was not found closed since the last eviction.
        uncounted: Evicted pods that its status does not show yet, by name, and until when that is expected.
    """

    claims: dict[str, Claim] = field(factory=dict)
    probe_at: float | None = None
    uncounted: dict[str, float] = field(factory=dict)

    @property
    def first(self) -> NodeState:
        """The node at its head."""
        return min((claim.node for claim in self.claims.values()), key=lambda node: node.rank)


@define
class Decision:
    """The result of `decide`.

    Attributes:
        ask: The pods to ask now, by node.
        due: For a node, when it may have another pod to ask if nothing else happens.
        recheck_at: When a node that waits for its turn may get it, because one before it is late.
    """

    ask: dict[str, list[PodState]] = field(factory=dict)
    due: dict[str, float] = field(factory=dict)
    recheck_at: float = math.inf


def decide(queue: BudgetQueue, budget: Budget | None, now: float, *, unread: float = math.inf) -> Decision:
    """Decide for the pods of one budget, or for pods that need none.

    Args:
        queue: The pods, with their last answers.
        budget: Its status, as corrected by those answers.
        now: The time.
        unread: The rank of the first node whose pods are not known yet. It may need all the headroom.
    """
    decision, probe_at = Decision(), queue.probe_at
    present = (claim for claim in queue.claims.values() if claim.node.expected_by > now)  # not given up, not hanging
    claims = sorted(present, key=lambda claim: claim.node.rank)
    pods = [(claim.node.name, pod) for claim in claims for pod in claim.pods if pod.state in PENDING]
    ready = [(node, pod) for node, pod in pods if not pod.in_flight and pod.retry_at <= now + EARLY]
    in_flight = sum(pod.in_flight for _, pod in pods)
    later = [(node, pod.retry_at) for node, pod in pods if pod.retry_at > now + EARLY]

    if budget is None:
        chosen = ready
    elif room := budget.headroom or (budget.headroom is None and probe_at is None):  # an unknown one is tried
        room -= in_flight + sum(until > now for until in queue.uncounted.values())
        chosen = _in_turn([claim for claim in claims if claim.node.rank < unread], ready, room, now)
        if len(chosen) < len(ready):
            decision.recheck_at = now + _RECHECK_SECONDS
    else:
        # A request can be a signal, such as for KubeVirt to migrate a machine. Nothing else would open this budget.
        chosen = [(node, pod) for node, pod in ready if budget.needs_all and pod.attempts.answered_at == -math.inf]
        if ready and not chosen and not in_flight and probe_at is not None:
            node, pod = min(ready, key=lambda entry: entry[1].attempts.answered_at)
            if probe_at <= now + EARLY:
                chosen = [(node, pod)]
            else:
                later.append((node, probe_at))

    for node, pod in chosen:
        decision.ask.setdefault(node, []).append(pod)
    for node, time in later:
        decision.due[node] = min(time, decision.due.get(node, math.inf))
    return decision


def _in_turn(
    claims: Sequence[Claim], ready: list[tuple[str, PodState]], room: int, now: float
) -> list[tuple[str, PodState]]:
    """Hand out headroom node by node, keeping a share for each pod of an earlier node that will be asked again soon."""
    chosen: list[tuple[str, PodState]] = []
    pausing: list[PodState] = []
    can_go = {pod for _, pod in ready}
    for node, pods in claims:
        if len(chosen) >= room:
            break
        for pod in pods:
            if pod in can_go and len(chosen) + sum(_keeps_turn(one, pod, now) for one in pausing) < room:
                chosen.append((node.name, pod))
        pausing += [pod for pod in pods if pod.state in PENDING and not pod.in_flight and pod not in can_go]
    return chosen


def _keeps_turn(earlier: PodState, later: PodState, now: float) -> bool:
    if earlier.needs_human or earlier.state is State.SPARED:
        return False
    # If both fail, the trouble may be the server's. Once that is over, the earlier pod must be the first to find out.
    first, second = earlier.attempts, later.attempts
    both_fail = second.failing_since < math.inf and first.failed_at <= second.failed_at
    return now < first.failing_since + PATIENCE_SECONDS or both_fail
