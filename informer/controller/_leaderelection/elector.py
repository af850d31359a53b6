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
import secrets
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from pathlib import Path

from informer._client.adapters.api_client import find_api_client
from informer._client.http.transport import CallsApi
from informer._core import logs
from informer._core.arguments import as_seconds, require_string
from informer._core.concurrency.tasks import TaskGroup, create_task
from informer._core.errors import ApiError
from informer._core.resource import require_namespace
from informer.controller._leaderelection.leadership import ElectedLeadership, Leadership, NotLeaderError, exit_process
from informer.controller._leaderelection.lease import Lease
from informer.controller._leaderelection.stand_in import StandIn
from informer.controller._names import require_lease_name

_NAMESPACE_FILE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")

_log = logging.getLogger("informer.leaderelection")


class LeaderElector:
    """Elects one leader among several processes, using a Lease that is compatible with client-go's.

    `lead` waits for the Lease, renews it while its block runs, and releases it afterwards. If the leader cannot
    renew the Lease for `renew_deadline` seconds, its block is cancelled. A standby takes over once it has seen no
    renewal for `lease_duration` seconds. If the cancelled block is still running halfway between those two times,
    the process is terminated, so that it cannot act as a second leader. A call that holds the GIL delays that until it
    returns. Only elapsed time is measured, so clock skew between machines does not matter.

    A call of `asyncio.to_thread` cannot be cancelled. If one that began in the block is still running when the block
    ends, the Lease is left to expire, and the process is terminated unless the call returns by that halfway point.
    Plain threads, `run_in_executor`, calls from a task that was created outside the block, and calls under gevent are
    not noticed.

    While the event loop is blocked, a thread renews the Lease, and logs a warning that names the blocking code. It gives
    up once one task has kept the loop from renewing for eight times `lease_duration`. The thread does not renew
    credentials. It does not run under gevent, nor for a client that is wrapped, subclassed or has a custom session.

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
        on_fatal: Callable[[str], object] = exit_process,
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
        leadership = ElectedLeadership(
            f"the lease {lease}", lease.clock, self._renew_deadline, self._lease_duration, self._on_fatal
        )
        renewals = create_task(self._keep_renewing(lease, leadership, sent_at), name=f"renew the lease {lease}")
        try:
            async with leadership.timeout:
                leadership.renewed(sent_at)
                StandIn(
                    lease,
                    leadership,
                    lease_duration=self._lease_duration,
                    renew_deadline=self._renew_deadline,
                    retry_period=self._retry_period,
                ).start()
                with leadership.thread_calls.collecting():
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

    async def _keep_renewing(self, lease: Lease, leadership: ElectedLeadership, sent_at: float | None) -> None:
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

    async def _renew(self, lease: Lease, leadership: ElectedLeadership) -> float | None:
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
            extensions = lease.own_records.extensions
            started = lease.clock()
            try:
                sent_at = await lease.acquire()
            except Exception as error:  # noqa: BLE001 - only the deadline ends the attempts
                if extensions == lease.own_records.extensions:
                    report(str(error))
                    return
                # The thread has written meanwhile, so the error says nothing about the server. And a busy loop that
                # only keeps losing the race with the thread must not be given up as blocked.
                is_conflict = isinstance(error, ApiError) and error.status == 409
                if is_conflict and lease.clock() - started < self._renew_deadline / 2:
                    leadership.renewals += 1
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
