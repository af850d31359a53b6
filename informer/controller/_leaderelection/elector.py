"""Leader election: one of several processes is active, and another takes over if it exits or becomes unreachable.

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

The candidates compete for a Lease, which has the same format as client-go's, so a Go program can be one of them.
"""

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
from datetime import timedelta
from pathlib import Path
from typing import Protocol

from informer._client.http.api_client import find_api_client
from informer._client.http.transport import CallsApi
from informer._core import logs
from informer._core.arguments import require_string
from informer._core.errors import ApiError, InformerError
from informer._core.resource import require_namespace
from informer._core.seconds import as_seconds
from informer._core.tasks import TaskGroup, create_task
from informer._core.timers import VirtualTime
from informer.controller._leaderelection.blocking import BlockedLoop
from informer.controller._leaderelection.clock import LeaseClock
from informer.controller._leaderelection.lease import Lease
from informer.controller._names import require_lease_name

_NAMESPACE_FILE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")

_log = logging.getLogger("informer.leaderelection")


class NotLeaderError(InformerError):
    """The process is no longer the leader, or cannot be sure that it is because its renew deadline has passed."""


class Leadership(Protocol):
    """One uninterrupted term as the leader. `LeaderElector.lead` yields it."""

    def check(self) -> None:
        """Raise unless this process is still the leader. Call this immediately before each write.

        After a pause, such as a blocked event loop, a stopped process or a suspended machine, code can run for a few
        more steps before it is cancelled. This check closes that gap. It sends no request and can be called from any
        thread.

        Raises:
            NotLeaderError: The Lease was not renewed in time, another process holds it, or the `lead` block has
                ended.
        """

    def keep_lease(self) -> None:
        """Let the Lease expire at the end of the term, instead of releasing it.

        Call this if work that cannot be cancelled, such as a thread, may still write after the `lead` block ends.
        """


def has_ended(leadership: Leadership) -> bool:
    """Return whether a term is over. If it is not, a `NotLeaderError` must have come from another elector."""
    try:
        leadership.check()
    except NotLeaderError:
        return True
    return False


def _exit_process(_reason: str) -> None:
    os._exit(1)


class LeaderElector:
    """Elects one leader among several processes, using a Lease that is compatible with client-go's.

    `lead` waits for the Lease, renews it while its block runs, and releases it afterwards. If the leader cannot
    renew the Lease for `renew_deadline` seconds, its block is cancelled. A standby takes over once it has seen no
    renewal for `lease_duration` seconds. If the cancelled block is still running halfway between those two times,
    the process is terminated, so that it cannot act as a second leader. A call that holds the GIL delays that until it
    returns. Only elapsed time is measured, so clock skew between machines does not matter.

    Do not delete a Lease that is held. As in client-go, a standby may then create a new Lease at once, and there are two
    leaders for a few seconds, until the old leader next tries to renew.

    The elector needs RBAC permission to get, create and update `leases` of `coordination.k8s.io` in the namespace.

    Args:
        api: An `ApiClient` of `kubernetes_asyncio` or `kubernetes.aio`. The elector opens its own connections,
            unless the client has a custom session, or uses truststore and does not come from `informer.connect`.
        name: The name of the Lease. All candidates must use the same name, and nothing else may use it.
        namespace: The namespace of the Lease. The default is the pod's namespace, or `default` outside a cluster.
            It is required outside a cluster if the client comes from `informer.connect`, and its kubeconfig names
            another namespace.
        identity: This process's `holderIdentity`. The default is the host name with a random suffix.
        lease_duration: The number of whole seconds that a standby waits after the last renewal that it saw.
        renew_deadline: The number of seconds after the last renewal at which the leader gives up.
        retry_period: The number of seconds between renewals, and between a standby's attempts.
        on_fatal: A function to call instead of terminating the process. It receives the reason, in another thread.
            On a `VirtualTimeLoop`, the elector never terminates the process. An explicit `on_fatal` is still called,
            after a delay in real time.

    Raises:
        ValueError: The durations do not satisfy `0 < retry_period * 1.2 < renew_deadline < lease_duration`,
            `lease_duration` is not a whole number, the name or namespace is invalid, the identity is empty, or a
            required `namespace` is missing.
        TypeError: The client is not asynchronous.
    """

    def __init__(
        self,
        api: CallsApi,
        name: str,
        *,
        namespace: str = "",
        identity: str | None = None,
        lease_duration: float | timedelta = 15,
        renew_deadline: float | timedelta = 10.0,
        retry_period: float | timedelta = 2.0,
        on_fatal: Callable[[str], object] = _exit_process,
    ) -> None:
        lease_duration = as_seconds(lease_duration, "lease_duration")
        renew_deadline = as_seconds(renew_deadline, "renew_deadline")
        retry_period = as_seconds(retry_period, "retry_period")
        if identity is not None:
            require_string("identity", identity)
        require_namespace(namespace)
        require_lease_name(name)
        if identity is not None and not identity.strip():
            raise ValueError(
                "identity must not be empty, because that marks a Lease as not held; omit it to have one generated"
            )
        if not (0 < retry_period * 1.2 < renew_deadline < lease_duration):
            raise ValueError(
                "the durations must satisfy 0 < retry_period * 1.2 < renew_deadline < lease_duration, but retry_period"
                f" is {retry_period}, renew_deadline is {renew_deadline} and lease_duration is {lease_duration}"
            )
        if lease_duration != int(lease_duration):
            raise ValueError(f"lease_duration must be a whole number of seconds, not {lease_duration}")
        self.identity = identity or f"{socket.gethostname()}_{secrets.token_hex(4)}"
        self._api = find_api_client(api)
        self._name = name
        self._namespace = namespace or own_namespace()
        self._lease_duration = int(lease_duration)
        self._renew_deadline = renew_deadline
        self._retry_period = retry_period
        self._on_fatal = on_fatal
        self._on_reconnect: Callable[[], object] = lambda: None
        self._gives_way: Callable[[], bool] = lambda: False
        if not namespace and not _pod_namespace():
            _require_unambiguous_namespace(self._api.namespace, name)

    def __repr__(self) -> str:
        return f"LeaderElector({self._namespace}/{self._name}, identity={self.identity!r})"

    @asynccontextmanager
    async def lead(self) -> AsyncIterator[Leadership]:
        """Wait until this process is the leader, and keep renewing the Lease until the `async with` block ends.

        Waiting and leading each cost one request every `retry_period`.

        Yields:
            The `Leadership`, whose `check` method should be called before each write.

        Raises:
            NotLeaderError: The Lease was lost, and the block was cancelled. The process should then exit, because
                threads that the block started may still be running.
        """
        lease = self._lease()
        try:
            with logs.working_for(self._api.server):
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
        """Poll the Lease without acquiring it, until `until()` returns because the `Manager` is ready to lead.

        The two callbacks also stay in effect for `lead`. `on_reconnect` is called at the first response after a
        failed request. While `gives_way()` is true, other candidates get the first chance to acquire a free Lease.
        """
        self._on_reconnect, self._gives_way = on_reconnect, gives_way
        lease = self._lease()

        async def poll() -> None:
            # The client can swallow a cancellation if its own timeout fires at the same moment.
            while not polling.cancelling():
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
        """Wait until the Lease is acquired, and return the time at which the successful request was sent."""
        clock, reported = lease.clock, ""
        while True:
            started = clock()
            try:
                sent_at = await lease.acquire() if await self._has_turn(lease) else None
            except ApiError as error:
                # A 409 only means that another standby was faster.
                level = logging.DEBUG if error.status == 409 else logging.WARNING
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
        """Return whether to try to acquire the Lease now.

        While `_gives_way()` is true, because some of this replica's caches have not synced, wait two retry periods
        before taking a free Lease, so that another replica can take it first.
        """
        if not self._gives_way():
            return True
        free = await lease.read_if_available()
        if free:  # If the Lease does not exist at all, no other candidate is waiting, so skip the delay.
            await asyncio.sleep(2 * self._retry_period)
        return free is not None

    @asynccontextmanager
    async def _hold(self, lease: Lease, sent_at: float) -> AsyncIterator[Leadership]:
        """Renew the Lease while the block runs, and cancel the block if the Lease is lost."""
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
                # If the block was merely cancelled, omit the cause, which would add two long and uninformative
                # tracebacks.
                only_cancelled = isinstance(error.__cause__, asyncio.CancelledError)
                raise NotLeaderError(leadership.reason) from (None if only_cancelled else error)
            raise
        finally:
            leadership.end()
            renewals.cancel()
            if leadership.lost or leadership.keeps_lease:
                lease.abandon()  # Do this before the `await` below, which may be cancelled.
            await asyncio.wait([renewals])
        if leadership.lost:  # The block swallowed its cancellation.
            raise NotLeaderError(leadership.reason)

    async def _keep_renewing(self, lease: Lease, leadership: _Leadership, sent_at: float | None) -> None:
        """Renew the Lease every `retry_period`, until another process holds it or this task is cancelled."""
        # Attempts overlap, so each may take the whole deadline. After a stall, the oldest request is the first to get a
        # response.
        lease.request_timeout = self._renew_deadline
        with logs.working_for(self._api.server):
            while sent_at is not None:
                await asyncio.sleep(sent_at + self._retry_period - lease.clock())
                sent_at = await self._renew(lease, leadership)
                if sent_at is not None:
                    leadership.renewed(sent_at)
        leadership.lose(f"{lease.holder!r} holds it")

    async def _renew(self, lease: Lease, leadership: _Leadership) -> float | None:
        """Retry `lease.acquire()` until an attempt gets a result, and return that result.

        The intervals get shorter as the deadline approaches. A new attempt starts without waiting for or cancelling
        the earlier ones. Waiting would waste the deadline on a dead connection, and cancelling would never succeed
        with a slow server. The `resourceVersion` precondition lets only one of the attempts write.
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
    """Enforces the end of a term: it cancels the `lead` block at the deadline, and ends the process if the block hangs.

    Attributes:
        timeout: The timeout that surrounds the block and cancels it.
        last_error: The reason why the last renewal failed.
        keeps_lease: Whether the Lease is left to expire instead of being released.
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
        # End the process halfway to the time at which a standby takes over, because the standby's clock may run faster.
        self._grace = (lease_duration - renew_deadline) / 2
        self._on_fatal = on_fatal
        self._clock = clock
        self._suspended = clock.suspended  # The suspended time as of when the timers were last set.
        self._valid_until = -math.inf
        self._watchdog = Watchdog(self._end_process)
        # The watchdog counts real time, in which the Lease of a test on virtual time does not expire. It would
        # terminate the whole test run at a breakpoint, or on a slow machine.
        has_virtual_time = isinstance(asyncio.get_running_loop(), VirtualTime)
        self._spares_process = has_virtual_time and on_fatal is _exit_process
        self._blocked = BlockedLoop(renew_deadline / 10)
        self._at_deadline = Watchdog(self._find_culprit)
        self.timeout = asyncio.timeout(None)
        self.last_error = ""
        self.keeps_lease = False
        self._taken = ""

    @property
    def lost(self) -> bool:
        """Whether the Lease was lost, so that the block has been cancelled."""
        return self.timeout.expired()

    @property
    def reason(self) -> str:
        """The reason why this process is no longer the leader."""
        error = f" ({self.last_error})" if self.last_error else ""
        if (suspended := self._clock.suspended - self._suspended) >= 1:
            error += f", and the machine was suspended for {suspended:.0f} s"
        if blocked := self._blocked.describe():
            error += f", and {blocked}. Call what blocks with asyncio.to_thread"
        return f"{self._lease} was lost: " + (self._taken or f"not renewed for {self._renew_deadline:g} s{error}")

    @property
    def seconds_left(self) -> float:
        """The number of seconds until the renew deadline."""
        return self._valid_until - self._clock()

    def check(self) -> None:
        """Raise NotLeaderError if the renew deadline has passed or the term has ended."""
        if self.seconds_left <= 0:
            raise NotLeaderError(self.reason)

    def keep_lease(self) -> None:
        """Let the Lease expire at the end of the term, instead of releasing it."""
        self.keeps_lease = True

    def renewed(self, sent_at: float) -> None:
        """Extend the deadline after a successful renewal whose request was sent at the time `sent_at`."""
        self.notice_suspension()
        if not self.lost and not self._taken:
            self.last_error = ""
            self._blocked.forget()
            self._end_at(sent_at + self._renew_deadline)

    def notice_suspension(self) -> None:
        """Cancel the block if the deadline passed while the machine was suspended, because timers do not count that
        time.
        """
        if self._clock.suspended > self._suspended and -math.inf < self.seconds_left <= 0 and not self._taken:
            self.lose(f"the machine was suspended for {self._clock.suspended - self._suspended:.0f} s")

    def lose(self, taken: str) -> None:
        """Cancel the block now. `taken` is the reason to report."""
        if not self.lost:
            self._taken = taken
            self._end_at(self._clock())

    def _end_at(self, time: float) -> None:
        self._valid_until, self._suspended = time, self._clock.suspended
        self.timeout.reschedule(time - self._suspended)
        self._at_deadline.set(time - self._clock())
        self._watchdog.set(time + self._grace - self._clock())

    def end(self) -> None:
        """End the term and stop the timers, because the block has exited."""
        self._valid_until = -math.inf
        if not self.lost:
            self._taken = "it was given back"
        self._watchdog.cancel()
        self._at_deadline.cancel()
        self._blocked.stop()

    def _find_culprit(self) -> None:
        # If this thread is late too, the whole process was paused, and the code that is running now is not to blame.
        if -self.seconds_left < self._grace / 2:
            self._blocked.find_culprit()

    def _end_process(self) -> None:
        if self._spares_process:
            return
        reason = f"{self.reason}. What ran under the lease did not end in {self._grace:g} s: this process ends"
        # Log from a separate thread. Logging would block forever if the code that blocks the event loop holds a log
        # handler's lock.
        announcement = threading.Thread(target=_log.critical, args=(reason,), daemon=True)
        announcement.start()
        announcement.join(self._grace / 2)
        self._on_fatal(reason)


class Watchdog:
    """A timer that runs in its own thread, so that it fires even if the event loop is blocked."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function = function
        self._end: float | None = math.inf
        self._changed = threading.Condition()
        threading.Thread(target=self._watch, name="watchdog of a lease", daemon=True).start()

    def set(self, seconds: float) -> None:
        """Schedule the function to be called in `seconds`, replacing any earlier schedule."""
        with self._changed:
            self._end = time.monotonic() + seconds
            self._changed.notify()

    def cancel(self) -> None:
        """Stop the timer's thread without calling the function."""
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


def own_namespace() -> str:
    """Return the namespace of this process's pod, or `default` outside a cluster."""
    return _pod_namespace() or "default"


def _pod_namespace() -> str:
    try:
        return _NAMESPACE_FILE.read_text().strip()
    except OSError:
        return ""


def _require_unambiguous_namespace(namespace: str, name: str) -> None:
    """Raise if the kubeconfig names a namespace other than `default`, where a deployed replica may have its own Lease.

    The Lease cannot follow the kubeconfig, because replicas of earlier releases would keep competing in `default`.
    """
    if namespace not in {"", "default"}:
        raise ValueError(
            f"the namespace of the Lease {name} is ambiguous: it would be 'default', but the kubeconfig names"
            f" {namespace!r}, where a deployed replica would be a second leader. Choose one with"
            f" LeaderElector(api, {name!r}, namespace=…), and give that to a Manager as leader_election="
        )
