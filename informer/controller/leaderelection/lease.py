"""Reads and writes the Lease of an election, over connections of its own. `leaderelection` decides when."""

from __future__ import annotations

import asyncio
import json
import logging
from collections import deque
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, TypeAlias

from informer.client.http import api_client, pool
from informer.client.http.single_request import request
from informer.client.lister_watcher import CallsApi
from informer.controller.leaderelection.clock import LeaseClock
from informer.core import logs
from informer.core.errors import ApiError, is_gone
from informer.core.resource import Resource

Record: TypeAlias = Mapping[str, Any]
"""The `spec` of a Lease: who holds it, since when, and for how long after each renewal."""

_LEASES = Resource("coordination.k8s.io", "v1", "leases", kind="Lease")
_RELEASE_AGAIN_SECONDS = 0.5


_log = logging.getLogger("informer.leaderelection")


class Lease:
    """The Lease as this process has read and written it. `on_reconnect` is called at the first answer after a failed request."""

    def __init__(
        self,
        api: CallsApi,
        namespace: str,
        name: str,
        identity: str,
        duration: int,
        request_timeout: float,
        on_reconnect: Callable[[], object],
    ) -> None:
        self._api = api
        self._idle_api: Any = None
        """A client whose last request was answered. Each request has a client to itself, so a failure closes no other's."""
        self._namespace, self._name = namespace, name
        self._identity, self._duration = identity, duration
        self.request_timeout = self._release_timeout = request_timeout
        self._on_reconnect = on_reconnect
        self.clock = LeaseClock()
        self._failing = False
        self._current: Mapping[str, Any] | None = None
        """The whole object as the server has it, empty if there is none; None if that is not known."""
        self._written: deque[Record] = deque(maxlen=100)
        """The last records of this process. Several, since one that was not answered may have arrived, or may still do so."""
        self._seen: tuple[Record, float] = ({}, 0.0)
        """The record of another process, and when it was seen first."""

    def __str__(self) -> str:
        return f"{self._namespace}/{self._name}"

    @property
    def holder(self) -> str:
        """The other process that had it last."""
        return str(self._seen[0].get("holderIdentity", ""))

    async def acquire(self) -> float | None:
        """Get it or renew it. Returns when that was sent, by `clock`; None while another process holds it.

        Raises:
            ApiError: Not known whether it is ours.
        """
        if self._current is None:
            self._current = await self.read_if_available()
            if self._current is None:
                return None
        before = self._current.get("spec") or {}
        now = _now()
        ours = before in self._written
        if ours:  # however many writes fail, they must not push out the record that the server has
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
        """Read it; returns None while another process holds it. That one's time counts from when its record is first read.

        Raises:
            ApiError: It could not be read.
        """
        current = await self._read()
        now = asyncio.get_running_loop().time()  # not earlier: the answer may have been slow
        record = current.get("spec") or {}
        if not record.get("holderIdentity") or record in self._written:
            return current
        if record != self._seen[0]:
            self._seen = (record, now)
        return current if now >= self._seen[1] + (record.get("leaseDurationSeconds") or 0) else None

    def abandon(self) -> None:
        """Leave it as it is, until it runs out."""
        self._written.clear()

    async def close(self) -> None:
        """Release it if it is ours, so that a standby need not wait."""
        clock, reason = asyncio.get_running_loop().time, "no answer"
        end = clock() + self._release_timeout
        try:
            async with asyncio.timeout_at(end):
                while self._written:
                    try:
                        if await self._release():
                            break
                    except ApiError as error:
                        # Also at the end, since a client whose own timeout fires then hides the cancellation.
                        if clock() >= end or (400 <= error.status < 500 and error.status != 429):
                            raise
                        reason = str(error)  # of a server that restarts or has too much to do
                        await asyncio.sleep(error.retry_after or _RELEASE_AGAIN_SECONDS)
        except (ApiError, TimeoutError) as error:
            text = "the lease %s was not released, and runs out in %d s: %s"
            with logs.working_for(api_client.server_of(self._api)):
                _log.warning(text, self, self._duration, str(error) or reason)
        finally:
            await self._disconnect(self._idle_api)

    async def _release(self) -> bool:
        """False if it has changed meanwhile: a renewal that was cancelled may still arrive."""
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
        api = api or await api_client.with_own_connections(self._api)
        path, answered = _LEASES.path(self._namespace, name), False
        try:
            with pool.without_queueing(api):  # it may be the program's own client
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
            else:  # certificates expire: the next request takes the caller's settings of that time
                await self._disconnect(api)
        return _decode(f"{method} lease {self}", text)

    async def _disconnect(self, api: Any) -> None:
        if api is not None and api is not self._api:
            await api.rest_client.close()


def _now() -> str:
    """As Go writes a MicroTime."""
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _decode(what: str, text: bytes) -> Mapping[str, Any]:
    try:
        lease = json.loads(text)
    except ValueError:
        lease = None
    if not isinstance(lease, dict) or lease.get("kind") != "Lease":
        raise ApiError(f"{what}: the answer is not a Lease", reason="UnreadableAnswer")
    return lease
