"""The pods of one node as a drain sees them: which must go, which are going, which stay. Sends nothing and has no clock."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from attrs import define, field, frozen

from eviction._backoff import needs_human
from eviction.drains.cluster import MAX_REFUSALS, Node, Pod, PodList
from eviction.drains.progress import TERMINATING, NodeProgress
from eviction.evict import EvictResult, Outcome, describe_refusal
from eviction.pods import PodRef, losses, stays
from eviction.refusal import Refusal, RefusalKind
from informer.core.selectors import compile_label_selector, require_selector

_MAX_RETURNS: Final = 3
_RETURNS: Final = (
    "comes back after each eviction despite the cordon: remove spec.nodeName from its controller's template"
)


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

    @classmethod
    def of(cls, *, force: bool, delete_emptydir_data: bool, pod_selector: str, grace_period: int | None) -> Rules:
        """Check the arguments."""
        require_flags(force=force, delete_emptydir_data=delete_emptydir_data)
        if grace_period is not None:
            if type(grace_period) is not int or grace_period < 0:
                raise ValueError(f"grace_period is whole seconds, or None for each pod's own, not {grace_period!r}")
            grace_period = max(1, grace_period)  # with 0 the server deletes by force, without asking the kubelet
        selects = compile_label_selector(require_selector("pod_selector", pod_selector))
        return cls(force, delete_emptydir_data, selects, grace_period)


@define(eq=False)
class PodState:
    """One pod of the node. Times are on the drain's clock.

    Attributes:
        ref: Its latest state.
        late: It came after the cordon and tolerates it.
        returns: How often in a row its controller has answered an eviction with a new pod on this node.
        controller_uid: See `Pod`.
        not_before: It is not evicted before this time.
        objection: Why a person has to decide about it; empty if it may be evicted.
        leaving_since: When its eviction was accepted, or it was first seen terminating.
        grace_ends: When its grace period is over.
        finalizers: They hold it once it is terminating.
        refusal: The last refusal of its eviction.
        unauthorized: Answers of 401 or 403 in a row.
    """

    ref: PodRef
    late: bool
    returns: int
    controller_uid: str
    not_before: float
    objection: str = ""
    leaving_since: float | None = None
    grace_ends: float = math.inf
    finalizers: tuple[str, ...] = ()
    refusal: Refusal | None = None
    unauthorized: int = 0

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
            return self.objection or "not tried yet"
        has_cause = self.refusal.kind in (RefusalKind.TRANSIENT, RefusalKind.BUDGET_SYNC_FAILED)
        return describe_refusal(self.refusal) + (f": {self.refusal.message}" if has_cause else "")


@define(eq=False)
class NodeState:
    """The last list of a node's pods, kept current by watch events and by the answers to evictions."""

    name: str
    rules: Rules
    node: Node | None = None
    unreadable: Mapping[str, str] = field(factory=dict)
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
        uids = {pod.metadata.uid for pod in listed.pods}
        self._pods = {uid: known for uid, known in self._pods.items() if uid in uids}
        for pod in listed.pods:
            self._update(pod, node, now)
        for known in self._pods.values():
            if not known.ref.terminating:  # whatever the answer to its eviction was
                known.leaving_since = None
        self.node = node

    def on_event(self, pod: Pod, now: float, *, gone: bool) -> bool:
        """Apply a watch event, unless the list is newer. Returns whether it concerns the drain."""
        if self._held_events is not None:
            self._held_events.append((pod, now, gone))
            return False
        uid, version, listed = pod.metadata.uid, pod.metadata.resource_version, self._listed_version
        if gone:
            return self._pods.pop(uid, None) is not None
        if self.node is None or (version.isdecimal() and listed.isdecimal() and int(version) <= int(listed)):
            return False
        was_known = uid in self._pods
        self._update(pod, self.node, now)
        return was_known or uid in self._pods

    def on_result(self, result: EvictResult, now: float) -> None:
        """Apply the answer to an eviction. The pod's deletion may have arrived before it."""
        if result.outcome is Outcome.EVICTED:
            self._evicted[result.pod.uid] = result.pod.key
        if (known := self._pods.get(result.pod.uid)) is None:
            return
        refusal = result.refusal
        # Of several failures in a row the first is reported: their texts differ in ports and times.
        if not (refusal and known.refusal and refusal.kind is known.refusal.kind is RefusalKind.TRANSIENT):
            known.refusal = refusal
        unauthorized = refusal is not None and refusal.kind is RefusalKind.FORBIDDEN
        known.unauthorized = known.unauthorized + 1 if unauthorized else 0
        if refusal is None and known.leaving_since is None:
            known.leaving_since = now

    def on_attempt(self, pod: PodState) -> None:
        """Note that an eviction may be sent. The pod's replacement may arrive before the answer."""
        if pod.controller_uid:
            self._returns[pod.controller_uid] = pod.returns + 1

    def _update(self, pod: Pod, node: Node, now: float) -> None:
        meta, rules = pod.metadata, self.rules
        known = self._pods.get(meta.uid)
        leaving = known is not None and known.leaving_since is not None  # it may lose its labels while it shuts down
        if not leaving and (stays(pod) or not rules.selects(meta.labels or {})):
            self._pods.pop(meta.uid, None)
            return
        if known is None:
            known = self._pods[meta.uid] = self._new(pod, node, now)
        known.ref, known.finalizers = pod.ref(), meta.finalizers or ()
        if meta.deletion_timestamp is None:
            lost = losses(pod, force=rules.force, delete_emptydir_data=rules.delete_emptydir_data)
            objections = [f"{what}: {flag}=True evicts it" for what, flag in lost]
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
        late = tolerates and not older and (self.node is not None or since_cordon > 0)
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

    def leaving(self, now: float) -> list[PodState]:
        """Return the terminating pods that are waited for."""
        going = (pod for pod in self._pods.values() if pod.leaving_since is not None and not pod.late)
        return [pod for pod in going if not self._unconfirmed(pod, now)]

    def _unconfirmed(self, pod: PodState, now: float) -> bool:
        return pod.grace_ends <= now + 1e-6 and self.unreachable  # timers fire a little early

    def progress(self, now: float) -> NodeProgress:
        """Report the pods. It is never `done`: that takes a fresh list, which is the caller's to know."""
        pending, leaving, pods = self.pending(), self.leaving(now), self._pods.values()
        in_the_way = [pod for pod in pending if pod.objection] or pending + leaving
        return NodeProgress(
            self.name,
            failed=any(pod.needs_human for pod in pending) or (bool(self.unreadable) and not in_the_way),
            blocked={pod.ref.key: pod.reason for pod in in_the_way}
            | {key: f"cannot be read: {problem}" for key, problem in self.unreadable.items()},
            evicted=tuple(self._evicted.values()),
            left=tuple(sorted(pod.ref.key for pod in pods if pod.late)),
            unconfirmed=tuple(sorted(pod.ref.key for pod in pods if self._unconfirmed(pod, now))),
        )
