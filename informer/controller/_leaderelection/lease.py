"""Reads and writes the Lease of an election over dedicated connections. `elector.py` decides when to do so."""

import asyncio
import json
import logging
import threading
from collections import deque
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from informer._client.http import pool
from informer._client.http.direct import Route
from informer._client.http.single_request import request
from informer._client.http.transport import Transport
from informer._core import logs
from informer._core.errors import ApiError, is_gone
from informer._core.resource import Resource
from informer.controller._leaderelection.clock import LeaseClock

type Record = Mapping[str, Any]
"""The `spec` of a Lease, with its holder, its duration, and the times of acquisition and renewal."""

_LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
_RELEASE_AGAIN_SECONDS = 0.5


_log = logging.getLogger("informer.leaderelection")


class OwnRecords:
    """The records that this process sent recently. A write that got no response may still have been stored.

    The event loop and the thread of a `StandIn` both use this class, so it has a lock.

    Attributes:
        extensions: The number of writes that the thread has begun. What the loop has read before one is outdated.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._records: deque[Record] = deque(maxlen=100)
        self.extensions = 0

    def __bool__(self) -> bool:
        with self._lock:
            return bool(self._records)

    def __contains__(self, record: Record) -> bool:
        with self._lock:
            return record in self._records

    def add(self, record: Record) -> None:
        """Remember a record. Call this before it is sent."""
        with self._lock:
            self._records.append(record)

    def add_extension(self, stored: Record, extension: Record) -> None:
        """Remember the record that the thread is about to send, and the stored one, in case that write fails."""
        with self._lock:
            self._records.extend([stored, extension])
            self.extensions += 1

    def clear(self) -> None:
        """Forget all records."""
        with self._lock:
            self._records.clear()


class Lease:
    """One candidate's view of the Lease.

    `on_reconnect` is called when a request succeeds after a failed one. A 404 or 409 counts as a success here.

    Attributes:
        identity: This process's `holderIdentity`.
        path: The URL path of the Lease.
        own_records: The records that this process sent recently.
        route: How the latest request reached the server, or None if only the client itself can repeat that.
    """

    def __init__(
        self,
        api: Transport,
        namespace: str,
        name: str,
        identity: str,
        duration: int,
        request_timeout: float,
        on_reconnect: Callable[[], object],
    ) -> None:
        self._api = api
        self._idle_api: Transport | None = None
        """An idle client to reuse. Concurrent requests use separate clients, so that a failure only closes its own."""
        self._idle_original: Transport | None = None
        """The client of which `_idle_api` is a copy."""
        self._namespace, self._name = namespace, name
        self.identity, self._duration = identity, duration
        self.request_timeout = self._release_timeout = request_timeout
        self._on_reconnect = on_reconnect
        self.clock = LeaseClock()
        self._failing = False
        self._current: Mapping[str, Any] | None = None
        """The Lease as the server has it: empty if it does not exist, and None if it must be read again."""
        self._extensions = 0
        """The value of `own_records.extensions` when `_current` was last checked."""
        self._is_abandoned = False
        self.path = _LEASES.path(namespace, name)
        self.own_records = OwnRecords()
        self.route: Route | None = None
        self._seen: tuple[Record, float] = ({}, 0.0)
        """The latest record of another holder, and the time at which we first saw it."""

    def __str__(self) -> str:
        return f"{self._namespace}/{self._name}"

    @property
    def holder(self) -> str:
        """The identity of the other process that was last seen holding the Lease."""
        return str(self._seen[0].get("holderIdentity", ""))

    async def acquire(self) -> float | None:
        """Acquire or renew the Lease. Return the `clock` time before the write, or None if another process holds it.

        Raises:
            ApiError: A request failed, so it is unknown whether this process holds the Lease.
        """
        self._forget_outdated()
        if self._current is None:
            self._current = await self.read_if_available()
            if self._current is None:
                return None
        before = self._current.get("spec") or {}
        now = micro_time()
        ours = before in self.own_records
        # Append the stored record again, so that many failed writes cannot push it out of the bounded history.
        if ours:
            self.own_records.add(before)
        record = {
            "holderIdentity": self.identity,
            "leaseDurationSeconds": self._duration,
            "acquireTime": before["acquireTime"] if ours else now,
            "renewTime": now,
            "leaseTransitions": (before.get("leaseTransitions") or 0) + (0 if ours or not self._current else 1),
        }
        sent_at = self.clock()
        await self._write(record)
        return sent_at

    def _forget_outdated(self) -> None:
        """Forget `_current` if the thread has written since."""
        if self._extensions != self.own_records.extensions:
            self._extensions = self.own_records.extensions
            self._current = None

    async def read_if_available(self) -> Mapping[str, Any] | None:
        """Read the Lease, and return None if another process holds it and it has not expired.

        Otherwise return the Lease, or an empty mapping if it does not exist. Another holder's duration is counted
        from the time at which we first saw its current record.

        Raises:
            ApiError: The Lease could not be read.
        """
        extensions = self.own_records.extensions
        current = await self._read()
        if extensions != self.own_records.extensions:  # After a long block, we may no longer know this record as ours.
            raise ApiError(f"GET lease {self}: the answer is outdated", status=409, reason="Conflict")
        # Take the time after the response, so that a slow response cannot shorten the holder's term.
        now = asyncio.get_running_loop().time()
        record = current.get("spec") or {}
        if not record.get("holderIdentity") or record in self.own_records:
            return current
        if record != self._seen[0]:
            self._seen = (record, now)
            # Our earlier writes have been overwritten or will get a conflict, so `close` has nothing to release.
            self.own_records.clear()
        return current if now >= self._seen[1] + (record.get("leaseDurationSeconds") or 0) else None

    def abandon(self) -> None:
        """Make `close` let the Lease expire instead of releasing it."""
        self._is_abandoned = True

    async def close(self) -> None:
        """Release the Lease if it is ours, so that a standby can take over at once, and close the connections."""
        clock, reason = asyncio.get_running_loop().time, "no answer"
        end = clock() + self._release_timeout
        try:
            async with asyncio.timeout_at(end):
                while self.own_records and not self._is_abandoned:
                    try:
                        if await self._release():
                            break
                    except ApiError as error:
                        # Check the deadline here too, because the client can swallow the cancellation if its own
                        # timeout fires at the same moment.
                        if clock() >= end or (400 <= error.status < 500 and error.status != 429):
                            raise
                        reason = str(error)  # The server is restarting or overloaded, so try again.
                        await asyncio.sleep(error.retry_after or _RELEASE_AGAIN_SECONDS)
        except (ApiError, TimeoutError) as error:
            text = "the lease %s was not released, and runs out in %d s: %s"
            with logs.working_for(self._api.server):
                _log.warning(text, self, self._duration, str(error) or reason)
        finally:
            await self._disconnect(self._idle_api)

    async def _release(self) -> bool:
        """Try once to release the Lease. Return False after a conflict, which a cancelled renewal can cause by arriving
        late.
        """
        self._forget_outdated()
        if self._current is None:
            self._current = await self._read()
        record = self._current.get("spec") or {}
        if record in self.own_records:
            now = micro_time()
            released = {"holderIdentity": "", "leaseDurationSeconds": 1, "acquireTime": now, "renewTime": now}
            try:
                await self._write({**record, **released})
            except ApiError as error:
                if error.status == 409:
                    return False
                raise
        return True

    async def _read(self) -> Mapping[str, Any]:
        try:
            return await self._request("GET", self._name)
        except ApiError as error:
            if is_gone(error):
                return {}
            raise

    async def _write(self, record: Record) -> None:
        lease, self._current = self._current, None
        assert lease is not None
        self.own_records.add(record)
        body = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": lease["metadata"] if lease else {"name": self._name, "namespace": self._namespace},
            "spec": record,
        }
        answer = await (self._request("PUT", self._name, body) if lease else self._request("POST", None, body))
        self.own_records.add(answer.get("spec") or {})
        self._current = answer

    async def _request(self, method: str, name: str | None, body: Any = None) -> Mapping[str, Any]:
        api, self._idle_api = self._idle_api, None
        original = self._api.current
        # If the program has meanwhile asked for a lazy `ApiClient`, that client's headers apply to the Lease too.
        if original is not self._idle_original:
            await self._disconnect(api)
            api = None
        api = api or await self._api.with_own_connections()
        path, answered = _LEASES.path(self._namespace, name), False
        try:
            # If the client could not be copied, its pool is shared with other requests.
            with pool.without_queueing(api):
                text = await request(api, method, path, body=body, timeout=self.request_timeout)
            answered = True
        except ApiError as error:
            answered = error.status in {404, 409}
            if not answered:
                self._failing = True
            raise
        finally:
            self.route = None if api is self._api else api.route()
            if answered and self._failing:
                self._failing = False
                self._on_reconnect()
            if answered and self._idle_api is None:
                self._idle_api = api
                self._idle_original = original
            else:  # The next request creates a new client, which also picks up any renewed certificate.
                await self._disconnect(api)
        return decode_lease(f"{method} lease {self}", text)

    async def _disconnect(self, api: Transport | None) -> None:
        if api is not None and api is not self._api:
            await api.close()


def micro_time() -> str:
    """Return the current time in the format of Kubernetes's MicroTime."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def decode_lease(what: str, text: bytes) -> Mapping[str, Any]:
    """Parse the response to the request `what`, or raise ApiError if it is not a Lease."""
    try:
        lease = json.loads(text)
    except ValueError:
        lease = None
    if not isinstance(lease, dict) or lease.get("kind") != "Lease":
        raise ApiError(f"{what}: the answer is not a Lease", reason="UnreadableAnswer")
    return lease
