"""Events about objects, as `kubectl describe` shows them."""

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
from attrs import define

from informer.client.http.single_request import request
from informer.client.lister_watcher import CallsApi
from informer.controller.failures import is_namespace_terminating
from informer.core.errors import ApiError
from informer.core.objects import KubeObject
from informer.core.problems import excerpt
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.listerwatcher import timeouts

_log = logging.getLogger("informer.events")

EVENTS = Resource("", "v1", "events", kind="Event")
UNREADABLE = "Unreadable"
"""The reason of the Event about an object that is withheld."""
BURST = 25
"""So many Events about one object at once; then one every `REFILL_SECONDS`. client-go's figures."""
REFILL_SECONDS = 300.0
_MESSAGE = 1000  # characters; the API server refuses more than 1024 bytes
_KNOWN = 4096  # objects and messages that are remembered
_SPACING = 0.1  # seconds between two Events, so that a thousand bad objects do not load the server
_LOG_EVERY = 600.0
_LOOK_EVERY = 10.0
_REPEAT_SECONDS = 1800.0  # the server forgets an Event an hour after its last update


@define
class _Series:
    """One Event: an object, a reason and a message."""

    resource: Resource
    event: dict[str, Any]
    unwritten: int = 0
    written: int = 0


@define
class _Allowance:
    """The number of Events that there may still be about one object."""

    left: float
    at: float


class EventRecorder:
    """Writes Events in the background. One that repeats is counted up, and a failure to write one disturbs nothing else.

    It needs the verbs `create` and `patch` for `events` in the namespaces of the objects, and in `default` for
    cluster-scoped ones. Without them it logs so and drops what it was given.

    Args:
        api: The client.
        component: Who reports; `kubectl describe` shows it as "From".
        kind_of: Returns the kind of a resource, by which `kubectl describe` finds the Event.
        now: The wall clock, as an aware datetime.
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
        self._allowances: OrderedDict[str, _Allowance] = OrderedDict()
        self._unwritten: asyncio.Queue[_Series] = asyncio.Queue(_KNOWN)
        self._logged_at = float("-inf")

    def record(
        self, resource: Resource, obj: KubeObject | QuarantinedObject, reason: str, message: str, *, warning: bool
    ) -> None:
        """Report something about an object. It never waits and never raises.

        Args:
            resource: What the object is.
            obj: The object.
            reason: One word in CamelCase.
            message: A sentence; a long one is cut.
            warning: Of type Warning instead of Normal.
        """
        if not self._is_allowed(obj.uid or obj.key):
            return
        text = message.encode("utf-8", "replace")  # half a character must not fail the run
        message = excerpt(text.decode(), _MESSAGE - 30) if len(text) > _MESSAGE else text.decode()
        parts = (str(resource), obj.key, obj.uid, self._component, reason, message)
        digest = hashlib.sha256("\0".join(parts).encode("utf-8", "replace")).hexdigest()[:16]
        series = self._series.get(digest)
        if series is None:
            slug = re.sub(r"[^a-z0-9-]+", "-", obj.name.lower()).strip("-")[:200].rstrip("-")
            name = f"{slug or resource.plural}.{digest}"  # the same after a restart, which then counts the Event up
            series = self._series[digest] = _Series(
                resource, self._event(name, resource, obj, reason, message, warning=warning)
            )
            if len(self._series) > _KNOWN:
                self._series.popitem(last=False)
        self._series.move_to_end(digest)
        if not series.unwritten:
            if self._unwritten.full():  # more than can be written, or the server is away
                return
            self._unwritten.put_nowait(series)
        series.unwritten += 1

    def _is_allowed(self, uid: str) -> bool:
        now = asyncio.get_running_loop().time()
        allowance = self._allowances.get(uid) or _Allowance(BURST, now)
        allowance.left = min(BURST, allowance.left + (now - allowance.at) / REFILL_SECONDS)
        allowance.at = now
        self._allowances[uid] = allowance
        self._allowances.move_to_end(uid)
        if len(self._allowances) > _KNOWN:
            self._allowances.popitem(last=False)
        if allowance.left < 1:
            return False
        allowance.left -= 1
        return True

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            series = await self._unwritten.get()
            count, series.unwritten = series.unwritten, 0
            try:
                await self._write(series, count)
            except Exception as error:  # noqa: BLE001 - an Event must not stop the others
                self._log_failure(error)
            self._unwritten.task_done()
            await asyncio.sleep(_SPACING)

    async def flush(self, seconds: float) -> None:
        """Return once everything is written, or after so many seconds."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._unwritten.join()

    async def _write(self, series: _Series, count: int) -> None:
        event = series.event
        namespace, name = event["metadata"]["namespace"], event["metadata"]["name"]
        stamp = self._stamp()
        if not series.written:
            event["involvedObject"]["kind"] = await self._kind_of(series.resource)
            event |= {"count": count, "firstTimestamp": stamp, "lastTimestamp": stamp}
            if await self._send("POST", EVENTS.path(namespace), event, unless=409) is not None:
                series.written = count
                return
            # Its count is in the answer to any PATCH, and so no role needs `get` for this rare case.
            known = await self._send("PATCH", EVENTS.path(namespace, name), {"lastTimestamp": stamp}, unless=404)
            series.written = known.get("count") or 1 if known is not None else 0
        patch = {"count": series.written + count, "lastTimestamp": stamp}
        if await self._send("PATCH", EVENTS.path(namespace, name), patch, unless=404) is not None:
            series.written += count
        else:  # the server forgets Events after an hour
            event |= {"count": count, "firstTimestamp": stamp, "lastTimestamp": stamp}
            await self._send("POST", EVENTS.path(namespace), event, unless=409)
            series.written = count

    async def _send(self, method: str, path: str, body: dict[str, Any], *, unless: int) -> dict[str, Any] | None:
        """The object that the server answers with; None for that one status."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            answer = await request(self._api, method, path, body=body, content_type=kind, timeout=timeouts.EVENT)
        except ApiError as error:
            if error.status == unless:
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


async def report_unreadable(events: EventRecorder, quarantined: Callable[[], Iterable[QuarantinedObject]]) -> None:
    """Keep an Event on each object that cannot be read, so that `kubectl describe` says what the log says."""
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
    text = f"cannot be read and is withheld: {entry.summary}"
    commands = " ; ".join(entry.fix_commands())
    whole = f"{text}. To fix it, run: {commands}" if commands else text
    return whole if len(whole.encode()) <= _MESSAGE else text
