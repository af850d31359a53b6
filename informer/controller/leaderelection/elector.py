"""Leader election: of several processes one works, and another takes over when it ends or cannot be reached.

>>> from informer import Resource
>>> from informer.controller import LeaderElector
>>> from informer.testing import FakeApiServer, run
>>> async def main() -> None:
...     async with FakeApiServer([Resource.parse("leases.v1.coordination.k8s.io")]) as server, server.api_client() as api_client:
...         async with LeaderElector(api_client, "website-operator").lead() as leadership:
...             print("only one process at a time is in here")
...             leadership.check()  # right before each write
>>> run(main())
only one process at a time is in here

They meet at a Lease of the API server. Its record is that of client-go, so a program in Go may be another candidate.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import secrets
import socket
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Protocol

from informer.client.http import api_client
from informer.client.lister_watcher import CallsApi
from informer.controller.leaderelection.blocking import BlockedLoop
from informer.controller.leaderelection.clock import LeaseClock
from informer.controller.leaderelection.lease import Lease
from informer.controller.names import require_lease_name
from informer.core import logs
from informer.core.errors import ApiError, InformerError
from informer.core.resource import require_namespace
from informer.core.tasks import TaskGroup, create_task

_NAMESPACE_FILE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")

_log = logging.getLogger("informer.leaderelection")


class NotLeaderError(InformerError):
    """The lease was lost, or may have been by the clock of this process."""


class Leadership(Protocol):
    """One uninterrupted time as the leader."""

    def check(self) -> None:
        """Raise unless this process is the only leader at this moment; to be called right before each write.

        Code that was held up, by a blocked event loop, a stopped process or a suspended machine, goes on for some steps before it is cancelled. This
        sends no request and works in any thread.

        Raises:
            NotLeaderError: The lease was not renewed in time, another process holds it, or `lead` is over.
        """

    def keep_lease(self) -> None:
        """Do not release the lease at the end but let it run out: something that cannot be ended may still write."""


class LeaderElector:
    """Waits for a Lease, renews it while the body of `lead` runs, and releases it at the end.

    A leader that could not renew for `renew_deadline` seconds is cancelled; a standby takes over once it has seen no renewal for
    `lease_duration`. If the body has not ended halfway between the two, the process is ended: no leader is better than two.
    Only the time that passes counts, so the clocks of the machines may differ.

    It needs the verbs get, create and update for `leases` of `coordination.k8s.io` in the namespace.

    Args:
        api: The client, of `kubernetes_asyncio` or of `kubernetes.aio`. The lease has connections of its own.
        name: Of the Lease: one for all candidates, and for nothing else.
        namespace: Of the Lease; by default the pod's own, or `default` outside of a cluster.
        identity: Of this process in the Lease; by default the host name and a random part.
        lease_duration: In whole seconds.
        renew_deadline: In seconds from the last renewal; shorter than `lease_duration`.
        retry_period: Seconds from one renewal, or attempt of a standby, to the next.
        on_fatal: Called from a thread, with the reason, in place of ending the process.

    Raises:
        ValueError: The durations do not fit together, no Lease can have this name, or the identity is empty.
        TypeError: The client is one that blocks.
    """

    def __init__(
        self,
        api: CallsApi,
        name: str,
        *,
        namespace: str = "",
        identity: str | None = None,
        lease_duration: int = 15,
        renew_deadline: float = 10.0,
        retry_period: float = 2.0,
        on_fatal: Callable[[str], object] = lambda _reason: os._exit(1),
    ) -> None:
        require_namespace(namespace)
        require_lease_name(name)
        if identity is not None and not identity.strip():
            raise ValueError("an empty identity means that nobody holds the lease; leave it out to get one")
        if not (0 < retry_period * 1.2 < renew_deadline < lease_duration < math.inf):
            raise ValueError(
                "the durations must be 0 < retry_period * 1.2 < renew_deadline < lease_duration, not"
                f" {retry_period}, {renew_deadline} and {lease_duration}"
            )
        if lease_duration != int(lease_duration):
            raise ValueError(f"lease_duration must be whole seconds, as in a Lease, not {lease_duration}")
        self.identity = identity or f"{socket.gethostname()}_{secrets.token_hex(4)}"
        self._api = api_client.find_api_client(api)
        self._name = name
        self._namespace = namespace or _own_namespace()
        self._lease_duration = int(lease_duration)
        self._renew_deadline = renew_deadline
        self._retry_period = retry_period
        self._on_fatal = on_fatal
        self._on_reconnect: Callable[[], object] = lambda: None
        self._gives_way: Callable[[], bool] = lambda: False

    def __repr__(self) -> str:
        return f"LeaderElector({self._namespace}/{self._name}, identity={self.identity!r})"

    @asynccontextmanager
    async def lead(self) -> AsyncIterator[Leadership]:
        """Wait until this process is the leader, and stay it until the body ends. One request each `retry_period`.

        Raises:
            NotLeaderError: The lease was lost and the body cancelled. The process should end then: what the body has started in
                threads may still be at work.
        """
        lease = self._lease()
        try:
            with logs.working_for(api_client.server_of(self._api)):
                renewed_at = await self._acquire(lease)
            async with self._hold(lease, renewed_at) as leadership:
                yield leadership
        finally:
            await lease.close()

    async def _stand_by(
        self,
        *,
        until: Callable[[], Awaitable[object]],
        gives_way: Callable[[], bool],
        on_reconnect: Callable[[], object],
    ) -> None:
        """Read the lease each `retry_period` without taking it, until a manager is ready to lead.

        From now on, also in `lead`, the first answer after a failed request calls `on_reconnect`. While `gives_way` is
        true, other candidates get the first chance at a lease that has become free.
        """
        self._on_reconnect, self._gives_way = on_reconnect, gives_way
        lease = self._lease()

        async def poll() -> None:
            while not polling.cancelling():  # a client whose own timeout fires may hide the cancellation
                await asyncio.sleep(self._retry_period)
                with suppress(ApiError):
                    await lease.read_if_available()

        try:
            async with TaskGroup() as group:
                polling = group.create_task(poll(), name=f"read the lease {lease}")
                await until()
                polling.cancel()
        finally:
            await lease.close()

    def _lease(self) -> Lease:
        timeout = self._renew_deadline / 2
        return Lease(
            self._api, self._namespace, self._name, self.identity, self._lease_duration, timeout, self._on_reconnect
        )

    async def _acquire(self, lease: Lease) -> float:
        """Wait for the lease; returns when the request was sent that got it."""
        clock, reported = lease.clock, ""
        while True:
            started = clock()
            try:
                sent_at = await lease.acquire() if await self._has_turn(lease) else None
            except ApiError as error:
                level = logging.DEBUG if error.status == 409 else logging.WARNING  # 409: another standby was faster
                reason = str(error)
            else:
                if sent_at is not None and clock() < sent_at + self._renew_deadline:
                    _log.info("%s got the lease %s", self.identity, lease)
                    return sent_at
                level, reason = logging.INFO, f"{lease.holder!r} holds it"
            if reason != reported:
                _log.log(level, "%s waits for the lease %s: %s", self.identity, lease, reason)
                reported = reason
            await asyncio.sleep(started + self._retry_period - clock())

    async def _has_turn(self, lease: Lease) -> bool:
        """True when this candidate may try for the lease. One that gives way first lets every other standby ask for it."""
        if not self._gives_way():
            return True
        free = await lease.read_if_available()
        if free:  # if there is no Lease at all, no other candidate is waiting
            await asyncio.sleep(2 * self._retry_period)
        return free is not None

    @asynccontextmanager
    async def _hold(self, lease: Lease, sent_at: float) -> AsyncIterator[Leadership]:
        """Renew the lease while the body runs, and cancel the body when it is lost."""
        leadership = _Leadership(
            f"the lease {lease}", lease.clock, self._renew_deadline, self._lease_duration, self._on_fatal
        )
        renewals = create_task(self._keep_renewing(lease, leadership, sent_at), name=f"renew the lease {lease}")
        try:
            async with leadership.timeout:
                leadership.renewed(sent_at)
                yield leadership
        except Exception as error:
            if leadership.lost:
                # Of a body that was only cancelled, as most are, the causes would be two long tracebacks that say nothing.
                only_cancelled = isinstance(error.__cause__, asyncio.CancelledError)
                raise NotLeaderError(leadership.reason) from (None if only_cancelled else error)
            raise
        finally:
            leadership.end()
            renewals.cancel()
            if leadership.lost or leadership.keeps_lease:
                lease.abandon()  # before the next line, in which this may be cancelled again
            await asyncio.wait([renewals])
        if leadership.lost:  # the body has swallowed its cancellation
            raise NotLeaderError(leadership.reason)

    async def _keep_renewing(self, lease: Lease, leadership: _Leadership, sent_at: float | None) -> None:
        """Renew until another process has the lease, or until this is cancelled."""
        # Attempts overlap, so none has to be cut short: after a stall, the oldest is the first to be answered.
        lease.request_timeout = self._renew_deadline
        with logs.working_for(api_client.server_of(self._api)):
            while sent_at is not None:
                await asyncio.sleep(sent_at + self._retry_period - lease.clock())
                sent_at = await self._renew(lease, leadership)
                if sent_at is not None:
                    leadership.renewed(sent_at)
        leadership.lose(f"{lease.holder!r} holds it")

    async def _renew(self, lease: Lease, leadership: _Leadership) -> float | None:
        """Try `lease.acquire()` until one attempt has a result, more often as the deadline comes closer.

        Attempts overlap. Waiting for one would use up the deadline on a dead connection, and cutting it short would fail on a slow
        server. The resource version lets only one of them write.
        """
        result: asyncio.Future[float | None] = asyncio.get_running_loop().create_future()

        def report(reason: str) -> None:
            if reason != leadership.last_error and not result.done():
                _log.warning("%s could not renew the lease %s, and tries again: %s", self.identity, lease, reason)
                leadership.last_error = reason

        async def attempt() -> None:
            try:
                sent_at = await lease.acquire()
            except Exception as error:  # noqa: BLE001 - only the deadline ends the attempts
                report(str(error))
            else:
                if not result.done():
                    result.set_result(sent_at)

        async with TaskGroup() as group:
            attempts = []
            while not result.done():
                leadership.notice_suspension()
                if leadership.seconds_left > 0:
                    attempts.append(group.create_task(attempt(), name=f"request for the lease {lease}"))
                delay = min(self._retry_period, max(leadership.seconds_left / 2, self._retry_period / 16))
                await asyncio.wait([result], timeout=delay)
                if leadership.seconds_left < self._renew_deadline / 2:
                    report(leadership.last_error or "no answer")
            for task in attempts:
                task.cancel()
        return result.result()


class _Leadership:
    """Ends the body in two steps: cancels it when the lease may be lost, and ends the process if that does not help.

    Attributes:
        timeout: Cancels the body, which runs inside it.
        last_error: Why the last renewal failed.
        keeps_lease: It is not released at the end.
    """

    def __init__(
        self,
        lease: str,
        clock: LeaseClock,
        renew_deadline: float,
        lease_duration: float,
        on_fatal: Callable[[str], object],
    ) -> None:
        self._lease = lease
        self._renew_deadline = renew_deadline
        # Halfway to the moment when a standby takes over, since the clock of its machine may be faster.
        self._grace = (lease_duration - renew_deadline) / 2
        self._on_fatal = on_fatal
        self._clock = clock
        self._suspended = clock.suspended  # when the timers were set
        self._valid_until = -math.inf
        self._watchdog = Watchdog(self._end_process)
        self._blocked = BlockedLoop(renew_deadline / 10)
        self._at_deadline = Watchdog(self._find_culprit)
        self.timeout = asyncio.timeout(None)
        self.last_error = ""
        self.keeps_lease = False
        self._taken = ""

    @property
    def lost(self) -> bool:
        """The body was cancelled."""
        return self.timeout.expired()

    @property
    def reason(self) -> str:
        """The reason why this process leads no longer."""
        error = f" ({self.last_error})" if self.last_error else ""
        if (suspended := self._clock.suspended - self._suspended) >= 1:
            error += f", and the machine was suspended for {suspended:.0f} s"
        if blocked := self._blocked.describe():
            error += f", and {blocked}. Call what blocks with asyncio.to_thread"
        return f"{self._lease} was lost: " + (self._taken or f"not renewed for {self._renew_deadline:g} s{error}")

    @property
    def seconds_left(self) -> float:
        """The time until the renew deadline."""
        return self._valid_until - self._clock()

    def check(self) -> None:
        """See `Leadership`."""
        if self.seconds_left <= 0:
            raise NotLeaderError(self.reason)

    def keep_lease(self) -> None:
        """See `Leadership`."""
        self.keeps_lease = True

    def renewed(self, sent_at: float) -> None:
        """Go on: the API server has the renewal that was sent at this time."""
        self.notice_suspension()
        if not self.lost and not self._taken:
            self.last_error = ""
            self._blocked.forget()
            self._end_at(sent_at + self._renew_deadline)

    def notice_suspension(self) -> None:
        """Cancel the body if the deadline has passed while the timers stood still."""
        if self._clock.suspended > self._suspended and -math.inf < self.seconds_left <= 0 and not self._taken:
            self.lose(f"the machine was suspended for {self._clock.suspended - self._suspended:.0f} s")

    def lose(self, taken: str) -> None:
        """Cancel the body now."""
        if not self.lost:
            self._taken = taken
            self._end_at(self._clock())

    def _end_at(self, time: float) -> None:
        self._valid_until, self._suspended = time, self._clock.suspended
        self.timeout.reschedule(time - self._suspended)
        self._at_deadline.set(time - self._clock())
        self._watchdog.set(time + self._grace - self._clock())

    def end(self) -> None:
        """The body has ended."""
        self._valid_until = -math.inf
        if not self.lost:
            self._taken = "it was given back"
        self._watchdog.cancel()
        self._at_deadline.cancel()
        self._blocked.stop()

    def _find_culprit(self) -> None:
        if -self.seconds_left < self._grace / 2:  # else this thread was held up as well, and what runs now is by chance
            self._blocked.find_culprit()

    def _end_process(self) -> None:
        reason = f"{self.reason}. What ran under the lease did not end in {self._grace:g} s: this process ends"
        # Not in this thread: it would wait for ever if the code that blocks the event loop holds the lock of a log handler.
        announcement = threading.Thread(target=_log.critical, args=(reason,), daemon=True)
        announcement.start()
        announcement.join(self._grace / 2)
        self._on_fatal(reason)


class Watchdog:
    """Calls a function when its time is up, from a thread of its own: a blocked event loop fires no timer."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function = function
        self._end: float | None = math.inf
        self._changed = threading.Condition()
        threading.Thread(target=self._watch, name="watchdog of a lease", daemon=True).start()

    def set(self, seconds: float) -> None:
        """Call it in so many seconds, and not at the time set before."""
        with self._changed:
            self._end = time.monotonic() + seconds
            self._changed.notify()

    def cancel(self) -> None:
        """Never call it."""
        with self._changed:
            self._end = None
            self._changed.notify()

    def _watch(self) -> None:
        with self._changed:
            while self._end is not None and (left := self._end - time.monotonic()) > 0:
                self._changed.wait(min(left, threading.TIMEOUT_MAX))
            if self._end is None:
                return
        self._function()


def _own_namespace() -> str:
    try:
        return _NAMESPACE_FILE.read_text().strip() or "default"
    except OSError:
        return "default"
