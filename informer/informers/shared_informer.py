"""`SharedInformer`: one set of handlers and indexes over one scope, or over one for each namespace.

A `Scope` lists and watches, the `Lister` reads, and `waiting` waits; this module joins them.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from informer.cache.delta_queue import ChangeIterator, DeltaQueue
from informer.cache.handlers import (
    Callbacks,
    Handler,
    HandlerRegistry,
    Registration,
    warn_about_slow_handlers,
)
from informer.cache.lister import Index, Lister
from informer.cache.store import Cache
from informer.core import logs
from informer.core._aio import BackgroundTasks, TimeSlice
from informer.core.changes import Change
from informer.core.errors import ErrorLog, InformerError, NotFollowedError
from informer.core.functions import is_asynchronous, require_takes
from informer.core.objects import KubeObject
from informer.core.quarantined import QuarantinedObject
from informer.core.resource import Resource
from informer.core.tasks import create_task
from informer.health.status import REMOVED, Health, combine
from informer.informers import waiting
from informer.informers.options import InformerOptions
from informer.informers.scope import PerNamespace, Scope, display_name
from informer.listerwatcher.origin import origin_of
from informer.listerwatcher.protocol import ListerWatcher

if TYPE_CHECKING:
    from informer.client.shard import Shard
    from informer.degraded.quarantine import Quarantine
    from informer.models.reader import Reader

_log = logging.getLogger("informer.handlers")

__all__ = ["InformerOptions", "SharedInformer"]

T = TypeVar("T")


class SharedInformer(Generic[T]):
    """Keeps a cache of what a source serves, and tells handlers of every change.

    Single-use. `async with informer:` starts it, and leaving the body ends it; or `await informer.start()` and
    `await informer.stop()`, from any tasks. A second start raises. Troubles of the server, the network, permissions and
    objects are never crashes: they are tried again and shown in `health`. Only a bug ends an informer: then the body of
    `async with` is cancelled and the plain exception raised from it; after `start()`, `on_failure` is called with it,
    and `stopped()` returns it.

    Args:
        source: an `ApiListerWatcher`, perhaps in a `DegradedListerWatcher`, or anything else that lists and watches.
        options: see `InformerOptions`.
        on_failure: called with the bug that ended an informer that was started with `start()`; may be a coroutine
            function.
    """

    def __init__(
        self,
        source: ListerWatcher[T] | PerNamespace[T],
        /,
        *,
        options: InformerOptions | None = None,
        on_failure: Callable[[BaseException], object] | None = None,
    ) -> None:
        require_takes(on_failure, 1, "on_failure")
        self._options = InformerOptions() if options is None else options
        self._on_failure = on_failure
        self._lifetime: BackgroundTasks | None = None  # its own, or that of a factory
        self._in_factory = False
        self._tasks = BackgroundTasks()  # of its scopes and handlers; together one task of the lifetime
        self._task: asyncio.Task[None] | None = None  # that one task, while it runs
        self._begun = False
        self._removed = False
        self._controller_handlers: list[Registration] = []
        self._ended = asyncio.Event()
        self._bug: BaseException | None = None
        self._handlers: HandlerRegistry[T] = HandlerRegistry()
        self._indexes: dict[str, Callable[[T], Iterable[str]]] = {}
        # By namespace, or the only one under "". For this package; users have `lister` and `health.namespaces`.
        self.scopes: dict[str, Scope[T]] = {}
        self._caches: dict[str, Cache[T]] = {}  # theirs, and those that are still being removed
        self._removals: dict[str, asyncio.Task[None]] = {}
        # Set by a factory if objects can leave the selection; see `InformerFactory._unselected`.
        self.unselected: Callable[[str, str], ListerWatcher[T]] | None = None
        self._per_namespace = source if isinstance(source, PerNamespace) else None
        if isinstance(source, PerNamespace):
            for namespace in source.namespaces:
                self._add_scope(namespace, source.source(namespace), source.options(namespace))
        else:
            self._add_scope("", source, self._options)
        first = self._all()[0].source  # all scopes have the same resource, shard and server
        self._resource = first.resource
        self._shard: Shard | None = getattr(first, "shard", None)
        self._origin = origin_of(first)
        # For this package: the values as the caches have them. Of an informer with a model, users get the instances.
        self.stored = self._lister = Lister(self.resource, self._caches, self._origin.namespace)
        self.reader: Reader[T] | None = None
        self.decode: object = None  # as it was passed to a factory
        self._queue_type: type[DeltaQueue[T]] = DeltaQueue

    def __repr__(self) -> str:
        return f"SharedInformer({self.name}, {self.health.state})"

    # ------------------------------------------------------------------ start and end

    async def __aenter__(self) -> Self:
        """Start; does not wait for the sync.

        Raises:
            RuntimeError: it was started before.
        """
        lifetime = self._live_in(BackgroundTasks())
        await lifetime.__aenter__()
        self._begin(lifetime)
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        """End, within a second; raises what ended the informer when that was a bug."""
        assert self._lifetime is not None
        await self._lifetime.__aexit__(et, e, tb)

    async def start(self) -> None:
        """Start without a body, until `stop()`; does not wait for the sync.

        Raises:
            RuntimeError: it was started before.
        """
        lifetime = self._live_in(BackgroundTasks())
        try:
            await lifetime.start(f"lifetime of informer {self.name}", self._on_failure)
        except asyncio.CancelledError:
            self._end(None)
            raise
        if lifetime.ending:  # stopped by another task meanwhile
            self._end(None)
        else:
            self._begin(lifetime)

    async def stop(self) -> None:
        """End what `start()` has started, within a second. Safe to repeat, and before a start; raises no bug.

        Raises:
            RuntimeError: it belongs to a factory, or to the body of an `async with`.
        """
        if self._in_factory:
            raise RuntimeError(f"the informer of {self.name} belongs to a factory; stop the factory")
        if self._lifetime is not None:
            await self._lifetime.stop()

    def start_in(self, lifetime: BackgroundTasks) -> None:
        """Start as one of several tasks with a common lifetime: for a factory. Others call `start()` or use `async with`.

        Raises:
            RuntimeError: it was started before.
        """
        self._begin(self._live_in(lifetime))
        self._in_factory = True

    async def stopped(self) -> BaseException | None:
        """Wait for the end; returns the bug that caused it, None when it was asked to end."""
        await self._ended.wait()
        return self._bug

    def _live_in(self, lifetime: BackgroundTasks) -> BackgroundTasks:
        if self._lifetime is not None:
            raise RuntimeError(f"the informer of {self.name} was started before; make a new one")
        self._lifetime = lifetime
        return lifetime

    def _begin(self, lifetime: BackgroundTasks) -> None:
        self._begun = True
        for scope in self._all():
            scope.begin()
        running = _run(self._tasks, self._handlers, self.scopes, self.name, self._origin.server)
        self._task = lifetime.spawn(running, f"informer {self.name}", self._end)

    def _end(self, bug: BaseException | None) -> None:
        self._bug = bug
        self._task = None
        self._ended.set()
        self._handlers.stop()
        for scope in self._all():
            scope.end(bug)
        if self._removed:
            self._release()

    def _controllers(self) -> Sequence[str]:
        """Return the names of the controllers, singletons and drains that depend on this informer's events."""
        return sorted({one.name for one in self._handlers.registered if one in self._controller_handlers})

    async def _leave_factory(self) -> None:
        """Stop this informer without stopping the other informers of its factory, and release its cache.

        `_end` does the cleanup, so it also happens if the caller is cancelled, as one of this informer's handlers is.
        """
        self._removed = True
        self._lister._close()  # noqa: SLF001 - not for users
        self.stored._close()  # noqa: SLF001 - a separate lister if the informer has a model
        for scope in self._all():
            scope.wanted_by = 0  # a pending `InformerFactory.wait_for_sync` must not fail because of this scope
            scope.cache.recorder.close()  # now, so that a replacement informer gets the same metric labels
        if self._task is None:  # the factory has stopped already
            self._release()
        else:
            assert self._lifetime is not None
            await self._lifetime.cancel([self._task])

    def _release(self) -> None:
        """Drop the references to the caches, quarantines and pending changes, since callers may keep the informer."""
        self.scopes.clear()
        self._caches.clear()
        self._handlers = HandlerRegistry()
        self._tasks = BackgroundTasks()  # the old group refers to its cancelled task, whose traceback refers to a scope

    @property
    def _ending(self) -> bool:
        return self._removed or self._ended.is_set() or self._tasks.ending

    def _require_started(self) -> None:
        if not self._begun:
            raise InformerError(f"the informer of {self.name} was not started; use it in `async with`")
        self._require_not_removed()

    def _require_not_removed(self) -> None:
        if self._removed:
            raise InformerError(f"the informer of {self.name} was removed from its factory")

    # ------------------------------------------------------------------ reading

    @property
    def lister(self) -> Lister[T]:
        """The read side of the cache."""
        return self._lister

    def add_index(self, name: str, values: Callable[[T], Iterable[str]], /) -> Index[T]:
        """Add an index, at any time: `values(obj)` are the strings under which to find an object.

        An object for which the function returns None or an empty list is under no value; nor is one for which it raises
        or returns something else, which is logged. It runs on the event loop, so it must be quick.

        With many objects in the cache it is built in slices; until then reading it raises NotSyncedError, and
        `wait_for_sync()` waits for it.

        Raises:
            ValueError: there is an index of that name.
            TypeError: `values` is a coroutine function.
        """
        if is_asynchronous(values):
            raise TypeError(f"the function of index {name!r} must not be a coroutine function")
        if name in self._indexes:
            raise ValueError(f"there is an index {name!r} already")
        self._indexes[name] = values
        for cache in self._caches.values():
            cache.add_index(name, values, sensitive=self.resource.sensitive, tasks=self._tasks)
        return Index(self._lister, name)

    # ------------------------------------------------------------------ reacting

    def add_handler(
        self,
        *,
        on_add: Callable[[T], object] | None = None,
        on_update: Callable[[T, T], object] | None = None,
        on_delete: Callable[[T], object] | None = None,
        on_change: Callable[[Change[T]], object] | None = None,
        on_quarantined: Callable[[T | None, QuarantinedObject], object] | None = None,
        in_thread: bool = False,
        name: str = "",
    ) -> Registration:
        """Add a handler, which is called for every change, at any time: every object comes first as an initial add.

        Functions may be plain or coroutine functions. A plain one runs on the event loop and must not block; with
        `in_thread` it runs in a thread that belongs to this handler. Calls of one handler come one at a time and in
        order; handlers do not wait for each other. A task that a function starts and returns is not waited for, but its
        failure is logged. A change is in the store before any handler is called for it. O(objects) after the sync.

        `on_delete` is called for objects that were deleted or left the selection, `on_update(obj, obj)` at a resync.
        `on_quarantined(old, entry)` is called for one that cannot be read any more, but still exists; an `on_add` after it
        replaces the earlier object.

        Raises:
            TypeError: there is no function, one that does not take the arguments, or a coroutine function with
                `in_thread`.
            InformerError: the informer has ended.
        """
        functions = [f for f in (on_add, on_update, on_delete, on_quarantined, on_change) if f is not None]
        if not functions:
            raise TypeError("a handler needs at least one function, such as on_add or on_change")
        if in_thread and any(is_asynchronous(f) for f in functions):
            raise TypeError("in_thread is for plain functions; a coroutine function runs on the event loop")
        name = name or getattr(functions[0], "__qualname__", type(functions[0]).__name__)
        callbacks = Callbacks(on_add, on_update, on_delete, on_change, on_quarantined)
        return self._add_handler(name, callbacks, self._new_queue(self._queue_type), in_thread=in_thread)

    def add_stored_handler(self, on_change: Callable[[Change[Any]], object], name: str) -> Registration:
        """Add a handler that gets the values as the caches have them: for a controller. Others call `add_handler`."""
        callbacks = Callbacks(None, None, None, on_change, None)
        handler = self._add_handler(name, callbacks, self._new_queue(DeltaQueue), in_thread=False)
        self._controller_handlers.append(handler)
        return handler

    def _add_handler(
        self, name: str, callbacks: Callbacks[T], queue: DeltaQueue[T], *, in_thread: bool
    ) -> Registration:
        handler = Handler(name, callbacks, queue, in_thread, ErrorLog(_log, self.resource.sensitive))
        self._handlers.add(handler)
        return handler

    @property
    def handlers(self) -> Sequence[Registration]:
        """The handlers that were added and not removed."""
        return [*self._handlers.registered]

    def changes(self) -> AbstractAsyncContextManager[AsyncIterator[Change[T]]]:
        """Iterate over the changes, every object first as an initial add (O(objects)); ends with the informer or the
        context.

        Raises:
            InformerError: the informer has ended; from the iterator, when a bug ended it.
        """
        return self._changes()

    @asynccontextmanager
    async def _changes(self) -> AsyncIterator[AsyncIterator[Change[T]]]:
        queue = self._new_queue(self._queue_type)
        self._handlers.attach(queue)
        changes = ChangeIterator(queue, lambda: self._bug)
        try:
            yield changes
        finally:
            self._handlers.detach(queue)
            changes.close()

    def _new_queue(self, queue_type: type[DeltaQueue[T]]) -> DeltaQueue[T]:
        if self._ending:
            raise InformerError(f"the informer of {self.name} has ended")
        queue = queue_type(self._options.max_backlog, partial(_count_merged, self.scopes))
        states = [cache.state for cache in self._caches.values()]
        queue.snapshot(*states, synced=not self._handlers.awaited_lists)
        return queue

    # ------------------------------------------------------------------ waiting

    async def wait_for_sync(self, *, timeout: float | None = None) -> None:  # noqa: ASYNC109 - part of the error's text
        """Return once the first complete list is in the store, and every index is built.

        Three refusals in a row that waiting does not fix (400, 401, 403, 405, 422) end it. So does 404, but only
        without a timeout: the CRD may still be created. The informer itself goes on trying in any case.

        Args:
            timeout: seconds; None for any time.

        Raises:
            SyncError: not synced in time, or refused; says what the server answered last.
            InformerError: the informer was not started.
        """
        self._require_started()
        if self._per_namespace is None:
            await waiting.for_sync(self.scopes[""], timeout)
        else:
            await waiting.for_sync_of_all(self._all(), timeout)
            self._require_not_removed()

    @property
    def readable(self) -> bool:
        """True once it is synced and every index is built, as `wait_for_sync` waits for."""
        return not self._removed and all(scope.cache.readable for scope in self._all())

    def sync_error_text(self) -> str:
        """Say in one line why this informer is not synced."""
        return "; ".join(scope.sync_error_text() for scope in self._all() if not scope.cache.readable)

    def selects(self, obj: object, /) -> bool | None:
        """True when the informer follows such an object, False when its namespace, labels or shard are others, None
        when only the server can tell, as with a field selector.

        Args:
            obj: a `KubeObject`, a dict, or an object of a client, such as the answer to a write.

        Raises:
            TypeError: it has no metadata.
        """
        identity = _namespace_labels_and_uid(obj)
        answers = {scope.selects(*identity) for scope in self._all()}
        return True if True in answers else None if None in answers else False

    async def wait_for_version(
        self,
        resource_version: str,
        /,
        *,
        timeout: float,  # noqa: ASYNC109 - as above
        namespace: str | None = None,
    ) -> None:
        """Return once the cache is at least at that version: read your own write.

        The version of an object that the informer does not follow may never come: ask `selects(obj)` first. A DELETE
        has no version to wait for: see `wait_until`.

        Args:
            resource_version: of the answer to the write.
            timeout: seconds.
            namespace: of the object, for an informer of several: the others may stay at an older version for a minute.

        Raises:
            ValueError: the version is no decimal, so it has no order.
            TimeoutError: not in time.
            InformerError: the informer was not started, or ended before.
        """
        self._require_started()
        if namespace:
            await waiting.for_version(self._scope_of(namespace), resource_version, timeout)
        else:
            await waiting.for_each(self._all(), lambda scope: waiting.for_version(scope, resource_version, timeout))
            self._require_not_removed()

    async def wait_until(
        self,
        key: str,
        predicate: Callable[[T | None], object],
        *,
        timeout: float | None = None,  # noqa: ASYNC109 - as above
    ) -> T | None:
        """Return the object under a key once `predicate(obj)` is true; with None in its place once there is none.

        To wait for a deletion: `await informer.wait_until(pod.key, lambda obj: obj is None or obj.uid != pod.uid)`,
        since another object of that name may follow at once. The predicate sees each state that reaches the cache; it
        runs on the event loop, and what it raises is raised here. While the object is withheld there is no state to
        see.

        Args:
            key: `namespace/name`, or `name` when cluster-scoped: `obj.key`.
            predicate: gets the object, or None when there is none.
            timeout: seconds; None for any time.

        Raises:
            ValueError: the key has no namespace and the resource has, or the other way round.
            TypeError: `predicate` is a coroutine function.
            TimeoutError: not in time.
            InformerError: the informer was not started, or ended before.
        """
        self._require_started()
        return await waiting.for_object(self._scope_of(key.rpartition("/")[0]), key, predicate, timeout)

    # ------------------------------------------------------------------ scopes

    def _all(self) -> Sequence[Scope[T]]:
        return [*self.scopes.values()]  # in one step, since probes ask in threads of their own

    def _scope_of(self, namespace: str) -> Scope[T]:
        scope = self.scopes.get("" if self._per_namespace is None else namespace)
        if scope is None:
            raise NotFollowedError(f"{self.name} does not follow {namespace!r}")
        return scope

    def _add_scope(self, namespace: str, source: ListerWatcher[T], options: InformerOptions) -> Scope[T]:
        cache = self._caches[namespace] = Cache(self._handlers, awaited=self._lifetime is None)
        for name, values in self._indexes.items():
            cache.add_index(name, values, sensitive=source.resource.sensitive)
        scope = self.scopes[namespace] = Scope(source, options, cache)
        return scope

    async def add_namespace(self, namespace: str, /, *, timeout: float | None = None) -> None:  # noqa: ASYNC109 - as above
        """Follow one more namespace; returns once it is synced. Reads have its objects from then on, and handlers get
        them as initial adds. Does nothing if it is followed already.

        Raises:
            TypeError: the informer was not made for several namespaces, with
                `factory.informer(resource, namespace=[…])`.
            SyncError: as `wait_for_sync`; then the namespace is not followed.
            ValueError: no name of one namespace.
        """
        make = self._require_several()
        if not namespace:  # a source would take it for all of them, and each object would be there twice
            raise ValueError(
                f"add_namespace needs the name of one namespace, not {namespace!r}; of a Namespace it is obj.name"
            )
        while (removal := self._removals.get(namespace)) is not None:
            await asyncio.wait([removal])
        if (scope := self.scopes.get(namespace)) is not None:
            scope.wanted_by += 1
        elif self._ending:
            raise RuntimeError(f"the informer of {self.name} has ended")
        else:
            scope = self._add_scope(namespace, make.source(namespace), make.options(namespace))
            scope.begin()
            if self._tasks.entered:  # else it starts with the others
                scope.start(self._tasks)
        try:
            await waiting.for_sync(scope, timeout)
        except BaseException:
            if scope.wanted_by > 1:
                scope.wanted_by -= 1
            elif scope.wanted_by and not scope.cache.synced:
                await self.remove_namespace(namespace)
            raise

    async def remove_namespace(self, namespace: str, /) -> None:
        """Stop following a namespace. Handlers get a delete for each of its objects, as these leave the selection.

        Raises:
            TypeError: as `add_namespace`.
            ValueError: it is not followed.
        """
        self._require_several()
        scope = self._scope_of(namespace)
        scope.wanted_by = 0
        del self.scopes[namespace]
        removal = self._removals[namespace] = create_task(self._remove(namespace, scope))
        removal.add_done_callback(lambda _: self._removals.pop(namespace))
        await asyncio.shield(removal)  # half of it would leave objects that nothing updates any more

    async def _remove(self, namespace: str, scope: Scope[T]) -> None:
        await self._tasks.cancel(scope.tasks)
        scope.end()
        _, deletes = await scope.cache.collect().build(TimeSlice(), initial=False)  # as for an empty list
        self._caches.pop(namespace, None)  # already gone if the whole informer was removed meanwhile
        self._handlers.put_list(deletes, awaited=scope.cache.awaited)

    def _require_several(self) -> PerNamespace[T]:
        if self._per_namespace is None:
            raise TypeError(f"{self.name} is of one scope; for several namespaces ask the factory with namespace=[…]")
        return self._per_namespace

    async def relist(self) -> None:
        """Ask the server for the newest state now; returns when it is in the store. Changes arrive as usual.
        O(objects), as any LIST.

        Raises:
            InformerError: the informer is not running.
        """
        if not self._begun or self._ending:
            raise InformerError(f"the informer of {self.name} is not running")
        await waiting.for_each(self._all(), Scope.relist)
        self._require_not_removed()

    def reconnect(self, *, silent_for: float) -> None:
        """Open the watch again if nothing has come for so many seconds, though something should have. It costs one request."""
        for scope in self._all():
            if scope.reflector is not None:
                scope.reflector.reconnect(silent_for=silent_for)

    # ------------------------------------------------------------------ health

    @property
    def quarantines(self) -> Sequence[Quarantine]:
        """The quarantines of its bad objects; none without a `DegradedListerWatcher`."""
        return [scope.quarantine for scope in self._all() if scope.quarantine is not None]

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._resource

    @property
    def name(self) -> str:
        """The resource and, in brackets, what tells this informer from others: `pods.v1 (ns=shop labels=app=web)`."""
        return display_name(self.resource, self._options)

    @property
    def shard(self) -> Shard | None:
        """The part of all objects that it follows; None for all."""
        return self._shard

    @property
    def size(self) -> int:
        """Objects in the store."""
        return sum(scope.size for scope in self._all())

    @property
    def backlog(self) -> int:
        """The longest queue of changes that wait for a handler."""
        return self._handlers.backlog

    @property
    def health(self) -> Health:
        """Its present health; safe to read at any time and from any thread."""
        scopes = self.scopes.copy()
        if self._removed:
            return REMOVED
        if self._per_namespace is None:
            return scopes[""].health
        each = {namespace: scope.health for namespace, scope in scopes.items()}
        lister, ended = self._lister, self._ended.is_set()
        return combine(each, synced=lister.synced, complete=lister.complete, empty=not self.size, ended=ended)


async def _run(
    tasks: BackgroundTasks, handlers: HandlerRegistry[T], scopes: Mapping[str, Scope[T]], name: str, server: str
) -> None:
    """Run the tasks of an informer until cancelled, or one fails.

    No method: the traceback of the cancellation would keep the informer in memory after its end.
    """
    with logs.working_for(server):
        async with tasks:
            handlers.start(tasks)
            for scope in scopes.values():
                scope.start(tasks)
            tasks.spawn(warn_about_slow_handlers(handlers, name), "slow handlers")
            await asyncio.Event().wait()


def _count_merged(scopes: Mapping[str, Scope[T]], count: int) -> None:
    """Count changes that a handler was spared. Only scopes have metrics, so the first counts for all."""
    for scope in islice(scopes.values(), 1):
        scope.cache.recorder.merged(count)


def _namespace_labels_and_uid(obj: Any) -> tuple[str, Mapping[str, str], str]:
    if isinstance(obj, KubeObject):
        return obj.namespace, obj.metadata.labels, obj.uid
    metadata = obj.get("metadata") if isinstance(obj, Mapping) else getattr(obj, "metadata", None)
    if metadata is None:
        raise TypeError(f"a Kubernetes object has metadata, and this {type(obj).__name__} has none")
    if isinstance(metadata, Mapping):
        return metadata.get("namespace") or "", metadata.get("labels") or {}, metadata.get("uid") or ""
    return metadata.namespace or "", metadata.labels or {}, metadata.uid or ""
