"""`SharedInformer`: one set of handlers and indexes over a single scope, or over one scope per namespace.

A `Scope` lists and watches, the `Lister` reads the caches, and the `waiting` module implements the waits. An
`InformerRuntime` holds them together. This module is its public face.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import timedelta
from types import TracebackType
from typing import Any, Self

from informer._cache.delta_queue import ChangeIterator
from informer._cache.handlers import (
    Callbacks,
    Registration,
)
from informer._cache.lister import Index, Lister
from informer._core.arguments import (
    as_optional_seconds,
    as_seconds,
    is_asynchronous,
    plain_string,
    require_source,
    require_string,
    require_takes,
    wrong_type,
)
from informer._core.changes import Change
from informer._core.concurrency.aio import BackgroundTasks
from informer._core.concurrency.tasks import create_task
from informer._core.errors import InformerError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.redaction.hidden_variables import hiding_variables
from informer._core.resource import Resource
from informer._health.status import REMOVED, Health, combine
from informer._informers import waiting
from informer._informers.options import InformerOptions, options_or_default
from informer._informers.runtime import InformerRuntime
from informer._informers.scope import PerNamespace, Scope
from informer._listerwatcher.protocol import ListerWatcher
from informer._listerwatcher.shard import Shard


class SharedInformer[T]:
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
            may be a coroutine function. By default, the exception's type is logged as an error.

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
        self._on_failure = on_failure
        self._runtime = InformerRuntime(source, options_or_default(options))

    def __repr__(self) -> str:
        return f"SharedInformer({self.name}, {self.health.state})"

    # ------------------------------------------------------------------ start and end

    async def __aenter__(self) -> Self:
        """Start the informer, without waiting for its cache to sync.

        Raises:
            RuntimeError: The informer was already started.
        """
        lifetime = self._runtime.live_in(BackgroundTasks())
        await lifetime.__aenter__()
        self._runtime.begin(lifetime)
        return self

    async def __aexit__(
        self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /
    ) -> None:
        """Stop the informer, normally within a second. If an unexpected exception stopped it, raise that exception."""
        assert self._runtime.lifetime is not None
        await self._runtime.lifetime.__aexit__(et, e, tb)

    async def start(self) -> None:
        """Start the informer without `async with`, and without waiting for its cache to sync. It runs until `stop()` is
        called.

        Raises:
            RuntimeError: The informer was already started.
        """
        lifetime = self._runtime.live_in(BackgroundTasks())
        try:
            await lifetime.start(f"informer {self.name}", self._on_failure)
        except asyncio.CancelledError:
            self._runtime.end(None)
            raise
        if lifetime.ending:  # another task has called `stop()` in the meantime
            self._runtime.end(None)
        else:
            self._runtime.begin(lifetime)

    async def stop(self) -> None:
        """Stop an informer that was started with `start()`, normally within a second.

        A handler that suppresses its cancellation delays the stop. This is idempotent, and is a no-op before the start.
        It does not raise the informer's exception; `stopped()` returns that.

        Raises:
            RuntimeError: The informer is running in an `async with` block, or belongs to a factory. For a factory's
                informer, use `InformerFactory.remove_informer`.
        """
        if self._runtime.in_factory:
            raise RuntimeError(
                f"the informer of {self.name} belongs to a factory and cannot be stopped directly;"
                " stop the factory, or await factory.remove_informer(informer)"
            )
        if self._runtime.lifetime is not None:
            await self._runtime.lifetime.stop()

    async def stopped(self) -> BaseException | None:
        """Wait until the informer has stopped. Return the unexpected exception that stopped it, or None after a normal
        stop.
        """
        await self._runtime.ended.wait()
        return self._runtime.bug

    # ------------------------------------------------------------------ reading

    @property
    def lister(self) -> Lister[T]:
        """The `Lister` that reads this informer's cache."""
        return self._runtime.lister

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
        if name in self._runtime.indexes:
            raise ValueError(f"an index named {name!r} already exists; choose another name")
        self._runtime.indexes[name] = values
        for cache in self._runtime.caches.values():
            cache.add_index(name, values, sensitive=self.resource.sensitive, tasks=self._runtime.tasks)
        if self._runtime.group is not None:
            self._runtime.group.indexes.add(name)
        return Index(self._runtime.lister, name)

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
        queue = self._runtime.new_queue(self._runtime.queue_type)
        return self._runtime.add_handler(name, callbacks, queue, in_thread=in_thread)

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
        queue = self._runtime.new_queue(self._runtime.queue_type)
        self._runtime.handlers.attach(queue)
        changes = ChangeIterator(queue, lambda: self._runtime.bug)
        try:
            yield changes
        finally:
            self._runtime.handlers.detach(queue)
            changes.close()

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
        self._runtime.require_started()
        if self._runtime.per_namespace is None:
            await waiting.for_sync(self._runtime.scopes[""], timeout)
        else:
            await waiting.for_sync_of_all(self._runtime.all_scopes(), timeout)
            self._runtime.require_not_removed()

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
        answers = {scope.info.selects(namespace, labels, uid) for scope in self._runtime.all_scopes()}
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
        self._runtime.require_started()
        if namespace:
            await waiting.for_version(self._runtime.scope_of(namespace), resource_version, seconds)
        else:
            scopes = self._runtime.all_scopes()
            await waiting.for_each(scopes, lambda scope: waiting.for_version(scope, resource_version, seconds))
            self._runtime.require_not_removed()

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
        self._runtime.require_started()
        namespace = key.rpartition("/")[0]
        scope = self._runtime.scope_of(namespace)
        with hiding_variables(self.resource):
            return await waiting.for_object(scope, key, predicate, timeout, self._runtime.misses)

    # ------------------------------------------------------------------ scopes

    def _watches(self, namespace: str) -> bool:
        if self._runtime.per_namespace is None:
            return self._runtime.origin.namespace in {"", namespace}
        return namespace in self._runtime.scopes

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
        namespace = plain_string(namespace)
        while (removal := self._runtime.removals.get(namespace)) is not None:
            await asyncio.wait([removal])
        if (scope := self._runtime.scopes.get(namespace)) is not None:
            scope.wanted_by += 1
        elif self._runtime.ending:
            raise RuntimeError(f"cannot add a namespace, because the informer of {self.name} has stopped")
        else:
            scope = self._runtime.add_scope(namespace, make.source(namespace), make.options(namespace))
            scope.begin()
            if self._runtime.tasks.entered:  # otherwise it starts together with the other scopes
                scope.start(self._runtime.tasks)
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
        scope = self._runtime.scope_of(namespace)
        scope.wanted_by = 0
        del self._runtime.scopes[namespace]
        removal = self._runtime.removals[namespace] = create_task(self._runtime.remove_scope(namespace, scope))
        removal.add_done_callback(lambda _: self._runtime.removals.pop(namespace))
        await asyncio.shield(removal)  # an interrupted removal would leave stale objects in the cache

    def _require_several(self) -> PerNamespace[T]:
        if self._runtime.per_namespace is None:
            raise TypeError(
                f"the informer of {self.name} was not created with a list of namespaces,"
                " so its namespaces cannot be changed; pass namespace=[…] to factory.informer()"
            )
        return self._runtime.per_namespace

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
        if not self._runtime.begun or self._runtime.ending:
            raise InformerError(f"the informer of {self.name} is not running")
        await waiting.for_each(self._runtime.all_scopes(), Scope.relist)
        self._runtime.require_not_removed()

    def reconnect(self, *, silent_for: float | timedelta) -> None:
        """Reopen the watch if it has been silent although you expect an event. This costs one request and no list.

        Args:
            silent_for: The watch is reopened only if it has received nothing for at least this many seconds.
        """
        silent_for = as_seconds(silent_for, "silent_for")
        for scope in self._runtime.all_scopes():
            if scope.reflector is not None:
                scope.reflector.reconnect(silent_for=silent_for)

    # ------------------------------------------------------------------ health

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._runtime.resource

    @property
    def name(self) -> str:
        """The name in logs and errors: the resource and what distinguishes this informer, as in `pods.v1 (ns=shop)`."""
        return self._runtime.name

    @property
    def shard(self) -> Shard | None:
        """The shard of the objects that this informer watches, or None if it is not sharded."""
        return self._runtime.shard

    @property
    def backlog(self) -> int:
        """The number of changes that are queued for the handler that is furthest behind."""
        return self._runtime.handlers.backlog

    @property
    def health(self) -> Health:
        """The informer's current health. It is safe to read at any time and from any thread."""
        scopes = self._runtime.scopes.copy()
        if self._runtime.removed:
            return REMOVED
        if self._runtime.per_namespace is None:
            return scopes[""].health
        each = {namespace: scope.health for namespace, scope in scopes.items()}
        lister, ended = self._runtime.lister, self._runtime.ended.is_set()
        return combine(each, synced=lister.synced, complete=lister.complete, empty=not self._runtime.size, ended=ended)


def runtime_of[T](informer: SharedInformer[T]) -> InformerRuntime[T]:
    """Return the internal state of an informer."""
    return informer._runtime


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
