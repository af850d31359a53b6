"""Follow the pods that are leaving a node, on behalf of one call of `evict_node`.

1. `look_up_repeats` makes sure that a pod is still there before its eviction is repeated.
2. `on_removed` records each eviction that was accepted, or that found its pod gone.
3. `wait` asks the API server whether the leaving pods have stopped, and returns when to ask again.
4. `notes` describes the pods that stay or are late, although no eviction was rejected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from attrs import define, field

from eviction._decide.deadline import Deadline
from eviction._decide.departures import Departure, Departures, Triage, WorkloadEvictions
from eviction._decide.messages import about_node, describe_pods
from eviction._decide.pods import PodRef
from eviction._decide.requeue import Requeue, soonest
from eviction._send import request

if TYPE_CHECKING:
    from informer._client.http.transport import Transport

_LOOKUP_SECONDS: Final = 5.0


@define
class LeavingPods:
    """The pods of one call, as `Departures.triage` has sorted them. `_now` is the throttle's clock."""

    _client: Transport
    _departures: Departures
    triage: Triage
    _deadline: Deadline
    _now: Callable[[], float]
    _late: dict[PodRef, Departure] = field(factory=dict, init=False)

    async def look_up_repeats(self, concurrency: int) -> list[PodRef]:
        """Return the pods to evict, without those that were evicted earlier and turn out to have stopped."""
        slots = asyncio.Semaphore(concurrency)

        async def look_up(pod: PodRef, departure: Departure) -> None:
            async with slots:
                await self._look_up(pod, departure)
            if departure.has_stopped:
                self.triage.leaving[pod] = departure

        async with asyncio.TaskGroup() as group:  # noqa: TID251 - the start order of the tasks does not matter
            for pod, departure in self.triage.repeats.items():
                group.create_task(look_up(pod, departure))
        return [pod for pod in self.triage.to_evict if pod not in self.triage.leaving]

    def on_removed(self, pod: PodRef, *, is_gone: bool, date: float | None) -> None:
        """Record that a pod's eviction was accepted at the server's time `date`, or that the pod was gone."""
        if is_gone:
            self._departures.on_gone(pod, self.triage, now=self._now())
        else:
            self._departures.on_evicted(pod, self.triage, now=self._now(), date=date)

    async def wait(self, *, may_ask: bool) -> Requeue:
        """Return the requeue of a node that is not blocked. One pod that is still there spares the other lookups."""
        for pod, departure in self.triage.running().items():
            if departure.is_lookup_due(self._now()):
                if may_ask:
                    await self._look_up(pod, departure)
                departure.postpone(self._now())
            if not departure.has_stopped:
                if departure.is_late(self._now()):
                    self._late[pod] = departure
                return soonest(Requeue.after(departure.delay(self._now())), self._next_replacement())
        return self._next_replacement()

    def notes(self) -> list[str]:
        """Describe the pods that remain although no eviction was rejected, and log each cause once."""
        causes: dict[str, Mapping[PodRef, Departure | WorkloadEvictions]] = {
            "not seen to stop within five minutes": self._late,
            "recreated on the node, which may not be cordoned": self.triage.delayed,
            "recreated on the node and left running, because of a toleration for the cordon": self.triage.staying,
        }
        notes = []
        for cause, records in causes.items():
            if not records:
                continue
            notes.append(describe_pods(cause, records))
            if not all(record.is_logged for record in records.values()):
                request.warn(self._client, "%s", about_node(self.triage.node, notes[-1]))
            for record in records.values():
                record.is_logged = True
        return notes

    def _next_replacement(self) -> Requeue:
        return soonest(*(Requeue.after(workload.delay(self._now())) for workload in self.triage.delayed.values()))

    async def _look_up(self, pod: PodRef, departure: Departure) -> None:
        left = self._deadline.remaining()
        limit = _LOOKUP_SECONDS if left is None else min(left, _LOOKUP_SECONDS)
        if limit == 0:
            return
        presence = await request.look_up(self._client, pod, limit, on_forbidden=self._warn_of_forbidden_lookup)
        if not departure.has_stopped:  # A concurrent call may have learned more in the meantime.
            departure.presence = presence

    def _warn_of_forbidden_lookup(self) -> None:
        if not self._departures.has_logged_forbidden_lookup:
            self._departures.has_logged_forbidden_lookup = True
            text = "cannot see whether evicted pods have stopped; grant the RBAC permission to list pods"
            request.warn(self._client, "%s", about_node(self.triage.node, text))
