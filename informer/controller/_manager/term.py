"""`Term`: all that a `Manager` runs from the moment at which it becomes the leader until it stops leading."""

import asyncio
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

lazy from prometheus_client import CollectorRegistry

from informer._client.announcements import listening
from informer._core.concurrency.tasks import TaskGroup
from informer._degraded.quarantine import Quarantine
from informer._informers.factory import InformerFactory
from informer._informers.shared_informer import runtime_of
from informer.controller._controllers.gate import Gate
from informer.controller._controllers.runner import Runner
from informer.controller._leaderelection.thread_calls import ThreadCalls
from informer.controller._manager.leader_task import LeaderTask
from informer.controller._reporting.metrics import families_of
from informer.controller._writes.events import Trouble, report_troubles, unreadable
from informer.controller._writes.send.writer import Writer

_EVENT_SECONDS = 2.0


class Term:
    """Runs the controllers, the tasks and the delivery of Events, for one term of leadership.

    Args:
        writer: Sends the writes of this term.
        gate: Holds each controller and task back until its caches have synced.
        registry: Receives the metrics of the tasks.
        thread_calls: Collects the calls of `asyncio.to_thread` that the controllers and tasks begin.
        stopping: Set when the manager shuts down.

    Attributes:
        leadership: Tells whether this process may still act.
    """

    def __init__(
        self,
        writer: Writer,
        gate: Gate,
        registry: CollectorRegistry,
        thread_calls: ThreadCalls,
        stopping: asyncio.Event,
    ) -> None:
        self.leadership = writer.leadership
        self._writer = writer
        self._gate = gate
        self._registry = registry
        self._thread_calls = thread_calls
        self._stopping = stopping
        self._group = TaskGroup()
        self._controllers: dict[Runner, asyncio.Task[None]] = {}
        self._tasks: list[LeaderTask] = []

    async def run(self, factory: InformerFactory, controllers: Iterable[Runner], tasks: Iterable[LeaderTask]) -> None:
        """Run until the manager stops and the last reconcile has finished."""
        events = self._writer.events
        async with TaskGroup() as background:
            warnings = report_troubles(events, partial(self._troubles, factory), partial(_quarantines, factory))
            helpers = [
                background.create_task(events.delivery.run(), name="events"),
                background.create_task(warnings, name="lasting warnings"),
            ]
            with listening(self._writer.api, self._writer.add_unseen):
                async with self._group:
                    for controller in controllers:
                        self.begin(controller)
                    for task in tasks:
                        self.begin_task(task)
                    await self._stopping.wait()
                    self._shut_down()
            await events.delivery.flush(_EVENT_SECONDS)
            for helper in helpers:
                helper.cancel()

    def begin(self, controller: Runner) -> None:
        """Start a controller, unless the manager is shutting down."""
        if not self._stopping.is_set():
            with self._thread_calls.collecting():  # After `Manager.start()`, the caller is outside the term.
                running = self._run_controller(controller)
                self._controllers[controller] = self._group.create_task(running, name=f"controller {controller.name}")

    def begin_task(self, task: LeaderTask) -> None:
        """Start a task, unless the manager is shutting down."""
        if not self._stopping.is_set():
            self._tasks.append(task)
            with self._thread_calls.collecting():
                self._group.create_task(self._run_task(task), name=f"task {task.name}")

    def is_reconciling_in(self, task: asyncio.Task[Any] | None) -> bool:
        """Return whether an asyncio task is executing a reconcile function."""
        return any(controller._is_calling(task) for controller in self._controllers)

    def unfinished(self) -> list[str]:
        """Return the names of the reconciles and tasks that are running."""
        reconciles = [f"{controller.name} {key}" for controller in self._controllers for key in controller._running]
        return reconciles + [f"task {task.name}" for task in self._tasks if task.active]

    def stuck_controllers(self) -> list[str]:
        """Return the names of the controllers whose workers all ignore their cancellation."""
        return [controller.name for controller in self._controllers if controller._stuck]

    async def _run_controller(self, controller: Runner) -> None:
        await self._gate.wait(controller)
        await controller._process_queue(self._writer, self._gate)

    async def _run_task(self, task: LeaderTask) -> None:
        with families_of(self._registry).observing(f"task {task.name}", task.gauges):
            await task.run(self.leadership, self._gate.wait)

    def _shut_down(self) -> None:
        for task in self._tasks:
            task.shut_down()
        for controller, running in self._controllers.items():
            if controller._started:
                controller._shut_down()
            else:
                running.cancel()

    def _troubles(self, factory: InformerFactory) -> Iterator[Trouble]:
        yield from map(unreadable, factory.quarantined())
        for controller in self._controllers:
            yield from controller._troubles()


def _quarantines(factory: InformerFactory) -> Iterator[Quarantine]:
    for informer in factory.informers:
        yield from runtime_of(informer).quarantines
