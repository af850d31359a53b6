"""Keep one pod of each app ready while its replicas leave several nodes at once.

kubectl drains one node after the other, which gives a replacement time to start. Here all nodes go side by side, and only an
app's last ready pod waits. That costs one more round of terminations, however many nodes there are.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from attrs import define, field

from eviction.decide.pods import FINISHED
from eviction.drains.decide.pod_state import LEAVING, PodState, State
from eviction.drains.objects import Pod

CREATED_SECONDS: Final = 2.0
"""By so long after a pod is gone, a controller that is not busy has made its replacement."""
_SECONDS_PER_POD: Final = 0.1
"""A controller's time for each replacement: by default it sends 20 requests a second."""
_START_SECONDS: Final = 60.0
_EFFECT_SECONDS: Final = 30.0
_REMEMBER_SECONDS: Final = 600.0
_PER_REVISION: Final = ("pod-template-hash", "controller-revision-hash")
_GOING: Final = LEAVING | {State.ASKING, State.GONE}


@define(eq=False)
class Replicas:
    """The pods on all nodes of a `Drainer`, by app, and those that have left lately."""

    _apps: dict[tuple[str, str, str], dict[str, PodState]] = field(factory=dict)
    _swept_at: float = -math.inf
    _busy_until: float = -math.inf  # the controllers, with the replacements of all evictions so far

    def add(self, pod: PodState) -> None:
        """Follow a pod."""
        self._apps.setdefault(pod.app, {})[pod.ref.uid] = pod

    def on_evicted(self, now: float) -> None:
        """Note that a controller has one more pod to replace."""
        self._busy_until = max(self._busy_until, now) + _SECONDS_PER_POD

    def forget(self, pods: Iterable[PodState], now: float) -> None:
        """Stop following these pods, unless they are going, and all that went long ago."""
        for pod in pods:
            if not _is_going(pod):
                self._apps.get(pod.app, {}).pop(pod.ref.uid, None)
        if self._swept_at + _REMEMBER_SECONDS < now:
            everyone = [pod for known in self._apps.values() for pod in known.values()]
            self._apps, self._swept_at = {}, now
            for pod in everyone:
                if not _is_going(pod) or now < _gone_by(pod, now) + _REMEMBER_SECONDS:
                    self.add(pod)

    @property
    def spared(self) -> int:
        """The number of pods that wait for a replacement."""
        return sum(pod.state is State.SPARED for known in self._apps.values() for pod in known.values())

    def is_last(self, pod: PodState) -> bool:
        """Return whether it is the last ready pod of its app on these nodes, and replicas have left another one."""
        if not (pod.ref.ready and pod.pod.is_alive):
            return False
        others = (one for one in self._apps.get(pod.app, {}).values() if one is not pod)
        return not any(one.ref.ready and not _is_going(one) for one in others) and bool(self._left_elsewhere(pod))

    def selector(self, pod: PodState) -> str:
        """Return a label selector that the replacements of a pod's app are likely to match."""
        labels = set((pod.ref.labels or {}).items())
        for other in self._left_elsewhere(pod):
            labels &= (other.ref.labels or {}).items() or labels
        return ",".join(f"{key}={value}" for key, value in sorted(labels) if key not in _PER_REVISION)

    def spare_until(
        self, pod: PodState, found: Sequence[Pod] | None, now: float, *, began: float, ends_at: float
    ) -> float:
        """Return until when a pod that `is_last` has to wait, unless a replacement is ready before.

        Args:
            pod: The last ready one.
            found: The pods that match its `selector` now; None if that is not known.
            now: The time.
            began: When the drain of its node began.
            ends_at: When that has to be over.
        """
        going = {one.ref.uid for one in self._apps[pod.app].values() if one.state is not State.STAYING}
        others = [one for one in found or () if one.app == pod.app and one.metadata.uid not in going and one.is_alive]
        if any(one.status.ready == "True" for one in others):
            return now
        left = self._left_elsewhere(pod)
        gone_by, halftime = max(_gone_by(one, now) for one in left), (began + ends_at) / 2
        created_by = max(gone_by, self._busy_until) + CREATED_SECONDS
        on_its_way = found is None or any(not one.status.unschedulable for one in others)
        return max(gone_by, min(created_by + (_START_SECONDS if on_its_way else 0), halftime))

    def others_left_on_time(self, pod: PodState, margin_seconds: float) -> bool:
        """Return whether the replicas on other nodes are gone, each within its grace period plus a margin."""
        left = self._left_elsewhere(pod)
        return all(one.state is State.GONE and one.since <= one.grace_ends + margin_seconds for one in left)

    def _left_elsewhere(self, pod: PodState) -> list[PodState]:
        return [one for one in self._apps.get(pod.app, {}).values() if one.node != pod.node and _is_going(one)]


def _is_going(pod: PodState) -> bool:
    finished_before = pod.ref.phase in FINISHED and not pod.attempts.any
    return (pod.state in _GOING or pod.ref.terminating) and not finished_before


def _gone_by(pod: PodState, now: float) -> float:
    """A pod that outlasts its grace period is the trouble of its own node alone."""
    if pod.state is State.GONE:
        return pod.since
    if pod.grace_ends < math.inf:
        return pod.grace_ends
    return (now if pod.state is State.ASKING else pod.since) + _EFFECT_SECONDS
