"""`Manager`, which runs an operator's informers, controllers, leader election, probes and metrics.

1. `__aenter__` installs the signal handlers, connects, and starts the HTTP server and the informer factory.
2. `run` starts `_lead_and_work`, which waits for the caches to sync and then for the Lease.
3. `_work` creates a `Term`, which runs the controllers and tasks while this process is the leader.
4. On SIGTERM or `stop`, `_supervise` gives reconciles the grace period to finish, and `_cancel` cancels the rest.
"""

import asyncio
import logging
import os
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from datetime import timedelta
from functools import cached_property
from types import TracebackType
from typing import Any, Self, cast

from attrs import evolve
lazy import prometheus_client

from informer._client.adapters.api_client import find_api_client
from informer._client.adapters.lazy_client import LazyTransport
from informer._client.connection import open_lazy_client
from informer._client.http.transport import CallsApi, Transport
from informer._core import logs
from informer._core.arguments import as_seconds, plain_string, require_string, require_takes, wrong_type
from informer._core.concurrency.aio import EXITS, plain, type_and_place
from informer._core.concurrency.tasks import QuietTask, create_task
from informer._core.errors import InformerError
from informer._health.probes import liveness, readiness
from informer._informers.factory import InformerFactory
from informer._informers.options import InformerOptions, options_or_default
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer.controller._controllers.controller import Controller, Reconcile
from informer.controller._controllers.gate import Gate
from informer.controller._controllers.runner import Runner
from informer.controller._controllers.singleton import Pass, Singleton, SingletonRunner
from informer.controller._controllers.triggers import require_informer
from informer.controller._leaderelection.elector import LeaderElector
from informer.controller._leaderelection.leadership import ElectedLeadership, Leadership, has_ended
from informer.controller._leaderelection.thread_calls import ThreadCalls
from informer.controller._manager.endpoints import serving
from informer.controller._manager.leader_task import LeaderTask
from informer.controller._manager.signals import on_signals
from informer.controller._manager.term import Term
from informer.controller._names import function_name, require_field_manager, require_lease_name
from informer.controller._queue.workqueue import Backoff
from informer.controller._reporting.metrics import (
    ControllerMetrics,
    count_leader,
    observing_manager,
    write_counter,
)
from informer.controller._writes.events import EventRecorder
from informer.controller._writes.send.kinds import KindLookup
from informer.controller._writes.send.writer import Writer

_log = logging.getLogger("informer.controller")


_BACKOFF = Backoff()

_CANCELLED_SECONDS = 5.0
"""How long cancelled reconciles may take to exit at shutdown before the process is terminated."""

LAST_ENTERED: dict[str, float] = {}
"""The time at which a `Manager` was last entered, by server URL.

`FakeApiServer.role` uses this to grant permission to write Events, which a test may never have triggered.
"""


class _NoElection:
    """The `Leadership` of a `Manager` that runs without leader election."""

    def check(self) -> None:
        """Never raise, because this process is always the leader."""

    def keep_lease(self) -> None:
        """Do nothing, because there is no Lease."""


class Manager:
    """Runs an operator: its informers, controllers, leader election, probes, metrics and graceful shutdown.

    ```python
    async with Manager("websites", leader_election=True) as manager:
        websites = manager.factory.informer(WEBSITES)
        manager.controller(websites, reconcile)
        await manager.run()
    ```

    To embed a manager in an application with its own lifecycle, such as a web server, call `start()` and `stop()`
    instead of using `async with` and `run()`. Only a manager in the main thread receives signals.

    A new leader relists the informers of `factory`, so that it sees the previous leader's last writes.

    Attributes:
        name: The operator's name.

    Args:
        name: The operator's name. It is used as the field manager of its writes, the source of its Events and the
            name of its Lease. Keep it stable, because a renamed operator does not own the fields that it wrote
            before.
        leader_election: True to elect one leader among all replicas, or a `LeaderElector` with your own settings.
            There is no default, because replicas that run with False would overwrite each other's changes. With True,
            the Lease is in the pod's namespace, or in `default` outside a cluster. It does not follow the kubeconfig's
            namespace, because replicas with different kubeconfigs or of different releases must compete for one Lease.
        api: The `ApiClient` to use. By default, the manager opens one like `informer.connect()`, and sends its own
            requests through it once the program has read `manager.api` or `factory.api_client`.
        lazy_api: If True and no `api` is passed, the `ApiClient` is only created when `manager.api` or
            `factory.api_client` is first read. An operator that reads neither, and does not use the `gcp` auth
            provider, never imports kubernetes-asyncio. That saves about 3 MB, because the package's generated modules
            are loaded on first use in either case.
        host: The address on which the HTTP server listens, such as "127.0.0.1", or None for every interface. A
            kubelet cannot probe a pod's own loopback address, so keep the default in an ordinary pod. With
            `hostNetwork` it can, if you also set each probe's `httpGet.host`.
        port: The port on which `/livez`, `/readyz` and `/metrics` are served, or None for no HTTP server.
        grace_period: The number of seconds that reconciles, and an elected leader's calls of `asyncio.to_thread`, may
            take to finish after SIGTERM or `stop()`. Keep it below the pod's `terminationGracePeriodSeconds`, which is
            30 by default.
        options: The options for all informers. Their `registry` also receives the controllers' metrics, and defaults
            to prometheus-client's global registry.
        handle_signals: Whether SIGTERM and Ctrl-C make `run()` shut down gracefully. A second signal then terminates
            the process immediately. Both signals wait while the event loop is blocked.
        on_fatal: A function to call instead of terminating the process. It receives the reason, possibly in another
            thread. It is called if a reconcile or task ignores its cancellation at shutdown, if a leader has lost its
            Lease and cannot stop, or if a manager that was started with `start()` fails. If you pass your own
            `LeaderElector`, its `on_fatal` handles the lost Lease instead.

    Raises:
        ValueError: `name` is empty, or is not valid for a field manager or, with `leader_election=True`, for a
            Lease. Or `api` has no server configured.
        TypeError: `api` is not an asynchronous client, or `leader_election` or `host` has another type.
    """

    def __init__(
        self,
        name: str,
        *,
        leader_election: LeaderElector | bool,
        api: CallsApi | None = None,
        lazy_api: bool = False,
        host: str | None = None,
        port: int | None = 8080,
        grace_period: float | timedelta = 25.0,
        options: InformerOptions | None = None,
        handle_signals: bool = True,
        on_fatal: Callable[[str], object] | None = None,
    ) -> None:
        if not name:
            raise ValueError("the name of a Manager must not be empty; pass the name of your operator")
        name = plain_string(name)
        require_field_manager(name)
        if not isinstance(cast("object", leader_election), bool | LeaderElector):
            raise wrong_type("leader_election", leader_election, "True, False or a LeaderElector")
        if leader_election is True:
            require_lease_name(name)
        if host is not None:
            require_string("host", host)
        self.name = name
        self._election = leader_election
        self._elector = None if isinstance(leader_election, bool) else leader_election
        self._transport = None if api is None else find_api_client(api)
        self._lazy_api = lazy_api
        self._bind_host = host
        self._port = port
        self._grace_period = as_seconds(grace_period, "grace_period")

        options = options_or_default(options)
        self._registry = prometheus_client.REGISTRY if options.registry is None else options.registry
        self._options = evolve(options, registry=self._registry)
        self._handle_signals = handle_signals
        self._on_fatal = on_fatal
        self._controllers: dict[str, Runner] = {}
        self._tasks: list[LeaderTask] = []
        self._stack = AsyncExitStack()
        self._body: asyncio.Task[Any] | None = None
        self._host: asyncio.Task[None] | None = None
        self._stopping = asyncio.Event()
        self._signalled = False
        self._running: QuietTask[None] | None = None  # The task that `run()` supervises.
        self._ended = asyncio.Event()
        self._gate = Gate(name, self._awaited_informers, self._controllers.values())
        self._term: Term | None = None  # Set while this process is the leader.
        self._body_cancelled = False
        self._was_run = False

    def __repr__(self) -> str:
        return f"Manager({self.name!r})"

    @cached_property
    def factory(self) -> InformerFactory:
        """The `InformerFactory` from which to get informers. It is available once the manager has been entered or started.

        Raises:
            AttributeError: The manager has been neither entered nor started.
        """
        # `_enter` assigns the instance attribute, which then takes precedence over this method.
        raise AttributeError(
            "'Manager' object has no attribute 'factory' yet; use it inside `async with manager:`, or after"
            " `await manager.start()`"
        )

    @property
    def api(self) -> Any:
        """The `ApiClient`, for your own requests, as in `await CoreV1Api(manager.api).read_namespaced_secret(...)`.

        Its type is `Any`, so that it fits the API classes of either client package. Unlike writes through a
        `Context`, requests through this client are also sent when this process is not the leader.

        Raises:
            RuntimeError: No `api` was passed, and the manager has not been entered or started yet. With
                `lazy_api=True`, also if the first read happens in another thread or after the manager has stopped.
        """
        return self._api.for_program()

    @property
    def _api(self) -> Transport:
        if self._transport is None:
            raise RuntimeError(
                f"manager {self.name!r} has not been started, so it has no client yet;"
                " use it inside `async with manager:`, or await manager.start() first"
            )
        return self._transport

    @property
    def _server(self) -> str:
        """The URL of the API server, or an empty string if the manager has no client yet."""
        return "" if self._transport is None else self._transport.server

    @property
    def leads(self) -> bool:
        """Whether this process is running the controllers and, with leader election, still holds a valid Lease.

        This can be read from any thread.
        """
        term = self._term
        return term is not None and not has_ended(term.leadership)

    # ------------------------------------------------------------------ start and end

    async def __aenter__(self) -> Self:
        """Install the signal handlers, connect to the cluster, and start the HTTP server and the informer factory.

        Raises:
            RuntimeError: The manager has been used before.
            OSError: The port is already in use, or `host` is not an address of this machine.
            ConfigError: No usable kubeconfig or service account was found.
            ValueError: The namespace of the Lease is ambiguous, as `LeaderElector` describes.
        """
        if self._body is not None:
            raise RuntimeError(f"manager {self.name!r} was already started and cannot be reused; create a new one")
        self._body = asyncio.current_task()
        try:
            await self._enter()
        except BaseException:
            await self._stack.aclose()
            raise
        return self

    async def _enter(self) -> None:
        if self._handle_signals:
            self._stack.enter_context(on_signals(self._on_signal))
        self._stack.enter_context(observing_manager(self._registry, self.name))
        if self._transport is None:
            self._transport = await self._connect()
        LAST_ENTERED[self._api.server] = time.monotonic()
        if self._election is True:
            options: dict[str, Any] = {} if self._on_fatal is None else {"on_fatal": self._on_fatal}
            self._elector = LeaderElector(self._api.as_argument(), self.name, **options)
        if self._port is not None:
            probes = {"/livez": self._liveness, "/readyz": self._readiness}
            await self._stack.enter_async_context(serving(self._bind_host, self._port, probes, self._registry))
        self.factory = await self._stack.enter_async_context(
            InformerFactory(self._api.as_argument(), options=self._options)
        )
        self._stack.push_async_callback(self._end_run)

    async def _connect(self) -> Transport:
        # Lazy is not the default. Under a CPU limit and without cached bytecode, importing kubernetes-asyncio in a
        # reconcile blocks the event loop for many seconds.
        sender, create_api_client = await self._stack.enter_async_context(open_lazy_client())
        return LazyTransport(sender, create_api_client, create_now=not self._lazy_api)

    async def _end_run(self) -> None:
        """Stop a `run()` in another task. It would otherwise keep the Lease after the informers have stopped."""
        if self._running:
            self._stopping.set()
            await self._ended.wait()

    async def __aexit__(
        self, et: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None, /
    ) -> bool | None:
        """Stop the controllers, then the informers, and then the HTTP server."""
        if error is None:
            self._warn_if_never_run()
        try:
            await self._stack.__aexit__(et, error, tb)
        except asyncio.CancelledError:
            if not self._body_cancelled:
                raise
        if not self._body_cancelled or self._body is None:
            return None
        # Suppress the cancellation that `_on_signal` caused, because SIGTERM is not an error.
        return self._body.uncancel() == 0 and isinstance(error, asyncio.CancelledError)

    def _warn_if_never_run(self) -> None:
        has_work = self._controllers or self._tasks
        if has_work and not self._was_run and not self._stopping.is_set():
            _log.warning(
                "manager %s: the `async with` block ended before any controller or task had started."
                " End the block with `await manager.run()`",
                self.name,
            )

    async def start(self) -> None:
        """Start the manager in the background, until `stop()` is called. Use this instead of `async with` and `run()`.

        Controllers and tasks can be added afterwards, and start automatically. If the manager later fails, for
        example because it loses the Lease, it calls `on_fatal`, or by default terminates the process.

        Raises:
            RuntimeError: The manager has been used before.
            OSError: The port is already in use, or `host` is not an address of this machine.
            ConfigError: No usable kubeconfig or service account was found.
        """
        if self._host is not None or self._body is not None:
            raise RuntimeError(
                f"manager {self.name!r} was already started and cannot be reused; create a new one."
                " Inside `async with`, call run(), not start()"
            )
        entered = asyncio.get_running_loop().create_future()
        self._host = create_task(self._run_without_body(entered), name=f"manager {self.name}")
        # Unless `stop` retrieves the exception, asyncio would log it again, with its message.
        self._host.add_done_callback(lambda host: host.cancelled() or host.exception())
        try:
            await entered
        except asyncio.CancelledError:
            self._stopping.set()
            raise

    async def _run_without_body(self, entered: asyncio.Future[None]) -> None:
        try:
            async with self:
                if not entered.done():
                    entered.set_result(None)
                await self.run()
        except EXITS:
            raise
        except BaseException as error:
            # If nobody has cancelled this task, a CancelledError comes from an exception group that the program raised.
            if isinstance(error, asyncio.CancelledError) and self._host and self._host.cancelling():
                raise
            if not entered.done():
                entered.set_exception(error)
                return
            if not entered.cancelled():  # If `start` was cancelled, its caller no longer needs the manager.
                is_ours = isinstance(error, InformerError)  # The message of any other error may quote a Secret.
                cause = f"{type(error).__name__}: {error}" if is_ours else type_and_place(error)
                self._end_process(f"manager {self.name} has ended: {cause}")
            raise
        finally:
            entered.cancel()  # Unblock `start` if SIGTERM arrived before the manager was entered.

    async def stop(self) -> None:
        """Shut down gracefully: let reconciles finish, release the Lease, and wait until that is done.

        After `start()`, this also stops the informers and the HTTP server. With `async with`, they stop when the
        block ends. It is safe to call this repeatedly, or before the manager has started. If it is called from a
        reconcile function's own asyncio task, it returns immediately, because the shutdown waits for that reconcile.
        Do not call it in the `finally` block of a `task`, where it would delay a shutdown by the whole grace period.

        If an elected leader's call of `asyncio.to_thread` outlasts the grace period, this returns without releasing
        the Lease. The process is then terminated before the Lease expires, unless the call has returned.

        Raises:
            Exception: The error with which the manager had already failed, if it was started with `start()`.
        """
        if self._host is None and self._body is None:
            return
        self._stopping.set()
        if self._term is not None and self._term.is_reconciling_in(asyncio.current_task()):
            return
        if self._host is not None:
            await asyncio.wait([self._host])
            if not self._host.cancelled():
                self._host.result()
        elif self._running:
            await self._ended.wait()

    def _on_signal(self, number: signal.Signals) -> None:
        if self._signalled:
            _log.warning("manager %s: a second signal; ending at once", self.name)
            os._exit(128 + number)
        _log.info("manager %s: %s; ending", self.name, number.name)
        self._signalled = True
        self._stopping.set()
        if not self._running and self._body is not None:
            self._body_cancelled = True
            self._body.cancel()

    def _end_process(self, reason: str) -> None:
        _log.critical("%s", reason)
        if self._on_fatal is None:
            os._exit(1)
        self._on_fatal(reason)

    # ------------------------------------------------------------------ controllers

    def controller[T](
        self,
        informer: SharedInformer[T],
        reconcile: Reconcile[T],
        /,
        *,
        name: str = "",
        workers: int = 4,
        timeout: float | timedelta = 120.0,
        backoff: Backoff = _BACKOFF,
        changed: Callable[[T], object] | None = None,
        fight_backoff: bool = True,
    ) -> Controller[T]:
        """Register a function that reconciles each object of an informer when it is created or changed.

        Args:
            informer: An informer from this manager's `factory`. It may have a `model`. If it has a `decode` function,
                that must return a `KubeObject`. When the controller starts, it
                warns of each informer that triggers it and has the manager's server URL, but is not from the `factory`.
                The warning can miss an informer that has a wrapper of your own.
            reconcile: A coroutine function that receives the object and a `Context`. It must be idempotent, and make
                the actual state match the object's desired state, whatever has changed. It returns None, or a
                `Requeue` that schedules another reconcile. If it raises an `ExceptionGroup`, the most serious exception
                decides the retry: an unexpected one, then an `ApiError`, a conflict or `NotSyncedError`, the first
                `RetryError`, and last a `TerminalError`.
            name: The controller's name in logs and metrics. The default is the resource's plural.
            workers: The maximum number of objects that are reconciled concurrently.
            timeout: The number of seconds after which a reconcile is cancelled and counts as failed.
            backoff: The exponential backoff after a failed reconcile.
            changed: If given, an update only triggers a reconcile if this function returns different values for the
                old and new object. Use it for kinds that change constantly, such as Nodes. Other changes go
                unnoticed until something else triggers a reconcile. A resync, the update that sets `deletionTimestamp`,
                and another client's earlier removal of the controller's finalizer always trigger one.
            fight_backoff: Whether to back off and warn if reconciles keep repeating a write that another client
                undoes, or keep creating objects from the same body. Pass False if such repetitions are intended. A
                real write fight, or a function that always creates, can then run 20 times a second for each object.
                A reverted patch of a Secret's `stringData` is not detected, so patch `data`.

        Returns:
            The `Controller`, to which you can add more triggers and a finalizer.

        Raises:
            ValueError: The name is already in use, `workers` or `timeout` is not positive, or the informer has a
                shard although `leader_election` is True.
            TypeError: The informer has a `decode` function that is annotated to return something other than a
                `KubeObject`.
        """
        require_informer(informer)
        timeout = as_seconds(timeout, "timeout")
        name = self._unused(name or informer.resource.plural)
        if informer.shard is not None and self._election is True:
            raise ValueError(
                f"the informer of {informer.name} is sharded, which cannot be combined with leader election: only the"
                " leader reconciles, so the other shards would never be reconciled. Pass leader_election=False, and run"
                " the replicas as a StatefulSet"
            )
        controller = self._controllers[name] = Controller(
            informer,
            reconcile,
            name=name,
            workers=workers,
            timeout=timeout,
            backoff=backoff,
            changed=changed,
            metrics=ControllerMetrics(self._registry, name),
            fight_backoff=fight_backoff,
        )
        self._warn_of_another_cluster(name, informer)
        if self._term is not None:
            self._term.begin(controller)
        return controller

    def singleton(
        self,
        function: Pass,
        /,
        *,
        name: str = "",
        timeout: float | timedelta = 120.0,
        backoff: Backoff = _BACKOFF,
        fight_backoff: bool = True,
    ) -> Singleton:
        """Register a singleton: a reconcile function for the whole cluster, with one key and no object.

        The function first runs when this process is the leader and the caches have synced. It runs again after a
        change to anything that it `watches`, after `add()`, and when the `Requeue` that it returned is due. Its
        reconciles never overlap, and any number of changes during one reconcile trigger one more.

        Args:
            function: A coroutine function that receives a `Context` without an object. It returns None, or a
                `Requeue` that schedules another reconcile.
            name: The singleton's name in logs and metrics. The default is the function's name.
            timeout: The number of seconds after which a reconcile is cancelled and counts as failed.
            backoff: The exponential backoff after a failed reconcile.
            fight_backoff: Whether to back off and warn if reconciles keep repeating a write that another client
                undoes, or keep creating objects from the same body. Pass False if such repetitions are intended. A
                real write fight, or a function that always creates, can then run 20 times a second.

        Returns:
            The `Singleton`, to which you can add triggers.

        Raises:
            TypeError: The function cannot be called with one argument.
            ValueError: A controller or singleton with that name already exists, or `timeout` is not positive.
        """
        require_takes(function, 1, "a singleton's function")
        timeout = as_seconds(timeout, "timeout")
        name = self._unused(name or function_name(function))
        metrics = ControllerMetrics(self._registry, name)
        runner = SingletonRunner(
            function, name=name, timeout=timeout, backoff=backoff, metrics=metrics, fight_backoff=fight_backoff
        )
        self._controllers[name] = runner
        if self._term is not None:
            self._term.begin(runner)
        return Singleton(runner)

    def _unused(self, name: str) -> str:
        if name in self._controllers:
            raise ValueError(
                f"manager {self.name!r} already has a controller named {name!r}; give this one another name with name="
            )
        return name

    def _warn_of_another_cluster(self, name: str, informer: SharedInformer[Any]) -> None:
        """Warn if a controller reads from a different API server than the one that the manager writes to.

        This is not an error, because an operator may copy objects between clusters, and one server may have two
        addresses.
        """
        ours = self._server
        theirs = next((scope.info.origin.server for scope in runtime_of(informer).scopes.values()), "")
        if ours and theirs and ours != theirs:
            text = (
                "controller %s: it reads %s from %s, but its writes go to %s, the cluster of manager %s, and so does each"
                " context.delete. To write where it reads, give that cluster a Manager of its own"
            )
            _log.warning(text, name, informer.resource, theirs, ours, self.name)

    def task(self, function: Callable[[], Awaitable[object]], /, *, name: str = "") -> None:
        """Register a background task that runs while this process is the leader, such as a message queue's consumer.

        The task starts once the caches have synced. If a cache keeps failing or is very slow, the task starts as soon
        as any controller can start without that cache. The task is cancelled before the Lease is released, and when
        the Lease is lost. If it raises, the error is logged and the task is restarted with exponential backoff, or
        after the `delay` of a `RetryError`. If it returns, it is not restarted. While it keeps failing, it counts in
        `informer_failing_keys`, with the label `controller="task NAME"`, until it returns or one call has lasted for
        five minutes.

        Args:
            function: A coroutine function without arguments.
            name: The task's name in logs. The default is the function's name.

        Raises:
            TypeError: `function` cannot be called without arguments.
        """
        require_takes(function, 0, "a task")
        self._tasks.append(task := LeaderTask(function, name or function_name(function)))
        if self._term is not None:
            self._term.begin_task(task)

    async def run(self) -> None:
        """Run the controllers and tasks until SIGTERM arrives or `stop()` is called.

        If they are already running, for example after `start()`, this only waits for them to stop.

        Raises:
            NotLeaderError: The Lease was lost. The process should then exit, because its threads may still be
                running.
            RuntimeError: The manager has not been entered or started.
        """
        if self._body is None:
            raise RuntimeError(
                "the manager has not been started;"
                f" call run() inside `async with Manager({self.name!r}, …) as manager:`, or await start() instead"
            )
        self._was_run = True
        if work := self._running:
            await asyncio.wait({work})
        else:
            self._ended.clear()
            with logs.working_for(self._server):
                work = self._running = QuietTask(self._lead_and_work(), name=f"controllers of {self.name}")
            await self._supervise(work)
        if not work.cancelled() and (error := work.exception()) is not None:
            raise plain(error)

    async def _supervise(self, work: QuietTask[None]) -> None:
        """Wait for the work task. When a shutdown is requested, give the task the grace period and then cancel it."""
        # Set the event from a callback. The `finally` block below could be cancelled before it got that far.
        work.add_done_callback(lambda _: self._ended.set())
        stopping: asyncio.Future[Any] = create_task(self._stopping.wait())
        try:
            await asyncio.wait({work, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if self._term is not None:  # A standby has no reconciles to wait for.
                await asyncio.wait({work}, timeout=self._grace_period)
        finally:
            stopping.cancel()
            await self._cancel(work)
            self._running = None

    async def _cancel(self, work: QuietTask[None]) -> None:
        """Cancel the remaining reconciles and tasks, and terminate the process if they do not exit."""
        left = [] if self._term is None else self._term.unfinished()
        if left:
            _log.warning(
                "manager %s: cancels %d runs that have not ended: %s", self.name, len(left), ", ".join(left[:10])
            )
        work.cancel()
        await asyncio.wait({work}, timeout=_CANCELLED_SECONDS)
        if not work.done() and self._term is None:
            # All reconciles and tasks have exited, but the elector is still trying to reach the API server. Give it
            # time of its own to release the Lease, and then leave the Lease to expire.
            await asyncio.wait({work}, timeout=_CANCELLED_SECONDS)
            work.cancel()
            await asyncio.wait({work}, timeout=_CANCELLED_SECONDS)
        if not work.done():
            self._end_process(f"manager {self.name}: runs go on although they were cancelled")
            await asyncio.wait({work})

    async def _lead_and_work(self) -> None:
        elector = self._elector
        if elector is None:
            await self._work(_NoElection(), ThreadCalls())
            return
        # Do not compete for the Lease until enough caches have synced for at least one controller to start.
        await elector._stand_by(
            until=self._gate.wait, gives_way=self._gate.is_incomplete, on_reconnect=self._end_backoffs
        )
        async with elector.lead() as leadership:
            # A subclass of the elector may yield a `Leadership` of its own.
            thread_calls = leadership.thread_calls if isinstance(leadership, ElectedLeadership) else ThreadCalls()
            self._end_backoffs()
            async with self._gate.catching_up():
                await self._work(leadership, thread_calls)
            if isinstance(leadership, ElectedLeadership):
                await leadership.wait_for_thread_calls()

    def _end_backoffs(self) -> None:
        """Make failing informers retry now, because the elector has found that the API server is reachable.

        The elector notices first: it polls every 2 s, while a failing informer may back off for a minute.
        """
        for informer in self.factory.informers:
            for scope in runtime_of(informer).scopes.values():
                if scope.reflector is not None:
                    scope.reflector.retry_now()

    async def _work(self, leadership: Leadership, thread_calls: ThreadCalls) -> None:
        """Run one term, until the manager stops and the last reconcile has finished."""
        kind_of = KindLookup(self._api)
        writer = Writer(
            self._api,
            self.name,
            leadership,
            self._informers,
            kind_of,
            EventRecorder(self._api, self.name, kind_of),
            write_counter(self._registry, self.name),
            self._awaited_informers,
            lambda: {one.name: one.informer for one in self._controllers.values() if one.informer is not None},
        )
        self._term = Term(writer, self._gate, self._registry, thread_calls, self._stopping)
        count_leader(self._registry, self.name, +1)
        try:
            await self._term.run(self.factory, self._controllers.values(), self._tasks)
        finally:
            self._term = None
            count_leader(self._registry, self.name, -1)

    # ------------------------------------------------------------------ probes

    def _readiness(self) -> tuple[int, str]:
        """Report ready once the caches have synced, even on a standby.

        Requiring leadership would deadlock a rolling update, which keeps the old leader until a new pod is ready.
        """
        return readiness(*self._awaited_informers())

    def _liveness(self) -> tuple[int, str]:
        status, text = liveness(*self._informers())
        stuck = [] if self._term is None else self._term.stuck_controllers()
        if stuck:
            return (
                503,
                f"{text}every worker of {', '.join(stuck)} has a run that does not end although it was cancelled\n",
            )
        return status, text

    def _informers(self) -> Sequence[SharedInformer[Any]]:
        return self.factory.informers if hasattr(self, "factory") else ()

    def _awaited_informers(self) -> Sequence[SharedInformer[Any]]:
        """Return the factory's informers, and any other informer of this cluster that triggers a controller."""
        informers = [*self._informers()]
        known = {id(runtime_of(informer).origin) for informer in informers}
        for controller in self._controllers.values():
            for informer in controller._listens_to:
                origin = runtime_of(informer).origin
                if id(origin) in known or not origin.server or origin.server != self._server:
                    continue  # it is the factory's, or of another cluster or a custom source
                known.add(id(origin))
                if not all(scope.cache.ended for scope in runtime_of(informer).scopes.values()):
                    informers.append(informer)
        return informers
