"""Send the evictions that `decide` allows, and turn each answer into the input of the next decision."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Hashable
from contextlib import suppress
from typing import Final

from eviction.decide.backoff import needs_human, requested_wait
from eviction.decide.budget import MIN_GAP, Place
from eviction.decide.deadline import Deadline
from eviction.decide.refusal import UNANSWERED, Refusal, RefusalKind
from eviction.decide.throttle import EvictionThrottle
from eviction.drains.decide.budget_queue import BudgetQueue
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.pod_state import LEAVING, PATIENCE_SECONDS, Event, Order, PodState, State
from eviction.drains.decide.turns import Turns
from eviction.drains.objects import Pod
from eviction.drains.send.requests import Client, find_pods, remove_pod, run_all
from eviction.metrics import EvictionMetrics, PartOfKey
from eviction.send.evict import Outcome
from informer.core.errors import ApiError
from informer.core.timers import EARLY

_RETRIES_PER_SECOND: Final = 50
"""Of all nodes together, if the throttle alone would be slower. kubectl sends as many for one full node."""
_LOOKS_PER_SECOND: Final = 20
"""For the replacements of all spared pods together."""
_REQUESTS_PER_NODE: Final = 5
_COUNTED_SECONDS: Final = 2.0
"""By then a budget's status shows an eviction, unless a webhook took that over or the watch is dead."""
_ANY_KEY: Final = object()
"""Never refused itself, so the throttle denies it only while the server is overloaded."""


class Evictor:
    """Evicts the pods of all nodes of a `Drainer`.

    The throttle says how long a refusal lasts, and shows it in the gauges. Its keys are budgets; see `_key` for other refusals.

    Args:
        client: Sends the evictions.
        throttle: See above.
        metrics: Where to count.
        slots: Limits the requests at a time.
        wake: Called with a node that can go on.
        retry_seconds: The longest wait of a refused pod for which no watch tells when it may go.
    """

    def __init__(
        self,
        client: Client,
        throttle: EvictionThrottle,
        metrics: EvictionMetrics | None,
        slots: asyncio.Semaphore,
        *,
        wake: Callable[[str], None],
        retry_seconds: float,
    ) -> None:
        self._client, self._throttle, self._metrics, self._slots = client, throttle, metrics, slots
        self._now, self._retry_seconds = asyncio.get_running_loop().time, retry_seconds
        self._keys: dict[str, set[Hashable]] = {}  # by node
        self.turns = Turns(wake=wake, on_closed=self._on_closed, on_unused=throttle.forget, metrics=metrics)

    async def evict(self, state: NodeState, deadline: Deadline) -> float:
        """Ask the pods of a node that may be asked, each at most once. Returns when to do that again."""
        turns, asked = self.turns, set[PodState]()

        async def ask_group(place: Place | None) -> None:
            while pods := [pod for pod in turns.decide(state, place).ask.get(state.name, ()) if pod not in asked]:
                asked.update(pods)
                await self._ask_all(state, place, pods)

        turns.join(state)
        decisions = {place: turns.decide(state, place) for place in turns.groups(state)}
        if places := [place for place, decision in decisions.items() if state.name in decision.ask]:
            with suppress(TimeoutError):
                async with asyncio.timeout(deadline.remaining()):
                    await run_all(map(ask_group, places))
            turns.join(state)
            decisions = {place: turns.decide(state, place) for place in turns.groups(state)}
        elif decisions and self._metrics is not None:
            paused = self._throttle.peek(_ANY_KEY)
            self._metrics.throttled("interval" if paused is None else paused.reason)
        for place, pods in turns.groups(state).items():
            reason = "" if place is None else turns.reason(state, place)
            for pod in pods:
                pod.waits_for = reason
        self._keep_keys(state, {_key(state, pod) for pod in state.pending() if pod.attempts.refusal is not None})
        now = self._now()
        times = [now if state.name in one.ask else one.due.get(state.name) for one in decisions.values()]
        if any(pod.order is Order.CRITICAL for pod in set(state.pending()).difference(state.askable(now))):
            times.append(state.critical_until(now))
        return min((time for time in times if time is not None), default=math.inf)

    def forget(self, state: NodeState) -> None:
        """Forget a node's turns and waits."""
        self.turns.leave(state)
        self._keep_keys(state, set())

    async def _ask_all(self, state: NodeState, place: Place | None, pods: list[PodState]) -> None:
        # Evictions under one budget conflict inside the server, which then sleeps for half a second.
        at_once = asyncio.Semaphore(_REQUESTS_PER_NODE if place is None else 1)

        async def one(pod: PodState) -> None:
            async with at_once, self._slots:
                if (paused := self._throttle.peek(_ANY_KEY)) is not None:
                    pod.retry_at = self._now() + paused.retry_in
                    pod.attempts.refusal = pod.attempts.refusal or paused.refusal
                elif pod.state is State.QUEUED and state.replicas.is_last(pod):
                    self._spare(state, pod, await self._find_replicas(state, pod))
                if paused is None and pod.state is State.QUEUED:
                    await self._ask(state, place, pod)
                state.on_no_answer(pod, self._now())

        for pod in pods:
            pod.move(Event.CHOSEN, self._now())
        try:
            await run_all(map(one, pods))
        finally:
            for pod in pods:
                state.on_no_answer(pod, self._now())

    async def _find_replicas(self, state: NodeState, pod: PodState) -> list[Pod] | None:
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                return await find_pods(self._client, pod.ref.namespace, state.replicas.selector(pod))
        except (ApiError, TimeoutError):
            return None

    def _spare(self, state: NodeState, pod: PodState, found: list[Pod] | None) -> None:
        """Hold back the last ready pod of an app, unless what was found lets it go."""
        now, replicas = self._now(), state.replicas
        state.expected_by = now + PATIENCE_SECONDS
        if not replicas.is_last(pod):
            return
        until = replicas.spare_until(pod, found, now, began=state.began, ends_at=state.ends_at)
        until = min(until, state.last_call(pod))
        if now + EARLY < until:
            pod.move(Event.LAST_READY, now)
            pod.retry_at = min(until, now + max(1, replicas.spared / _LOOKS_PER_SECOND))

    async def _ask(self, state: NodeState, place: Place | None, pod: PodState) -> None:
        began, name, rules = self._now(), pod.ref.name, state.rules
        budget, queue = (self.turns.budget(place), self.turns.queues.get(place)) if place else (None, None)
        if queue and budget and budget.headroom:
            queue.uncounted[name] = began  # the status that counts it may arrive before the answer
        state.on_attempt(pod, began)
        refusal = await remove_pod(self._client, pod.ref, rules.grace_period, delete=rules.disable_eviction)
        now = self._now()
        state.on_answer(pod, refusal, now)
        state.expected_by = now + PATIENCE_SECONDS
        if self._metrics is not None:
            outcome = Outcome.EVICTED if refusal is None else refusal.kind if refusal.blocks else Outcome.GONE
            self._metrics.attempted(outcome, now - began)
            self._metrics.passed(place, blocked=refusal is not None)
        if queue and queue.uncounted.pop(name, None) is not None and refusal is None:
            queue.uncounted[name] = now + _COUNTED_SECONDS
        # An answer can prove a status wrong. That has no effect if a newer status has replaced it meanwhile.
        if queue and budget and refusal and pod.attempts.held_by_budget and not pod.attempts.strikes:
            budget.headroom = 0 if refusal.kind is RefusalKind.BUDGET else None
            self._keys.setdefault(state.name, set()).add(place)
            pod.retry_at, queue.probe_at = now + MIN_GAP, now + self._wait(place, refusal)
            return
        if budget and not refusal and not budget.headroom:
            budget.headroom = None
        pod.retry_at = now + self._own_wait(state, pod, refusal)
        if queue:
            self._end_probe(queue, place, accepted=refusal is None)

    def _own_wait(self, state: NodeState, pod: PodState, refusal: Refusal | None) -> float:
        """Return the seconds until a pod is asked again, after an answer that is not its known budget's."""
        self._keys.setdefault(state.name, set()).add(key := _key(state, pod))
        wait = self._wait(key, refusal)
        if pod.state in LEAVING or refusal is None:
            return max(self._throttle.interval, PATIENCE_SECONDS)  # a webhook may accept it, and never delete the pod
        if pod.attempts.strikes:
            return wait if pod.needs_human else 1.0
        if refusal.kind in UNANSWERED:
            return wait
        spread = sum(map(len, self._keys.values())) / _RETRIES_PER_SECOND
        return min(wait, max(self._retry_seconds, spread, requested_wait(refusal) or 0))

    def _end_probe(self, queue: BudgetQueue, place: Place | None, *, accepted: bool) -> None:
        if accepted:
            self._throttle.forget(place)
        if accepted or (queue.probe_at or math.inf) <= self._now() + MIN_GAP:
            queue.probe_at = None  # the next probe is an interval away, whatever became of this one

    def _on_closed(self, place: Place) -> float:
        return self._wait(place, Refusal(RefusalKind.BUDGET, "known from its status, not asked", place[1]))

    def _wait(self, key: Hashable, refusal: Refusal | None) -> float:
        """Tell the throttle of an answer, and return the seconds until the key is to be tried again."""
        waiting = self._throttle.peek(key)
        resolved = (
            waiting is not None and waiting.refusal and refusal and needs_human(waiting.refusal) > needs_human(refusal)
        )
        if refusal is not None and waiting is not None and waiting.retry_in > MIN_GAP and not resolved:
            return waiting.retry_in  # one wait for all pods of a budget, or a growing interval would grow with each
        self._throttle.release(key, min_gap=0)
        if not (permit := self._throttle.acquire(key)):
            return permit.retry_in
        if refusal is None:
            permit.succeeded()
        else:
            permit.refused(refusal)
        return permit.requeue.delay or 0.0

    def _keep_keys(self, state: NodeState, keys: set[Hashable]) -> None:
        for key in self._keys.pop(state.name, set()) - keys - self.turns.queues.keys():
            self._throttle.forget(key)
        if keys:
            self._keys[state.name] = keys


def _key(state: NodeState, pod: PodState) -> Hashable:
    """Return the throttle's key for the last refusal of a pod, unless it waits in the queue of a budget.

    Each pod has a wait of its own. The gauge counts one that a webhook holds, and the others by node and known budget.
    """
    if pod.attempts.held_by_webhook:
        return pod.ref.uid
    whole = (state.name, pod.ref.namespace, *pod.budgets) if len(pod.budgets) == 1 else state.name
    return PartOfKey(whole, pod.ref.uid)
