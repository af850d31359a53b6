"""The loop that controllers and singletons share: take a key, run the author's function, and give the key back.

`triggers` fills the queue, this module empties it, and `reporting` says how each run went.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from functools import partial
from typing import Any, TypeAlias

from eviction import Requeue
from informer.controller._metrics import ControllerMetrics
from informer.controller.context import Context
from informer.controller.failures import TerminalError, require_awaitable
from informer.controller.gate import Gate, HeldKeys
from informer.controller.reporting import Reporter
from informer.controller.run import Run
from informer.controller.triggers import BACKGROUND, Triggers
from informer.controller.workqueue import Backoff, WorkItem, WorkQueue
from informer.controller.writes.history import History, RateLimit
from informer.controller.writes.run_writer import Own, RunWriter
from informer.controller.writes.writer import Writer
from informer.core._aio import TimeSlice
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.tasks import TaskGroup
from informer.informers.shared_informer import SharedInformer

Work: TypeAlias = Coroutine[Any, Any, None]


class Runner(ABC):
    """A queue of keys and its workers. A subclass says which keys there are, and what a run calls."""

    def __init__(
        self,
        informer: SharedInformer[Any] | None,
        *,
        name: str,
        workers: int,
        timeout: float,
        backoff: Backoff,
        metrics: ControllerMetrics,
    ) -> None:
        if workers < 1:
            raise ValueError(f"workers is {workers}; a controller needs at least one")
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; it must be a positive number of seconds")
        self.name = name
        self.informer = informer
        self.workers = workers
        self._timeout = timeout
        self._backoff = backoff
        self._metrics = metrics
        self._queue: WorkQueue[str] | None = None
        self._closing = False
        self._runs: dict[str, Run] = {}
        self._histories: dict[str, History] = {}
        self._rate_limit = RateLimit()
        self._held = HeldKeys()
        self._reporter = Reporter(name, informer is not None and informer.resource.sensitive, metrics)
        self._triggers = Triggers(name, self.add, self._runs, self._held, lambda: self.started)
        self.listens_to = self._triggers.listens_to

    # ------------------------------------------------------------------ for a subclass

    def add(self, key: str, /, *, priority: int = 0) -> None:
        """Ask for a run; nothing happens unless it is running."""
        if self._queue is not None:
            self._queue.add(key, priority=priority)

    @abstractmethod
    def _all_keys(self) -> Iterable[str]:
        """Return the keys to begin with. The caches may change while they are read."""

    @abstractmethod
    def _begin(
        self, queue: WorkQueue[str], item: WorkItem[str], writer: Writer, free: asyncio.Semaphore
    ) -> Work | None:
        """Return the work for a key, or give the key back if there is none now."""

    @abstractmethod
    async def _call(self, context: Context, writes: RunWriter) -> Requeue | None:
        """Call the author's function."""

    def _helpers(self) -> Iterable[Work]:
        """Return what runs beside the workers until it is cancelled."""
        return ()

    # ------------------------------------------------------------------ running

    async def run(self, writer: Writer, gate: Gate | None = None) -> None:
        """Work until `shut_down`, beginning with every key there is.

        To be called once `gate.wait` has returned.
        """
        gate = gate or Gate(writer.name, writer.informers, [self])
        self._held.can_run = partial(gate.has_namespace, gate.needed_by(self))
        queue = self._queue = WorkQueue(backoff=self._backoff)
        self._metrics.observe(self)
        try:
            async with TaskGroup() as tasks:
                tasks.create_task(self._add_all(queue), name=f"first keys of {self.name}")
                held = self._held.run(gate, self.add, partial(self._add_all, queue))
                helpers = [tasks.create_task(helper) for helper in (held, *self._helpers())]
                free = asyncio.Semaphore(self.workers)
                while True:
                    await free.acquire()
                    item = await queue.get()
                    if item is None:
                        break
                    if work := self._begin(queue, item, writer, free):
                        tasks.create_task(work, name=f"run for {item.key}")
                    else:
                        free.release()
                for helper in helpers:
                    helper.cancel()
        finally:
            self._queue = None
            self._metrics.forget(self)

    async def _add_all(self, queue: WorkQueue[str]) -> None:
        time_slice = TimeSlice()
        for key in self._all_keys():
            queue.add(key, priority=BACKGROUND)
            if time_slice.expired():
                await time_slice.yield_to_loop()

    def _postpone(self, queue: WorkQueue[str], item: WorkItem[str], obj: KubeObject | QuarantinedObject | None) -> bool:
        """Give a key back if it must still wait for its next run; returns True if so."""
        history = self._histories.get(item.key)
        seconds = max(self._rate_limit.wait_seconds(item.key), history.rest_seconds(obj) if history else 0.0)
        if seconds:
            queue.postpone(item, seconds)
        return bool(seconds)

    def shut_down(self) -> None:
        """Begin no more runs, and wait for no cache; `run` returns once those under way have ended."""
        self._closing = True
        if self._queue is not None:
            self._queue.shut_down()
        for run in self._runs.values():
            run.skip_caches()

    async def _work(
        self,
        queue: WorkQueue[str],
        item: WorkItem[str],
        obj: KubeObject | QuarantinedObject | None,
        writer: Writer,
        free: asyncio.Semaphore,
    ) -> None:
        """Everything between taking a key and giving it back. Only the run itself occupies a worker."""
        self._metrics.queued(item.queued_seconds)
        history = self._histories.pop(item.key, None)
        uid = "" if obj is None else obj.uid
        if history is None or history.uid != uid:
            history = History(uid)
        own = None if self.informer is None or obj is None else Own(self.informer.resource, obj, self.informer.reader)
        writes = RunWriter(writer, self.name, item.key, history, own)
        context = Context(writes, failures=item.failures)
        run = self._runs[item.key] = Run(
            self._call(context, writes), writes, timeout=self._timeout, name=f"controller {self.name}"
        )
        if self._closing:
            run.skip_caches()
        try:
            await run.end()
            free.release()
            seconds = run.seconds
            await run.wait_for_caches(writer.informers(), self._triggers.handlers)
        except asyncio.CancelledError:  # the lease is lost, or the process ends
            if run.active or writes.under_way:
                writer.leadership.keep_lease()  # a thread of it may go on, and a write that is cut off may still arrive
            await run.cancel()
            raise
        finally:
            del self._runs[item.key]
        self._finish(queue, item, run, writes, seconds)

    def _finish(self, queue: WorkQueue[str], item: WorkItem[str], run: Run, writes: RunWriter, seconds: float) -> None:
        """Give a key back to the queue, and say how its run went."""
        outcome = run.outcome()
        history = writes.history
        run.warn_of_loop(failed=isinstance(outcome, Exception))
        if quarrel := history.end_run(writes.object, outcome, self._backoff):
            self._reporter.slowed_down(item.key, quarrel)
        if not history.is_empty:
            self._histories[item.key] = history
        deleted = run.deleted
        # Also deleted by the run itself: `on_deleted` has not heard of it.
        if deleted or run.is_outdated(failed=isinstance(outcome, Exception)):
            queue.add(item.key)
        delay = queue.done(item, None if isinstance(outcome, TerminalError) else outcome)
        if writes.writes:
            self._metrics.unseen(run.seconds - seconds)
        self._reporter.finished(item, outcome, writes, seconds=seconds, delay=delay, deleted=deleted)

    # ------------------------------------------------------------------ for the manager and the metrics

    @property
    def started(self) -> bool:
        """`run` was called and has not returned."""
        return self._queue is not None

    @property
    def queue_depth(self) -> int:
        """Keys that wait for a worker."""
        return 0 if self._queue is None else len(self._queue)

    @property
    def running(self) -> Sequence[str]:
        """The keys whose runs are under way, the oldest first; safe from any thread."""
        return [key for key, run in self._runs.copy().items() if run.active]

    @property
    def active(self) -> int:
        """Runs under way."""
        return len(self.running)

    @property
    def longest_run(self) -> float:
        """Seconds since the oldest run under way has begun."""
        return max((run.seconds for run in self._runs.copy().values() if run.active), default=0.0)

    def is_calling(self, task: asyncio.Task[Any] | None) -> bool:
        """True for the task of a run under way."""
        return any(run.task is task for run in self._runs.values())

    @property
    def stuck(self) -> bool:
        """Every worker has a run that does not end although it was cancelled."""
        return sum(run.ignores_cancellation for run in self._runs.values()) >= self.workers


async def checked_result(call: Awaitable[Requeue | None], function: Callable[..., object]) -> Requeue | None:
    """Return what a function of the author returned, if it is of the right type."""
    result: object = await require_awaitable(call, function)
    if result is None or isinstance(result, Requeue):
        return result
    name = getattr(function, "__qualname__", type(function).__name__)
    raise TypeError(f"{name} returned {type(result).__name__}; a Requeue or None is needed")
