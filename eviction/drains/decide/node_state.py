"""The pods of one node as a drain sees them: which must go, which are going, which stay. Sends nothing and has no clock."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from attrs import define, field

from eviction.decide.pods import FINISHED
from eviction.decide.refusal import Refusal
from eviction.drains.decide.comebacks import Comebacks
from eviction.drains.decide.pod_state import LEAVING, PENDING, Event, Order, PodState, State
from eviction.drains.decide.replicas import Replicas
from eviction.drains.decide.rules import Rules
from eviction.drains.objects import Node, Pod, PodList
from eviction.drains.progress import NodeProgress
from informer.core.timers import EARLY

_MAX_RETURNS: Final = 3
_RETURNS: Final = (
    "comes back after each eviction despite the cordon: remove spec.nodeName from its controller's template"
)
_GOES_LAST: Final = "goes last, when the other pods are gone"
_REMOVAL_SECONDS: Final = 5.0
"""After its grace period, a pod still has to be killed, removed, and seen to be gone."""
_STALLED_SECONDS: Final = 600.0
"""Without a deadline, critical pods go when no other has for so long: the others may be waiting for just that."""


@define(eq=False)
class NodeState:
    """The last list of a node's pods, kept current by watch events and by the answers to evictions.

    Attributes:
        name: Of the node.
        rules: Of the drain.
        rank: At a budget, nodes take turns in this order.
        began: When its drain began.
        comebacks: Shared by all nodes.
        replicas: Shared by all nodes.
        ends_at: Its deadline.
        expected_by: Without a step or an answer by then, the node is passed over.
        node: As it was read before the last list.
        unreadable: The problem of each pod that cannot be read, by key.
        staying_claims: The PersistentVolumeClaims of the listed pods that are not waited for.
        going_claims: Those of all pods that have had to go.
    """

    name: str
    rules: Rules
    rank: int = 0
    began: float = 0.0
    comebacks: Comebacks = field(factory=Comebacks)
    replicas: Replicas = field(factory=Replicas)
    ends_at: float = math.inf
    expected_by: float = math.inf
    node: Node | None = None
    unreadable: Mapping[str, str] = field(factory=dict)
    staying_claims: frozenset[tuple[str, str]] = frozenset()
    going_claims: set[tuple[str, str]] = field(factory=set)
    _pods: dict[str, PodState] = field(factory=dict)  # by uid
    _evicted: dict[str, str] = field(factory=dict)  # keys by uid
    _evicted_at: float = -math.inf
    _returns: Counter[object] = field(factory=Counter)  # evictions in a row that an app has answered with a pod here
    _returned: dict[str, int] = field(factory=dict)  # that count when a pod came, by uid
    _listed_version: str = ""
    _server_ahead: float = 0.0  # the server's clock minus ours
    _held_events: list[tuple[Pod, float, bool]] | None = None

    # ------------------------------------------------------------------ what happens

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
        uids = {pod.metadata.uid for pod in listed.pods}
        readable_now = (pod.metadata.uid for pod in listed.pods if pod.key in self.unreadable)
        self.comebacks.on_list(self.name, uids, now, old=readable_now)
        self._listed_version, self.unreadable = listed.resource_version, listed.unreadable
        self.node, self._server_ahead = node, server_ahead
        for uid in self._pods.keys() - uids:
            self._drop(uid, now)
        for pod in listed.pods:
            self._update(pod, now)
        for known in self._pods.values():
            if not known.ref.terminating and known.retry_at <= now:
                known.move(Event.NO_EFFECT, now)
        self._find_comebacks(now)
        going = {uid for uid, pod in self._pods.items() if not (pod.state is State.STAYING or self._skipped(pod, now))}
        staying = (pod for pod in listed.pods if pod.metadata.uid not in going and pod.status.phase not in FINISHED)
        self.staying_claims = frozenset(claim for pod in staying for claim in pod.claims)

    def on_event(self, pod: Pod, now: float, *, gone: bool) -> bool:
        """Apply a watch event, unless the list is newer. Returns whether it concerns the drain."""
        if self._held_events is not None:
            self._held_events.append((pod, now, gone))
            return False
        uid, version, listed = pod.metadata.uid, pod.metadata.resource_version, self._listed_version
        was_known = uid in self._pods
        if gone:
            self._drop(uid, now)
        elif self.node is None or (version.isdecimal() and listed.isdecimal() and int(version) <= int(listed)):
            return False
        else:
            self.comebacks.on_event(self.name, uid, now)
            self._update(pod, now)
        self._find_comebacks(now)
        return was_known or uid in self._pods

    def on_attempt(self, pod: PodState, now: float) -> None:
        """Note that an eviction is sent. Its effects may arrive before the answer: other labels, or a replacement."""
        pod.move(Event.SENT, now)
        pod.attempts.sent_at, pod.attempts.kind = now, None
        self.comebacks.on_attempt(pod)
        self._returns[pod.app] = self._returned.get(pod.ref.uid, 0) + 1

    def on_answer(self, pod: PodState, refusal: Refusal | None, now: float) -> None:
        """Apply the answer to an eviction."""
        if refusal is None:
            self._evicted[pod.ref.uid], self._evicted_at = pod.ref.key, now
            self.replicas.on_evicted(now)
        if refusal is None or not refusal.blocks:
            pod.attempts.clear()
            self._end_request(pod, Event.ACCEPTED, now)
        else:
            pod.attempts.on_refusal(refusal, now)
            self._end_request(pod, Event.REFUSED, now)

    def on_no_answer(self, pod: PodState, now: float) -> None:
        """Note that an eviction was not sent, or was cancelled."""
        if pod.in_flight:
            self._end_request(pod, Event.NOT_SENT if pod.state is State.QUEUED else Event.REFUSED, now)

    def close(self, now: float) -> None:
        """Note that its drain is over."""
        self.replicas.forget(self._pods.values(), now)

    def _end_request(self, pod: PodState, event: Event, now: float) -> None:
        """Move a pod on, and then by what was seen of it meanwhile."""
        pod.move(event, now)
        if pod.ref.uid in self._pods:
            self._judge(pod, now)
        else:
            pod.move(Event.DROPPED, now)
        self._find_comebacks(now)

    def _drop(self, uid: str, now: float) -> None:
        self._returned.pop(uid, None)
        if (known := self._pods.pop(uid, None)) is not None:
            known.move(Event.DROPPED, now)

    def _update(self, pod: Pod, now: float) -> None:
        meta = pod.metadata
        known = self._pods.get(meta.uid)
        # From the first request on, a pod is followed by its uid, whatever becomes of its labels.
        followed = known is not None and (known.attempts.any or known.state in LEAVING)
        if not followed and not self.rules.concerns(pod):
            self._drop(meta.uid, now)
            return
        if known is None:
            known = self._add(pod, now)
        if pod.status.phase in FINISHED and known.ref.phase not in FINISHED and known.state in PENDING:
            known.attempts.clear()  # no budget protects it any more, and no webhook has a reason to
            known.retry_at = now
        known.pod, known.ref = pod, pod.ref()
        if not followed:
            known.order = self.rules.order(pod)
        if meta.deletion_timestamp is not None:
            # The timestamp is the end of the grace period, rounded down. Whatever the clocks say, it had begun by now.
            known.grace_ends = min(known.grace_ends, meta.deletion_timestamp.timestamp() + 1 - self._server_ahead)
            if meta.deletion_grace_period_seconds is not None:
                known.grace_ends = min(known.grace_ends, now + meta.deletion_grace_period_seconds)
        self._judge(known, now)

    def _add(self, pod: Pod, now: float) -> PodState:
        known = self._pods[pod.metadata.uid] = PodState(pod, pod.ref(), pod.app, since=now, retry_at=now)
        if self.rules.keep_one_ready:
            self.replicas.add(known)
        self.going_claims.update(pod.claims)
        if self._returns[pod.app] and self.comebacks.arrived_at(known) == now:
            # It may be a replacement, which a watch can show before it shows the eviction's effect.
            self._returned[pod.metadata.uid], known.retry_at = self._returns[pod.app], now + 1
        return known

    def _judge(self, known: PodState, now: float) -> None:
        """Move a pod by what it looks like."""
        if known.ref.terminating:
            still_to_ask = known.state in PENDING and self.rules.shortens(known.pod) and not self._skipped(known, now)
            if still_to_ask:
                known.earlier_grace_seconds = known.pod.metadata.deletion_grace_period_seconds
            known.move(Event.NO_OBJECTION if still_to_ask else Event.DELETION_SEEN, now)
        # A webhook that takes an eviction over may orphan the pod. Behind a budget's refusal, a person has done it.
        elif not known.attempts.may_take_effect or known.state is State.NEEDS_CONSENT:
            keeps_returning = self._returned.get(known.ref.uid, 0) >= _MAX_RETURNS
            known.objection = _RETURNS if keeps_returning else self.rules.objection(known.pod)
            known.move(Event.OBJECTION if known.objection else Event.NO_OBJECTION, now)

    def _find_comebacks(self, now: float) -> None:
        for pod in self.pending():
            if self.comebacks.may_stay(pod):
                pod.move(Event.CAME_BACK, now)

    # ------------------------------------------------------------------ what follows

    @property
    def unreachable(self) -> bool:
        """See `Node`."""
        return self.node is not None and self.node.unreachable

    @property
    def has_asked(self) -> bool:
        """True once an eviction was sent."""
        return bool(self._returns)

    def pending(self) -> list[PodState]:
        """Return the pods that still have to be evicted."""
        return [pod for pod in self._pods.values() if pod.state in PENDING]

    def leaving(self, now: float) -> list[PodState]:
        """Return the terminating pods that are waited for."""
        return [pod for pod in self._pods.values() if pod.state in LEAVING and now + EARLY < self.waited_until(pod)]

    def waited_until(self, pod: PodState) -> float:
        """Return when a terminating pod is no longer waited for."""
        return pod.grace_ends + (0 if self.unreachable else self.rules.skip_after)

    def _skipped(self, pod: PodState, now: float) -> bool:
        return pod.grace_ends + self.rules.skip_after <= now + EARLY

    def askable(self, now: float) -> list[PodState]:
        """Return the pending pods, without those that have to let others go first."""
        pending = self.pending()
        if all(pod.order is Order.ORDINARY for pod in pending):
            return pending
        others = [pod for pod in pending + self.leaving(now) if pod.order is Order.ORDINARY]
        moving = any(pod.state in LEAVING or pod.goes_by_itself(now) for pod in others)
        waits = {
            Order.ORDINARY: False,
            Order.CRITICAL: moving and now + EARLY < self.critical_until(now),
            Order.LAST: bool(others or self.unreadable),
        }
        return [pod for pod in pending if not waits[pod.order]]

    def critical_until(self, now: float) -> float:
        """Return when critical pods go at the latest."""
        if self.ends_at < math.inf:
            return (self.began + self.ends_at) / 2
        graces = (pod.grace_ends for pod in self.leaving(now) if pod.grace_ends < math.inf)
        return max([max(self.began, self._evicted_at) + _STALLED_SECONDS, *graces])

    def last_call(self, pod: PodState) -> float:
        """Return when a pod has to be evicted, so that it and those that go after it can end before the deadline."""
        after = (one for one in self.pending() if pod.order is Order.ORDINARY and one.order is not Order.ORDINARY)
        grace = self.rules.grace(pod.pod) + max((self.rules.grace(one.pod) for one in after), default=0)
        if self.replicas.others_left_on_time(pod, _REMOVAL_SECONDS):
            return self.ends_at - grace - _REMOVAL_SECONDS
        # Pods often outlast their grace period, for example while volumes are unmounted.
        return self.ends_at - grace - max(grace, _REMOVAL_SECONDS)

    def progress(self, now: float) -> NodeProgress:
        """Report the pods. It is never `done`: that takes a fresh list, which is the caller's to know."""
        pending, leaving, pods = self.pending(), self.leaving(now), self._pods.values()
        objected = [pod for pod in pending if pod.state is State.NEEDS_CONSENT]
        in_the_way, held_back = objected or pending + leaving, set(pending) - set(self.askable(now))
        given_up = tuple(sorted(pod.ref.key for pod in {pod for pod in pods if pod.state in LEAVING} - set(leaving)))
        return NodeProgress(
            self.name,
            failed=any(pod.needs_human for pod in pending)
            or (bool(self.unreadable) and held_back.issuperset(in_the_way)),
            blocked={pod.ref.key: _GOES_LAST if pod in held_back and not objected else pod.reason for pod in in_the_way}
            | {key: f"cannot be read: {problem}" for key, problem in self.unreadable.items()},
            evicted=tuple(self._evicted.values()),
            left=tuple(sorted(pod.ref.key for pod in pods if pod.state is State.STAYING)),
            unconfirmed=given_up if self.unreachable else (),
            skipped=() if self.unreachable else given_up,
        )
