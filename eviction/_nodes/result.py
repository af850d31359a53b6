"""The last step of `evict_node`: put together what the caller gets."""

from collections.abc import Hashable, Mapping
from types import MappingProxyType
from typing import Final

from attrs import evolve, field, frozen

from eviction._nodes.call import Call
from eviction._nodes.departures import Departure, WorkloadEvictions
from eviction._pods.pods import PodRef
from eviction._refusals.messages import about_node, describe_blocked, describe_pods
from eviction._refusals.refusal import Refusal
from eviction._requests.evict import EvictResult, Outcome
from eviction._requeues.requeue import DRAINED, Requeue
from eviction._throttle.denied import Denied
lazy from eviction._requests import request

_KEY_HINT: Final = (
    "; if this is the node's second drain within five minutes, its new pods are mistaken for replacements,"
    " so pass evict_node() a different key for each drain, such as (name, started_at)"
)


@frozen
class NodeResult:
    """The result of one call of `evict_node`.

    Attributes:
        node: The key that was passed for the node.
        requeue: When to call `evict_node` for this node again, no later than the deadline. Without a deadline, it is
            `Requeue.DONE` once each given pod is gone, has finished, or is a replacement that stays. The
            same holds after a deadline. Before a deadline, it is `Requeue.DONE` only once `pods` has nothing but pods
            that are never evicted, such as DaemonSet pods. A replacement that stays prevents it until the deadline.
        results: The result for each pod other than a replacement that was not tried, sorted by namespace and name. It
            is empty if the throttle made the node wait, or if the deadline had expired.
        denied: The throttle's response if it made the node wait. After the deadline, it shows whether the throttle
            would have done so.
    """

    node: Hashable
    requeue: Requeue
    results: tuple[EvictResult, ...]
    denied: Denied | None
    _notes: tuple[str, ...] = field(default=(), kw_only=True, repr=False, alias="_notes")

    @property
    def blocked(self) -> Mapping[PodRef, Refusal]:
        """The pods whose evictions were rejected in this call, each with its `Refusal`.

        Check the kind before you report the drain as blocked: `RefusalKind.OVERLOADED` says nothing about the pod.
        """
        return MappingProxyType({result.pod: result.refusal for result in self.results if result.refusal is not None})

    @property
    def message(self) -> str:
        """A description of the pods that hold up the node, for a status condition, or an empty string if there are none.

        It names the pods whose evictions were rejected, replacements on the same node, a pod that has not stopped
        after five minutes, and the pods that remain after the deadline. A pod that is terminating normally is not
        named, so test `requeue` to learn whether the node is empty.

        While the throttle delays the node, this repeats the message of the last attempt. If the node waits only because
        another node's eviction met an overloaded API server, the message reports that overload.
        """
        blocks = describe_blocked(self.node, [evolve(refusal, pod=pod) for pod, refusal in self.blocked.items()])
        if self.denied is not None and self.denied.refusal is not None:
            blocks = self.denied.refusal.message
        return "; ".join([blocks, *self._notes]) if blocks else about_node(self.node, "; ".join(self._notes))


def report(call: Call, requeue: Requeue, denied: Denied | None = None) -> NodeResult:
    """Return the result of a call whose earlier steps ask for this requeue."""
    notes = _notes(call)
    if call.deadline.expired and (remaining := call.triage.remaining()):
        notes.append(f"time is up; {describe_pods('remaining', remaining)}")
    if not call.began_late:
        requeue = _apply_deadline(call, requeue)
    if requeue == Requeue.DONE and not call.triage.staying:
        requeue = DRAINED
    call.memory.departures.expect_call(call.node, call.pods, call.now() + (requeue.delay or 0.0))
    results = () if call.began_late or denied is not None else _results(call)
    return NodeResult(call.node, requeue, results, denied, _notes=tuple(notes))


def _results(call: Call) -> tuple[EvictResult, ...]:
    """Return the result of each pod that was tried or is leaving, in the order of the pods."""
    untried = {
        pod: EvictResult(pod, Outcome.GONE if departure.presence == "gone" else Outcome.TERMINATING)
        for pod, departure in call.triage.leaving.items()
    }
    results = untried | call.tried
    return tuple(results[pod] for pod in call.pods if pod in results)


def _apply_deadline(call: Call, requeue: Requeue) -> Requeue:
    """Return the requeue of a call that began before the deadline."""
    if call.deadline.remaining() is None or not call.triage.uids:
        return requeue
    if requeue == Requeue.DONE and call.triage.leaving:
        # The pods have stopped, but the caller may be sleeping until its own list is empty.
        requeue = Requeue.after(min(departure.interval(call.now()) for departure in call.triage.leaving.values()))
    return call.deadline.clamp(requeue)


def _notes(call: Call) -> list[str]:
    """Describe the pods that remain although no eviction was rejected, and log each cause once."""
    causes: dict[str, Mapping[PodRef, Departure | WorkloadEvictions]] = {
        "not seen to stop within five minutes": call.late,
        "recreated on the node, which may not be cordoned": call.triage.delayed,
        "recreated on the node and left running, because of a toleration for the cordon": call.triage.staying,
    }
    notes = []
    for cause, records in causes.items():
        if not records:
            continue
        notes.append(describe_pods(cause, records))
        if not all(record.is_logged for record in records.values()):
            # The hint is for the program's author, so it stays out of the message, which may go into a status.
            hint = "" if records is call.late else _KEY_HINT
            request.warn(call.client, "%s", about_node(call.node, notes[-1] + hint))
        for record in records.values():
            record.is_logged = True
    return notes
