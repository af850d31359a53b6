"""`InformerRuntime`: the scopes, handlers and tasks behind a `SharedInformer`, and their lifetime."""

import asyncio
import logging
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

from attrs import evolve

from informer._cache.completeness import state_of
from informer._cache.delta_queue import DeltaQueue
from informer._cache.duplicate_keys import DuplicateKeyWarning
from informer._cache.group import CacheGroup
from informer._cache.handlers import (
    Callbacks,
    Handler,
    HandlerRegistry,
    Registration,
    warn_about_slow_handlers,
)
from informer._cache.lister import Lister, close
from informer._cache.misses import Misses
from informer._cache.store import Cache
from informer._core import logs
from informer._core.changes import Change
from informer._core.concurrency.aio import BackgroundTasks, TimeSlice
from informer._core.errors import ErrorLog, InformerError, NotFollowedError
from informer._core.resource import Resource
from informer._degraded.quarantine import Quarantine
from informer._informers.options import InformerOptions
from informer._informers.scope import PerNamespace, Scope, display_name
from informer._listerwatcher.protocol import ListerWatcher
from informer._models.read.reader import Reader

_log = logging.getLogger("informer.handlers")


class InformerRuntime[T]:
    """The state of one `SharedInformer`. The rest of the library gets it from `runtime_of`.

    Attributes:
        lifetime: The informer's own task group, or its factory's. It is None before the start.
        tasks: The tasks of the scopes and handlers. This whole group runs inside a single task of `lifetime`.
        bug: The unexpected exception that stopped the informer.
        scopes: The scopes by namespace, or the single scope under "".
        caches: The scopes' caches, plus those of namespaces that are being removed.
        stored: Returns the cached values unchanged.
        lister: What users read. It is `stored`, unless it returns the instances of a model.
        unselected: Set by a factory if objects can stop matching the selectors; see `InformerFactory._unselected`.
        decode: The `decode` argument of `InformerFactory.informer`.
        keeps_managed_fields: Its `managed_fields` argument.
    """

    def __init__(self, source: ListerWatcher[T] | PerNamespace[T], options: InformerOptions) -> None:
        self.options = options
        self.lifetime: BackgroundTasks | None = None
        self.in_factory = False
        self.tasks = BackgroundTasks()
        self._task: asyncio.Task[None] | None = None  # None before the start and after the end
        self.begun = False
        self.removed = False
        # The references are weak, so that a removed handler does not keep its `Drainer` in memory.
        self._controller_handlers: weakref.WeakSet[Registration] = weakref.WeakSet()
        self.ended = asyncio.Event()
        self.bug: BaseException | None = None
        self.handlers: HandlerRegistry[T] = HandlerRegistry()
        self.indexes: dict[str, Callable[[T], Iterable[str]]] = {}
        self.scopes: dict[str, Scope[T]] = {}
        self.caches: dict[str, Cache[T]] = {}
        self._duplicate_keys = DuplicateKeyWarning()
        self.removals: dict[str, asyncio.Task[None]] = {}
        self.unselected: Callable[[str, str], ListerWatcher[T]] | None = None
        self.per_namespace = source if isinstance(source, PerNamespace) else None
        self.group = None if self.per_namespace is None else CacheGroup()
        if isinstance(source, PerNamespace):
            for namespace in source.namespaces:
                self.add_scope(namespace, source.source(namespace), source.options(namespace))
        else:
            self.add_scope("", source, self.options)
        first = self.all_scopes()[0]  # all scopes have the same resource, shard and server
        self._resource = first.source.resource
        self.shard = first.info.shard
        self.origin = first.info.origin if self.per_namespace is None else evolve(first.info.origin, namespace="")
        self.misses = Misses(self._resource, self.origin.namespace)
        self.stored = self.lister = Lister(
            self.resource, self.caches, self.origin.namespace, self.group, self.origin.server
        )
        self.reader: Reader[T] | None = None
        self.decode: object = None
        self.keeps_managed_fields = True
        self.queue_type: type[DeltaQueue[T]] = DeltaQueue

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        scope = self.scopes.get("")  # absent with several namespaces, and after removal from the factory
        return self._resource if scope is None else scope.source.resource

    @property
    def name(self) -> str:
        """The name in logs and errors."""
        return display_name(self.resource, self.options)

    # ------------------------------------------------------------------ start and end

    def start_in(self, lifetime: BackgroundTasks) -> None:
        """Start the informer as one task of a factory's task group.

        Raises:
            RuntimeError: The informer was already started.
        """
        self.begin(self.live_in(lifetime))
        self.in_factory = True

    def live_in(self, lifetime: BackgroundTasks) -> BackgroundTasks:
        """Bind the informer to a task group, and return that group. An informer can be bound only once."""
        if self.lifetime is not None:
            raise RuntimeError(
                f"the informer of {self.name} was already started and cannot be reused; create a new one"
            )
        self.lifetime = lifetime
        return lifetime

    def begin(self, lifetime: BackgroundTasks) -> None:
        """Start the scopes and handlers in one task of `lifetime`."""
        self.begun = True
        for scope in self.all_scopes():
            scope.begin()
        running = _run(self.tasks, self.handlers, self.scopes, self.name, self.origin.server)
        self._task = lifetime.spawn(running, f"informer {self.name}", self.end)

    def end(self, bug: BaseException | None) -> None:
        """Record that the informer has stopped, and wake all callers that are waiting for it."""
        self.bug = bug
        self._task = None
        self.ended.set()
        self.handlers.stop()
        assert self.lifetime is not None
        for scope in self.all_scopes():
            scope.end(bug, has_crashed=self.lifetime.has_failed)
        if self.removed:
            self._release()

    async def leave_factory(self) -> None:
        """Stop this informer without stopping the other informers of its factory, and release its cache.

        `end` does the cleanup, so it also happens if the caller is cancelled, as one of this informer's handlers is.
        """
        self.removed = True
        close(self.lister)
        close(self.stored)
        for scope in self.all_scopes():
            scope.wanted_by = 0  # a pending `InformerFactory.wait_for_sync` must not fail because of this scope
            scope.cache.recorder.close()  # now, so that a replacement informer gets the same metric labels
        if self._task is None:  # the factory has stopped already
            self._release()
        else:
            assert self.lifetime is not None
            await self.lifetime.cancel([self._task])

    def _release(self) -> None:
        """Drop the references to the caches, quarantines and pending changes, since callers may keep the informer."""
        self.scopes.clear()
        self.caches.clear()
        self.group = None
        self.handlers = HandlerRegistry()
        self.tasks = BackgroundTasks()  # the old group refers to its cancelled task, whose traceback refers to a scope

    @property
    def ending(self) -> bool:
        """Whether the informer has stopped, or has begun to stop."""
        return self.removed or self.ended.is_set() or self.tasks.ending

    def require_started(self) -> None:
        """Raise `InformerError` if the informer was never started, or was removed from its factory."""
        if not self.begun:
            raise InformerError(f"the informer of {self.name} was not started; use it in `async with`")
        self.require_not_removed()

    def require_not_removed(self) -> None:
        """Raise `InformerError` if the informer was removed from its factory."""
        if self.removed:
            raise InformerError(f"the informer of {self.name} was removed from its factory")

    # ------------------------------------------------------------------ handlers

    def add_stored_handler(self, on_change: Callable[[Change[Any]], object], name: str) -> Handler[T]:
        """Add the handler of a controller, singleton or drain.

        The handler receives the cached values instead of model instances. While it is registered,
        `InformerFactory.remove_informer` refuses to remove this informer.
        """
        callbacks = Callbacks(None, None, None, on_change, None)
        handler = self.add_handler(name, callbacks, self.new_queue(DeltaQueue), in_thread=False)
        self._controller_handlers.add(handler)
        return handler

    def add_handler(self, name: str, callbacks: Callbacks[T], queue: DeltaQueue[T], *, in_thread: bool) -> Handler[T]:
        """Register a handler that reads from `queue`."""
        handler = Handler(name, callbacks, queue, in_thread, ErrorLog(_log, self.resource.sensitive))
        self.handlers.add(handler)
        return handler

    def new_queue(self, queue_type: type[DeltaQueue[T]]) -> DeltaQueue[T]:
        """Return a queue that starts with an add for every cached object."""
        if self.ending:
            raise InformerError(f"the informer of {self.name} has ended")
        queue = queue_type(
            self.options.max_backlog, partial(_count_merged, self.scopes), partial(_is_quarantined, self.caches)
        )
        states = [cache.state for cache in self.caches.values()]
        queue.snapshot(*states, synced=not self.handlers.awaited_lists)
        return queue

    @property
    def registrations(self) -> Sequence[Registration]:
        """The handlers that were added and not removed."""
        return [*self.handlers.registered]

    def controllers(self) -> Sequence[str]:
        """Return the names of the controllers, singletons and drains that depend on this informer's events."""
        return sorted({one.name for one in self.handlers.registered if one in self._controller_handlers})

    # ------------------------------------------------------------------ scopes

    def all_scopes(self) -> Sequence[Scope[T]]:
        """Return a snapshot of the scopes."""
        return [*self.scopes.values()]  # copied atomically, because probes may read this from another thread

    def scope_of(self, namespace: str) -> Scope[T]:
        """Return the scope that serves a namespace, or raise `NotFollowedError`."""
        scope = self.scopes.get("" if self.per_namespace is None else namespace)
        if scope is None:
            raise NotFollowedError(f"{self.name} does not follow {namespace!r}")
        return scope

    def add_scope(self, namespace: str, source: ListerWatcher[T], options: InformerOptions) -> Scope[T]:
        """Create a scope and its cache, without starting them."""
        cache = self.caches[namespace] = Cache(
            self.handlers, awaited=self.lifetime is None, group=self.group, namespace=namespace
        )
        for name, values in self.indexes.items():
            cache.add_index(name, values, sensitive=source.resource.sensitive)
        scope = self.scopes[namespace] = Scope(source, options, cache, self.caches, self._duplicate_keys)
        return scope

    async def remove_scope(self, namespace: str, scope: Scope[T]) -> None:
        """Stop a scope that has left `scopes`, and queue a delete for each of its objects."""
        await self.tasks.cancel(scope.tasks)
        scope.end()
        _, deletes = await scope.cache.collect().build(TimeSlice(), initial=False)  # diff against an empty list
        self.caches.pop(namespace, None)  # already gone if the whole informer was removed meanwhile
        scope.cache.leave_group()
        for held in scope.cache.state.quarantined.values():
            self.handlers.quarantined_deleted(held.withheld)
        self.handlers.put_list(deletes, awaited=scope.cache.awaited)

    @property
    def readable(self) -> bool:
        """Whether the cache has synced and every index is built, which is what `wait_for_sync` waits for."""
        return not self.removed and all(scope.cache.readable for scope in self.all_scopes())

    def sync_error_text(self) -> str:
        """Return one line that explains why this informer has not synced, or an empty string if it is `readable`."""
        return "; ".join(scope.sync_error_text() for scope in self.all_scopes() if not scope.cache.readable)

    @property
    def size(self) -> int:
        """The number of cached objects."""
        return sum(scope.size for scope in self.all_scopes())

    @property
    def quarantines(self) -> Sequence[Quarantine]:
        """The informer's quarantines: one for each namespace if it watches a list of namespaces, and otherwise one.

        There are none if the source is not a `DegradedListerWatcher`.
        """
        return [scope.quarantine for scope in self.all_scopes() if scope.quarantine is not None]


async def _run[T](
    tasks: BackgroundTasks, handlers: HandlerRegistry[T], scopes: Mapping[str, Scope[T]], name: str, server: str
) -> None:
    """Run an informer's tasks until this task is cancelled or one of them fails.

    This is not a method, because the traceback of the cancellation would refer to `self` and keep the stopped
    informer in memory.
    """
    with logs.working_for(server):
        async with tasks:
            handlers.start(tasks)
            for scope in scopes.values():
                scope.start(tasks)
            tasks.spawn(warn_about_slow_handlers(handlers, name), "slow handlers")
            await asyncio.Event().wait()


def _count_merged[T](scopes: Mapping[str, Scope[T]], count: int) -> None:
    """Count the changes that were merged away in a handler's queue. Metrics belong to scopes, so the first scope
    records them.
    """
    for scope in islice(scopes.values(), 1):
        scope.cache.recorder.merged(count)


def _is_quarantined[T](caches: Mapping[str, Cache[T]], key: str) -> bool:
    return key in state_of(caches, key).quarantined
