"""Recognize pods that return to a cordoned node as the replacement of an evicted pod.

The scheduler can place a pod that tolerates the cordon's taint on the very node that is being drained. Evicting every
such replacement would never end, so the drain leaves it there and reports it in `NodeProgress.left`. Any other pod that
tolerates the cordon is evicted, no matter when it arrived.

1. Record when each pod is first seen on a node (`on_list`, `on_event`).
2. Record the eviction of each pod that tolerates the cordon (`on_attempt`).
3. Pair a new pod with one evicted pod of the same workload whose eviction was sent before the new pod was seen
   (`may_stay`).

Step 3 does not use creation timestamps, because they are rounded to seconds and come from the API server's clock.
"""

import math
from collections.abc import Iterable

from attrs import define, field

from eviction._drains.decide.pod_state import LEAVING, PodState, State


@define(eq=False)
class _NodeRecord:
    """What `ReturningPods` remembers about one node.

    Attributes:
        arrived_at: When each pod on the node was first seen, by UID. This includes pods that the drain does not select.
        returned: The UIDs of the pods that were recognized as replacements.
        unpaired: The pods that tolerate the cordon, were sent an eviction, and have no known replacement yet.
    """

    arrived_at: dict[str, float] = field(factory=dict)
    returned: set[str] = field(factory=set)
    unpaired: set[PodState] = field(factory=set)


@define(eq=False)
class ReturningPods:
    """Pairs evicted pods with their replacements, across all nodes of a `Drainer`.

    A node's record is kept after the node is drained. Otherwise, if an operator called `step` again, that step would
    evict the replacement that the previous step had left on the node.
    """

    _nodes: dict[str, _NodeRecord] = field(factory=dict)

    def on_list(self, node: str, uids: Iterable[str], now: float, *, not_new: Iterable[str]) -> None:
        """Record the complete list of a node's pods.

        The pods in a node's first list are never taken for replacements, and neither are the pods in `not_new`.
        """
        default = now if node in self._nodes else -math.inf
        record = self._nodes.setdefault(node, _NodeRecord())
        known = record.arrived_at | dict.fromkeys(not_new, -math.inf)
        record.arrived_at = {uid: known.get(uid, default) for uid in uids}
        record.returned &= record.arrived_at.keys()

    def on_event(self, node: str, uid: str, now: float) -> None:
        """Record a pod that a watch event has shown."""
        if node in self._nodes:
            self._nodes[node].arrived_at.setdefault(uid, now)

    def on_attempt(self, pod: PodState) -> None:
        """Record that an eviction request is being sent for a pod."""
        if pod.pod.tolerates_cordon and pod.node in self._nodes:
            self._nodes[pod.node].unpaired.add(pod)

    def arrived_at(self, pod: PodState) -> float:
        """Return when a pod was first seen, or minus infinity if it was on the node when the drain began."""
        record = self._nodes.get(pod.node)
        if record is None:
            return -math.inf
        return record.arrived_at.get(pod.ref.uid, -math.inf)

    def may_stay(self, pod: PodState) -> bool:
        """Return whether a pod tolerates the cordon and replaces a pod that this drain evicted, so that it may stay.

        Each evicted pod justifies only one such replacement.
        """
        arrived_at = self.arrived_at(pod)
        if arrived_at == -math.inf or not pod.pod.tolerates_cordon:
            return False
        if pod.attempts.any_sent:
            return False  # an eviction that has begun is carried through
        returned = self._nodes[pod.node].returned
        if pod.ref.uid not in returned and self._pair_with_evicted_pod(pod, arrived_at):
            returned.add(pod.ref.uid)
        return pod.ref.uid in returned

    def _pair_with_evicted_pod(self, pod: PodState, arrived_at: float) -> bool:
        """Find the evicted pod that a new pod replaces and remove it from `unpaired`. Return whether there was one."""
        for record in self._nodes.values():  # a replacement can land on a different node of the same drain
            for evicted in record.unpaired:
                if evicted.workload != pod.workload or evicted.attempts.sent_at > arrived_at:
                    continue
                if _eviction_took_effect(evicted):
                    record.unpaired.remove(evicted)
                    return True
        return False

    def expects_return(self, node: str) -> bool:
        """Return whether a pod was evicted from a node whose replacement may still return to it."""
        return node in self._nodes and any(map(_eviction_took_effect, self._nodes[node].unpaired))

    def expire(self, gone_before: float) -> None:
        """Stop expecting replacements for the evicted pods that have been gone since before this time."""
        for record in self._nodes.values():
            record.unpaired -= {
                pod for pod in record.unpaired if pod.state is State.GONE and pod.state_since < gone_before
            }

    def forget_if_unused(self, node: str) -> None:
        """Forget a node, unless a replacement has returned to it or may still return."""
        if node not in self._nodes or self._nodes[node].returned or self.expects_return(node):
            return
        self.forget(node)

    def forget(self, node: str) -> None:
        """Forget a node, so that its next list counts as its first."""
        self._nodes.pop(node, None)


def _eviction_took_effect(pod: PodState) -> bool:
    """Return whether the drain's eviction request has given the pod's controller a reason to create a replacement."""
    if not pod.attempts.may_take_effect:
        return False
    if pod.state in LEAVING or pod.state is State.GONE:
        return True
    if pod.ref.terminating:
        return True  # the watch event arrived before the response
    # A webhook that handles the eviction itself can remove the pod's owner reference, so that the pod is replaced
    # first.
    return pod.pod.workload != pod.workload
