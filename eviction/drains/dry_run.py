"""The dry run of a node's drain: ask the server about the cordon and each eviction, and change nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, Final

from attrs import define, evolve, field

from eviction.decide.backoff import needs_human
from eviction.decide.deadline import Deadline
from eviction.decide.refusal import RefusalKind
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.pod_state import PodState, State
from eviction.drains.decide.rules import Rules
from eviction.drains.decide.turns import KnownBudget
from eviction.drains.objects import BUDGETS
from eviction.drains.progress import NO_SUCH_NODE, NodeProgress
from eviction.drains.send import requests
from eviction.drains.send.requests import Client, run_all
from informer.core.errors import ApiError, is_gone

KUBECTL_RETRY_SECONDS: Final = 5.0


@define(eq=False)
class DryRun:
    """The dry run of all nodes of one call.

    Args:
        client: Sends the requests.
        rules: Of the drain.
        deadline: Of the call.
        attempt: Runs a request before the deadline, and returns its error.
    """

    _client: Client
    _rules: Rules
    _deadline: Deadline
    _attempt: Callable[[Callable[[], Awaitable[None]]], Coroutine[Any, Any, ApiError | None]]
    _budgets: dict[str, list[KnownBudget] | None] = field(factory=dict)  # by namespace; None if they cannot be read
    _lock: asyncio.Lock = field(factory=asyncio.Lock)

    async def report(self, name: str) -> NodeProgress:
        """Return what would be evicted from a node, and what is in the way."""
        state, allowed = NodeState(name, self._rules), set[str]()
        errors = [await self._attempt(partial(self._read, state))]
        refused = [pod for pod in state.pending() if pod.state is State.WAITING]
        while True:
            errors += await run_all(self._attempt(partial(self._ask, pod, allowed)) for pod in refused)
            refused = [pod for pod in refused if pod.attempts.refusal is not None]
            progress = state.progress(0)
            refusals = [refusal for pod in refused if (refusal := pod.attempts.refusal)]
            needs_person = progress.failed or bool(state.unreadable) or any(errors) or any(map(needs_human, refusals))
            never_goes = [pod for pod in refused if await self._waits_in_vain(pod)]
            time_left = (self._deadline.remaining() or 0) > KUBECTL_RETRY_SECONDS
            if (
                needs_person
                or any(pod.waits_for for pod in never_goes)
                or not (self._rules.strict and refused and time_left)
            ):
                break
            await asyncio.sleep(KUBECTL_RETRY_SECONDS)
        error = next(filter(None, errors), None)
        would_time_out = bool(refused if self._rules.strict else never_goes) and not needs_person
        reasons = {**progress.blocked, **{pod.ref.key: pod.reason for pod in state.pending()}}
        return evolve(
            progress,
            failed=needs_person or would_time_out,
            timed_out=would_time_out,
            problem="" if error is None else NO_SUCH_NODE if is_gone(error, name) else str(error),
            blocked={key: why for key, why in reasons.items() if key not in allowed},
            evicted=tuple(sorted(allowed)),
            dry_run=True,
        )

    async def _read(self, state: NodeState) -> None:
        node, server_time = await requests.read_node(self._client, state.name)
        state.on_list(node, await requests.list_pods(self._client, state.name), 0, server_ahead=server_time)
        if not node.spec.unschedulable:
            await requests.set_cordoned(self._client, state.name, cordoned=True, dry_run=True)

    async def _ask(self, pod: PodState, allowed: set[str]) -> None:
        refusal = await requests.remove_pod(
            self._client, pod.ref, self._rules.grace_period, delete=self._rules.disable_eviction, dry_run=True
        )
        pod.attempts.refusal = refusal if refusal is not None and refusal.blocks else None
        if pod.attempts.refusal is None:
            allowed.add(pod.ref.key)

    async def _waits_in_vain(self, pod: PodState) -> bool:
        """Return whether a budget refuses the pod that is not known to open by itself, and note why it does not."""
        refusal, namespace = pod.attempts.refusal, pod.ref.namespace
        if refusal is None or not pod.attempts.held_by_budget or needs_human(refusal):
            return False
        async with self._lock:
            if namespace not in self._budgets:
                self._budgets[namespace] = None
                await self._attempt(partial(self._read_budgets, namespace))
        if (budgets := self._budgets[namespace]) is None:
            return refusal.kind is not RefusalKind.BUDGET_NOT_OBSERVED
        pod.waits_for = next((known.trouble for known in budgets if known.budget.selects(pod.ref)), "")
        return bool(pod.waits_for)

    async def _read_budgets(self, namespace: str) -> None:
        for resource in BUDGETS:
            try:
                found = [
                    one.to_dict() async for one in requests.list_objects(self._client, resource, namespace=namespace)
                ]
            except ApiError as error:
                if error.status != 404:
                    raise
            else:
                self._budgets[namespace] = [KnownBudget.read(raw, resource.api_version) for raw in found]
                return
