"""Runs a reconcile function for each object of an informer that changed, and for what belongs to it.

`triggers` fills the queue, this module empties it, and `reporting` says how each run went.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from copy import deepcopy
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Generic, Self, TypeAlias, TypeVar

from eviction import Requeue
from informer.controller._metrics import ControllerMetrics
from informer.controller.context import Context
from informer.controller.failures import TerminalError, is_gone, require_awaitable
from informer.controller.gate import Gate, HeldKeys
from informer.controller.names import name_set
from informer.controller.reporting import Reporter
from informer.controller.run import Run
from informer.controller.triggers import BACKGROUND, Triggers, needs_model, require_all_objects, require_whole_objects
from informer.controller.unselected import Unselected
from informer.controller.workqueue import Backoff, WorkItem, WorkQueue
from informer.controller.writes.history import History, RateLimit
from informer.controller.writes.owner_references import set_deferred_owners
from informer.controller.writes.run_writer import FOREGROUND, ORPHAN, Own, RunWriter
from informer.controller.writes.writer import Writer
from informer.core._aio import TimeSlice
from informer.core.errors import (
    ApiError,
    InformerError,
    NotFollowedError,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
)
from informer.core.functions import is_asynchronous
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.tasks import TaskGroup
from informer.informers.model_informer import instance_of
from informer.informers.shared_informer import SharedInformer
from informer.models.reader import ModelledObject, UnfitError

_log = logging.getLogger("informer.controller")

T = TypeVar("T")
if TYPE_CHECKING:  # a plain `Controller` is one without a model; defaults came with Python 3.13
    import typing_extensions

    M = typing_extensions.TypeVar("M", default=KubeObject)
else:
    M = TypeVar("M")

Reconcile: TypeAlias = Callable[[M, Context], Awaitable[Requeue | None]]
Finalize: TypeAlias = Callable[[M | QuarantinedObject, Context], Awaitable[Requeue | None]]


class Controller(Generic[M]):
    """Calls `reconcile` for each object that is new or has changed, and again after a failure. `Manager.controller` makes one.

    A run gets the object as the cache has it, or an instance of the informer's model that is the run's own. There is none for an
    object that is gone, withheld or being deleted. Two runs for one key never overlap, and a run begins only once the informers
    and handlers that it can need have seen all initial objects.
    """

    def __init__(
        self,
        informer: SharedInformer[M],
        reconcile: Reconcile[M],
        *,
        name: str,
        workers: int,
        timeout: float,
        backoff: Backoff,
        changed: Callable[[M], object] | None,
        metrics: ControllerMetrics,
    ) -> None:
        if workers < 1:
            raise ValueError(f"workers is {workers}; a controller needs at least one")
        if not timeout > 0:
            raise ValueError(f"timeout is {timeout!r}; it must be a positive number of seconds")
        require_whole_objects(informer)
        self.name = name
        self.informer = informer
        self.workers = workers
        self._reconcile = reconcile
        self._timeout = timeout
        self._backoff = backoff
        self._metrics = metrics
        self._finalizer = ""
        self._formerly: frozenset[str] = frozenset()
        self._finalize: Finalize[M] | None = None
        self._queue: WorkQueue[str] | None = None
        self._closing = False
        self._runs: dict[str, Run] = {}
        self._histories: dict[str, History] = {}
        self._rate_limit = RateLimit()
        self._held = HeldKeys()
        self._unselected = Unselected(name, informer, self.add)
        self._reporter = Reporter(name, informer.resource.sensitive, metrics)
        self._triggers = Triggers(
            name, informer, self.add, self._find, self._runs, self._held, self._unselected, lambda: self.started
        )
        self.listens_to = self._triggers.listens_to
        self._triggers.listen(
            informer, lambda obj: [obj.key], changed, reads_withheld=True, on_removed=self._triggers.on_removed
        )

    # ------------------------------------------------------------------ for the author

    def owns(self, *children: SharedInformer[Any]) -> Self:
        """Run for the owner when an object that it owns changes or is deleted, by the owner references of that object.

        Raises:
            ValueError: Such an informer has a shard.
        """
        for child in children:
            require_all_objects(child)
            self._triggers.listen(child, partial(self._triggers.owners, child), None, reads_withheld=True)
        return self

    def watches(
        self,
        informer: SharedInformer[T],
        keys: Callable[[T], Iterable[str]],
        /,
        *,
        changed: Callable[[T], object] | None = None,
    ) -> Self:
        """Run for the keys that a function names when another object changes; of an update it is asked about both states.

        Args:
            informer: The other objects.
            keys: Returns keys of this controller's objects: `namespace/name`, or `name` when cluster-scoped.
            changed: Only updates that change the value of this function count.

        Raises:
            ValueError: The informer has a shard.
        """
        require_all_objects(informer)
        self._triggers.listen(informer, lambda obj: keys(instance_of(obj)), changed)
        return self

    def finalizer(
        self, name: str, finalize: Finalize[M], /, *, unselected: bool = False, formerly: Iterable[str] = ()
    ) -> Self:
        """Call `finalize` before an object is deleted, until it returns None or `Requeue.DONE`; then the object goes.

        The finalizer is added before the first `reconcile` of an object. `finalize` is also called for objects that cannot be
        read, or they could never be deleted: it gets a `QuarantinedObject` then, which has key, uid and metadata.

        Args:
            name: With a domain of yours, such as `websites.example.test/dns`.
            finalize: Called as `reconcile` is.
            unselected: Also for objects that have left the informer's selectors, which would otherwise hang when they are
                deleted. Not for installations that share the finalizer's name: each would finalize the objects of the others.
            formerly: Earlier names of this finalizer, such as kopf's. A living object gets `name` in their place; one that is
                being deleted with any of them reaches `finalize`.

        Raises:
            ValueError: The name has no domain, a former one is the garbage collector's, or there is a finalizer already.
        """
        if "/" not in name:
            raise ValueError(f"finalizer {name!r} needs a domain, such as example.test/{name}; Kubernetes asks for it")
        if self._finalize is not None:
            raise ValueError(f"controller {self.name} has the finalizer {self._finalizer} already")
        former = name_set("formerly", formerly) - {name}
        if reserved := former & {ORPHAN, FOREGROUND}:
            raise ValueError(f"the finalizer {min(reserved)!r} is the garbage collector's; leave it out of formerly")
        self._finalizer, self._formerly, self._finalize = name, former, finalize
        self._unselected.finalizers, self._unselected.finalizes = former | {name}, unselected
        return self

    def on_deleted(self, function: Callable[[M], object], /) -> Self:
        """Call a function with the last known state of an object that is gone, to forget what was kept about it.

        It is called after the last run for the object. It hears of no deletion that happens while this process does not lead:
        what must happen belongs in a `finalizer`.

        Raises:
            TypeError: It is a coroutine function.
        """
        if is_asynchronous(function):
            raise TypeError(
                "on_deleted takes a plain function, to forget things; what takes time belongs in a finalizer"
            )
        self._triggers.on_deleted = function
        return self

    def add(self, key: str, /, *, priority: int = 0) -> None:
        """Run for a key because of something outside of the cluster. Nothing happens while another process leads.

        Args:
            key: `namespace/name`, or `name` when cluster-scoped.
            priority: Higher ones go first; changes have 0.

        Raises:
            ValueError: It is not such a key.
        """
        if not isinstance(key, str) or not key or key.count("/") != self.informer.resource.namespaced:
            wanted = "namespace/name" if self.informer.resource.namespaced else "name"
            raise ValueError(f"{key!r} is no key of {self.informer.resource}; it is written {wanted!r}, as obj.key")
        if self._queue is not None:
            self._queue.add(key, priority=priority)

    # ------------------------------------------------------------------ running

    async def run(self, writer: Writer, gate: Gate | None = None) -> None:
        """Work until `shut_down`, beginning with every object there is.

        To be called once `gate.wait` has returned.
        """
        gate = gate or Gate(writer.name, writer.informers, [self])
        self._held.can_run = partial(gate.has_namespace, gate.needed_by(self))
        queue = self._queue = WorkQueue(backoff=self._backoff)
        self._metrics.observe(self)
        try:
            async with TaskGroup() as tasks:
                tasks.create_task(self._add_all(queue), name=f"first keys of {self.name}")
                helpers = [
                    tasks.create_task(self._held.run(gate, self.add, partial(self._add_all, queue))),
                    tasks.create_task(self._unselected.run()),
                ]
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

    def _begin(
        self, queue: WorkQueue[str], item: WorkItem[str], writer: Writer, free: asyncio.Semaphore
    ) -> Coroutine[Any, Any, None] | None:
        """Return the work for a key, or give the key back if there is none now."""
        obj = self._find(item.key)
        self._triggers.forget_deleted(item.key)
        if obj is None and item.key not in self._unselected.suspects:
            self._histories.pop(item.key, None)
            queue.done(item, None)
        elif self._held.hold(item.key):
            queue.done(item, None)
        elif obj is None:
            return self._work_on_unselected(queue, item, writer, free)
        elif seconds := self._rest_seconds(obj):
            queue.postpone(item, seconds)
        else:
            return self._work(queue, item, obj, writer, free)
        return None

    async def _work_on_unselected(
        self, queue: WorkQueue[str], item: WorkItem[str], writer: Writer, free: asyncio.Semaphore
    ) -> None:
        """As `_work`, for a key that only the server knows about."""
        try:
            obj = await self._unselected.read(item.key, writer.events)
        except InformerError as error:
            queue.done(item, error)
            _log.warning("controller %s: cannot tell if %s still has the finalizer: %s", self.name, item.key, error)
        else:
            if obj is None or self._closing:
                self._histories.pop(item.key, None)
                queue.done(item, None)
            elif seconds := self._rest_seconds(obj):
                queue.postpone(item, seconds)
            else:
                await self._work(queue, item, obj, writer, free)
                if item.key not in self._unselected.suspects:  # no event will say that it is gone
                    self._histories.pop(item.key, None)
                return
        free.release()

    def _rest_seconds(self, obj: KubeObject | QuarantinedObject) -> float:
        """Return how long a key must still wait for its next run."""
        history = self._histories.get(obj.key)
        return max(self._rate_limit.wait_seconds(obj.key), history.rest_seconds(obj) if history else 0.0)

    async def _add_all(self, queue: WorkQueue[str]) -> None:
        states, time_slice = [scope.cache.state for scope in self.informer.scopes.values()], TimeSlice()
        for key in chain(*[[*state.items, *state.quarantined] for state in states]):
            queue.add(key, priority=BACKGROUND)
            if time_slice.expired():
                await time_slice.yield_to_loop()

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
        obj: KubeObject | QuarantinedObject,
        writer: Writer,
        free: asyncio.Semaphore,
    ) -> None:
        """Everything between taking a key and giving it back. Only the run itself occupies a worker."""
        self._metrics.queued(item.queued_seconds)
        history = self._histories.pop(item.key, None)
        if history is None or history.uid != obj.uid:
            history = History(obj.uid)
        writes = RunWriter(writer, self.name, item.key, history, Own(self.informer.resource, obj, self.informer.reader))
        context = Context(writes, failures=item.failures)
        run = self._runs[item.key] = Run(
            self._call(obj, context, writes), writes, timeout=self._timeout, name=f"controller {self.name}"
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

    async def _call(self, obj: KubeObject | QuarantinedObject, context: Context, writes: RunWriter) -> Requeue | None:
        """Call the author's function that an object needs."""
        self._rate_limit.start(obj.key)
        has_current = self._finalizer in obj.metadata.finalizers
        has_former = not self._formerly.isdisjoint(obj.metadata.finalizers)
        if obj.metadata.deletion_timestamp is not None:
            if self._finalize is None or not (has_current or has_former):
                return None
            await set_deferred_owners(writes, finalized=False)
            result = await _result(self._finalize(self._argument(obj), context), self._finalize)
            if result is None or result == Requeue.DONE:
                await set_deferred_owners(writes, finalized=True)
                try:
                    await context.set_finalizer(self._finalizer, present=False, formerly=self._formerly)
                except ApiError as error:
                    if not is_gone(error):  # else the cache is behind
                        raise
                self._unselected.on_finalized(obj)
            return result
        if isinstance(obj, QuarantinedObject):
            return None
        if self._finalize is not None and (has_former or not has_current):
            obj = await context.set_finalizer(self._finalizer, present=True, formerly=self._formerly)
            self._rate_limit.start(obj.key)  # the function begins only now
        return await _result(self._reconcile(self._argument(obj), context), self._reconcile)

    def _argument(self, obj: KubeObject | QuarantinedObject) -> Any:
        """Return what the author's function gets. An instance is read anew, since the function may change it."""
        reader = self.informer.reader
        if reader is None or isinstance(obj, QuarantinedObject):
            return obj
        try:
            return reader.read(obj)
        except UnfitError:  # a validator that looks at the clock must not keep a finalizer from its run
            if isinstance(obj, ModelledObject):
                return deepcopy(obj.instance)
            raise

    def _finish(self, queue: WorkQueue[str], item: WorkItem[str], run: Run, writes: RunWriter, seconds: float) -> None:
        """Give a key back to the queue, and say how its run went."""
        outcome = run.outcome()
        history = writes.history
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

    def _find(self, key: str) -> KubeObject | QuarantinedObject | None:
        try:
            found: object = self.informer.stored.get(key)
        except QuarantinedError as error:
            return error.entry
        except (NotFoundError, NotFollowedError, NotSyncedError):  # the first list of a namespace brings its keys
            return None
        if isinstance(found, KubeObject):
            return found
        raise needs_model(self.informer)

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


async def _result(call: Awaitable[Requeue | None], function: Callable[..., object]) -> Requeue | None:
    """Return what a function of the author returned, if it is of the right type."""
    result: object = await require_awaitable(call, function)
    if result is None or isinstance(result, Requeue):
        return result
    name = getattr(function, "__qualname__", type(function).__name__)
    raise TypeError(f"{name} returned {type(result).__name__}; a Requeue or None is needed")
