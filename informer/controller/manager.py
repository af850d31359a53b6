"""`Manager`: everything around a reconcile function that makes it an operator."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from types import TracebackType
from typing import Any, Self, TypeVar

from attrs import evolve

from informer.client.connection import connect
from informer.client.http.api_client import find_api_client, server_of
from informer.client.lister_watcher import CallsApi
from informer.controller._metrics import ControllerMetrics, count_leader, write_counter
from informer.controller.controller import Controller, Reconcile
from informer.controller.endpoints import serving
from informer.controller.gate import Gate
from informer.controller.leader_task import LeaderTask
from informer.controller.leaderelection.elector import LeaderElector, Leadership, NotLeaderError
from informer.controller.names import function_name, require_field_manager, require_lease_name
from informer.controller.runner import Runner
from informer.controller.signals import on_signals
from informer.controller.singleton import Pass, Singleton, SingletonRunner
from informer.controller.workqueue import Backoff
from informer.controller.writes.events import EventRecorder, report_unreadable
from informer.controller.writes.writer import KindLookup, Writer
from informer.core import logs
from informer.core._aio import plain
from informer.core.functions import require_takes
from informer.core.tasks import TaskGroup, create_task
from informer.health.probes import liveness, readiness
from informer.informers.factory import InformerFactory
from informer.informers.shared_informer import InformerOptions, SharedInformer
from informer.listerwatcher.origin import origin_of

_log = logging.getLogger("informer.controller")

T = TypeVar("T")

_BACKOFF = Backoff()

_CANCELLED_SECONDS = 5.0
"""How long runs that were cancelled may take to end before the process is ended."""
_EVENT_SECONDS = 2.0

LAST_ENTERED: dict[str, float] = {}
"""When a manager last began to use each server. A generated role needs that: no request shows that Events may follow."""


class _NoElection:
    """The leadership of a manager without leader election."""

    def check(self) -> None:
        """It always leads."""

    def keep_lease(self) -> None:
        """There is none."""


class Manager:
    """Caches, leader election, controllers, probes, metrics and SIGTERM in one `async with`.

    ```python
    async with Manager("websites", leader_election=True) as manager:
        websites = manager.factory.informer(WEBSITES)
        manager.controller(websites, reconcile)
        await manager.run()
    ```

    A host with a start and a stop of its own, such as a web application, calls `start()` in place of `async with` and `run()`.

    Attributes:
        factory: Where the informers come from.

    Args:
        name: The operator's name. It is the field manager of its writes, the component of its Events and the name of its Lease:
            another name is another operator, which does not own what this one has written.
        leader_election: True for one leader among all replicas, by a Lease of this name; or an elector of your own. False has
            to be written: two replicas without it work against each other.
        api: An `ApiClient`. By default that of `informer.connect()`.
        port: Serves `/livez`, `/readyz` and `/metrics`; None for no server.
        grace_period: Seconds that runs have to end after SIGTERM. It should be less than the pod's own, 30 s by default.
        options: For all informers. Metrics go to their registry, by default prometheus-client's own.
        handle_signals: SIGTERM and Ctrl-C end `run()`, and a second one the process.
        on_fatal: Called with the reason, perhaps from another thread, in place of ending the process when that is the only way
            out: a run goes on although it was cancelled, a leader has lost its lease and cannot stop, or a manager that was begun
            with `start()` has ended by itself.

    Raises:
        ValueError: The API server would refuse the name; the message suggests another.
    """

    factory: InformerFactory

    def __init__(
        self,
        name: str,
        *,
        leader_election: LeaderElector | bool,
        api: CallsApi | None = None,
        port: int | None = 8080,
        grace_period: float = 25.0,
        options: InformerOptions | None = None,
        handle_signals: bool = True,
        on_fatal: Callable[[str], object] | None = None,
    ) -> None:
        if not name:
            raise ValueError("a manager needs the name of the operator")
        require_field_manager(name)
        if leader_election is True:
            require_lease_name(name)
        self.name = name
        self._election = leader_election
        self._api: Any = None if api is None else find_api_client(api)
        self._port = port
        self._grace_period = grace_period
        from prometheus_client import REGISTRY  # noqa: PLC0415 - importing a controller need not cost it

        options = InformerOptions() if options is None else options
        self._registry = REGISTRY if options.registry is None else options.registry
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
        self._running: asyncio.Task[None] | None = None  # the work, during `run()`
        self._ended = asyncio.Event()
        self._group: TaskGroup | None = None  # of controllers and tasks, while this process leads
        self._gate = Gate(name, self._informers, self._controllers.values())
        self._working: dict[Runner, asyncio.Task[None]] = {}
        self._writer: Writer | None = None  # while this process leads
        self._body_cancelled = False
        self._was_run = False
        self._assigned_leads: bool | None = None

    @property
    def api(self) -> Any:
        """The `ApiClient`, for requests of your own: `await CoreV1Api(manager.api).read_namespaced_secret(…)`.

        Its type is `Any`, so that it fits the API classes of whichever package it is from. Unlike a `Context`, it also writes
        when this process does not lead.

        Raises:
            RuntimeError: The manager connects when it is entered, and has not been.
        """
        if self._api is None:
            raise RuntimeError(f"manager {self.name} has no client yet: enter it with `async with`, or await start()")
        return self._api

    @property
    def leads(self) -> bool:
        """True while this process does the work, and its lease, if it needs one, is valid. Safe from any thread."""
        if self._assigned_leads is not None:
            return self._assigned_leads
        if (writer := self._writer) is None:
            return False
        try:
            writer.leadership.check()
        except NotLeaderError:
            return False
        return True

    @leads.setter
    def leads(self, leads: bool) -> None:  # a program's tests may assign it, or use `mock.patch.object`
        self._assigned_leads = leads

    @leads.deleter
    def leads(self) -> None:
        self._assigned_leads = None

    # ------------------------------------------------------------------ start and end

    async def __aenter__(self) -> Self:
        """Start the informers' factory, the HTTP server and the handling of signals.

        Raises:
            RuntimeError: It was used before.
            OSError: The port is taken.
            ConfigError: There is no cluster to connect to.
        """
        if self._body is not None:
            raise RuntimeError(f"manager {self.name} was used before; make a new one")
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
        count_leader(self._registry, self.name, 0)
        if self._api is None:
            self._api = await self._stack.enter_async_context(connect())
        LAST_ENTERED[getattr(getattr(self._api, "configuration", None), "host", "")] = time.monotonic()
        if self._port is not None:
            probes = {"/livez": self._liveness, "/readyz": self._readiness}
            await self._stack.enter_async_context(serving(self._port, probes, self._registry))
        self.factory = await self._stack.enter_async_context(InformerFactory(self._api, options=self._options))
        self._stack.push_async_callback(self._end_run)

    async def _end_run(self) -> None:
        """End a `run()` in another task, which would keep the lease and do nothing with caches that have ended."""
        if self._running:
            self._stopping.set()
            await self._ended.wait()

    async def __aexit__(
        self, et: type[BaseException] | None, error: BaseException | None, tb: TracebackType | None, /
    ) -> bool | None:
        """End the informers, then the HTTP server."""
        if error is None:
            self._warn_if_never_run()
        try:
            await self._stack.__aexit__(et, error, tb)
        except asyncio.CancelledError:
            if not self._body_cancelled:
                raise
        if not self._body_cancelled or self._body is None:
            return None
        return self._body.uncancel() == 0 and isinstance(error, asyncio.CancelledError)  # SIGTERM is not an error

    def _warn_if_never_run(self) -> None:
        has_work = self._controllers or self._tasks
        if has_work and not self._was_run and not self._stopping.is_set():
            _log.warning(
                "manager %s: the `async with` block ended before any controller or task had started."
                " End the block with `await manager.run()`",
                self.name,
            )

    async def start(self) -> None:
        """Start without a body, until `stop()`. Controllers may be added afterwards, and begin by themselves.

        If the manager ends by itself later, because the lease is lost or of a bug, `on_fatal` is called.

        Raises:
            RuntimeError: It was used before.
            OSError: The port is taken.
            ConfigError: There is no cluster to connect to.
        """
        if self._host is not None or self._body is not None:
            raise RuntimeError(f"manager {self.name} was used before; make a new one")
        entered = asyncio.get_running_loop().create_future()
        self._host = create_task(self._run_without_body(entered), name=f"manager {self.name}")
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
        except Exception as error:
            if not entered.done():
                entered.set_exception(error)
                return
            if not entered.cancelled():  # else the caller of `start` wants no manager any more
                self._end_process(f"manager {self.name} has ended: {type(error).__name__}: {error}")
            raise
        finally:
            entered.cancel()  # of use if SIGTERM has come before it was entered

    async def stop(self) -> None:
        """End the runs, release the lease and end the informers; returns when that is done. Safe to repeat, and before a start.

        From inside a run it returns at once, since the end waits for that run.

        Raises:
            Exception: What ended the manager before, after `start()`.
        """
        if self._host is None and self._body is None:
            return
        self._stopping.set()
        if any(controller.is_calling(asyncio.current_task()) for controller in self._controllers.values()):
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

    def controller(
        self,
        informer: SharedInformer[T],
        reconcile: Reconcile[T],
        /,
        *,
        name: str = "",
        workers: int = 4,
        timeout: float = 120.0,
        backoff: Backoff = _BACKOFF,
        changed: Callable[[T], object] | None = None,
    ) -> Controller[T]:
        """Call a function for each object of an informer that is new or has changed.

        Args:
            informer: One of this manager's factory, with a `model` or without, but with no `decode`.
            reconcile: Gets the object and a `Context`. It brings the world to the state that the object asks for, whatever has
                changed, and returns when to look again, if at all.
            name: For logs and metrics; the resource's plural by default.
            workers: How many objects are worked on at a time.
            timeout: Seconds after which a run is cancelled and counts as failed.
            backoff: The delays after failures.
            changed: Only updates that change the value of this function cause a run, for kinds that never rest, such as nodes.
                What it leaves out is not seen before something else causes a run.

        Raises:
            ValueError: There is a controller of that name, or the informer has a shard and the replicas elect one leader.
        """
        name = self._unused(name or informer.resource.plural)
        if informer.shard is not None and self._election is True:
            raise ValueError(
                f"{informer.name} has only its shard of the objects, and of all replicas only the leader works: nobody would work on the"
                " other shards. Write leader_election=False, and run the replicas as a StatefulSet"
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
        )
        self._warn_of_another_cluster(name, informer)
        self._begin(controller)
        return controller

    def singleton(
        self, function: Pass, /, *, name: str = "", timeout: float = 120.0, backoff: Backoff = _BACKOFF
    ) -> Singleton:
        """Call a function for the whole cluster: a controller with one key and no object.

        It runs once this process leads and the caches are ready, after changes of what it `watches`, after `add()`, and when its
        `Requeue` is due. Runs never overlap, and changes during one cause one more.

        Args:
            function: Gets a `Context` without an object, and returns when to run again, if at all.
            name: For logs and metrics; the function's by default.
            timeout: Seconds after which a run is cancelled and counts as failed.
            backoff: The delays after failures.

        Raises:
            TypeError: The function does not take one argument.
            ValueError: There is a controller or singleton of that name.
        """
        require_takes(function, 1, "a singleton's function")
        name = self._unused(name or function_name(function))
        metrics = ControllerMetrics(self._registry, name)
        runner = SingletonRunner(function, name=name, timeout=timeout, backoff=backoff, metrics=metrics)
        self._controllers[name] = runner
        self._begin(runner)
        return Singleton(runner)

    def _unused(self, name: str) -> str:
        if name in self._controllers:
            raise ValueError(f"manager {self.name} has a controller {name!r} already; give this one another name")
        return name

    def _warn_of_another_cluster(self, name: str, informer: SharedInformer[Any]) -> None:
        """No error: a program may copy objects between clusters, and one server may have two addresses."""
        ours = server_of(self._api)
        theirs = next((origin_of(scope.source).server for scope in informer.scopes.values()), "")
        if ours and theirs and ours != theirs:
            text = (
                "controller %s: it reads %s from %s, but its writes go to %s, the cluster of manager %s, and so does each"
                " context.delete. To write where it reads, give that cluster a Manager of its own"
            )
            _log.warning(text, name, informer.resource, theirs, ours, self.name)

    def task(self, function: Callable[[], Awaitable[object]], /, *, name: str = "") -> None:
        """Run a function while this process leads, such as one that follows a message queue.

        It begins once the caches are ready. It is cancelled before the lease is released, and when the lease is lost. If it
        raises, that is logged and it starts again after a growing delay. If it returns, it is done.

        Args:
            function: A coroutine function without arguments.
            name: For the log; the function's by default.

        Raises:
            TypeError: It is no function, or needs arguments.
        """
        require_takes(function, 0, "a task")
        self._tasks.append(task := LeaderTask(function, name or function_name(function)))
        self._begin_task(task)

    async def run(self) -> None:
        """Run the controllers and tasks until SIGTERM or `stop()`.

        If they run already, as after `start()`, this only waits for their end.

        Raises:
            NotLeaderError: The lease was lost. The process should end: its threads may still be at work.
            RuntimeError: The manager was not entered.
        """
        if self._body is None:
            raise RuntimeError(
                f"enter the manager first: async with Manager({self.name!r}, …) as manager; or await start()"
            )
        self._was_run = True
        if work := self._running:
            await asyncio.wait({work})
        else:
            with logs.working_for(server_of(self._api)):
                work = self._running = create_task(self._lead_and_work(), name=f"controllers of {self.name}")
            await self._supervise(work)
        if not work.cancelled() and (error := work.exception()) is not None:
            raise plain(error)

    async def _supervise(self, work: asyncio.Task[None]) -> None:
        """Wait until the work has ended, or end it when the manager stops."""
        # Not below, since this may be cancelled again while it waits there.
        work.add_done_callback(lambda _: self._ended.set())
        stopping = create_task(self._stopping.wait())
        try:
            await asyncio.wait({work, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if self._writer is not None:  # else there is nothing to wait for
                await asyncio.wait({work}, timeout=self._grace_period)
        finally:
            stopping.cancel()
            await self._cancel(work)
            self._running = None

    async def _cancel(self, work: asyncio.Task[None]) -> None:
        """Cancel the runs that are left. If they do not end, the process has to."""
        left = [f"{name} {key}" for name, controller in self._controllers.items() for key in controller.running]
        left += [f"task {task.name}" for task in self._tasks if task.active]
        if left:
            _log.warning(
                "manager %s: cancels %d runs that have not ended: %s", self.name, len(left), ", ".join(left[:10])
            )
        work.cancel()
        await asyncio.wait({work}, timeout=_CANCELLED_SECONDS)
        if not work.done():
            self._end_process(f"manager {self.name}: runs go on although they were cancelled")
            await asyncio.wait({work})

    async def _lead_and_work(self) -> None:
        if self._election is False:
            await self._work(_NoElection())
            return
        elector = self._election
        if elector is True:
            options: dict[str, Any] = {} if self._on_fatal is None else {"on_fatal": self._on_fatal}
            elector = LeaderElector(self._api, self.name, **options)
        # A replica that can run nothing must not take the lease.
        await elector._stand_by(  # noqa: SLF001 - not for users
            until=self._gate.wait, gives_way=self._gate.is_incomplete, on_reconnect=self._end_backoffs
        )
        async with elector.lead() as leadership:
            self._end_backoffs()
            async with self._gate.catching_up():
                await self._work(leadership)

    def _end_backoffs(self) -> None:
        """The elector asks every 2 s and a failing informer once a minute, so the elector knows first that the server is back."""
        for informer in self.factory.informers:
            for scope in informer.scopes.values():
                if scope.reflector is not None:
                    scope.reflector.retry_now()

    async def _work(self, leadership: Leadership) -> None:
        """Run the controllers until the manager is stopped and their last run has ended."""
        kind_of = KindLookup(self._api)
        events = EventRecorder(self._api, self.name, kind_of)
        count = write_counter(self._registry, self.name)
        self._writer = Writer(self._api, self.name, leadership, self._informers, kind_of, events, count)
        count_leader(self._registry, self.name, +1)
        del self.leads
        try:
            async with TaskGroup() as background:
                tasks = [
                    background.create_task(events.run(), name="events"),
                    background.create_task(
                        report_unreadable(events, self.factory.quarantined), name="unreadable objects"
                    ),
                ]
                await self._run_controllers()
                await events.flush(_EVENT_SECONDS)
                for task in tasks:
                    task.cancel()
        finally:
            self._writer = self._group = self._assigned_leads = None
            count_leader(self._registry, self.name, -1)

    async def _run_controllers(self) -> None:
        async with TaskGroup() as self._group:
            for controller in self._controllers.values():
                self._begin(controller)
            for leader_task in self._tasks:
                self._begin_task(leader_task)
            await self._stopping.wait()
            for leader_task in self._tasks:
                leader_task.shut_down()
            for controller, task in self._working.items():
                if controller.started:
                    controller.shut_down()
                else:
                    task.cancel()

    def _begin(self, controller: Runner) -> None:
        if self._group is not None and self._writer is not None and not self._stopping.is_set():
            running = self._run_controller(controller, self._writer)
            self._working[controller] = self._group.create_task(running, name=f"controller {controller.name}")

    def _begin_task(self, task: LeaderTask) -> None:
        if self._group is not None and self._writer is not None and not self._stopping.is_set():
            self._group.create_task(task.run(self._writer.leadership, self._gate.wait), name=f"task {task.name}")

    async def _run_controller(self, controller: Runner, writer: Writer) -> None:
        await self._gate.wait(controller)
        await controller.run(writer, self._gate)

    # ------------------------------------------------------------------ probes

    def _readiness(self) -> tuple[int, str]:
        """Synced is enough, leading or not: a rolling update waits for new pods to be ready, and the old leader leads till then."""
        return readiness(*self._informers())

    def _liveness(self) -> tuple[int, str]:
        status, text = liveness(*self._informers())
        stuck = [controller.name for controller in self._controllers.values() if controller.stuck]
        if stuck:
            return (
                503,
                f"{text}every worker of {', '.join(stuck)} has a run that does not end although it was cancelled\n",
            )
        return status, text

    def _informers(self) -> Sequence[SharedInformer[Any]]:
        return self.factory.informers if hasattr(self, "factory") else ()
