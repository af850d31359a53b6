"""The blocking `SharedInformer`, and the objects that it returns. Each forwards to its asyncio twin."""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, AsyncExitStack, contextmanager, suppress
from datetime import timedelta
from functools import partial
from types import TracebackType
from typing import Any, NoReturn, Self, cast

from attrs import evolve

from informer._cache.delta_queue import ChangeIterator, take_in_thread, wait_for_change
from informer._cache.handlers import Handler
from informer._cache.lister import Index, Lister, freeze_when
from informer._core.arguments import as_optional_seconds, wrong_type
from informer._core.changes import Change
from informer._core.concurrency.loop_thread import CLEANUP_SECONDS, wait_for_thread
from informer._core.errors import InformerError
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.redaction.hidden_variables import hiding_variables
from informer._core.resource import Resource
from informer._health.status import Health
from informer._informers import shared_informer
from informer._informers.shared_informer import runtime_of
from informer._listerwatcher.shard import Shard
from informer.blocking import _predicates as predicates
from informer.blocking._callbacks import for_thread, require_plain
from informer.blocking._lifetime import STOP_SECONDS, Lifetime

_log = logging.getLogger("informer.handlers")


class SharedInformer[T]:
    """Keeps a cache of one resource up to date, and notifies handlers of every change. `InformerFactory.informer`
    returns it, already running.

    Server errors, network errors, missing RBAC permissions and invalid objects never stop an informer. It retries
    failed requests with exponential backoff, and reports all of these in `health`. It is safe to use from any thread.
    After its factory has stopped, and in a forked child, its lister and most of its methods raise `InformerError`.
    """

    def __init__(self, lifetime: Lifetime, twin: shared_informer.SharedInformer[T]) -> None:
        self._lifetime = lifetime
        self._twin = twin
        self._removed_handlers: list[Handler[T]] = []  # by `_remove_handlers`, whose every caller has to wait for them
        freeze_when(twin.lister, lifetime.why_frozen)

    def __repr__(self) -> str:
        return f"blocking.SharedInformer({self.name}, {self.health.state})"

    @property
    def resource(self) -> Resource:
        """The resource that is listed and watched."""
        return self._twin.resource

    @property
    def name(self) -> str:
        """The name in logs and errors: the resource and what distinguishes this informer, as in `pods.v1 (ns=shop)`."""
        return self._twin.name

    @property
    def shard(self) -> Shard | None:
        """The shard of the objects that this informer watches, or None if it is not sharded."""
        return self._twin.shard

    @property
    def backlog(self) -> int:
        """The number of changes that are queued for the handler that is furthest behind.

        It is 0 after the factory has stopped, and in a forked child.
        """
        return 0 if self._lifetime.why_frozen() else self._twin.backlog

    @property
    def health(self) -> Health:
        """The informer's current health. Reading it never blocks or raises.

        After the factory has stopped, and in a forked child, `state` is `stopped`, `synced` is False, and `last_error`
        gives the reason.
        """
        health = self._twin.health
        reason = self._lifetime.why_frozen()
        if not reason:
            return health
        return evolve(health, state="stopped", synced=False, complete=False, last_error=reason)

    @property
    def lister(self) -> Lister[T]:
        """The `Lister` that reads this informer's cache. A read runs in the calling thread, and sends no request."""
        return self._twin.lister

    def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:
        """Wait until the first complete list is in the cache and every index is built.

        The wait fails early after three consecutive errors that retrying does not fix (400, 401, 403, 405 or 422).
        Without a timeout, 404 counts too. The informer itself keeps retrying in every case.

        Args:
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired, the server kept rejecting requests, or the factory stopped during the wait.
                The message includes the last error.
            InformerError: The factory has stopped, or was started before a fork.
        """
        self._lifetime.wait(lambda _: self._twin.wait_for_sync(timeout=timeout))

    def selects(self, obj: object, /) -> bool | None:
        """Return whether an object matches this informer's namespaces, selectors and shard.

        This does not read the cache, so it also works after the factory has stopped, and in a forked child.

        Args:
            obj: A `KubeObject`, a dict, or a generated client's object, such as the response to a write.

        Returns:
            True or False, or None if only the server can tell, as with a field selector. The response to a write
            to `/scale` has no labels, so a label selector that it does not match gives None too.

        Raises:
            TypeError: The object has no metadata.
        """
        return self._twin.selects(obj)

    def wait_for_version(
        self, resource_version: str, /, *, timeout: float | timedelta, namespace: str | None = None
    ) -> None:
        """Wait until the cache has reached a `resourceVersion`, so that you can read your own write.

        The version of an object that this informer does not watch may never arrive, so check `selects(obj)` first. A
        delete has no version to wait for; use `wait_until` instead.

        Args:
            resource_version: The `resourceVersion` from the response to the write.
            timeout: The maximum number of seconds to wait.
            namespace: The object's namespace. Pass it if the informer watches a list of namespaces, because the
                other namespaces may stay at an older version for a minute.

        Raises:
            ValueError: The version is not a decimal number, so it cannot be compared.
            TimeoutError: The timeout expired.
            NotFollowedError: The informer watches a list of namespaces that does not include the object's namespace.
            InformerError: The informer was stopped or removed before it reached the version, or was started before a
                fork.
        """
        self._lifetime.wait(
            lambda _: self._twin.wait_for_version(resource_version, timeout=timeout, namespace=namespace)
        )

    def wait_until(
        self, key: str, predicate: Callable[[T | None], object], *, timeout: float | timedelta | None = None
    ) -> T | None:
        """Wait until a predicate is true of one cached object, or of its absence.

        To wait for a deletion, use `informer.wait_until(pod.key, lambda obj: obj is None or obj.uid != pod.uid)`,
        because another object with the same name may be created immediately.

        Args:
            key: The object's key, as in `obj.key`: `namespace/name`, or `name` for a cluster-scoped object.
            predicate: Called with each state that reaches the cache, or with None if the object does not exist. It is
                not called before the cache has synced, or for a quarantined state. It runs in the calling thread and
                may block, and its exceptions propagate. If it falls more than `InformerOptions.max_backlog` states
                behind, it skips the oldest.
            timeout: The maximum number of seconds to wait, or None to wait indefinitely. The timeout does not interrupt
                the predicate. If the predicate is behind at that time, it is called once more, with the latest state.

        Returns:
            The object that satisfied the predicate, or None if the object's absence did.

        Raises:
            ValueError: The key has no `/` for a namespaced resource, or has a `/` for a cluster-scoped resource.
            TypeError: `predicate` is not a plain function, or returns a coroutine.
            TimeoutError: The timeout expired.
            NotFollowedError: The informer does not watch the object's namespace.
            InformerError: The informer was stopped or removed before the predicate was true, or was started before a
                fork.
        """
        require_plain(predicate, "the predicate")
        if not callable(predicate):
            raise wrong_type("predicate", predicate, "a function")
        timeout = as_optional_seconds(timeout, "timeout")
        with hiding_variables(self.resource):
            return self._lifetime.wait(partial(predicates.wait_until, self._twin, key, predicate, timeout=timeout))

    def stopped(self) -> BaseException | None:
        """Wait until the informer has stopped, because its factory has stopped or has removed it.

        Returns:
            The unexpected exception that stopped this informer, or None after a normal stop.

        Raises:
            InformerError: The factory was started before a fork.
        """
        self._lifetime.wait_for_stop(self._twin.stopped)
        return runtime_of(self._twin).bug

    def add_namespace(self, namespace: str, /, *, timeout: float | timedelta | None = None) -> None:
        """Start watching one more namespace, and wait until it has synced.

        The lister then includes the namespace's objects, and handlers receive them as adds with `initial=True`. A
        handler's `has_synced` and `wait_for_sync` do not cover those adds. The handler has seen them once this call has
        returned and its `backlog` is 0. If the namespace is already watched, this only waits for its sync. If Ctrl-C
        interrupts the wait, the namespace is not added.

        Until the namespace has synced, reads across all namespaces omit its objects, or raise `IncompleteError` with
        `require_complete=True`. If this call fails, the namespace is not watched, so even such a read omits them.

        Args:
            namespace: The name of the namespace.
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            TypeError: The informer was not created with a list of namespaces, as in `factory.informer(resource,
                namespace=[...])`.
            SyncError: The timeout expired, the server kept rejecting requests, or the informer was removed during the
                wait. The namespace is then not added.
            ValueError: `namespace` is not a valid namespace name.
            RuntimeError: The informer was removed from its factory before the call.
            InformerError: The factory stopped before or during the wait, or was started before a fork.
        """
        self._lifetime.wait(lambda _: self._twin.add_namespace(namespace, timeout=timeout))

    def remove_namespace(self, namespace: str, /) -> None:
        """Stop watching a namespace. Handlers receive a delete for each of its objects.

        The method does not wait for the handlers. Once the removal has begun, it finishes even after Ctrl-C.

        Args:
            namespace: The name of the namespace.

        Raises:
            TypeError: The informer was not created with a list of namespaces.
            ValueError: The informer does not watch this namespace.
            InformerError: The factory has stopped, or was started before a fork.
        """
        self._lifetime.wait(lambda _: self._twin.remove_namespace(namespace))

    def relist(self) -> None:
        """List the most recent state from the server, and wait until it is in the cache.

        Handlers receive the differences as ordinary changes, and quarantined objects are validated again. The cost
        is that of a full list. Lists are rate-limited, so a call that closely follows others waits for some seconds. A
        failed list is retried, and this method has no timeout. Ctrl-C ends the wait, but not the list.

        If a backoff is running after a failed list or watch, the call waits for that backoff to end, even if the server
        has recovered. By default, that takes up to a minute (twice `InformerOptions.max_backoff`), unless the server
        sent a longer `Retry-After`.

        Raises:
            InformerError: The informer was stopped or removed before the list was complete, or was started before a
                fork.
        """
        self._lifetime.wait(lambda _: self._twin.relist())

    def reconnect(self, *, silent_for: float | timedelta) -> None:
        """Reopen the watch if it has been silent although you expect an event. This costs one request and no list.

        The method does not wait for the new watch, and does not shorten the backoff after a failed request.

        Args:
            silent_for: The watch is reopened only if it has received nothing for at least this many seconds.

        Raises:
            InformerError: The factory has stopped, or was started before a fork.
        """
        self._lifetime.call(self._twin.reconnect, silent_for=silent_for)

    def add_index(self, name: str, values: Callable[[T], Iterable[str]], /) -> Index[T]:
        """Add an index to the cache. Call `wait_for_sync` before you read it, because it may be built in the background.

        Args:
            name: The name to pass to `Lister.by_index`.
            values: A function that returns the strings under which to index an object, or None or `[]` to leave the
                object out. It runs in the informer's thread, so it must not block. If it raises or returns anything
                else, the error is logged, the object is left out, and reads of this index with `require_complete=True`
                raise.

        Returns:
            The index, which can be read as `index["value"]`.

        Raises:
            ValueError: An index with this name already exists.
            TypeError: `values` is a coroutine function.
            InformerError: The factory has stopped, or was started before a fork.
        """
        return self._lifetime.call(self._twin.add_index, name, values)

    def add_handler(
        self,
        *,
        on_add: Callable[[T], object] | None = None,
        on_update: Callable[[T, T], object] | None = None,
        on_delete: Callable[[T], object] | None = None,
        on_change: Callable[[Change[T]], object] | None = None,
        on_quarantined: Callable[[T | None, QuarantinedObject], object] | None = None,
        name: str = "",
    ) -> Registration:
        """Add an event handler. It runs in a daemon thread of its own, so its callbacks may block.

        The handler first receives an add for every cached object, and then every change. Its calls are made one at a
        time and in order. If it falls more than `InformerOptions.max_backlog` changes behind, the pending changes are
        merged by key. If a callback raises or calls `sys.exit()`, the error is logged and delivery continues.

        If a lambda returns a coroutine, that coroutine never runs. The signature behind a `functools.wraps` decorator
        is checked, so if your decorator supplies an argument, pass `lambda obj: decorated(obj)`.

        Args:
            on_add: Called with an object that is new, or that has recovered from quarantine. After a recovery, the
                object replaces any state that the handler saw before the quarantine.
            on_update: Called with the old and the new state. In a resync, both are the same object.
            on_delete: Called with the last known state of an object that was deleted or no longer matches the
                selectors. For a quarantined object, it is called only if this handler saw a valid state, and with that
                state.
            on_change: Called for every change, with an `Added`, `Updated`, `Removed` or `Quarantined`.
            on_quarantined: Called for an object that still exists but is invalid, with the state that was cached until
                now (or None) and the quarantine entry. It is called again if the object's problems, finalizers or
                deletion timestamp change.
            name: The handler's name in log lines. The default is the name of its first callback.

        Returns:
            A handle for removing the handler, and for waiting until it has received the initial objects.

        Raises:
            TypeError: No callback is given, a callback does not accept its arguments, or it is a coroutine function.
            InformerError: The factory has stopped, or was started before a fork.
        """
        given: dict[str, Callable[..., object] | None] = {
            "on_add": on_add,
            "on_update": on_update,
            "on_delete": on_delete,
            "on_change": on_change,
            "on_quarantined": on_quarantined,
        }
        callbacks = {what: for_thread(function, what) for what, function in given.items() if function is not None}

        def add() -> Handler[T]:
            if self._lifetime.stopping:
                raise InformerError("the factory was stopped")
            handler = cast("Handler[T]", self._twin.add_handler(**callbacks, in_thread=True, name=name))
            handler.batched = True  # The handler's task cannot begin before this function has returned.
            self._lifetime.handlers.add(handler)
            return handler

        return Registration(self._lifetime, self._lifetime.call(add))

    def _remove_handlers(self) -> None:
        """Remove all handlers, and wait for their running calls as `Registration.remove` does, but with a time limit."""

        async def remove_all() -> list[Handler[T]]:
            """Return the handlers whose last call has returned."""
            self._removed_handlers += cast("list[Handler[T]]", runtime_of(self._twin).registrations)
            handlers = [*self._removed_handlers]
            for handler in handlers:  # No handler may begin another call during the wait for the first one.
                handler.remove_nowait()
            try:
                async with asyncio.timeout(STOP_SECONDS):
                    for handler in handlers:
                        await handler.remove()
            except TimeoutError:
                message = "handler %s is still running, and remove_informer() no longer waits for it"
                for name in [handler.name for handler in handlers if handler.call is not None]:
                    _log.warning(message, name, extra={"handler": name})
            if runtime_of(self._twin).ending:
                return []
            return [handler for handler in handlers if handler.call is None]

        with suppress(InformerError):  # A stop has removed the handlers instead.
            for handler in self._lifetime.run(remove_all):
                _join_if_idle(handler)

    def changes(self) -> AbstractContextManager[Iterator[Change[T]]]:
        """Return a context manager that yields a blocking iterator of the cache's changes.

        The iterator first yields an `Added` for every cached object, and then every change. Beyond
        `InformerOptions.max_backlog`, pending changes are merged by key. The iterator ends when the factory is stopped,
        the informer is removed or the context is left. It keeps waiting while requests fail, so call `wait_for_sync`
        first to notice a 403.

        Raises:
            InformerError: The factory has already stopped, or was started before a fork. The iterator also raises this
                if an unexpected exception stops the informer.
        """
        return _ChangesBlock(self._changes())

    @contextmanager
    def _changes(self) -> Iterator[Iterator[Change[T]]]:
        stack = AsyncExitStack()
        twin = self._lifetime.run(lambda: stack.enter_async_context(self._twin.changes()))
        changes = _Changes(self._lifetime, self._twin, cast("ChangeIterator[T]", twin))
        try:
            yield changes
        finally:
            changes.left = True
            self._lifetime.try_to_run(stack.aclose)


class _ChangesBlock[T]:
    """The result of `changes()`, which names the fix if it is iterated without `with`, as `Watch().stream()` is."""

    def __init__(self, manager: AbstractContextManager[T]) -> None:
        self._manager = manager

    def __enter__(self) -> T:
        return self._manager.__enter__()

    def __exit__(self, et: type[BaseException] | None, e: BaseException | None, tb: TracebackType | None, /) -> None:
        self._manager.__exit__(et, e, tb)

    def __iter__(self) -> NoReturn:
        raise TypeError(
            "changes() returns a context manager; write `with pods.changes() as changes:` and iterate in it"
        )


class _Changes[T]:
    """Takes changes straight from the informer's queue, and turns to the loop only to wait for more.

    No change is in transit between threads, so an exception from a signal handler during the wait loses none. This is
    a class because such an exception would end a generator for good.
    """

    def __init__(
        self, lifetime: Lifetime, informer: shared_informer.SharedInformer[T], twin: ChangeIterator[T]
    ) -> None:
        self._lifetime = lifetime
        self._informer = informer
        self._twin = twin
        self.left = False

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Change[T]:
        while not self._has_ended():
            change = None if self._lifetime.why_frozen() else take_in_thread(self._twin)
            if change is not None:
                return change
            try:
                if not self._lifetime.run(lambda: wait_for_change(self._twin)):
                    break
            except InformerError:
                if not self._has_ended():
                    raise
        raise StopIteration

    def _has_ended(self) -> bool:
        return self.left or self._lifetime.stopping or runtime_of(self._informer).removed


class Registration:
    """The handle that `SharedInformer.add_handler` returns.

    `has_synced` and `wait_for_sync` ignore the objects of a later `add_namespace`. The handler has seen those once that
    call has returned and `backlog` is 0.
    """

    def __init__(self, lifetime: Lifetime, handler: Handler[Any]) -> None:
        self._lifetime = lifetime
        self._handler = handler

    @property
    def has_synced(self) -> bool:
        """Whether the handler has been called for every initial object, including the quarantined ones.

        Like `health.synced`, it is False after the factory has stopped, and in a forked child.
        """
        return self._handler.has_synced and not self._lifetime.why_frozen()

    @property
    def backlog(self) -> int:
        """The number of changes that are queued for this handler, including the one in progress.

        It is 0 after the factory has stopped, and in a forked child.
        """
        return 0 if self._lifetime.why_frozen() else self._handler.backlog

    def wait_for_sync(self, *, timeout: float | timedelta | None = None) -> None:
        """Wait until the handler has been called for every initial object, and those calls have ended.

        It keeps waiting while requests fail, so call the informer's `wait_for_sync` first to notice a 403.

        Args:
            timeout: The maximum number of seconds to wait, or None to wait indefinitely.

        Raises:
            SyncError: The timeout expired.
            InformerError: The handler was removed first, or is waiting for itself. This is also raised if the factory
                has stopped, or was started before a fork.
        """
        self._lifetime.run(lambda: self._handler.wait_for_sync(timeout=timeout))

    def remove(self) -> None:
        """Remove the handler, drop its pending changes, and wait for its current call to return.

        No call begins after this method has returned. If another thread calls it, the handler may still begin some
        calls while the method is running. To stop after a particular object, call it inside the handler.

        The method does not wait if that would deadlock, as inside the handler's own call or when two handlers remove
        each other. It is idempotent, and is a no-op after the factory has stopped and in a forked child.
        """
        try:
            self._lifetime.run(self._handler.remove)
        except InformerError:
            return
        _join_if_idle(self._handler)


def _join_if_idle(handler: Handler[Any]) -> None:
    """Wait for the thread of a removed handler to end, unless the handler is still in its last call."""
    thread = handler.thread
    if thread is None or thread is threading.current_thread():
        return
    if handler.call is None:  # The last call has returned, so the thread is about to end.
        wait_for_thread(thread, time.monotonic() + CLEANUP_SECONDS)
