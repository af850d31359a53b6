"""Write the Kubernetes Events that `kubectl describe` shows, in the background and rate limited like client-go."""

from __future__ import annotations

import asyncio
import hashlib
import logging
import re
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import msgspec
from attrs import define, evolve

from informer.client.http.single_request import request
from informer.client.lister_watcher import CallsApi
from informer.controller.failures import is_namespace_terminating
from informer.core import fix_commands
from informer.core.errors import ApiError, is_gone
from informer.core.masking import MASK
from informer.core.objects import KubeObject
from informer.core.problems import KnownBadProblem, Problem, concealed, excerpt
from informer.core.quarantined import QuarantinedObject, summarize
from informer.core.resource import Resource
from informer.listerwatcher import timeouts

_log = logging.getLogger("informer.events")

EVENTS = Resource("", "v1", "events", kind="Event")
UNREADABLE = "Unreadable"
"""The `reason` of the Event about a quarantined object."""
BURST = 25
"""How many Events of one type an object can get at once. It then gets one every `REFILL_SECONDS`, as in client-go."""
REFILL_SECONDS = 300.0
_MESSAGE = 1000  # the longest message in bytes; the API server rejects more than 1024
_KNOWN = 4096  # how many objects, and how many distinct Events, are remembered
_SPACING = 0.1  # seconds between two Events, so that a thousand invalid objects do not overload the server
_LOG_EVERY = 600.0  # seconds between two warnings about Events that could not be written
_LOOK_EVERY = 10.0  # seconds between two scans for quarantined objects
_REPEAT_SECONDS = 1800.0  # the server deletes an Event an hour after its last update


@define
class _Series:
    """One Event object, with the counts of its written and of its not yet written occurrences."""

    resource: Resource
    event: dict[str, Any]
    unwritten: int = 0
    written: int = 0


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
        now: Returns the wall-clock time, with a time zone.
    """

    def __init__(
        self,
        api: CallsApi,
        component: str,
        kind_of: Callable[[Resource], Awaitable[str]],
        *,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self._api = api
        self._component = component
        self._kind_of = kind_of
        self._now = now
        self._series: OrderedDict[str, _Series] = OrderedDict()
        self._allowances: OrderedDict[tuple[str, bool, bool], _Allowance] = OrderedDict()
        self._unwritten: asyncio.Queue[_Series] = asyncio.Queue(_KNOWN)
        self._logged_at = float("-inf")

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
            series = self._series[digest] = _Series(
                resource, self._event(name, resource, obj, reason, message, warning=warning)
            )
            if len(self._series) > _KNOWN:
                self._series.popitem(last=False)
        self._series.move_to_end(digest)
        if warning:
            series.event["type"] = "Warning"
        if not series.unwritten:
            if self._unwritten.full():  # Events arrive faster than we write them, or the server is down
                return
            self._unwritten.put_nowait(series)
        series.unwritten += 1

    def _is_allowed(self, uid: str, reason: str, *, warning: bool) -> bool:
        """Take one token from an object's bucket. Return False if the bucket is empty."""
        # Routine Events can keep a bucket empty. So each type has its own, as in client-go, and so do the library's
        # warnings.
        bucket = (uid, warning, reason == UNREADABLE)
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

    async def run(self) -> None:
        """Write the queued Events until this task is cancelled."""
        while True:
            series = await self._unwritten.get()
            count, series.unwritten = series.unwritten, 0
            try:
                await self._write(series, count)
            except Exception as error:  # noqa: BLE001 - one failed Event must not stop the others
                self._log_failure(error)
            self._unwritten.task_done()
            await asyncio.sleep(_SPACING)

    async def flush(self, seconds: float) -> None:
        """Wait until all queued Events are written, but at most for `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._unwritten.join()

    async def _write(self, series: _Series, count: int) -> None:
        """Create the Event object, or add `count` occurrences to the existing one."""
        event = series.event
        namespace, name = event["metadata"]["namespace"], event["metadata"]["name"]
        stamp = self._stamp()
        if not series.written:
            event["involvedObject"]["kind"] = await self._kind_of(series.resource)
            event |= {"count": count, "firstTimestamp": stamp, "lastTimestamp": stamp}
            if await self._send("POST", EVENTS.path(namespace), event, unless=_already_exists) is not None:
                series.written = count
                return
            # An earlier process created the Event. We learn its count from a PATCH, so that no Role needs `get`.
            known = await self._send("PATCH", EVENTS.path(namespace, name), {"lastTimestamp": stamp}, unless=is_gone)
            series.written = known.get("count") or 1 if known is not None else 0
        patch = {"count": series.written + count, "lastTimestamp": stamp}
        if event["type"] == "Warning":
            patch["type"] = "Warning"  # the earlier occurrences may have been Normal
        if await self._send("PATCH", EVENTS.path(namespace, name), patch, unless=is_gone) is not None:
            series.written += count
        else:  # the Event has expired, which happens an hour after its last update
            event |= {"count": count, "firstTimestamp": stamp, "lastTimestamp": stamp}
            await self._send("POST", EVENTS.path(namespace), event, unless=_already_exists)
            series.written = count

    async def _send(
        self, method: str, path: str, body: dict[str, Any], *, unless: Callable[[ApiError], bool]
    ) -> dict[str, Any] | None:
        """Send a request and return the object in the response, or None for an error that `unless` accepts."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            answer = await request(self._api, method, path, body=body, content_type=kind, timeout=timeouts.EVENT)
        except ApiError as error:
            if unless(error):
                return None
            raise
        found: dict[str, Any] = msgspec.json.decode(answer)
        return found

    def _log_failure(self, error: Exception) -> None:
        now = asyncio.get_running_loop().time()
        if now - self._logged_at >= _LOG_EVERY and not is_namespace_terminating(error):
            self._logged_at = now
            text = str(error) if isinstance(error, ApiError) else type(error).__name__
            _log.warning("an Event could not be written and is dropped; others may be, too: %s", text)

    def _stamp(self) -> str:
        return self._now().astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")

    def _event(
        self,
        name: str,
        resource: Resource,
        obj: KubeObject | QuarantinedObject,
        reason: str,
        message: str,
        *,
        warning: bool,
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
            "type": "Warning" if warning else "Normal",
            "reason": reason,
            "message": message,
            "source": {"component": self._component},
        }


def _already_exists(error: ApiError) -> bool:
    return error.status == 409


async def report_unreadable(events: EventRecorder, quarantined: Callable[[], Iterable[QuarantinedObject]]) -> None:
    """Keep a Warning Event on each quarantined object, so that `kubectl describe` names the invalid fields."""
    reported: dict[tuple[Resource, str, str], tuple[str, float]] = {}
    clock = asyncio.get_running_loop().time
    while True:
        now = {}
        for entry in quarantined():
            place = entry.resource, entry.key, entry.uid
            message, at = reported.get(place, ("", 0.0))
            if entry.summary != message or clock() - at >= _REPEAT_SECONDS:
                events.record(entry.resource, entry, UNREADABLE, _unreadable(entry), warning=True)
                message, at = entry.summary, clock()
            now[place] = message, at
        reported = now
        await asyncio.sleep(_LOOK_EVERY)


def _unreadable(entry: QuarantinedObject) -> str:
    """Return the message for a quarantined object. The advice is left out if it would be truncated.

    It has no value, because the role `view` can read Events, even those of a custom resource that it cannot read.
    """
    entry = evolve(entry, problems=tuple(map(_without_value, entry.problems)))
    text = f"cannot be read and is withheld: {summarize(entry.problems, _name_field)}"
    advice = fix_commands.advice(entry).sentence(" ; ")
    whole = f"{text}. {advice}" if advice else text
    return whole if len(whole.encode()) <= _MESSAGE else text


def _without_value(problem: Problem) -> Problem:
    if isinstance(problem, KnownBadProblem):
        return problem  # its reason comes from the program
    # A fix command must still know whether the field exists, and whether it is an object.
    is_scalar = problem.value and not problem.value.startswith(("{", "["))
    return concealed(problem, MASK if is_scalar else problem.value, "")


def _name_field(problem: Problem) -> str:
    if not problem.path:
        return problem.reason if isinstance(problem, KnownBadProblem) else "the operator's log has the reason"
    text = f"{excerpt(problem.path_text)} is {'invalid' if problem.value else 'missing or invalid'}"
    return f"{text} (expected: {problem.expected})" if problem.expected else text
