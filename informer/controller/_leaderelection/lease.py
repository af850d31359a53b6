"""Reads and writes the Lease of an election over dedicated connections. `elector.py` decides when to do so."""

import asyncio
import json
import logging
from collections import deque
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from informer._client.http import pool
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


class Lease:
    """One candidate's view of the Lease.

    `on_reconnect` is called when a request succeeds after a failed one. A 404 or 409 counts as a success here.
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
        self._identity, self._duration = identity, duration
        self.request_timeout = self._release_timeout = request_timeout
        self._on_reconnect = on_reconnect
        self.clock = LeaseClock()
        self._failing = False
        self._current: Mapping[str, Any] | None = None
        """The Lease as the server has it: empty if it does not exist, and None if it must be read again."""
        self._written: deque[Record] = deque(maxlen=100)
        """The records that this process sent recently. A write that got no response may still have been stored."""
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
        if self._current is None:
            self._current = await self.read_if_available()
            if self._current is None:
                return None
        before = self._current.get("spec") or {}
        now = _now()
        ours = before in self._written
        # Append the stored record again, so that many failed writes cannot push it out of the bounded history.
        if ours:
            self._written.append(before)
        record = {
            "holderIdentity": self._identity,
            "leaseDurationSeconds": self._duration,
            "acquireTime": before["acquireTime"] if ours else now,
            "renewTime": now,
            "leaseTransitions": (before.get("leaseTransitions") or 0) + (0 if ours or not self._current else 1),
        }
        sent_at = self.clock()
        await self._write(record)
        return sent_at

    async def read_if_available(self) -> Mapping[str, Any] | None:
        """Read the Lease, and return None if another process holds it and it has not expired.

        Otherwise return the Lease, or an empty mapping if it does not exist. Another holder's duration is counted
        from the time at which we first saw its current record.

        Raises:
            ApiError: The Lease could not be read.
        """
        current = await self._read()
        # Take the time after the response, so that a slow response cannot shorten the holder's term.
        now = asyncio.get_running_loop().time()
        record = current.get("spec") or {}
        if not record.get("holderIdentity") or record in self._written:
            return current
        if record != self._seen[0]:
            self._seen = (record, now)
            # Our earlier writes have been overwritten or will get a conflict, so `close` has nothing to release.
            self._written.clear()
        return current if now >= self._seen[1] + (record.get("leaseDurationSeconds") or 0) else None

    def abandon(self) -> None:
        """Forget that the Lease is ours, so that `close` lets it expire instead of releasing it."""
        self._written.clear()

    async def close(self) -> None:
        """Release the Lease if it is ours, so that a standby can take over at once, and close the connections."""
        clock, reason = asyncio.get_running_loop().time, "no answer"
        end = clock() + self._release_timeout
        try:
            async with asyncio.timeout_at(end):
                while self._written:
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
        if self._current is None:
            self._current = await self._read()
        record = self._current.get("spec") or {}
        if record in self._written:
            now = _now()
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
        self._written.append(record)
        body = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": lease["metadata"] if lease else {"name": self._name, "namespace": self._namespace},
            "spec": record,
        }
        answer = await (self._request("PUT", self._name, body) if lease else self._request("POST", None, body))
        self._written.append(answer.get("spec") or {})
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
            if answered and self._failing:
                self._failing = False
                self._on_reconnect()
            if answered and self._idle_api is None:
                self._idle_api = api
                self._idle_original = original
            else:  # The next request creates a new client, which also picks up any renewed certificate.
                await self._disconnect(api)
        return _decode(f"{method} lease {self}", text)

    async def _disconnect(self, api: Transport | None) -> None:
        if api is not None and api is not self._api:
            await api.close()


def _now() -> str:
    """Return the current time in the format of Kubernetes's MicroTime."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _decode(what: str, text: bytes) -> Mapping[str, Any]:
    try:
        lease = json.loads(text)
    except ValueError:
        lease = None
    if not isinstance(lease, dict) or lease.get("kind") != "Lease":
        raise ApiError(f"{what}: the answer is not a Lease", reason="UnreadableAnswer")
    return lease
