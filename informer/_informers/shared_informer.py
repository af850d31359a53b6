"""`SharedInformer`: one set of handlers and indexes over a single scope, or over one scope per namespace.

A `Scope` lists and watches, the `Lister` reads the caches, and the `waiting` module implements the waits. This
module connects them and manages their lifetime.
"""

from __future__ import annotations

import asyncio
import logging
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import timedelta
from functools import partial
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from attrs import evolve

from informer._cache.delta_queue import ChangeIterator, DeltaQueue
from informer._cache.duplicate_keys import DuplicateKeyWarning
from informer._cache.group import CacheGroup
from informer._cache.handlers import (
    Callbacks,
    Handler,
    HandlerRegistry,
    Registration,
    warn_about_slow_handlers,
)
from informer._cache.lister import Index, Lister
from informer._cache.misses import Misses
from informer._cache.store import Cache
from informer._core import logs
from informer._core._aio import BackgroundTasks, TimeSlice
from informer._core.arguments import require_source, require_string, wrong_type
from informer._core.changes import Change
from informer._core.errors import ErrorLog, InformerError, NotFollowedError
from informer._core.functions import is_asynchronous, require_takes
from informer._core.hidden_variables import hiding_variables
from informer._core.objects import KubeObject
from informer._core.quarantined import QuarantinedObject
from informer._core.resource import Resource
from informer._core.seconds import as_optional_seconds, as_seconds
from informer._core.tasks import create_task
from informer._health.status import REMOVED, Health, combine
from informer._informers import waiting
from informer._informers.options import InformerOptions, options_or_default
from informer._informers.scope import PerNamespace, Scope, display_name
from informer._listerwatcher.protocol import ListerWatcher

if TYPE_CHECKING:
    from informer._client.shard import Shard
    from informer._degraded.quarantine import Quarantine
    from informer._models.reader import Reader

_log = logging.getLogger("informer.handlers")

T = TypeVar("T")


class SharedInformer(Generic[T]):
    """Keeps a cache of a source's objects up to date, and notifies handlers of every change.

    Run it with `async with informer:`, or call `await informer.start()` and `await informer.stop()` from any tasks.
    An informer can be started only once. `InformerFactory.informer` returns informers that are already running.

    Server errors, network errors, missing RBAC permissions and invalid objects never stop an informer. It retries
    failed requests with exponential backoff, and reports all of these in `health`.

    Only a programming error stops an informer, such as an `AttributeError`, `NameError` or `TypeError` from its source
    (a handler's exceptions are only logged). In that case the `async with` block is cancelled and raises the original
    exception. After `start()`, the exception is passed to `on_failure` and returned by `stopped()` instead.

    Args:
        source: Any `ListerWatcher`, such as an `ApiListerWatcher` or a `ListWatch`. Wrap it in a
            `DegradedListerWatcher` to validate the objects.
        options: The informer's settings. The default is `InformerOptions()`.
        on_failure: Called with the unexpected exception that stopped an informer that was started with `start()`. It
            may be a coroutine function.

    Raises:
        TypeError: `on_failure` is not a function of one argument.
        ValueError: `options.max_bad` is set, but the source has no quarantine.
    """

    def __init__(
        self,
        source: ListerWatcher[T] | PerNamespace[T],
        /,
        *,
        options: InformerOptions | None = None,
        on_failure: Callable[[BaseException], object] | None = None,
    ) -> None:
        if not isinstance(source, PerNamespace):
            require_source(source)
        require_takes(on_failure, 1, "on_failure")
        self._options = options_or_default(options)
        self._on_failure = on_failure
        self._lifetime: BackgroundTasks | None = None  # the informer's own task group, or its factory's
        self._in_factory = False
        # The tasks of the scopes and handlers. This whole group runs inside `_task`, a single task of `_lifetime`.
        self._tasks = BackgroundTasks()
        self._task: asyncio.Task[None] | None = None  # None before the start and after the end
        self._begun = False
        self._removed = False
        # The references are weak, so that a removed handler does not keep its `Drainer` in memory.
        self._controller_handlers: weakref.WeakSet[Registration] = weakref.WeakSet()
        self._ended = asyncio.Event()
        self._bug: BaseException | None = None
        self._handlers: HandlerRegistry[T] = HandlerRegistry()
        self._indexes: dict[str, Callable[[T], Iterable[str]]] = {}
        # The scopes by namespace, or the single scope under "". This is internal; users have `lister` and
        # `health.namespaces`.
        self._scopes: dict[str, Scope[T]] = {}
        self._caches: dict[str, Cache[T]] = {}  # the scopes' caches, plus those of namespaces that are being removed
        self._duplicate_keys = DuplicateKeyWarning()
        self._removals: dict[str, asyncio.Task[None]] = {}
        # A factory sets this if objects can stop matching the selectors; see `InformerFactory._unselected`.
        self._unselected: Callable[[str, str], ListerWatcher[T]] | None = None
        self._per_namespace = source if isinstance(source, PerNamespace) else None
        self._group = None if self._per_namespace is None else CacheGroup()
        if isinstance(source, PerNamespace):
            for namespace in source.namespaces:
                self._add_scope(namespace, source.source(namespace), source.options(namespace))
        else:
            self._add_scope("", source, self._options)
        first = self._all()[0]  # all scopes have the same resource, shard and server
        self._resource = first.source.resource
        self._shard = first.info.shard
        self._origin = first.info.origin if self._per_namespace is None else evolve(first.info.origin, namespace="")
        self._misses = Misses(self._resource, self._origin.namespace)
        # `stored` is internal, and returns the cached values unchanged. With a model, `lister` returns their instances
        # instead.
        self._stored = self._lister = Lister(self.resource, self._caches, self._origin.namespace, self._group)
        self._reader: Reader[T] | None = None
        self._decode: object = None  # the `decode` argument of `InformerFactory.informer`
        self._keeps_managed_fields = True  # its `managed_fields` argument
        self._queue_type: type[DeltaQueue[T]] = DeltaQueue

    def __repr__(self) -> str:
        return f"SharedInformer({self.name}, {self.health.state})"

    # ------------------------------------------------------------------ start and end

    async def __aenter__(self) -> Self:
        """Start the informer, without waiting for its cache to sync.

        Raises:
            RuntimeError: The informer was already started.
        """
        lifetime = self._live_in(BackgroundTasks())
        await lifetime.__aenter__()
        self._begin(lifetime)
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        """Stop the informer, normally within a second. If an unexpected exception stopped it, raise that exception."""
        assert self._lifetime is not None
        await self._lifetime.__aexit__(et, e, tb)

    async def start(self) -> None:
        """Start the informer without `async with`, and without waiting for its cache to sync. It runs until `stop()` is
        called.

        Raises:
            RuntimeError: The informer was already started.
        """
        lifetime = self._live_in(BackgroundTasks())
        try:
            await lifetime.start(f"lifetime of informer {self.name}", self._on_failure)
        except asyncio.CancelledError:
            self._end(None)
            raise
        if lifetime.ending:  # another task has called `stop()` in the meantime
            self._end(None)
        else:
            self._begin(lifetime)

    async def stop(self) -> None:
        """Stop an informer that was started with `start()`, normally within a second.

        A handler that suppresses its cancellation delays the stop. This is idempotent, and is a no-op before the start.
        It does not raise the informer's exception; `stopped()` returns that.

        Raises:
            RuntimeError: The informer is running in an `async with` block, or belongs to a factory. For a factory's
                informer, use `InformerFactory.remove_informer`.
        """
        if self._in_factory:
            raise RuntimeError(
                f"the informer of {self.name} belongs to a factory and cannot be stopped directly;"
                " stop the factory, or await factory.remove_informer(informer)"
            )
        if self._lifetime is not None:
            await self._lifetime.stop()

    def _start_in(self, lifetime: BackgroundTasks) -> None:
        """Start the informer as one task of a factory's task group. This is internal; use `start()` or `async with`.

        Raises:
            RuntimeError: The informer was already started.
        """
        self._begin(self._live_in(lifetime))
        self._in_factory = True

    async def stopped(self) -> BaseException | None:
        """Wait until the informer has stopped. Return the unexpected exception that stopped it, or None after a normal
        stop.
        """
        await self._ended.wait()
        return self._bug

    def _live_in(self, lifetime: BackgroundTasks) -> BackgroundTasks:
        if self._lifetime is not None:
            raise RuntimeError(
                f"the informer of {self.name} was already started and cannot be reused; create a new one"
            )
        self._lifetime = lifetime
        return lifetime

    def _begin(self, lifetime: BackgroundTasks) -> None:
        self._begun = True
        for scope in self._all():
            scope.begin()
        running = _run(self._tasks, self._handlers, self._scopes, self.name, self._origin.server)
        self._task = lifetime.spawn(running, f"informer {self.name}", self._end)

    def _end(self, bug: BaseException | None) -> None:
        self._bug = bug
        self._task = None
        self._ended.set()
        self._handlers.stop()
        assert self._lifetime is not None
        for scope in self._all():
            scope.end(bug, has_crashed=self._lifetime.has_failed)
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
        self._lister._close()
        self._stored._close()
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
        self._scopes.clear()
        self._caches.clear()
        self._group = None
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
        """The `Lister` that reads this informer's cache."""
        return self._lister

    def add_index(self, name: str, values: Callable[[T], Iterable[str]], /) -> Index[T]:
        """Add an index to the cache, before or after the informer has started.

        If the cache is large, the index is built in the background. Until it is complete, reading it raises
        `NotSyncedError`, and `wait_for_sync()` waits for it.

        Args:
            name: The name to pass to `Lister.by_index`.
            values: A function that returns the strings under which to index an object, or None or `[]` to leave the
                object out. It runs on the event loop, so it must be fast. If it raises or returns anything else, the
                error is logged, the object is left out, and reads of this index with `require_complete=True` raise.

        Returns:
            The index, which can be read as `index["value"]`.

        Raises:
            ValueError: An index with this name already exists.
            TypeError: `values` is a coroutine function.
        """
        if is_asynchronous(values):
            raise TypeError(f"the function of index {name!r} must be synchronous (def, not async def)")
        if name in self._indexes:
            raise ValueError(f"an index named {name!r} already exists; choose another name")
        self._indexes[name] = values
        for cache in self._caches.values():
            cache.add_index(name, values, sensitive=self.resource.sensitive, tasks=self._tasks)
        if self._group is not None:
            self._group.indexes.add(name)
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
        """Add an event handler, before or after the informer has started.

        The handler first receives an add for every cached object, which takes O(objects), and then every change. If the
        handler falls more than `InformerOptions.max_backlog` changes behind, the pending changes are merged by key. Its
        calls are made one at a time and in order, and other handlers do not wait for its queue. A change is in the
        cache before any handler is called for it.

        Each callback may be a plain function or a coroutine function. A plain function runs on the event loop and
        must not block, unless `in_thread` is True. If a callback raises, the error is logged and delivery continues.
        If it returns a task, that task is not awaited, but its failure is logged.

        Args:
            on_add: Called with an object that is new, or that has recovered from quarantine. After a recovery, the
                object replaces any state that the handler saw before the quarantine.
            on_update: Called with the old and the new state. In a resync, both are the same object.
            on_delete: Called with the last known state of an object that was deleted or no longer matches the
                selectors. For a quarantined object, it is called only if this handler saw a valid state, and with
                that state.
            on_change: Called for every change, with an `Added`, `Updated`, `Removed` or `Quarantined`.
            on_quarantined: Called for an object that still exists but is invalid, with the state that was cached until
                now (or None) and the quarantine entry. It is called again if the object's problems, finalizers or
                deletion timestamp change.
            in_thread: If True, the callbacks run in a thread that belongs to this handler, so they may block.
            name: The handler's name in log lines. The default is the name of its first callback.

        Returns:
            A handle for waiting until the handler has synced, and for removing it.

        Raises:
            TypeError: No callback is given, a callback does not accept its arguments, or `in_thread` is combined
                with a coroutine function.
            InformerError: The informer has stopped.
        """
        functions = [f for f in (on_add, on_update, on_delete, on_quarantined, on_change) if f is not None]
        if not functions:
            raise TypeError("a handler needs at least one function, such as on_add or on_change")
        if in_thread and any(is_asynchronous(f) for f in functions):
            raise TypeError(
                "in_thread=True requires synchronous functions; omit it for a coroutine function,"
                " which runs on the event loop"
            )
        name = name or getattr(functions[0], "__qualname__", type(functions[0]).__name__)
        callbacks = Callbacks(on_add, on_update, on_delete, on_change, on_quarantined)
        return self._add_handler(name, callbacks, self._new_queue(self._queue_type), in_thread=in_thread)

    def _add_stored_handler(self, on_change: Callable[[Change[Any]], object], name: str) -> Handler[T]:
        """Add the handler of a controller, singleton or drain. This is internal; use `add_handler`.

        The handler receives the cached values instead of model instances. While it is registered,
        `InformerFactory.remove_informer` refuses to remove this informer.
        """
        callbacks = Callbacks(None, None, None, on_change, None)
        handler = self._add_handler(name, callbacks, self._new_queue(DeltaQueue), in_thread=False)
        self._controller_handlers.add(handler)
        return handler

    def _add_handler(self, name: str, callbacks: Callbacks[T], queue: DeltaQueue[T], *, in_thread: bool) -> Handler[T]:
        handler = Handler(name, callbacks, queue, in_thread, ErrorLog(_log, self.resource.sensitive))
        self._handlers.add(handler)
        return handler

    @property
    def _registrations(self) -> Sequence[Registration]:
        """The handlers that were added and not removed."""
        return [*self._handlers.registered]

    def changes(self) -> AbstractAsyncContextManager[AsyncIterator[Change[T]]]:
        """Return an async context manager that yields an async iterator of the cache's changes.

        The iterator first yields an `Added` for every cached object, which takes O(objects), and then every change.
        Beyond `InformerOptions.max_backlog`, pending changes are merged by key. The iterator ends when the informer
        stops or the context is left.

        Raises:
            InformerError: The informer has already stopped. The iterator also raises this if an unexpected exception
                stops the informer.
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
        queue = queue_type(
            self._options.max_backlog, partial(_count_merged, self._scopes), partial(_is_quarantined, self._caches)
        )
        states = [cache.state for cache in self._caches.values()]
        queue.snapshot(*states, synced=not self._handlers.awaited_lists)
        return queue

    # ------------------------------------------------------------------ waiting

    async def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:  # noqa: ASYNC109 - part of the error's text
        """Wait until the first complete list is in the cache and every index is built.

        The wait fails early after three consecutive errors that retrying does not fix (400, 401, 403, 405 or 422).
        Without a timeout, 404 counts too; with a timeout it does not, because the CRD may still be created. The
        informer itself keeps retrying in every case.

        Each call counts only new rejections, and the backoff between them grows. If RBAC keeps forbidding an informer,
        the first call therefore fails early, but later calls can last until their timeout. In a reconcile, that would
        occupy a worker, so read the lister instead, and let `NotSyncedError` propagate.

        Args:
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired, the server kept rejecting requests, or the informer stopped before it had
                synced and built its indexes. The message includes the last error.
            InformerError: The informer has not been started, or was removed from its factory.
        """
        timeout = as_optional_seconds(timeout, "timeout")
        self._require_started()
        if self._per_namespace is None:
            await waiting.for_sync(self._scopes[""], timeout)
        else:
            await waiting.for_sync_of_all(self._all(), timeout)
            self._require_not_removed()

    @property
    def _readable(self) -> bool:
        """Whether the cache has synced and every index is built, which is what `wait_for_sync` waits for."""
        return not self._removed and all(scope.cache.readable for scope in self._all())

    def _sync_error_text(self) -> str:
        """Return one line that explains why this informer has not synced, or an empty string if it is `readable`."""
        return "; ".join(scope.sync_error_text() for scope in self._all() if not scope.cache.readable)

    def selects(self, obj: object, /) -> bool | None:
        """Return whether an object matches this informer's namespaces, selectors and shard.

        Args:
            obj: A `KubeObject`, a dict, or a generated client's object, such as the response to a write.

        Returns:
            True or False, or None if only the server can tell, as with a field selector. The response to a write
            to `/scale` has no labels, so a label selector that it does not match gives None too.

        Raises:
            TypeError: The object has no metadata.
        """
        namespace, labels, uid = _namespace_labels_and_uid(obj)
        answers = {scope.info.selects(namespace, labels, uid) for scope in self._all()}
        if True in answers:
            return True
        if None in answers:
            return None
        if not labels and _is_scale(obj):  # the scaled object may well have the labels
            in_shard = self.shard is None or self.shard.may_have(uid)
            return None if in_shard and self._watches(namespace) else False
        return False

    async def wait_for_version(
        self,
        resource_version: str,
        /,
        *,
        timeout: float | timedelta,  # noqa: ASYNC109 - as above
        namespace: str | None = None,
    ) -> None:
        """Wait until the cache has reached a `resourceVersion`, so that you can read your own write.

        The version of an object that this informer does not watch may never arrive, so skip the wait if
        `selects(obj) is False`. A delete has no version to wait for; use `wait_until` instead.

        Args:
            resource_version: The `resourceVersion` from the response to the write.
            timeout: The maximum number of seconds to wait.
            namespace: The object's namespace. Pass it if the informer watches a list of namespaces, because the
                other namespaces may stay at an older version for a minute.

        Raises:
            ValueError: The version is not a decimal number, so it cannot be compared.
            TimeoutError: The timeout expired.
            NotFollowedError: The informer watches a list of namespaces that does not include the object's namespace.
            InformerError: The informer has not been started, or stopped before it reached the version. This is also
                raised if `namespace` is removed from the informer during the wait.
        """
        seconds = as_optional_seconds(timeout, "timeout")
        self._require_started()
        if namespace:
            await waiting.for_version(self._scope_of(namespace), resource_version, seconds)
        else:
            await waiting.for_each(self._all(), lambda scope: waiting.for_version(scope, resource_version, seconds))
            self._require_not_removed()

    async def wait_until(
        self,
        key: str,
        predicate: Callable[[T | None], object],
        *,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109 - as above
    ) -> T | None:
        """Wait until a predicate is true of one object, or of its absence.

        To wait for a deletion, use `await informer.wait_until(pod.key, lambda obj: obj is None or obj.uid !=
        pod.uid)`, because another object with the same name may be created immediately.

        Args:
            key: The object's key, as in `obj.key`: `namespace/name`, or `name` for a cluster-scoped object.
            predicate: Called on the event loop with each state that reaches the cache, or with None if the object
                does not exist. It is not called before the cache has synced, or while the object is quarantined. Its
                exceptions propagate to the caller.
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Returns:
            The object that satisfied the predicate, or None if the object's absence did.

        Raises:
            ValueError: The key has no `/` for a namespaced resource, or has a `/` for a cluster-scoped resource.
            TypeError: `predicate` is a coroutine function, or returns a coroutine.
            TimeoutError: The timeout expired.
            NotFollowedError: The informer does not watch the object's namespace.
            InformerError: The informer has not been started, or stopped before the predicate was true. This is also
                raised if the object's namespace is removed from the informer during the wait.
        """
        require_string("key", key)
        if not callable(predicate):
            raise wrong_type("predicate", predicate, "a function")
        timeout = as_optional_seconds(timeout, "timeout")
        self._require_started()
        namespace = key.rpartition("/")[0]
        scope = self._scope_of(namespace)
        with hiding_variables(self.resource):
            return await waiting.for_object(scope, key, predicate, timeout, self._misses)

    # ------------------------------------------------------------------ scopes

    def _all(self) -> Sequence[Scope[T]]:
        return [*self._scopes.values()]  # copied atomically, because probes may read this from another thread

    def _scope_of(self, namespace: str) -> Scope[T]:
        scope = self._scopes.get("" if self._per_namespace is None else namespace)
        if scope is None:
            raise self._not_followed(namespace)
        return scope

    def _watches(self, namespace: str) -> bool:
        if self._per_namespace is None:
            return self._origin.namespace in {"", namespace}
        return namespace in self._scopes

    def _not_followed(self, namespace: str) -> NotFollowedError:
        return NotFollowedError(f"{self.name} does not follow {namespace!r}")

    def _add_scope(self, namespace: str, source: ListerWatcher[T], options: InformerOptions) -> Scope[T]:
        cache = self._caches[namespace] = Cache(
            self._handlers, awaited=self._lifetime is None, group=self._group, namespace=namespace
        )
        for name, values in self._indexes.items():
            cache.add_index(name, values, sensitive=source.resource.sensitive)
        scope = self._scopes[namespace] = Scope(source, options, cache, self._caches, self._duplicate_keys)
        return scope

    async def add_namespace(self, namespace: str, /, *, timeout: float | timedelta | None = None) -> None:  # noqa: ASYNC109 - as above
        """Start watching one more namespace, and wait until it has synced.

        The lister then includes the namespace's objects, and handlers receive them as adds with `initial=True`. A
        handler's `has_synced` and `wait_for_sync` do not cover those adds. The handler has seen them once this call has
        returned and its `backlog` is 0. If the namespace is already watched, this only waits for its sync.

        Until the namespace has synced, reads across all namespaces omit its objects, or raise `IncompleteError` with
        `require_complete=True`. If this call fails, the namespace is not watched, so even such a read omits them.

        Args:
            namespace: The name of the namespace.
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            TypeError: The informer was not created with a list of namespaces, as in `factory.informer(resource,
                namespace=[...])`.
            SyncError: The timeout expired, or the server kept rejecting requests. The namespace is then not added.
            ValueError: `namespace` is not a valid namespace name.
            RuntimeError: The informer was removed from its factory, or it has stopped and the namespace is new.
        """
        timeout = as_optional_seconds(timeout, "timeout")
        make = self._require_several()
        if not namespace:  # an empty name would mean all namespaces, so objects would be cached twice
            raise ValueError(
                f"add_namespace() requires the name of one namespace, not {namespace!r}; for a Namespace object,"
                " pass obj.name"
            )
        while (removal := self._removals.get(namespace)) is not None:
            await asyncio.wait([removal])
        if (scope := self._scopes.get(namespace)) is not None:
            scope.wanted_by += 1
        elif self._ending:
            raise RuntimeError(f"cannot add a namespace, because the informer of {self.name} has stopped")
        else:
            scope = self._add_scope(namespace, make.source(namespace), make.options(namespace))
            scope.begin()
            if self._tasks.entered:  # otherwise `_run` starts it together with the other scopes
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
        """Stop watching a namespace. Handlers receive a delete for each of its objects.

        To start without any namespace, create the informer with `namespace=["placeholder"]`, and remove that namespace
        at once. It need not exist, and needs no RBAC permissions. The informer is then synced and empty. Logs and
        `/readyz` keep showing its original namespaces.

        Args:
            namespace: The name of the namespace.

        Raises:
            TypeError: The informer was not created with a list of namespaces.
            ValueError: The informer does not watch this namespace.
        """
        self._require_several()
        scope = self._scope_of(namespace)
        scope.wanted_by = 0
        del self._scopes[namespace]
        removal = self._removals[namespace] = create_task(self._remove(namespace, scope))
        removal.add_done_callback(lambda _: self._removals.pop(namespace))
        await asyncio.shield(removal)  # an interrupted removal would leave stale objects in the cache

    async def _remove(self, namespace: str, scope: Scope[T]) -> None:
        await self._tasks.cancel(scope.tasks)
        scope.end()
        _, deletes = await scope.cache.collect().build(TimeSlice(), initial=False)  # diff against an empty list
        self._caches.pop(namespace, None)  # already gone if the whole informer was removed meanwhile
        scope.cache.leave_group()
        for held in scope.cache.state.quarantined.values():
            self._handlers.quarantined_deleted(held.withheld)
        self._handlers.put_list(deletes, awaited=scope.cache.awaited)

    def _require_several(self) -> PerNamespace[T]:
        if self._per_namespace is None:
            raise TypeError(
                f"the informer of {self.name} was not created with a list of namespaces,"
                " so its namespaces cannot be changed; pass namespace=[…] to factory.informer()"
            )
        return self._per_namespace

    async def relist(self) -> None:
        """List the most recent state from the server, and wait until it is in the cache.

        Handlers receive the differences as ordinary changes, and quarantined objects are validated again. The cost
        is that of a full list. Lists are rate-limited, so a call that closely follows others waits for some seconds. A
        failed list is retried, and this method has no timeout.

        If a backoff is running after a failed list or watch, the call waits for that backoff to end, even if the server
        has recovered. By default, that takes up to a minute (twice `InformerOptions.max_backoff`), unless the server
        sent a longer `Retry-After`.

        Raises:
            InformerError: The informer is not running, or stopped before the list was complete.
        """
        if not self._begun or self._ending:
            raise InformerError(f"the informer of {self.name} is not running")
        await waiting.for_each(self._all(), Scope.relist)
        self._require_not_removed()

    def reconnect(self, *, silent_for: float | timedelta) -> None:
        """Reopen the watch if it has been silent although you expect an event. This costs one request and no list.

        Args:
            silent_for: The watch is reopened only if it has received nothing for at least this many seconds.
        """
        silent_for = as_seconds(silent_for, "silent_for")
        for scope in self._all():
            if scope.reflector is not None:
                scope.reflector.reconnect(silent_for=silent_for)

    # ------------------------------------------------------------------ health

    @property
    def _quarantines(self) -> Sequence[Quarantine]:
        """The informer's quarantines: one for each namespace if it watches a list of namespaces, and otherwise one.

        There are none if the source is not a `DegradedListerWatcher`.
        """
        return [scope.info.quarantine for scope in self._all() if scope.info.quarantine is not None]

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        scope = self._scopes.get("")  # absent with several namespaces, and after removal from the factory
        return self._resource if scope is None else scope.source.resource

    @property
    def name(self) -> str:
        """The name in logs and errors: the resource and what distinguishes this informer, as in `pods.v1 (ns=shop)`."""
        return display_name(self.resource, self._options)

    @property
    def shard(self) -> Shard | None:
        """The shard of the objects that this informer watches, or None if it is not sharded."""
        return self._shard

    @property
    def _size(self) -> int:
        """The number of cached objects."""
        return sum(scope.size for scope in self._all())

    @property
    def backlog(self) -> int:
        """The number of changes that are queued for the handler that is furthest behind."""
        return self._handlers.backlog

    @property
    def health(self) -> Health:
        """The informer's current health. It is safe to read at any time and from any thread."""
        scopes = self._scopes.copy()
        if self._removed:
            return REMOVED
        if self._per_namespace is None:
            return scopes[""].health
        each = {namespace: scope.health for namespace, scope in scopes.items()}
        lister, ended = self._lister, self._ended.is_set()
        return combine(each, synced=lister.synced, complete=lister.complete, empty=not self._size, ended=ended)


async def _run(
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


def _count_merged(scopes: Mapping[str, Scope[T]], count: int) -> None:
    """Count the changes that were merged away in a handler's queue. Metrics belong to scopes, so the first scope
    records them.
    """
    for scope in islice(scopes.values(), 1):
        scope.cache.recorder.merged(count)


def _is_quarantined(caches: Mapping[str, Cache[T]], key: str) -> bool:
    cache = caches.get("") or caches.get(key.rpartition("/")[0])
    return cache is not None and key in cache.state.quarantined


def _is_scale(obj: object) -> bool:
    kind = obj.get("kind") if isinstance(obj, Mapping | KubeObject) else getattr(obj, "kind", None)
    return kind == "Scale"


def _namespace_labels_and_uid(obj: Any) -> tuple[str, Mapping[str, str], str]:
    if isinstance(obj, KubeObject):
        return obj.namespace, obj.metadata.labels, obj.uid
    metadata = obj.get("metadata") if isinstance(obj, Mapping) else getattr(obj, "metadata", None)
    if metadata is None:
        raise TypeError(f"expected a Kubernetes object, but this {type(obj).__name__} has no metadata")
    if isinstance(metadata, Mapping):
        return metadata.get("namespace") or "", metadata.get("labels") or {}, metadata.get("uid") or ""
    return metadata.namespace or "", metadata.labels or {}, metadata.uid or ""
