"""Evict the pending pods of a node, as far as the throttle, the budgets and the nodes before it allow."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Final, NamedTuple

from eviction.budgets import BudgetIndex, Place, spares_unready
from eviction.deadline import Deadline
from eviction.drains.budget_queue import BudgetQueue
from eviction.drains.cluster import MAX_REFUSALS, REQUESTS_AT_ONCE, run_all
from eviction.drains.node_state import NodeState, PodState
from eviction.drains.watches import last_state
from eviction.evict import BUDGET_KINDS, evict_node
from eviction.metrics import EvictionMetrics
from eviction.pass_results import PassResults
from eviction.pods import read
from eviction.refusal import Refusal, RefusalKind
from eviction.requeue import Requeue
from eviction.throttle import EvictionThrottle
from informer.core.changes import Change, Quarantined, Removed, Updated

_ANSWER_SECONDS: Final = 3.0
"""With half a second more for each pod, the time for which evictions under way hold their share of a budget."""


class _Group(NamedTuple):
    """Pods of a node that are throttled together: those of one budget, one that a webhook holds back, or all others.

    With one key for the whole node, each budget that opens would cost a refusal for everything else that blocks the node.
    """

    node: str
    budget: Place | None = None
    pod_uid: str = ""

    @property
    def key(self) -> Hashable:
        return self if self.budget or self.pod_uid else self.node


class Evictor:
    """Runs `evict_node` for all nodes of a `Drainer`, over one throttle, one index of budgets and one queue for them.

    Args:
        api: The client.
        throttle: Paces each group of pods.
        metrics: Where to count.
        slots: Limits the calls at a time.
        wake: Called with a node that can go on.
        step_due: See `BudgetQueue`.
    """

    def __init__(
        self,
        api: Any,
        throttle: EvictionThrottle,
        metrics: EvictionMetrics | None,
        slots: asyncio.Semaphore,
        *,
        wake: Callable[[str], None],
        step_due: Callable[[str], float],
    ) -> None:
        self._api, self._throttle, self._metrics, self._slots, self._wake = api, throttle, metrics, slots, wake
        self._now = asyncio.get_running_loop().time
        self._budgets = BudgetIndex(throttle, wake=self._on_released, metrics=metrics)
        self._queue = BudgetQueue(self._budgets.headroom, step_due, self._on_turn)
        self._groups: dict[str, set[_Group]] = {}
        self._sync_failures: dict[Place, Refusal] = {}

    async def evict(self, state: NodeState, deadline: Deadline) -> Requeue:
        """Run one pass over each group of the node's pods."""
        node, results = state.name, PassResults(clock=self._now)
        groups: dict[_Group, list[PodState]] = {}
        for pod in state.pending():
            if pod.not_before > self._now():
                results.add(pod.ref, Requeue.after(pod.not_before - self._now()))
            elif _held_by_webhook(pod):
                groups[_Group(node, pod_uid=pod.ref.uid)] = [pod]
            else:
                groups.setdefault(_Group(node, self._budgets.budget_of(pod.ref)), []).append(pod)
        self._drop(self._groups.get(node, set()) - groups.keys())
        self._groups[node] = set(groups)

        async def one(group: _Group, pods: list[PodState]) -> None:
            evict = self._evict_group if group.budget is None else self._evict_in_turn
            results.add(group, await evict(state, group, pods, deadline))
            if group.budget in self._sync_failures:  # the server calls such a budget closed, or "still being processed"
                for pod in pods:
                    if pod.refusal is not None and pod.refusal.kind in BUDGET_KINDS:
                        pod.refusal = self._sync_failures[group.budget]

        try:
            await run_all(one(group, pods) for group, pods in groups.items())
        finally:  # a `forget` during the pass could not drop the keys that were in flight
            self._groups.setdefault(node, set()).update(groups)
        return results.requeue

    async def _evict_in_turn(
        self, state: NodeState, group: _Group, pods: list[PodState], deadline: Deadline
    ) -> Requeue:
        """Evict as many pods of one budget as the nodes before this one leave room for."""
        assert group.budget is not None
        claim = self._queue.join(group.budget, group.node)
        claim.pods = len(pods)
        share = int(min(self._queue.share(group.budget, group.node), len(pods)))
        for pod in pods[share:]:
            pod.refusal = Refusal(RefusalKind.BUDGET, "waits for its turn", group.budget[1])
        if not share:
            claim.waiting = True
            return Requeue.DONE
        claim.waiting, claim.answers_due = False, self._now() + _ANSWER_SECONDS + share / 2
        self._queue.offer(group.budget)
        try:
            requeue = await self._evict_group(state, group, pods[:share], deadline)
        finally:
            claim.answers_due = None
        rest = [pod for pod in state.pending() if pod in pods and not _held_by_webhook(pod)]
        # A node with other trouble must not sit on the headroom.
        claim.pods = len(rest) if all(pod.refusal is None or pod.refusal.kind in BUDGET_KINDS for pod in rest) else 0
        claim.waiting = claim.pods > 0 and (claim.waiting or requeue == Requeue.DONE)
        self._queue.offer(group.budget)
        return requeue

    async def _evict_group(self, state: NodeState, group: _Group, pods: list[PodState], deadline: Deadline) -> Requeue:
        """Run `evict_node` over some pods, and return when the throttle allows the next attempt."""
        for pod in pods:
            state.on_attempt(pod)
        async with self._slots:
            result = await evict_node(
                self._api,
                group.key,
                [pod.ref for pod in pods],
                throttle=self._throttle,
                deadline=deadline,
                budgets=None if group.pod_uid else self._budgets,
                # Evictions under one budget conflict inside the server, which then sleeps for half a second.
                concurrency=1 if group.budget else max(1, min(5, REQUESTS_AT_ONCE // (len(self._groups) + 1))),
                metrics=self._metrics,
                grace_period=state.rules.grace_period,
            )
        for one in result.results:
            state.on_result(one, self._now())
        if not result.blocked:
            return Requeue.DONE if result.denied is None else result.requeue
        held = [] if group.pod_uid else [pod for pod in pods if _held_by_webhook(pod)]
        for pod in held:  # it takes its wait along to a group of its own
            own = _Group(group.node, pod_uid=pod.ref.uid)
            self._groups.setdefault(group.node, set()).add(own)
            if pod.refusal is not None and (permit := self._throttle.acquire(own)):
                permit.refused(pod.refusal)
        if (held and group.budget) or any(0 < pod.unauthorized < MAX_REFUSALS for pod in pods):
            self._throttle.release(group.key)
            return Requeue.after(1)
        return result.requeue

    def give_way(self, node: str) -> None:
        """Give the turns of a node that cannot go on to the nodes behind it."""
        for group in self._groups.get(node, ()):
            if group.budget is not None:
                self._queue.leave(group.budget, node)

    def forget(self, node: str) -> None:
        """Forget a node's turns and waits."""
        self._drop(self._groups.pop(node, ()))

    def _drop(self, groups: Iterable[_Group]) -> None:
        for group in groups:
            self._throttle.forget(group.key)
            self._budgets.forget(group.key)
            if group.budget is not None:
                self._queue.leave(group.budget, group.node)

    def _on_released(self, key: Hashable) -> None:
        self._wake(key.node if isinstance(key, _Group) else str(key))

    def _on_turn(self, node: str, budget: Place) -> None:
        self._throttle.release(_Group(node, budget))
        self._wake(node)

    def on_budget(self, change: Change[dict[str, Any]], api_version: str) -> None:
        """Learn of a budget's change, and wake the nodes that it may let go on."""
        budget = last_state(change)
        if isinstance(change, Quarantined):
            self._budgets.quarantined(budget, change.entry)
        elif isinstance(change, Removed):
            self._budgets.drop(budget)
        else:
            self._budgets.set(budget, api_version=api_version)
        if budget is None:
            return
        place = (budget["metadata"]["namespace"], budget["metadata"]["name"])
        self._sync_failures.pop(place, None)
        for condition in () if isinstance(change, Removed) else read(budget, "status", "conditions") or ():
            if read(condition, "reason") == "SyncFailed":
                cause = f"{read(condition, 'message')!s:.300}"
                self._sync_failures[place] = Refusal(RefusalKind.BUDGET_SYNC_FAILED, cause, place[1])
        self._queue.changed(place)
        if not isinstance(change, Updated) or _coverage(change.old) != _coverage(budget):
            for node in self._queue.nodes(place):
                self._wake(node)


def _held_by_webhook(pod: PodState) -> bool:
    return pod.refusal is not None and pod.refusal.kind is RefusalKind.WEBHOOK_WAIT


def _coverage(budget: dict[str, Any]) -> object:
    """Return the parts of a budget that say which pods need its headroom."""
    return read(budget, "spec", "selector"), spares_unready(budget)
