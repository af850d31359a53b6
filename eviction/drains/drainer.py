"""Drain nodes in steps that never wait for a pod or a budget."""

from __future__ import annotations

import asyncio
import inspect
import math
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from attrs import define, evolve, field

from eviction.deadline import Deadline
from eviction.drains import cluster
from eviction.drains.cluster import NODES, PODS, REQUESTS_AT_ONCE, Node, Pod, run_all
from eviction.drains.evictor import Evictor
from eviction.drains.node_state import NodeState, Rules
from eviction.drains.progress import NodeProgress, timed_out
from eviction.drains.reader import NodeReader
from eviction.drains.watches import Watch, last_state
from eviction.metrics import EvictionMetrics
from eviction.requeue import Requeue, soonest
from eviction.throttle import EvictionThrottle
from informer.core.changes import Change, Quarantined, Removed
from informer.core.objects import KubeObject
from informer.core.resource import Resource
from informer.informers.factory import InformerFactory

_BUDGETS: Final = [
    Resource("policy", one, "poddisruptionbudgets", kind="PodDisruptionBudget") for one in ("v1", "v1beta1")
]
_FEW_NODES: Final = 10
_STEP_SECONDS: Final = 30.0
"""The longest time between two steps of a node."""
_FORGET_SECONDS: Final = 600.0


@define(eq=False)
class _Drain:
    """The drain of one node between two steps. Times are on the loop's clock."""

    state: NodeState
    reader: NodeReader
    lock: asyncio.Lock = field(factory=asyncio.Lock)
    step_due: float = math.inf
    expiry: asyncio.TimerHandle | None = None


class Drainer:
    """Drains nodes for an operator, whose reconcile function must not wait. Make one for the process.

        drainer = Drainer(manager.factory, wake=controller.add)
        progress = await drainer.step(node.name)  # in reconcile, which returns progress.requeue

    A node and its pods are read from the server before the first eviction, and again before the node is called done. In
    between, informers say what changes; they start with the first step. All that is remembered is a hint: after a restart a
    drain goes on from what the cluster says.

    Args:
        factory: A running factory, for its client and for informers of pods, budgets and cordoned nodes.
        wake: Called with the name of a node that needs a step before its `requeue` is due. It must not block.
        nodes: The only nodes that will be drained, if they are known. For up to ten, only their pods are watched.
        force: Also evict pods without a controller. Nothing creates them again.
        delete_emptydir_data: Also evict pods with an emptyDir volume. Its data is lost.
        pod_selector: Evict only pods with these labels, as in `kubectl -l`.
        grace_period: Seconds for each pod to end, by default its own. 0 counts as 1, since it would delete by force.
        throttle: Paces refused evictions. By default that of `metrics`, or one with an interval of 30 s.
        metrics: Where to count.

    Raises:
        TypeError: `factory` is not a factory, or `wake` not a plain function.
        ValueError: A node's name, the selector or the grace period is not valid.
    """

    def __init__(
        self,
        factory: InformerFactory,
        /,
        *,
        wake: Callable[[str], object],
        nodes: Collection[str] | None = None,
        force: bool = False,
        delete_emptydir_data: bool = False,
        pod_selector: str = "",
        grace_period: int | None = None,
        throttle: EvictionThrottle | None = None,
        metrics: EvictionMetrics | None = None,
    ) -> None:
        if not isinstance(factory, InformerFactory):
            raise TypeError(
                f"a Drainer needs an InformerFactory, such as manager.factory, not {type(factory).__name__}"
            )
        if not callable(wake) or inspect.iscoroutinefunction(wake):
            raise TypeError("wake must be a plain function that takes a node's name, such as controller.add")
        for name, given, kind in (("throttle", throttle, EvictionThrottle), ("metrics", metrics, EvictionMetrics)):
            if given is not None and not isinstance(given, kind):
                raise TypeError(f"{name} is an {kind.__name__}, not {type(given).__name__}")
        self._api, self._on_wake = factory.api_client, wake
        self._rules = Rules.of(
            force=force, delete_emptydir_data=delete_emptydir_data, pod_selector=pod_selector, grace_period=grace_period
        )
        self._loop = asyncio.get_running_loop()
        self._now = self._loop.time
        throttle = throttle or (metrics.throttle if metrics else EvictionThrottle(clock=self._now))
        self._slots = asyncio.Semaphore(REQUESTS_AT_ONCE)
        self._evictor = Evictor(self._api, throttle, metrics, self._slots, wake=self._wake, step_due=self._step_due)
        self._drains: dict[str, _Drain] = {}
        self._only = None if nodes is None else set(node_names(nodes))

        # Each watch holds one of the client's connections.
        pool = getattr(getattr(self._api, "configuration", None), "connection_pool_maxsize", None) or math.inf
        few = sorted(self._only) if self._only and len(self._only) <= min(_FEW_NODES, pool / 4) else []
        by_node = [f"spec.nodeName={node}" for node in few] or ["spec.nodeName!="]
        polls = "a drain would not have to poll"
        waits = f"a drain would use a budget as soon as it opens, instead of asking every {throttle.interval:g} s"
        self._pod_watch = Watch(factory, [PODS], by_node, cluster.decode_pod, self._on_pod, polls)
        self._node_watch = Watch(
            factory, [NODES], ["spec.unschedulable=true"], cluster.decode_node, self._on_node, polls
        )
        self._budget_watch = Watch(factory, _BUDGETS, ["metadata.name!="], KubeObject.to_dict, self._on_budget, waits)

    async def step(self, node: str, /, *, deadline: Deadline | None = None) -> NodeProgress:
        """Cordon the node, evict the pods that can go now, and report. Trouble with the cluster is reported, not raised.

        Args:
            node: Its name.
            deadline: After it, a step changes nothing: it reports `done` or `failed`, and asks for no requeue.

        Raises:
            TypeError: `node` is not a text, or `deadline` not a `Deadline`.
            ValueError: No node can have this name, or it is not one of `nodes`.
        """
        cluster.require_node_name(node)
        if self._only is not None and node not in self._only:
            raise ValueError(
                f"{node} is not among the `nodes` of this Drainer; leave that argument out to drain any node"
            )
        if not isinstance(deadline, Deadline | None):
            raise TypeError(f"deadline is a Deadline, such as Deadline.since(started_at, 600), not {deadline!r}")
        if node not in self._drains:
            state = NodeState(node, self._rules)
            self._drains[node] = _Drain(state, NodeReader(self._api, state))
        drain, delay = self._drains[node], 0.0
        async with drain.lock:
            drain.step_due = math.inf
            self._forget_in(drain, None)
            try:
                progress = await self._step(drain, deadline or Deadline())
                delay = progress.requeue.delay or 0.0
            finally:
                drain.step_due = min(drain.step_due, self._now() + delay)
                if self._drains.get(node) is drain:
                    self._forget_in(drain, _FORGET_SECONDS)
                elif node not in self._drains:  # forgotten during this step
                    self._evictor.forget(node)
        return progress

    def forget(self, node: str, /) -> None:
        """Give up the drain of a node, which stays cordoned. Ten minutes without a step do the same."""
        if (drain := self._drains.pop(node, None)) is not None:
            self._forget_in(drain, None)
            self._evictor.forget(node)

    async def _step(self, drain: _Drain, deadline: Deadline) -> NodeProgress:
        state, reader = drain.state, drain.reader
        if end := await self._read_if_due(reader, deadline):
            self.forget(state.name)
            return end
        error, requeue = reader.failures.last, Requeue.DONE
        if error or deadline.expired or any(pod.objection for pod in state.pending()):
            self._evictor.give_way(state.name)
        else:
            requeue = await self._evictor.evict(state, deadline)
        now = self._now()
        progress = state.progress(now)
        if error:
            progress = evolve(progress, problem=str(error), failed=reader.failures.needs_human)
        if deadline.expired:
            self._evictor.forget(state.name)
            return timed_out(progress)
        due = min(max(now + 1, self._budget_watch.retry_at), now + _STEP_SECONDS)
        if error or reader.stale or state.leaving(now) or not state.pending():  # refused pods are not worth a poll
            due = min(due, reader.due(watched=self._watched(), nodes=len(self._drains)))
        return evolve(progress, requeue=deadline.clamp(soonest(requeue, Requeue.after(due - now))))

    async def _read_if_due(self, reader: NodeReader, deadline: Deadline) -> NodeProgress | None:
        with suppress(TimeoutError):
            # After the deadline the node is still read: it may have been drained in time.
            async with asyncio.timeout(deadline.remaining() or None):
                await run_all(watch.start() for watch in (self._pod_watch, self._node_watch, self._budget_watch))
                if reader.due(watched=self._watched(), nodes=len(self._drains)) <= self._now() + 1e-6:
                    async with self._slots:
                        return await reader.read(watched=self._watched(), may_cordon=not deadline.expired)
        return None

    def _watched(self) -> bool:
        return self._pod_watch.live and self._node_watch.live

    # ------------------------------------------------------------------ between steps

    def _forget_in(self, drain: _Drain, seconds: float | None) -> None:
        if drain.expiry is not None:
            drain.expiry.cancel()
        drain.expiry = None if seconds is None else self._loop.call_later(seconds, self.forget, drain.state.name)

    def _step_due(self, node: str) -> float:
        return self._drains[node].step_due if node in self._drains else -math.inf

    def _wake(self, node: str) -> None:
        if (drain := self._drains.get(node)) is not None:
            drain.step_due = min(drain.step_due, self._now())
            self._on_wake(node)

    def _on_pod(self, change: Change[Pod]) -> None:
        pod = last_state(change)
        if pod is None or (drain := self._drains.get(pod.spec.node_name)) is None:
            return
        if isinstance(change, Quarantined) or f"{pod.metadata.namespace}/{pod.metadata.name}" in drain.state.unreadable:
            drain.reader.stale = True
        elif not drain.state.on_event(pod, self._now(), gone=isinstance(change, Removed)):
            return
        self._wake(drain.state.name)

    def _on_node(self, change: Change[Node]) -> None:
        node = last_state(change)
        if node is None or (drain := self._drains.get(node.metadata.name)) is None:
            return
        removed = isinstance(change, Removed)  # deleted or uncordoned
        if removed and not drain.lock.locked():
            self._forget_in(drain, 5.0)  # a controller runs no step for a node that is gone
        if removed or node.unreachable != drain.state.unreachable:
            drain.reader.stale = True
            self._wake(drain.state.name)

    def _on_budget(self, change: Change[dict[str, Any]]) -> None:
        self._evictor.on_budget(change, self._budget_watch.informers[0].resource.api_version)


def node_names(nodes: str | Iterable[str]) -> list[str]:
    """Return one name or several as a list, checked and without duplicates."""
    several = isinstance(nodes, Iterable) and not isinstance(nodes, str | bytes | Mapping | KubeObject)
    return list(dict.fromkeys(map(cluster.require_node_name, nodes if several else [nodes])))
