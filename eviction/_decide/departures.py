"""Remember the pods that are leaving their nodes, and recognize their replacements. This module does no I/O.

The caller's list of pods can be older than the last eviction, because its cache lags or because it reuses the list.
A second eviction is not harmless. The API server takes a disruption from the PodDisruptionBudget before it checks the
UID, so it would count a StatefulSet's new pod of the same name as disrupted.

1. `Departures.triage` sorts the pods of a call into those to evict, those to wait for, and replacements.
2. `Departures.on_evicted` and `Departures.on_gone` record the responses to the evictions.
3. `Departure.postpone` spaces out the lookups that show whether a leaving pod has stopped.
4. A record that no call has needed for `PATIENCE_SECONDS` is dropped.
"""

from __future__ import annotations

import math
import threading
from collections import OrderedDict
from collections.abc import Hashable, Sequence
from typing import Final, Generic, Literal, TypeAlias, TypeVar

from attrs import define, field, frozen

from eviction._decide.pods import FINISHED, PodRef, origin_of

PATIENCE_SECONDS: Final = 300.0
"""After this long, a pod that has not stopped is reported, its eviction may be repeated, and an unused record goes."""

_MIN_DELAY_SECONDS: Final = 1.0
_MAX_DELAY_SECONDS: Final = 30.0
_REPLACEMENT_SECONDS: Final = 30.0
"""The time between an eviction and that of a replacement on the same node, which might return again and again."""
_EARLY_SECONDS: Final = 0.01
"""A tolerance for timers that fire early, so that a caller who has waited for the requested delay finds it over."""

Presence: TypeAlias = Literal["may be running", "finished", "gone"]


@define(eq=False)
class Departure:
    """A pod that was evicted, was found gone, or was given as terminating. Times are on the throttle's clock."""

    since: float
    presence: Presence = "may be running"
    evicted_at: float = -math.inf
    used_at: float = 0.0
    is_logged: bool = False
    _postponed_until: float = -math.inf

    @property
    def has_stopped(self) -> bool:
        """Whether the pod is known to be gone or to have finished."""
        return self.presence != "may be running"

    def is_late(self, now: float) -> bool:
        """Return whether the pod has been leaving for so long that it is worth a message."""
        return now + _EARLY_SECONDS >= self.since + PATIENCE_SECONDS

    def is_lookup_due(self, now: float) -> bool:
        """Return whether the delay since the eviction or the last lookup is over."""
        return now + _EARLY_SECONDS >= max(self.since + _MIN_DELAY_SECONDS, self._postponed_until)

    def postpone(self, now: float) -> None:
        """Schedule the next lookup after as long as the pod has been leaving, which doubles the delay each time."""
        self._postponed_until = now + min(max(now - self.since, _MIN_DELAY_SECONDS), _MAX_DELAY_SECONDS)

    def delay(self, now: float) -> float:
        """Return the seconds after which the caller should come back for the next lookup."""
        return max(round(self._postponed_until - now, 3), _MIN_DELAY_SECONDS)


@define(eq=False)
class WorkloadEvictions:
    """The evictions of one controller's pods from one node.

    Attributes:
        first_date: The API server's time of the first eviction. With the latest instead, two replicas would take turns
            for ever, because each replacement is older than the eviction of the other.
        earlier_uids: The pods that were on the node at that time. Timestamps are whole seconds, so they alone could
            make one of these pods look new.
        latest_at: The time of the latest eviction, on the throttle's clock.
    """

    first_date: float
    earlier_uids: frozenset[str]
    latest_at: float
    used_at: float = 0.0
    is_logged: bool = False

    def delay(self, now: float) -> float:
        """Return the seconds until a replacement may be evicted, which are zero or less once it may."""
        return round(self.latest_at + _REPLACEMENT_SECONDS - now, 3)


@frozen
class Triage:
    """What one call of `evict_node` does with each of its pods. The pods keep their order.

    Attributes:
        uids: The UIDs of all the pods.
        to_evict: The pods that need an eviction.
        repeats: Those of `to_evict` that were evicted long ago, and must be looked up first. An admission webhook can
            accept an eviction and do nothing.
        leaving: The pods that need no eviction, because they are terminating or have stopped.
        staying: The replacements that tolerate the cordon. Evicting them would never end.
        delayed: The other replacements, until their delay is over.
    """

    uids: frozenset[str]
    to_evict: list[PodRef] = field(factory=list)
    repeats: dict[PodRef, Departure] = field(factory=dict)
    leaving: dict[PodRef, Departure] = field(factory=dict)
    staying: dict[PodRef, WorkloadEvictions] = field(factory=dict)
    delayed: dict[PodRef, WorkloadEvictions] = field(factory=dict)

    def running(self) -> dict[PodRef, Departure]:
        """Return the leaving pods that are not known to have stopped, beginning with the one that left first."""
        pods = [pod for pod, departure in self.leaving.items() if not departure.has_stopped]
        return {pod: self.leaving[pod] for pod in sorted(pods, key=lambda pod: self.leaving[pod].since)}

    def remaining(self) -> list[PodRef]:
        """Return the pods that have to leave the node and may still be there."""
        return [*(pod for pod in self.to_evict if pod not in self.leaving), *self.running(), *self.delayed]


_R = TypeVar("_R", Departure, WorkloadEvictions)


class _Records(Generic[_R]):
    """A table that drops the records that have not been used for `PATIENCE_SECONDS`."""

    def __init__(self) -> None:
        self._records: OrderedDict[Hashable, _R] = OrderedDict()  # The least recently used record comes first.

    def find(self, key: Hashable, now: float) -> _R | None:
        record = self._records.get(key)
        return None if record is None else self.put(key, record, now)

    def put(self, key: Hashable, record: _R, now: float) -> _R:
        record.used_at = now
        self._records[key] = record
        self._records.move_to_end(key)
        return record

    def drop_unused(self, now: float) -> None:
        while self._records and next(iter(self._records.values())).used_at < now - PATIENCE_SECONDS:
            self._records.popitem(last=False)


class Departures:
    """The records of one throttle. Tasks and threads can share an instance.

    They are independent of the throttle's keys, because a node is forgotten as soon as its evictions are accepted.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pods: _Records[Departure] = _Records()
        self._workloads: _Records[WorkloadEvictions] = _Records()

    def triage(self, node: Hashable, pods: Sequence[PodRef], now: float) -> Triage:
        """Decide what to do with each of a node's pods."""
        triage = Triage(frozenset(pod.uid for pod in pods))
        with self._lock:
            for pod in pods:
                workload = self._workloads.find(_workload_key(node, pod), now)
                departure = self._departure(pod, now) if pod.terminating else self._pods.find(_pod_key(pod), now)
                if departure is not None:
                    _sort_leaving_pod(triage, pod, departure, now)
                elif workload is not None and _is_running_replacement(pod, workload):
                    _sort_replacement(triage, pod, workload, now)
                else:
                    triage.to_evict.append(pod)
            # This comes last, so that a slow caller keeps the records that it has just needed.
            self._pods.drop_unused(now)
            self._workloads.drop_unused(now)
        return triage

    def on_evicted(self, node: Hashable, pod: PodRef, triage: Triage, *, now: float, date: float | None) -> None:
        """Record an accepted eviction. `date` is the API server's time, from the response's Date header."""
        with self._lock:
            departure = triage.leaving[pod] = self._departure(pod, now)
            departure.evicted_at = now
            if pod.phase in FINISHED:
                departure.presence = "finished"
            elif date is not None and origin_of(pod) is not None:
                key = _workload_key(node, pod)
                workload = self._workloads.find(key, now) or WorkloadEvictions(date, triage.uids, now)
                self._workloads.put(key, workload, now).latest_at = now

    def on_gone(self, pod: PodRef, triage: Triage, *, now: float) -> None:
        """Record that an eviction has found its pod gone."""
        with self._lock:
            departure = triage.leaving[pod] = self._departure(pod, now)
            departure.presence = "gone"

    def _departure(self, pod: PodRef, now: float) -> Departure:
        return self._pods.find(_pod_key(pod), now) or self._pods.put(_pod_key(pod), Departure(since=now), now)


def _sort_leaving_pod(triage: Triage, pod: PodRef, departure: Departure, now: float) -> None:
    if pod.phase in FINISHED and not departure.has_stopped:
        departure.presence = "finished"
    if pod.terminating or departure.has_stopped or now < max(departure.evicted_at, departure.since) + PATIENCE_SECONDS:
        triage.leaving[pod] = departure
    else:
        triage.to_evict.append(pod)
        triage.repeats[pod] = departure


def _sort_replacement(triage: Triage, pod: PodRef, workload: WorkloadEvictions, now: float) -> None:
    origin = origin_of(pod)
    if origin is not None and origin.tolerates_cordon:
        triage.staying[pod] = workload
    elif workload.delay(now) > _EARLY_SECONDS:
        triage.delayed[pod] = workload
    else:
        triage.to_evict.append(pod)


def _is_running_replacement(pod: PodRef, workload: WorkloadEvictions) -> bool:
    origin = origin_of(pod)
    if origin is None or pod.phase in FINISHED or pod.uid in workload.earlier_uids:
        return False
    return origin.created_at >= workload.first_date


def _pod_key(pod: PodRef) -> Hashable:
    return pod.namespace, pod.name, pod.uid  # not the `PodRef`, which changes when the pod begins to terminate


def _workload_key(node: Hashable, pod: PodRef) -> Hashable:
    origin = origin_of(pod)
    return node, pod.namespace, None if origin is None else origin.controller
