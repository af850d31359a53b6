"""Drain nodes in steps that never wait for a pod or a budget."""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from collections.abc import Callable, Collection
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

from attrs import define, evolve, field

from eviction.decide.deadline import Deadline
from eviction.decide.requeue import Requeue
from eviction.decide.throttle import EvictionThrottle
from eviction.drains.decide.comebacks import Comebacks
from eviction.drains.decide.node_state import NodeState
from eviction.drains.decide.pod_state import PATIENCE_SECONDS, State
from eviction.drains.decide.replicas import CREATED_SECONDS, Replicas
from eviction.drains.decide.rules import Rules, limit_seconds, node_names, require_flags
from eviction.drains.objects import (
    BUDGETS,
    NODES,
    PODS,
    Node,
    Pod,
    decode_node,
    decode_pod,
    last_state,
    require_node_name,
)
from eviction.drains.progress import NodeProgress, drained, timed_out
from eviction.drains.send.evictor import Evictor
from eviction.drains.send.reader import NodeReader
from eviction.drains.send.requests import REQUESTS_AT_ONCE, Client, run_all
from eviction.drains.send.volumes import Attachments, NodeVolumes
from eviction.drains.send.watches import Watch
from eviction.metrics import EvictionMetrics
from informer.core.changes import Change, Quarantined, Removed
from informer.core.functions import is_asynchronous
from informer.core.objects import KubeObject
from informer.core.timers import EARLY
from informer.informers.factory import InformerFactory

_log = logging.getLogger("eviction.drain")

BYPASSED: Final = "pods are deleted, not evicted: their disruption budgets are bypassed"

_FEW_NODES: Final = 10
_STEP_SECONDS: Final = 30.0
"""The longest time between two steps of a node."""
_FORGET_SECONDS: Final = 600.0
_LATE_SECONDS: Final = 2.0
"""A node whose step is overdue by so long loses its turns: its drain may have been given up."""


@define(eq=False)
class _Drain:
    """The drain of one node between two steps. Times are on the loop's clock."""

    state: NodeState
    reader: NodeReader
    lock: asyncio.Lock = field(factory=asyncio.Lock)
    woken: bool = False  # since its last step began
    warned: bool = False  # of the volumes that it leaves attached
    expiry: asyncio.TimerHandle | None = None


class Drainer:
    """Drains nodes for an operator, whose reconcile function must not wait. Make one for the process.

        drainer = Drainer(manager.factory, wake=controller.add)
        progress = await drainer.step(node.name)  # in reconcile, which returns progress.requeue

    A node and its pods are read from the server before the first eviction, and again before the node is called done. In
    between, informers say what changes; they start with the first step. All that is remembered is a hint: after a restart a
    drain goes on from what the cluster says, and evicts once more a pod that it had `left`.

    Args:
        factory: A running factory, for its client and for informers of pods, budgets and cordoned nodes.
        wake: Called with the name of a node that needs a step before its `requeue` is due. It must not block.
        nodes: The only nodes that will be drained, if they are known. For up to ten, only their pods are watched.
        force: Also evict pods without a controller. Nothing creates them again.
        delete_emptydir_data: Also evict pods with an emptyDir volume. Its data is lost.
        pod_selector: Evict only pods with these labels, as in `kubectl -l`.
        grace_period: Seconds for each pod to end, by default its own. 0 counts as 1, since it would delete by force.
        last: Pods with these labels go only when the others are gone.
        critical_last: Pods of the two system priority classes wait while another pod is leaving, or waits for a budget that can
            open by itself; for half of the time until the deadline at most.
        keep_one_ready: An app's last ready pod waits while its replicas on other nodes terminate or their replacement starts,
            but only while its grace period still fits before the deadline.
        ignore_daemonsets: With False, a pod of a DaemonSet fails the drain, as in kubectl. It is never evicted.
        wait_for_volumes: Once the pods are gone, wait until only the volumes of pods that stay are attached.
        volume_timeout: Seconds for that; None or 0 for no limit. Then the node is done, and the report names the volumes.
        strict: Fail a node that would be done with pods `left`, `unconfirmed` or `skipped`, or with volumes that may be attached.
        disable_eviction: Delete pods in place of evicting them, which bypasses their budgets.
        skip_wait_for_delete_timeout: Do not wait for a pod whose grace period ended so many seconds ago; None or 0 to wait.
        request_timeout: Seconds for each request but watches, after which it is repeated.
        retry_interval: Seconds until a refused pod is asked again, if no watch tells when it may go: behind a webhook, or a
            budget that may not be read. By default, and at most, the throttle's.
        throttle: Paces refused evictions. By default that of `metrics`, or one with an interval of 30 s.
        metrics: Where to count.

    Raises:
        TypeError: `factory` is not a factory, or `wake` not a plain function.
        ValueError: A node's name, a selector, the grace period or a timeout is not valid.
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
        last: str = "",
        critical_last: bool = True,
        keep_one_ready: bool = False,
        ignore_daemonsets: bool = True,
        wait_for_volumes: bool = True,
        volume_timeout: float | timedelta | None = 120.0,
        strict: bool = False,
        disable_eviction: bool = False,
        skip_wait_for_delete_timeout: float | timedelta | None = None,
        request_timeout: float | timedelta | None = None,
        retry_interval: float | timedelta | None = None,
        throttle: EvictionThrottle | None = None,
        metrics: EvictionMetrics | None = None,
    ) -> None:
        if not isinstance(factory, InformerFactory):
            raise TypeError(
                f"a Drainer needs an InformerFactory, such as manager.factory, not {type(factory).__name__}"
            )
        if not callable(wake) or is_asynchronous(wake):
            raise TypeError("wake must be a plain function that takes a node's name, such as controller.add")
        for name, given, kind in (("throttle", throttle, EvictionThrottle), ("metrics", metrics, EvictionMetrics)):
            if given is not None and not isinstance(given, kind):
                raise TypeError(f"{name} is an {kind.__name__}, not {type(given).__name__}")
        request_seconds = limit_seconds(request_timeout, "request_timeout")
        self._client, self._on_wake = Client(factory.api_client, factory.on_unauthorized, request_seconds), wake
        self._rules = Rules.of(
            force=force,
            delete_emptydir_data=delete_emptydir_data,
            pod_selector=pod_selector,
            grace_period=grace_period,
            last=last,
            critical_last=critical_last,
            keep_one_ready=keep_one_ready,
            ignore_daemonsets=ignore_daemonsets,
            strict=strict,
            disable_eviction=disable_eviction,
            skip_wait_for_delete_timeout=skip_wait_for_delete_timeout,
        )
        require_flags(wait_for_volumes=wait_for_volumes)
        self._attachments = Attachments(self._client) if wait_for_volumes else None
        self._volume_limit = limit_seconds(volume_timeout, "volume_timeout") or math.inf
        self._loop = asyncio.get_running_loop()
        self._now = self._loop.time
        throttle = throttle or (metrics.throttle if metrics else EvictionThrottle(clock=self._now))
        self._slots = asyncio.Semaphore(REQUESTS_AT_ONCE)
        retry_seconds = limit_seconds(retry_interval, "retry_interval") or math.inf
        self._evictor = Evictor(
            self._client, throttle, metrics, self._slots, wake=self._wake, retry_seconds=retry_seconds
        )
        self._comebacks, self._replicas = Comebacks(), Replicas()
        self._existed: set[str] = set()  # the nodes that `drain` has cordoned
        self._before_cordon: Callable[[str], None] = lambda _node: None
        self._ranks = itertools.count()
        self._drains: dict[str, _Drain] = {}
        self._only = None if nodes is None else set(node_names(nodes))

        # Each watch holds one of the client's connections.
        pool = getattr(getattr(factory.api_client, "configuration", None), "connection_pool_maxsize", None) or math.inf
        few = sorted(self._only) if self._only and len(self._only) <= min(_FEW_NODES, pool / 4) else []
        by_node = [f"spec.nodeName={node}" for node in few] or ["spec.nodeName!="]
        polls = "a drain would not have to poll"
        interval = min(throttle.interval, retry_seconds)
        waits = f"a drain would use a budget as soon as it opens, instead of asking every {interval:g} s"
        self._pod_watch = Watch(factory, [PODS], by_node, decode_pod, self._on_pod, polls)
        self._node_watch = Watch(factory, [NODES], ["spec.unschedulable=true"], decode_node, self._on_node, polls)
        self._budget_watch = Watch(factory, BUDGETS, ["metadata.name!="], KubeObject.to_dict, self._on_budget, waits)
        self._watches = [self._pod_watch, self._node_watch, *([] if disable_eviction else [self._budget_watch])]
        if disable_eviction:
            _log.warning(BYPASSED)

    async def step(
        self, node: str, /, *, deadline: Deadline | None = None, volume_timeout: float | timedelta | None = None
    ) -> NodeProgress:
        """Cordon the node, evict the pods that can go now, and report. Trouble with the cluster is reported, not raised.

        Args:
            node: Its name. Nodes take turns at a budget in the order of their first steps.
            deadline: After it, a step changes nothing: it reports `done` or `failed`, and asks for no requeue.
            volume_timeout: For this node, in place of the Drainer's; 0 for no limit. The deadline then bounds only the wait for
                pods, as `nodeDrainTimeout` does beside `nodeVolumeDetachTimeout` in Cluster API.

        Raises:
            TypeError: `node` is not a text, or `deadline` not a `Deadline`.
            ValueError: No node can have this name, it is not one of `nodes`, or the timeout is not valid.
        """
        require_node_name(node)
        if self._only is not None and node not in self._only:
            raise ValueError(
                f"{node} is not among the `nodes` of this Drainer; leave that argument out to drain any node"
            )
        if not isinstance(deadline, Deadline | None):
            raise TypeError(f"deadline is a Deadline, such as Deadline.since(started_at, 600), not {deadline!r}")
        volume_limit = None if volume_timeout is None else limit_seconds(volume_timeout, "volume_timeout") or math.inf
        if node not in self._drains:
            state = NodeState(node, self._rules, next(self._ranks), self._now(), self._comebacks, self._replicas)
            volumes = None if self._attachments is None else NodeVolumes(self._attachments, self._now())
            reader = NodeReader(self._client, self._before_cordon, state, volumes, node in self._existed)
            self._drains[node] = _Drain(state, reader)
        drain, delay = self._drains[node], 0.0
        async with drain.lock:
            drain.woken = False
            self._forget_in(drain, None)
            try:
                progress = await self._step(drain, deadline or Deadline(), volume_limit)
                delay = progress.requeue.delay or 0.0
            finally:
                drain.state.expected_by = self._now() + (0.0 if drain.woken else delay) + _LATE_SECONDS
                if self._drains.get(node) is drain:
                    self._forget_in(drain, _FORGET_SECONDS)
                elif node not in self._drains:  # forgotten during this step
                    self._evictor.forget(drain.state)
                    drain.state.close(self._now())
        return progress

    def forget(self, node: str, /) -> None:
        """Give up the drain of a node, which stays cordoned. Ten minutes without a step do the same."""
        self._end(node)
        self._comebacks.forget(node)

    def _end(self, node: str) -> None:
        """Forget all of a node but the pods that come back to it, which its next step would evict again."""
        if (drain := self._drains.pop(node, None)) is not None:
            self._forget_in(drain, None)
            self._evictor.forget(drain.state)
            drain.state.close(self._now())
        if node not in self._existed:  # `drain` looks at its nodes once more
            self._comebacks.forget_if_unused(node)

    def _interrupted(self, node: str) -> NodeProgress | None:
        """Report a node whose step was cancelled; None if no eviction was sent for it."""
        drain = self._drains.get(node)
        return drain.state.progress(self._now()) if drain is not None and drain.state.has_asked else None

    async def _step(self, drain: _Drain, deadline: Deadline, volume_limit: float | None) -> NodeProgress:
        state, reader, remaining = drain.state, drain.reader, deadline.remaining()
        state.ends_at = math.inf if remaining is None else self._now() + remaining
        if end := await self._read_if_due(reader, deadline, volume_limit or self._volume_limit):
            self.forget(state.name)
            return end
        error, due = reader.failures.last, math.inf
        if deadline.expired or any(pod.state is State.NEEDS_CONSENT for pod in state.pending()):
            self._evictor.forget(state)
        elif error or (self._budget_watch.stumbled and len(self._drains) > 1):  # without budgets there are no turns
            self._evictor.turns.expect(state)
        else:
            state.expected_by = self._now() + PATIENCE_SECONDS
            due = await self._evictor.evict(state, deadline)
        now = self._now()
        progress = state.progress(now)
        if error:
            progress = evolve(progress, problem=str(error), failed=reader.failures.needs_human)
        if progress.blocked:
            reader.emptied_at = None
        if reader.emptied_at is not None and not (error and reader.stale):  # it may have been uncordoned since
            if volume_limit is None:
                return self._detach(drain, progress, reader.emptied_at + self._volume_limit, deadline)
            return self._detach(drain, progress, reader.emptied_at + volume_limit, Deadline())
        if deadline.expired:
            self._evictor.forget(state)
            return timed_out(progress)
        budgets_due = self._budget_watch.retry_at if self._budget_watch in self._watches else math.inf
        due = min(due, max(now + 1, budgets_due), now + _STEP_SECONDS)
        if error or reader.stale or state.leaving(now) or not state.pending():  # refused pods are not worth a poll
            due = min(due, self._read_due(reader))
        return evolve(progress, requeue=deadline.clamp(Requeue.after(due - now)))

    def _detach(self, drain: _Drain, progress: NodeProgress, ends_at: float, deadline: Deadline) -> NodeProgress:
        """Report a node whose pods are gone."""
        reader, now = drain.reader, self._now()
        if reader.stale:
            return evolve(progress, requeue=Requeue.NOW)
        progress = evolve(progress, volumes=reader.attached, problem=progress.problem or reader.volume_problem)
        if not (reader.detached or deadline.expired or ends_at <= now + EARLY):
            requeue = deadline.clamp(Requeue.after(min(ends_at, self._read_due(reader)) - now))
            return evolve(progress, detaching=True, requeue=requeue)
        back_by = (reader.emptied_at or now) + CREATED_SECONDS
        if self._rules.strict and self._comebacks.expects(drain.state.name) and now + EARLY < back_by:
            reader.stale = True
            if not deadline.expired:
                requeue = deadline.clamp(Requeue.after(back_by - now))
                return evolve(progress, problem="waits a moment for pods that may come back", requeue=requeue)
        warned, drain.warned, reader.stale = drain.warned, True, True
        progress = drained(progress, strict=self._rules.strict, warn=not warned)
        if progress.failed:  # what is in the way may yet go
            return progress if deadline.expired else evolve(progress, requeue=Requeue.after(_STEP_SECONDS))
        if reader.detached:  # else the next step would begin the wait anew
            self._end(drain.state.name)
        return progress

    def _read_due(self, reader: NodeReader) -> float:
        return reader.due(watched=self._watched(), nodes=len(self._drains))

    async def _read_if_due(self, reader: NodeReader, deadline: Deadline, volume_limit: float) -> NodeProgress | None:
        with suppress(TimeoutError):
            # After the deadline the node is still read: it may have been drained in time.
            async with asyncio.timeout(deadline.remaining() or None):
                await run_all(watch.start() for watch in self._watches)
                if self._read_due(reader) <= self._now() + EARLY:
                    reader.state.expected_by = self._now() + PATIENCE_SECONDS
                    if reader.state.node is None:
                        self._evictor.turns.expect(reader.state)
                    async with self._slots:
                        if end := await reader.read(watched=self._watched(), may_cordon=not deadline.expired):
                            return end
                    if reader.emptied_at is not None:
                        self._evictor.forget(reader.state)
                    await reader.read_volumes(min(max(volume_limit, PATIENCE_SECONDS), _STEP_SECONDS))
        return None

    def _watched(self) -> bool:
        return self._pod_watch.live and self._node_watch.live

    # ------------------------------------------------------------------ between steps

    def _forget_in(self, drain: _Drain, seconds: float | None) -> None:
        if drain.expiry is not None:
            drain.expiry.cancel()
        drain.expiry = None if seconds is None else self._loop.call_later(seconds, self._end, drain.state.name)

    def _wake(self, node: str) -> None:
        if (drain := self._drains.get(node)) is not None:
            drain.woken = True
            if not drain.lock.locked():
                drain.state.expected_by = min(drain.state.expected_by, self._now() + _LATE_SECONDS)
            self._on_wake(node)

    def _on_pod(self, change: Change[Pod]) -> None:
        pod = last_state(change)
        if pod is None or (drain := self._drains.get(pod.spec.node_name)) is None:
            return
        if isinstance(change, Quarantined) or pod.key in drain.state.unreadable:
            drain.reader.stale = True
        elif not drain.state.on_event(pod, self._now(), gone=isinstance(change, Removed)):
            return
        self._wake(drain.state.name)

    def _on_node(self, change: Change[Node]) -> None:
        if (node := last_state(change)) is None:
            return
        if removed := isinstance(change, Removed):  # deleted or uncordoned
            self._comebacks.forget(node.metadata.name)
        if (drain := self._drains.get(node.metadata.name)) is None:
            return
        if removed and not drain.lock.locked():
            self._forget_in(drain, 5.0)  # a controller runs no step for a node that is gone
        if drain.reader.volumes is not None:
            drain.reader.volumes.on_node(node)
        if removed or node.unreachable != drain.state.unreachable:
            drain.reader.stale = True
            self._wake(drain.state.name)

    def _on_budget(self, change: Change[dict[str, Any]]) -> None:
        self._evictor.turns.on_budget(change, self._budget_watch.informers[0].resource.api_version)
