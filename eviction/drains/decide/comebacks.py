"""Tell which pods may stay although they are selected: those that tolerate the cordon and replace one that the drain evicted.

Evicting them would go on for ever. Any other pod that tolerates the cordon has to go, whenever it came. A replacement is told
by the order in which pods were seen, and not by timestamps, which have whole seconds and another clock.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from attrs import define, field

from eviction.drains.decide.pod_state import LEAVING, PodState, State


@define(eq=False)
class _Node:
    arrived_at: dict[str, float] = field(factory=dict)  # by uid, for each pod on it, selected or not
    staying: set[str] = field(factory=set)
    asked: set[PodState] = field(factory=set)  # they tolerate the cordon, and have no replacement yet


@define(eq=False)
class Comebacks:
    """Pairs evicted pods with their replacements, on any node of a `Drainer`.

    It outlives a node's drain. Otherwise an operator's next step would evict the pod that its last one had left.
    """

    _nodes: dict[str, _Node] = field(factory=dict)

    def on_list(self, node: str, uids: Iterable[str], now: float, *, old: Iterable[str]) -> None:
        """Note all pods of a node. Those of the first list replace nothing, nor do the `old` ones."""
        arrived_at = now if node in self._nodes else -math.inf
        known = self._nodes.setdefault(node, _Node())
        before = known.arrived_at | dict.fromkeys(old, -math.inf)
        known.arrived_at = {uid: before.get(uid, arrived_at) for uid in uids}
        known.staying &= known.arrived_at.keys()

    def on_event(self, node: str, uid: str, now: float) -> None:
        """Note a pod that a watch shows."""
        if node in self._nodes:
            self._nodes[node].arrived_at.setdefault(uid, now)

    def on_attempt(self, pod: PodState) -> None:
        """Note that an eviction is sent."""
        if pod.pod.tolerates_cordon and pod.node in self._nodes:
            self._nodes[pod.node].asked.add(pod)

    def arrived_at(self, pod: PodState) -> float:
        """Return when a pod was first seen; minus infinity if it was there from the start."""
        known = self._nodes.get(pod.node)
        return -math.inf if known is None else known.arrived_at.get(pod.ref.uid, -math.inf)

    def may_stay(self, pod: PodState) -> bool:
        """Return whether a pod is a replacement. Each evicted pod accounts for one."""
        known, arrived_at = self._nodes.get(pod.node), self.arrived_at(pod)
        if known is None or arrived_at == -math.inf or pod.attempts.any or not pod.pod.tolerates_cordon:
            return False
        if pod.ref.uid in known.staying:
            return True
        for node in self._nodes.values():
            for earlier in node.asked:
                if earlier.app == pod.app and earlier.attempts.sent_at <= arrived_at and _is_evicted(earlier):
                    node.asked.remove(earlier)
                    known.staying.add(pod.ref.uid)
                    return True
        return False

    def expects(self, node: str) -> bool:
        """Return whether a pod that was evicted from a node may yet come back."""
        return node in self._nodes and any(map(_is_evicted, self._nodes[node].asked))

    def forget_if_unused(self, node: str) -> None:
        """Forget a node, unless a pod has come back to it or may."""
        if node in self._nodes and not (self._nodes[node].staying or self.expects(node)):
            self.forget(node)

    def forget(self, node: str) -> None:
        """Forget a node, so that its next list is the first."""
        self._nodes.pop(node, None)


def _is_evicted(pod: PodState) -> bool:
    """The effect may show before the answer. A webhook that takes an eviction over may orphan the pod first."""
    effect = pod.state in LEAVING or pod.state is State.GONE or pod.ref.terminating or pod.pod.app != pod.app
    return effect and pod.attempts.may_take_effect
