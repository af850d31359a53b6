"""Keep the input of `decide` current: the budgets, and the queue of nodes at each. Wake a node when its turn comes."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any, NamedTuple

from eviction.decide.budget import Budget, Place, unprotected
from eviction.decide.pods import read
from eviction.decide.refusal import Refusal, RefusalKind, describe_refusal
from eviction.drains.decide.budget_queue import BudgetQueue, Claim, Decision, decide
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.pod_state import PATIENCE_SECONDS, PodState
from eviction.drains.objects import last_state
from eviction.metrics import EvictionMetrics
from informer.core.changes import Added, Change, Updated

Groups = dict[Place | None, list[PodState]]
"""The pods of a node by the budget whose headroom they need; under None those that need no turn."""


class KnownBudget(NamedTuple):
    """A budget, and why waiting does not open it; empty if it may."""

    budget: Budget
    trouble: str

    @classmethod
    def read(cls, raw: dict[str, Any], api_version: str) -> KnownBudget:
        """Read a PodDisruptionBudget."""
        budget = Budget.read(raw, api_version=api_version)
        return cls(budget, _trouble(budget, raw))


class Turns:
    """The queues of all nodes of a `Drainer`.

    Args:
        wake: Called with a node that can go on, or has something new to report.
        on_closed: Called with a budget that pods begin to wait for. Returns the seconds until the first probe.
        on_unused: Called with a budget that no pod waits for any more.
        metrics: Where to count.
    """

    def __init__(
        self,
        *,
        wake: Callable[[str], None],
        on_closed: Callable[[Place], float],
        on_unused: Callable[[Place], None],
        metrics: EvictionMetrics | None,
    ) -> None:
        self._wake, self._on_closed, self._on_unused, self._metrics = wake, on_closed, on_unused, metrics
        self._loop = asyncio.get_running_loop()
        self._budgets: dict[str, dict[str, KnownBudget]] = {}  # by namespace and name
        self._groups: dict[str, Groups] = {}
        self._unread: dict[str, tuple[NodeState, float]] = {}  # and since when
        self._timers: dict[Place, asyncio.TimerHandle] = {}
        self.queues: dict[Place, BudgetQueue] = {}

    def groups(self, state: NodeState) -> Groups:
        """Return the pods of a node as `join` last sorted them."""
        return self._groups.get(state.name, {})

    def budget(self, place: Place) -> Budget | None:
        """Return a budget as it is known now."""
        known = self._budgets.get(place[0], {}).get(place[1])
        return known.budget if known else None

    def join(self, state: NodeState) -> None:
        """Put each pod of a node into the queue of its budget. About one with several, the server is asked."""
        for pod in state.pending():
            ref = pod.ref
            known = () if unprotected(ref) else self._budgets.get(ref.namespace, {}).values()
            pod.on_budgets({one.name: trouble for one, trouble in known if one.selects(ref) and not one.spares(ref)})
        groups: Groups = {}
        for pod in state.askable(self._loop.time()):
            takes_turns = len(pod.budgets) == 1 and not pod.attempts.held_by_webhook
            groups.setdefault((pod.ref.namespace, min(pod.budgets)) if takes_turns else None, []).append(pod)
        self._regroup(state, groups)
        self._stop_expecting(state)

    def expect(self, state: NodeState) -> None:
        """Note that a node's pods are not known now. For a few seconds, the nodes after it leave all budgets to it."""
        self._unread.setdefault(state.name, (state, self._loop.time()))
        self._regroup(state, {})

    def leave(self, state: NodeState) -> None:
        """Give a node's turns to the nodes after it."""
        self._regroup(state, {})
        self._stop_expecting(state)

    def decide(self, state: NodeState, place: Place | None) -> Decision:
        """Decide for one group of a node's pods, and wake the other nodes that have their turn."""
        if place is not None:
            return self._offer(place, state.name)
        claim = Claim(state, self.groups(state).get(None, ()))
        return decide(BudgetQueue({state.name: claim}), None, self._loop.time())

    def reason(self, state: NodeState, place: Place) -> str:
        """Return what the pods of a node wait for at a budget; empty if only the server's answer can tell."""
        known = self._budgets.get(place[0], {}).get(place[1])
        if known is None or known.trouble:
            return known.trouble if known else ""
        if self.queues[place].first is not state or (known.budget.headroom and self._first_unread() < state.rank):
            return f"disruption budget {place[1]} allows no disruption on this node yet: waits for its turn"
        if known.budget.headroom is None:
            return ""
        return f"disruption budget {place[1]} allows no disruption until another of its pods is ready"

    def on_budget(self, change: Change[dict[str, Any]], api_version: str) -> None:
        """Learn of a budget's change. An unreadable one counts as none, so the server is asked about its pods."""
        if (raw := last_state(change)) is None:
            return
        place = namespace, name = raw["metadata"]["namespace"], raw["metadata"]["name"]
        before, after = self._budgets.get(namespace, {}).pop(name, None), None
        if isinstance(change, Added | Updated):
            after = self._budgets.setdefault(namespace, {})[name] = KnownBudget.read(raw, api_version)
            if queue := self.queues.get(place):
                for counted in read(raw, "status", "disruptedPods") or ():
                    queue.uncounted.pop(counted, None)
                if self._metrics is not None and after.budget.headroom and queue.probe_at is not None:
                    self._metrics.released(place)
        same_spec = isinstance(change, Updated) and read(change.old, "spec") == read(raw, "spec")
        if not (before and after and same_spec and before.budget.spares_unready == after.budget.spares_unready):
            for node, groups in list(self._groups.items()):  # their pods have to be sorted again
                pods = (pod for group in groups.values() for pod in group if pod.ref.namespace == namespace)
                if any(name in pod.budgets or (after and after.budget.selects(pod.ref)) for pod in pods):
                    self._wake(node)
        elif before.trouble != after.trouble and place in self.queues:
            for node in list(self.queues[place].claims):
                self._wake(node)
        else:
            self._offer(place)

    def _regroup(self, state: NodeState, groups: Groups) -> None:
        before = self._groups.pop(state.name, {})
        if groups:
            self._groups[state.name] = groups
        for place, pods in groups.items():
            if place is None:
                continue
            queue = self.queues.setdefault(place, BudgetQueue())
            if queue.claims and place not in before and queue.first.rank > state.rank:
                self._wake(queue.first.name)  # it now waits for its turn
            queue.claims[state.name] = Claim(state, pods)
        for place in before:
            if place is None or place in groups:
                continue
            queue = self.queues[place]
            del queue.claims[state.name]
            if not queue.claims:
                del self.queues[place]
                self._on_unused(place)
            elif queue.first.rank > state.rank:
                self._wake(queue.first.name)  # it no longer waits for its turn
            self._offer(place)

    def _stop_expecting(self, state: NodeState) -> None:
        if self._unread.pop(state.name, None) is not None:
            for place in list(self.queues):
                self._offer(place, state.name)

    def _first_unread(self) -> float:
        recent = self._loop.time() - PATIENCE_SECONDS
        return min((state.rank for state, since in self._unread.values() if since > recent), default=math.inf)

    def _offer(self, place: Place, stepping: str = "") -> Decision:
        """Wake the nodes that may ask now, and come back when that can change by time alone."""
        if timer := self._timers.pop(place, None):
            timer.cancel()
        queue, budget, now = self.queues.get(place), self.budget(place), self._loop.time()
        if queue is None or budget is None:
            return Decision()
        if queue.probe_at is None and budget.headroom == 0:
            queue.probe_at = now + self._on_closed(place)
        decision = decide(queue, budget, now, unread=self._first_unread())
        if (again_at := min([decision.recheck_at, *decision.due.values()])) < math.inf:
            self._timers[place] = self._loop.call_at(again_at, self._offer, place)
        for node in decision.ask:
            if node != stepping:
                self._wake(node)
        return decision


def _trouble(budget: Budget, raw: dict[str, Any]) -> str:
    for condition in read(raw, "status", "conditions") or ():
        if read(condition, "reason") == "SyncFailed":  # the server calls it closed, or "still being processed"
            failed = describe_refusal(Refusal(RefusalKind.BUDGET_SYNC_FAILED, "", budget.name))
            return f"{failed}: {read(condition, 'message')!s:.300}"
    if not budget.needs_all:
        return ""
    minimum = read(raw, "spec", "minAvailable")
    fix = "raise its maxUnavailable" if minimum is None else "lower its minAvailable"
    if isinstance(minimum, int):
        fix = f"add a replica or {fix}"
    return f"disruption budget {budget.name} allows no disruption even with all its pods ready: {fix}"
