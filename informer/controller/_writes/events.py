"""Record the Kubernetes Events that `kubectl describe` shows, rate limited like client-go. `Delivery` writes them."""

import asyncio
import hashlib
import heapq
import math
import re
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Set
from contextlib import ExitStack
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from attrs import define, evolve

from informer._client.http.transport import Transport
from informer._core.invalid import fix_commands
from informer._core.invalid.problems import KnownBadProblem, Problem, concealed, excerpt
from informer._core.invalid.quarantined import QuarantinedObject, summarize_safely
from informer._core.objects import KubeObject
from informer._core.redaction.quoting import MASK
from informer._core.resource import Resource
from informer._degraded.quarantine import Quarantine
from informer._degraded.transitions import QuarantineChange, Transition
from informer.controller._writes.event_delivery import Delivery, Series

UNREADABLE = "Unreadable"
"""The `reason` of the Event about a quarantined object."""
READABLE = "Readable"
"""The `reason` of the Event about an object that has had the Event `Unreadable`, and is valid again."""
RECONCILE_FAILED = "ReconcileFailed"
"""The `reason` of the Event about an object whose reconciles keep failing."""
NOT_DELETED = "NotDeleted"
"""The `reason` of the Event about an object whose finalizer has left someone else's object."""
BURST = 25
"""How many Events of one type an object can get at once. It then gets one every `REFILL_SECONDS`, as in client-go."""
REFILL_SECONDS = 300.0
_MESSAGE = 1000  # the longest message in bytes; the API server rejects more than 1024
_KNOWN = 4096  # how many objects, and how many distinct Events, are remembered
_LOOK_EVERY = 10.0  # seconds between two scans for troubles
_PER_LOOK = 50  # half of what is delivered in that time, so that the program's own Events are not held up
_REPEAT_SECONDS = 1800.0  # the server deletes an Event an hour after its last update


class Trouble(NamedTuple):
    """A lasting problem of an object, for which the library keeps a Warning Event.

    Attributes:
        resource: The resource of the object.
        obj: The object.
        reason: The `reason` of the Event.
        details: Identifies the problem. If it changes, the object gets another Event.
        message: Returns the message of the Event.
    """

    resource: Resource
    obj: KubeObject | QuarantinedObject
    reason: str
    details: Hashable
    message: Callable[[], str]


@define
class _Allowance:
    """A token bucket for one object: how many Events it had `left` at the time `at`."""

    left: float
    at: float


class EventRecorder:
    """Writes Events in the background. A repeated Event increments its `count`, and a failure affects no reconcile.

    It needs the RBAC verbs `create` and `patch` on `events` in the namespaces of the objects, and in `default` for
    cluster-scoped objects. Without those permissions it logs a warning and drops the Events.

    Args:
        api: The Kubernetes client.
        component: The name of the reporter, which `kubectl describe` shows as "From".
        kind_of: Returns the kind of a resource. `kubectl describe` needs the kind to find the Event.

    Attributes:
        delivery: Writes the recorded Events while its `run` is running.
    """

    def __init__(self, api: Transport, component: str, kind_of: Callable[[Resource], Awaitable[str]]) -> None:
        self._component = component
        self.delivery = Delivery(api, kind_of)
        self._series: OrderedDict[str, Series] = OrderedDict()
        self._allowances: OrderedDict[tuple[str, bool, bool], _Allowance] = OrderedDict()

    def record(
        self, resource: Resource, obj: KubeObject | QuarantinedObject, reason: str, message: str, *, warning: bool
    ) -> None:
        """Queue an Event about an object, or drop it if a rate limit is exceeded. This never blocks and never raises.

        Args:
            resource: The resource of the object.
            obj: The object that the Event is about.
            reason: One word in CamelCase.
            message: A sentence for people. A long message is truncated.
            warning: Give the Event the type Warning instead of Normal.
        """
        if not self._is_allowed(obj.uid or obj.key, reason, warning=warning):
            return
        text = message.encode("utf-8", "replace")  # a lone surrogate must not fail the reconcile
        message = excerpt(text.decode(), _MESSAGE - 30) if len(text) > _MESSAGE else text.decode()
        parts = (str(resource), obj.key, obj.uid, self._component, reason, message)
        digest = hashlib.sha256("\0".join(parts).encode("utf-8", "replace")).hexdigest()[:16]
        series = self._series.get(digest)
        if series is None:
            slug = re.sub(r"[^a-z0-9-]+", "-", obj.name.lower()).strip("-")[:200].rstrip("-")
            # The name is deterministic, so after a restart we increment the existing Event instead of adding another.
            name = f"{slug or resource.plural}.{digest}"
            series = self._series[digest] = Series(resource, self._event(name, resource, obj, reason, message))
            if len(self._series) > _KNOWN:
                self._series.popitem(last=False)
        self._series.move_to_end(digest)
        if warning:
            series.event["type"] = "Warning"
        self.delivery.add(series)

    def _is_allowed(self, uid: str, reason: str, *, warning: bool) -> bool:
        """Take one token from an object's bucket. Return False if the bucket is empty."""
        # Routine Events can keep a bucket empty. So each type has its own, as in client-go, and so do the library's
        # own Events.
        bucket = (uid, warning, reason in {UNREADABLE, READABLE, RECONCILE_FAILED, NOT_DELETED})
        now = asyncio.get_running_loop().time()
        allowance = self._allowances.get(bucket) or _Allowance(BURST, now)
        allowance.left = min(BURST, allowance.left + (now - allowance.at) / REFILL_SECONDS)
        allowance.at = now
        self._allowances[bucket] = allowance
        self._allowances.move_to_end(bucket)
        if len(self._allowances) > _KNOWN:
            self._allowances.popitem(last=False)
        if allowance.left < 1:
            return False
        allowance.left -= 1
        return True

    def _event(
        self, name: str, resource: Resource, obj: KubeObject | QuarantinedObject, reason: str, message: str
    ) -> dict[str, Any]:
        involved = {
            "apiVersion": resource.api_version,
            "name": obj.name,
            "namespace": obj.namespace,
            "uid": obj.uid,
            "resourceVersion": obj.resource_version,
        }
        return {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": name, "namespace": obj.namespace or "default"},
            "involvedObject": {key: value for key, value in involved.items() if value},
            "type": "Normal",
            "reason": reason,
            "message": message,
            "source": {"component": self._component},
        }


class _Recoveries:
    """Finds the objects that have had the Event `Unreadable`, and that no informer quarantines any longer.

    Attributes:
        warned: The UIDs of the objects that have had that Event, and no `Readable` since.
    """

    def __init__(self) -> None:
        self.warned: set[str] = set()
        self._recovered: dict[str, QuarantinedObject] = {}

    def on_change(self, change: QuarantineChange) -> None:
        """Note that an object has recovered. If it is quarantined again, that no longer counts."""
        entry = change.entry
        if change.transition is Transition.RECOVERED and entry.uid in self.warned:
            self._recovered[entry.uid] = entry
        else:
            self._recovered.pop(entry.uid, None)

    def take(self, limit: int, still_invalid: Set[str]) -> list[QuarantinedObject]:
        """Remove and return the last entries of the first recovered objects, and forget the deleted objects."""
        self._recovered = {uid: entry for uid, entry in self._recovered.items() if uid not in still_invalid}
        taken = [self._recovered.pop(uid) for uid in [*islice(self._recovered, limit)]]
        self.warned &= self._recovered.keys() | still_invalid
        return taken


async def report_troubles(
    events: EventRecorder, troubles: Callable[[], Iterable[Trouble]], quarantines: Callable[[], Iterable[Quarantine]]
) -> None:
    """Keep a Warning Event on each object that has a trouble, by renewing the Event before it expires.

    An object that has had the Event `Unreadable` gets the Event `Readable` once it has recovered in all `quarantines`.
    """
    reported_at: dict[Hashable, float] = {}
    recoveries = _Recoveries()
    while True:
        now = asyncio.get_running_loop().time()
        current: dict[Hashable, Trouble] = {
            (one.resource, one.obj.key, one.obj.uid, one.reason, one.details): one for one in troubles()
        }
        reported_at = {identity: reported_at.get(identity, -math.inf) for identity in current}
        due = [identity for identity, at in reported_at.items() if now - at >= _REPEAT_SECONDS]

        # Recoveries and warnings each get at least half of the Events, so that neither can hold up the other.
        invalid = {one.obj.uid for one in current.values() if one.reason == UNREADABLE}
        recovered = recoveries.take(max(_PER_LOOK - len(due), _PER_LOOK // 2), invalid)
        for entry in recovered:
            events.record(entry.resource, entry, READABLE, "is valid again, and no longer withheld", warning=False)
        for identity in heapq.nsmallest(_PER_LOOK - len(recovered), due, key=reported_at.__getitem__):
            trouble = current[identity]
            events.record(trouble.resource, trouble.obj, trouble.reason, trouble.message(), warning=True)
            reported_at[identity] = now
            if trouble.reason == UNREADABLE:
                recoveries.warned.add(trouble.obj.uid)

        del current, recovered  # do not keep the objects during the sleep
        with ExitStack() as subscriptions:  # renewed each time, because informers come and go
            for quarantine in quarantines():
                subscriptions.enter_context(quarantine.subscribe(recoveries.on_change))
            await asyncio.sleep(_LOOK_EVERY)


def unreadable(entry: QuarantinedObject) -> Trouble:
    """Return the trouble of a quarantined object."""
    return Trouble(entry.resource, entry, UNREADABLE, entry.summary, partial(_unreadable, entry))


def _unreadable(entry: QuarantinedObject) -> str:
    """Return the message for a quarantined object. If it is too long, leave out the reasons, or else the advice.

    It has no value, because the role `view` can read Events, even those of a custom resource that it cannot read.
    """
    long, short = (
        f"cannot be read and is withheld: {summarize_safely(entry.problems, with_reasons=with_reasons)}"
        for with_reasons in (True, False)
    )
    advice = fix_commands.advice(evolve(entry, problems=tuple(map(_without_value, entry.problems)))).sentence(" ; ")
    messages = [f"{long}. {advice}", f"{short}. {advice}", long] if advice else [long]
    return next((message for message in messages if len(message.encode()) <= _MESSAGE), short)


def _without_value(problem: Problem) -> Problem:
    if isinstance(problem, KnownBadProblem):
        return problem  # its reason comes from the program
    # A fix command must still know whether the field exists, and whether it is an object.
    is_scalar = problem.value and not problem.value.startswith(("{", "["))
    return concealed(problem, MASK if is_scalar else problem.value, "")
