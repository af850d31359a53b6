"""The pods of one node as a drain sees them: which must go, which are going, which stay. Sends nothing and has no clock."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from attrs import define, field, frozen

from eviction._backoff import needs_human
from eviction._budget import MIN_GAP
from eviction.drains.cluster import MAX_REFUSALS, Node, Pod, PodList
from eviction.drains.progress import TERMINATING, NodeProgress
from eviction.evict import BUDGET_KINDS, describe_refusal
from eviction.pods import FINISHED, PodRef, is_daemon, losses, stays
from eviction.refusal import UNANSWERED, Refusal, RefusalKind
from informer.core.selectors import compile_label_selector, require_selector

_MAX_RETURNS: Final = 3
_RETURNS: Final = (
    "comes back after each eviction despite the cordon: remove spec.nodeName from its controller's template"
)
_GOES_LAST: Final = "goes last, when the other pods are gone"
_DAEMON: Final = "of a DaemonSet: ignore_daemonsets=True leaves it there"


def require_flags(**flags: object) -> None:
    """Refuse anything but True and False: the "false" of an environment variable would count as true."""
    for name, flag in flags.items():
        if flag not in (True, False):
            raise TypeError(f"{name} is True or False, not {flag!r}")


@frozen
class Rules:
    """The arguments of a drain that say which pods go, and how."""

    force: bool
    delete_emptydir_data: bool
    selects: Callable[[Mapping[str, str]], bool]
    grace_period: int | None
    is_last: Callable[[Mapping[str, str]], bool]
    ignore_daemonsets: bool

    @classmethod
    def of(
        cls,
        *,
        force: bool,
        delete_emptydir_data: bool,
        pod_selector: str,
        grace_period: int | None,
        last: str = "",
        ignore_daemonsets: bool = True,
    ) -> Rules:
        """Check the arguments."""
        require_flags(force=force, delete_emptydir_data=delete_emptydir_data, ignore_daemonsets=ignore_daemonsets)
        if grace_period is not None:
            if type(grace_period) is not int or grace_period < 0:
                raise ValueError(f"grace_period is whole seconds, or None for each pod's own, not {grace_period!r}")
            grace_period = max(1, grace_period)  # with 0 the server deletes by force, without asking the kubelet
        selects = compile_label_selector(require_selector("pod_selector", pod_selector))
        is_last = compile_label_selector(last) if require_selector("last", last).strip() else lambda _labels: False
        return cls(force, delete_emptydir_data, selects, grace_period, is_last, ignore_daemonsets)


@define(eq=False)
class PodState:
    """One pod of the node. Times are on the drain's clock.

    Attributes:
        ref: Its latest state.
        late: It came after the cordon and tolerates it.
        returns: How often in a row its controller has answered an eviction with a new pod on this node.
        controller_uid: See `Pod`.
        retry_at: It is not asked to go before this time.
        last: It goes when the others are gone.
        objection: Why a person has to decide about it; empty if it may be evicted.
        budgets: The names of the budgets whose headroom it needs.
        waits_for: Why its budget does not let it go; empty if that is not known.
        asked: An eviction was sent. From then on it is followed by its uid, whatever becomes of its labels.
        taken_over: A webhook may have taken its last eviction over: no budget has refused that.
        in_flight: An eviction is under way, or about to be sent.
        refusal: The last refusal of its eviction.
        answered_at: When a webhook or a budget last had its say about it.
        failing_since: The first of the failures in a row that say nothing about the pod.
        failed_at: The last of them.
        unauthorized: Answers of 401 or 403 in a row.
        leaving_since: When its eviction was accepted, or it was first seen terminating.
        grace_ends: When its grace period is over.
        finalizers: They hold it once it is terminating.
        gone: It is no longer part of the drain.
    """

    ref: PodRef
    late: bool
    returns: int
    controller_uid: str
    retry_at: float
    last: bool = False
    objection: str = ""
    budgets: frozenset[str] = frozenset()
    waits_for: str = ""
    asked: bool = False
    taken_over: bool = False
    in_flight: bool = False
    refusal: Refusal | None = None
    answered_at: float = -math.inf
    failing_since: float = math.inf
    failed_at: float = -math.inf
    unauthorized: int = 0
    leaving_since: float | None = None
    grace_ends: float = math.inf
    finalizers: tuple[str, ...] = ()
    gone: bool = False

    @property
    def waits(self) -> bool:
        """True until its eviction is accepted. The answer to a request under way is awaited in any case."""
        return self.in_flight or (self.leaving_since is None and not self.gone)

    @property
    def held_by_webhook(self) -> bool:
        """True if a webhook refused it last. It then waits for that, and not for its turn at a budget."""
        return self.refusal is not None and self.refusal.kind is RefusalKind.WEBHOOK_WAIT

    @property
    def held_by_budget(self) -> bool:
        """True if a budget refused it last."""
        return self.refusal is not None and self.refusal.kind in BUDGET_KINDS

    @property
    def needs_human(self) -> bool:
        """True if waiting does not get it evicted."""
        if self.unauthorized:
            return self.unauthorized >= MAX_REFUSALS
        return bool(self.objection) or (self.refusal is not None and needs_human(self.refusal))

    @property
    def reason(self) -> str:
        """Why it is still there."""
        if self.leaving_since is not None:
            return f"{TERMINATING}, with finalizers {' '.join(self.finalizers)}" if self.finalizers else TERMINATING
        if self.objection or self.refusal is None:
            return self.objection or self.waits_for or "not tried yet"
        if self.waits_for and self.held_by_budget and not self.needs_human:
            return self.waits_for
        has_cause = self.refusal.kind in (RefusalKind.TRANSIENT, RefusalKind.BUDGET_SYNC_FAILED)
        return describe_refusal(self.refusal) + (f": {self.refusal.message}" if has_cause else "")

    def on_budgets(self, names: frozenset[str]) -> None:
        """Note the budgets that it needs now. A refusal by other ones no longer counts."""
        if names != self.budgets:
            self.budgets, self.waits_for = names, ""
            if self.held_by_budget:
                self.refusal, self.retry_at = None, min(self.retry_at, self.answered_at + MIN_GAP)


@define(eq=False)
class NodeState:
    """The last list of a node's pods, kept current by watch events and by the answers to evictions.

    Attributes:
        name: Of the node.
        rules: Of the drain.
        rank: At a budget, nodes take turns in this order.
        expected_by: Without a step or an answer by then, the node is passed over.
        node: As it was read before the last list.
        unreadable: The problem of each pod that cannot be read, by key.
        staying_claims: The PersistentVolumeClaims of the listed pods that do not have to go.
    """

    name: str
    rules: Rules
    rank: int = 0
    expected_by: float = math.inf
    node: Node | None = None
    unreadable: Mapping[str, str] = field(factory=dict)
    staying_claims: frozenset[tuple[str, str]] = frozenset()
    _pods: dict[str, PodState] = field(factory=dict)  # by uid
    _evicted: dict[str, str] = field(factory=dict)  # keys by uid
    _returns: dict[str, int] = field(factory=dict)  # for the next pod of each controller
    _listed_version: str = ""
    _server_ahead: float = 0.0  # the server's clock minus ours
    _held_events: list[tuple[Pod, float, bool]] | None = None

    @contextmanager
    def listing(self) -> Iterator[None]:
        """Hold back events while a list is under way, and apply them on top of it."""
        events = self._held_events = []
        try:
            yield
        finally:
            self._held_events = None
            for pod, now, gone in events:
                self.on_event(pod, now, gone=gone)

    def on_list(self, node: Node, listed: PodList, now: float, *, server_ahead: float) -> None:
        """Replace the pods by a list that was made after `node` was read."""
        self._listed_version, self.unreadable = listed.resource_version, listed.unreadable
        self._server_ahead = server_ahead
        for uid in self._pods.keys() - {pod.metadata.uid for pod in listed.pods}:
            self._drop(uid)
        for pod in listed.pods:
            self._update(pod, node, now)
        for known in self._pods.values():
            if not known.ref.terminating and known.retry_at <= now:  # its eviction was accepted, but had no effect
                known.leaving_since = None
        going = {uid for uid, known in self._pods.items() if not known.late}
        staying = (pod for pod in listed.pods if pod.metadata.uid not in going and pod.status.phase not in FINISHED)
        self.staying_claims = frozenset(claim for pod in staying for claim in pod.claims)
        self.node = node

    def on_event(self, pod: Pod, now: float, *, gone: bool) -> bool:
        """Apply a watch event, unless the list is newer. Returns whether it concerns the drain."""
        if self._held_events is not None:
            self._held_events.append((pod, now, gone))
            return False
        uid, version, listed = pod.metadata.uid, pod.metadata.resource_version, self._listed_version
        if gone:
            return self._drop(uid)
        if self.node is None or (version.isdecimal() and listed.isdecimal() and int(version) <= int(listed)):
            return False
        was_known = uid in self._pods
        self._update(pod, self.node, now)
        return was_known or uid in self._pods

    def on_attempt(self, pod: PodState) -> None:
        """Note that an eviction is sent. Its effects may arrive before the answer: other labels, or a replacement."""
        pod.asked = pod.taken_over = True
        if pod.controller_uid:
            self._returns[pod.controller_uid] = pod.returns + 1

    def on_answer(self, pod: PodState, refusal: Refusal | None, now: float) -> None:
        """Apply the answer to an eviction."""
        if refusal is None:
            self._evicted[pod.ref.uid] = pod.ref.key
        if refusal is None or not refusal.blocks:
            pod.refusal, pod.unauthorized = None, 0
            pod.leaving_since = now if pod.leaving_since is None else pod.leaving_since
            return
        # Of several failures in a row the first is reported: their texts differ in ports and times.
        if not (pod.refusal and refusal.kind is pod.refusal.kind is RefusalKind.TRANSIENT):
            pod.refusal = refusal
        pod.taken_over = not pod.held_by_budget
        pod.unauthorized = pod.unauthorized + 1 if refusal.kind is RefusalKind.FORBIDDEN else 0
        if refusal.kind not in UNANSWERED and not pod.unauthorized:
            pod.answered_at = now
        if pod.held_by_budget or pod.held_by_webhook:
            pod.failing_since = math.inf
        else:
            pod.failing_since, pod.failed_at = min(pod.failing_since, now), now

    def _drop(self, uid: str) -> bool:
        if (known := self._pods.pop(uid, None)) is not None:
            known.gone = True
        return known is not None

    def _update(self, pod: Pod, node: Node, now: float) -> None:
        meta, rules, labels = pod.metadata, self.rules, pod.metadata.labels or {}
        known = self._pods.get(meta.uid)
        followed = known is not None and (known.asked or known.leaving_since is not None)
        refused_daemon = not rules.ignore_daemonsets and is_daemon(pod)
        if not followed and ((stays(pod) and not refused_daemon) or not rules.selects(labels)):
            self._drop(meta.uid)
            return
        if known is None:
            known = self._pods[meta.uid] = self._new(pod, node, now)
        finished = pod.status.phase in FINISHED
        if finished and known.ref.phase not in FINISHED and known.leaving_since is None:
            known.refusal, known.retry_at = None, now  # no budget protects it any more, and no webhook has a reason to
        known.ref, known.finalizers = pod.ref(), meta.finalizers or ()
        if not followed:
            known.last = (pod.critical or rules.is_last(labels)) and not finished
        if meta.deletion_timestamp is None:
            # A webhook that takes an eviction over may orphan the pod. Behind a budget's refusal, a person has done it.
            if not known.taken_over or known.objection:
                lost = losses(pod, force=rules.force, delete_emptydir_data=rules.delete_emptydir_data)
                objections = [_DAEMON] if refused_daemon else [f"{what}: {flag}=True evicts it" for what, flag in lost]
                known.objection = _RETURNS if known.returns >= _MAX_RETURNS else "; ".join(objections)
            return
        if known.leaving_since is None:
            known.leaving_since = now
        # The timestamp is the end of the grace period, rounded down. Whatever the clocks say, it had begun by now.
        known.grace_ends = min(known.grace_ends, meta.deletion_timestamp.timestamp() + 1 - self._server_ahead)
        if meta.deletion_grace_period_seconds is not None:
            known.grace_ends = min(known.grace_ends, now + meta.deletion_grace_period_seconds)

    def _new(self, pod: Pod, node: Node, now: float) -> PodState:
        created = pod.metadata.creation_timestamp
        since_cordon = -math.inf if created is None else created.timestamp() - node.cordoned_at
        tolerates = pod.tolerates_cordon and node.spec.unschedulable
        # A pod from before the cordon has not come back, however late it is seen: it was not bound, selected or readable.
        older = -math.inf < since_cordon < 0
        late = tolerates and not older and not is_daemon(pod) and (self.node is not None or since_cordon > 0)
        returns = 0 if older else self._returns.get(pod.controller_uid, 0)
        # Timestamps have whole seconds. After a restart, only a replacement from a later second is known to be late.
        too_early = tolerates and abs(now + self._server_ahead - node.cordoned_at) < 1
        return PodState(pod.ref(), late, returns, pod.controller_uid, now + 1 if too_early or returns else now)

    @property
    def unreachable(self) -> bool:
        """See `Node`."""
        return self.node is not None and self.node.unreachable

    def pending(self) -> list[PodState]:
        """Return the pods that still have to be evicted."""
        return [pod for pod in self._pods.values() if pod.leaving_since is None and not pod.late]

    def askable(self, now: float) -> list[PodState]:
        """Return the pending pods, without those that go last while others are there."""
        return [pod for pod in self.pending() if not pod.last] if self._has_others(now) else self.pending()

    def _has_others(self, now: float) -> bool:
        others = (pod for pod in self._pods.values() if not pod.last and not pod.late)
        return bool(self.unreadable) or any(not self._unconfirmed(pod, now) for pod in others)

    def leaving(self, now: float) -> list[PodState]:
        """Return the terminating pods that are waited for."""
        going = (pod for pod in self._pods.values() if pod.leaving_since is not None and not pod.late)
        return [pod for pod in going if not self._unconfirmed(pod, now)]

    def _unconfirmed(self, pod: PodState, now: float) -> bool:
        return pod.grace_ends <= now + 1e-3 and self.unreachable  # timers fire a little early

    def progress(self, now: float) -> NodeProgress:
        """Report the pods. It is never `done`: that takes a fresh list, which is the caller's to know."""
        pending, leaving, pods = self.pending(), self.leaving(now), self._pods.values()
        in_the_way = [pod for pod in pending if pod.objection] or pending + leaving
        held_back = set(pending) - set(self.askable(now))
        return NodeProgress(
            self.name,
            failed=any(pod.needs_human for pod in pending)
            or (bool(self.unreadable) and held_back.issuperset(in_the_way)),
            blocked={
                pod.ref.key: _GOES_LAST if pod in held_back and not pod.objection else pod.reason for pod in in_the_way
            }
            | {key: f"cannot be read: {problem}" for key, problem in self.unreadable.items()},
            evicted=tuple(self._evicted.values()),
            left=tuple(sorted(pod.ref.key for pod in pods if pod.late)),
            unconfirmed=tuple(sorted(pod.ref.key for pod in pods if self._unconfirmed(pod, now))),
        )
