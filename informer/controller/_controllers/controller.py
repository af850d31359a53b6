"""`Controller`, which reconciles an informer's objects when they, or objects related to them, change."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from copy import deepcopy
from functools import partial
from itertools import chain
from typing import Any, Self

from eviction import Requeue
from informer._cache.instances import instance_of
from informer._cache.state import State
from informer._core.arguments import describe_argument, require_string, require_takes
from informer._core.changes import Added, Change, Quarantined, Removed, Updated
from informer._core.errors import (
    InformerError,
    NotFollowedError,
    NotFoundError,
    NotSyncedError,
    QuarantinedError,
    error_for_log,
)
from informer._core.invalid.problems import is_known_bad
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject, make_key
from informer._core.resource import built_in_kind
from informer._informers.shared_informer import SharedInformer, runtime_of
from informer._models.read.reader import ModelledObject, UnfitError
from informer.controller._controllers.finalizers import remove_finalizer
from informer.controller._controllers.runner import Runner, Work, checked_result
from informer.controller._controllers.triggers import (
    BACKGROUND,
    needs_model,
    require_all_objects,
    require_whole_objects,
)
from informer.controller._controllers.unselected import Unselected, require_choice
from informer.controller._names import name_set
from informer.controller._queue.urgent_queue import UrgentQueue
from informer.controller._queue.workqueue import Backoff, WorkItem
from informer.controller._reconcile.context import Context
from informer.controller._reconcile.reconcile_task import ReconcileTask
from informer.controller._reporting.metrics import ControllerMetrics
from informer.controller._writes.managed_fields import is_partial
from informer.controller._writes.ownership.deferred_owners import set_deferred_owners
from informer.controller._writes.reconcile_writer import FOREGROUND, ORPHAN, ReconcileWriter
from informer.controller._writes.send.writer import Writer

_log = logging.getLogger("informer.controller")


type Reconcile[M = KubeObject] = Callable[[M, Context], Awaitable[Requeue | None]]
type Finalize[M = KubeObject] = Callable[[M | QuarantinedObject, Context], Awaitable[Requeue | None]]
type OnQuarantined = Callable[[QuarantinedObject, Context], Awaitable[Requeue | None]]


class Controller[M = KubeObject](Runner):
    """Calls a reconcile function for each object that is new or has changed, and retries after a failure.

    Create a controller with `Manager.controller`. The reconcile function receives the cached `KubeObject`, or a
    fresh instance of the informer's model that it may modify. It is not called for an object that is deleted, being
    deleted, or quarantined because it is invalid. Two reconciles of the same key never overlap. Reconciles only
    start once the informers and handlers that they may depend on have synced.

    Urgent keys go to the front of the queue: an object's first cleanup, and the first reconcile after the `Deadline` of
    a requeue has passed. Their retries get no priority. Every fifth reconcile goes to the other keys, so a new object
    does not wait for the first cleanups of a mass deletion. It can still wait behind their retries.

    Attributes:
        informer: The informer whose objects are reconciled.
        name: The controller's name in logs and metrics.
        workers: The maximum number of concurrent reconciles.
    """

    informer: SharedInformer[M]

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
        fight_backoff: bool = True,
    ) -> None:
        super().__init__(
            informer,
            name=name,
            workers=workers,
            timeout=timeout,
            backoff=backoff,
            metrics=metrics,
            fight_backoff=fight_backoff,
        )
        require_whole_objects(informer)
        self._reconcile = reconcile
        self._finalizer = ""
        self._formerly: frozenset[str] = frozenset()
        self._finalize: Finalize[M] | None = None
        self._unselected = Unselected(runtime_of(informer), self.add, self._terminating)
        self._on_deleted: Callable[[M], object] | None = None
        # Deleted objects, by key, that have not yet been passed to `on_deleted`.
        self._deleted: dict[str, list[Any]] = {}
        # The coroutines that `on_deleted` has returned, by key, until their workers begin to await them.
        self._deletion_calls: dict[str, Coroutine[Any, Any, object]] = {}
        self._on_quarantined: OnQuarantined | None = None
        self._reported_wrong_scope = False
        self._stored_kind: str | None = None  # read only once, because that scans a whole object
        self._triggers.listen(
            informer,
            self._own_key,
            changed,
            reads_withheld=True,
            on_change=self._on_change,
            bypasses_changed=self._has_lost_finalizer,
            goes_to_on_quarantined=self._goes_to_on_quarantined,
        )

    def __repr__(self) -> str:
        return f"Controller({self.name!r})"

    # ------------------------------------------------------------------ public API

    def owns(self, *children: SharedInformer[Any]) -> Self:
        """Reconcile an object whenever one of its dependents is created, changed or deleted.

        Dependents are matched to their owners by `metadata.ownerReferences`. Every reference counts, not only the one
        with `controller: true`. A reference matches by its UID, or by its kind and name, so a recreated object is
        reconciled when its predecessor's dependents are garbage-collected.

        Args:
            children: The informers of the dependents.

        Returns:
            This controller, so that calls can be chained.

        Raises:
            ValueError: One of the informers has a shard.
        """
        for child in children:
            require_all_objects(child)
            self._triggers.listen(child, partial(self._owners, child), None, reads_withheld=True)
        return self

    def watches[T](
        self,
        informer: SharedInformer[T],
        keys: Callable[[T], Iterable[str]],
        /,
        *,
        changed: Callable[[T], object] | None = None,
    ) -> Self:
        """Reconcile the objects that `keys` returns whenever an object of another informer is created, changed or
        deleted.

        `keys` receives only valid states. It is called when a valid object is quarantined, and when a quarantined
        object is repaired. It is not called for an object that is created invalid, or that is deleted without ever
        having been valid in this process. If a status must tell a missing object from an invalid one, return a requeue
        while the object is missing or quarantined.

        Args:
            informer: The informer of the other objects.
            keys: Maps one of the other objects to keys of this controller's objects: `namespace/name`, or `name` if
                they are cluster-scoped. For an update, it is called with both the old and the new object. If it
                raises `NotFollowedError`, that counts as returning no keys.
            changed: If given, an update only counts if this function returns different values for the old and new
                object. A resync, and the update that sets `deletionTimestamp`, always count.

        Returns:
            This controller, so that calls can be chained.

        Raises:
            ValueError: The informer has a shard.
        """
        require_all_objects(informer)
        self._triggers.listen(informer, lambda obj: keys(instance_of(obj)), changed)
        return self

    def finalizer(
        self, name: str, finalize: Finalize[M], /, *, unselected: bool | None = None, formerly: Iterable[str] = ()
    ) -> Self:
        """Add a finalizer to each object, and call `finalize` to clean up when the object is being deleted.

        The finalizer is added before an object's first reconcile. It is removed once `finalize` returns None or
        `Requeue.DONE`. `finalize` also runs for a quarantined object, which would otherwise be stuck in Terminating.
        It then receives a `QuarantinedObject`, which has the key, UID and metadata.

        If the controller is already running, every existing object is reconciled again, so that it gets the finalizer.

        Args:
            name: The finalizer's name, qualified with a domain of yours, such as `websites.example.test/dns`.
            finalize: A coroutine function with the same arguments, results and retries as the reconcile function.
            unselected: Whether to also finalize objects that no longer match the informer's selectors. This is required
                if the informer has a selector. With False, such an object is stuck in Terminating unless another
                installation selects it. Do not pass True if several installations share the finalizer's name, because
                each would finalize the others' objects. True costs one metadata-only list at startup, and one extra
                watch for as long as such objects exist. Objects outside the informer's namespaces or shard are still
                ignored. If the informer selects the pods of one node, the pods of other nodes are ignored too.
            formerly: Earlier names of this finalizer, such as kopf's. They are replaced with `name` on existing
                objects. An object that is being deleted with any of these names is passed to `finalize`. If two
                controllers list the same earlier name, whichever finishes its cleanup first removes that finalizer, so
                an object that was already being deleted does not wait for the slower controller.

        Returns:
            This controller, so that calls can be chained.

        Raises:
            ValueError: `name` has no domain, `formerly` contains one of the garbage collector's finalizers, the
                controller already has a finalizer, or `unselected` is True for a selector outside a factory.
            TypeError: `formerly` is a single string, or contains something other than strings. Or the informer has a
                selector, and `unselected` is missing.
        """
        require_string("name", name)
        if "/" not in name:
            raise ValueError(
                f"the finalizer name {name!r} must have a domain prefix, such as example.test/{name},"
                " as Kubernetes requires"
            )
        if self._finalize is not None:
            raise ValueError(
                f"controller {self.name!r} already has the finalizer {self._finalizer!r},"
                " and a controller can have only one; do all cleanup in one function"
            )
        former = name_set("formerly", formerly) - {name}
        if reserved := former & {ORPHAN, FOREGROUND}:
            raise ValueError(
                f"the finalizer {min(reserved)!r} belongs to the Kubernetes garbage collector; remove it from formerly="
            )
        require_choice(self.informer, unselected=unselected)
        self._finalizer, self._formerly, self._finalize = name, former, finalize
        self._terminating.finalizers = former | {name}
        if unselected:
            self._unselected.finalizers = former | {name}
        if self._started:
            self._expedite_cleanups()
            for key in self._all_keys():
                super().add(key)
        return self

    def on_deleted(self, function: Callable[[M], object], /) -> Self:
        """Register a function that is called once for each deleted object, for example to discard in-memory state.

        The function is called after the object's last reconcile. It misses deletions that happen while this process
        is not the leader, or that are still queued at shutdown, and an exception is logged but not retried. So use
        `finalizer` for cleanup that must not be skipped. The function is also called for an object that still exists,
        but no longer matches the informer's selectors.

        A coroutine is awaited like a reconcile: it occupies one of the `workers`, and is cancelled after the
        controller's `timeout`. A recreated object is reconciled only after that call has ended.

        Args:
            function: A function or coroutine function that receives the object's last known state. It replaces any
                function that was registered earlier.

        Returns:
            This controller, so that calls can be chained.
        """
        self._on_deleted = function
        return self

    def on_quarantined(self, function: OnQuarantined, /) -> Self:
        """Register a function that is called instead of the reconcile function while an object is quarantined.

        Use it to tell the object's owner what is wrong, with
        `await context.patch_status({}, Condition("Ready", False, "Invalid", entry.safe_summary))`. Your reconcile
        function must set the same condition, even before an early return, or the condition stays after the fix. If your
        model has a status, give each of its fields a default, or that write keeps a new object quarantined.

        The function runs in the leader, through the work queue. It is called at startup, when an object is
        quarantined, and when its problems or its `metadata.generation` change. Changes to valid objects go first.
        `owns`, `watches` and `add` trigger it too. It is not called for an object that is being deleted, or whose key
        is known-bad.

        Args:
            function: A coroutine function that receives the `QuarantinedObject` and a `Context`, and has the same
                results and retries as the reconcile function. It replaces any function that was registered earlier.

        Returns:
            This controller, so that calls can be chained.

        Raises:
            TypeError: `function` cannot be called with two arguments.
        """
        require_takes(function, 2, "the function of on_quarantined")
        self._on_quarantined = function
        for state in self._states():
            for key in state.quarantined:
                super().add(key, priority=BACKGROUND)
        return self

    def add(self, key: str, /, *, priority: int = 0) -> None:
        """Enqueue a reconcile, for example after an event outside the cluster. Do nothing unless this process is the
        leader.

        Args:
            key: The object's `namespace/name`, or `name` if it is cluster-scoped. A key without an object is not
                reconciled. For work that belongs to no object, use `Manager.singleton`.
            priority: Keys with a higher priority are reconciled first. Changes to objects have priority 0. Only a
                priority above 1 goes before an object's first cleanup, and before the first reconcile after a requeue's
                `Deadline` has passed. A reconcile's retries keep the priority that you give it.

        Raises:
            ValueError: `key` does not have that form.
        """
        if not isinstance(key, str) or not key or key.count("/") != self.informer.resource.namespaced:
            wanted = "namespace/name" if self.informer.resource.namespaced else "name"
            raise ValueError(
                f"{describe_argument(key)} is not a valid key for {self.informer.resource}; use {wanted!r}, or obj.key"
            )
        super().add(key, priority=priority)

    # ------------------------------------------------------------------ running

    def _states(self) -> list[State[Any]]:
        return [scope.cache.state for scope in runtime_of(self.informer).scopes.values()]

    def _all_keys(self) -> Iterable[str]:
        valid = [[*state.items] for state in self._states()]
        quarantined = [[*state.quarantined] for state in self._states()]
        return chain(*valid, *quarantined)

    def _helpers(self) -> Iterable[Work]:
        return [self._unselected.run()]

    def _begin(self, queue: UrgentQueue, item: WorkItem[str], writer: Writer, free: asyncio.Semaphore) -> Work | None:
        obj = self._find(item.key)
        if call := self._call_on_deleted(item.key):
            self._deletion_calls[item.key] = call
            return self._work(queue, item, None, writer, free)
        if obj is None and item.key not in self._unselected.suspects:
            _log.debug("controller %s: there is no object %s, so it gets no run", self.name, item.key)
            self._forget(queue, item)
        elif self._held.hold(item.key):
            queue.done(item, None)
        elif obj is None:
            return self._work_on_unselected(queue, item, writer, free)
        elif not self._postpone(queue, item, obj):
            if self._terminating.awaits_only_others(item.key):
                queue.return_turn()  # No function will be called.
            return self._work(queue, item, obj, writer, free)
        return None

    async def _work_on_unselected(
        self, queue: UrgentQueue, item: WorkItem[str], writer: Writer, free: asyncio.Semaphore
    ) -> None:
        """Process a key that is not in the cache, but whose object may still exist with our finalizer. See
        `Unselected`.
        """
        try:
            obj = await self._unselected.read(item.key)
        except InformerError as error:
            self._failing.on_failure(item.key, None, error)
            queue.done(item, error)
            text = "controller %s: %s failed: cannot tell if it still has the finalizer: %s"
            _log.warning(text, self.name, item.key, error)
        else:
            if obj is None or self._closing:
                self._forget(queue, item)
            elif not self._postpone(queue, item, obj):
                await self._work(queue, item, obj, writer, free)
                if item.key in self._unselected.suspects:
                    self._unselected.on_unfinished(obj)
                else:  # No watch event will report this object's deletion, so drop its history now.
                    self._histories.pop(item.key, None)
                return
        free.release()

    async def _call(self, context: Context, writes: ReconcileWriter) -> Requeue | None:
        """Call the reconcile function, first adding the controller's finalizer if the object lacks it.

        If the object is being deleted, call the finalize function instead, provided that the object has that
        finalizer. Any other quarantined object can only go to the function of `on_quarantined`. Without an
        object, await the call of `on_deleted` that `_begin` has made.
        """
        obj = writes.object
        if obj is None:
            await self._deletion_calls.pop(writes.key)
            return None
        self._rate_limit.start(obj.key)
        has_current = self._finalizer in obj.metadata.finalizers
        has_former = not self._formerly.isdisjoint(obj.metadata.finalizers)
        if obj.metadata.deletion_timestamp is not None:
            if self._finalize is None or not (has_current or has_former):
                return None
            await set_deferred_owners(writes, finalized=False)
            call = _call_with_context(self._finalize, self._argument(obj, writes), context)
            result = await checked_result(call, self._finalize)
            if result is None or result == Requeue.DONE:
                await set_deferred_owners(writes, finalized=True)
                await remove_finalizer(context, writes, self._finalizer, self._formerly)
                self._unselected.on_finalized(obj)
            return result
        if isinstance(obj, QuarantinedObject):
            if self._on_quarantined is None or not self._goes_to_on_quarantined(obj):
                return None
            call = _call_with_context(self._on_quarantined, self._argument(obj, writes), context)
            return await checked_result(call, self._on_quarantined)
        if self._finalize is not None and (has_former or not has_current):
            obj = await context._set_finalizer(self._finalizer, present=True, formerly=self._formerly)
            self._rate_limit.start(obj.key)  # Adding the finalizer took time, so the rate limit counts from here.
        call = _call_with_context(self._reconcile, self._argument(obj, writes), context)
        return await checked_result(call, self._reconcile)

    def _finish(
        self, queue: UrgentQueue, item: WorkItem[str], run: ReconcileTask, writes: ReconcileWriter, seconds: float
    ) -> None:
        __tracebackhide__ = self._reporter.sensitive  # as in `Reporter._log_failure`
        if writes.reconciled is not None:
            super()._finish(queue, item, run, writes, seconds)
            return
        # This was a call of `on_deleted`, which is neither retried nor counted as a reconcile.
        if isinstance(outcome := run.outcome(), Exception):
            self._log_deletion_failure(item.key, outcome)
        self._forget(queue, item)
        queue.add(item.key, priority=item.priority)  # The key may have a new object, or another deleted one.

    def _goes_to_on_quarantined(self, obj: object) -> bool:
        """Return whether the function of `on_quarantined` is the one to call for a state of an object."""
        if self._on_quarantined is None or not isinstance(obj, QuarantinedObject):
            return False
        # A known-bad key takes an object away from the program, and its owner has nothing to fix.
        return not obj.terminating and not is_known_bad(obj.problems)

    def _argument(self, obj: KubeObject | QuarantinedObject, writes: ReconcileWriter) -> Any:
        """Return the object to pass to the caller's function. A model is instantiated anew, as the function may modify
        it.
        """
        reader = runtime_of(self.informer).reader
        if reader is None or isinstance(obj, QuarantinedObject):
            writes.on_call(obj)
            return obj
        try:
            writes.instance = reader.read(obj)
        # A time-dependent validator may reject an object that it accepted earlier. Use a copy of the cached instance,
        # so that the finalizer can still run.
        except UnfitError:
            if not isinstance(obj, ModelledObject):
                raise
            writes.instance = deepcopy(obj.instance)
        writes.on_call(obj)
        return writes.instance

    def _find(self, key: str) -> KubeObject | QuarantinedObject | None:
        try:
            found: object = runtime_of(self.informer).stored.get(key)
        except QuarantinedError as error:
            return error.entry
        # If the namespace has not synced yet, its initial list will enqueue the key again.
        except NotFoundError, NotFollowedError, NotSyncedError:
            return None
        if isinstance(found, KubeObject):
            return found
        raise needs_model(self.informer)

    def _own_key(self, obj: KubeObject | QuarantinedObject) -> list[str]:
        """Return the key to enqueue when one of this controller's own objects changes.

        If the key contradicts `Resource.namespaced`, log an error once and return no key.
        """
        resource = self.informer.resource
        try:
            has_namespace = "/" in obj.key
        except AttributeError:
            raise needs_model(self.informer) from None
        if has_namespace == resource.namespaced:
            return [obj.key]
        # Enqueueing the key anyway would hide the mistake, which also breaks owner references.
        if not self._reported_wrong_scope:
            self._reported_wrong_scope = True
            _log.error(
                "controller %s: %s is %s, but its Resource says otherwise, so changes trigger no reconcile."
                " Write Resource(%r, %r, %r, namespaced=%s)",
                self.name,
                resource,
                "namespaced" if has_namespace else "cluster-scoped",
                resource.group,
                resource.version,
                resource.plural,
                has_namespace,
                extra={"controller": self.name},
            )
        return []

    def _owners(self, children: SharedInformer[Any], obj: KubeObject | QuarantinedObject) -> list[str]:
        """Return the keys of an object's owners among this controller's objects, or of their recreated successors."""
        try:
            namespace = obj.namespace if self.informer.resource.namespaced else ""
            references = obj.metadata.owner_references
        except AttributeError:
            raise needs_model(children) from None
        keys = []
        for owner in references:
            found = self._find(make_key(namespace, owner.name))
            if found is None:
                continue
            # If the kind is unknown, the name decides, because a needless reconcile is harmless.
            if found.uid == owner.uid or self._kind_of(found).lower() in {"", owner.kind.lower()}:
                keys.append(found.key)
        return keys

    def _kind_of(self, obj: KubeObject | QuarantinedObject) -> str:
        """Return the kind of one of this controller's objects, or an empty string if only discovery could tell it."""
        if self._stored_kind is None and isinstance(obj, KubeObject):
            self._stored_kind = "" if is_partial(obj) else obj.get("kind", "")
        resource = self.informer.resource
        return self._stored_kind or resource.kind or built_in_kind(resource)

    def _has_lost_finalizer(self, old: object, new: object) -> bool:
        """Return whether an update has removed our finalizer before the deletion, as `kubectl replace` does."""
        if not self._finalizer or not isinstance(old, KubeObject) or not isinstance(new, KubeObject):
            return False
        if new.metadata.deletion_timestamp is not None:
            return False
        return self._finalizer in old.metadata.finalizers and self._finalizer not in new.metadata.finalizers

    def _on_change(self, change: Change[Any]) -> None:
        match change:
            case Added(KubeObject() as obj) | Updated(_, KubeObject() as obj) | Quarantined(_, obj):
                self._terminating.note(obj)
            case Removed(KubeObject() | QuarantinedObject() as obj):  # `_own_key` reports any other result of `decode`
                self._terminating.forget(obj.key)
                self._on_removed(change)

    def _on_removed(self, change: Removed[Any]) -> None:
        if self._started:
            self._unselected.on_removed(change)
            # An object that was never valid was never reconciled, and has no state to pass to `on_deleted`.
            if self._on_deleted is not None and not isinstance(change.object, QuarantinedObject):
                self._deleted.setdefault(change.object.key, []).append(change.object)

    def _call_on_deleted(self, key: str) -> Coroutine[Any, Any, object] | None:
        """Call `on_deleted` for each deleted object that had this key. Stop at the first coroutine, and return it."""
        objects = self._deleted.pop(key, [])
        while objects:
            assert self._on_deleted is not None
            try:
                result = self._on_deleted(instance_of(objects.pop(0)))
            # Nothing is awaited here, so a CancelledError is the function's own, as from a cancelled task's `result()`.
            except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the caller's function
                self._log_deletion_failure(key, error)
                continue
            # Do not await a task or a future, which a function such as `lambda obj: tasks.pop(obj.key)` only discards.
            if isinstance(result, Coroutine):
                if objects:
                    self._deleted[key] = objects
                return result
        return None

    def _log_deletion_failure(self, key: str, error: BaseException) -> None:
        __tracebackhide__ = self._reporter.sensitive  # as in `Reporter._log_failure`
        shown = error_for_log(error, sensitive=self._reporter.sensitive)
        _log.error("controller %s: the function `on_deleted` failed for %s", self.name, key, exc_info=shown)


def _call_with_context[T](function: Callable[[Any, Context], T], obj: Any, context: Context) -> T:
    """Call one of the caller's functions. If its parameters do not fit, say what they should be."""
    try:
        return function(obj, context)
    except TypeError as error:
        if error.__traceback__ is not None and error.__traceback__.tb_next is not None:
            raise  # The function was entered, so the error comes from its own code.
        raise TypeError(f"the function must take two arguments, as in `async def f(obj, context)`: {error}") from None
