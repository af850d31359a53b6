"""Evict a pod, or run one pass of a drain over a node, through the caller's ApiClient."""

from __future__ import annotations

import enum
from collections.abc import Hashable, Iterable, Mapping
from datetime import timedelta
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Protocol

from attrs import evolve, frozen

from eviction.decide.backoff import needs_human
from eviction.decide.deadline import Deadline
from eviction.decide.pods import SHOWN_PODS, PodLike, PodRef
from eviction.decide.refusal import BUDGET_KINDS, Refusal, RefusalKind, describe_refusal
from eviction.decide.requeue import Requeue
from eviction.decide.seconds import at_least
from eviction.decide.throttle import Denied, EvictionThrottle, Permit

if TYPE_CHECKING:
    from eviction.decide.budget_index import BudgetIndex
    from eviction.metrics import EvictionMetrics


class CallsApi(Protocol):
    """The part of a client that is used: `kubernetes_asyncio.client.ApiClient` or `kubernetes.aio.client.ApiClient`."""

    async def call_api(self, resource_path: str, method: str, /, *args: Any, **kwargs: Any) -> Any:
        """Send one request; the aiohttp response comes back as it is."""


class Outcome(enum.StrEnum):
    """The outcome for one pod in one pass."""

    EVICTED = "evicted"
    """The server accepted the eviction. The pod ends within its grace period."""
    GONE = "gone"
    """The pod does not exist any more. A later pod of the same name is not part of this drain."""
    TERMINATING = "terminating"
    """The pod was already being deleted. Nothing was sent."""
    REFUSED = "refused"
    """The pod was not evicted; the refusal says why. After a transient one it is not known."""


@frozen
class EvictResult:
    """The result for one pod. `refusal` is set exactly when the outcome is `REFUSED`."""

    pod: PodRef
    outcome: Outcome
    refusal: Refusal | None = None


@frozen
class NodeResult:
    """The result of one pass over a node.

    Attributes:
        node: The key that was passed for the node.
        requeue: When to run the next pass over it, already clamped to the deadline. `DONE` if no pod is blocked: the end of a
            terminating pod is an event of the pod.
        results: What happened to each pod, sorted by namespace and name. Empty if nothing was tried.
        denied: Why the node has to wait, if it has to. After the deadline: why it would have to.
    """

    node: Hashable
    requeue: Requeue
    results: tuple[EvictResult, ...]
    denied: Denied | None

    @property
    def blocked(self) -> Mapping[PodRef, Refusal]:
        """The pods that were refused in this pass, and why. See the kind: an overloaded server blocks no drain."""
        return MappingProxyType({result.pod: result.refusal for result in self.results if result.refusal is not None})

    @property
    def message(self) -> str:
        """The pods that block the node, as a text for a status condition. It stays the same between two attempts."""
        if self.denied is not None:
            return "" if self.denied.refusal is None else self.denied.refusal.message
        return _describe(self.node, self.blocked)


async def evict(
    api_client: CallsApi,
    pod: PodLike,
    /,
    *,
    timeout: float | timedelta = 30.0,  # noqa: ASYNC109 - the client gets it too, and closes the connection
    dry_run: bool = False,
    grace_period: int | None = None,
) -> EvictResult:
    """Ask the server once to evict a pod.

    Sends the pod's uid, so that a new pod of the same name is never evicted in its place (kubernetes#138555). Uses policy/v1,
    or policy/v1beta1 where the server has only that. Repeats the request only after a 401, once, with a fresh token.

    Args:
        api_client: An ApiClient of kubernetes-asyncio or of `kubernetes.aio`, or an API object such as `CoreV1Api`.
        pod: An informer's object, a client's `V1Pod`, a dict or a `PodRef`.
        timeout: Seconds for the whole call. The server itself may need ten to resolve a conflict over the budget.
        dry_run: Let the server decide without evicting. Uses up no headroom.
        grace_period: Seconds for the pod to end. By default the pod's own.

    Returns:
        The outcome. A refusal is a value and not an exception. A timeout or a broken connection is a transient refusal.

    Raises:
        TypeError: `api_client` cannot send requests.
        ValueError: The pod has no name, namespace or uid, the timeout is not positive, or the grace period is negative.
    """
    from eviction.send import request  # noqa: PLC0415 - importing `eviction` must import neither `informer` nor asyncio

    client = request.client_of(api_client)
    ref = PodRef.of(pod)
    if (limit := at_least(0.0, timeout, "timeout")) == 0:
        raise ValueError("timeout must be more than zero")
    _require_grace_period(grace_period)
    if ref.terminating:
        return EvictResult(ref, Outcome.TERMINATING)
    refusal = await request.post_eviction(client, ref, limit, dry_run=dry_run, grace_period=grace_period)
    if refusal is None:
        return EvictResult(ref, Outcome.EVICTED)
    return EvictResult(ref, Outcome.REFUSED, refusal) if refusal.blocks else EvictResult(ref, Outcome.GONE)


def _require_grace_period(grace_period: int | None) -> None:
    if grace_period is not None and grace_period < 0:
        raise ValueError(f"grace_period must not be negative, but is {grace_period!r}")


async def evict_node(
    api_client: CallsApi,
    node: Hashable,
    pods: Iterable[PodLike],
    /,
    *,
    throttle: EvictionThrottle,
    deadline: Deadline | None = None,
    budgets: BudgetIndex | None = None,
    concurrency: int = 5,
    metrics: EvictionMetrics | None = None,
    grace_period: int | None = None,
) -> NodeResult:
    """Run one pass of a drain over a node: try each pod once, unless the node has to wait, and say when to come back.

    After the deadline nothing is sent any more, and a request that is under way when it passes is cancelled. What happens to
    the node then is up to the caller.

    Args:
        api_client: An ApiClient of kubernetes-asyncio or of `kubernetes.aio`, or an API object such as `CoreV1Api`.
        node: The node's key for the throttle; `(name, uid)` for a node that may come back under its name.
        pods: The pods to evict, as an informer, a client or `pods_to_evict` returns them.
        throttle: The same one for all passes.
        deadline: When the drain has to be over.
        budgets: Spares requests that would be refused, and releases the node when a budget allows its pods again.
        concurrency: Requests at a time.
        metrics: Where to count.
        grace_period: Seconds for each pod to end. By default its own.

    Raises:
        ValueError: `concurrency` is less than one, the grace period is negative, or a pod has no name, namespace or uid.
        TypeError: `api_client` cannot send requests.
    """
    from eviction.send import request  # noqa: PLC0415 - as above

    if concurrency < 1:
        raise ValueError(f"concurrency must be at least 1, not {concurrency!r}")
    _require_grace_period(grace_period)
    client = request.client_of(api_client)
    deadline = Deadline() if deadline is None else deadline
    refs = sorted({PodRef.of(pod) for pod in pods}, key=lambda pod: (pod.namespace, pod.name, pod.uid))
    if deadline.expired:
        return NodeResult(node, deadline.clamp(Requeue.NOW), (), throttle.peek(node))
    if all(pod.terminating for pod in refs):
        throttle.forget(node)
        if budgets is not None:
            budgets.forget(node)
        done = tuple(EvictResult(pod, Outcome.TERMINATING) for pod in refs)
        return NodeResult(node, deadline.clamp(Requeue.DONE), done, None)
    if budgets is not None:
        budgets.release_finished(node, refs)
    permit = throttle.acquire(node)
    if not permit:
        if metrics is not None:
            metrics.throttled(permit.reason)
        return NodeResult(node, deadline.clamp(permit.requeue), (), permit)
    attempt = _Attempt(client, deadline, concurrency, metrics, grace_period)
    with permit:
        mark = throttle.mark()
        predicted: dict[PodRef, Refusal] = {}
        if budgets is None:
            results = await attempt.try_each(refs)
        else:
            budgets.forget(node)
            predicted, results = await attempt.try_allowed(refs, budgets, started=throttle.now(), mark=mark)
        result = NodeResult(node, Requeue.DONE, tuple(results[pod] for pod in refs), None)
        _answer(permit, result)
    if budgets is not None:
        for pod, refusal in result.blocked.items():
            if refusal.kind in BUDGET_KINDS:
                budgets.waiting(node, pod, since=mark)
        recheck_in = budgets.recheck_in(predicted)
        if recheck_in is not None and len(predicted) == len(result.blocked):  # the server itself refused nothing
            throttle.release(node, min_gap=recheck_in)
    if metrics is not None:
        metrics.passed(node, blocked=bool(result.blocked))
    return evolve(result, requeue=deadline.clamp(permit.requeue))


@frozen
class _Attempt:
    """One pass over the pods of a node."""

    client: Any
    deadline: Deadline
    concurrency: int
    metrics: EvictionMetrics | None
    grace_period: int | None

    async def try_each(self, pods: list[PodRef]) -> dict[PodRef, EvictResult]:
        """Try each pod once. Requests without an answer when the deadline passes are cancelled."""
        import asyncio  # noqa: PLC0415 - as above

        results: dict[PodRef, EvictResult] = {}
        slots = asyncio.Semaphore(self.concurrency)
        clock = asyncio.get_running_loop().time

        async def one(pod: PodRef) -> None:
            async with slots:
                began = clock()
                result = results[pod] = await evict(self.client, pod, grace_period=self.grace_period)
                if self.metrics is not None and result.outcome is not Outcome.TERMINATING:
                    kind = result.outcome if result.refusal is None else result.refusal.kind
                    self.metrics.attempted(kind, clock() - began)

        try:
            async with asyncio.timeout(self.deadline.remaining()) as limit, asyncio.TaskGroup() as group:  # noqa: TID251 - any order will do
                for pod in pods:
                    group.create_task(one(pod))
        except TimeoutError:
            if not limit.expired():
                raise
            text = "cancelled at the drain's deadline: the pod may or may not be on its way out"
            for pod in pods:
                results.setdefault(pod, EvictResult(pod, Outcome.REFUSED, Refusal(RefusalKind.TRANSIENT, text)))
        return results

    async def try_allowed(
        self, pods: list[PodRef], budgets: BudgetIndex, *, started: float, mark: int
    ) -> tuple[dict[PodRef, Refusal], dict[PodRef, EvictResult]]:
        """Try the pods that the budgets allow, and return the refusals that were predicted for the others, and all results."""
        results: dict[PodRef, EvictResult] = {}
        predicted = budgets.predict_refusals(pods)
        if len(predicted) < len(pods):
            # If one of the others is refused, the node waits for an interval. By then an older status would be too old.
            predicted = budgets.predict_refusals(pods, since=started)
        while asked := [pod for pod in pods if pod not in predicted and pod not in results]:
            answers = await self.try_each(asked)
            results |= answers
            for pod, result in answers.items():
                if result.outcome in (Outcome.EVICTED, Outcome.REFUSED):
                    budgets.learn_answer(pod, result.refusal, since=mark)
            if self.deadline.expired or all(result.outcome is Outcome.REFUSED for result in answers.values()):
                break
            # An eviction may show that a budget allows more than its status says, and a pod that is gone needs no room.
            predicted = budgets.predict_refusals(predicted, since=started)
        results |= {pod: EvictResult(pod, Outcome.REFUSED, refusal) for pod, refusal in predicted.items()}
        return predicted, results


def _answer(permit: Permit, result: NodeResult) -> None:
    blocked = result.blocked
    if not blocked:
        permit.succeeded()
        return
    for refusal in blocked.values():
        permit.refused(refusal)
    # The last one is remembered: one refusal with the text of the whole node, so that the passes in between say the same.
    rank = list(RefusalKind)
    main = min(
        blocked.values(),
        key=lambda refusal: (needs_human(refusal), rank.index(refusal.kind), str(refusal.budget)),
    )
    permit.refused(evolve(main, message=result.message))


# ---------------------------------------------------------------- the text of a status condition


def _describe(node: Hashable, blocked: Mapping[PodRef, Refusal]) -> str:
    """Return one line about the blocked pods of a node; empty if there are none."""
    if not blocked:
        return ""
    lines = sorted(f"{pod.key} ({describe_refusal(refusal)})" for pod, refusal in blocked.items())
    more = f", and {len(lines) - SHOWN_PODS} more" if len(lines) > SHOWN_PODS else ""
    name = node[0] if isinstance(node, tuple) and node else node  # of a key such as (name, uid)
    pods = "pod" if len(lines) == 1 else "pods"
    return f"{name}: {len(lines)} {pods} not evicted: {', '.join(lines[:SHOWN_PODS])}{more}"
